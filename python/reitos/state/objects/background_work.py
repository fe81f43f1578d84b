"""Saves the objects through which the notebook waits for other threads: futures, pools and queues.

No thread outlives its process, so unfinished work returns as failed, with a notice, and nothing waits for it.
A running cell that would wait for such a thread again, or read a failed result, cannot continue. That is
reported to findings.py. For the main thread only.
"""

from __future__ import annotations

import concurrent.futures
import copyreg
import functools
import queue
import sys
import threading
import types
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from reitos import _state
from reitos.analysis.names import ATTRIBUTE_LOADS, instructions
from reitos.state.common.reflection import is_a
from reitos.state.common.saved_as import AS_FIELDS, AS_REDUCE, How, make
from reitos.state.common.user_code import frame_module, is_own_module
from reitos.state.frames import frame_reader
from reitos.state.objects import by_attributes, findings, gaps, parts, placeholders, round_trip, service_threads
from reitos.state.objects.attributes import snapshot
from reitos.state.objects.findings import Gap, Kind
from reitos.state.objects.reachable import Reachable

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers

SHARED = queue.Queue, threading.Semaphore, threading.Event
FILLING = {"put", "put_nowait"}
EMPTYING = {"get", "get_nowait"}
VISITS_MAX = 50_000  # objects, from all threads together
FAILED = "unfinished work of a background thread returns as failed"
NEW = vars(copyreg)["__newobj__"]


class LostWorkError(RuntimeError):
    """The outcome of a task that was unfinished when the state was saved."""


def _lost_work() -> LostWorkError:
    return LostWorkError("the thread for this work ended with the kernel's earlier process; start it again")


# ---- what threads use ----


def _frames_from(frame: types.FrameType | None) -> Iterator[types.FrameType]:
    """From the innermost to the function that the thread was started for."""
    while frame is not None:
        if frame.f_globals.get("__name__") == "threading" and frame.f_code.co_name == "run":
            return
        yield frame
        frame = frame.f_back


def _frames_of_other_threads() -> dict[int, types.FrameType]:
    """A variable with its own frame would be a cycle, which keeps the variables of all callers alive."""
    running: dict[int, types.FrameType] = _state.current_frames()
    del running[threading.get_ident()]
    return running


def _find_receivers(frame: types.FrameType, methods: set[str]) -> set[int]:
    """Returns the id() of the objects on which the frame's code calls these, as in `self.queue.put(item)`."""
    variables = frame.f_globals | frame_reader.read_variables(frame)
    found, value = set(), None
    for operation, argument in instructions(frame.f_code):
        if operation not in ATTRIBUTE_LOADS:
            value = variables.get(str(argument))
        elif argument in methods:
            found.add(id(value))
        else:
            value = snapshot(value).get(str(argument))
    return found


class Threads:
    """What the other threads can reach now. The kernel's own do not count, nor those that start again."""

    def __init__(self, namespace: dict[str, Any]) -> None:
        self._reachable = Reachable(namespace, VISITS_MAX)
        self._users: set[str] = set()  # the names of those that run the user's code
        self._producers: set[str] = set()  # those whose code, outside the standard library, only fills queues
        self._filled: set[int] = set()  # by id(): the queues that a thread is seen to fill, and not to empty
        running = _frames_of_other_threads()
        for thread in threading.enumerate():
            if service_threads.returns_with_owner(thread):
                continue
            if thread.ident in running:
                self._add(thread, list(_frames_from(running[thread.ident])))
        self._reachable.search()

    def _add(self, thread: threading.Thread, frames: list[types.FrameType]) -> None:
        modules = [frame_module(frame) for frame in frames]
        outermost = [module for module in modules if module != "threading"][-1:]
        if any(map(is_own_module, modules)):
            self._users.add(thread.name)
        elif any(module.partition(".")[0] in service_threads.KERNEL_PACKAGES
                 for module in (*outermost, type(thread).__module__)):
            return
        names: set[str] = set()
        for frame, module in zip(frames, modules, strict=True):
            is_standard = module.partition(".")[0] in sys.stdlib_module_names and not is_own_module(module)
            if not is_standard:
                names.update(frame.f_code.co_names)
                if FILLING.intersection(frame.f_code.co_names):
                    self._filled |= _find_receivers(frame, FILLING) - _find_receivers(frame, EMPTYING)
            self._reachable.add_code(frame.f_code, frame.f_globals, thread.name)
            for value in frame_reader.read_variables(frame).values():
                self._reachable.add(value, thread.name)
        may_be_writer = thread.name in self._users and names & EMPTYING  # its put() may be that of a database
        if names & FILLING and not may_be_writer:
            self._producers.add(thread.name)

    def using(self, v: object) -> str | None:
        """Returns the name of a thread that can reach `v`."""
        return self._reachable.labels.get(id(v))

    def may_use(self, v: object) -> bool:
        return self.using(v) is not None or not self._reachable.is_complete

    def runs_users_code(self, name: str) -> bool:
        return name in self._users

    def find_kind(self, v: object, name: str) -> Kind:
        """Returns the kind of a queue that this thread serves. A library's consumer is taken for a sender."""
        if id(v) in self._filled or name in self._producers:
            return Kind.FEEDER
        return Kind.RESULTS if name in self._users else Kind.RENEWABLE


