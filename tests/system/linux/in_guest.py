"""Tests that test_kernels.py runs inside its guests. pytest does not collect this file by itself."""

import os
import re
import signal
import subprocess
import zlib
from contextlib import closing
from pathlib import Path

import pytest
from daemon import REPO, VENV
from live_notebook import Notebook
from long_cells import LongCellNotebook, start_daemon
from waiting import DEADLINE, code_waiting_for, wait_until

PATTERN, REPEATS = bytes(range(256)), 66 << 12  # a save of over 64 MiB is sent in the background


@pytest.fixture(scope="module")
def notebook():
    """Shared, because Python takes long to start under emulation."""
    with closing(start_daemon({"REITOS_STATE_COALESCE": "off"}, preload="numpy", spares=0)) as daemon:
        yield LongCellNotebook(daemon, "work")


def test_crash(notebook):
    """The process dies before it has read the daemon's answer to its save."""
    pid = notebook.pid()
    notebook.calm()
    version = notebook.log()["head"]
    request, _ = notebook.start_blocked("import reitos, numpy\na = numpy.arange(1 << 18)\nreitos.savepoint(0)")
    notebook.settle(version + 1)
    notebook.kill(pid)
    assert notebook.collect(request).reply["ename"] == "KernelDied"
    assert notebook.value("int(a.sum())") == str(sum(range(1 << 18)))


def test_loop_continues(notebook):
    notebook.run_until_killed("steps = []\nfor step in range(6):\n    steps.append(step); print('step', step)\n"
                              "    with open('log.txt', 'a') as log: log.write(str(step))\n"
                              "    save_if(step == 1); kill_if(step == 4)")
    assert re.findall(r"step (\d)", notebook.run("%reitos continue").text) == list("2345")
    assert notebook.value("steps") == repr(list(range(6)))
    assert (notebook.folder / "log.txt").read_text() == "012345"


def test_large_save_in_the_background(notebook):
    """The next cell overwrites the array while the stopped daemon has received none of it."""
    home = Path(notebook.d.home)
    pid = notebook.pid()
    notebook.calm()
    notebook.c.execute_async(f"import zlib, numpy as np\nbig = np.tile(np.arange(256, dtype='u1'), {REPEATS})\n"
                             + code_waiting_for(home / "stopped"))
    last = notebook.c.execute_async(f"big[:] = 0; os.mkdir('{home}/overwritten')\n"
                                    + code_waiting_for(home / "resumed") + "kill_if(True, 'large')")
    notebook.wait_queued()
    os.kill(notebook.d.pid, signal.SIGSTOP)
    try:
        (home / "stopped").touch()
        wait_until((home / "overwritten").exists, "the next cell")
        assert "reitos-sender\n" in [name.read_text() for name in Path(f"/proc/{pid}/task").glob("*/comm")]
    finally:
        os.kill(notebook.d.pid, signal.SIGCONT)
    (home / "resumed").touch()
    assert notebook.collect(last).reply["ename"] == "KernelDied"
    assert notebook.value("zlib.crc32(big)") == str(zlib.crc32(PATTERN * REPEATS))


def test_tutorial(daemon_factory):
    """The cells sleep longer than written, for the default interval: an emulated savepoint is slow."""
    page = (REPO / "docs/tutorials/first-notebook.md").read_text().replace("time.sleep(4)", "time.sleep(25)")
    setup, typo, corrected, loop, resume, *_ = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    weights = "import zlib; print([zlib.crc32(w.tobytes()) for w in model.coefs_ + model.intercepts_])"
    script = f"{setup}time.sleep = lambda seconds: None\n{corrected.removeprefix(resume)}{loop}{weights}"
    expected = subprocess.check_output([VENV / "bin/python", "-c", script], text=True).splitlines()[-1]

    notebook = Notebook(daemon_factory(spares=0, preload="sklearn.datasets,sklearn.neural_network"))
    pid = int(notebook.text(setup).split()[-1])
    notebook.run(typo, "error", timeout=DEADLINE + 100)
    assert "epoch 1" not in notebook.text(corrected)
    request = notebook.c.execute_async(loop)
    while "epoch 8" not in notebook.c.recv(DEADLINE)["content"].get("text", ""):
        pass
    notebook.kill(pid)
    assert notebook.collect(request).reply["ename"] == "KernelDied"
    continued = notebook.text(resume)
    assert "epoch 5" not in continued
    assert "epoch 9" in continued
    assert notebook.text(weights) == expected
