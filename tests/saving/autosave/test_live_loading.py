"""The walk that loads a saved graph into live objects. The cases are in live_loading.py."""

import os
import subprocess
from pathlib import Path

from cli import BUILD, REPO
from waiting import scaled

CASES = Path(__file__).with_name("live_loading.py")


def test_saved_contents_are_written_into_live_objects():
    env = {**os.environ, "PYTHONPATH": str(BUILD / "python"), "OMP_NUM_THREADS": "1"}
    done = subprocess.run([REPO / "build/venv-ml/bin/python", CASES], env=env, capture_output=True, text=True,
                          timeout=scaled(120), check=False)
    assert done.stdout.count(" ok\n") == CASES.read_text().count("\ndef case_"), done.stdout + done.stderr
