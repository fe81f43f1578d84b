#!/bin/sh
# Runs one stage for scripts/check.sh, which sets the variables CHECK_*:  scripts/check/stage.sh STAGE
# shellcheck disable=SC2086  # lists of words
set -eu
. scripts/toolchain.sh
. scripts/check/ledger.sh
export REITOS_BROKER=none # tests must not join the host's own broker
export REITOS_CONTAINER_NOTICE=off # they may run in a container
export CCACHE_NOHASHDIR=1 # the package tests compile the same sources in another folder

other_pythons="3.10 3.12 3.13 3.14 3.15"
# The tests that read REITOS_STATE_PYTHON, and so are worth repeating with another interpreter.
state_tests="$(grep -l lib_state tests/saving/*/test_*.py) tests/saving/state/test_state.py
    tests/saving/autosave/test_autosave.py tests/saving/autosave/test_corrections.py
    tests/system/differential/test_generated.py"
results=build/check
history=${XDG_CACHE_HOME:-$HOME/.cache}/reitos/test-durations
# Most tests spend about half of their time waiting.
workers=${CHECK_WORKERS:-$(($(nproc) < 4 ? 2 * $(nproc) : 8))}
# CI draws one of these browser tests, and runs all that are not listed.
settled_e2e="dashboard demo idle lab widgets"
case ${CHECK_SHARE:-drawn} in
drawn) share=--ci-share ;;
all) share= ;;
*) echo "check: CHECK_SHARE must be drawn or all" >&2 && exit 2 ;;
esac

# Prints the files of the browser tests that CI leaves to the stage extended-e2e.
undrawn_e2e() {
    [ -n "$share" ] || return 0
    for name in $settled_e2e; do
        echo "$(echo "${CHECK_SEED:-1} $name" | sha256sum | cut -c 1-8) $name.test.mjs"
    done | LC_ALL=C sort | tail -n +2 | cut -d ' ' -f 2
}

# run_pytest REPORT ARGUMENT...
run_pytest() {
    report=$1 durations=$results/durations-$1.tsv pytest_status=0
    shift
    : >"$durations"
    build/venv-test/bin/python -m pytest -q -rfEs --durations-file="$durations" \
        ${CHECK_LEDGER:+--ledger="$CHECK_LEDGER" --ledger-stage="$report" --ledger-commit="$CHECK_COMMIT"} \
        ${CHECK_STRICT:+--require-tests} "$@" || pytest_status=$?
    cat "$durations" >>"$CHECK_DURATIONS"
    return "$pytest_status"
}

# run_parallel REPORT ARGUMENT...
run_parallel() {
    run_pytest "$@" -n "$workers" --dist loadscope --no-loadscope-reorder --longest-first="$history/$1.tsv"
}

# For a selection that may be empty, for which pytest exits with 5.
if_any() {
    "$@" || [ $? = 5 ]
}

# run_unit_tests TREE SUITE...
run_unit_tests() {
    tree=$1 status=0
    shift
    log=$results/$stage-$tree.txt
    # shellcheck disable=SC2046
    ASAN_OPTIONS=detect_leaks=1:abort_on_error=1 UBSAN_OPTIONS=halt_on_error=1:print_stacktrace=1 \
        meson test -C "$tree" $(printf -- '--suite %s ' "$@") --num-processes "$workers" \
        --print-errorlogs --no-rebuild --timeout-multiplier 20 >"$log" 2>&1 || status=$?
    ok=$(awk '/^Ok:/ { print $2 }' "$log")
    bad=$(awk '/^(Fail|Timeout|Unexpected Pass): / { n += $NF } END { print n + 0 }' "$log")
    if [ "$status" != 0 ]; then
        cat "$log"
        # cmocka names the failed assertion in TAP lines, which Meson writes only to its own log.
        grep -B 1 -A 8 '^not ok' "$tree/meson-logs/testlog.txt" || true
    fi
    echo "unit: ${ok:-0} passed, $bad failed"
    [ "$status" = 0 ] && [ "${ok:-0}" != 0 ]
}

