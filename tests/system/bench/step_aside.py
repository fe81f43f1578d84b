"""A class of 30 and two long trainings share two GPUs whose driver refuses checkpoints (test doubles).

The variants run one at a time, each on a mock machine of its own, and replay the same cells. The simulator
then replays them too, with the costs that the first variant has shown. A cell's wait counts from its time in
the workload, even if the previous cell still waits then. All GPU work is a sleep.
"""

import argparse
import contextlib
import csv
import itertools
import json
import math
import os
import random
import re
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))
from cuda_double import ML_PYTHON, CudaDouble
from daemon import BUILD, Daemon
from figures import format_machine, percentile
from gpu_lab import CLIENT
from jupyter_ws import Result
from live_notebook import Notebook
from page import write_block
from servers import REPO, machine
from waiting import wait_until

GPUS = 2
GPU_MIB = 256
CONTEXT_MIB = 5
TRAINING_MIB = 240  # no student fits beside it
STEPS = 1350
STEP_S = 0.2
STUDENTS = 30
CELLS_EACH = 4
MODEL_MIB = (8, 16)
CELL_S = (0.05, 0.5)
CLASS_S = (40, 240)  # from the start of the trainings
POLL_S = 0.02
TIMEOUT_S = 1200
DEFAULT = "Savepoints (default)"
OFF = "`--lend-savepoints off`"
TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+")

TRAINING_SETUP = f"""import os, time, torch
weights = torch.randint(1 << 62, ({TRAINING_MIB}, 1 << 17)).cuda()
first_sum = weights[0].cpu().sum().item()"""
TRAINING = f"""for step in range({STEPS}):
    row = step % {TRAINING_MIB}
    weights[row].copy_(weights[row].cpu() + 1)
    time.sleep({STEP_S})
    print(step, os.getpid(), time.time(), flush=True)
assert (weights[0].cpu() - {len(range(0, STEPS, TRAINING_MIB))}).sum().item() == first_sum"""
# Students use ctypes instead of PyTorch, to save CPU time. A new process therefore loads the model again.
STUDENT = """if loaded_in != os.getpid():
    model = cu.put(b'mine', {mib})
    loaded_in = os.getpid()
assert cu.get(model) == 'mine'
print(os.getpid(), time.time())
time.sleep({seconds})"""


class Cell(NamedTuple):
    due_s: float
    student: int
    seconds: float
    mib: int


class Mark(NamedTuple):
    """The end of a training's step, or the start of a student's work."""

    pid: int
    time: float


@dataclass
class Stay:
    """The time that a process has spent on a GPU."""

    gpu: int
    first: float
    last: float


def draw_cells(seed):
    rng = random.Random(seed)
    cells = []
    for student in range(STUDENTS):
        mib = rng.randint(*MODEL_MIB)
        cells += [Cell(rng.uniform(*CLASS_S), student, rng.uniform(*CELL_S), mib) for _ in range(CELLS_EACH)]
    return sorted(cells)


class DaemonOfBuild(Daemon):
    def __init__(self, build, **options):
        super().__init__(**options)
        self.build = build

    def command(self):
        return [str(self.build / "reitosd"), *super().command()[1:]]


def collect_lines(notebook, request):
    """Waits for a cell, which must succeed, and returns the words of each line that it has printed."""
    result = Result(notebook.c.collect(request, TIMEOUT_S))
    assert result.status == "ok", (result.reply, notebook.shown(result))
    return [line.split() for line in result.text.splitlines()]


