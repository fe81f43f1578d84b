"""The background sender and its plans, without a daemon (sender_checks.py)."""

import subprocess

from cuda_double import CudaDouble
from lib_state import BUILD, HERE, PYTHON, python


def test_sender():
    checks = HERE / "sender_checks.py"
    assert len(python(checks).stdout.split()) == checks.read_text().count("\ndef check_")


def test_process_is_not_cloned_once_it_has_initialized_cuda(tmp_path):
    script = """import ctypes
from reitos.state.daemon.snapshot_plan import survey
cuda = ctypes.CDLL('libcuda.so.1')
assert survey(True).clonable
assert cuda.cuInit(0) == 0
assert not survey(True).clonable"""
    env = CudaDouble(tmp_path).environ(PYTHONPATH=BUILD / "python")
    subprocess.run([PYTHON, "-c", script], env=env, check=True)
