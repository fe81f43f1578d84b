"""Saves a library's idle daemon thread, such as a tracker's sender, as its target and arguments.

A *service* is a daemon thread that works for an object of a library, and waits in a service loop
(service_loops.py). restored_threads.py starts it again. Its object must not change while it is encoded:

1. Before the encoding, held() gives the threads that are at work some time to become idle (common/waiting.py).
2. A thread that waits for an event, a queue or a condition is parked: if its wait times out, it goes on only
   after the encoding. A notification still wakes it, so that a reducer can ask it to flush.
   If that happens to a thread that is saved, require_undisturbed() raises Disturbed, and the caller encodes
   again. After that check, no reducer runs, so the thread is *pinned*: not even a notification wakes it.
3. A thread in time.sleep() is parked before its next line (line_gate.py).

A savepoint keeps the services parked until it has also noted the state of their files, and saves only those.
Otherwise, a row that a thread wrote meanwhile could be in both its saved queue and the file, or in neither.

A thread that is no service, or stays at work, is refused like any other thread. So is one that waits where it
cannot be parked, such as in a queue of multiprocessing, and no save waits for that one. For the main thread
only.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import os
import queue
import sys
import threading
import time
import traceback
import types
import weakref
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from reitos import _state
from reitos.patches.patching import Patch
from reitos.state.common import waiting
from reitos.state.common.reflection import is_a, lookup
from reitos.state.common.saved_as import AS_FIELDS, AS_REDUCE, How
from reitos.state.common.timers import timers
from reitos.state.common.user_code import frame_module, is_own_module
from reitos.state.frames import frame_reader
from reitos.state.objects import built_in, by_attributes, findings, restored_threads, service_loops, substitutes
from reitos.state.objects.attributes import instance_dict
from reitos.state.objects.line_gate import LineGate

KERNEL_PACKAGES = {"ipykernel", "IPython", "tornado", "zmq", "reitos", "tqdm", "debugpy", "_pydevd_bundle",
                   "pydevd"}
WAITING_FUNCTIONS = {("threading", "wait"), ("threading", "wait_for"), ("queue", "get")}
WAKE = "_acquire_restore"  # the method that Condition.wait() calls first when it wakes
POLL_S = 0.005
AFTER_CELL_S = 0.05  # for a thread to become idle; the next cell may be waiting
PARKED_MAX_S = 600

PARKING = Patch("The condition for which a library's idle thread waits, during a save",
                "Keeps the thread from changing its objects while they are saved.")


class Disturbed(Exception):
    """A service has run during the encoding, which must be repeated."""


@dataclass
class Service:
    thread: threading.Thread
    condition: Any = None  # None if the thread sleeps
    waiter: object = None  # its entry among the condition's waiters
    gate: LineGate | None = None  # that holds a sleeping thread
    is_saved: bool = False  # by the encoding in progress

    def is_still(self) -> bool:
        """Returns whether the thread has not run since it was found idle."""
        if self.condition is not None:
            return self.waiter in self.condition._waiters
        return self.gate is not None and self.gate.is_closed()


_of_savepoint: list[Service] | None = None  # those that the savepoint in progress has parked
_savepoint_parking = contextlib.ExitStack()  # releases them
_pinned: set[int | None] = set()  # identifiers of threads
_held: dict[int, Service] = {}  # by id() of the thread
_has_outlasted: weakref.WeakSet[threading.Thread] = weakref.WeakSet()  # not waited for until it is seen idle


# ---- finding services ----


def _owner(thread: threading.Thread) -> object:
    target = vars(thread).get("_target")
    return target.__self__ if type(target) is types.MethodType else thread


def _function(thread: threading.Thread) -> types.FunctionType | None:
    """Returns the function that the thread runs for an object. A module must start its own threads."""
    function = lookup(type(thread), "run")
    if function is threading.Thread.run:
        function = vars(thread).get("_target")
        if type(function) is types.MethodType:
            function = function.__func__
        elif not vars(thread).get("_args") and not getattr(function, "__closure__", None):
            return None
    return function if type(function) is types.FunctionType else None


def _is_vouched_for(thread: threading.Thread, function: types.FunctionType) -> bool:
    methods = built_in.inherited(built_in.service_methods, type(_owner(thread)))
    return methods is not None and function.__name__ in methods()


def _may_be_service(thread: threading.Thread) -> bool:
    function = _function(thread) if thread.daemon else None
    if function is None:
        return False
    module = str(function.__globals__.get("__name__"))
    package = module.partition(".")[0]
    if is_own_module(module) or package in KERNEL_PACKAGES or package in sys.stdlib_module_names:
        return False
    return _is_vouched_for(thread, function) or service_loops.find(function.__code__) is not None


def _find_idle(thread: threading.Thread) -> Service | None:
    """Returns the thread as a service if it waits between two pieces of work."""
    function = _function(thread)
    innermost = _state.current_frames().get(thread.ident or 0)
    if function is None or innermost is None:
        return None
    for frame, _ in traceback.walk_stack(innermost):
        if frame.f_code is _wake_later.__code__ and frame.f_back is not None:  # it is parked
            innermost = frame.f_back
    for frame, line in traceback.walk_stack(innermost):  # noqa: B007 - both are used below
        if (frame.f_globals.get("__name__"), frame.f_code.co_name) not in WAITING_FUNCTIONS:
            break
    if frame.f_globals is function.__globals__ and _is_vouched_for(thread, function):
        return _as_waiting(thread, innermost)
    loop = service_loops.find(function.__code__)
    if loop is None or frame.f_code is not function.__code__:
        return None
    if line not in loop.waits or not loop.has_first_values(frame):
        return None
    if frame is not innermost:
        return _as_waiting(thread, innermost)
    if service_loops.resolve(loop.waits[line].func, frame) is not time.sleep:
        return None
    return Service(thread)


def _as_waiting(thread: threading.Thread, innermost: types.FrameType) -> Service | None:
    if innermost.f_code is not threading.Condition.wait.__code__:
        return None
    variables = frame_reader.read_variables(innermost)
    if "saved_state" not in variables:  # it has not released the lock yet
        return None
    service = Service(thread, variables["self"], variables["waiter"])
    return service if service.is_still() else None


def _waits_out_of_reach(thread: threading.Thread) -> bool:
    """Returns whether the thread waits for its next piece of work in a call in which it cannot be parked."""
    function = _function(thread)
    innermost = _state.current_frames().get(thread.ident or 0)
    if function is None or innermost is None:
        return False
    loop = service_loops.find(function.__code__)
    callee = None
    for frame, line in traceback.walk_stack(innermost):
        if frame.f_code is function.__code__ and loop is not None and line in loop.waits:
            if callee is not None:
                return frame_module(callee).startswith("multiprocessing.")
            called = service_loops.resolve(loop.waits[line].func, frame)
            return type(called) is types.MethodDescriptorType and called.__objclass__ is queue.SimpleQueue
        callee = frame
    return False


def is_idle_service(value: Any) -> bool:
    """Returns whether an object is a thread that a save could park now."""
    return is_a(value, threading.Thread) and _may_be_service(value) and _find_idle(value) is not None


# ---- holding them ----


def _park(condition: Any, stack: contextlib.ExitStack) -> None:
    if isinstance(vars(condition).get(WAKE), functools.partial):  # it is parked already
        return
    is_over = threading.Event()
    wake = getattr(condition, WAKE)
    stack.callback(is_over.set)
    if WAKE in vars(condition):
        stack.callback(setattr, condition, WAKE, wake)
    else:
        stack.callback(delattr, condition, WAKE)
    PARKING.replace(condition, WAKE, functools.partial(_wake_later, wake, is_over))


def _wake_later(wake: Any, is_over: threading.Event, state: object) -> None:
    """Delays the end of a wait that has timed out, or whose thread is pinned. It runs in that thread."""
    service = None
    if threading.current_thread().daemon:
        service = _as_waiting(threading.current_thread(), sys._getframe(1))
    deadline = time.monotonic() + PARKED_MAX_S
    while time.monotonic() < deadline:
        is_notified = service is None or not service.is_still()
        if is_notified and threading.get_ident() not in _pinned:
            break
        if is_over.wait(POLL_S):
            break
    wake(state)


def _try_to_park(thread: threading.Thread, stack: contextlib.ExitStack) -> Service | None:
    """Parks the thread until `stack` closes. Returns None if it is at work, or has woken meanwhile."""
    service = _find_idle(thread)
    function = _function(thread)
    if service is None or function is None:
        return None
    if service.condition is not None:
        _park(service.condition, stack)
        again = _find_idle(thread)
        return again if again and again.condition is service.condition else None
    with contextlib.ExitStack() as attempt:
        service.gate = LineGate(thread.ident or 0, function.__code__, PARKED_MAX_S)
        attempt.callback(service.gate.open)
        again = _find_idle(thread) if service.gate.close() else None
        if again is None or again.condition is not None:
            return None
        stack.push(attempt.pop_all())
    return service


def _park_all(threads: list[threading.Thread], limit_s: float, stack: contextlib.ExitStack) -> list[Service]:
    """Parks the services among the threads. Waits for all that are at work together, up to the save's limit."""
    services = []
    busy = list(filter(_may_be_service, threads))

    def park_idle() -> bool:
        for thread in list(busy):
            if service := _try_to_park(thread, stack):
                _has_outlasted.discard(thread)
                services.append(service)
                busy.remove(thread)
            elif thread in _has_outlasted or not thread.is_alive() or _waits_out_of_reach(thread):
                busy.remove(thread)
        return not busy

    if not waiting.poll(park_idle, limit_s) and limit_s != AFTER_CELL_S:
        _has_outlasted.update(busy)
    return services


