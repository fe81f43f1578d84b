"""What protection costs when nothing goes wrong, beside plain Python and ipykernel in the same run.

Needs build/venv-ml and build/venv-launchers. The trainings take half an hour, and the other parts ten minutes.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "differential"))

import everyday_kernels
import everyday_loops
import savepoint_age
from daemon import BUILD, REPO, home_variables
from drivers import ReitosKernel, ReitosServer
from figures import format_machine
from page import write_block
from servers import machine
from waiting import DEADLINE

PYTHON = REPO / "build/venv-ml/bin/python"
STARTS_PER_ROUND = 5
NOTEBOOKS, CELLS, CELL_BYTES = 16, 64, 8 << 20  # of the large store


def time_command(folder, *words):
    env = {**os.environ, **home_variables(folder), "REITOS_PYTHON": str(PYTHON)}
    started = time.monotonic()
    # With pipes, the end is noticed at once. Without them, a timeout makes run() poll.
    subprocess.run(words, cwd=folder, env=env, check=True, timeout=DEADLINE, capture_output=True)
    return time.monotonic() - started


def build_large_store(data):
    """Leaves a data folder with 8 GiB in 1,024 versions of 16 closed notebooks, of which nothing is garbage."""
    with ReitosServer(PYTHON, {"REITOS_STATE_COALESCE": "off"}) as server:
        for notebook in range(NOTEBOOKS):
            with ReitosKernel(server, f"notebook{notebook}") as kernel:
                kernel.run(f"import numpy\nrandom = numpy.random.default_rng({notebook})")
                for cell in range(CELLS):
                    output = kernel.run(f"array{cell} = random.random({CELL_BYTES // 8})\n"
                                        f"rows{cell} = [dict(loss=x) for x in random.random(100).tolist()]")
                    assert not output.error, output.error
                kernel.settle(compared=False)
        assert server.stop() == 0, server.log
        shutil.move(server.data, data)


def compare_start(name, module, data, rounds):
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "short.py").write_text(f"import {module}\n")
        commands = (BUILD / "reitos", "run", "short.py", "--resume", "--data", data), (PYTHON, "short.py")
        time_command(folder, *commands[0])  # creates the data folder, or brings its index into the page cache
        pairs = [[time_command(folder, *command) for command in commands]
                 for _ in range(rounds * STARTS_PER_ROUND)]
    return everyday_kernels.compare(name, "Plain Python", pairs, "{:.2f} s")


def measure_starts(rounds, large=None):
    """`large` is the data folder with the large store, which is built if it does not exist."""
    with tempfile.TemporaryDirectory() as folder:
        large = large.absolute() if large else Path(folder, "large")
        if not large.exists():
            build_large_store(large)
        empty = Path(folder, "empty")
        yield compare_start("A script that imports NumPy, wall time", "numpy", empty, rounds)
        yield compare_start("The same with a store of 8 GiB in 1,024 versions", "numpy", large, rounds)
        yield compare_start("A script that imports PyTorch, wall time", "torch", empty, rounds)
        stored = sum(pack.stat().st_size for pack in large.glob("store/packs/*.pack"))
        assert stored >= NOTEBOOKS * CELLS * CELL_BYTES, f"{large} holds only {stored} bytes"


PARTS = {"starts": measure_starts, "loops": everyday_loops.measure, "kernels": everyday_kernels.measure}


def print_table(parts, rounds, large_store):
    """Measures these parts, and returns their table."""
    host = machine()
    lines = ["| Measure | REITOS | Baseline | Its figure | Ratio |", "|---" * 5 + "|"]
    print(*lines, sep="\n")
    for name in parts:
        for row in measure_starts(rounds, large_store) if name == "starts" else PARTS[name](rounds):
            lines.append("| {} | {} | {} | {} | {:.3g} |".format(*row))
            print(lines[-1], flush=True)
    lines += ["", format_machine(host, host["command"])]
    print(*lines[-2:], sep="\n")
    return "\n".join(lines)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--part", action="append", choices=["trainings", *PARTS])
    parser.add_argument("--large-store", type=Path, help="a folder that keeps the 8 GiB store between runs")
    parser.add_argument("--no-docs", action="store_true")
    args, _ = parser.parse_known_args()
    chosen = args.part or ["trainings", *PARTS]
    if "trainings" in chosen:  # first, because stopping the idle kernels loads the machine for a while
        savepoint_age.main()
    if parts := [name for name in PARTS if name in chosen]:
        table = print_table(parts, args.rounds, args.large_store)
        if not args.no_docs and parts == list(PARTS):
            write_block("everyday", table)


if __name__ == "__main__":
    main()
