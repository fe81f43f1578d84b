"""Runs a program in plain Python, and on REITOS, where it is killed or stopped, and continued."""

import contextlib
import functools
import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import run_status
from cli import Cli
from drivers import PYTHON, REBUILD, RESTORE, TIMEOUT_S, Output, ReitosKernel, ReitosServer
from generated.runner import LIBRARY as SESSION_LIBRARY
from long_cells import install_cues

from hidden_state import oracle
from hidden_state.oracle import Attempts, Outcome, Traced

LIBRARY = Path(__file__).with_name("library")
RUN = "run", "train.py", "--resume"
KILL = "kill"
EXIT_CODES = {KILL: -signal.SIGKILL, "SIGTERM": -signal.SIGTERM, "pause": 75}  # by the way of stopping


class Result(NamedTuple):
    outcome: Outcome
    detail: str


def _cues(program, stop):
    """An orderly stop takes the savepoint, and only its further steps follow."""
    return program.cues() if stop == KILL else {**program.cues(), "stop": stop, "kill": None}


class Runner(contextlib.ExitStack):
    """Owns a server for all cells. Programs run one at a time, each in a new folder and process."""

    def __init__(self):
        super().__init__()
        self._folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="reitos-hidden-")))
        self._link = self._folder / "cues.link"
        self._env = {"STEP_CUES": str(self._link), "OPENBLAS_NUM_THREADS": "1",
                     "REITOS_STATE_AUTOSAVE": "1000000", "REITOS_STOP_TIMEOUT": "3600"}
        self._numbers = itertools.count()

    @functools.cached_property
    def _server(self):
        server = ReitosServer(env=self._env, spares=0, preload="numpy,quick_kernel")
        shutil.copytree(LIBRARY, server.libraries, dirs_exist_ok=True)
        shutil.copy(SESSION_LIBRARY / "quick_kernel.py", server.libraries)
        return self.enter_context(server)

    @contextlib.contextmanager
    def _traced(self, is_protected=True, **cues):
        """Sets the plan of one attempt. Yields a list, which has the attempt's trace after the block."""
        path = self._folder / f"trace{next(self._numbers)}"
        path.touch()
        self._link.unlink(missing_ok=True)
        self._link.symlink_to(json.dumps({"trace": str(path), "is_protected": is_protected, **cues}))
        trace = []
        yield trace
        trace += [Traced(*json.loads(line)) for line in path.read_text().splitlines()]
        path.unlink()

    def run_plain(self, program):
        """Returns the trace."""
        env = {**os.environ, **self._env, "PYTHONPATH": str(LIBRARY)}
        with self._traced(is_protected=False) as trace, tempfile.TemporaryDirectory(dir=self._folder) as folder:
            subprocess.run([PYTHON, "-B", "-c", "".join(program.cells())], cwd=folder, env=env, check=True,
                           stdout=subprocess.DEVNULL, timeout=TIMEOUT_S)
        return trace

    def _run_cells(self, program, stop):
        """Returns the attempts and the notices."""
        setup, training = program.cells()
        with ReitosKernel(self._server, f"program{next(self._numbers)}") as kernel:
            output = kernel.run(setup)
            assert not output.error, output.text()
            with self._traced(**_cues(program, stop)) as first:
                output = kernel.run(training)
            assert output.error.startswith("KernelDied"), output.text()
            with self._traced() as second:
                output = kernel.continue_cell()
        codes = [code for code, _ in kernel.verifications]
        notices = [*(each.text for each in kernel.notices), *(text for _, text in kernel.verifications)]
        return Attempts(first, second, codes), "\n".join([*notices, output.error])

    def _run_script(self, program, way, stop):
        """Returns the attempts, of which the codes are only those of the last result, and the notices."""
        with contextlib.closing(Cli()) as cli:
            libraries = install_cues(cli.home)
            shutil.copytree(LIBRARY, libraries, dirs_exist_ok=True)
            cli.env.update(self._env, PYTHONPATH=libraries, REITOS_CONTINUE=way)
            (cli.work / "train.py").write_text("".join(program.cells()))
            with self._traced(**_cues(program, stop)) as first:
                cli(*RUN, rc=EXIT_CODES[stop])
            if program.is_edited and way == RESTORE:
                (cli.work / "train.py").write_text("".join(program.cells()) + "print('done')\n")
            with self._traced() as second:
                _, notices = cli.start(*RUN).communicate(timeout=TIMEOUT_S)
            results = [status["verification"] for status in run_status.read_all(cli.data)]
        assert Output.of_script("", notices, "").way == way, notices
        return Attempts(first, second, [result["code"] for result in results if result]), notices

    def run(self, program, way=RESTORE, stop=KILL):
        """A program that is rebuilt, or paused, always runs as a script."""
        if stop != KILL and program.hidden == "helper process":  # it would prevent further steps
            program = replace(program, hidden="native counter")
        if program.has_gap:
            way = REBUILD
        plain = self.run_plain(program)
        if program.is_script or way == REBUILD or stop == "pause":
            attempts, notices = self._run_script(program, way, stop)
        else:
            attempts, notices = self._run_cells(program, stop)
        outcome, reason = oracle.judge(program, plain, attempts)
        return Result(outcome, f"{reason}\nRecorded steps: {oracle.recorded_steps(attempts.first)}\n{notices}")
