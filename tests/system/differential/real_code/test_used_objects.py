"""What objects remember of their use: the probes see it, and a restore keeps it."""

import io
import logging
import tempfile
from types import SimpleNamespace

import pytest
from drivers import PYTHON, PlainKernel, ReitosServer
from http_mock import serving

from real_code import notebook_runs, variables
from real_code.libraries import ML_PYTHON
from real_code.runs import COMPLETE, compare_with, explain

# The kernel is killed after the first cell.
STANDARD = [r"""%matplotlib inline
import ctypes, logging, matplotlib.pyplot as plt, numpy as np
with open('script.py', 'w', buffering=1) as written: written.write('pass\r\npass\n')
with open('script.py') as read: read.read()
labels = np.ctypeslib.as_array((ctypes.c_float * 2)(1, 2)).copy()
logger = logging.getLogger('mine'); logger.setLevel(5)
plt.figure();""", "%run script.py", "%run script.py"]
LIBRARIES = ["""import httpx2, os, torch
reply = httpx2.get(os.environ['URL'])
del reply.headers['date']; reply.stream.elapsed *= 0
weight = torch.ones(2, requires_grad=True); loss = (weight ** 2).mean(); loss.backward()""", "loss, loss * 2"]


def described(**values):
    return variables.describe(SimpleNamespace(user_ns=values, user_ns_hidden={}))


@pytest.mark.parametrize("python, cells", [
    pytest.param(PYTHON, STANDARD, id="standard"),
    pytest.param(ML_PYTHON, LIBRARIES, id="libraries", marks=pytest.mark.extended)])
def test_restore_is_complete(python, cells, tmp_path):
    notebook_runs.write_notebook(path := tmp_path / "used.ipynb", cells)
    with serving(lambda request, body: 1) as service:
        env = {**notebook_runs.kernel_environment(), "URL": service.url}
        with tempfile.TemporaryDirectory() as folder, PlainKernel(folder, python, env) as kernel:
            plain = notebook_runs.execute(kernel, path, {})
        with ReitosServer(python, env, preload="json", spares=0) as server:
            run = notebook_runs.run_reitos(server, path, {1: "kill"})
    assert not plain.failed and plain.outputs[1], plain.outputs
    result = compare_with([plain], run, cells)
    assert result.outcome == COMPLETE, explain("used", result, run, cells, limit=9)


def test_a_handle_that_is_no_longer_shared_is_seen():
    shared = io.BytesIO()
    assert (described(a=shared, b=io.BufferedReader(shared))["b"]
            != described(a=io.BytesIO(), b=io.BufferedReader(io.BytesIO()))["b"])


def test_an_id_from_another_process_is_seen():
    class Model:
        def __init__(self, offset):
            self._layer = []
            self._nodes = {f"{id(self._layer) + offset}_0"}

    assert described(model=Model(0)) == described(model=Model(0)) != described(model=Model(1))


def test_only_configured_loggers_count():
    manager = logging.Manager(logging.RootLogger(0))
    before = described(manager=manager)
    logger = manager.getLogger("a.b")
    assert described(manager=manager) == before
    logger.setLevel(5)
    assert described(manager=manager) != before