@contextlib.contextmanager
def parked() -> Iterator[None]:
    """Surrounds a savepoint, from before it notes the state of the files."""
    global _of_savepoint
    with waiting.budget(), _savepoint_parking as stack:
        stack.callback(_pinned.clear)
        _of_savepoint = _park_all(threading.enumerate(), timers.busy_thread_s, stack)
        try:
            yield
        finally:
            _of_savepoint = None


def _park_for_encoding(stack: contextlib.ExitStack) -> list[Service]:
    _pinned.clear()
    if _of_savepoint is None:
        stack.callback(_pinned.clear)
        limit_s = timers.busy_thread_s if findings.are_wanted() else AFTER_CELL_S
        return _park_all(threading.enumerate(), limit_s, stack)
    sleeping = [service for service in _of_savepoint if service.gate and service.is_still()]
    wakeable = [service.thread for service in _of_savepoint if service.gate is None]  # as by a flush
    _of_savepoint[:] = sleeping + _park_all(wakeable, timers.flush_s, _savepoint_parking)
    return [replace(service) for service in _of_savepoint]  # each encoding notes again which are saved


@contextlib.contextmanager
def held() -> Iterator[None]:
    """Surrounds an encoding in which services are saved."""
    with contextlib.ExitStack() as stack:
        services = _park_for_encoding(stack)
        _held.update((id(service.thread), service) for service in services)
        try:
            yield
        finally:
            _held.clear()


