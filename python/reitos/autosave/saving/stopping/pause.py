"""*Pause*: stops a running cell at its next savepoint. For a pause by the GPU's broker, see parking.py.

A request makes a savepoint due. Once one that the cell can continue from is on disk, CellPaused is raised at
that boundary. It unwinds `finally` and `with` blocks, whose changes to variables and files come after the
savepoint, so continuing reverses them. Until then, the files that they delete or overwrite are kept under other
names (files/later_files.py). The cell takes no further savepoint. If it swallows the error, the error is raised
again at the next boundary or top-level statement.

If no running loop can take such a savepoint, or the save fails, the request is dropped with a notice.
Where a reason to refuse belongs depends on when it is known, and on the kind of run:

| The reason is known                   | It is checked in                                                |
| Before the cell gets the request      | status/pause_answer.py                                          |
| When the search for a boundary ends   | RunningCell._abandon_search()                                   |
| After the save, except in a rank      | Pause.after_save()                                              |
| After the save, in a script or a rank | ScriptPause._find_obstacle() in script/running/script_pause.py  |

The ranks of a job must all stop or all go on, so they vote in script_pause.py. The vote clears the request
before after_save() runs, so a check in after_save() does not keep them from stopping.
"""

from __future__ import annotations

import time
import traceback
from collections.abc import Callable

from reitos.autosave.saving.timing.schedule import Schedule
from reitos.state.common.event import Event
from reitos.state.common.notices import Notices
from reitos.state.daemon.save_queue import SaveQueue
from reitos.wording.messages import message

DURABLE_S = 900
EXPLAIN_AFTER_S = 5  # most obstacles, such as a forward pass, are gone by then


class CellPaused(BaseException):
    """Ends a paused cell. It is no KeyboardInterrupt, which training code takes as a signal to finish early."""

    def _render_traceback_(self) -> list[str]:
        """IPython shows this instead of the frames."""
        return [f"CellPaused: {self}"]


class Pause:
    """The request to pause one cell. For the main thread, except request(), and refuse() in a script."""

    def __init__(self, schedule: Schedule, queue: SaveQueue, notices: Notices,
                 on_paused: Callable[[], None]) -> None:
        self._on_paused = on_paused
        self._schedule, self._queue, self._notices = schedule, queue, notices
        self._explain_at: float | None = None
        self.error: BaseException | None = None  # once the cell has been told to stop
        self.refusal = ""  # why the last request was dropped
        self.reached: Event[[]] = Event()  # the savepoint is durable; a script exits here, or calls refuse()

    @property
    def is_pending(self) -> bool:
        return self._schedule.pausing

    def request(self) -> None:
        self.refusal = ""
        self._explain_at = time.monotonic() + EXPLAIN_AFTER_S
        self._schedule.pausing = True

    def refuse(self, obstacle: str) -> None:
        """Drops a pending request, and the cell runs on. `obstacle` is a message that completes "because"."""
        if self.is_pending:
            self._schedule.pausing = False
            self.refusal = obstacle
            self._notices.show(message("cell-not-paused", why=obstacle), True)

    def explain_delay(self, obstacle: str | None) -> None:
        """Says why the cell has not paused yet, once for each request, which stays pending."""
        if not self.is_pending or obstacle is None or self._explain_at is None:
            return
        if time.monotonic() >= self._explain_at:
            self._explain_at = None
            self._notices.show(message("cell-not-paused-yet", why=obstacle), False)

    def after_save(self, where: str, is_resumable: bool) -> None:
        """Answers a pending request after a save at a boundary. Sets `error` if the cell is to stop.

        If the save has worked but the cell could not continue from it, the request waits for a later boundary.
        """
        if not self.is_pending:
            return
        if is_resumable and not self._queue.flush(DURABLE_S):
            self.refuse(message("savepoint-unconfirmed"))
        elif self._queue.complaint:
            self.refuse(f"saving failed ({self._queue.complaint})")
        elif is_resumable:
            self.reached.emit()  # a script does not return from this unless it refuses, so checks come first
        if is_resumable and self.is_pending:  # nobody has refused
            self.stop(CellPaused(f"stopped {where}"))

    def stop(self, error: BaseException) -> None:
        """Makes `error` the exception that ends the cell, which takes no further savepoint."""
        self._on_paused()
        self.error = error
        self._schedule.pausing = False

    def raise_if_stopped(self) -> None:
        if self.error is not None:
            raise self.error

    def close(self) -> None:
        """Frees the local variables, whose memory and worker processes the traceback would keep."""
        self._schedule.pausing = False
        if self.error is not None:
            traceback.clear_frames(self.error.__traceback__)