# One clang tree serves both sanitizers and libFuzzer.
configure_sanitizer_tree() {
    ! grep -qs '^build tests/fuzz_' build-asan/build.ninja || return 0
    rm -rf build-asan
    CC="ccache clang" meson setup build-asan -Dfuzz=true -Db_sanitize=address,undefined \
        -Dwerror="$werror" -Db_lundef=false -Doptimization=1 -Ddebug=false \
        -Dc_args="-gline-tables-only -fdebug-prefix-map=$PWD/build-asan=. -fsanitize=fuzzer-no-link" \
        >"$results/configure.txt" || { cat "$results/configure.txt" && return 1; }
}

build_sanitizer_tree() {
    configure_sanitizer_tree
    ninja -C build-asan --quiet
}

# Uses the CPU time that the current stage leaves idle. The sanitize stage finishes the build and
# reports any compiler error.
prebuild_sanitizer_tree() {
    case " $CHECK_STAGES " in *" sanitize "*) ;; *) return 0 ;; esac
    configure_sanitizer_tree
    nice -n 19 ninja -C build-asan -j 1 >"$results/prebuild.txt" 2>&1 &
    prebuild=$!
    trap 'kill "$prebuild" 2>/dev/null || true; wait' EXIT
    trap 'exit 130' INT TERM
}

# run_fuzzers SECONDS PROCESSES
run_fuzzers() {
    build_sanitizer_tree
    names=$(find tests tools -name 'fuzz_*.c' | sed 's|.*/fuzz_||; s|\.c$||' | sort)
    echo "$names" | xargs -n 1 -P "$2" scripts/fuzz.sh "${FUZZ_SECONDS:-$1}"
    echo "fuzz: $(echo "$names" | wc -l) passed, 0 failed"
}

stage_light_setup() {
    scripts/setup.sh build check
    scripts/setup.sh optional
    . scripts/toolchain.sh
    scripts/build.sh
    # cmocka may have been installed after the first `meson setup`.
    if ! ninja -C build -t targets all 2>/dev/null | grep -q '^tests/test_'; then
        meson setup --reconfigure build >/dev/null
    fi
    scripts/testenv.sh test tests/envs/requirements.txt
    scripts/testenv.sh format scripts/lint/format-requirements.txt
}

stage_setup() {
    stage_light_setup
    scripts/setup.sh heavy
    scripts/testenv.sh ml tests/envs/ml-requirements.txt
    scripts/testenv.sh objects tests/envs/objects-requirements.txt
    scripts/testenv.sh nvml tests/envs/nvml-requirements.txt
    scripts/testenv.sh cupy tests/envs/cupy-requirements.txt
    scripts/testenv.sh hub tests/envs/hub-requirements.txt
    scripts/testenv.sh dask tests/envs/dask-requirements.txt
    scripts/testenv.sh tuning tests/envs/tuning-requirements.txt
    scripts/testenv.sh launchers tests/envs/launchers-requirements.txt
    scripts/testenv.sh tensorflow tests/envs/tensorflow-requirements.txt
    tests/lib/doubles/build.sh
    tests/lib/doubles/build_operators.sh
    scripts/demo.sh --setup
    scripts/promtool.sh >/dev/null
    scripts/les.sh
    scripts/testenv.sh les tests/envs/les-requirements.txt
    scripts/npm.sh tests/system/e2e
    scripts/npm.sh scripts/lint/typescript
    scripts/web.sh --types
}

stage_style() {
    scripts/lint/all.sh
}

stage_lint() {
    scripts/lint/analyze.py ${CHECK_LINT:-}
}

stage_docs() {
    scripts/docs.sh
}

stage_unit() {
    ninja -C build --quiet
    run_unit_tests build unit
}

