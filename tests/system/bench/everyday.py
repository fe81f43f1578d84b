"""What protection costs when nothing goes wrong, beside plain Python and ipykernel in the same run.

Needs build/venv-ml and build/venv-launchers. The trainings take half an hour, and the other parts ten minutes.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

import everyday_kernels
import everyday_loops
import savepoint_age
from daemon import REPO, home_variables
from figures import format_machine
from page import write_block
from servers import machine
from waiting import DEADLINE

PYTHON = REPO / "build/venv-ml/bin/python"
STARTS_PER_ROUND = 5


def time_command(folder, *words):
    env = {**os.environ, **home_variables(folder), "REITOS_PYTHON": str(PYTHON)}
    started = time.monotonic()
    # With pipes, the end is noticed at once. Without them, a timeout makes run() poll.
    subprocess.run(words, cwd=folder, env=env, check=True, timeout=DEADLINE, capture_output=True)
    return time.monotonic() - started


def measure_starts(rounds):
    for module, title in ("numpy", "NumPy"), ("torch", "PyTorch"):
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "short.py").write_text(f"import {module}\n")
            commands = (REPO / "build/reitos", "run", "short.py", "--resume"), (PYTHON, "short.py")
            time_command(folder, *commands[0])  # creates the data folder
            pairs = [[time_command(folder, *command) for command in commands]
                     for _ in range(rounds * STARTS_PER_ROUND)]
        ours, plain = map(statistics.median, zip(*pairs, strict=True))
        yield (f"A script that imports {title}, wall time", f"{ours:.2f} s", "Plain Python", f"{plain:.2f} s",
               ours / plain)


PARTS = {"starts": measure_starts, "loops": everyday_loops.measure, "kernels": everyday_kernels.measure}


def print_table(parts, rounds):
    """Measures these parts, and returns their table."""
    host = machine()
    lines = ["| Measure | REITOS | Baseline | Its figure | Ratio |", "|---" * 5 + "|"]
    print(*lines, sep="\n")
    for name in parts:
        for row in PARTS[name](rounds):
            lines.append("| {} | {} | {} | {} | {:.3g} |".format(*row))
            print(lines[-1], flush=True)
    lines += ["", format_machine(host, host["command"])]
    print(*lines[-2:], sep="\n")
    return "\n".join(lines)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--part", action="append", choices=["trainings", *PARTS])
    parser.add_argument("--no-docs", action="store_true")
    args, _ = parser.parse_known_args()
    chosen = args.part or ["trainings", *PARTS]
    if "trainings" in chosen:  # first, because stopping the idle kernels loads the machine for a while
        savepoint_age.main()
    if parts := [name for name in PARTS if name in chosen]:
        table = print_table(parts, args.rounds)
        if not args.no_docs and parts == list(PARTS):
            write_block("everyday", table)


if __name__ == "__main__":
    main()
