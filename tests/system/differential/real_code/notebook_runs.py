"""Runs a notebook on ipykernel, and on a daemon with default options: undisturbed, and with faults."""

import json
import random
import shutil
import tempfile
import time
import uuid
import zlib
from dataclasses import asdict, dataclass
from pathlib import Path

from drivers import TIMEOUT_S, PlainKernel, ReitosKernel

from real_code.runs import ERROR_MARK, HERE, ONE_THREAD, PLAIN_RUNS, Comparison, PlainRuns, Run, compare_run

SEED = "__import__('random').seed(0); __import__('numpy').random.seed(0)"
DESCRIBE = f"__import__('runpy').run_path({str(HERE / 'variables.py')!r})['write_json'](get_ipython(), {{!r}})"
FAULTS = "kill", "stop", "kill"
QUIET_S, QUIET_CPU_S = 0.1, 0.002


@dataclass
class NotebookResult:
    cells: list
    plain: Run
    undisturbed: Run
    disturbed: Run
    when_undisturbed: Comparison
    when_disturbed: Comparison


def find_notebooks(paths):
    found = []
    for path in paths:
        found += [path] if path.is_file() else sorted(path.rglob("*.ipynb"))
    return [path for path in found if ".ipynb_checkpoints" not in path.parts]


def read_cells(path):
    return code_cells(json.loads(path.read_bytes()))


def code_cells(notebook):
    cells = ["".join(cell["source"]) for cell in notebook["cells"]
             if cell["cell_type"] == "code" and "skip-execution" not in cell["metadata"].get("tags", ())]
    return [cell for cell in cells if cell.strip()]


def write_notebook(path, sources):
    cells = [{"cell_type": "code", "source": source, "metadata": {}, "outputs": [], "execution_count": None}
             for source in sources]
    path.write_text(json.dumps({"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 4}))


def choose_faults(path, seed):
    """{cell number: what happens before it}. The number after the last cell precedes reading the variables."""
    places = range(1, len(read_cells(path)) + 1)
    chosen = random.Random(f"{seed} {path.name}").sample(places, min(len(FAULTS), len(places)))
    return dict(zip(chosen, FAULTS, strict=False))


def cpu_when_quiet(pid):
    """CPU seconds, once the work after a cell is done. Asking the kernel would add to them."""
    clock = ~pid << 3 | 2  # clock_getcpuclockid(); the ticks in /proc are too coarse for a short notebook
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        before = time.clock_gettime(clock)
        time.sleep(QUIET_S)
        runnable = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "R"
        if not runnable and time.clock_gettime(clock) - before < QUIET_CPU_S:
            return time.clock_gettime(clock)
    raise TimeoutError("the kernel stays busy after its cell")


def last_state(stream):
    """What a terminal shows in the end, as of a progress bar."""
    return "\n".join(line.rstrip("\r").rpartition("\r")[2] for line in stream.split("\n"))


def text_of(output):
    """The error comes last."""
    lines = [last_state(output.stdout), last_state(output.stderr)]
    for bundle in output.displays:
        for kind, content in sorted(bundle.items()):
            content = zlib.crc32(str(content).encode()) if kind.startswith("image/") else content
            lines.append(str(content) if kind == "text/plain" else f"{kind}: {content}")
    return "\n".join(line.rstrip("\n") for line in [*lines, output.error and ERROR_MARK + output.error] if line)


class Recorder:
    """Runs cells in a kernel, and keeps what they show in `run`."""

    def __init__(self, kernel):
        self.kernel, self.run = kernel, Run()
        kernel.run(SEED)

    def _portable(self, text):
        return text.replace(str(self.kernel.folder), ".").replace(self.kernel.home, "~")

    def _take_notices(self):
        self.run.notices.append([asdict(notice) for notice in self.kernel.notices])
        self.kernel.notices.clear()

    def record(self, output):
        if output.error:
            self.run.failed.append(len(self.run.outputs))
        self.run.outputs.append(self._portable(text_of(output)))
        self._take_notices()

    def disturb(self, fault):
        """`fault`: "kill", "stop" or None."""
        if fault:
            self.kernel.settle()
            getattr(self.kernel, fault)()

    def describe(self):
        with tempfile.NamedTemporaryFile("r") as file:
            described = self.kernel.run(DESCRIBE.format(file.name))
            assert not described.error, described.error
            self.run.variables.update(json.loads(self._portable(file.read())))
        self._take_notices()
        self.run.alarms = self.kernel.alarms()
        return self.run


def execute(kernel, path, faults):
    """CPU time and peak memory are measured only without faults."""
    shutil.copytree(path.parent, kernel.folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.ipynb"))
    cells, recorder = read_cells(path), Recorder(kernel)
    run, started = recorder.run, cpu_when_quiet(kernel.pid)
    for number, cell in enumerate(cells):
        recorder.disturb(faults.get(number))
        recorder.record(kernel.run(cell))
    if not faults:
        run.cpu_seconds, run.peak_bytes = cpu_when_quiet(kernel.pid) - started, kernel.peak_bytes()
    recorder.disturb(faults.get(len(cells)))
    return recorder.describe()


def run_plain(python, path):
    with tempfile.TemporaryDirectory() as folder, PlainKernel(folder, python, kernel_environment()) as kernel:
        return execute(kernel, path, {})


def run_reitos(server, path, faults):
    with ReitosKernel(server, uuid.uuid4().hex) as kernel:
        return execute(kernel, path, faults)


def kernel_environment():
    """All kernels share Matplotlib's font cache; otherwise each plain one would pay for building it."""
    return {**ONE_THREAD, "MPLCONFIGDIR": str(HERE.parents[3] / "build/matplotlib")}


def plain_runs(python, path, cache):
    return PlainRuns(lambda: run_plain(python, path), cache, python, [path.name, read_cells(path)])


def compare_notebook(server, plain, path, faults):
    cells = read_cells(path)
    fastest = min(plain.at_least(PLAIN_RUNS), key=lambda run: run.cpu_seconds)
    runs = run_reitos(server, path, {}), run_reitos(server, path, faults)
    return NotebookResult(cells, fastest, *runs, *(compare_run(plain, run, cells) for run in runs))