stage_light_integration() {
    # shellcheck disable=SC2046
    run_parallel "$stage" -m "light and not serial and not extended" \
        $(sed '/^#/d; s/::.*//' tests/light.txt | sort -u)
}

stage_integration() {
    prebuild_sanitizer_tree
    run_parallel "$stage" $share -m "not light and not serial and not linux and not extended"
}

stage_linux() {
    prebuild_sanitizer_tree
    run_pytest "$stage" -m "not extended" tests/system/linux
}

stage_thirdparty() {
    prebuild_sanitizer_tree
    /usr/bin/python3 tests/system/thirdparty/suites.py notebook kernel-test
}

stage_sanitize() {
    build_sanitizer_tree
    run_unit_tests build-asan unit heavy
    REITOS_BUILD=build-asan run_pytest "$stage" -n 2 tests/system/abuse/test_abuse_leaks.py
}

stage_fuzz() {
    FUZZ_SEED=${FUZZ_SEED:-1} run_fuzzers 1 "$workers"
}

stage_serial() {
    status=0
    workers=$(((workers + 1) / 2)) # one per core, so that no node waits long for the CPU
    run_parallel "$stage-multinode" $share -m "multinode and not extended" || status=1
    run_pytest "$stage" $share -m "serial and not multinode and not extended" || status=1
    return "$status"
}

stage_e2e() {
    cd tests/system/e2e
    node --test cluster.test.mjs # alone, like the other cluster tests
    files=$(printf '%s\n' *.test.mjs | grep -vxF -e cluster.test.mjs -e "$(undrawn_e2e)")
    node --test --test-concurrency=2 $files
}

stage_extended_setup() {
    stage_setup
    scripts/setup.sh extended dist
    scripts/testenv.sh stock tests/envs/stock-requirements.txt
    scripts/testenv.sh agents tests/envs/agents-requirements.txt
    scripts/testenv.sh jax tests/envs/jax-requirements.txt
    scripts/testenv.sh trainers tests/envs/trainers-requirements.txt
    scripts/testenv.sh transformers4 tests/envs/transformers4-requirements.txt
    scripts/testenv.sh libraries tests/envs/libraries-requirements.txt
    scripts/testenv.sh aiobotocore tests/envs/aiobotocore-requirements.txt
    scripts/testenv.sh readers tests/envs/readers-requirements.txt
    scripts/testenv.sh surroundings tests/envs/surroundings-requirements.txt
    scripts/testenv.sh repeat tests/envs/repeat-requirements.txt
    scripts/testenv.sh pool tests/envs/pool-requirements.txt
    scripts/testenv.sh mlflow tests/envs/mlflow-requirements.txt
    scripts/testenv.sh kubespawner tests/envs/kubespawner-requirements.txt
    for version in $other_pythons; do
        python=$(scripts/find-python.sh "$version")
        requirements=tests/envs/python$version-requirements.txt
        [ -f "$requirements" ] || requirements=python/requirements.txt
        PYTHON=$python scripts/testenv.sh "$version" "$requirements"
    done
    python=$(scripts/find-python.sh 3.12)
    PYTHON=$python scripts/testenv.sh ipython7 tests/envs/ipython7-requirements.txt
}

stage_extended_unit() {
    export CHECK_EXTENDED=1
    ninja -C build --quiet
    run_unit_tests build unit heavy extended
    build_sanitizer_tree
    run_unit_tests build-asan unit heavy extended
}

stage_extended_fuzz() {
    run_fuzzers 15 "$(nproc)"
}

stage_extended_integration() {
    run_parallel "$stage" $share -m "extended and not serial and not kubernetes and not linux"
}

stage_extended_serial() {
    run_pytest "$stage" $share -m "extended and serial"
}

stage_extended_shuffled() {
    seed=${SHUFFLE_SEED:-1}
    run_parallel "$stage" --shuffle="$seed" -m "sharing and not serial and not linux and not extended"
}

stage_extended_linux() {
    run_pytest "$stage" -n 2 -m extended tests/system/linux
}

