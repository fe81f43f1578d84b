"""A script's deferred savepoint survives signals, forked workers and the end of its job."""

import json
import re
import shutil
from contextlib import closing

import pytest
from cli import PYTHON, REPO, Cli
from waiting import DEADLINE

PROGRAM = """
import os, signal, numpy as np, deferral_cues
def start_worker():
    if os.fork() == 0:
        os.setsid()
        signal.pause()
def await_stop():
    deferral_cues._wait(lambda: deferral_cues.service._active.schedule.urgent)
    deferral_cues.save()
weights = np.arange(9 << 20)
for step in range(6):
    weights += 1
    deferral_cues.step(step)
    if step == 3 and os.path.exists(".cache/first"):
        END
assert (weights == np.arange(9 << 20) + 6).all()
"""
SCRIPT = "run", "train.py", "--resume"
JOB = "run", "--resume", "--", PYTHON, "train.py"
KILL = "os.kill(os.getpid(), signal.SIGKILL)"
extended = pytest.mark.extended


@pytest.mark.parametrize(("command", "end"), [
    (SCRIPT, f"start_worker(); {KILL}"),
    (JOB, KILL),
    pytest.param(SCRIPT, "os.killpg(0, signal.SIGINT)", marks=extended),
    pytest.param(SCRIPT, "os.killpg(0, signal.SIGTERM); await_stop()", marks=extended),
    pytest.param(SCRIPT, "os.killpg(0, signal.SIGKILL)", marks=extended),
], ids=["worker", "job", "SIGINT", "SIGTERM", "SIGKILL"])
def test_continues_at_the_deferred_savepoint(command, end):
    with closing(Cli()) as cli:
        packages = cli.home / "site-packages"
        packages.mkdir()
        shutil.copy(REPO / "tests/lib/deferral_cues.py", packages)
        cli.env.update(REITOS_STATE_AUTOSAVE="600", REITOS_WRITE_BUDGET="1", PYTHONPATH=str(packages))
        (cli.work / "train.py").write_text(PROGRAM.replace("END", end))
        cues = cli.work / ".cache"
        cues.mkdir()
        (cues / "first").touch()
        plan = {0: ["save"], 1: ["save"], 2: ["save"], 3: ["is_deferred"]}
        (cues / "steps.json").write_text(json.dumps(plan))
        with (cli.home / "log").open("w") as log:  # the end of a pipe would wait for the store
            cli.start(*command, start_new_session=True, stdout=log, stderr=log).wait(DEADLINE)
        if command == JOB:
            cli.kill_processes()  # as a batch system does
        assert "AssertionError" not in (cli.home / "log").read_text()
        (cues / "first").unlink()
        (cues / "steps.json").write_text("{}")
        assert int(re.search(r"step (\d+)", cli(*command).out)[1]) >= 3
