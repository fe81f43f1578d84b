"""Eight unmodified PyTorch notebooks of mixed sizes share two simulated GPUs, with default options."""

import pytest
from gpu_lab import GpuLab
from plain_gpu import WEIGHTS, plain_lines
from waiting import wait_until

GPU_MIB = 2048
# Beyond the model, in MiB. The largest three cannot share a GPU, and all together exceed both GPUs.
EXTRA_MIB = (0, 0, 0, 0, 500, 1100, 1300, 1500)
MODEL = WEIGHTS + """import os, torch
from torch import nn
torch.manual_seed(0)
device = 'cuda' if torch.cuda.is_available() else 'cpu'
model = nn.Sequential(nn.Conv2d(1, 4, 3), nn.ReLU(), nn.Flatten(), nn.Linear(16, 1))
mark = os.getpid()
model.register_buffer('table', torch.full((1 << 16,), mark))
model = model.to(device)
opt = torch.optim.AdamW(model.parameters())
X, y = torch.randn(8, 1, 4, 4).to(device), torch.randn(8, 1).to(device)"""
TRAIN = "opt.zero_grad(); loss = nn.functional.mse_loss(model(X), y); loss.backward(); opt.step()"
CHECK = "print(loss.device, bool((model.table.cpu() == mark).all()), os.getpid() == mark, weights(model))"
INTACT = "cuda:0 True True "
PLAIN = f"{MODEL}\nfor _ in range(20):\n    {TRAIN}\n    print(weights(model))"
# Stands for a large model. It comes from PyTorch's allocator, but is not saved and takes no host memory.
GROW = "large = torch.cuda.caching_allocator_alloc({} << 20)"


class Student:
    def __init__(self, lab, plain_weights):
        self.plain_weights, self.steps = plain_weights, 0
        self.lab, self.notebook = lab, lab.notebook()
        self.pid, self.cell = self.notebook.pid(), None
        self.flag = lab.folder / f"{self.notebook.name}.training"

    def submit(self, code):
        self.cell = self.notebook.c.execute_async(f"{code}\n{TRAIN}\n{CHECK}")
        self.steps += 1

    def finish(self):
        self.flag.unlink(missing_ok=True)
        result = self.notebook.collect(self.cell)
        expected = f"{INTACT}{self.plain_weights[self.steps - 1]}\n"
        assert (result.status, result.text) == ("ok", expected), result.reply

    def start_training(self):
        self.steps += 1
        self.submit(f"{TRAIN}\nopen({str(self.flag)!r}, 'w').close()\n"
                    f"while os.path.exists({str(self.flag)!r}): model(X); time.sleep(0.05)")

    def gpu(self):
        return next((gpu for gpu in (0, 1) if self.pid in self.lab.cuda.processes(gpu)), None)


def run_together(students, codes):
    for student, code in zip(students, codes, strict=True):
        student.submit(code)
    for student in students:
        student.finish()


@pytest.fixture
def lab(tmp_path, brokered):
    # A convolution's gradients depend on the number of threads, which must be that of plain_lines().
    lab = GpuLab(tmp_path, gpus=2, torch=True, brokered=brokered, shared=True, env={"OMP_NUM_THREADS": "1"},
                 knobs={"memory_mib": GPU_MIB, "context_mib": 32, "handover_ms_per_gib": 45, "computes": True})
    yield lab
    lab.close()


def check_small_models_run_side_by_side(cuda, students):
    run_together(students, [MODEL] * len(students))
    for student in students:
        student.start_training()
    wait_until(lambda: all(student.flag.exists() for student in students), "eight cells to run at once")
    assert {student.gpu() for student in students} == {0, 1}
    for student in students:
        student.finish()
    assert cuda.checkpoints() == 0


def check_large_models_swap(cuda, students):
    run_together(students, [GROW.format(mib) if mib else "" for mib in EXTRA_MIB])
    run_together(students, [""] * len(students))
    assert cuda.checkpoints() > 0 and cuda.restores() > 0


def check_nobody_waits_beside_an_idle_gpu(cuda, large):
    """Each of three notebooks runs beside each other one, which two GPUs allow only if one of them moves."""
    before = cuda.moves()
    for busy, other in zip(large, large[1:] + large[:1], strict=True):
        busy.start_training()
        wait_until(busy.flag.exists, "the training cell")
        gpu = busy.gpu()
        run_together([other], [""])
        assert (busy.gpu(), other.gpu()) == (gpu, 1 - gpu)
        busy.finish()
    assert cuda.moves() > before


@pytest.mark.quick_with_broker
def test_eight_notebooks_on_two_gpus(lab):
    with plain_lines(lab.cuda, PLAIN) as plain_weights:
        assert len(set(plain_weights)) == len(plain_weights)
        students = [Student(lab, plain_weights) for _ in EXTRA_MIB]
        check_small_models_run_side_by_side(lab.cuda, students)
        check_large_models_swap(lab.cuda, students)
        check_nobody_waits_beside_an_idle_gpu(lab.cuda, students[-3:])
        assert students[0].notebook.run(GROW.format(GPU_MIB), "error").reply["ename"] == "OutOfMemoryError"
        run_together(students, [""] * len(students))
    assert lab.cuda.failed_restores() == 0
