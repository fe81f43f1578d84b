#!/bin/sh
# `make bench` runs every benchmark but the long ones; `scripts/bench.sh NAME [ARGUMENT...]` runs one.
# Results are printed, and most are written to build/bench*. docs/reference/measurements.md has a selection, which
# is copied by hand, except between its markers (tests/system/bench/page.py). --no-docs leaves that page alone.
set -eu
cd "$(dirname "$0")/.."
names="gpu_sharing gpu_reads gpu_class step_aside gpu_jobs worker_pods many_users broker_clients pool background_save everyday rehearsal witness rebuild lora large_collection small_tensors columns autosave ranks reclaim footprint reopened_tabs mirror bucket repeat repeat_dask repeat_workloads repeat_peers compare impact impact_ranking sticky tuning trial_schedulers serving run_scaling run_table state_scaling notebooks library_state responsiveness dashboard servers state les sim live cluster crowd"
long_names="overnight"
case ${1:--} in
-*) ;;
*)
    case " $names $long_names " in
    *" $1 "*) names=$1 && shift ;;
    *) echo "bench: there is no benchmark \"$1\"; there are $names $long_names" >&2 && exit 2 ;;
    esac
    ;;
esac
scripts/testenv.sh test tests/envs/requirements.txt
python=build/venv-test/bin/python
status=0
for name in $names; do
    echo "== $name"
    case $name in
    servers) name=bench ;;
    autosave | background_save | columns | gpu_class | gpu_jobs | gpu_reads | gpu_sharing | library_state | lora | notebooks | overnight | ranks | rebuild | reclaim | rehearsal | repeat | repeat_workloads | small_tensors | step_aside | witness) scripts/testenv.sh ml tests/envs/ml-requirements.txt ;;
    everyday) for env in ml launchers; do scripts/testenv.sh $env tests/envs/$env-requirements.txt; done ;;
    sticky) for env in ml dask sticky; do scripts/testenv.sh $env tests/envs/$env-requirements.txt; done ;;
    worker_pods)
        scripts/setup.sh check heavy extended
        for env in ml kubespawner; do scripts/testenv.sh $env tests/envs/$env-requirements.txt; done
        ;;
    impact | repeat_dask) scripts/testenv.sh dask tests/envs/dask-requirements.txt ;;
    impact_ranking)
        [ -d build/impact-programs ] || $python -m pip install -q --disable-pip-version-check --no-deps \
            --target build/impact-programs -r tests/envs/requirements-impact.txt
        ;;
    footprint) scripts/testenv.sh codecarbon tests/envs/codecarbon-requirements.txt ;;
    dashboard) scripts/setup.sh check heavy && scripts/npm.sh tests/system/e2e ;;
    les)
        scripts/setup.sh check heavy
        scripts/les.sh
        build/venv/bin/python tests/system/bench/les.py "$@" || status=1
        continue
        ;;
    tuning)
        scripts/testenv.sh tuning tests/envs/tuning-requirements.txt
        build/venv-tuning/bin/python tests/system/bench/tuning.py "$@" || status=1
        continue
        ;;
    trial_schedulers)
        for env in ml tuning; do scripts/testenv.sh $env tests/envs/$env-requirements.txt; done
        [ -d build/search-peers ] || build/venv-ml/bin/python -m pip install -q --disable-pip-version-check \
            --no-deps --target build/search-peers -r tests/envs/requirements-search-peers.txt
        ;;
    serving)
        scripts/testenv.sh ml tests/envs/ml-requirements.txt
        scripts/testenv.sh tuning tests/envs/tuning-requirements.txt
        ;;
    repeat_peers)
        scripts/testenv.sh repeat-peers tests/envs/requirements-repeat-peers.txt
        build/venv-repeat-peers/bin/python tests/system/bench/repeat_peers.py "$@" || status=1
        continue
        ;;
    state)
        [ -d build/peers ] || $python -m pip install -q --disable-pip-version-check --no-deps \
            --target build/peers -r tests/envs/requirements-peers.txt
        # Without this package, its rows say that it is missing.
        scripts/pyenv.sh build/venv-kishu tests/envs/requirements-kishu.txt ||
            echo "bench: no comparison with Kishu"
        ;;
    esac
    $python "tests/system/bench/$name.py" "$@" || status=1
done
exit "$status"
