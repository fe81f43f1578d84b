"""An edit to a program's set-up reaches the saved loop, or is named or refused in the plan."""

import os
import signal
from pathlib import Path

import pytest
from cli import Cli
from daemon import REPO
from lib_state import python
from long_cells import install_cues
from ml_sessions import ENVIRONMENT
from setting_programs import KERAS, TORCH, TRAINERS, version_of
from waiting import scaled

WORKER = Path(__file__).with_name("setting_worker.py")
ML_PYTHON = str(REPO / "build/venv-ml/bin/python")
# The script is killed at its first call after the savepoint.
CUES = """
import os, autosave_cues
def save_if(condition):
    autosave_cues.kill_if(autosave_cues.service._active.execution.where is not None)
    autosave_cues.save_if(condition)
"""


def test_plain_programs(tmp_path):
    python(WORKER, "PLAIN", cwd=tmp_path)


@pytest.mark.parametrize("group", ["TORCH", pytest.param("TRAINERS", marks=pytest.mark.extended)])
def test_training_programs(group, tmp_path):
    python(WORKER, group, cwd=tmp_path, interpreter=ML_PYTHON, OMP_NUM_THREADS="1", HF_HUB_OFFLINE="1")


@pytest.fixture
def cli():
    made = Cli()
    yield made
    made.close()


@pytest.mark.extended
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", ["persistent", "trainer-batch", "lightning-batch", *KERAS])
def test_killed_script_continues_with_its_edit(cli, name):
    case = (TORCH | TRAINERS | KERAS)[name]
    path = [install_cues(cli.home)]
    if name in KERAS:
        path += REPO.glob("build/venv-trainers/lib/*/site-packages")
    cli.env.update(ENVIRONMENT, PYTHONPATH=os.pathsep.join(map(str, path)), REITOS_STATE_AUTOSAVE="1000000")
    text = f"{CUES}{case.text}\nassert {case.result}, log"
    command = "run", "train.py", "--resume"
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    (cli.work / "train.py").write_text(version_of(text, 0))
    cli(*command, rc=-signal.SIGKILL)
    (cli.work / "train.py").write_text(version_of(text, 1))
    shown = cli(*command, "--apply", timeout=scaled(400))  # three processes import the framework
    assert all(f"  {line} " in shown.err for line in case.lines or ()), shown.err
