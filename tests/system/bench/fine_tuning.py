"""Five minutes of fine-tuning distilgpt2 in one cell with default savepoints, against the same steps without.

Needs build/venv-ml, and the Hugging Face Hub for the first run.
"""

import argparse
import json
import os
import sys
import textwrap
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from figures import format_machine
from large_model import CHECKSUM, SETUP, STEP, TIMEOUT_S, wait_durable
from live_notebook import Notebook
from servers import REPO, Daemon, machine
from waiting import wait_until

LOOP = """
import time
began, steps = time.perf_counter(), 0
while {condition}:
    steps += 1
{step}
print(steps, time.perf_counter() - began)
"""


def train(args, condition, state):
    cache = os.environ.get("HF_HOME", str(Path.home() / ".cache/huggingface"))  # the daemon has its own HOME
    daemon = Daemon(python=REPO / "build/venv-ml/bin/python", state=state, env={"HF_HOME": cache})
    try:
        nb = Notebook(daemon.start())
        nb.run(SETUP.format(**vars(args)), timeout=TIMEOUT_S)
        if state:
            wait_durable(nb, 1)
        cell = LOOP.format(condition=condition, step=textwrap.indent(STEP, "    "))
        steps, seconds = nb.run(cell, timeout=TIMEOUT_S).text.split()[-2:]
        result = {"steps": int(steps), "seconds": float(seconds)}
        if state:
            wait_until(lambda: nb.log()["head"] > 1, "the version after the loop", TIMEOUT_S)
            result["savepoints"] = nb.log()["head"] - 2  # they are numbered like the two cells' versions
            nb.kill(nb.pid())
        return {**result, "checksum": nb.run(CHECKSUM, timeout=TIMEOUT_S).text.split()[-1]}
    finally:
        daemon.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in ("seconds", 300), ("batch", 8), ("tokens", 128):
        parser.add_argument(f"--{name}", type=int, default=default)
    args, _ = parser.parse_known_args()
    host = machine()
    plain = train(args, f"time.perf_counter() - began < {args.seconds}", state=False)
    saved = train(args, f"steps < {plain['steps']}", state=True)
    assert saved["checksum"] == plain["checksum"], f"the restored model differs: {saved}, {plain}"
    report = {"machine": host, "plain": plain, "saved": saved}
    (REPO / "build/bench-fine-tuning.json").write_text(json.dumps(report) + "\n")
    print(f"{plain['steps']} steps take {plain['seconds']:.0f} s with `--no-state`, and "
          f"{saved['seconds'] / plain['seconds']:.3f} times that with {saved['savepoints']} savepoints.")
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
