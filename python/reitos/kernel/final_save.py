"""Saves what it can before a kernel ends without its user's request: on SIGTERM, or with its server.

A kernel keeps most of a stop's time for its finished cells and for its server. A script has only its savepoint,
so its loop may run on until just enough time is left to save, unless it is known that no savepoint can follow.
"""

from __future__ import annotations

import asyncio
import math
import os
import select
import signal
import threading
import time
from collections.abc import Awaitable, Callable

from reitos import _state
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.service import Autosaver
from reitos.resources import gate
from reitos.state.common.event import Event
from reitos.state.common.host import Host
from reitos.state.common.notices import Notices
from reitos.state.daemon import sender
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver

# As in src/common/base/process/stop_deadline.*
DEFAULT_S, MAX_S, JOB_NOTICE_MAX_S, KERNELS_SHARE = 30, 86400, 900, 2 / 3
SCRIPTS_SHARE = 0.9  # a script waits for its store and mirror itself
STORE_S = 2  # for a script's last savepoint, after the pause
OLD_SHIM_MS = 5000  # what a shim allows that names no timeout
ITERATION_S = 2.5  # at least, for a loop to reach a point from which it can continue
EXIT_S = 5  # for threads and exit handlers, once all is saved
NOTICE_S = 5  # for the shim of a GPU job to ask its cell to suspend
AWAITED_CAUSES = "out-of-memory", "gpu-reclaimed"  # of stop_cause.h; others need what the process holds
POLL_S = 0.01
PROSPECT_POLL_S = 0.1  # each poll reads the script's stack


def _read_seconds(name: str, maximum: float = math.inf) -> int:
    """0 unless it is valid. The shim reports an invalid value."""
    text = os.environ.get(name, "")
    return int(text) if text.isdecimal() and int(text) <= maximum else 0


async def _wait_until(condition: Callable[[], object], deadline: float) -> None:
    while not condition() and time.monotonic() < deadline:
        await asyncio.sleep(POLL_S)


class StopTerms:
    """What decides how long a stop may take. The host may change it as it learns more, from any thread."""

    def __init__(self, is_script: bool) -> None:
        self.job_end: float = _read_seconds("SLURM_JOB_END_TIME")  # since the epoch; 0 if it is unknown
        self.share = SCRIPTS_SHARE if is_script else KERNELS_SHARE  # of the time that a stop allows
        self.can_save: Callable[[], bool] = lambda: True  # whether a script may still reach a savepoint
        self.refresh: Callable[[], Awaitable[None]] | None = None  # updates `job_end` after SIGTERM
        self.launcher_timeout = math.inf  # from SIGTERM until torchrun kills its ranks
        if is_script and "TORCHELASTIC_RUN_ID" in os.environ:  # see script/common/torchrun_grace.py
            self.launcher_timeout = _read_seconds("TORCH_ELASTIC_SHUTDOWN_TIMEOUT") or DEFAULT_S


