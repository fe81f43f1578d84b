"""Ranks under torchrun end a long iteration after SIGTERM, while one waits for the other in a collective."""

import pytest

SCRIPT = '''
import os, time, torch, torch.distributed as dist, rank_cues
dist.init_process_group("gloo")
total = torch.ones(1)
for step in range(3):
    dist.barrier()
    rank_cues.step(saves=False)
    if step == 1 and dist.get_rank() == 1:
        time.sleep(10)
    dist.all_reduce(total)
    os.write(1, b"%d " % total.item())
dist.destroy_process_group()
'''


@pytest.mark.extended
def test_sigterm_to_torchrun_saves_an_iteration_of_ten_seconds(job):
    job.write("", [[["stop", 1, "step", 2]]])
    (job.work / "train.py").write_text(SCRIPT)
    assert job.launch(job.torchrun(ranks=2)).out == "2 2 4 4 "
    finished = job.launch(job.torchrun(ranks=2))
    assert (finished.returncode, finished.out) == (0, "8 8 ")