# ---- saving ----


def _as_failed(save: Handlers, v: object, attributes: dict[str, Any]) -> How:
    return AS_REDUCE, (without_work, (type(v), save.variable), attributes)


def _report_unfinished(save: Handlers, v: object, readers: tuple[str, ...]) -> None:
    findings.report_gap(str(save.variable), Gap((v,), "a task that is still running", only_through=readers))


def future(save: Handlers, v: Any) -> How:
    """Its waiters and callbacks belong to this process."""
    with v._condition:
        attributes = {**vars(v), "_condition": threading.Condition(), "_waiters": [], "_done_callbacks": []}
        is_running, is_done, callbacks = v.running(), v.done(), list(v._done_callbacks)
    if is_done:
        if attributes["_state"] == concurrent.futures._base.CANCELLED:  # wait() needs a worker to confirm it
            attributes["_state"] = concurrent.futures._base.CANCELLED_AND_NOTIFIED
        return AS_REDUCE, (NEW, (type(v),), attributes)
    if not is_running and not save.threads.may_use(v):  # the notebook sets its result itself
        return AS_REDUCE, (NEW, (type(v),), {**attributes, "_done_callbacks": callbacks})
    _report_unfinished(save, v, ("result",))
    failed = {"_state": concurrent.futures._base.FINISHED, "_result": None, "_exception": _lost_work()}
    return _as_failed(save, v, attributes | failed)


def pool_result(save: Handlers, v: Any) -> How:
    """Of multiprocessing's apply_async() and map_async(). It no longer needs its pool."""
    is_ready, event = v.ready(), threading.Event()
    event.set()
    attributes: dict[str, Any] = {**vars(v), "_event": event, "_pool": None, "_cache": {}, "_callback": None,
                                  "_error_callback": None}
    if is_ready:
        return AS_REDUCE, (NEW, (type(v),), attributes)
    _report_unfinished(save, v, ("get",))
    return _as_failed(save, v, {**attributes, "_success": False, "_value": _lost_work()})


def executor(save: Handlers, v: Any) -> How:
    """Its threads start when they are needed. Its count of idle ones can be too low, and so is not kept."""
    running = _frames_of_other_threads()
    workers = [thread for thread in list(v._threads) if thread.is_alive()]  # a finished one's ident is reused
    frames = [running[thread.ident] for thread in workers if thread.ident in running]
    attributes = {**vars(v), "_threads": set(), "_idle_semaphore": threading.Semaphore(0),
                  "_work_queue": queue.SimpleQueue()}
    has_tasks = any(task is not None for task in parts.waiting(v._work_queue))  # None wakes a worker to exit
    if has_tasks or not all(map(parts.waits_for_work, frames)):
        return _as_failed(save, v, attributes)
    return AS_REDUCE, (NEW, (type(v),), attributes)


def _report_shared(save: Handlers, v: object) -> How | None:
    """Reports an object that a thread uses. Returns the gap that stands for it, if it is a producer's queue.

    That queue is useless without its thread. A fresh producer would also not notice that it has other items.
    """
    if not findings.are_wanted() or (is_a(v, threading.Event) and vars(v)["_flag"]):
        return None
    if (thread := save.threads.using(v)) is None:
        return None
    why = f"{type(v).__name__} that the thread {thread} serves"
    gap = Gap((v,), why, is_certain=save.threads.runs_users_code(thread), kind=Kind.RENEWABLE)
    if is_a(v, threading.Event):  # most only tell their thread to stop
        gap.only_through = ("wait",)
    elif not is_a(v, threading.Semaphore):
        gap.kind = save.threads.find_kind(v, thread)
    findings.report_gap(str(save.variable), gap)
    if gap.kind is Kind.FEEDER and placeholders.keeps_gaps:
        return AS_REDUCE, (gaps.gap, (str(save.variable), why, gaps.name_class(v)))
    return None


def simple_queue(save: Handlers, v: Any) -> How:
    return _report_shared(save, v) or make("simple_queue", (), parts.waiting(v))


def shared(save: Handlers, layout: by_attributes.Layout, v: Any) -> How:
    """For one of SHARED. A queue keeps its waiting items, and gives up those that a thread has taken."""
    if how := _report_shared(save, v):
        return how
    if not is_a(v, queue.Queue) or not v.unfinished_tasks or save.threads.using(v) is None:
        return AS_FIELDS, *layout.fields(v)
    attributes = {**vars(v), "join": functools.partial(join_restored, v)}
    if type(v) in (queue.Queue, queue.LifoQueue, queue.PriorityQueue):  # a subclass's _qsize() is its own code
        attributes["unfinished_tasks"] = min(v.unfinished_tasks, len(v.queue))
    return _as_failed(save, v, attributes)


# ---- called by images ----


def without_work(cls: type, variable: str) -> object:
    return round_trip.with_loss(object.__new__(cls), variable, FAILED)


def join_restored(restored: queue.Queue[Any]) -> None:
    """Replaces join() of a queue whose thread is gone. It waits only if another thread has taken over."""
    if restored.unfinished_tasks and not Threads(vars(sys.modules["__main__"])).may_use(restored):
        raise _lost_work()
    type(restored).join(restored)
