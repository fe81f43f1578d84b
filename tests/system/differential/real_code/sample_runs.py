"""Runs a notebook of a sample on ipykernel, and on a daemon that loses its kernel once.

Each run has its own mock service, and on REITOS its own daemon. A training notebook is killed inside its long
cell, once the real timer has taken a savepoint, and then continued.
"""

import contextlib
import re
import tempfile
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass

from drivers import RESTORE, TIMEOUT_S, Output, PlainKernel, ReitosKernel, ReitosServer, environment_for
from waiting import wait_until

from real_code.model_service import ModelService
from real_code.notebook_runs import Recorder
from real_code.runs import REQUESTS, Comparison, PlainRuns, Run, compare_run, packages_of

CONTINUED, INEXACT, REFUSED, UNSAVED = "continued", "continued with --inexact", "refused", "no savepoint"
OBSTACLES_MAX = 3  # savepoints that cannot be continued, before the kernel is killed all the same
REPEATED_S = 0.3  # of work between the savepoint and the kill


class NotContinued(Exception):
    """Its arguments are REFUSED or UNSAVED, and the reason."""


@dataclass
class SampleResult:
    run: Run
    comparison: Comparison
    training: str = ""  # CONTINUED or INEXACT


def kill_inside(kernel, cell):
    """Raises NotContinued if the cell ends first."""
    kernel.settle()
    earlier, taken = kernel.savepoints(), {}

    def is_time():
        taken.update((n, details) for n, details in kernel.savepoints().items() if n not in earlier)
        return running.done() or len(taken) >= OBSTACLES_MAX or any(d["resumable"] for d in taken.values())

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(kernel.collect, kernel.send(cell, history=True))
        wait_until(is_time, "a savepoint", TIMEOUT_S, interval=0.2)
        if not wait([running], REPEATED_S).done:
            kernel.kill()
        output = running.result()
    if not output.error.startswith("KernelDied"):
        obstacles = [each["obstacle"] for each in taken.values() if each["obstacle"]]
        if obstacles:
            raise NotContinued(REFUSED, obstacles[-1])
        raise NotContinued(UNSAVED, output.error or "the cell ended")


def continue_cell(kernel):
    """Returns (CONTINUED or INEXACT, the output)."""
    for result, options in (CONTINUED, ()), (INEXACT, ("--inexact",)):
        output = kernel.continue_cell(*options)
        if output.way and not output.error.startswith("UsageError"):  # other errors are the cell's own
            return result, output
        if "--inexact" not in output.text():
            break
    raise NotContinued(REFUSED, output.text())


def execute(kernel, notebook, service, place=None, way=RESTORE):
    """Returns the run, and how its training was continued."""
    notebook.copy_files(kernel.folder)
    recorder, training = Recorder(kernel), ""
    long_cell = notebook.place_of_kill(0) if notebook.train else None
    for number, cell in enumerate(notebook.cells):
        if number == place == long_cell:
            kill_inside(kernel, cell)
            training, output = continue_cell(kernel)
            output.require_way(way)
        else:
            recorder.disturb("kill" if number == place else None)
            output = kernel.run(cell)
        recorder.record(Output(error=output.error) if number == long_cell else output)  # it repeats some output
    recorder.run.variables[REQUESTS] = "\n".join(sorted(service.requests))
    return recorder.describe(), training


def run_plain(python, notebook):
    with ModelService() as service, tempfile.TemporaryDirectory() as folder, \
            PlainKernel(folder, python, {**notebook.environment(), **service.environment()}) as kernel:
        return execute(kernel, notebook, service)[0]


def run_reitos(python, notebook, place, way):
    options = {"autosave_interval": notebook.interval} if notebook.interval else {}
    with contextlib.ExitStack() as stack:
        service = stack.enter_context(ModelService())
        env = {**notebook.environment(), **service.environment(), **environment_for(way)}
        server = stack.enter_context(ReitosServer(python, env, **options))
        return execute(stack.enter_context(ReitosKernel(server, "notebook")), notebook, service, place, way)


def plain_runs(python, notebook, cache):
    key = [notebook.cells, notebook.commit, notebook.files, notebook.env, notebook.train,
           packages_of(python, notebook.python_path)]
    return PlainRuns(lambda: run_plain(python, notebook), cache, python, key)


def compare_notebook(python, notebook, plain, place, way=RESTORE):
    """`place`: the cell of the kill, or None. Raises NotContinued."""
    run, training = run_reitos(python, notebook, place, way)
    noise = [re.compile(pattern) for pattern in notebook.varies]
    return SampleResult(run, compare_run(plain, run, notebook.cells, noise), training)
