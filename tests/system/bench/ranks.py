"""How long a savepoint pauses a DDP job of three ranks, beside torch.distributed.checkpoint.async_save.

Needs build/venv-ml and an idle host. Writes build/bench-ranks.md.
"""

import argparse
import json
import statistics
import subprocess
import sys
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from figures import format_machine
from page import write_block
from rank_jobs import RankJob
from servers import machine

RANKS, TIMEOUT_S = 3, 600
SETUP = """
import json, os, time, torch, torch.distributed as dist
dist.init_process_group("gloo")
torch.manual_seed(0)
net = torch.nn.Sequential(*(torch.nn.Linear(1024, 1024) for _ in range(LAYERS)))
model = torch.nn.parallel.DistributedDataParallel(net)
optimizer, saves = torch.optim.AdamW(model.parameters()), []
torch.manual_seed(1 + dist.get_rank())
def train():
    model(torch.randn(4, 1024)).square().mean().backward()
    optimizer.step()
    optimizer.zero_grad()
"""
# prepare() is not timed. After start(), the loop may change the weights. finish() waits for the disk.
TOOLS = {
    "REITOS": """
from reitos.doctor.in_kernel import await_round as finish, request_round as prepare
from reitos.kernel import current
def start(): pass  # at the end of this iteration
def has_started(): return current.keeper.autosave.running.execution.where
""",
    "`async_save`": """
import warnings, torch.distributed.checkpoint as dcp
from torch.distributed.checkpoint.staging import DefaultStager, StagingOptions
warnings.filterwarnings("ignore", "Detected an existing checkpoint")
futures, group = [], dist.new_group()  # its thread issues collectives while the loop does
stager = DefaultStager(StagingOptions(  # reuses its buffers, unlike the default
    use_pinned_memory=False, use_shared_memory=False, use_async_staging=False, use_non_blocking_copy=False))
prepare = dist.barrier
def start():
    state = {"model": net.state_dict(), "optimizer": optimizer.state_dict()}
    futures.append(dcp.async_save(state, checkpoint_id=f"checkpoint{len(saves) % 2}", process_group=group,
                                  async_stager=stager))
def has_started(): return futures
def finish(): futures.pop().result()
""",
}
# REITOS saves between two iterations, so a measurement spans them.
LOOP = """
train(); train()  # DDP rebuilds its buckets in the second
for step in range(SAVES + 1):
    if step:
        pause = time.perf_counter() - began
        assert has_started()
        train()
        saves.append({"pause": pause, "with step": time.perf_counter() - began})
        finish()
    if step < SAVES:
        prepare()
        began = time.perf_counter()
        start()
with open(f"result{dist.get_rank()}.json", "w") as file:
    json.dump({"saves": saves, "sum": sum(each.sum().item() for each in net.parameters())}, file)
dist.barrier()
dist.destroy_process_group()
"""


def measure(tool, args):
    """Returns the slowest rank's seconds for each save, and a checksum of the weights."""
    with closing(RankJob()) as job:
        (job.work / "train.py").write_text(
            f"LAYERS, SAVES = {args.mib // 4}, {args.saves}{SETUP}{TOOLS[tool]}{LOOP}")
        if tool == "REITOS":
            done = job.launch(job.torchrun(RANKS))
            assert done.returncode == 0 and not done.notices
        else:
            subprocess.run([job.python, *job.torchrun(RANKS), "train.py"], cwd=job.work, env=job.env,
                           timeout=TIMEOUT_S, check=True)
        ranks = [json.loads((job.work / f"result{rank}.json").read_text()) for rank in range(RANKS)]
    saves = [{key: max(save[key] for save in together) for key in together[0]}
             for together in zip(*(rank["saves"] for rank in ranks), strict=True)]
    return saves, [rank["sum"] for rank in ranks]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=64, help="of parameters; AdamW adds twice as much")
    parser.add_argument("--saves", type=int, default=7, help="at least 3")
    parser.add_argument("--no-docs", action="store_true")
    args, _ = parser.parse_known_args()
    host = machine()
    (ours, our_sums), (theirs, their_sums) = (measure(tool, args) for tool in TOOLS)
    assert our_sums == their_sums, "the two jobs have trained different weights"

    def later(key):
        return lambda saves: statistics.median(save[key] for save in saves[2:])

    rows = {"First save: pause": lambda saves: saves[0]["pause"], "Later saves: pause": later("pause"),
            "Later saves: pause and the next step": later("with step")}
    lines = [f"| {RANKS} ranks with {3 * args.mib} MiB each | {' | '.join(TOOLS)} | Ratio |",
             "|---|---|---|---|"]
    for title, figure in rows.items():
        lines.append(f"| {title} | {figure(ours):.2f} s | {figure(theirs):.2f} s | "
                     f"{figure(ours) / figure(theirs):.2f} |")
    text = "\n".join([*lines, "", format_machine(host, host["command"])])
    print(text)
    if not args.no_docs:
        write_block("ranks", text)


if __name__ == "__main__":
    main()
