"""A signal handler's exception reaches the program, also if it is raised while a patch records a call."""

import os
import subprocess

import pytest
from lib_state import BUILD, PYTHON

PROGRAM = """
import functools, signal
from reitos.patches import patching

def expire(*_):
    raise TimeoutError

class Limit:
    def __call__(self, *_):
        raise TimeoutError

signal.signal(signal.SIGALRM, {handler})
patch = patching.Patch("nothing", "Serves a test.")
try:
    with patch.recording():
        signal.raise_signal(signal.SIGALRM)
except TimeoutError:
    print("raised", patch.has_failed)
with patch.recording():
    raise TimeoutError
print("noted", patch.has_failed)
"""


@pytest.mark.parametrize("handler", ["expire", "functools.partial(expire, 1)", "Limit()", "Limit().__call__"])
def test_exception_of_a_handler_passes(handler):
    output = subprocess.check_output([PYTHON, "-c", PROGRAM.format(handler=handler)], text=True,
                                     env=dict(os.environ, PYTHONPATH=str(BUILD / "python")))
    assert output.splitlines() == ["raised False", "noted True"]
