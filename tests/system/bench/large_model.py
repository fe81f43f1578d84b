"""Ten back-to-back training steps of distilgpt2 with AdamW, one per cell, with and without saved state.

Needs build/venv-ml, and the Hugging Face Hub for the first run. Each run has its own daemon.
"""

import argparse
import json
import os
import re
import statistics
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from figures import format_distribution, format_machine
from live_notebook import Notebook
from servers import REPO, Daemon, machine
from waiting import wait_until

TIMEOUT_S = 1800
SETUP = """
import torch
from transformers import AutoModelForCausalLM
torch.manual_seed(0)
model = AutoModelForCausalLM.from_pretrained("distilbert/distilgpt2").train()
optimizer = torch.optim.AdamW(model.parameters(), lr=5e-5)
batch = torch.randint(model.config.vocab_size, ({batch}, {tokens}))
"""
STEP = """
optimizer.zero_grad()
loss = model(batch, labels=batch).loss
loss.backward()
optimizer.step()
print(loss.item())
"""
CHECKSUM = """
print(sum(t.double().sum().item() for p in model.parameters() for t in (p, *optimizer.state[p].values())))
"""


class PeakMemory(threading.Thread):
    """Samples the resident memory of a process, without mapped files but with the images it maps."""

    def __init__(self, pid):
        super().__init__(daemon=True)
        self.status, self.mib, self.done = Path(f"/proc/{pid}/status"), 0, threading.Event()
        self.start()

    def run(self):
        while not self.done.wait(0.02):
            sizes = re.findall(r"Rss(?:Anon|Shmem):\s*(\d+)", self.status.read_text())
            self.mib = max(self.mib, sum(map(int, sizes)) / 1024)


def wait_durable(nb, count):
    """Asks the daemon, because a request to the kernel would hasten a deferred save."""
    wait_until(lambda: any(v["execution_count"] == count for v in nb.log(1).get("versions", ())),
               f"the save of cell [{count}]", TIMEOUT_S)


def train(nb, args, state):
    pid = nb.pid()
    nb.run(SETUP.format(**vars(args)), timeout=TIMEOUT_S)
    if state:
        wait_durable(nb, 2)
    started = time.perf_counter()
    for _ in range(args.cells):
        nb.run(STEP, timeout=TIMEOUT_S)
    ended = time.perf_counter()
    result = {"seconds": ended - started}
    if state:
        wait_durable(nb, 2 + args.cells)
        result["durable"] = time.perf_counter() - ended
        result["stored"] = nb.server.api("GET", "reitos/api/store").json()["bytes"] / 2**20
        result["saves"] = args.cells - sum(v.get("coalesced", False) for v in nb.log()["versions"])
        nb.kill(pid)
    return {**result, "checksum": nb.run(CHECKSUM, timeout=TIMEOUT_S).text.split()[-1]}


def measure(args, state):
    cache = os.environ.get("HF_HOME", str(Path.home() / ".cache/huggingface"))  # the daemon has its own HOME
    daemon = Daemon(python=REPO / "build/venv-ml/bin/python", state=state, env={"HF_HOME": cache})
    try:
        memory = PeakMemory(daemon.start().pid)
        result = train(Notebook(daemon), args, state)
        memory.done.set()
        memory.join()
        return {**result, "memory": memory.mib}
    finally:
        daemon.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in ("rounds", 3), ("cells", 10), ("batch", 8), ("tokens", 128):
        parser.add_argument(f"--{name}", type=int, default=default)
    args, _ = parser.parse_known_args()
    host, rounds = machine(), []
    for i in range(args.rounds):
        runs = {state: measure(args, state) for state in ((True, False) if i % 2 else (False, True))}
        saved, plain = runs[True], runs[False]
        assert saved["checksum"] == plain["checksum"], f"the restored model differs: {runs}"
        rounds.append({**saved, "plain": plain["seconds"], "ratio": saved["seconds"] / plain["seconds"]})
    (REPO / "build/bench-large-model.json").write_text(json.dumps({"machine": host, "rounds": rounds}) + "\n")
    print(f"| distilgpt2 with AdamW, {args.cells} cells, batch {args.batch} x {args.tokens} | Result |")
    print("|---|---|")
    for title, key, unit, digits in (("Wall time with `--no-state`", "plain", "s", 1),
                                     ("Wall time with saved state", "seconds", "s", 1),
                                     ("Ratio", "ratio", "x", 2),
                                     ("From the last reply until durable", "durable", "s", 1),
                                     ("Daemon's peak private memory", "memory", "MiB", 0),
                                     ("Stored", "stored", "MiB", 0)):
        print(f"| {title} | {format_distribution([r[key] for r in rounds], unit, digits)} |")
    print(f"| Cells with a save of their own | {statistics.median(r['saves'] for r in rounds):g} |")
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
