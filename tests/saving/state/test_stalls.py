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
STARVED_PEER = """
import os, subprocess, time
from reitos.state.common import own_time
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
with subprocess.Popen(["sh", "-c", "while kill -0 $PPID; do :; done"]) as peer:
    started = time.monotonic()
    waited = own_time.PeerTime([peer.pid])
    queued = own_time._queued_seconds(peer.pid)
    while own_time._queued_seconds(peer.pid) < queued + 0.2:
        pass
    left_out = -waited.read() + time.monotonic() - started
    peer.kill()
assert left_out >= 0.1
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


def test_wait_for_ranks_leaves_out_their_wait_for_a_processor():
    subprocess.run([PYTHON, "-c", STARVED_PEER], env={**os.environ, "PYTHONPATH": str(BUILD / "python")},
                   check=True, timeout=DEADLINE)
