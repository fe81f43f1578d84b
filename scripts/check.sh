#!/bin/sh
# Selects and runs the stages of `make check` and its relatives; see tests/README.md.
# scripts/check/stage.sh defines each stage.
# shellcheck disable=SC2086  # lists of words
set -eu
cd "$(dirname "$0")/.."
. scripts/check/ledger.sh
. scripts/check/profile.sh

light_stages="light-setup style unit light-integration"
heavy_stages="setup lint docs integration linux thirdparty sanitize fuzz serial e2e"
extended_stages="extended-setup extended-unit extended-fuzz extended-integration extended-serial
    extended-shuffled extended-linux extended-kubernetes extended-thirdparty extended-e2e
    extended-pythons extended-oldest extended-aarch64"
gpu_stages="gpu-detect gpu-setup gpu-integration"
changed_stages="changed-tests changed-scenarios"
results=build/check

usage() {
    echo "Usage: scripts/check.sh [OPTION...] [STAGE...]"
    echo "  -k, --keep-going   continue after a failed stage"
    echo "  --from STAGE       start at this stage"
    echo "  --resume           skip what has passed in earlier runs with this option, until all has passed"
    echo "  --restart          like --resume, but first forget those runs"
    echo "  --strict           fail a pytest stage in which every test is skipped"
    echo "  --list             print the selected stages, and run none"
    echo "Stages of the group \"light\" (the default):" $light_stages
    echo "Stages of the group \"heavy\":" $heavy_stages
    echo "Stages of the group \"extended\":" $extended_stages
    echo "Stages of the group \"gpu\":" $gpu_stages
}

current_commit() {
    commit=$(git rev-parse --short=8 HEAD)
    [ -z "$(git status --porcelain)" ] || commit=$commit+changes
    echo "$commit"
}

export CHECK_LEDGER='' CHECK_COMMIT='' CHECK_STRICT=''
keep_going='' from='' list='' restart='' stages=''
while [ $# != 0 ]; do
    case $1 in
    -h | --help) usage && exit 0 ;;
    -k | --keep-going) keep_going=1 ;;
    --from) from=${2:?--from needs a stage} && shift ;;
    --resume) CHECK_LEDGER=$results/passed.tsv ;;
    --restart) CHECK_LEDGER=$results/passed.tsv restart=1 ;;
    --strict) CHECK_STRICT=1 ;;
    --list) list=1 ;;
    light) stages="$stages $light_stages" ;;
    heavy) stages="$stages $heavy_stages" ;;
    extended) stages="$stages $extended_stages" ;;
    gpu) stages="$stages $gpu_stages" ;;
    *)
        printf '%s\n' $light_stages $heavy_stages $extended_stages $gpu_stages $changed_stages |
            grep -qxF -- "$1" || { echo "check: unknown stage or option $1" && usage && exit 2; } >&2
        stages="$stages $1"
        ;;
    esac
    shift
done
set -- ${stages:-$light_stages}
while [ -n "$from" ] && [ "$1" != "$from" ]; do
    shift
    [ $# != 0 ] || { echo "check: $from is not among the selected stages" >&2 && exit 2; }
done
if [ -n "$list" ]; then
    printf '%s\n' "$@"
    exit 0
fi

mkdir -p "$results"
[ -z "$restart" ] || rm -f "$CHECK_LEDGER"
[ -z "$CHECK_LEDGER" ] || CHECK_COMMIT=$(current_commit)
profile_start
begin=$(date +%s) failed=
for stage; do
    shift
    if ledger_has "$stage" all; then
        continue
    fi
    echo "== $stage"
    stage_begin=$(date +%s) cpu_begin=$(machine_cpu_seconds) outcome=ok
    # A separate process, because the shell ignores `set -e` in a function whose status is tested.
    CHECK_STAGES="$*" sh scripts/check/stage.sh "$stage" || outcome=FAILED
    seconds=$(($(date +%s) - stage_begin))
    echo "== $stage: $outcome, $seconds s"
    profile_add "$stage" "$outcome" "$seconds" $(($(machine_cpu_seconds) - cpu_begin))
    if [ "$outcome" = FAILED ]; then
        failed="$failed $stage"
        [ -n "$keep_going" ] || break
    elif [ "${stage%setup}" = "$stage" ]; then # set-up runs again, to build what has been fixed
        ledger_add "$stage" all
    fi
done
profile_print
ledger_print
if [ -n "$failed" ] && [ -n "$CHECK_LEDGER" ]; then
    echo "check: failed:$failed. To continue, run the same command with --resume, as make check-all does." >&2
    exit 1
elif [ -n "$failed" ]; then
    echo "check: failed:$failed. To continue, run: scripts/check.sh$failed $*" >&2
    exit 1
fi
if [ -f "$CHECK_LEDGER" ]; then
    mv "$CHECK_LEDGER" "$results/passed-last.tsv"
fi
echo "check: all stages passed in $(($(date +%s) - begin)) s"
if [ -z "$stages" ]; then
    echo "check: left out ML libraries, GPU doubles, Dask, tuning, JupyterHub, clusters, the solver, browsers,"
    echo "check: sanitizers, fuzzing, static analysis and slow tests. \`make check-heavy\` runs them (12 GB)."
fi
