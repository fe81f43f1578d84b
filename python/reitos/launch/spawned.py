"""Kernels in an interpreter of their own. Each make_* function returns the application, ready to start."""

from __future__ import annotations

import os
import sys
from typing import Any

from reitos.launch.application import end_publishers_first, look_launched, make_app
from reitos.launch.package import State, expose_shell
from reitos.launch.variables import SEED_GIVEN, set_environment


def load(args: list[str]) -> State:
    import runpy  # noqa: F401 - as `python -m` does

    state = State()
    if os.environ.get("REITOS_STATE"):
        state.load()
    command = getattr(sys, "orig_argv", sys.argv)
    look_launched(command[1:len(command) - len(args) - 2], args)
    return state


def make_plain_kernel(args: list[str]) -> Any:
    """Differs from ipykernel's own only in saving its state."""
    os.environ.pop(SEED_GIVEN, None)
    log, state = os.dup(2), load(args)
    from ipykernel.kernelapp import IPKernelApp

    app = IPKernelApp.instance()
    app.initialize(args)
    end_publishers_first(app)
    state.keep(app, log)
    return app


def make_early_kernel(args: list[str]) -> Any:
    """Behaves like a forked kernel, so that it does not matter to a notebook whether the zygote was ready."""
    import gc

    gc.disable()  # imports create little garbage
    set_environment(os.environ)
    log, state = os.dup(2), load(args)
    gc.freeze()
    gc.enable()
    app = make_app(args, sys)
    state.keep(app, log)
    return app


def make_trial_kernel(args: list[str]) -> Any:
    """Returns a kernel that serves no requests. It lacks the debugger, whose import is costly."""
    look_launched([], args)
    modules: dict[str, Any] = sys.modules
    modules["debugpy"] = None
    try:
        app = make_app(args, sys)
    finally:
        del modules["debugpy"]
    expose_shell(app.shell)
    return app
