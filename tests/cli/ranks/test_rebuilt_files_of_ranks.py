"""The ranks of a job share one view of the files while their set-ups run again."""

import pytest
from rank_jobs import HEADER

pytestmark = pytest.mark.extended

PROGRAM = '''
import json, logging, time
dist.init_process_group("gloo")
names = [NAME]
dist.broadcast_object_list(names)
out = names[0]
if RANK == 0:
    assert not os.path.exists("runs")
    os.makedirs(out)
    with open(f"{out}/config.json", "w") as file:
        json.dump({"pid": os.getpid()}, file)
pids = [os.getpid()]
dist.broadcast_object_list(pids)
with open(f"{out}/config.json") as file:
    assert json.load(file) == {"pid": pids[0]}
assert not os.path.exists(f"{out}/last.pt")
log = open(f"{out}/rank{RANK}.txt", "x")
print("header", file=log)
logging.basicConfig(filename=f"{out}/rank{RANK}.log", filemode="w", format="%(message)s")
os.write(1, b"set up\\n")
dist.barrier()
for step in range(10):
    print(step, file=log)
    logging.warning(step)
    if RANK == 0:
        torch.save(step, f"{out}/last.pt")
    os.write(1, f"step {step} of rank {RANK}\\n".encode())
    dist.barrier()
    rank_cues.step(saves=step % 3 == 2)
log.close()
dist.destroy_process_group()
'''


@pytest.mark.parametrize("name", ["'runs/fixed'", "f'runs/{time.time_ns()}'"])
def test_rank_0_makes_the_folder_and_all_use_it(job, name):
    job.write("", [[["rank", 1, "step", 8]]])
    (job.work / "train.py").write_text(HEADER + PROGRAM.replace("NAME", name))
    assert job.launch(job.torchrun(2)).returncode != 0
    job.env["REITOS_CONTINUE"] = "rebuild"
    done = job.launch(job.torchrun(2))
    assert done.returncode == 0 and done.out.count("set up") == 2 and "step 0 " not in done.out
    [out] = (job.work / "runs").iterdir()
    rows = list(map(str, range(10)))
    for rank in 0, 1:
        assert (out / f"rank{rank}.txt").read_text().split() == ["header", *rows]
        assert (out / f"rank{rank}.log").read_text().split() == rows
