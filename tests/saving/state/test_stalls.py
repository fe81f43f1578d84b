"""Limits that give work up count neither a stalled process nor slow progress."""

import os
import signal
import subprocess

from cli import BUILD, PYTHON
from waiting import DEADLINE, assert_holds

IMPORT = """
from reitos.state.common import mark
from reitos.state.common.timers import timers
mark.mark = mark.Mark("", False)
timers.set(import_s=0.4)
mark.import_module("slow")
"""
GROWING = """
import signal, sys
for tick in range(12):
    sys.modules[f"part{tick}"] = sys
    signal.pause()
"""


def start_import(folder, source):
    (folder / "slow.py").write_text(source)
    return subprocess.Popen([PYTHON, "-c", IMPORT], cwd=folder,
                            env={**os.environ, "PYTHONPATH": str(BUILD / "python")})


def test_import_outlasts_a_stall(tmp_path):
    with start_import(tmp_path, "import signal\nsignal.raise_signal(signal.SIGSTOP)") as process:
        assert os.WIFSTOPPED(os.waitpid(process.pid, os.WUNTRACED)[1])
        assert_holds(lambda: process.poll() is None, "the process to stay stopped", 1)
        process.send_signal(signal.SIGCONT)
        assert process.wait(DEADLINE) == 0


def test_import_that_makes_progress_has_no_limit(tmp_path):
    with start_import(tmp_path, GROWING) as process:
        assert process.wait(DEADLINE) == 0
