"""The CPU time and memory of checking a savepoint, with and without large tensors. Needs build/venv-ml."""

import argparse
import re
import subprocess
import sys
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import Cli
from figures import format_machine
from servers import REPO, machine
from waiting import wait_until

SCRIPT = """import os, time, torch
first = torch.rand(4 << 20)
weights = [first + number for number in range({count})]
while not os.path.exists("stop"):
    time.sleep(0.1)
print(len(weights))
"""
OUTCOME = re.compile(r"rehearsal of version \d+: (\w+); ([\d.]+) CPU-seconds, (\d+) MiB")
DEADLINE_S = 600


def measure(gib):
    """Returns the CPU-seconds and the MiB that the rehearsal's supervisor has measured."""
    with closing(Cli()) as cli:
        cli.env.update(REITOS_PYTHON=str(REPO / "build/venv-ml/bin/python"), REITOS_STATE_AUTOSAVE="5")
        (cli.work / "train.py").write_text(SCRIPT.format(count=int(64 * gib)))
        log = cli.data / "run/scripts.log"
        process = cli.start("run", "--resume", "train.py", stdout=subprocess.DEVNULL, stderr=None)
        try:
            wait_until(lambda: log.exists() and OUTCOME.search(log.read_text()), "the rehearsal", DEADLINE_S,
                       interval=0.5)
        finally:
            (cli.work / "stop").touch()
            process.wait(DEADLINE_S)
        state, seconds, mib = OUTCOME.search(log.read_text()).groups()
    assert state == "checked", state
    return float(seconds), int(mib)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gib", type=float, default=4)
    args, _ = parser.parse_known_args()
    host = machine()
    print("| State | CPU time | Peak memory |\n|---|---|---|")
    for title, gib in ("Only PyTorch's imports", 0), (f"{args.gib:g} GiB of tensors", args.gib):
        seconds, mib = measure(gib)
        print(f"| {title} | {seconds:.1f} s | {mib} MiB |", flush=True)
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
