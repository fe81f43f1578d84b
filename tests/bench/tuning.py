"""`scripts/bench.sh tuning`: the assignment policies of reitos.tune, in virtual time and on real workers.

Runs with build/venv-tuning."""

import argparse
import collections
import functools
import os
import statistics
import sys
from pathlib import Path

LIB = Path(__file__).resolve().parents[1] / "lib"
sys.path.insert(0, str(LIB))

import svm_simulation  # noqa: E402  (also puts the built package on the path)
from svm_search import KERNELS, load_digits, svm_error  # noqa: E402

TARGET = 2


def report_simulation(images, seeds):
    workload = svm_simulation.Workload(images)
    rounds = [svm_simulation.compare_policies(workload, seed) for seed in range(seeds)]
    means = ", ".join(f"{kernel} {seconds:.1f}" for kernel, seconds in zip(KERNELS, workload.mean_cpu_seconds))
    print(f"\nVirtual time, {images} training images, {seeds} seeds. Mean CPU seconds of a trial: {means}")
    print(f"{'policy':34}{'throughput':>11}  trials of {', '.join(KERNELS)}")
    for name in rounds[0]:
        speedup = statistics.median(sum(r[name]) / sum(r["unaware"]) for r in rounds)
        counts = [round(statistics.mean(c)) for c in zip(*(r[name] for r in rounds))]
        verdict = (
            f"  (target {TARGET}x: {'met' if speedup >= TARGET else 'MISSED'})" if name == "adaptive" else ""
        )
        print(f"{name:34}{speedup:10.2f}x  {counts}{verdict}")


def load_on_core(core):
    os.sched_setaffinity(0, {core})
    return load_digits()


def search(policy, seconds):
    """One worker has a core to itself, and three share another."""
    import optuna

    import reitos

    optuna.logging.set_verbosity(optuna.logging.WARNING)
    cores = sorted(os.sched_getaffinity(0))
    workers = {
        "fast": {"workers": 1, "setup": functools.partial(load_on_core, cores[0])},
        "slow": {"workers": 3, "setup": functools.partial(load_on_core, cores[-1])},
    }
    study = optuna.create_study(sampler=optuna.samplers.RandomSampler(seed=1))
    return reitos.tune(
        svm_error, timeout=seconds, spaces={"kernel": KERNELS}, workers=workers, study=study, policy=policy
    )


def report_search(seconds):
    print(f"\nReal SVM search on digits, {seconds} s per policy including start-up")
    print(f"{'policy':10}{'trials':>7}{'throughput':>12}{'best error':>12}  trials of {', '.join(KERNELS)}")
    baseline = None
    for policy in "unaware", "shadho", "adaptive":
        study = search(policy, seconds)
        trials = len(study.trials)
        baseline = baseline or trials
        counts = collections.Counter(trial.params["kernel"] for trial in study.trials)
        mix = [counts[kernel] for kernel in KERNELS]
        print(f"{policy:10}{trials:7}{trials / baseline:11.2f}x{study.best_value:12.4f}  {mix}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=20, help="length of each real search")
    args = parser.parse_args()
    for images in svm_simulation.RECORDED_IMAGES, svm_simulation.MNIST_IMAGES:
        report_simulation(images, args.seeds)
    report_search(args.seconds)


if __name__ == "__main__":
    main()
