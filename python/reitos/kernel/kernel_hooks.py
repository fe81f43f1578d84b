"""Installs our callbacks in IPython, and wraps the request handlers of ipykernel that concern saved state."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import random
import time
from collections.abc import Callable, Iterator
from typing import Any

from reitos.autosave.service import Autosaver
from reitos.kernel import pause_request
from reitos.kernel.cell_events import EVENTS, CellEvents
from reitos.kernel.final_save import FinalSave
from reitos.kernel.first_request import FirstRequest
from reitos.state.common.event_loop import runs_on
from reitos.state.common.timers import timers
from reitos.state.daemon import sender
from reitos.state.daemon.link import Link
from reitos.state.daemon.save_queue import CAPACITY_WAIT_S, SaveQueue
from reitos.state.idling.idle import Idle
from reitos.state.restoring.recovery import Recovery
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import DEFER_POLL_S, Saver

Handler = Callable[..., Any]

COMM_REQUESTS = "comm_open", "comm_msg", "comm_close"  # they run code of the notebook
READING_REQUESTS = "complete_request", "inspect_request", "debug_request", *COMM_REQUESTS
FEATURE = "reitos state"  # in kernel_info: tells the shim that a restart restores


async def _call(handler: Handler, args: tuple[Any, ...]) -> Any:
    result = handler(*args)
    return await result if inspect.isawaitable(result) else result


class KernelHooks:
    def __init__(self, app: Any, shell: Any, loop: asyncio.AbstractEventLoop, link: Link, queue: SaveQueue,
                 changes: Changes, cells: CellTracker, saver: Saver, recovery: Recovery, idle: Idle,
                 autosave: Autosaver, final_save: FinalSave, events: CellEvents,
                 first_request: FirstRequest) -> None:
        self._app, self._shell, self._loop = app, shell, loop
        self._link, self._queue, self._changes = link, queue, changes
        self._cells, self._saver = cells, saver
        self._recovery, self._idle, self._autosave = recovery, idle, autosave
        self._final_save, self._events, self._first_request = final_save, events, first_request

    def install(self) -> None:
        kernel = self._app.kernel
        self._register_callbacks()
        shell, control = kernel.shell_handlers, getattr(kernel, "control_handlers", {})
        self._wrap([shell], ["execute_request"], self._keeping_callbacks)
        self._wrap([shell], ["execute_request"], self._preparing)
        shell["reitos_dismiss_request"] = self._events.on_dismiss_request
        pauses = pause_request.PauseRequests(self._app, self._cells, self._saver, self._autosave)
        control[pause_request.REQUEST] = pauses.on_request
        self._wrap([shell], COMM_REQUESTS, self._outside_cells)
        self._wrap([shell, control], ["shutdown_request"], self._after_flush)
        if self._changes.late is not None or self._recovery.deferred:
            self._wrap([shell, control], READING_REQUESTS, self._after_loading)
            self._loop.call_later(timers.check_delay_s, self._recovery.load_slice)
        self._autosave.install()
        self._final_save.install()
        os.register_at_fork(after_in_child=self._detach_child)
        self._advertise_feature(type(kernel))

    @staticmethod
    def _wrap(tables: list[dict[str, Handler]], requests: Any, wrapper: Callable[[Handler], Handler]) -> None:
        for table in tables:
            table.update({request: wrapper(table[request]) for request in requests if request in table})

    def _callbacks(self) -> Iterator[tuple[str, Handler]]:
        for event in EVENTS:
            yield event, getattr(self._events, "on_" + event)
        yield "pre_execute", self._idle.on_pre_execute
        yield "post_execute", self._idle.on_post_execute

    def _register_callbacks(self) -> bool:
        """Returns whether any were missing."""
        events = self._shell.events
        missing = [(event, f) for event, f in self._callbacks() if f not in events.callbacks[event]]
        for event, callback in missing:
            events.register(event, callback)
        return bool(missing)

    def _keeping_callbacks(self, handler: Handler) -> Handler:
        """A cell may clear IPython's callbacks, and ours with them."""
        cells = self._cells

        async def handle(*args: Any) -> Any:
            try:
                return await _call(handler, args)
            finally:
                if runs_on(self._loop) and self._register_callbacks() and cells.busy and not cells.silent:
                    self._events.on_post_run_cell(None)
                    self._saver.due.error = None
        return handle

    def _preparing(self, handler: Handler) -> Handler:
        def handle(stream: Any, identity: Any, request: dict[str, Any]) -> Any:
            if runs_on(self._loop):
                self._first_request.on_request(request)
            self._autosave.on_request(request.get("content") or {}, request.get("metadata") or {})
            return handler(stream, identity, request)
        return handle

    def _outside_cells(self, handler: Handler) -> Handler:
        cells = self._cells

        def handle(*args: Any) -> Any:
            busy = cells.busy  # IPython treats the message as an execution
            self._events.ran_outside_cells()
            try:
                return handler(*args)
            finally:
                cells.busy = busy
        return handle

    def _after_loading(self, handler: Handler) -> Handler:
        def handle(*args: Any) -> Any:
            self._changes.load_all()
            return handler(*args)
        return handle

    def _after_flush(self, handler: Handler) -> Handler:
        """For a shutdown request, which may arrive on the control thread."""
        saver = self._saver

        async def flush(deadline: float) -> None:
            while saver.deferred and self._cells.busy and time.monotonic() < deadline:
                await asyncio.sleep(DEFER_POLL_S)  # the shim has interrupted the cell
            saver.flush_large_saves()
            saver.model_files.flush()

        async def handle(*args: Any) -> Any:
            if (args[-1].get("content") or {}).get("reitos_save"):
                await self._final_save.before_shutdown(args[-1]["content"].get("reitos_timeout_ms"))
            saver.state.stop()
            may_need_flush = saver.coalescer.seq or saver.model_files.is_in_use()
            if saver.state.attempting or saver.deferred or may_need_flush and not self._cells.busy:
                deadline = time.monotonic() + CAPACITY_WAIT_S
                flushed = asyncio.run_coroutine_threadsafe(flush(deadline), self._loop)
                await asyncio.wait([asyncio.wrap_future(flushed)], timeout=CAPACITY_WAIT_S)
            await sender.finished(time.monotonic() + CAPACITY_WAIT_S)
            return await _call(handler, args)
        return handle

    def _detach_child(self) -> None:
        """In a process that the notebook has forked: the channel belongs to its parent."""
        if self._changes.late is not None:
            self._changes.late.forked()
        if self._link.channel is not None:
            self._link.channel.close()
        self._queue.close_files()
        with contextlib.suppress(ValueError):
            for event, callback in self._callbacks():
                self._shell.events.unregister(event, callback)

    def _advertise_feature(self, kernel_class: Any) -> None:
        link, plain = self._link, kernel_class.kernel_info

        def kernel_info(kernel: Any) -> dict[str, Any]:
            before = random.getstate()  # IPython draws its tip of the day
            info = dict(plain.fget(kernel))
            random.setstate(before)
            if link.accepted and not link.refused:
                info["supported_features"] = [*info.get("supported_features", ()), FEATURE]
            return info

        kernel_class.kernel_info = property(kernel_info)
