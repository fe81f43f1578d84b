"""Starts the threads that service_threads.py has saved, once the state around them is complete.

A load only creates them. A state that is loaded on trial must not send or write anything, so its threads stay
pending, and disappear with it. Stored states name new_thread(), new_condition() and fill().
"""

from __future__ import annotations

import contextlib
import gc
import threading
import weakref
from collections.abc import Iterator
from typing import Any

from reitos import _state

IDENTITY = "_reitos_service"  # an attribute that a thread has in common with its restored copies

_pending: weakref.WeakValueDictionary[int, threading.Thread] = weakref.WeakValueDictionary()  # by id()
_deferrals = 0


def new_thread(cls: type[threading.Thread], name: str) -> threading.Thread:
    thread = object.__new__(cls)
    threading.Thread.__init__(thread, name=name, daemon=True)
    return thread


def new_condition() -> threading.Condition:
    return object.__new__(threading.Condition)


def fill(thread: threading.Thread, attributes: dict[str, Any]) -> None:
    vars(thread).update(attributes)
    _pending[id(thread)] = thread


def is_pending(v: object) -> bool:
    return id(v) in _pending


def _end_originals(copy: threading.Thread) -> None:
    """Makes the threads that `copy` replaces exit when they wake. They would go on writing outdated data."""
    for thread in threading.enumerate():
        if vars(thread).get(IDENTITY) == vars(copy)[IDENTITY] and thread.ident is not None:
            _state.raise_in_thread(thread.ident, SystemExit)


def start(replaces_state: bool = False) -> None:
    """Starts the pending threads whose objects are still in use, unless that is deferred."""
    if _deferrals or not _pending:
        return
    gc.collect()  # a thread and its owner refer to each other
    for thread in list(_pending.values()):
        del _pending[id(thread)]
        if thread.ident is not None:  # its library has started it
            continue
        if replaces_state:
            _end_originals(thread)
        threading.Thread.start(thread)


def are_pending() -> bool:
    """Returns whether the next cell may start a thread."""
    return bool(_pending)


def never_start() -> None:
    """Keeps all threads pending, in a process that only checks whether a state loads."""
    global _deferrals
    _deferrals += 1


@contextlib.contextmanager
def deferred() -> Iterator[None]:
    """Surrounds a load that replaces the state, and starts its threads afterwards.

    If the load raises, the threads that are still in use wait for the next cell.
    """
    global _deferrals
    _deferrals += 1
    try:
        yield
    finally:
        _deferrals -= 1
    start(replaces_state=True)
