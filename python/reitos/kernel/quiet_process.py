"""Decides whether only the kernel's own code runs around a plain cell (state/saving/surroundings.py).

Every thread, task, timer and callback must belong to IPython, ipykernel or REITOS. Anything that is not
recognized counts as the notebook's, which only costs an examination after each cell.
"""

from __future__ import annotations

import _thread
import asyncio
import functools
import gc
import sys
import threading
import types
import warnings
from collections.abc import Iterator
from typing import Any

from reitos import _state
from reitos.analysis import plain_cells
from reitos.state.process import hooks

OWN_MODULES = "reitos.", "ipykernel.", "IPython.core.", "IPython.lib.pretty", "zmq.eventloop."
PRINTED = {*plain_cells.TYPES, object}
PRINTED_BY_NAME = {("builtins", kind.__name__) for kind in PRINTED}


def _module_of(function: Any) -> str:
    """Returns the module whose code a call runs first. functools.wraps() does not disguise it."""
    while type(function) is types.MethodType or type(function) is functools.partial:
        function = function.__func__ if type(function) is types.MethodType else function.func
    if type(function) is types.FunctionType:
        return str(function.__globals__.get("__name__"))
    return str(type(function).__module__)


def _is_own(function: object) -> bool:
    return _module_of(function).startswith(OWN_MODULES)


def _has_only_own_threads() -> bool:
    threads = threading.enumerate()
    threads.remove(threading.main_thread())
    if _thread._count() > len(threads):  # one was started without `threading`
        return False
    for thread in threads:
        if type(thread).__name__ == "SubshellThread" or not _is_own(getattr(thread, "_target", None) or thread):
            return False
    return True


class QuietProcess:
    """For the kernel's loop."""

    def __init__(self, shell: Any, loop: asyncio.AbstractEventLoop) -> None:
        self._shell = shell
        self._loop: Any = loop

    def is_quiet(self) -> bool:
        """Returns whether no other code can run before the next request, or around a cell."""
        kernel = getattr(self._shell, "kernel", None)  # without one, the shell's owner may run any code
        if kernel is None or kernel.eventloop or sys.gettrace() or sys.getprofile():
            return False
        if not hasattr(self._loop, "_selector"):  # it is not asyncio's own, and hides its callbacks
            return False
        if _module_of(warnings.showwarning) not in ("warnings", "_py_warnings"):
            return False
        if not _has_only_own_threads() or not self._has_only_own_tasks():
            return False
        return all(map(_is_own, self._cell_callbacks())) and all(map(_is_own, self._loop_callbacks()))

    def _has_only_own_tasks(self) -> bool:
        for task in asyncio.all_tasks(self._loop):
            frame = getattr(task.get_coro(), "cr_frame", None)
            if frame is None or not str(frame.f_globals.get("__name__")).startswith(OWN_MODULES):
                return False
        return True

    def _cell_callbacks(self) -> list[object]:
        shell = self._shell
        found = [*gc.callbacks, sys.displayhook, shell.run_cell, shell.run_code]
        for stream in sys.stdout, sys.stderr:
            found += getattr(stream, "write", None), getattr(stream, "flush", None)
        for callbacks in *shell.events.callbacks.values(), *(getattr(shell, name, ()) for name in hooks.LISTS):
            found += callbacks
        return found

    def _loop_callbacks(self) -> Iterator[object]:
        """Yields what the loop is going to call, without Tornado's wrappers and the steps of tasks."""
        loop = self._loop
        handles = [*loop._ready, *loop._scheduled]
        for key in list(loop._selector.get_map().values()):
            handles += filter(None, key.data)
        for handle in handles:
            callback = handle._callback
            owner = getattr(callback, "__self__", None)
            if handle.cancelled() or isinstance(owner, asyncio.Task) or callback == loop._read_from_self:
                continue
            name = getattr(callback, "__name__", "") if _module_of(callback).startswith("tornado.") else ""
            if name == "_run_callback":
                callback = handle._args[0]
            elif name == "_handle_events":
                callback = getattr(owner, "handlers", {}).get(handle._args[0], (None, None))[1]
            yield callback

    def shows_quietly(self) -> bool:
        """Returns whether showing built-in data as a cell's result calls only IPython, and frees no object."""
        shell = self._shell
        results, displaced = shell.user_ns.get("_oh"), getattr(shell.displayhook, "___", None)
        if type(results) is not dict or len(results) >= shell.displayhook.cache_size:
            return False
        if not plain_cells.consists_of([displaced], plain_cells.SCALARS):
            if not _state.names_bound_to(results, [displaced]):
                return False
        display = shell.display_formatter
        formatters = [display.ipython_display_formatter, display.mimebundle_formatter]
        formatters += display.formatters.values()
        called = [display.format, *formatters]
        for formatter in formatters:
            by_type, by_name = (formatter._trait_values.get(name) or {} for name in hooks.PRINTERS)
            called += map(by_type.get, PRINTED.intersection(by_type))
            called += map(by_name.get, PRINTED_BY_NAME.intersection(by_name))
        return all(map(_is_own, called))
