"""Lets saves go on when a cell has ended without its GPU, as after an interrupted pause or a fatal CUDA error.

A save waits briefly for the GPU, and then omits the variables with GPU tensors. A restore takes those from the
last version that has them (unloaded.py). Once the GPU is back, they are saved again.
"""

from __future__ import annotations

import asyncio
import time

from reitos.resources import gate
from reitos.state.common.event import Event
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.pytorch import device_barrier, device_memory
from reitos.state.saving.cell_tracker import CellTracker
from reitos.wording import stored_reasons

PATIENCE_S = 3  # for the GPU, before a save omits its data
DURABLE_S = 30
POLL_S = 0.05
RETRY_MAX_S = 60


def omitted_in(report: dict[str, tuple[str, str | None]]) -> dict[str, str]:
    return {name: why for name, (_, why) in report.items()
            if why and stored_reasons.includes(why, ["object-waits-for-gpu"])}


class StrandedWork:
    """GPU work that no save has seen, on a GPU that is released or has failed. Runs on the kernel's loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, queue: SaveQueue, cells: CellTracker) -> None:
        self._loop, self._queue, self._cells = loop, queue, cells
        self._epoch: int | None = None  # gate.epoch() before the first cell whose GPU work is not captured
        self._deadline: float | None = None
        self._timer: asyncio.TimerHandle | None = None
        self.omitted = False  # the last capture lacks the GPU's data
        # Before that capture. Its argument: an abandoned capture has seen the variables since the last one.
        self.omission_started: Event[[bool]] = Event()
        self.unsaved_before: list[str] = []  # missing even from the last capture with the GPU's data
        self.gpu_failed: Event[[str]] = Event()  # once, with the error
        self.omission_ended: Event[[]] = Event()
        self.gpu_returned: Event[[]] = Event()  # repeated in an idle kernel, until a capture has the data

    def exists(self) -> bool:
        return bool(device_barrier.failure()) or gate.work_is_stranded(self._epoch)

    def is_overdue(self) -> bool:
        """The first call that finds stranded work starts the clock."""
        if not self.exists():
            return False
        if device_barrier.failure():
            return True
        if self._deadline is None:
            self._deadline = time.monotonic() + PATIENCE_S
        return time.monotonic() >= self._deadline

    def before_cell(self, all_captured: bool) -> None:
        if self.omitted:
            self._request_gpu(False)  # the cell queues for itself, and can be interrupted
        elif all_captured:
            self._epoch, self._deadline = gate.epoch(), None

    def must_omit(self) -> bool:
        """Call before the capture that follows a cell. Blocks for what is left of PATIENCE_S."""
        self._wait_for_gpu()
        if not self.exists():
            return False
        self._start_omission(after_capture=False)
        return True

    def detect_failure(self, after_capture: bool) -> bool:
        """Returns whether the GPU has failed since the last call. From then on, all captures omit its data."""
        if after_capture:  # before it, the caller has waited
            device_barrier.wait()
        error = device_barrier.failure()
        if not error or device_memory.destroyed and self.omitted:
            return False
        if not device_memory.destroyed:
            device_memory.destroyed = True
            self.gpu_failed.emit(error)
        self._start_omission(after_capture)
        return True

    def _start_omission(self, after_capture: bool) -> None:
        if not self.omitted:
            self._queue.wait_until_durable(self._queue.seq, DURABLE_S)  # for the last version's number
            self.omission_started.emit(after_capture)
            self.omitted = True

    def on_captured(self, report: dict[str, tuple[str, str | None]]) -> None:
        if self.omitted and (device_memory.destroyed or omitted_in(report)):
            return
        self.unsaved_before = [name for name, (how, _) in report.items() if how == "missing"]
        self.end_omission()

    def end_omission(self) -> None:
        if self.omitted:
            self.omitted = False
            self._request_gpu(False)
            self.omission_ended.emit()

    def watch(self) -> None:
        """After a cell: queues for the GPU in the background, if its data is still to be saved."""
        if self._timer is not None:
            self._timer.cancel()
        if self.omitted and not device_memory.destroyed:
            self._request_gpu(True)
            self._timer = self._loop.call_later(POLL_S, self._poll, POLL_S)

    def before_exit(self) -> None:
        """The other kernels of a stopping server are about to free the GPU."""
        if self.omitted:
            self._deadline = None
            self._wait_for_gpu()
            if not self.exists() and self._queue.wait_until_durable(self._queue.seq, DURABLE_S):
                self.gpu_returned.emit()

    def _poll(self, delay: float) -> None:
        if self.omitted and not self.exists() and not self._cells.busy:
            self.gpu_returned.emit()
            delay = min(2 * delay, RETRY_MAX_S)
        if self.omitted:
            self._timer = self._loop.call_later(delay, self._poll, delay)

    def _wait_for_gpu(self) -> None:
        if not self.exists() or device_barrier.failure():
            return
        self._request_gpu(True)
        while self.exists() and not self.is_overdue():
            time.sleep(POLL_S)
        gate.request_restore(False)

    @staticmethod
    def _request_gpu(requested: bool) -> None:
        gate.set_save_pending(requested)  # or it could be released again before the save
        gate.request_restore(requested)
