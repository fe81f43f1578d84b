"""The ranks of a job print one plan, and stop or continue together."""

import json

import pytest
from waiting import scaled

SCRIPT = """import os, rank_cues, torch.distributed as dist
dist.init_process_group("gloo")
size = int(open("size.ini").read()) if dist.get_rank() == 1 else 1
sizes = []
for step in range(4):
    assert step < 3 or size < 64
    sizes.append(size)
    rank_cues.step(saves=True)
    dist.barrier()
os.write(1, f"sizes {sizes[0]} {sizes[-1]}\\n".encode())
dist.destroy_process_group()
"""


@pytest.mark.extended
def test_change_in_one_rank_stops_all(job):
    def launch(*options, rc=0):
        command = job.python, *job.torchrun(ranks=2), "train.py"
        return job("run", "--resume", *options, "--", *command, rc=rc, timeout=scaled(600))

    job.write("")
    job.env["FIRST_ATTEMPT"] = "0"
    (job.work / "train.py").write_text(SCRIPT)
    (job.work / "size.ini").write_text("64")
    launch(rc=1)
    (job.work / "size.ini").write_text("32")
    assert json.loads(launch("--dry-run", "--json").out)["outcome"] == "needs-consent"
    assert launch(rc=1).err.count("add --apply") == 1
    assert "sizes 64 32" in launch("--apply").out
