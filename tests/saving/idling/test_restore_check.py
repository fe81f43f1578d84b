"""A kernel exits voluntarily only if a trial restore gives the same variables."""

import select
import socket
import time
from pathlib import Path

import pytest
from daemon import VENV, Daemon
from idle_notebook import Sleeper
from older_isolation import each_version, simulate
from variations import quick_and_extended
from waiting import wait_until


@pytest.fixture(scope="module")
def libraries(tmp_path_factory):
    """A class with a finalizer is saved through its pickling code, not by its attributes."""
    folder = tmp_path_factory.mktemp("libraries")
    for name, (method, _) in FAULTS.items():
        (folder / f"{name}.py").write_text(f"class Model:\n    {method}\n    def __del__(self): pass\n")
    (folder / "slow.py").write_text(SLOW)
    return folder


@pytest.fixture(scope="module")
def shared(libraries):
    daemon = Daemon(python=str(VENV / "bin/python"), sleep_after=1, env={"PYTHONPATH": str(libraries)})
    try:
        yield daemon.start()
    finally:
        daemon.close()


@pytest.fixture
def nb(shared, request):
    notebook = Sleeper(shared, request.node.name.replace("[", "-").replace("]", "") + "/a.ipynb")
    yield notebook
    notebook.server.stop_kernel(notebook.kid)


FAULTS = {
    "raises": ("def __setstate__(self, state): raise OSError('no licence')",
               "model could not be restored: OSError: no licence"),
    "resets": ("def __setstate__(self, state): self.steps, self.weights = 0, state['weights']",
               "after a restore, model.steps would be 0 instead of 5"),
    # A restore puts plain data back by itself, so these two lose something else.
    "drops": ("def __init__(self): self.hooks = [len]\n    def __setstate__(self, state): pass",
              "after a restore, model.hooks would be lost instead of a non-empty list"),
    "rescales": ("from argparse import Namespace; import numpy\n"
                 "    def __init__(self): self.layer = self.Namespace(weights=self.numpy.ones(3))\n"
                 "    def __getstate__(self): return {'layer': self.Namespace(weights=self.layer.weights / 2)}",
                 "after a restore, model.layer.weights would be float64 (3,) with checksum"),
    "crashes": ("def __setstate__(self, state): import os; os.abort()",
                "a trial restore failed: its process was killed by signal 6"),
}
SLOW = """
import os, time
class Slow:
    def __getstate__(self): return 1
    def __setstate__(self, state):
        with open(os.environ['TMPDIR'] + '/seen', 'w') as f:
            f.write(f"{os.getpid()} [{os.environ['CUDA_VISIBLE_DEVICES']}]")
        time.sleep(600)
"""


@pytest.mark.parametrize("fault", quick_and_extended(FAULTS, ["raises", "resets"]))
def test_kernel_stays_awake_and_says_why(nb, fault):
    reason = FAULTS[fault][1]
    pid = nb.pid()
    nb.run(f"import numpy as np, {fault}\nmodel = {fault}.Model()\nmodel.steps, model.weights = 5, np.ones(3)")
    assert nb.stays().startswith(reason)
    assert reason in nb.text("%reitos status")
    assert nb.model()["pid"] == pid
    nb.run("del model")
    nb.sleeps()


def test_trial_changes_no_file(nb):
    """Importing the module writes a log and would delete a file; a finalizer would delete the folder."""
    folder = Path(nb.d.disk, nb.name).parent
    (folder / "noisy.py").write_text("""
import contextlib, ctypes, os
os.makedirs('runs', exist_ok=True)
with open('runs/log.txt', 'w') as f:
    f.write(f'{os.getpid()} {os.environ.get("CUDA_VISIBLE_DEVICES")}')
del f
open('status.tmp', 'w').close()
os.replace('status.tmp', 'status')
with contextlib.suppress(OSError):
    os.remove('precious.txt')
""")
    pid = nb.pid()
    nb.run("import noisy, os, sys, tempfile\nscratch = tempfile.TemporaryDirectory(dir='.')\n"
           "open('precious.txt', 'w').close(); path, inputs, shell = sys.path, In, get_ipython()")
    before = sorted(folder.rglob("*"))
    nb.sleeps()
    assert sorted(folder.rglob("*")) == before
    assert (folder / "runs/log.txt").read_text().startswith(f"{pid} ")
    assert not nb.file("trial").exists()


