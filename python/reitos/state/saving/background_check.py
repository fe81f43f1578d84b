"""Compares all variables with the saved state while the kernel is idle.

A save after a cell covers only the variables that the cell mentions. What threads, callbacks and C code have
changed elsewhere becomes a version of its own here.
"""

from __future__ import annotations

import asyncio
import os
import time
from typing import Any

from reitos.resources import gate
from reitos.state.common.event_loop import wakeup_fd
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.notices import Notices
from reitos.state.common.record import Background
from reitos.state.common.timers import timers
from reitos.state.daemon.channel import memory_file
from reitos.state.daemon.link import Link
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.daemon.streaming import StreamError
from reitos.state.pytorch import device_barrier, device_memory
from reitos.state.pytorch.device_barrier import Outcome
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver

BACKOFF = 4
LEFT_FOR_IDLE = "that is left for when the kernel is idle"  # stored, so it cannot change; see enc_obj.c
REST_FACTOR = 10  # repeated checks of a slow state take at most a tenth of the time


class BackgroundCheck:
    """Runs on the kernel's loop. A new request interrupts it."""

    def __init__(self, loop: asyncio.AbstractEventLoop, link: Link, queue: SaveQueue, changes: Changes,
                 cells: CellTracker, notices: Notices, saver: Saver) -> None:
        self._loop, self._link, self._queue = loop, link, queue
        self._changes, self._cells, self._notices = changes, cells, notices
        self._saver = saver
        timers.check_delay_s = float(os.environ.pop("REITOS_STATE_LOOK", timers.check_delay_s))
        self._delay = timers.check_delay_s
        self._timer: asyncio.TimerHandle | None = None
        saver.cell_saved.subscribe(self.restart)
        saver.stranded.gpu_returned.subscribe(self.check_now)
        queue.can_retry.subscribe(self.restart)  # the check saves what was lost
        saver.model_files.flush_requested.subscribe(self._save_now)

    def restart(self) -> None:
        """Checks soon, because code has run."""
        self._delay = timers.check_delay_s
        self._schedule()

    def check_now(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._check()

    def check_and_pause(self) -> None:
        """For a kernel in which nothing runs. If this check completes, the next follows restart()."""
        if self._timer is not None:
            self._timer.cancel()
            self._delay = timers.check_delay_s
            self._check()
            if self._timer is not None and self._delay != timers.check_delay_s:
                self._timer.cancel()

    def _save_now(self) -> None:
        """For a kernel that is stopping. Requests do not interrupt it."""
        saver = self._saver
        if saver.last is not None and not (saver.off or self._cells.busy):
            with shielded():
                saver.context.copy().run(self.compare, False, Background(saver.last, set()))

    def before_long_cell(self) -> None:
        """Saves what has been left for an idle kernel: coalesced cells, and objects with slow reducers."""
        saver = self._saver
        has_slow = any(LEFT_FOR_IDLE in str(why) for _, why in self._changes.missing.values())
        if not (saver.deferred or has_slow) or saver.last is None or saver.off or saver.stranded.exists():
            return
        if not self._link.mine() or not self._link.welcomed or gate.comparison_needs_lease():
            return
        with shielded(), device_memory.queueing(False):
            try:
                saver.context.copy().run(self.compare, may_yield=False)
            except BaseException:  # a reducer of the notebook may raise anything
                self._notices.log_error("cannot save the earlier cells before a long one")
                self._changes.forget()

    def _schedule(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(self._delay, self._on_timer)

    def _can_compare(self) -> bool:
        if self._saver.stranded.omitted and self._saver.stranded.exists():
            return False
        idle = not self._cells.busy and self._saver.due is None and not self._queue.waiting
        must_save = bool(self._queue.complaint) or self._saver.model_files.needs_save
        has_baseline = must_save or not self._changes.whole
        return (idle and has_baseline and self._link.welcomed and self._changes.late is None
                and device_memory.lifted_limit is None and not gate.comparison_needs_lease()
                and device_barrier.wait() is Outcome.QUIET)

    def _on_timer(self) -> None:
        if not self._saver.stopping:  # a check would drop the last save's objects that are too slow to repeat
            self._check()

    def _check(self) -> None:
        self._timer = None
        if not self._link.mine() or self._link.refused or self._saver.off or self._saver.last is None:
            return
        if self._can_compare():
            with shielded():
                try:
                    gate.set_save_pending(True)  # a release in mid-comparison would make it queue
                    with device_memory.queueing(False):
                        self._saver.context.run(self.compare)
                    rest = REST_FACTOR * self._changes.costs.total()
                    self._delay = min(max(BACKOFF * self._delay, rest), timers.check_delay_max_s)
                except BlockingIOError:
                    pass  # a request has arrived; the next check starts over
                except (device_memory.GpuReleased, StreamError) as error:
                    self._delay = min(BACKOFF * self._delay, timers.check_delay_max_s)
                    if isinstance(error, StreamError):
                        self._changes.forget()
                        self._queue.record_failure(self._saver.last, str(error), error.code)
                except BaseException:
                    self._notices.log_error("cannot check variables for changes")
                    self._changes.forget()
                finally:
                    gate.set_save_pending(False)
        self._schedule()

    def compare(self, process: bool = False, cell: Any = None, may_yield: bool = True) -> None:
        """Saves what differs from the last state. Raises BlockingIOError if a request arrives.

        process: also save if only the state of the process differs.
        cell: the running cell, if it is the caller; requests then do not interrupt, as without `may_yield`.
        """
        saver = self._saver
        saver.flush_large_saves()
        self._changes.load_all()
        if device_barrier.wait() is Outcome.CAPTURING:
            raise StreamError(device_memory.CAPTURING)
        saver.model_files.before_save()
        saver.stranded.detect_failure(after_capture=False)
        saver.streaming.can_repeat = cell is None and may_yield and not saver.stopping
        image, whole, started = memory_file("state"), self._changes.whole, time.monotonic()
        stop = wakeup_fd(self._loop) if cell is None and may_yield else None
        sent = False
        # A loop with signal handlers wakes up for every signal, so a tick would look like a request.
        may_tick = stop is None or not getattr(self._loop, "_signal_handlers", None)
        try:
            with self._changes.watchdog.watching(may_tick), device_barrier.passed():
                changed = self._changes.look(*saver.captured(), image, stop, process)
            if changed:
                saver.send(cell or Background(saver.last, changed), image, whole, None, started)
                sent = True
        finally:
            if not sent:
                os.close(image)
        was_covered = saver.covered
        if not sent and not was_covered:
            self._queue.send({"op": "covered", "seq": self._queue.seq})
        saver.state.on_all_compared()
        if sent or not was_covered:  # the repeated checks of an idle kernel write nothing
            saver.status_changed.emit()