class Classroom:
    """One variant: its machine, its server, and what has happened there."""

    def __init__(self, stack, build=BUILD, **options):
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "cu.py").write_text(CLIENT)
        self.cuda = CudaDouble(folder, GPUS, GPU_MIB, CONTEXT_MIB, checkpoint="refuse",
                               probe={"checkpoint": "refuse"})
        env = {**self.cuda.env, "PYTHONPATH": str(folder),
               "OMP_NUM_THREADS": "1", "PYTHONDONTWRITEBYTECODE": "1"}
        self.daemon = DaemonOfBuild(build, env=env, python=ML_PYTHON, lend_gpus=True, preload="numpy", spares=0,
                                    autosave_interval=10, **options)
        stack.callback(self.daemon.close)
        self.stays = {}  # by PID
        self.initialized_at = {}  # when each process first called the driver
        self.checked_at = {}  # when each training's savepoint was found rehearsed
        self.steps = []  # a list of marks for each training
        self.starts = []  # a mark for each cell
        self.start = 0.0

    def open_notebook(self, name, code):
        notebook = Notebook(self.daemon, f"{name}.ipynb")
        notebook.run(code, timeout=TIMEOUT_S)
        return notebook

    def open_trainer(self, gpu):
        notebook = self.open_notebook(f"training{gpu}", TRAINING_SETUP)
        wait_until(lambda: sum(bool(self.cuda.processes(i)) for i in range(GPUS)) > gpu, "a GPU for each")
        return notebook

    def prepare(self):
        self.daemon.start()
        with ThreadPoolExecutor(4) as pool:
            students = pool.map(lambda i: self.open_notebook(i, "import cu, os, time; loaded_in = 0"),
                                range(STUDENTS))
            self.trainers = [self.open_trainer(gpu) for gpu in range(GPUS)]
            self.students = list(students)

    def watch(self, done):
        """Records when processes are on the GPUs, and when the trainings can first step aside."""
        listed = 0
        while not done.wait(POLL_S):
            now = time.time()
            for pid, gpus in self.cuda.clients().items():
                self.initialized_at.setdefault(pid, now)
                for gpu in gpus:
                    self.stays.setdefault(pid, Stay(gpu, now, now)).last = now
            if len(self.checked_at) < GPUS and now > listed + 1:
                listed = now
                for path in Path(self.daemon.data, "protection").glob("*"):
                    with contextlib.suppress(FileNotFoundError):  # a temporary file
                        if "." not in path.name and '"checked"' in path.read_text():
                            self.checked_at.setdefault(path.name, now)

    def train(self, notebook):
        lines = collect_lines(notebook, notebook.c.execute_async(TRAINING))
        assert [int(line[0]) for line in lines] == list(range(STEPS)), "a step is missing or repeated"
        return [Mark(int(pid), float(ended)) for _, pid, ended in lines]

    def study(self, student, cells):
        """Returns the start of each of the student's cells."""
        notebook = self.students[student]
        starts = {}
        for cell in cells:
            if cell.student != student:
                continue
            time.sleep(max(0, self.start + cell.due_s - time.time()))
            request = notebook.c.execute_async(STUDENT.format(mib=cell.mib, seconds=cell.seconds))
            [(pid, started)] = collect_lines(notebook, request)
            starts[cell] = Mark(int(pid), float(started))
        return starts

    def run(self, cells, is_watched):
        done = threading.Event()
        self.start = time.time()
        with ThreadPoolExecutor(GPUS + STUDENTS + 1) as pool:
            watcher = pool.submit(self.watch, done) if is_watched else None
            try:
                trainings = pool.map(self.train, self.trainers)
                starts = {}
                for own in pool.map(self.study, range(STUDENTS), itertools.repeat(cells)):
                    starts.update(own)
                self.starts = [starts[cell] for cell in cells]
                self.steps = list(trainings)
            finally:
                done.set()
        if watcher:
            watcher.result()

    def logged(self, words, notebook):
        """Returns the times at which the shim has logged these words about the notebook's kernel."""
        lines = Path(self.daemon.data, "run/shim.log").read_text().splitlines()
        return [datetime.fromisoformat(TIMESTAMP.search(line)[0] + "+00:00").timestamp()
                for line in lines if words in line and notebook.kid in line]

    def requests(self):
        """Returns the times at which the shim has asked each training to step aside."""
        return [self.logged("asked to step aside", trainer) for trainer in self.trainers]

    def evictions(self):
        """Yields how long each idle student has taken to leave a GPU."""
        for student in self.students:
            asked = self.logged("asked to leave its GPU", student)
            for previous, left in itertools.pairwise([0, *self.logged("kernel sleeps", student)]):
                if requests := [at for at in asked if previous < at < left]:
                    yield left - requests[-1]


