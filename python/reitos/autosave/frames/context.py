"""What the parts of a running cell share, so that none of them needs the cell itself.

RunningCell (saving/running_cell.py) makes the parts and calls them. A part gets the CellContext, and each other
part that it uses as an argument of its own. It reaches the cell only through a callback. So the parts form no
cycle, which scripts/lint/layers.py checks.
"""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from reitos import _state
from reitos.autosave.frames import call_stack, watcher
from reitos.autosave.frames.cell_code import CellCode
from reitos.state.common.host import Host
from reitos.state.common.notices import Notices

if TYPE_CHECKING:
    from reitos.autosave.saving.stopping.pause import Pause
    from reitos.autosave.saving.timeline.execution import Execution
    from reitos.autosave.saving.timing.schedule import Schedule


class Activity:
    """What the main thread is doing. A record that only RunningCell writes, and any thread may read."""

    def __init__(self, code: CellCode, schedule: Schedule, pause: Pause) -> None:
        self._code = code
        self._schedule = schedule
        self._pause = pause
        self._started = time.monotonic()
        self._traced_before = watcher.estimate_cost()
        self.is_busy = False  # it looks for a boundary, or is at one
        self.is_saving = False  # a stop of the process waits while this is true
        self.is_held_up_by_store = False  # at the last boundary, an earlier save was still being written
        # Why the cell has no savepoint in the command that it waits for. It is None outside a command, and ""
        # in one that has a savepoint.
        self.command_obstacle: str | None = None

    @property
    def is_engaged(self) -> bool:
        """Whether the main thread is taking a savepoint, or has to take its last one."""
        return self.is_busy or self.is_saving or self._schedule.urgent

    @property
    def has_stopped(self) -> bool:
        """Whether a pause or a damaged witness has ended the cell, whose exception may still be on its way."""
        return self._pause.error is not None

    def measure_overhead(self) -> float:
        """Returns the share of this attempt's time that went into pauses, searches, tracing and witnesses."""
        traced = watcher.estimate_cost() - self._traced_before
        spent = self._schedule.total_cost + self._schedule.search_cost + traced
        return spent / (time.monotonic() - self._started)

    def is_in_loop(self) -> bool:
        """Returns whether the main thread is inside a loop of the cell."""
        # On the main thread, a variable with this frame would be a cycle that holds the program's frames.
        return call_stack.is_in_loop(_state.current_frames()[threading.main_thread().ident or 0], self._code)


class CellContext(NamedTuple):
    """The objects that stay the same for one execution of a cell. Add nothing that only one part uses."""

    host: Host
    notices: Notices
    namespace: dict[str, Any]
    code: CellCode
    execution: Execution
    schedule: Schedule
    activity: Activity
