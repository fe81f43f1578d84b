"""Ranks and continued scripts whose `cuda` is not the host's first GPU. The GPUs are doubles."""

import contextlib
import os
import signal
import subprocess

from cuda_double import ML_PYTHON
from queued_run import torchrun
from waiting import DEADLINE, wait_until

RANK = """import ctypes, os, time, cu
rank = int(os.environ["LOCAL_RANK"])
assert cu.count() == 3
cu.call("cuDevicePrimaryCtxRetain", ctypes.byref(ctypes.c_void_p()), rank)
os.write(1, f"{rank} {os.getpid()}\\n".encode())
while not os.path.exists("stop"):
    time.sleep(0.02)
"""
TRAINING = """import os, time, torch
weights = torch.zeros(1000).cuda()
for step in range(1, 10**6):
    weights = (weights.cpu() + 1).cuda()
    with open(os.environ["STEPS"] + str(os.getpid()), "a") as steps:
        print(step, file=steps)
    if os.path.exists("stop"):
        break
    time.sleep(0.02)
print(weights.device, weights.cpu().tolist() == [step] * 1000)
"""


@contextlib.contextmanager
def run(lab, *command):
    job = lab.start("run", "--resume", "--", ML_PYTHON, *command, cwd=lab.folder, stdin=subprocess.DEVNULL,
                    start_new_session=True)
    with job:
        try:
            yield job
        finally:
            if job.poll() is None:
                os.killpg(job.pid, signal.SIGKILL)


def test_two_ranks_agree_on_the_order(gpu_lab):
    lab = gpu_lab(gpus=3)
    finish_cell = lab.occupy(lab.notebook())
    (lab.folder / "rank.py").write_text(RANK)
    with run(lab, *torchrun(), "rank.py") as job:
        pids = dict(map(int, job.stdout.readline().split()) for _ in range(2))
        assert [lab.cuda.processes(gpu) for gpu in (1, 2)] == [[pids[0]], [pids[1]]]
        (lab.folder / "stop").touch()
        _, errors = job.communicate(timeout=DEADLINE)
        assert job.returncode == 0, errors
    finish_cell()


def test_a_script_continues_on_another_gpu(gpu_lab, tmp_path_factory):
    logs = tmp_path_factory.mktemp("steps")
    lab = gpu_lab(gpus=2, torch=True, env={"STEPS": f"{logs}/"})
    (lab.folder / "train.py").write_text(TRAINING)

    def await_steps(gpu):
        def read_steps():
            paths = [logs / str(pid) for pid in lab.cuda.processes(gpu)]
            return [int(step) for path in paths if path.exists() for step in path.read_text().split()]

        wait_until(lambda: len(read_steps()) > 3, f"steps on GPU {gpu}")

    with run(lab, "train.py") as job:
        await_steps(0)
        job.terminate()
        job.communicate(timeout=DEADLINE)
    finish_cell = lab.occupy(lab.notebook())
    with run(lab, "train.py") as job:
        await_steps(1)
        (lab.folder / "stop").touch()
        output, errors = job.communicate(timeout=DEADLINE)
    assert output.endswith("cuda:0 True\n") and "Continuing" in errors, errors
    finish_cell()