def measure_handover(room, asked, last, first):
    """Returns the phases of a hand-over in seconds. `last` and `first` are the steps around it."""
    old = room.stays[last.pid]
    new = room.stays[first.pid]
    served = [mark.time for mark in room.starts if mark.time > old.last and room.stays[mark.pid].gpu == old.gpu]
    queued = room.initialized_at[first.pid]
    return {"exit": old.last - last.time, "handover": min(served, default=math.inf) - asked,
            "restart": queued - old.last, "queue": new.first - queued,
            "load": first.time - STEP_S - new.first}


def measure_handovers(room):
    handovers = []
    for steps, requests in zip(room.steps, room.requests(), strict=True):
        for last, first in itertools.pairwise(steps):
            if last.pid != first.pid:
                asked = max(at for at in requests if at < room.stays[last.pid].last)
                handovers.append(measure_handover(room, asked, last, first))
    return handovers


def undisturbed_seconds(steps):
    """Returns how long the training would have taken with its mean step, periodic savepoints included."""
    return STEPS * statistics.mean(b.time - a.time for a, b in itertools.pairwise(steps) if a.pid == b.pid)


def summarize(waits, losses, handovers):
    return {"finished": len(waits), "median": statistics.median(waits), "p95": percentile(waits, 95),
            "losses": sorted(losses), "handovers": handovers}


def summarize_room(room, cells):
    waits = [mark.time - room.start - cell.due_s for cell, mark in zip(cells, room.starts, strict=True)]
    losses = []
    for steps in room.steps:
        absent = sum(b.time - a.time - STEP_S for a, b in itertools.pairwise(steps) if a.pid != b.pid)
        losses.append(absent / (steps[-1].time - room.start))
    return summarize(waits, losses, sum(len({mark.pid for mark in steps}) - 1 for steps in room.steps))


def calibrate(room, handovers):
    """Returns the simulator's costs in seconds. `exit` includes the save."""
    costs = {name: statistics.median(handover[name] for handover in handovers)
             for name in ("exit", "restart", "load")}
    costs["release"] = statistics.median(room.evictions())
    costs["load"] *= 1024 / TRAINING_MIB
    return {**costs, "save": 0, "protect": statistics.mean(room.checked_at.values()) - room.start}


def simulate(cells, training_seconds, costs, savepoints):
    rows = [f"training{i},0,{seconds:.3f},1,{TRAINING_MIB + CONTEXT_MIB},{TRAINING_MIB}"
            for i, seconds in enumerate(training_seconds)]
    rows += [f"{c.student},{c.due_s:.3f},{c.seconds:.3f},1,{c.mib + CONTEXT_MIB},1" for c in cells]
    sessions = sorted({row.split(",")[0] for row in rows})
    rows += [f"{session},{TIMEOUT_S},0,0,0,1" for session in sessions]  # notebooks stay open
    trace = "\n".join(["session,start_s,duration_s,gpus,gpu_memory_mib,state_mib", *rows])
    with tempfile.TemporaryDirectory() as out:
        subprocess.run([BUILD / "reitos", "sim", "--trace", "-", "--hosts", "1", "--gpus", str(GPUS),
                        "--gpu-memory", f"{GPU_MIB}M", "--policy", "interactive", "--checkpoints", "off",
                        "--savepoints", savepoints, "--out", out,
                        *(f"--cost={name}={seconds:.3f}s" for name, seconds in costs.items())],
                       input=trace, text=True, check=True, stdout=subprocess.DEVNULL)
        results = list(csv.DictReader(Path(out, "cells-interactive-1.csv").read_text().splitlines()))
    trainings = results[:GPUS]
    short = results[GPUS:-len(sessions)]
    waits = [float(row["began_s"]) - cell.due_s for cell, row in zip(cells, short, strict=True)]
    losses = [1 - seconds / float(row["ended_s"])
              for seconds, row in zip(training_seconds, trainings, strict=True)]
    return summarize(waits, losses, sum(int(row["pauses"]) for row in trainings))


