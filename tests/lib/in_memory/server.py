"""Serves the notebooks of client.py, one at a time. Each request and each answer is a line of JSON."""

import gc
import importlib
import json
import os
import pkgutil
import sys

from reitos.autosave.continuing import settings, setup

from in_memory.host import RecordingHost, Shell
from in_memory.runs import Kernel

PRELOADED = ("IPython.core.application", "IPython.core.completer", "IPython.core.completerlib",
             "IPython.core.magics", "pygments.formatters.terminal256", "reitos.analysis.cell",
             "reitos.state.objects.save")


def _reply_to(result):
    """Returns the content of the execute_reply that ipykernel would send."""
    reply = {"status": "ok", "execution_count": result.execution_count}
    if not result.success:
        error = result.error_before_exec or result.error_in_exec
        reply.update(status="error", ename=type(error).__name__, evalue=str(error))
    return reply


class ServedKernel(Kernel):
    def __init__(self):
        super().__init__("none", {})

    def _make_executor(self, restores):
        host = RecordingHost()
        log_fd = os.open(self._data / "log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        shell = Shell(host, self._store_path, restores, log_fd)

        def execute(*request):
            reply = _reply_to(shell.execute(*request))
            sys.stdout.flush()
            sys.stderr.flush()
            messages, host.messages = host.messages, []
            return [*messages, ("execute_reply", reply)]

        return execute

    def execute(self, code, cell_id, metadata):
        """Runs a cell, and returns the type and content of its messages. All printed text is one message."""
        messages, text = self._request(code, cell_id, metadata)
        if messages is None:
            error = {"ename": "KernelDied", "evalue": text}
            messages = [("error", error), ("execute_reply", {"status": "error", **error})]
        return [("stream", {"name": "stdout", "text": text}), *messages]

    def log(self, limit):
        return self._store.log(limit)


def _preload():
    """Imports once what most kernels would import for their first cell or their plan."""
    for name in PRELOADED:
        importlib.import_module(name)
    for package in settings, setup:
        for module in pkgutil.iter_modules(package.__path__, f"{package.__name__}."):
            importlib.import_module(module.name)
    gc.freeze()


def main():
    """Answers until the standard input ends."""
    def answer(value):
        print(json.dumps(value), flush=True)

    _preload()
    # Not sys.stdin, whose buffer and position the forks would share.
    with open(os.dup(0)) as requests:
        for line in requests:
            assert json.loads(line) == ["open"]
            with ServedKernel() as kernel:
                answer(str(kernel.folder))
                for method, *arguments in map(json.loads, requests):
                    if method == "close":
                        break
                    answer(getattr(kernel, method)(*arguments))
            answer(None)
