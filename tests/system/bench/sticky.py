"""Sticky contexts against ProcessPoolExecutor, Dask and Ray, with a real model, and under faults.

Each part runs in the environment that has its libraries (sticky_parts.py). All use two workers, except T5.
T3 and T5 are workloads on which TaskVine rebuilds its context for every call, or misses a dead worker.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

REPO = Path(__file__).resolve().parents[3]
BUILD = Path(os.environ.get("REITOS_BUILD", REPO / "build")).resolve()
PART_TIMEOUT_S = 1200
# Ray probes outside addresses to find its own, so it gets a network that has only loopback.
ISOLATED = "unshare", "--map-root-user", "--net"


def measure(environment, part, *args, under=()):
    paths = os.pathsep.join(map(str, [BUILD / "python", REPO / "tests/lib"]))
    python, script = REPO / f"build/{environment}/bin/python", Path(__file__).with_name("sticky_parts.py")
    with tempfile.TemporaryDirectory() as folder:
        done = subprocess.run(
            [*under, python, script, part, *map(str, args)],
            cwd=folder,
            env={**os.environ, "PYTHONPATH": paths, "TMPDIR": folder},
            capture_output=True,
            text=True,
            timeout=PART_TIMEOUT_S,
        )
        if done.returncode:
            sys.exit(f"{part} failed:\n{done.stderr[-4000:]}")
        return json.loads(Path(folder, "result.json").read_text())


def can_isolate():
    return subprocess.run([*ISOLATED, "true"], capture_output=True).returncode == 0


def print_row(name, figure):
    print(f"| {name} | {figure} |", flush=True)


def print_ratio(name, rate, other):
    figure = f"{other:,.0f} calls/s; sticky is {rate / other:.2f}x"
    print_row(name, figure)


def report_no_ops(calls):
    local = measure("venv", "no_ops", calls)
    rate = local["submit"]
    print_row("No-op calls, sticky `submit`", f"{rate:,.0f} calls/s")
    print_row("Sticky round trip", "median {:.2f} ms, p99 {:.2f} ms".format(*local["round_trip_ms"]))
    growth = local["growth_mib"]
    print_row(f"Memory growth of all processes over {calls:,} calls", f"{growth:.1f} MiB")
    print_ratio("`ProcessPoolExecutor.submit`", rate, local["pool"])
    dask = measure("venv-dask", "dask", calls // 100, calls // 5)
    print_ratio("Dask `client.map`", rate, dask["plain"])
    print_row(
        "Sticky `map` on Dask", f"{dask['sticky']:,.0f} calls/s, {dask['sticky'] / dask['plain']:.0f}x Dask"
    )
    if not can_isolate():
        print_row("Ray actors", "not measured: cannot create a network namespace")
    else:
        print_ratio("Ray actors", rate, measure("venv-sticky", "ray", calls // 30, under=ISOLATED))
    figure = f"{dask['alternating']:,.0f} tasks/s, {dask['builds']} builds on 2 workers"
    print_row("Calls alternating with Dask tasks", figure)


def report_maps(calls):
    for kind, (ours, pool) in measure("venv", "maps", calls).items():
        print_row(f"Sticky `map` of {kind}", f"{ours:,.0f} calls/s")
        print_ratio(f"`ProcessPoolExecutor.map` of {kind}, `chunksize=256`", ours, pool)


def report_arrays(total_mib):
    found = measure("venv-dask", "arrays", total_mib)
    ray = measure("venv-sticky", "ray_arrays", total_mib, under=ISOLATED) if can_isolate() else None
    for mib, (ours, pool) in found.items():
        figure = f"{ours:,.0f} MiB/s, {ours / pool:.2f}x `ProcessPoolExecutor`"
        print_row(f"Arrays of {mib} MiB, to a worker and back", figure)
        if not ray:
            print_row("Ray actors", "not measured: cannot create a network namespace")
            continue
        for name, other in zip(("Ray actors", "Ray actors, with writable copies"), ray[mib], strict=True):
            print_row(f"{name}, {mib} MiB", f"{other:,.0f} MiB/s; sticky is {ours / other:.2f}x")


def report_model(inferences):
    found = measure("venv-ml", "model", inferences)
    whole, steady, fresh, warm = (found[key] for key in ("whole", "steady", "fresh", "warm"))
    print_row("DistilBERT, new process per 100 inferences", f"{fresh:.1f} inferences/s")
    figure = f"{whole:.1f} inferences/s, {whole / fresh:.1f}x"
    print_row(f"Sticky, {inferences:,} inferences including set-up", figure)
    print_row(
        "Sticky after set-up: the bound for long runs", f"{steady:.1f} inferences/s, {steady / fresh:.1f}x"
    )
    figure = f"{warm:.1f} inferences/s; sticky after set-up is {steady / warm:.2f}x"
    print_row("Weights reloaded per 100 inferences in a running process", figure)


def report_faults():
    found = measure("venv", "alternation", 1000)
    figure = f"{found['rate']:,.0f} tasks/s, {found['builds']} builds on 2 workers"
    print_row("1,000 calls alternating with plain tasks", figure)
    for name, (detected, total) in measure("venv", "worker_loss").items():
        figure = f"detected in {detected:.2f} s, run {total:.1f} s"
        print_row(f"{name} of 1 of 8 workers", figure)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--calls", type=int, default=150_000)
    parser.add_argument("--inferences", type=int, default=1000, help="0 skips the model")
    parser.add_argument("--array-mib", type=int, default=512, help="moved in each round")
    parts = {
        "no-ops": lambda: report_no_ops(options.calls),
        "maps": lambda: report_maps(options.calls),
        "arrays": lambda: report_arrays(options.array_mib),
        "faults": report_faults,
        "model": lambda: options.inferences and report_model(options.inferences),
    }
    parser.add_argument("--part", nargs="+", choices=parts, default=parts, help="default: all")
    options = parser.parse_args()
    print(f"Load average {os.getloadavg()[0]:.1f}\n\n| Measurement | Result |\n|---|---|")
    for part in options.part:
        parts[part]()


if __name__ == "__main__":
    main()
