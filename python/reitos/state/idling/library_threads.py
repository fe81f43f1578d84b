"""Sorts a kernel's threads for a migration: those with work that it would cut, and idle ones of libraries.

A daemon thread of a library is idle if it waits for an event or a queue, and its queues are empty. Python would
end such a thread at exit too. One that is busy gets a few seconds to finish, once.
"""

from __future__ import annotations

import asyncio
import collections
import queue
import sys
import threading
import time
import types
import weakref
from dataclasses import dataclass, field
from typing import Any

from reitos import _state
from reitos.state.common import departure
from reitos.state.common.reflection import is_a
from reitos.state.common.user_code import frame_module, is_own_module
from reitos.state.frames import frame_reader
from reitos.state.idling.activity import ProcessActivity
from reitos.state.objects import workers
from reitos.state.objects.attributes import instance_dict
from reitos.state.objects.parts import waits_for_work

BUSY_WAIT_S = 8
POLL_S = 0.05
WAITING_MODULES = "threading", "queue", "selectors", "asyncio.base_events"
WAITS = "wait", "get", "run_forever"
PLUMBING = "multiprocessing.queues", "asyncio.base_events"  # a queue's feeder; a loop that has no task or timer

_has_outlasted: weakref.WeakSet[threading.Thread] = weakref.WeakSet()


@dataclass
class Census:
    working: list[str] = field(default_factory=list)  # names of the threads that prevent a migration
    idle: list[str] = field(default_factory=list)
    may_finish: list[threading.Thread] = field(default_factory=list)  # the libraries' among `working`


def _stack(frame: types.FrameType | None) -> list[types.FrameType]:
    """From the innermost frame to the function that the thread was started for."""
    frames = []
    while frame is not None and (frame_module(frame), frame.f_code.co_name) != ("threading", "run"):
        if not frame_module(frame).startswith(("ipykernel.", "reitos.")):
            frames.append(frame)
        frame = frame.f_back
    while frames and frames[-1].f_code.co_name.startswith("_bootstrap"):
        frames.pop()
    return frames


def _has_items(v: Any) -> bool:
    if is_a(v, asyncio.AbstractEventLoop):
        timers = [timer for timer in getattr(v, "_scheduled", ()) if not timer.cancelled()]
        return bool(timers or asyncio.all_tasks(v))
    if type(v) is queue.SimpleQueue:
        return not v.empty()
    if is_a(v, queue.Queue):
        return bool(instance_dict(v).get("queue"))
    return False


def _has_backlog(frame: types.FrameType) -> bool:
    variables = frame_reader.read_variables(frame)
    held = list(variables.values())
    if "self" in variables and frame_module(frame) not in WAITING_MODULES:
        attributes = dict(instance_dict(variables["self"]))
        held += attributes.values()
        if any(type(v) is collections.deque and v for name, v in attributes.items() if "queue" in name):
            return True
    return any(map(_has_items, held))


def _is_idle(frames: list[types.FrameType]) -> bool:
    waiting = []
    for frame in frames:
        if frame_module(frame) not in WAITING_MODULES:
            break
        waiting.append(frame)
    if not waiting or waiting[-1].f_code.co_name not in WAITS:
        return False
    if any(frame_module(frame).startswith("concurrent.futures") for frame in frames):  # it waits for a result
        return False
    return not any(map(_has_backlog, frames))


def _is_librarys(frames: list[types.FrameType]) -> bool:
    """A timer has only frames of the standard library, and may call anything."""
    modules = list(map(frame_module, frames))
    if any(map(is_own_module, modules)):
        return False
    return any(module.partition(".")[0] not in sys.stdlib_module_names for module in modules)


def _is_known(thread: threading.Thread, frames: list[types.FrameType]) -> bool:
    """Returns whether an adapter vouches for the thread's function, or for one of its classes."""
    packages = tuple(f"{module}." for module in departure.thread_modules)
    modules = [*map(frame_module, frames[-1:]), *(cls.__module__ for cls in type(thread).__mro__)]
    return any(f"{module}.".startswith(packages) for module in modules)


def _count(activity: ProcessActivity, restarted: set[threading.Thread | None]) -> Census:
    census, known = Census(), {thread.ident: thread for thread in threading.enumerate()}
    for ident, frame in _state.current_frames().items():
        thread = known.get(ident)
        if thread is threading.main_thread() or ident == threading.get_ident():
            continue
        if activity.is_service(thread, frame) or waits_for_work(frame) or activity.is_idle_script_loop(thread):
            continue
        if thread is None:
            census.working.append(str(ident))
            continue
        frames = _stack(frame)
        is_librarys = _is_librarys(frames)
        if thread in restarted or (is_librarys and _is_known(thread, frames)):
            continue
        if frames and frame_module(frames[-1]) in PLUMBING and _is_idle(frames):
            continue
        if is_librarys and thread.daemon and _is_idle(frames):
            census.idle.append(thread.name)
            continue
        census.working.append(thread.name)
        if is_librarys and thread not in _has_outlasted:
            census.may_finish.append(thread)
    return census


def take_census(activity: ProcessActivity, idle_workers: workers.IdleWorkers) -> Census:
    """An idle thread must be seen twice, because it may take its last item while its queue is examined."""
    deadline, was_quiet = time.monotonic() + BUSY_WAIT_S, False
    while True:
        census = _count(activity, idle_workers.threads)
        if len(census.working) > len(census.may_finish):
            return census
        if not census.working and (was_quiet or not census.idle):
            return census
        if time.monotonic() > deadline:
            _has_outlasted.update(census.may_finish)
            return census
        was_quiet = not census.working
        time.sleep(POLL_S)
