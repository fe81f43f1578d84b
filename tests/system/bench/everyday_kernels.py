"""The rows of everyday.py for notebooks: a first answer, a trivial cell, whole notebooks, a frame, idling.

Run it directly for only these rows. A kernel's CPU time includes the clone that sends a large save.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "differential"))

import notebooks
from columns import resident_and_snapshots
from cuda_double import ML_PYTHON
from daemon import Daemon
from drivers import TIMEOUT_S, PlainKernel, ReitosKernel, ReitosServer
from live_notebook import Notebook
from real_code import notebook_runs
from servers import MIB, Reitos, cpu_ns
from waiting import wait_until

Row = tuple[str, str, str, str, float]

CELLS = 12  # trivial ones per sample
FRAME_ROWS = 11_000_000  # of 90 bytes
FRAME_ROUNDS_MAX = 3
PAUSE_S = 0.5  # after each cell with the frame, in which a deferred save starts
SAMPLE_S = 0.01
IDLE_KERNELS = 200
IDLE_S = 66  # the longest period of the server's work for an idle kernel
WRITE_FRAME = """import sys, numpy as np, pandas as pd
rows, random = int(sys.argv[2]), np.random.default_rng(0)
cities = pd.Series(range(1000)).astype(str).str.zfill(10)
pd.DataFrame({**{f'x{i}': random.random(rows) for i in range(6)}, 'id': np.arange(rows),
              'n': random.integers(0, 100, rows), 'time': pd.to_datetime(np.arange(rows), unit='s'),
              'city': cities.array.take(random.integers(0, 1000, rows))}).to_parquet(sys.argv[1])"""
FRAME_CELLS = "import pandas as pd", "df = pd.read_parquet({!r})", "df.head()", "high = df[df.x0 > 0.5]", "high"


def compare(name: str, baseline_name: str, pairs: list[tuple[float, float]], unit: str = "{:.1f} ms") -> Row:
    """Returns the row for the medians of (REITOS's figure, the baseline's figure)."""
    ours, baseline = map(statistics.median, zip(*pairs, strict=True))
    return name, unit.format(ours), baseline_name, unit.format(baseline), ours / baseline


def first_answer_ms() -> float:
    with closing(Daemon(python=ML_PYTHON)) as daemon:
        Notebook(daemon.start()).run("pass")
        return cpu_ns(daemon.processes()) / 1e6


def plain_first_answer_ms() -> float:
    with tempfile.TemporaryDirectory() as folder, PlainKernel(folder, ML_PYTHON) as kernel:
        kernel.run("pass")
        return cpu_ns([kernel.pid]) / 1e6


def measure_first_answer(rounds: int) -> Iterator[Row]:
    yield compare("First answer of a new server, CPU time of all processes", "ipykernel",
                  [(first_answer_ms(), plain_first_answer_ms()) for _ in range(rounds)])


def cell_ms(nb: Notebook, pid: int, source: str) -> float:
    before = cpu_ns([pid])
    for _ in range(CELLS):
        nb.run(source)
    return (cpu_ns([pid]) - before) / 1e6 / CELLS


def compare_cell(name: str, baseline_name: str, pair: list[Notebook], source: str, rounds: int) -> Row:
    pids = [nb.pid() for nb in pair]
    pair[0].calm()
    return compare(name, baseline_name,
                   [tuple(map(cell_ms, pair, pids, [source] * 2)) for _ in range(3 * rounds)])


def measure_cells(rounds: int) -> Iterator[Row]:
    options = {"python": ML_PYTHON, "preload": "", "spares": 0, "env": {"REITOS_ZYGOTE_WAIT": "1"}}
    with closing(Daemon(**options)) as saving, closing(Daemon(no_state=True, **options)) as plain:
        pair = [Notebook(daemon.start()) for daemon in (saving, plain)]
        for nb in pair:
            nb.run("import numpy, pandas\nx = 0")
        yield compare_cell("Trivial cell (`x += 1`), kernel's CPU time", "`--no-state`", pair, "x += 1", rounds)
        yield compare_cell("Cell that calls a library (`x = numpy.ones(3)`), kernel's CPU time", "`--no-state`",
                           pair, "x = numpy.ones(3)", rounds)
        pair = [Notebook(saving, "many.ipynb"), Notebook(saving, "fewer.ipynb")]
        for nb, count in zip(pair, (10_000, 1000), strict=True):
            nb.run(f"x = 0\nglobals().update({{f'v{{i}}': [i] for i in range({count})}})")
        yield compare_cell("Trivial cell with 10,000 variables, kernel's CPU time", "1,000 variables", pair,
                           "x += 1", rounds)


def measure_notebooks(rounds: int) -> Iterator[Row]:
    """Runs each notebook once, and reports the one with the median ratio."""
    with tempfile.TemporaryDirectory() as folder, \
            ReitosServer(ML_PYTHON, notebook_runs.kernel_environment()) as server:
        notebooks.write_docstring_notebooks(Path(folder))
        runs = [(notebook_runs.run_reitos(server, path, {}).cpu_seconds,
                 notebook_runs.run_plain(ML_PYTHON, path).cpu_seconds) for path in Path(folder).glob("*.ipynb")]
    median = sorted(runs, key=lambda pair: pair[0] / pair[1])[len(runs) // 2]
    yield compare(f"Median of {len(runs)} notebooks of docstring examples, kernel's CPU time", "ipykernel",
                  [median], "{:.2f} s")


def read_clone_bytes(pid: int) -> int:
    """Returns the memory that only the kernel's children hold."""
    total = 0
    for listing in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(FileNotFoundError, ProcessLookupError):  # the thread or the child has ended
            for child in listing.read_text().split():
                lines = Path(f"/proc/{child}/smaps_rollup").read_text().splitlines()
                total += sum(int(line.split()[1]) << 10 for line in lines if line.startswith("Private_Dirty"))
    return total