def format_report(result):
    variants = result["variants"]
    lines = ["| Variant | Short cells finished | Median wait | p95 wait | Loss of each training | Hand-overs |",
             "|---" * 6 + "|"]
    for name, r in variants.items():
        losses = ", ".join(f"{loss:.1%}" for loss in r["losses"])
        lines.append(f"| {name} | {r['finished']} of {STUDENTS * CELLS_EACH} | {r['median']:.1f} s "
                     f"| {r['p95']:.1f} s | {losses} | {r['handovers']} |")
    real = variants[DEFAULT]
    simulated = variants[f"{DEFAULT}, simulated"]
    ratios = [handover["handover"] / handover["exit"] for handover in result["handovers"]]
    seconds = statistics.median(handover["handover"] for handover in result["handovers"])
    queue = statistics.median(handover["queue"] for handover in result["handovers"])
    loads = ", ".join(f"{load:.1f}" for load in result["loads"])
    costs = result["costs"]
    return "\n".join([
        *lines, "",
        f"- The median hand-over takes {seconds:.2f} s, and the median save and exit {costs['exit']:.2f} s. "
        f"Their ratio has a median of {statistics.median(ratios):.2f} and a maximum of {max(ratios):.2f}.",
        f"- A training then takes {costs['restart']:.1f} s to restart, {queue:.1f} s to get its GPU "
        f"back, and {costs['load'] * TRAINING_MIB / 1024:.1f} s to load. "
        f"An idle student takes {costs['release']:.1f} s to leave.",
        f"- The simulator differs by {simulated['median'] / real['median'] - 1:+.0%} in the median wait, "
        f"{simulated['p95'] / real['p95'] - 1:+.0%} in the p95, and "
        f"{sum(simulated['losses']) / sum(real['losses']) - 1:+.0%} in the loss.", "",
        format_machine(result["machine"], "scripts/bench.sh step_aside"),
        f"The five-minute load averages after the variants were {loads}."])


def evaluate(rooms, cells):
    handovers = measure_handovers(rooms[DEFAULT])
    if not handovers:
        sys.exit("bench: no training has stepped aside")
    costs = calibrate(rooms[DEFAULT], handovers)
    variants = {name: summarize_room(room, cells) for name, room in rooms.items()}
    for name, savepoints in ((DEFAULT, "auto"), (OFF, "off")):
        seconds = [undisturbed_seconds(steps) for steps in rooms[name].steps]
        variants[f"{name}, simulated"] = simulate(cells, seconds, costs, savepoints)
    return {"variants": variants, "handovers": handovers, "costs": costs}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--baseline", nargs=2, metavar=("NAME", "BUILD"), help="also run another build folder")
    parser.add_argument("--no-docs", action="store_true")
    args = parser.parse_args()
    cells = draw_cells(args.seed)
    result = {"machine": machine(), "loads": []}
    with contextlib.ExitStack() as stack:
        rooms = {DEFAULT: Classroom(stack), OFF: Classroom(stack, lend_savepoints="off")}
        if args.baseline:
            rooms[args.baseline[0]] = Classroom(stack, Path(args.baseline[1]).resolve())
        for name, room in rooms.items():
            room.prepare()
            room.run(cells, is_watched=name == DEFAULT)
            result["loads"].append(os.getloadavg()[1])
            print(f"{name}: {summarize_room(room, cells)}", file=sys.stderr)
        result.update(evaluate(rooms, cells))
    (REPO / "build/bench-step-aside.json").write_text(json.dumps(result, indent=1) + "\n")
    print(format_report(result))
    if not args.no_docs:
        write_block("step_aside", format_report(result))


if __name__ == "__main__":
    main()
