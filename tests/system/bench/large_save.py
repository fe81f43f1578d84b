"""How long large tensors take to become durable, against torch.save() plus fsync(), and the memory it needs.

Needs build/venv-ml. Each round has its own daemon, and writes all copies to the same file system.
"""

import argparse
import json
import os
import re
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from figures import format_distribution, format_machine
from live_notebook import Notebook
from servers import REPO, Daemon, machine

TIMEOUT_S = 1800
SETUP = """
import os, time, reitos, torch
def with_torch():
    with open("weights.pt", "wb") as f:
        torch.save(weights, f)
        f.flush()
        os.fsync(f.fileno())
def raw_write():
    with open("weights.raw", "wb") as f:
        for tensor in weights:
            f.write(tensor.numpy())
        f.flush()
        os.fsync(f.fileno())
def measure(save):
    os.sync()
    started = time.perf_counter()
    save()
    return time.perf_counter() - started
def checksum():
    return sum(tensor.view(torch.int32).sum().item() for tensor in weights)
print(os.getpid())
"""
# One cell, so that no save comes between. Files tell the benchmark when to measure memory.
ROUND = """
weights = [torch.rand({tensor_mib} << 18) for _ in range({tensors})]
seconds = {{}}
for name in {order}:
    if name == "torch":
        seconds[name] = measure(with_torch)
    else:
        open("saving", "w").close()
        while not os.path.exists("watching"): time.sleep(0.01)
        seconds[name] = measure(lambda: reitos.savepoint({timeout}))
        os.remove("saving")
for tensor in weights: tensor.numpy().max()
seconds["read"] = measure(lambda: reitos.savepoint({timeout}))
os.remove("weights.pt")
seconds["raw"] = measure(raw_write)
print(seconds["torch"], seconds["reitos"], seconds["read"], seconds["raw"], checksum())
"""


def memory_mib(pids):
    """Anonymous memory of the processes, plus the memory files that they have open, each counted once."""
    total, files = 0, {}
    for pid in pids:
        total += int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) << 10
        for link in Path(f"/proc/{pid}/fd").iterdir():
            try:
                if os.readlink(link).startswith("/memfd:"):
                    status = link.stat()
                    files[status.st_ino] = status.st_blocks * 512
            except FileNotFoundError:
                continue  # closed meanwhile
    return (total + sum(files.values())) / 2**20


def watch_memory(folder, pids, result, cell_ended):
    while not (folder / "saving").exists():
        if cell_ended.wait(0.01):
            return
    before = peak = memory_mib(pids)
    (folder / "watching").touch()
    while (folder / "saving").exists() and not cell_ended.wait(0.02):
        peak = max(peak, memory_mib(pids))
    result["memory"] = peak - before


def measure(args, order):
    # An automatic savepoint would store the tensors before the one that is measured.
    daemon = Daemon(python=REPO / "build/venv-ml/bin/python", autosave_interval="0")
    result, cell_ended = {}, threading.Event()
    try:
        nb = Notebook(daemon.start())
        pid = int(nb.run(SETUP, timeout=TIMEOUT_S).text)
        watcher = threading.Thread(target=watch_memory,
                                   args=(Path(daemon.root), (pid, daemon.pid), result, cell_ended))
        watcher.start()
        cell = ROUND.format(tensor_mib=args.tensor_mib, tensors=args.mib // args.tensor_mib, order=order,
                            timeout=TIMEOUT_S)
        *seconds, checksum = nb.run(cell, timeout=TIMEOUT_S).text.split()
        watcher.join()
        nb.calm()
        nb.kill(pid)
        assert nb.run("print(checksum())", timeout=TIMEOUT_S).text.split() == [checksum], "the restore differs"
        result.update(zip(("torch", "reitos", "read", "raw"), map(float, seconds), strict=True))
        return {**result, "ratio": result["reitos"] / result["torch"],
                "raw_ratio": result["reitos"] / result["raw"]}
    finally:
        cell_ended.set()
        daemon.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in ("rounds", 4), ("mib", 4096), ("tensor-mib", 64):
        parser.add_argument(f"--{name}", type=int, default=default)
    args, _ = parser.parse_known_args()
    host = machine()
    rounds = [measure(args, ("reitos", "torch") if i % 2 else ("torch", "reitos")) for i in range(args.rounds)]
    (REPO / "build/bench-large-save.json").write_text(json.dumps({"machine": host, "rounds": rounds}) + "\n")
    print(f"| {args.mib} MiB of random float32 tensors | Result |")
    print("|---|---|")
    for title, key, unit, digits in (("`torch.save` and `fsync`", "torch", "s", 1),
                                     ("Until the version is durable", "reitos", "s", 1),
                                     ("Ratio", "ratio", "x", 2),
                                     ("A raw write and `fsync`", "raw", "s", 1),
                                     ("Ratio to the raw write", "raw_ratio", "x", 2),
                                     ("Extra memory", "memory", "MiB", 0),
                                     ("The save after a read-only `.numpy()`", "read", "s", 2)):
        print(f"| {title} | {format_distribution([r[key] for r in rounds], unit, digits)} |")
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
