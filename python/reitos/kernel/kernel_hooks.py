"""Installs our callbacks in IPython, and wraps the request handlers of ipykernel that concern saved state."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import os
import random
import time
from collections.abc import Callable, Sequence
from typing import Any

from reitos.autosave.service import Autosaver
from reitos.kernel import widget_states
from reitos.kernel.cell_events import CellEnd, SaveScheduler
from reitos.kernel.event_guard import EventGuard
from reitos.kernel.final_save import FinalSave
from reitos.patches.patching import Patch
from reitos.state.common import held_interrupts
from reitos.state.common.event_loop import runs_on
from reitos.state.common.timers import timers
from reitos.state.daemon import sender
from reitos.state.daemon.link import Link
from reitos.state.daemon.save_queue import CAPACITY_WAIT_S, SaveQueue
from reitos.state.idling import activity
from reitos.state.restoring.recovery import Recovery
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import DEFER_POLL_S, Saver

Handler = Callable[..., Any]

COMM_REQUESTS = "comm_open", "comm_msg", "comm_close"  # they run code of the notebook
READING_REQUESTS = "complete_request", "inspect_request", "debug_request", widget_states.REQUEST, *COMM_REQUESTS
FEATURE = "reitos state"  # in kernel_info: tells the shim that a restart restores

EVENTS = Patch("IPython's pre_execute, pre_run_cell, post_run_cell and post_execute",
               "Restores what a cell needs before it runs, and saves what it has changed.")
HANDLERS = Patch("ipykernel's handlers of execute, comm, complete, inspect, debug and shutdown requests",
                 "Loads variables before a request reads them, and saves them before a shutdown.")
REQUESTS = Patch("kernel.shell_handlers, kernel.control_handlers",
                 "Adds the requests of the shim and of JupyterLab, such as those to sleep and to pause.")
FORKS = Patch("os.register_at_fork", "Keeps a forked child from saving over its parent's state.")
INFO = Patch("kernel.kernel_info", "Tells the shim that a restart restores the variables.")


async def _call(handler: Handler, args: tuple[Any, ...]) -> Any:
    result = handler(*args)
    return await result if inspect.isawaitable(result) else result


def _wrap(tables: list[dict[str, Handler]], requests: Sequence[str], around: Handler) -> None:
    """Each of `requests` then calls around(its former handler, stream, identity, request)."""
    for table in tables:
        for name in table.keys() & requests:
            HANDLERS.replace(table, name, functools.partial(around, table[name]))


def add_request(kernel: Any, channel: str, name: str, handler: Handler) -> None:
    """`channel` is "shell" or "control"."""
    REQUESTS.replace(getattr(kernel, f"{channel}_handlers", {}), name, handler)


def _both_channels(kernel: Any) -> list[dict[str, Handler]]:
    return [kernel.shell_handlers, getattr(kernel, "control_handlers", {})]


def keep_callbacks(shell: Any, loop: asyncio.AbstractEventLoop, cells: CellTracker, saver: Saver,
                   cell_end: CellEnd, callbacks: list[tuple[str, Handler]]) -> None:
    """Registers (event, callback) pairs, and again after a cell that has cleared IPython's callbacks."""
    def register() -> bool:
        missing = [(event, f) for event, f in callbacks if f not in shell.events.callbacks[event]]
        for event, callback in missing:
            EVENTS.install(shell.events.register, event, callback)
        return bool(missing)

    def unregister() -> None:
        with contextlib.suppress(ValueError):
            for event, callback in callbacks:
                shell.events.unregister(event, callback)

    async def handle(handler: Handler, *args: Any) -> Any:
        try:
            return await _call(handler, args)
        finally:
            if runs_on(loop):
                guard.end_request()
            if runs_on(loop) and register() and cells.busy and not cells.silent:
                cell_end.on_post_run_cell(None)
                saver.due.error = None

    guard = EventGuard(shell)
    register()
    _wrap([shell.kernel.shell_handlers], ["execute_request"], handle)
    FORKS.install(os.register_at_fork, after_in_child=unregister)


