"""A drill kills all ranks of a job with their launcher, and reports the worst rank's result."""

import json

import pytest
from waiting import scaled, wait_until

pytestmark = pytest.mark.extended

TRAIN = """
import ctypes, os, time, torch, torch.distributed as dist

def train(rank):
    dist.init_process_group("gloo", rank=rank, world_size=2)
    torch.manual_seed(rank)
    model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(4, 1))
    optimizer = torch.optim.SGD(model.parameters(), 0.01, momentum=0.9)
    for step in range(10**9):
        x = torch.randn(8, 4) + HIDDEN
        model(x).square().mean().backward()
        optimizer.step()
        optimizer.zero_grad()
        time.sleep(0.02)

if __name__ == "__main__" and "RANK" in os.environ:
    train(int(os.environ["RANK"]))
elif __name__ == "__main__":
    torch.multiprocessing.spawn(train, nprocs=2)
"""


def drill(job, command, hidden, rc):
    (job.work / "train.py").write_text(TRAIN.replace("HIDDEN", hidden))
    report = json.loads(job("run", "--resume", "--drill", "--json", *command, rc=rc, timeout=scaled(900)).out)
    wait_until(lambda: not job.processes(), "the end of the job's processes")
    assert report["run"] == "paused" and report["savepoint"]["in_training"] and "torch" in report["versions"]
    assert [rank["rank"] for rank in report["ranks"]] == [0, 1]
    return report


def test_torchrun_is_verified(job):
    report = drill(job, ["--", job.python, *job.torchrun(2, restarts=3), "train.py"], "0", rc=0)
    assert report["result"] == "verified" and report["steps"] >= 8


def test_hidden_state_of_one_spawned_rank_fails_the_drill(job):
    job.env.update(REITOS_PYTHON=str(job.python), MASTER_ADDR="127.0.0.1", MASTER_PORT=str(job.port))
    assert drill(job, ["train.py"], "rank * ctypes.CDLL(None).rand() / 2**31", rc=1)["result"] == "differs"
