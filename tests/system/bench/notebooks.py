"""The kernel's CPU time and peak memory for whole notebooks, with default options and beside ipykernel.

Without --notebooks, it makes one notebook per pinned library from that library's docstring examples.
Writes build/bench-notebooks.json.
"""

import argparse
import json
import random
import statistics
import sys
import tempfile
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "differential"))

from daemon import BUILD
from drivers import ReitosServer
from real_code import notebook_runs
from real_code.docstring_runs import Worker
from real_code.libraries import LIBRARIES, ML_PYTHON
from real_code.runs import compare_run, explain

CELLS = 35


def write_docstring_notebooks(folder):
    for name, library in LIBRARIES.items():
        if name == "xarray":  # not in the kernels' environment
            continue
        with closing(Worker(ML_PYTHON, "", "plain", library)) as worker:
            docstrings = sorted(worker.find().values())
        random.Random(0).shuffle(docstrings)
        cells = [statement for statements in docstrings for statement in statements][:CELLS]
        seed = "\ntorch.manual_seed(0);" if name == "torch" else ""  # the runs seed only Python and NumPy
        notebook_runs.write_notebook(folder / f"{name}.ipynb", [library.prelude + seed, *cells])


def measure(server, path, args):
    """The fastest run of each kernel. They alternate, so that both see the same load."""
    plain, runs = notebook_runs.plain_runs(args.python, path, args.cache), []
    for count in range(1, args.rounds + 1):
        peers = plain.at_least(count)[:count]
        runs.append(notebook_runs.run_reitos(server, path, {}))
    peer, ours = (min(group, key=lambda run: run.cpu_seconds) for group in (peers, runs))
    cells = notebook_runs.read_cells(path)
    if (comparison := compare_run(plain, ours, cells)).silent:
        sys.exit(explain(path.name, comparison, ours, cells))
    return {"notebook": path.stem, "cells": len(cells), "ipykernel_s": peer.cpu_seconds,
            "reitos_s": ours.cpu_seconds, "cpu": ours.cpu_seconds / peer.cpu_seconds,
            "memory": ours.peak_bytes / peer.peak_bytes}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--notebooks", nargs="+", type=Path, help="files or folders")
    parser.add_argument("--python", default=ML_PYTHON)
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--cache", type=Path, help="a folder that keeps ipykernel's runs")
    args, _ = parser.parse_known_args()
    rows = []
    with tempfile.TemporaryDirectory() as folder, \
            ReitosServer(args.python, notebook_runs.kernel_environment()) as server:
        if not args.notebooks:
            write_docstring_notebooks(Path(folder))
        print("| Notebook | Cells | ipykernel | REITOS | CPU time | Peak memory |\n|---|---|---|---|---|---|")
        for path in notebook_runs.find_notebooks(args.notebooks or [Path(folder)]):
            rows.append(measure(server, path, args))
            print("| {notebook} | {cells} | {ipykernel_s:.2f} s | {reitos_s:.2f} s | {cpu:.2f}x | "
                  "{memory:.2f}x |".format(**rows[-1]), flush=True)
    cpu, memory = (statistics.median(row[key] for row in rows) for key in ("cpu", "memory"))
    added = statistics.median((row["reitos_s"] - row["ipykernel_s"]) / row["cells"] for row in rows)
    print(f"\nMedian of {len(rows)} notebooks: {cpu:.2f}x the CPU time, "
          f"{added * 1000:+.1f} ms per cell, {memory:.2f}x the peak memory.")
    (BUILD / "bench-notebooks.json").write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
