"""A job that cannot be saved runs to its end, with one notice."""

import pytest
from cli import PYTHON

DEEPSPEED = '''
from deepspeed.runtime.engine import DeepSpeedEngine
DeepSpeedEngine()
'''
PIPELINE = '''
import torch, torch.distributed as dist
from torch.distributed.pipelining import PipelineStage, ScheduleGPipe
dist.init_process_group("gloo")
schedule = ScheduleGPipe(PipelineStage(torch.nn.Linear(2, 2), dist.get_rank(), 3, torch.device("cpu")), 3)
schedule.step(*[torch.ones(6, 2)] * (dist.get_rank() == 0))
dist.barrier()  # the last rank may still be connecting
dist.destroy_process_group()
'''
STATIC_GRAPH = '''
import torch, torch.distributed as dist, rank_cues
dist.init_process_group("gloo")
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(2, 2), static_graph=True)
for step in range(3):
    model(torch.ones(2)).sum().backward()
    rank_cues.step(saves=step == 1)
dist.destroy_process_group()
'''
ONE_RANK_IN_NO_LOOP = '''
import os, time
from reitos.autosave import service
from reitos.script.ranks import rank
rank.WAITING_MAX_S = rank.PATIENCE_S = 0.5

def is_over():
    time.sleep(0.01)
    return service._active.ranks._round > 0 and not service._active.ranks._is_open

if os.environ["RANK"] == "0":
    service._active.schedule.expire()
if os.environ["RANK"] == "1":
    list(iter(is_over, True))
while not is_over():
    pass
'''


@pytest.mark.parametrize(("variables", "reason"), [
    ({"LOCAL_WORLD_SIZE": "2", "TORCHELASTIC_USE_AGENT_STORE": "True"}, "the launcher's store does not answer"),
    ({}, "its ranks were not started by torchrun or accelerate"),
])
def test_ranks_that_cannot_meet_are_told_before_they_start(job, variables, reason):
    (job.work / "train.py").write_text("import sys; print('started', file=sys.stderr)")
    job.env.update(variables, WORLD_SIZE="2", MASTER_PORT=str(job.port))
    notice, *others = job("run", "--resume", "--", "sh", "-c",
                          f"RANK=0 {PYTHON} train.py && RANK=1 {PYTHON} train.py").err.splitlines()
    assert notice.startswith(f"reitos: This job is not saved, because {reason}")
    assert others == ["started"] * 2


@pytest.mark.extended
@pytest.mark.parametrize(("script", "reason"), [
    (DEEPSPEED, "not saved from here on, because it uses this version of DeepSpeed."),
    (PIPELINE, "not saved from here on, because it uses pipeline parallelism."),
    (STATIC_GRAPH, "not saved from here on, because it uses DistributedDataParallel with static_graph."),
    (ONE_RANK_IN_NO_LOOP, "No savepoint was taken, because rank"),
], ids=["deepspeed", "pipeline", "static-graph", "round-cannot-finish"])
def test_a_job_that_cannot_be_saved_finishes_with_one_notice(job, script, reason):
    """DeepSpeed is a mock with the name of its engine, and with none of its methods."""
    mock = job.home / "site-packages/deepspeed/runtime"
    mock.mkdir(parents=True)
    (mock / "engine.py").write_text("class DeepSpeedEngine:\n    def __init__(self): ...\n")
    job.write("")
    (job.work / "train.py").write_text(script)
    done = job.launch(job.torchrun())
    assert done.returncode == 0
    assert len(done.notices) == 1 and reason in done.notices[0]
