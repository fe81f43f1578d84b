"""Counts the calls of REITOS's Python functions in a kernel's main thread. A cell imports it."""

import sys
import types

from reitos.kernel import quiet_process

calls = 0


def _count(frame, event, argument):
    global calls
    if event == "call" and str(frame.f_globals.get("__name__")).startswith("reitos."):
        calls += 1


class _Unprofiled(types.ModuleType):
    """Stands for `sys`, because a kernel with a profiler takes no short cut after a plain cell."""

    def __getattr__(self, name):
        return (lambda: None) if name == "getprofile" else getattr(sys, name)


def start():
    global calls
    calls = 0
    quiet_process.sys = _Unprofiled("sys")
    sys.setprofile(_count)


def stop():
    sys.setprofile(None)
    quiet_process.sys = sys
    return calls