stage_extended_kubernetes() {
    run_pytest "$stage" tests/system/kubernetes
}

stage_extended_thirdparty() {
    /usr/bin/python3 tests/system/thirdparty/suites.py nbclient message-spec
}

stage_extended_e2e() {
    status=0
    for file in $(undrawn_e2e | sed 's|^|tests/system/e2e/|') tests/system/e2e/extended/*.test.mjs; do
        if ledger_has "$stage" "$file"; then
            continue
        elif (cd tests/system/e2e && node --test "${file#tests/system/e2e/}"); then
            ledger_add "$stage" "$file"
        else
            status=1
        fi
    done
    return "$status"
}

stage_extended_pythons() {
    status=0
    for version in $other_pythons; do
        echo "Python $version"
        export REITOS_STATE_PYTHON="$PWD/build/venv-$version/bin/python"
        "$REITOS_STATE_PYTHON" build/python/reitos/extension.py build/python/reitos >/dev/null
        # With PYTHONDONTWRITEBYTECODE, each process would otherwise compile the package again.
        "$REITOS_STATE_PYTHON" -m compileall -q build/python/reitos
        run_parallel "python$version" -m "not serial and not extended" \
            $state_tests --deselect=tests/saving/state/test_torch.py || status=1
    done
    echo "IPython 7.34, with Python 3.12"
    export REITOS_STATE_PYTHON="$PWD/build/venv-ipython7/bin/python"
    run_parallel ipython7 -m "not serial and not extended" tests/cli/runner/test_load_ext.py \
        tests/saving/autosave/test_autosave.py tests/saving/autosave/test_corrections.py || status=1
    return "$status"
}

stage_extended_oldest() {
    scripts/testenv.sh oldest tests/envs/oldest-requirements.txt
    python=$PWD/build/venv-oldest/bin/python
    export REITOS_STATE_PYTHON="$python" REITOS_TORCH_PYTHON="$python" REITOS_DASK_PYTHON="$python"
    status=0
    run_parallel "$stage" -m "not serial and not extended" $state_tests \
        tests/saving/autosave/test_autosave_training.py tools/repeat/tests/test_dask_notebooks.py || status=1
    export REITOS_LIBRARIES=oldest # the integration stages run these with the newest versions
    run_parallel "$stage-libraries" tests/system/libraries/test_scenarios.py \
        tests/system/libraries/test_ranges.py || status=1
    return "$status"
}

stage_extended_aarch64() {
    scripts/cross.sh
    run_unit_tests build-aarch64 unit heavy
}

stage_gpu_detect() {
    PYTHONPATH=tests/lib python3 -B -m hardware.cards
}

stage_gpu_setup() {
    stage_light_setup
    scripts/testenv.sh ml tests/envs/ml-requirements.txt
    scripts/testenv.sh nvml tests/envs/nvml-requirements.txt
}

stage_gpu_integration() {
    # shellcheck disable=SC2046
    run_pytest "$stage" -p hardware.plugin $(grep -rl --include='test_*.py' gpu_lab tests tools | sort)
}

# The stages of `make check-changed`, for which changed.py sets CHECK_TESTS and CHECK_ADAPTERS.
stage_changed_tests() {
    if_any run_parallel "$stage" -m "not serial and not extended" $CHECK_TESTS
    if_any run_pytest "$stage-serial" -m "serial and not extended" $CHECK_TESTS
}

stage_changed_scenarios() {
    list="build/venv-test/bin/python tests/system/libraries/adapter_scenarios.py"
    overlays=$($list --overlays $CHECK_ADAPTERS)
    scenarios=$($list $CHECK_ADAPTERS)
    for overlay in $overlays; do
        scripts/testenv.sh "$overlay" "tests/envs/$overlay-requirements.txt"
    done
    set -f # the IDs contain brackets
    run_pytest "$stage" -n "$workers" $scenarios
}

stage=$1
"stage_$(echo "$stage" | tr - _)"
