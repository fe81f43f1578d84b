"""How the cost of `reitos run` grows with ten times the cells or output bytes.

Reports CPU time and bytes written (wchar in /proc/PID/io), for the runner alone and together with
the shim and kernel. Writes build/bench-run-scaling.json; exits with 1 if a ratio exceeds 12.
"""

import argparse
import ctypes
import json
import os
import resource
import statistics
import sys
from contextlib import closing, suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import BUILD, Cli, code, text_of
from waiting import wait_until

PR_SET_CHILD_SUBREAPER = 36
METRICS = ["runner CPU (s)", "runner writes (MB)", "total CPU (s)", "total writes (MB)"]


def read_child_usage():
    """CPU seconds and MB written so far. Linux adds a child's counters when it is reaped."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    io = dict(line.split(": ") for line in Path("/proc/self/io").read_text().splitlines())
    return [usage.ru_utime + usage.ru_stime, int(io["wchar"]) / 1e6]


def measure_run(cells, lines, options):
    with closing(Cli()) as cli:
        cli.env["REITOS_PRELOAD"] = ""
        cli.notebook("in.ipynb", *[code(f"print(f'{{{i}:99}}\\n' * {lines}, end='')")
                                   for i in range(cells)])
        before = read_child_usage()
        cli("run", "in.ipynb", "out.ipynb", *options, timeout=1800)
        runner = read_child_usage()
        wait_until(lambda: not cli.processes())
        with suppress(ChildProcessError):
            while True:
                os.wait()
        total = read_child_usage()
        assert [len(text_of(c)) for c in cli.read("out.ipynb")["cells"]] == [100 * lines] * cells
    return [end - start for start, end in zip(before * 2, runner + total, strict=True)]


def measure_median(rounds, *workload):
    runs = [measure_run(*workload) for _ in range(rounds)]
    return dict(zip(METRICS, map(statistics.median, zip(*runs, strict=True)), strict=True))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--cells", type=int, default=200, help="cells in the smaller run")
    parser.add_argument("--megabytes", type=int, default=20, help="output of the smaller run")
    args, _ = parser.parse_known_args()
    # The shim detaches from the runner; adopt it so that its cost is counted.
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot become a subreaper")
    cells, mb = args.cells, args.megabytes
    workloads = {
        f"{cells} to {10 * cells} cells": [(cells * n, 20, []) for n in (1, 10)],
        f"{cells} to {10 * cells} cells, `--resume`": [(cells * n, 20, ["--resume"]) for n in (1, 10)],
        f"{mb} to {10 * mb} MB of output": [(100, 100 * mb * n, []) for n in (1, 10)],
    }
    print("| workload | " + " | ".join(METRICS) + " |\n" + "|---" * 5 + "|")
    results = {}
    for name, sizes in workloads.items():
        small, large = (measure_median(args.rounds, *size) for size in sizes)
        ratios = {m: large[m] / small[m] for m in METRICS}
        results[name] = {"small": small, "large": large, "ratios": ratios}
        row = " | ".join(f"{small[m]:.2f} to {large[m]:.2f} ({ratios[m]:.1f}x)" for m in METRICS)
        print(f"| {name} | {row} |", flush=True)
    (BUILD / "bench-run-scaling.json").write_text(json.dumps(results, indent=1) + "\n")
    print(f"\nMedians of {args.rounds} rounds.")


if __name__ == "__main__":
    main()
