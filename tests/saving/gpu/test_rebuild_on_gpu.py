"""A rebuilt run keeps its tensors where the set-up has put them. The GPU is a test double."""

import contextlib
import signal

import pytest
import run_status
from cli import Cli
from cuda_double import ML_PYTHON
from doctor_command import attach_gpus
from long_cells import install_cues
from waiting import scaled

SCRIPT = """import multiprocessing, torch
from autosave_cues import kill_if, save_if
count = multiprocessing.Value("i", 0)
model = torch.nn.Sequential(*(torch.nn.Linear(1024, 1024) for _ in range(8))).cuda()
print("set-up at", model[0].weight.data_ptr())
moments = []
for step in range(6):
    if not moments:
        moments += [torch.full((1024, 1024), 7.0).cuda() for _ in model]
    if step == 2:
        model[0].weight.data.copy_(torch.full((1024, 1024), 3.0))
    count.value += 1
    save_if(step == 3)
    if step == 4:
        print("loop at", model[0].weight.data_ptr())
        print("peak", torch.cuda.max_memory_allocated(), flush=True)
    kill_if(step == 4)
print("result", model[0].weight.cpu()[5, 5].item(), moments[3].cpu()[5, 5].item(), count.value)
"""


def read_line(done, start):
    [line] = [line for line in done.out.splitlines() if line.startswith(start)]
    return line.removeprefix(start).strip()


@pytest.mark.extended
@pytest.mark.timeout(900)
def test_rebuild_takes_no_more_gpu_memory_than_the_training():
    with contextlib.closing(Cli()) as cli:
        attach_gpus(cli)
        cli.env.update(PYTHONPATH=str(install_cues(cli.home)), REITOS_STATE_AUTOSAVE="1000000",
                       REITOS_PYTHON=str(ML_PYTHON))
        (cli.work / "train.py").write_text(SCRIPT)
        first = cli("run", "train.py", "--resume", rc=-signal.SIGKILL, timeout=scaled(400))
        second = cli("run", "train.py", "--resume", timeout=scaled(400))
        assert "The savepoint lacks count._lock._semlock" in run_status.notes_of(cli.data), second.err
    assert read_line(second, "result") == "3.0 7.0 6"
    assert read_line(second, "loop at") == read_line(second, "set-up at")
    assert int(read_line(second, "peak")) <= int(read_line(first, "peak"))
