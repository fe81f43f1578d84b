"""Initializes ipykernel's application as `python -m ipykernel_launcher` would."""

from __future__ import annotations

import atexit
import importlib.util
import os
import sys
from typing import Any


def look_launched(options: list[str], args: list[str]) -> None:
    """As `python OPTIONS -m ipykernel_launcher ARGS`."""
    sys.argv[:] = [run_launcher()] + args
    if hasattr(sys, "orig_argv"):
        sys.orig_argv[:] = [sys.orig_argv[0]] + options + ["-m", "ipykernel_launcher"] + args


def run_launcher() -> str:
    """Treats sys.path as the launcher of this ipykernel version does. Returns its file name."""
    from ipykernel import kernelapp

    if not getattr(sys.flags, "safe_path", False):
        sys.path.insert(0, os.getcwd())
    spec: Any = importlib.util.find_spec("ipykernel_launcher")
    start, kernelapp.launch_new_instance = kernelapp.launch_new_instance, lambda: None
    exec(spec.loader.get_code("ipykernel_launcher"), {"__name__": "__main__"})
    kernelapp.launch_new_instance = start
    return spec.origin


def keep_history_in_memory() -> None:
    """Without a configured file, history goes to memory: each cell would wait for SQLite's fsync.

    Takes the place of the default only, so that a file named in a configuration is still used.
    """
    from IPython.core.history import HistoryManager

    HistoryManager._get_hist_file_name = lambda self, profile=None: ":memory:"


def lose_no_output(app_class: Any) -> None:
    """Output that is not read at once waits, also beyond the 1000 messages that ZeroMQ keeps.

    Past them it would drop the rest; now the kernel stops until the shim has read some.
    """
    import zmq

    plain = app_class.init_iopub

    def init_iopub(self: Any, context: Any) -> None:
        context.setsockopt(zmq.XPUB_NODROP, 1)  # of sockets made from here on
        try:
            plain(self, context)
        finally:
            context.sockopts.pop(zmq.XPUB_NODROP, None)

    app_class.init_iopub = init_iopub


def end_publishers_first(app: Any) -> None:
    """ipykernel ends the thread that sends its messages before those that publish through it. Whoever did
    so at that moment would wait for ever, and the process with it."""
    def end() -> None:
        for thread in (app.control_thread, getattr(app, "shell_channel_thread", None)):
            if thread and thread.is_alive():
                thread.stop()
                thread.join()

    atexit.register(end)


def make_app(args: list[str], stand_in: object) -> Any:
    from ipykernel import ipkernel
    from ipykernel.kernelapp import IPKernelApp

    keep_history_in_memory()
    lose_no_output(IPKernelApp)
    # 1: someone else looks after the parent; here the kernel does (PR_SET_PDEATHSIG)
    app = IPKernelApp.instance(parent_handle=1)
    ipkernel.sys = stand_in
    try:
        app.initialize(args)
    finally:
        ipkernel.sys = sys
    end_publishers_first(app)
    return app
