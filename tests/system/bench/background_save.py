"""What a save costs a training loop, beside PyTorch's async_save, torch.save and safetensors.

Needs build/venv-ml and an idle host: CPU time is the whole host's, so that it includes every helper
process and the operating system's writeback.
"""

import argparse
import json
import os
import re
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from figures import format_machine
from live_notebook import Notebook
from servers import REPO, Daemon, machine
from waiting import wait_until

TIMEOUT_S = 1800
TENSOR_MIB = 16
LEAD_S = 45  # of the first minute, in which REITOS prepares a loop's first savepoint
IN_MEMORY = "REITOS, in memory"  # as most large savepoints are under the write budget
SETUP = """
import json, os, time, torch
torch.set_num_threads(1)
def host_cpu():
    with open("/proc/stat") as stat:
        user, nice, system, _, _, irq, softirq = map(int, stat.readline().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")
def timed(function):
    started = time.perf_counter()
    function()
    return time.perf_counter() - started
def rewrite():
    for tensor in weights.values():
        tensor.mul_(1.001)
def copy_seconds():
    copies = [(tensor.clone(), tensor) for tensor in weights.values()]
    return min(timed(lambda: [to.copy_(source) for to, source in copies]) for _ in range(3))
def sync():
    with open("saved") as file:
        os.fsync(file.fileno())
def checksum():
    return sum(tensor.view(torch.int32).sum().item() for tensor in weights.values())
"""
# Each defines start(), after which the loop may change the weights, and finish(), which waits for the disk.
TOOLS = {
    "REITOS": "from reitos.doctor.in_kernel import request_savepoint as start, _wait_until_durable as finish",
    IN_MEMORY: """
from reitos.doctor.in_kernel import _keeper, _wait_until_durable
def start():
    _keeper().autosave.running.schedule.expire()
    _keeper().autosave.running.watch(library_ready_at=0)
def finish():
    if step == 1:
        _wait_until_durable()  # a loop's first savepoint is always written
    else:
        assert _keeper().queue.deferred.captured_at > began, "the savepoint has not stayed in memory"
""",
    "`async_save`": """
import torch.distributed.checkpoint as dcp
from torch.distributed.checkpoint.staging import DefaultStager, StagingOptions
dcp.async_save({"warm-up": torch.ones(1)}, checkpoint_id="checkpoint", no_dist=True).result()
futures, stager = [], DefaultStager(StagingOptions(  # reuses its buffers, unlike the default
    use_pinned_memory=False, use_shared_memory=False, use_async_staging=False, use_non_blocking_copy=False))
def start():
    futures.append(dcp.async_save(weights, checkpoint_id="checkpoint", no_dist=True, async_stager=stager))
def finish(): futures.pop().result()
""",
    "`torch.save`": "start, finish = lambda: torch.save(weights, 'saved'), sync",
    "safetensors": "from safetensors.torch import save_file\n"
                   "start, finish = lambda: save_file(weights, 'saved'), sync",
}
# REITOS saves between two iterations, so a measurement spans them.
LOOP = """
starts_at = time.monotonic() + {lead_s}
weights = {{str(n): torch.rand({tensor_mib} << 18) for n in range({tensors})}}
copy, undisturbed, saves = copy_seconds(), min(timed(rewrite) for _ in range(3)), []
os.sync()
while time.monotonic() < starts_at:
    rewrite()
for step in range({saves} + 1):
    if step:
        stall = time.perf_counter() - began
        slower = timed(rewrite) - undisturbed
        finish()
        saves.append(dict(stall=stall, lost=stall + slower, cpu=host_cpu() - cpu - undisturbed,
                          durable=time.perf_counter() - began))
    if step < {saves}:
        cpu, began = host_cpu(), time.perf_counter()
        start()
print(json.dumps(dict(copy=copy, saves=saves, checksum=checksum())))
"""


def wait_durable(nb, count):
    """Asks the daemon, because a request to the kernel would hasten a deferred save."""
    wait_until(lambda: any(v["execution_count"] == count for v in nb.log(1).get("versions", ())),
               f"the save of cell [{count}]", TIMEOUT_S)