def require_undisturbed() -> None:
    """Pins the saved services once all variables are encoded. Raises Disturbed if one of them has run."""
    saved = [service for service in _held.values() if service.is_saved]
    _pinned.update(service.thread.ident for service in saved)  # first, or one could wake after its check
    if not all(service.is_still() for service in saved):
        _pinned.clear()
        raise Disturbed


# ---- saving ----


def returns_with_owner(thread: threading.Thread) -> bool:
    """Returns whether the thread is saved along with the object that it works for."""
    service = _held.get(id(thread))
    if service is None:
        return False
    if service.condition is not None:
        return True
    return any(value is thread for value in list(instance_dict(_owner(thread)).values()))


def reduce(thread: Any) -> How | None:
    """Returns how to save an object, if it is a service or a restored one that has not started yet."""
    if service := _held.get(id(thread)):
        service.is_saved = True
    elif not restored_threads.is_pending(thread):
        return None
    vars(thread).setdefault(restored_threads.IDENTITY, os.urandom(8).hex())
    attributes = substitutes.thread_attributes(thread)
    attributes.update((name, vars(thread).get(name)) for name in ("_target", "_args", "_kwargs"))
    arguments = type(thread), thread.name
    return AS_REDUCE, (restored_threads.new_thread, arguments, attributes, None, None, restored_threads.fill)


def condition(layout: by_attributes.Layout, v: Any) -> How:
    """Saves a condition with the services that wait for it, because nothing else may refer to them."""
    services = [service for service in _held.values() if service.condition is v]
    if not services:
        return AS_FIELDS, *layout.fields(v)
    for service in services:
        service.is_saved = True
    waiters = [service.waiter for service in services]
    attributes = dict(vars(v))
    wake = attributes.pop(WAKE).args[0]
    if wake.__self__ is not v:  # that of a recursive lock
        attributes[WAKE] = wake
    attributes["_waiters"] = collections.deque(waiter for waiter in list(v._waiters) if waiter not in waiters)
    attributes["_reitos_threads"] = [service.thread for service in services]
    return AS_REDUCE, (restored_threads.new_condition, (), attributes)