def sample_peak(pid: int, done: threading.Event) -> int:
    peak = 0
    while not done.wait(SAMPLE_S):
        peak = max(peak, read_clone_bytes(pid) + resident_and_snapshots(pid))
    return peak


def read_cpu_with_children(pid: int) -> float:
    own = notebook_runs.cpu_when_quiet(pid)
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return own + (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def is_saved(kernel: ReitosKernel) -> bool:
    """Asks the server, because `%reitos status` would add to the kernel's CPU time."""
    report = kernel.server.client.api("GET", f"reitos/api/kernels/{kernel.id}/status").json()["report"]
    assert not report["failure"] and not report["unsaved"], report
    return report["durable"] and report["compared"] and not report["capturing"]


def run_frame(kernel: PlainKernel | ReitosKernel, file: str) -> tuple[float, float]:
    """Returns the CPU seconds and the peak MiB, until everything is saved and checked."""
    pid, done = kernel.pid, threading.Event()
    kernel.run("pass")
    started = read_cpu_with_children(pid)
    with ThreadPoolExecutor(1) as pool:
        sampled = pool.submit(sample_peak, pid, done)
        try:
            for cell in FRAME_CELLS:
                output = kernel.run(cell.format(file))
                assert not output.error, output.error
                time.sleep(PAUSE_S)
            if isinstance(kernel, ReitosKernel):
                wait_until(lambda: is_saved(kernel), "the last save", TIMEOUT_S, interval=0.1)
        finally:
            done.set()
    return read_cpu_with_children(pid) - started, max(sampled.result(), kernel.peak_bytes()) / MIB


def measure_frame(rounds: int, rows: int = FRAME_ROWS) -> Iterator[Row]:
    cpu, with_server, memory = [], [], []
    with tempfile.TemporaryDirectory() as folder:
        file = f"{folder}/frame.parquet"
        subprocess.run([ML_PYTHON, "-c", WRITE_FRAME, file, str(rows)], check=True)
        for _ in range(min(rounds, FRAME_ROUNDS_MAX)):
            with PlainKernel(folder, ML_PYTHON) as plain:
                plain_s, plain_mib = run_frame(plain, file)
            with ReitosServer(ML_PYTHON) as server, ReitosKernel(server, "frame") as kernel:  # an empty store
                seconds, mib = run_frame(kernel, file)
                with_server.append((seconds + cpu_ns([server.pid]) / 1e9, plain_s))
            cpu.append((seconds, plain_s))
            memory.append((mib, plain_mib))
    name = f"Reading, filtering and showing a {rows * 90 / 1e9:.1g} GB pandas frame"
    yield compare(f"{name}, kernel's CPU time", "ipykernel", cpu, "{:.2f} s")
    yield compare("The same, with the server's CPU time", "ipykernel", with_server, "{:.2f} s")
    yield compare("The same, kernel's peak memory", "ipykernel", memory, "{:,.0f} MiB")


def measure_idle(rounds: int, count: int = IDLE_KERNELS) -> Iterator[Row]:
    """The ratio is the share of one core. Each kernel has run a cell, and has a client."""
    with closing(Reitos().start()) as server:
        with ThreadPoolExecutor(4) as pool:
            opened = list(pool.map(lambda i: Notebook(server, f"{i}.ipynb"), range(count)))
            list(pool.map(lambda nb: nb.run("x = 1"), opened))
            list(pool.map(Notebook.calm, opened))
        pids = server.server_pids()
        before = cpu_ns(pids)
        time.sleep(IDLE_S)
        share = (cpu_ns(pids) - before) / 1e9 / IDLE_S
    yield f"Server's CPU with {count} idle kernels", f"{share:.2%}", "One core", "100%", share


PARTS = {"first_answer": measure_first_answer, "cells": measure_cells, "notebooks": measure_notebooks,
         "frame": measure_frame, "idle": measure_idle}


def measure(rounds: int) -> Iterator[Row]:
    """Yields (measure, REITOS's figure, the baseline's name, its figure, their ratio)."""
    for part in PARTS.values():
        yield from part(rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    args = parser.parse_args()
    for name in args.only:
        for row in PARTS[name](args.rounds):
            print("| {} | {} | {} | {} | {:.3g} |".format(*row), flush=True)


if __name__ == "__main__":
    main()