def measure_tool(tool, args):
    is_ours = tool in ("REITOS", IN_MEMORY)
    daemon = Daemon(python=REPO / "build/venv-ml/bin/python", state=is_ours)
    try:
        nb = Notebook(daemon.start())
        pid = nb.pid()
        nb.run(SETUP + TOOLS[tool], timeout=TIMEOUT_S)
        if is_ours:
            nb.calm()
        loop = LOOP.format(tensor_mib=TENSOR_MIB, tensors=args.mib // TENSOR_MIB, saves=args.saves,
                           lead_s=LEAD_S if is_ours else 0)
        result = json.loads(nb.run(loop, timeout=TIMEOUT_S).text.splitlines()[-1])
        if is_ours:
            nb.calm()
            assert tool == IN_MEMORY or nb.log()["head"] > args.saves + 2, "a step was not saved"
            nb.kill(pid)
            assert int(nb.run("print(checksum())", timeout=TIMEOUT_S).text) == result["checksum"]
        return result
    finally:
        daemon.close()


def private_mib(pids):
    """Anonymous memory and open memory files. What several processes share counts once."""
    kib, files = 0, {}
    for pid in pids:
        try:
            rollup = Path(f"/proc/{pid}/smaps_rollup").read_text()
            kib += sum(map(int, re.findall(r"Pss_Anon:\s+(\d+)", rollup)))
            for link in Path(f"/proc/{pid}/fd").iterdir():
                if os.readlink(link).startswith("/memfd:"):
                    files[link.stat().st_ino] = link.stat().st_blocks // 2
        except (FileNotFoundError, ProcessLookupError):
            continue  # it ended meanwhile
    return (kib + sum(files.values())) / 1024


def measure_frame(mib):
    """Peak memory from the creation of a data frame until it is on disk, relative to its size."""
    def create():
        nb.run(f"frame = pd.DataFrame(np.random.default_rng(0).random(({mib} << 14, 8)), copy=False)")
        wait_durable(nb, 2)

    daemon = Daemon(python=REPO / "build/venv-ml/bin/python", state=True)
    try:
        nb = Notebook(daemon.start())
        nb.run("import numpy as np, pandas as pd", timeout=TIMEOUT_S)
        wait_durable(nb, 1)
        base = peak = private_mib(daemon.processes())
        with ThreadPoolExecutor(1) as pool:
            saved = pool.submit(create)
            while not saved.done():
                peak = max(peak, private_mib(daemon.processes()))
                time.sleep(0.02)
            saved.result()
        return (peak - base) / mib
    finally:
        daemon.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in ("mib", 1024), ("saves", 5), ("frame-mib", 512):
        parser.add_argument(f"--{name}", type=int, default=default)
    args, _ = parser.parse_known_args()
    host = machine()
    results = {tool: measure_tool(tool, args) for tool in TOOLS}
    frame = measure_frame(args.frame_mib)
    report = {"machine": host, "tools": results, "frame": frame}
    (REPO / "build/bench-background-save.json").write_text(json.dumps(report) + "\n")

    def later(result, key):
        return statistics.median(save[key] for save in result["saves"][2:])

    rows = {
        "First save: pause, in copies of the data": lambda r: r["saves"][0]["stall"] / r["copy"],
        "First save: pause and slower next step (s)": lambda r: r["saves"][0]["lost"],
        "Second save: pause and slower next step (s)": lambda r: r["saves"][1]["lost"],
        "Later saves: pause and slower next step (s)": lambda r: later(r, "lost"),
        "Later saves: until done (s)": lambda r: later(r, "durable"),
        "Later saves: CPU time, relative to `torch.save`":
            lambda r: later(r, "cpu") / later(results["`torch.save`"], "cpu"),
    }
    print(f"| {args.mib} MiB of tensors | {' | '.join(TOOLS)} |\n|---|{'---|' * len(TOOLS)}")
    for title, figure in rows.items():
        print(f"| {title} | {' | '.join(f'{figure(result):.2f}' for result in results.values())} |")
    print(f"\nOne copy takes {results['REITOS']['copy']:.2f} s.")
    print(f"Peak memory while a data frame of {args.frame_mib} MiB is saved: {frame:.2f} times its size.")
    print("\n" + format_machine(host, host["command"]))


if __name__ == "__main__":
    main()
