"""The workloads of the benchmark step_aside, and a room in which one of them runs on the CUDA test doubles."""

import contextlib
import itertools
import random
import statistics
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from websocket import WebSocketTimeoutException

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
from cuda_double import ML_PYTHON, CudaDouble
from daemon import Daemon
from gpu_lab import CLIENT
from live_notebook import Notebook

GPUS = 2
CELL_S = (0.05, 0.5)
LAUNCH_MS = 25
COPY_MS_PER_GIB = 100
DRIVER_MS, DRIVER_MS_PER_GIB = 260, 450  # a pause by the driver: each way, and out and in together
SETUP_TIMEOUT_S = 900
GRACE_S = 60  # for cells that still wait when the class ends


@dataclass(frozen=True)
class Workload:
    """Sizes are those on the doubles, where a byte stands for `scale` bytes, and takes as long to copy."""

    scale: int
    gpu_mib: int
    context_mib: int
    training_mib: int
    step_s: float
    students: int
    model_mib: tuple[int, int]
    period_s: float  # the mean time between two cells of a student
    seconds: int  # of the class
    head_s: int  # the age of the trainings when the class starts
    launch_ms: int  # 0 if all GPU work is a sleep, so that the work of several processes overlaps
    students_offload: bool  # otherwise a student must exit to free any memory
    options: dict[str, object]
    training_setup: str
    training_step: str
    student_setup: str
    student_load: str
    student_work: str


WORK = "for _ in range({launches}): scratch.add_(1); torch.cuda.synchronize()"
COUNT_STEP = """assert counter.item() == step
    counter.copy_(torch.tensor(step + 1))"""


