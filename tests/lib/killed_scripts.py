"""Kills a small training script after a savepoint, and compares its continuation with plain Python."""

import signal
import subprocess
import tempfile
import textwrap
from pathlib import Path

import pytest
from cli import PYTHON, Cli
from long_cells import install_cues

RUN = "run", "train.py", "--resume"
HEAD = """\
import multiprocessing, os, random, sys
import numpy as np
if os.path.exists("undisturbed"):
    save_if = kill_if = lambda *args: None
else:
    from autosave_cues import kill_if, save_if
def is_continued():
    return os.path.exists("cue-kill")
class Model:
    def __init__(self, seed=0):
        self.rng = np.random.default_rng(seed)
        self.w = self.rng.normal(size=4)
        self.half = self.w[:2]
        self.steps = multiprocessing.Value("i", 0)  # its lock cannot be saved
    def step(self):
        self.w -= 0.1 * self.rng.normal(size=4) * random.random()
        self.steps.value += 1
        print("step", self.steps.value, flush=True)
        return float(self.half.sum())
def cues(count):
    save_if(count == 5)
    kill_if(count == 9)
random.seed(1)
"""
WHOLE = HEAD.replace('multiprocessing.Value("i", 0)', 'type("Count", (), {"value": 0})()')


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
    yield made
    made.close()


def results(output):
    return [line for line in output.splitlines() if line.startswith("result")]


def run_plainly(cli):
    folder = cli.home / "plain"
    folder.mkdir()
    (folder / "undisturbed").touch()
    done = subprocess.run([PYTHON, cli.work / "train.py"], cwd=folder, capture_output=True, text=True,
                          check=True)
    return results(done.stdout)


def kill(cli, source, head=HEAD):
    """Returns the first attempt. Its output goes to files, since its workers would keep a pipe open."""
    (cli.work / "train.py").write_text(head + textwrap.dedent(source))
    logs = Path(tempfile.mkdtemp(dir=cli.home))  # a log that is used again would get its earlier output back
    with open(logs / "out", "w") as out, open(logs / "err", "w") as err:
        first = cli(*RUN, rc=-signal.SIGKILL, stdout=out, stderr=err)
    first.out, first.err = (logs / "out").read_text(), (logs / "err").read_text()
    return first


def assert_rebuilt(cli, done):
    assert "The set-up ran again" in done.err
    assert "Starting from the beginning" not in done.err, done.err
    assert "cannot " not in (cli.data / "run/scripts.log").read_text()
