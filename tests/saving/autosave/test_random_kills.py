"""Training under the default timer is killed three times at random moments, and must equal plain Python's.

Each test sleeps for about four minutes. The classes let pytest-xdist run them side by side.
REITOS_KILL_SEED selects other moments.
"""

import contextlib
import os
import random
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import training_pace
import training_programs as programs
from daemon import REPO, Daemon
from long_cells import LongCellNotebook, install_cues
from ml_sessions import ENVIRONMENT
from waiting import scaled, wait_until
from websocket import WebSocketTimeoutException

pytestmark = [pytest.mark.extended, pytest.mark.timeout(1200)]

PYTHON = REPO / "build/venv-ml/bin/python"
INTERVAL_S = 60  # the default of --autosave-interval
KILLS = 3


def prepare(folder, program, pause_s):
    (folder / training_pace.TICKS).parent.mkdir()
    (folder / training_pace.TICKS).touch()
    (folder / training_pace.PAUSE).write_text(str(pause_s))
    (folder / "engine.py").write_text(program.module)


def ticks_in(folder):
    return (folder / training_pace.TICKS).stat().st_size


class Trial:
    def __init__(self, daemon, program, plain_folder, seed):
        self.program, self.random = program, random.Random(seed)
        prepare(plain_folder, program, 0)
        script = [programs.PRELUDE, program.setup, program.cell, f"print('value:', repr(({program.result})))"]
        plain = subprocess.run([PYTHON, "-c", "\n".join(script)], cwd=plain_folder, env=daemon.env,
                               capture_output=True, text=True)
        assert plain.returncode == 0, plain.stderr
        self.expected, self.total = plain.stdout.rpartition("value: ")[2].strip(), ticks_in(plain_folder)
        # The pace decides where in the program the timer expires.
        self.pause_s = INTERVAL_S * self.random.uniform(4.5, 5.5) / self.total
        self.nb = LongCellNotebook(daemon, "training")
        prepare(self.nb.folder, program, self.pause_s)
        self.nb.run(programs.PRELUDE + program.setup, timeout=scaled(300))

    def savepoints(self):
        return {save["version"] for save in self.nb.autosaves() if save["autosave"]["resumable"]}

    def follow(self, seconds, until=bool):
        """Lets the cell do that much work."""
        last = ticks_in(self.nb.folder) + seconds / self.pause_s

        def has_arrived():
            with contextlib.suppress(WebSocketTimeoutException):
                for _ in range(20):
                    message = self.nb.c.recv(0.5)
                    assert message["channel"] != "shell", message["content"]
            return ticks_in(self.nb.folder) > last or until()

        wait_until(has_arrived, "the cell's progress", timeout=scaled(600))

    def run_and_kill(self, code, intervals):
        """Returns the obstacle that the status showed, if the cell took no savepoint."""
        self.nb.run("pass", timeout=scaled(300))  # a restore imports as much as the set-up did
        pid, earlier = int(self.nb.value("__import__('os').getpid()")), self.savepoints()
        request = self.nb.c.execute_async(code)
        self.follow(intervals * INTERVAL_S, until=lambda: self.savepoints() - earlier)
        obstacle = None
        if self.savepoints() - earlier:
            self.follow(self.random.uniform(0, INTERVAL_S / 4))
            print("killed at tick", ticks_in(self.nb.folder), self.nb.autosaves()[0]["autosave"])
        else:
            obstacle = self.nb.running()["detail"]
            assert "because" in obstacle
        self.nb.kill(pid)
        assert self.nb.collect(request).status == "error"
        return obstacle

    def check(self, kills=KILLS, intervals=1.4):
        assert self.run_and_kill(self.program.cell, intervals) is None
        for _ in range(kills - 1):
            assert self.run_and_kill("%reitos continue", intervals) is None
        (self.nb.folder / training_pace.PAUSE).write_text("0")
        print(self.nb.shown(self.nb.run("%reitos continue", timeout=scaled(300))).partition("\n\n")[0][:1000])
        assert self.nb.value(self.program.result) == self.expected
        repeated = ticks_in(self.nb.folder) - self.total
        assert 0 < repeated < self.total / 2


@pytest.fixture
def trial(request, tmp_path):
    daemon = Daemon(env=ENVIRONMENT, python=PYTHON, preload="torch", spares=0)

    def start(program):
        path = [install_cues(Path(daemon.home))]
        shutil.copy(training_pace.__file__, path[0])
        if program.packages:
            [packages] = (REPO / f"build/venv-{program.packages}").glob("lib/*/site-packages")
            path.append(str(packages))
        daemon.env["PYTHONPATH"] = os.pathsep.join(path)
        return Trial(daemon.start(), program, tmp_path, request.node.name + os.getenv("REITOS_KILL_SEED", ""))

    yield start
    daemon.close()


class TestOwnLoops:
    def test_notebook_function(self, trial):
        trial(programs.FUNCTION).check()

    def test_local_module(self, trial):
        trial(programs.MODULE).check()

    def test_loader_with_workers(self, trial):
        trial(programs.WORKERS).check()


class TestKeras:
    @pytest.mark.parametrize("backend", ["jax", "torch"])
    def test_keras(self, trial, backend):
        trial(programs.keras_on(backend, "trainers")).check()

    def test_tensorflow(self, trial):
        trial(programs.keras_on("tensorflow", "tensorflow")).check()


class TestTransformers:
    @pytest.mark.parametrize("packages", ["transformers4", ""], ids=["version4", "version5"])
    def test_trainer_in_a_function(self, trial, packages):
        trial(replace(programs.TRAINER, packages=packages)).check()


class TestOtherLibraries:
    def test_fastai(self, trial):
        trial(programs.FASTAI).check()

    def test_lightning(self, trial):
        trial(programs.LIGHTNING).check()

    def test_xgboost(self, trial):
        trial(programs.XGBOOST).check()

    def test_grid_search(self, trial):
        trial(programs.GRID_SEARCH).check()


@pytest.fixture
def busy_processes():
    """They also end if pytest is killed."""
    spin = f"import os\nwhile os.getppid() == {os.getpid()}: pass"
    with contextlib.ExitStack() as stack:
        for _ in range(int(os.getenv("REITOS_BUSY_PROCESSES", "8"))):
            process = stack.enter_context(subprocess.Popen([sys.executable, "-c", spin]))
            stack.callback(process.kill)
        yield


@pytest.mark.serial
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("name", ["function", "trainer", "lightning", "fastai", "xgboost", "keras"])
def test_frameworks_continue_exactly_beside_eight_busy_processes(trial, request, name):
    program = programs.keras_on("jax", "trainers") if name == "keras" else getattr(programs, name.upper())
    started = trial(program)
    request.getfixturevalue("busy_processes")
    started.check(kills=1, intervals=3)  # load may lengthen the interval