def make_lab(scale: int = 16) -> Workload:
    """Returns eight PyTorch students on 24 GiB GPUs.

    The bulk of a training is one live block of PyTorch's allocator that no variable holds. It must be offloaded
    like a tensor, but savepoints do not digest it, which the doubles would do on the CPU. It is smaller than
    22 GiB if PyTorch reports less as free.
    """
    training_mib = 22 * 1024 // scale
    return Workload(
        scale=scale, gpu_mib=24 * 1024 // scale, context_mib=410 // scale, training_mib=training_mib, step_s=1,
        students=8, model_mib=(256 // scale, 1536 // scale), period_s=30, seconds=300, head_s=30,
        launch_ms=LAUNCH_MS, students_offload=True, options={},
        training_setup="counter = torch.tensor(0).cuda(); scratch = torch.ones(1).cuda()\n"
                       f"mib = min({training_mib - 2}, torch.cuda.mem_get_info()[0] >> 21 << 1)\n"
                       "bulk = torch.cuda.caching_allocator_alloc(mib << 20)",
        training_step=COUNT_STEP + "\n    " + WORK.format(launches=1000 // LAUNCH_MS),
        student_setup="import torch",
        student_load="""if 'model' not in globals():
    scratch = torch.ones(1).cuda()
    model = torch.full([{mib} - 2, 1 << 18], {student}.).cuda()
assert model[-1, -1].item() == {student}""",
        student_work=WORK)


def make_class() -> Workload:
    """Returns 30 students on 256 MiB GPUs. To save CPU time they use ctypes, so a new process loads again."""
    return Workload(
        scale=1, gpu_mib=256, context_mib=5, training_mib=240, step_s=0.2,
        students=30, model_mib=(8, 16), period_s=50, seconds=200, head_s=40,
        launch_ms=0, students_offload=False,
        options={"preload": "numpy", "spares": 0, "autosave_interval": 10},
        training_setup="counter = torch.tensor(0).cuda()\n"
                       "weights = torch.randint(1 << 62, (238, 1 << 17)).cuda()",
        training_step=COUNT_STEP + """
    weights[step % 238].copy_(weights[step % 238].cpu() + 1)
    time.sleep(0.2)""",
        student_setup="import cu; loaded_in = 0",
        student_load="""if loaded_in != os.getpid():
    model = cu.put(b'mine', {mib})
    loaded_in = os.getpid()
assert cu.get(model) == 'mine'""",
        student_work="time.sleep({seconds})")


class Cell(NamedTuple):
    due_s: float  # from the start of the trainings
    student: int
    seconds: float
    mib: int


class Outcome(NamedTuple):
    cell: Cell
    status: str  # "finished", "out of memory" or "unfinished"
    wait_s: float  # from the time at which it was due until its data was usable, or the run ended
    pid: int


def draw_cells(workload: Workload, seed: int) -> list[Cell]:
    rng = random.Random(seed)
    cells = []
    for student in range(workload.students):
        mib = rng.randint(*workload.model_mib)
        for _ in range(max(1, round(workload.seconds / workload.period_s))):
            due_s = workload.head_s + rng.uniform(0, workload.seconds)
            cells.append(Cell(due_s, student, rng.uniform(*CELL_S), mib))
    return sorted(cells)


class DaemonOfBuild(Daemon):
    def __init__(self, build, **options):
        super().__init__(**options)
        self.build = build

    def command(self):
        return [str(self.build / "reitosd"), *super().command()[1:]]


def receive(notebook, is_over):
    """Yields messages until is_over(). Reading also answers the server's pings."""
    while not is_over():
        with contextlib.suppress(WebSocketTimeoutException):
            yield notebook.c.recv(1)


def collect_cell(notebook, code, is_over):
    """Runs a cell. Returns the words of each line that it has printed, and its reply or None."""
    request = notebook.c.execute_async(code)
    text, reply, is_idle = "", None, False
    for message in receive(notebook, is_over):
        if message["parent_header"].get("msg_id") != request:
            continue
        kind, content = message["header"]["msg_type"], message["content"]
        if kind == "stream" and content["name"] == "stdout":
            text += content["text"]
        elif kind == "execute_reply":
            reply = content
        elif kind == "status":
            is_idle = content["execution_state"] == "idle"
        if reply and is_idle:
            break
    return [line.split() for line in text.split("\n")[:-1]], reply


class Room:
    """One variation: its machine, its server, and what has happened there."""

    def __init__(self, stack, workload, build, can_pause, is_managed):
        self.workload, self.is_managed = workload, is_managed
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "cu.py").write_text(CLIENT)
        refusal = {} if can_pause else {"checkpoint": "refuse", "probe": {"checkpoint": "refuse"}}
        self.cuda = CudaDouble(folder, GPUS, workload.gpu_mib, workload.context_mib, time_slicing=True,
                               launch_ms=workload.launch_ms, link_ms_per_gib=COPY_MS_PER_GIB * workload.scale,
                               handover_ms_per_gib=DRIVER_MS_PER_GIB * workload.scale, checkpoint_ms=DRIVER_MS,
                               restore_ms=DRIVER_MS, **refusal)
        env = {**self.cuda.env, "PYTHONPATH": str(folder), "OMP_NUM_THREADS": "1"}
        self.daemon = DaemonOfBuild(build, env=env, python=ML_PYTHON, lend_gpus=is_managed, **workload.options)
        stack.callback(self.daemon.close)
        self.start = 0.0
        self.steps = []  # for each training, the seconds from `start` at which its steps ended
        self.outcomes = []
        self.has_ended = threading.Event()

    def open_notebook(self, name, number, code):
        """Without a scheduler, the notebooks are assigned to the GPUs in turn."""
        notebook = Notebook(self.daemon, f"{name}{number}.ipynb")
        choice = "" if self.is_managed else f"os.environ['CUDA_VISIBLE_DEVICES'] = '{number % GPUS}'"
        notebook.run(f"import os, time\n{choice}\n{code}", timeout=SETUP_TIMEOUT_S)
        return notebook

    def prepare(self):
        """Starts all kernels, and lets them import."""
        self.daemon.start()
        with ThreadPoolExecutor(2) as pool:
            trainers = pool.map(lambda i: self.open_notebook("training", i, "import torch"), range(GPUS))
            students = pool.map(lambda i: self.open_notebook("student", i, self.workload.student_setup),
                                range(self.workload.students))
            self.trainers, self.students = list(trainers), list(students)

    def train(self, notebook):
        code = (f"for step in range(10**6):\n    {self.workload.training_step}\n"
                "    print(step, time.time(), flush=True)")
        lines, reply = collect_cell(notebook, code, self.has_ended.is_set)
        assert reply is None, reply
        assert [int(step) for step, _ in lines] == list(range(len(lines))), "a step is missing or repeated"
        return [float(ended) - self.start for _, ended in lines]

    def run_cell(self, cell):
        notebook, workload = self.students[cell.student], self.workload
        due = self.start + cell.due_s
        deadline = self.start + workload.head_s + workload.seconds + GRACE_S
        for _ in receive(notebook, lambda: time.time() > due - 1.5):
            pass
        time.sleep(max(0, due - time.time()))
        code = f"{workload.student_load}\nprint(os.getpid(), time.time(), flush=True)\n{workload.student_work}"
        code = code.format(**cell._asdict(), launches=round(cell.seconds * 1000 / LAUNCH_MS))
        lines, reply = collect_cell(notebook, code, lambda: time.time() > deadline)
        if reply is None:
            return Outcome(cell, "unfinished", deadline - due, 0)
        if reply["status"] != "ok":
            error = reply.get("evalue", "")
            assert "out of memory" in error or error.endswith("CUDA error 2"), reply
            return Outcome(cell, "out of memory", 0, 0)
        [(pid, started)] = lines
        return Outcome(cell, "finished", float(started) - due, int(pid))

    def study(self, student, cells):
        return [self.run_cell(cell) for cell in cells if cell.student == student]

    def run(self, cells):
        for notebook in self.trainers + self.students:  # nobody has answered pings while other rooms prepared
            notebook.c.close()
            notebook.c = notebook.server.connect(notebook.kid)
        for notebook in self.trainers:
            notebook.run(self.workload.training_setup, timeout=SETUP_TIMEOUT_S)
        self.training_mib = [int(notebook.text("print(torch.cuda.memory_reserved() >> 20)"))
                             for notebook in self.trainers]
        self.start = time.time()
        end = self.start + self.workload.head_s + self.workload.seconds + 2 * self.workload.step_s
        with ThreadPoolExecutor(GPUS + len(self.students)) as pool:
            trainings = pool.map(self.train, self.trainers)
            try:
                for own in pool.map(self.study, range(len(self.students)), itertools.repeat(cells)):
                    self.outcomes += own
                time.sleep(max(0, end - time.time()))
            finally:
                self.has_ended.set()
            self.steps = list(trainings)

    def measure_loss(self, steps):
        """Returns the share of the class's time that a training has lost, for whatever reason.

        Its speed before the class is the reference, so the students' own GPU work counts as a loss.
        """
        head_s, seconds = self.workload.head_s, self.workload.seconds
        before = [b - a for a, b in itertools.pairwise(steps) if b < head_s]
        assert before, "a training did not run before the class"
        step_s = statistics.median(before)
        done = sum(max(0, min(ended, head_s + seconds) - max(ended - step_s, head_s)) for ended in steps)
        return 1 - done / seconds