NATIVE = """
import ctypes, os, struct
if os.environ.get("JAX_PLATFORMS") == "cpu":  # in the trial
    libc = ctypes.CDLL(None)
    libc.truncate({kept!r}, None)
    libc.unlink({kept!r})
    libc.connect(libc.socket(2, 1, 0), struct.pack("H", 2) + struct.pack("!H4B8x", {port}, 127, 0, 0, 1), 16)
    if {runs_programs}:
        os.system("bash -c 'echo x >/dev/tcp/127.0.0.1/{port}'")
"""
NATIVE_WRITES = """
import ctypes, os
if os.environ.get("JAX_PLATFORMS") == "cpu":  # in the trial
    libc = ctypes.CDLL(None)
    libc.creat({kept!r}, 0o600)
    libc.creat({kept!r} + b".new", 0o600)
    libc.rename({kept!r}, {kept!r} + b".old")
    libc.unlink({kept!r})
    assert libc.creat(os.environb[b"TMPDIR"] + b"/own", 0o600) >= 0
"""


@pytest.mark.parametrize("version", each_version(0))
def test_native_code_of_a_trial_changes_nothing_on_simulated_landlock(daemon_factory, tmp_path, version):
    kept = tmp_path / "kept"
    kept.write_text("kept")
    with socket.create_server(("127.0.0.1", 0)) as server:
        (tmp_path / "native.py").write_text(
            NATIVE.format(kept=bytes(kept), port=server.getsockname()[1], runs_programs=version > 0))
        env = {"PYTHONPATH": str(tmp_path), **simulate(version)}
        nb = Sleeper(daemon_factory(python=str(VENV / "bin/python"), sleep_after=1, env=env), "a.ipynb")
        nb.run("import native")
        nb.sleeps()
        assert select.select([server], [], [], 0)[0] == []
    assert kept.read_text() == "kept"


def test_native_code_of_a_trial_changes_no_file_without_landlock_and_namespaces(daemon_factory, tmp_path):
    kept = tmp_path / "kept"
    kept.write_text("kept")
    (tmp_path / "native.py").write_text(NATIVE_WRITES.format(kept=bytes(kept)))
    env = {"PYTHONPATH": str(tmp_path), **simulate(0, "namespaces")}
    nb = Sleeper(daemon_factory(python=str(VENV / "bin/python"), sleep_after=1, env=env), "a.ipynb")
    nb.run("import native")
    nb.sleeps()
    assert list(tmp_path.glob("kept*")) == [kept]
    assert kept.read_text() == "kept"


def test_trial_sees_no_gpu_and_a_cell_cancels_it(nb):
    nb.run("import os; from slow import Slow; os.environ['CUDA_VISIBLE_DEVICES'] = '0'; slow = Slow()")
    seen = nb.file("trial/seen")
    trial, devices = wait_until(lambda: seen.exists() and seen.read_text(), "the trial restore").split()
    assert devices == "[]"
    assert nb.text(f"del slow; print(os.path.exists('/proc/{trial}'))") == "False"
    nb.sleeps()


def test_kernels_take_turns_and_wait_without_a_process(nb):
    nb.run("from slow import Slow; slow = Slow()")
    wait_until(nb.file("trial/seen").exists, "the first trial restore")
    second = Sleeper(nb.d, "second.ipynb")
    pid = second.pid()
    wait_until(second.file("trial").exists, "the second trial restore")
    time.sleep(1)
    assert Path(f"/proc/{pid}/task/{pid}/children").read_text() == "" and second.state() == "idle"
    nb.start_blocked()  # cancels the first, and keeps its kernel's loop from running
    second.sleeps()
    second.server.stop_kernel(second.kid)


@pytest.mark.extended
def test_deleted_module_keeps_the_kernel_awake(nb):
    Path(nb.d.disk, nb.name).with_name("gone.py").write_text("class Model: pass")
    nb.run("import gone, os; model = gone.Model(); os.remove('gone.py')")
    assert "gone" in nb.stays()
