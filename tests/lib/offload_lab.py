"""PyTorch trainings on a GPU double whose driver refuses checkpoints, and a student who needs their memory.

Model needs no doubles that compute: each step mixes its number into a row of the weights by way of the
host. The result depends on every step, and on every byte having survived.
"""

from pathlib import Path

from aside_lab import NO_CHECKPOINTS
from cuda_double import MIB
from run_status import await_status
from waiting import wait_until

GPU_MIB = 256
STUDENT_MIB = 160
MODEL = '''
import os, time, torch

class Model:
    def __init__(self, mib, device="cuda"):
        self.expected = torch.randint(1 << 40, (mib, 1 << 17))
        self.weights = self.expected.to(device)
        self.tied = self.weights
        self.view = self.weights[1:3]
        self.steps = 0

    def step(self):
        row = self.steps % 4
        self.steps += 1
        self.weights[row].copy_(self.tied[row].cpu() + self.steps)
        self.expected[row] += self.steps

    def check(self):
        assert self.steps and torch.equal(self.tied.cpu(), self.expected)
        assert torch.equal(self.view.cpu(), self.expected[1:3])
        return "exact"

def report(name="step"):
    """Records this process's progress, and returns whether the training goes on."""
    with open(os.path.join(os.environ["REITOS_TEST_CUES"], name), "a") as file:
        print(os.getpid(), file=file)
    time.sleep(0.02)
    return not os.path.exists(os.path.join(os.environ["REITOS_TEST_CUES"], "enough"))
'''


class OffloadLab:
    """Unless `is_eager` is false, a training gives way after a second, whatever that costs it."""

    def __init__(self, gpu_lab, folder, knobs=NO_CHECKPOINTS, env=None, is_eager=True, **options):
        self.cues = folder / "cues"
        self.cues.mkdir()
        (folder / "training.py").write_text(MODEL)
        env = {"REITOS_TEST_CUES": str(self.cues), "OMP_NUM_THREADS": "1", "GLOO_SOCKET_IFNAME": "lo",
               **(env or {})}
        if is_eager:
            options = {"lend_preempt": 1, "lend_max_loss": 100, **options}
        self.lab = gpu_lab(shared=True, torch=True, knobs={"memory_mib": GPU_MIB, **knobs}, env=env, **options)
        self.cuda = self.lab.cuda
        self.student = self.lab.notebook()

    def log(self):
        return Path(self.lab.daemon.data, "run/shim.log").read_text()

    def pids(self, name="step"):
        """Returns the process that has taken each step."""
        path = self.cues / name
        return path.read_text().split() if path.exists() else []

    def await_steps(self, *names):
        for name in names or ["step"]:
            before = len(self.pids(name))
            wait_until(lambda name=name, before=before: len(self.pids(name)) > before + 1, "the next steps",
                       details=self.log)

    def await_savepoint(self):
        return await_status(Path(self.lab.daemon.data), lambda status: status.get("saved_at"))

    def borrow(self, mib=STUDENT_MIB, request=""):
        """Runs a student's cell that does not fit beside the training."""
        self.student.run(f"{request}p = cu.put(b'mine', {mib})\nassert cu.get(p) == 'mine'\ncu.free(p)")

    def hand_over(self, times, *names):
        """Lends the GPU so often, and checks that each time the training was offloaded and has returned."""
        before = self.log().count("offloading GPU memory")
        self.await_steps(*names)
        for _ in range(times):
            self.borrow()
            self.await_steps(*names)
        assert self.log().count("offloading GPU memory") - before >= times
        assert self.cuda.shortages() == 0 and self.cuda.checkpoints() == 0
        assert all(len(set(self.pids(name))) == 1 for name in names or ["step"])

    def keep_away(self):
        """Offloads the training, and takes its memory for a program outside the queue."""
        release = self.lab.occupy(self.student, mib=STUDENT_MIB)
        self.cuda.set(foreign_mib={0: 150})
        release()
        wait_until(self.cuda.shortages, "an attempt to return", details=self.log)

    def stop(self):
        (self.cues / "enough").touch()

    def used_mib(self):
        return self.cuda.used() // MIB
