"""An edit to a program's set-up reaches the saved loop, or is named or refused in the plan."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from cli import Cli
from daemon import REPO
from lib_state import BUILD, PYTHON
from long_cells import install_cues
from ml_sessions import ENVIRONMENT
from setting_programs import KERAS, TORCH, TRAINERS, version_of
from waiting import scaled

LIMIT_S = scaled(900)  # for a process that imports the frameworks several times, or runs dozens of programs
pytestmark = pytest.mark.timeout(2 * LIMIT_S)

WORKER = Path(__file__).with_name("setting_worker.py")
ML_PYTHON = str(REPO / "build/venv-ml/bin/python")
# The script is killed at its first call after the savepoint.
CUES = """
import os, autosave_cues
def save_if(condition):
    autosave_cues.kill_if(autosave_cues.service._active.execution.where is not None)
    autosave_cues.save_if(condition)
"""


@pytest.mark.parametrize("group", ["PLAIN", "TORCH", pytest.param("TRAINERS", marks=pytest.mark.extended)])
def test_programs(group, tmp_path):
    env = dict(os.environ, PYTHONPATH=str(BUILD / "python"), PYTHONHASHSEED="7", OMP_NUM_THREADS="1",
               HF_HUB_OFFLINE="1")
    done = subprocess.run([PYTHON if group == "PLAIN" else ML_PYTHON, WORKER, group], cwd=tmp_path, env=env,
                          capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert done.returncode == 0, done.stderr[-6000:]


@pytest.fixture
def cli():
    made = Cli()
    yield made
    made.close()


@pytest.mark.extended
@pytest.mark.parametrize("name", ["persistent", "trainer-batch", "lightning-batch", *KERAS])
def test_killed_script_continues_with_its_edit(cli, name):
    case = (TORCH | TRAINERS | KERAS)[name]
    path = [install_cues(cli.home)]
    if name in KERAS:
        overlay = "tensorflow" if name.startswith("tensorflow") else "trainers"
        path += REPO.glob(f"build/venv-{overlay}/lib/*/site-packages")
    cli.env.update(ENVIRONMENT, PYTHONPATH=os.pathsep.join(map(str, path)), REITOS_STATE_AUTOSAVE="1000000")
    text = f"{CUES}{case.text}\nassert {case.result}, log"
    command = "run", "train.py", "--resume"
    cli.env["REITOS_PYTHON"] = ML_PYTHON
    (cli.work / "train.py").write_text(version_of(text, 0))
    cli(*command, rc=-signal.SIGKILL, timeout=LIMIT_S)
    (cli.work / "train.py").write_text(version_of(text, 1))
    shown = cli(*command, "--apply", timeout=LIMIT_S)
    assert "DEBUG:" not in shown.err
    assert "NOT returned" not in shown.err, shown.err
    assert all(f"  {line} " in shown.err for line in case.lines or ()), shown.err