def prepare_requests(kernel: Any, loop: asyncio.AbstractEventLoop, observers: Sequence[Handler],
                     autosave: Autosaver) -> None:
    """Shows each execute request of the main shell to `observers`, before it gets its execution count."""
    def handle(handler: Handler, stream: Any, identity: Any, request: dict[str, Any]) -> Any:
        if runs_on(loop):
            for observe in observers:
                observe(request)
        else:
            activity.note_console()
        autosave.on_request(request.get("content") or {}, request.get("metadata") or {})
        return handler(stream, identity, request)

    _wrap([kernel.shell_handlers], ["execute_request"], handle)


def follow_comms(kernel: Any, cells: CellTracker, scheduler: SaveScheduler) -> None:
    def handle(handler: Handler, *args: Any) -> Any:
        busy = cells.busy  # IPython treats the message as an execution
        scheduler.ran_outside_cells()
        try:
            return handler(*args)
        finally:
            cells.busy = busy
            if not busy:
                held_interrupts.take()  # it came after the notebook's code, and is not for the next cell

    _wrap([kernel.shell_handlers], COMM_REQUESTS, handle)


def follow_reading(kernel: Any, cells: CellTracker) -> None:
    """Notes the requests that run code without a cell, as a completion does when it evaluates a property."""
    def handle(handler: Handler, *args: Any) -> Any:
        cells.note_other_code()
        return handler(*args)

    _wrap(_both_channels(kernel), READING_REQUESTS, handle)


def load_before_reading(kernel: Any, loop: asyncio.AbstractEventLoop, changes: Changes,
                        recovery: Recovery) -> None:
    def handle(handler: Handler, *args: Any) -> Any:
        changes.load_all()
        return handler(*args)

    if changes.late is not None or recovery.deferred:
        _wrap(_both_channels(kernel), READING_REQUESTS, handle)
        loop.call_later(timers.check_delay_s, recovery.load_slice)


def flush_before_shutdown(kernel: Any, loop: asyncio.AbstractEventLoop, cells: CellTracker, saver: Saver,
                          final_save: FinalSave) -> None:
    """A shutdown request may arrive on the control thread."""
    async def flush(deadline: float) -> None:
        while saver.deferred and cells.busy and time.monotonic() < deadline:
            await asyncio.sleep(DEFER_POLL_S)  # the shim has interrupted the cell
        saver.flush_large_saves()
        saver.model_files.flush()

    async def handle(handler: Handler, *args: Any) -> Any:
        content = args[-1].get("content") or {}
        if content.get("reitos_save"):
            await final_save.before_shutdown(content.get("reitos_timeout_ms"), content.get("reitos_cause"))
        saver.state.stop()
        may_need_flush = saver.coalescer.seq or saver.model_files.is_in_use()
        if saver.state.attempting or saver.deferred or may_need_flush and not cells.busy:
            deadline = time.monotonic() + CAPACITY_WAIT_S
            flushed = asyncio.run_coroutine_threadsafe(flush(deadline), loop)
            await asyncio.wait([asyncio.wrap_future(flushed)], timeout=CAPACITY_WAIT_S)
        await sender.finished(time.monotonic() + CAPACITY_WAIT_S)
        return await _call(handler, args)

    _wrap(_both_channels(kernel), ["shutdown_request"], handle)


def detach_children(link: Link, queue: SaveQueue, changes: Changes) -> None:
    """In a process that the notebook has forked, the channel belongs to its parent."""
    def detach() -> None:
        if changes.late is not None:
            changes.late.forked()
        if link.channel is not None:
            link.channel.close()
        queue.close_files()

    FORKS.install(os.register_at_fork, after_in_child=detach)


def advertise_feature(kernel: Any, link: Link, replaces_process: bool) -> None:
    """Reports to the shim that the next process is to restore, should this one crash.

    A process that replaces another has saved state even if it cannot reach the daemon. The shim reads
    kernel_info once, so any other that first reaches the daemon later must notify it.
    """
    notify = functools.partial(kernel.session.send, kernel.iopub_socket, "reitos_keeps_state", {})
    link.first_accepted.subscribe(notify)
    plain = type(kernel).kernel_info

    def kernel_info(kernel: Any) -> dict[str, Any]:
        before = random.getstate()  # IPython draws its tip of the day
        info = dict(plain.fget(kernel))
        random.setstate(before)
        if (link.accepted or replaces_process) and not link.refused:
            info["supported_features"] = [*info.get("supported_features", ()), FEATURE]
        return info

    INFO.replace(type(kernel), "kernel_info", property(kernel_info))
