"""Ranks that a program starts itself pass over a savepoint that one of them cannot load."""

import contextlib

import fragile
import pytest
from child_jobs import ChildJob

pytestmark = pytest.mark.extended

LOOP = '''
import fragile, pathlib

def count(rank):
    state, thing = pathlib.Path("state"), fragile.Fragile()
    first = int(state.read_text()) if state.exists() else 0
    torch.distributed.barrier()
    for step in range(first, 6):
        thing.step = step
        if rank == 1:
            state.write_text(str(step + 1))
        child_cues.step(rank, step)
'''
FORKED = LOOP + '''
def main(rank, address):
    init_process_group("gloo", init_method=f"file://{address}{os.getppid()}", rank=rank, world_size=2)
    count(rank)

mp.start_processes(main, (tempfile.mktemp(),), 2, start_method="fork")
'''
SAME_SCRIPT = LOOP + '''
from lightning.fabric import Fabric
Fabric(accelerator="cpu", devices=2, strategy="ddp").launch(lambda fabric: count(fabric.global_rank))
'''


@pytest.fixture
def job():
    with contextlib.closing(ChildJob()) as made:
        made.env["REITOS_CONTINUE"] = "restore"
        fragile.install(made.home / "site-packages")
        yield made


def test_forked_ranks_start_plainly_at_the_next_attempt(job):
    job.write(FORKED)
    job.launch("4 SIGKILL job")
    fragile.set_failure(job.work, "raise")
    assert "the same command now starts them" in job.launch().err
    assert job.launch().returncode == 0
    assert job.count_steps(3) == 1 and "step 5 of rank 0" in job.outputs[-1]


def test_script_that_is_rank_0_starts_plainly(job):
    job.write(SAME_SCRIPT)
    job.launch("4 SIGKILL job")
    fragile.set_failure(job.work, "segfault * 1")
    done = job.launch()
    assert done.returncode == 0 and done.err.count("with --kept") == 1
    assert job.count_steps(3) == 1 and "step 5 of rank 0" in job.outputs[-1]
