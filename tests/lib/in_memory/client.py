"""Runs the tests of a LongCellNotebook in memory. This module is for pytest's Python.

A test that uses the fixture `open_notebook` runs twice: in memory, and as an extended test in a real kernel.
`also_in_kernel` puts both into CI. `only_in_kernel` is for a test that needs the daemon or its store, the shim,
the kernel's event loop, a `!command` or a large array. A notebook in memory has no `server`, `d` or `kid`.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest
from daemon import BUILD, VENV, home_variables
from jupyter_ws import Result
from long_cells import CUES, install_cues
from variations import quick_and_extended

PACKAGE = Path(__file__).parent
START = "from in_memory import server; server.main()"
MEMORY, KERNEL = "memory", "kernel"
# The runs with another Python or IPython are there to test its real kernel.
USUAL_HOST = KERNEL if "REITOS_STATE_PYTHON" in os.environ else MEMORY
HOSTS = quick_and_extended([MEMORY, KERNEL], [USUAL_HOST])

also_in_kernel = pytest.mark.parametrize("notebook_host", [MEMORY, KERNEL])
only_in_kernel = pytest.mark.parametrize("notebook_host", [KERNEL])


class MemoryServer(contextlib.ExitStack):
    """Starts server.py when it is first needed. Its notebooks import the modules in `site` as libraries."""

    def __init__(self):
        super().__init__()
        self._home = self.enter_context(tempfile.TemporaryDirectory(prefix="reitos-test-"))
        self.site = install_cues(Path(self._home))
        self._process = None
        self.callback(self._stop)

    def _start(self):
        # Anywhere else, REITOS would take these for modules of the notebook, and save their variables.
        shutil.copytree(PACKAGE, Path(self.site, PACKAGE.name), dirs_exist_ok=True)
        shutil.copy(PACKAGE.with_name("step_cues.py"), self.site)
        env = {name: value for name, value in os.environ.items() if not name.startswith("REITOS_")}
        env.update(home_variables(self._home), PYTHONPATH=f"{self.site}:{BUILD / 'python'}", TMPDIR=self._home,
                   PYTHONHASHSEED="7", OPENBLAS_NUM_THREADS="1", REITOS_BROKER="none")
        self._process = subprocess.Popen(
            [VENV / "bin/python", "-c", START], cwd=self._home, env=env, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)

    def _stop(self):
        if self._process is None:
            return
        with self._process as process:
            self._process = None
            os.killpg(process.pid, signal.SIGKILL)

    def is_running(self):
        return self._process is not None

    def call(self, *request):
        """Returns the server's answer. After a failure or a test's timeout, the next call gets a new server."""
        if self._process is None:
            self._start()
        try:
            print(json.dumps(request), file=self._process.stdin, flush=True)
            line = self._process.stdout.readline()
            assert line, "the server has ended; see the captured stderr"
        except BaseException:
            self._stop()
            raise
        return json.loads(line)


class MemoryChannels:
    """The part of jupyter_ws.Channels that runs one cell at a time. pytest's time limit replaces `timeout`."""

    def __init__(self, server):
        self._server = server

    def execute(self, code, timeout=None, cell_id=None, metadata=None):
        messages = self._server.call("execute", code, cell_id, metadata or {})
        return Result([{"header": {"msg_type": kind}, "content": content} for kind, content in messages])


class InMemory:
    """Precedes LongCellNotebook or a subclass among a class's bases, and replaces its daemon."""

    def __init__(self, server):
        self._server = server
        self.folder = Path(server.call("open"))
        (self.folder / "a.ipynb").write_text(
            json.dumps({"cells": [], "metadata": {}, "nbformat": 4, "nbformat_minor": 5}))
        self.c = MemoryChannels(server)
        self.run(CUES)

    def log(self, limit=1000):
        return self._server.call("log", limit)

    def close(self):
        if self._server.is_running():
            self._server.call("close")
