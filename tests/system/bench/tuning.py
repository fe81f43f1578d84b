"""`scripts/bench.sh tuning`: the assignment policies of reitos.tune, in virtual time and on real workers.

Runs with build/venv-tuning."""

import argparse
import collections
import functools
import math
import os
import random
import statistics
import sys
from pathlib import Path

LIB = Path(__file__).resolve().parents[2] / "lib"
sys.path.insert(0, str(LIB))

import svm_simulation  # noqa: E402  (also puts the built package on the path)
import tuning_simulation  # noqa: E402
from svm_search import KERNELS, load_digits, svm_error  # noqa: E402

RESAMPLES = 2000


def best_loss(run):
    return min(loss for _, loss, _, _ in run)


def time_to_reach(run, target):
    return next((time for time, loss, _, _ in run if loss <= target), math.inf)


def bound_ratio(ours, theirs):
    """A 95% bootstrap interval for the ratio of two medians. Seeds are resampled in pairs."""
    draws, ratios = random.Random(0), []
    for _ in range(RESAMPLES):
        a, b = zip(*draws.choices(list(zip(ours, theirs)), k=len(ours)))
        ratios.append(statistics.median(a) / statistics.median(b))
    cuts = statistics.quantiles(ratios, n=40)
    return cuts[0], cuts[-1]


def report_quality(policies, seeds):
    """The loss to reach is the median of Optuna's best losses, which its median run reaches near the end."""
    import optuna

    optuna.logging.set_verbosity(optuna.logging.WARNING)
    print(f"Virtual time, {tuning_simulation.HORIZON} s, medians of {len(seeds)} seeds")
    print("| Scenario | Workers | Trials | Best loss | Ratio to Optuna's (95%) | Time to Optuna's loss |")
    for name, scenario in tuning_simulation.SCENARIOS.items():
        runs = {
            policy: [tuning_simulation.simulate(scenario, policy, seed)[1] for seed in seeds]
            for policy in (None, *policies)
        }
        baseline = [best_loss(run) for run in runs[None]]
        target = statistics.median_high(baseline)
        for policy, found in runs.items():
            losses = [best_loss(run) for run in found]
            low, high = bound_ratio(losses, baseline)
            reached = statistics.median(time_to_reach(run, target) for run in found)
            print(
                f"| {name} | {policy or 'Optuna'} | {statistics.median(map(len, found)):.0f} "
                f"| {statistics.median(losses):.4f} | {low:.2f} to {high:.2f}{' (WORSE)' * (low > 1)} "
                f"| {f'{reached:.0f} s' if reached < math.inf else 'not reached'} |",
                flush=True,
            )


def report_simulation(images, seeds):
    workload = svm_simulation.Workload(images)
    rounds = [svm_simulation.compare_policies(workload, seed) for seed in range(seeds)]
    means = ", ".join(f"{kernel} {seconds:.1f}" for kernel, seconds in zip(KERNELS, workload.mean_cpu_seconds))
    print(f"\nVirtual time, {images} training images, {seeds} seeds. Mean CPU seconds of a trial: {means}")
    print(f"{'policy':34}{'throughput':>11}  trials of {', '.join(KERNELS)}")
    for name in rounds[0]:
        speedup = statistics.median(sum(r[name]) / sum(r["unaware"]) for r in rounds)
        counts = [round(statistics.mean(c)) for c in zip(*(r[name] for r in rounds))]
        print(f"{name:34}{speedup:10.2f}x  {counts}")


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
    print(f"{'policy':11}{'trials':>7}{'throughput':>12}{'best error':>12}  trials of {', '.join(KERNELS)}")
    baseline = None
    for policy in "unaware", "shadho", "throughput", "adaptive":
        study = search(policy, seconds)
        trials = len(study.trials)
        baseline = baseline or trials
        counts = collections.Counter(trial.params["kernel"] for trial in study.trials)
        mix = [counts[kernel] for kernel in KERNELS]
        print(f"{policy:11}{trials:7}{trials / baseline:11.2f}x{study.best_value:12.4f}  {mix}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=20, help="length of each real search")
    parser.add_argument("--quality-seeds", type=int, default=30, help="seeds of the comparison with Optuna")
    parser.add_argument("--first-seed", type=int, default=0, help="of that comparison")
    parser.add_argument("--policies", nargs="+", default=["adaptive"], help="to compare with Optuna")
    parser.add_argument("--quality-only", action="store_true")
    args = parser.parse_args()
    report_quality(args.policies, range(args.first_seed, args.first_seed + args.quality_seeds))
    if args.quality_only:
        return
    for images in svm_simulation.RECORDED_IMAGES, svm_simulation.MNIST_IMAGES:
        report_simulation(images, args.seeds)
    report_search(args.seconds)


if __name__ == "__main__":
    main()