class FinalSave:
    """Its coroutines run on the host's other threads, because the main thread may be in a cell."""

    def __init__(self, host: Host, cells: CellTracker, notices: Notices,
                 saver: Saver, autosave: Autosaver, changes: Changes) -> None:
        self._host, self._loop, self._cells, self._changes = host, host.loop, cells, changes
        self._notices, self._saver, self._autosave = notices, saver, autosave
        self._event = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._timeout = _read_seconds("REITOS_STOP_TIMEOUT", MAX_S)
        self.terms = StopTerms(host.is_script)
        self._sigterm_deadline: float | None = None
        self.finished: Event[[]] = Event()  # between cells, on the kernel's loop
        self.cell_stopped: Event[[]] = Event()  # a running cell has had its last chance to save; on any thread
        self.ignores_repeats = host.is_script  # of SIGTERM; see termination.h

    def _seconds_after_sigterm(self) -> float:
        if self._sigterm_deadline is not None:
            return max(1, self._sigterm_deadline - time.monotonic())
        job_left = self.terms.job_end - time.time()
        seconds: float = self._timeout or DEFAULT_S
        if 0 < job_left <= JOB_NOTICE_MAX_S:
            seconds = min(max(job_left, DEFAULT_S), self._timeout or math.inf)
        return min(seconds, self.terms.launcher_timeout) * self.terms.share

    def _spare_seconds(self, deadline: float) -> float:
        """How long a cell may run on: half of what the stop allows beyond the default."""
        return max(0, deadline - time.monotonic() - DEFAULT_S * self.terms.share) / 2

    def install(self) -> None:
        timer = self._host.timer
        timer.schedule(lambda: timer.add_reader(self._event, self._on_sigterm))
        self.catch_sigterm()

    def catch_sigterm(self) -> None:
        """Repeat it before each cell: a library that removes its own handler removes this one too."""
        try:
            _state.catch_termination(self._event, math.ceil(self._seconds_after_sigterm()),
                                     self.ignores_repeats)
        except OSError as error:
            self._notices.log(f"SIGTERM will not take a savepoint: {error}")

    def request(self) -> None:
        """Acts as if another process had sent SIGTERM."""
        os.eventfd_write(self._event, 1)

    def is_requested(self) -> bool:
        """Returns whether SIGTERM has arrived, even if no thread has acted on it yet."""
        poll = select.poll()
        poll.register(self._event, select.POLLIN)
        return bool(poll.poll(0))

    def _on_sigterm(self) -> None:
        self._host.timer.remove_reader(self._event)
        self._host.timer.call_soon(self._terminate)

    async def _terminate(self) -> None:
        started = time.monotonic()
        if self.terms.refresh:  # a preemption has shortened the job
            await self.terms.refresh()
        deadline = self._sigterm_deadline = started + self._seconds_after_sigterm()
        self.catch_sigterm()
        try:
            await self._await_suspension(deadline - ITERATION_S)
            await self._take_savepoint(deadline, self._host.exit_process)
            if not self._cells.busy:
                await self._save_finished_cells(deadline)
            await sender.finished(deadline)
        finally:
            self._host.exit_process()

    async def _await_suspension(self, deadline: float) -> None:
        """Slurm signals all processes of a preempted job. A suspended cell continues in another one."""
        cell, cells = self._autosave.running, self._cells
        if cell is not None and cell.execution.in_gpu_job:
            await _wait_until(lambda: cell.schedule.requested or not cells.busy,
                              min(time.monotonic() + NOTICE_S, deadline))
            await _wait_until(lambda: not (cell.schedule.requested and cells.busy), deadline)

    async def before_shutdown(self, timeout_ms: int | None, cause: str | None) -> None:
        """A cell that cannot take a savepoint is interrupted, and saved as far as it got."""
        cells, deadline = self._cells, time.monotonic() + (timeout_ms or OLD_SHIM_MS) / 1000
        await self._take_savepoint(deadline, lambda: os._exit(0), cause not in AWAITED_CAUSES)
        if cells.busy:
            self._autosave.savepoints.interrupted_by_stop = True
            os.killpg(0, signal.SIGINT)
            await self._await_cell(EXIT_S + self._spare_seconds(deadline), deadline)
        if cells.busy and not self._saver.deferred:  # it ignores the interrupt, and no other cell is at stake
            await sender.finished(deadline)
            os._exit(0)
        await self._save_finished_cells(deadline)
        await sender.finished(deadline)
        timer = threading.Timer(EXIT_S, os._exit, (0,))
        timer.daemon = True
        timer.start()

    async def _await_cell(self, patience: float, deadline: float) -> None:
        """Waits for `patience` seconds, and for as long as a save is being captured."""
        until = time.monotonic() + patience
        while self._cells.busy and time.monotonic() < deadline:
            if self._changes.encoding:
                until = max(until, time.monotonic() + ITERATION_S)  # to send it
            if time.monotonic() >= until:
                return
            await asyncio.sleep(POLL_S)

    async def _await_iteration(self, cell: RunningCell, patience: float, deadline: float) -> None:
        """Waits while a script may reach a savepoint in time. Outside a loop it has `patience` seconds."""
        now = started = time.monotonic()
        last_start = max(deadline - STORE_S - cell.schedule.last_cost, (started + deadline) / 2)
        until = started + ITERATION_S
        while self._cells.busy and now < min(until, last_start):
            await asyncio.sleep(PROSPECT_POLL_S)
            now = time.monotonic()
            if not self.terms.can_save():
                continue
            if now + ITERATION_S < started + patience or cell.is_in_loop():
                until = now + ITERATION_S  # which also bridges the gap between two loops

    async def _take_savepoint(self, deadline: float, exit_process: Callable[[], None],
                              may_step_on: bool = True) -> None:
        """Returns only if there is none. The process exits at the savepoint, or a few steps later, so that no
        `finally` block removes what the cell needs. The daemon finishes the saves that it was sent."""
        def exit_when_sent() -> None:
            sender.wait(deadline)
            self.cell_stopped.emit()
            exit_process()

        sender.write_deferred()  # the store's process may be killed before another savepoint is complete
        self._autosave.savepoints.files.stopping = self._saver.streaming.is_final = True
        if may_step_on and (running := self._autosave.running):
            running.further_steps.allow(deadline)
        cell = self._autosave.request_final_save(exit_when_sent)
        if cell is not None and cell.is_in_loop():  # if it is paused, its neighbour may be stopping too
            await _wait_until(lambda: not (self._cells.busy and gate.released() and gate.allocated_bytes()),
                              (time.monotonic() + deadline) / 2)
        patience = self._spare_seconds(deadline)
        if cell is not None:
            patience += min(ITERATION_S, (deadline - time.monotonic()) / 2)
        if cell is not None and self._host.is_script:
            await self._await_iteration(cell, patience, deadline)
        else:
            await self._await_cell(patience, deadline)
        await _wait_until(lambda: not (cell and cell.saving), deadline)
        self.cell_stopped.emit()

    async def _save_finished_cells(self, deadline: float) -> None:
        self._saver.state.stop()
        await _wait_until(lambda: not self._changes.encoding, deadline)  # waking the loop would abandon a save

        async def save() -> None:
            if self._saver.due is not None:
                self._saver.context.copy().run(self._saver.save_due)
            self._saver.flush_large_saves()
            self._saver.stranded.before_exit()
            self._saver.model_files.flush()
            self.finished.emit()

        saved = asyncio.run_coroutine_threadsafe(save(), self._loop)
        await _wait_until(saved.done, deadline)
