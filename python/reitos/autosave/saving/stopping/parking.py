"""Brings a loop to a boundary before the cell loses its GPU.

Before the driver pauses the cell, PauseDelay gains the time for a savepoint. Before its memory is offloaded,
Parking lets the loop wait between two iterations (gate/boundaries.h). The normal path of parking:

1. While the cell is in a loop, review() tells the shim how long a boundary is worth waiting for.
2. The shim asks, and poll() starts the search for a boundary.
3. The main thread waits there until the memory is back. A savepoint that becomes due meanwhile reads the
   memory's host copy, so the run can be saved, paused, interrupted and stopped without its GPU.

If no boundary comes in time, which for a small request is 0.1 s, the shim offloads anyway, and the program
waits in its next CUDA call. It can only be interrupted there. Ranks are parked together, after an optimizer
step (resources/ranks.py).
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Iterator

from reitos.autosave.saving.timing.schedule import Schedule
from reitos.resources import gate, ranks
from reitos.state.common.timers import timers
from reitos.state.pytorch import device_memory

REPORT_S = 1
POLL_S = 0.025
BYTES_PER_S = 1 << 30  # assumed for a cell's first save


class Parking:
    """Of one cell. review() and poll() run on the timer's thread, and the others on the main thread."""

    def __init__(self, schedule: Schedule, on_long_wait: Callable[[], None]) -> None:
        self._schedule = schedule
        self._on_long_wait = on_long_wait
        self._report_at = math.inf  # monotonic
        self.is_offered = False
        self.interrupt: KeyboardInterrupt | None = None  # has ended a wait, and is yet to be raised

    def is_possible(self) -> bool:
        """Returns whether the process can be offloaded alone. A verification needs the tracing for itself."""
        return gate.is_offloadable() and not ranks.is_in_group() and not self._schedule.is_held

    def review(self, is_within_reach: bool) -> None:
        if not is_within_reach:
            self.withdraw()
        elif not self.is_offered:
            self.is_offered = True
            gate.set_boundary_wait(timers.parking_reach_s)

    def poll(self) -> bool:
        """Returns whether the shim waits for a boundary."""
        self._schedule.parking = self.is_offered and gate.is_parking_requested()
        return self._schedule.parking

    def withdraw(self) -> None:
        """Lets the shim offload at once, until the next review(). From any thread."""
        if self.is_offered:
            self.is_offered = self._schedule.parking = False
            gate.set_boundary_wait(0)

    @contextlib.contextmanager
    def saving(self) -> Iterator[None]:
        """Delays offloading, which would leave the savepoint waiting in a CUDA call."""
        gate.set_boundary_wait(timers.parking_finish_s)
        try:
            yield
        finally:
            gate.set_boundary_wait(timers.parking_reach_s if self.is_offered else 0)

    @contextlib.contextmanager
    def parked(self) -> Iterator[None]:
        """Surrounds the calls of wait_for(). It takes an interrupt, which the caller must raise."""
        self._report_at = time.monotonic() + REPORT_S
        try:
            with gate.parked():
                yield
        except KeyboardInterrupt as error:
            self.interrupt = error
        finally:
            self._schedule.parking = False

    def wait_for(self, is_due: Callable[[], bool]) -> bool:
        """Returns True once a savepoint is due and needs no lease, or False once the GPU is back."""
        while gate.stay_parked():
            if time.monotonic() >= self._report_at:
                self._report_at = math.inf
                self._on_long_wait()
            if gate.is_offloaded() and is_due():
                return True
        return False

    def raise_interrupt(self) -> None:
        if self.interrupt is not None:
            self.interrupt = None
            raise KeyboardInterrupt


class PauseDelay:
    """Delays the pause of a GPU cell for a savepoint, because a paused cell cannot read its GPU memory.

    The shim enforces the delay that is published here, so a cell that is stuck cannot prolong it. review() and
    poll() run on the timer's thread, and boundary() on the main thread.
    """

    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self.is_requested = False
        self._awaits_savepoint = False  # stays set after a miss, so that the cell delays no further pauses

    def is_worthwhile(self) -> bool:
        size = gate.allocated_bytes()
        return size > 0 and self._schedule.allows_early_save(timers.pause_unsaved_min_s,
                                                             timers.pause_cost_max_s, size / BYTES_PER_S)

    def review(self, is_within_reach: bool) -> None:
        if self._awaits_savepoint:
            return
        if not is_within_reach:
            self.withdraw()
        elif not self.is_requested:
            self.is_requested = True
            gate.set_pause_delay(timers.pause_reach_s)

    def poll(self) -> bool:
        """Returns True once for each pause, when it makes a savepoint due."""
        if self.was_missed():
            self.withdraw()
        elif self.is_requested and not self._awaits_savepoint and gate.pause_is_pending():
            self._awaits_savepoint = self._schedule.early = True
            return True
        return False

    def was_missed(self) -> bool:
        return self._awaits_savepoint and not gate.pause_is_pending()

    @contextlib.contextmanager
    def boundary(self) -> Iterator[None]:
        """Extends the delay. A save that outlasts it is abandoned, or it would block until the GPU is back."""
        if self.is_requested:
            gate.set_pause_delay(timers.pause_finish_s)
        if self.was_missed():
            self.withdraw()
        is_early = self._schedule.early and not self._schedule.urgent
        try:
            with device_memory.abandoning(lambda: is_early and self.was_missed()):
                yield
        finally:
            if self.is_requested:
                gate.set_pause_delay(timers.pause_reach_s)

    def on_save(self, resumable: bool) -> None:
        if resumable and self.is_requested:
            self._awaits_savepoint = False
        self.withdraw()

    def withdraw(self) -> None:
        """From any thread."""
        self.is_requested = self._schedule.early = False
        gate.set_pause_delay(0)
