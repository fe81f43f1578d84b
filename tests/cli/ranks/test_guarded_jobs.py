"""All ranks decide alike about replaced outputs and stale savepoints, whichever of them wrote the files."""

import shutil
from pathlib import Path

import fragile
import long_cells
import pytest

START = '''
import os, time, torch, torch.distributed as dist, rank_cues
dist.init_process_group("gloo")
rank = dist.get_rank()
'''
BEST = START + '''
for step in range(6):
    if step == 0 and rank == 1:
        torch.save(torch.ones(2), "best.pt")
        torch.save(torch.ones(2), "old.pt")
    if step == 3 and rank == 0:
        os.remove("old.pt")
    dist.barrier()
    rank_cues.step(saves=step == 1)
    assert step < 4 or "FIXED" in os.environ
dist.destroy_process_group()
'''
FRAGILE = START + '''
import fragile, pathlib
state, thing = pathlib.Path(f"state{rank}"), fragile.Fragile()
for step in range(int(state.read_text()) if state.exists() else 0, 6):
    os.write(1, b"%d\\n" % step)
    thing.step = step
    state.write_text(str(step + 1))
    dist.barrier()
    rank_cues.step(saves=step in (1, 2))
    if step == 3:
        raise RuntimeError("cue")
dist.destroy_process_group()
'''
OWN_CHECKPOINTS = START + '''
import autosave_cues
from reitos.autosave import service
if os.path.exists("checkpoint.pt"):
    os.write(1, b"resumed\\n")
    dist.barrier()  # the other rank may still be connecting
    dist.destroy_process_group()
    raise SystemExit
saved = torch.zeros(1)
while saved < 2:
    time.sleep(0.02)
    saved.fill_(service._active.execution.has_progressed)
    dist.all_reduce(saved)
autosave_cues.wait_until_durable()
(dist.send if rank else dist.recv)(saved, 1 - rank)
while not autosave_cues.is_stale():
    time.sleep(0.02)
if rank == 1:
    torch.save(saved, "checkpoint.pt")
dist.barrier()
raise RuntimeError("cue")
'''


@pytest.mark.extended
def test_output_of_one_rank_stops_all(job):
    job.write("")
    (job.work / "train.py").write_text(BEST)
    assert job.launch(job.torchrun(2)).returncode != 0
    job.env["FIXED"] = "1"
    best = (job.work / "best.pt").read_bytes()
    (job.work / "best.pt").write_text("trial")
    refused = job.launch(job.torchrun(2))
    assert refused.returncode != 0 and refused.err.count("have changed: best.pt (replaced).") == 1
    assert not (job.work / "old.pt").exists()
    (job.work / "best.pt").write_bytes(best)
    done = job.launch(job.torchrun(2))
    assert done.returncode == 0 and "Continuing" in done.err


def test_job_that_stopped_being_saved_resumes_from_its_own_checkpoint(job):
    job.write("")
    (job.work / "train.py").write_text(OWN_CHECKPOINTS)
    shutil.copy(Path(long_cells.__file__).with_name("autosave_cues.py"), job.home / "site-packages")
    job.env["REITOS_STATE_AUTOSAVE"] = "1"
    assert "RuntimeError: cue" in job.launch(job.torchrun(2)).err
    done = job.launch(job.torchrun(2))
    assert (done.returncode, done.out) == (0, "resumed\n" * 2)
    assert done.err.count("wrote checkpoint.pt") == 1


@pytest.mark.parametrize("failure", ["segfault * 1", "raise * 0"])
@pytest.mark.extended
def test_all_ranks_start_plainly_if_one_cannot_load(job, failure):
    (job.work / "train.py").write_text(FRAGILE)
    (job.work / ".cache/plan.json").write_text("[]")
    job.env["REITOS_CONTINUE"] = "restore"
    fragile.install(job.home / "site-packages")
    assert "RuntimeError: cue" in job.launch(job.torchrun(2)).err
    fragile.set_failure(job.work, failure)
    done = job.launch(job.torchrun(2))
    assert (done.returncode, sorted(done.out.split())) == (0, list("4455"))
    assert done.err.count("with --kept") == 1
