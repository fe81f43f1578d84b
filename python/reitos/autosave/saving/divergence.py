"""Notices that a run's loss stays NaN or infinite, and keeps the last savepoint at which it was finite.

A finite loss costs nothing here. After a savepoint with another loss, the timer has the main thread read it
again at each poll, wherever that thread is. One finite value ends the suspicion, and enough iterations without
one confirm it. The store thins each series of savepoints by itself (state/common/timeline.py), so a new series
keeps the end of the last one.

A scaler skips steps, and a variable may be NaN until its first use. So if the program has a scaler, or its loss
has never been finite, PyTorch's weights decide, and without those it has not diverged. A loss that cannot be
read never counts.

A sweep expects some of its trainings to diverge, and the next one starts with new weights. So if the outermost
loop is not known to count epochs or steps, the iterations of that loop must be enough too.
"""

from __future__ import annotations

import contextlib
import sys
import time
from typing import Any

from reitos import _state
from reitos.autosave import NotResumable
from reitos.autosave.frames import call_stack, live_counters
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.context import CellContext
from reitos.patches.patching import is_from_signal_handler
from reitos.state.daemon import sender
from reitos.wording.messages import message

ITERATIONS = 10  # with a loss that is not finite
SLOW_ITERATIONS, SLOW_S = 3, 600  # fewer suffice after this many seconds
POINTS_MAX = 4  # savepoints that may follow the last finite one in its series; thinning starts at six
RECHECK_S = 60  # while the weights are finite


class Divergence:
    """Sets `divergence` of one cell's execution. For the main thread, except poll()."""

    def __init__(self, context: CellContext) -> None:
        self._host = context.host
        self._notices = context.notices
        self._code = context.code
        self._execution = context.execution
        self._activity = context.activity
        self._loss: dict[str, Any] | None = None  # the first one that was not finite
        self._positions: list[str] = []  # at which it has not been since
        self._turn: int | None = None  # of a loop that may be a sweep
        self._turns = 0  # that have started since
        self._since = 0.0
        self._savepoints = 0  # likewise
        self._next_check = 0.0
        self._is_polled = False

    def before_savepoint(self, found: dict[str, Any] | None, levels: list[Level]) -> None:
        """Takes the loss at a boundary whose savepoint is about to be taken."""
        from reitos.autosave.frames import loss
        if found and self._loss:
            found = loss.find(levels, found["name"], must_be_fresh=True)
        if found and isinstance(found["value"], str):  # a loss that is not finite is given as its text
            if not self._savepoints:
                sender.write_deferred()  # this savepoint would replace a finite one that waits in memory
            self._savepoints += 1
            if self._savepoints == POINTS_MAX and self._execution.divergence is None:
                self._execution.timeline.branch()
        self._note(found, is_at_boundary=True)

    def poll(self) -> None:
        """Has a suspicious loss read again. For the timer's thread."""
        if self._loss and self._execution.divergence is None and not self._is_polled:
            self._is_polled = True
            if not _state.call_in_main_thread(self._read_loss):
                self._is_polled = False

    def _read_loss(self) -> None:
        from reitos.autosave.frames import loss
        from reitos.state.pytorch import finite_weights
        self._is_polled = False
        if self._loss is None or self._activity.is_engaged or finite_weights.is_capturing():
            return
        try:
            levels = []
            with contextlib.suppress(NotResumable):  # the loops further out remain
                for level in call_stack.descend(sys._getframe(), self._code, self._host):
                    levels.append(level)
            self._note(loss.find(levels, self._loss["name"], must_be_fresh=True), is_at_boundary=False)
        except Exception as error:
            if is_from_signal_handler(error.__traceback__):
                raise
            self._notices.log(f"cannot read the loss between savepoints: {error!r}")

    def _note(self, found: dict[str, Any] | None, is_at_boundary: bool) -> None:
        """Takes one reading of the loss. A finite one ends the suspicion, and another may confirm it."""
        if found is None:
            return
        if not isinstance(found["value"], str):
            self._execution.had_finite_loss = True
            self._loss = self._execution.divergence = None
            self._positions = []
            self._savepoints = self._turns = 0
            return
        if self._loss is None:
            self._loss = found
            self._since = time.monotonic()
        # Iterations are counted by their distinct positions, such as "step=12", because a poll may see one
        # iteration many times. In a loop without counters, only savepoints count.
        position = live_counters.of_main_thread(self._code)
        is_new = position not in self._positions if position else is_at_boundary
        if is_new and len(self._positions) < ITERATIONS:
            self._positions.append(position)
        turn = live_counters.find_sweep_turn(self._code)
        self._turns += turn != self._turn
        self._turn = turn
        if turn is not None and self._turns < ITERATIONS:
            return
        if self._execution.divergence is None and self._has_lasted() and self._is_real():
            self._confirm(found)

    def _has_lasted(self) -> bool:
        is_slow = time.monotonic() - self._since >= SLOW_S
        return len(self._positions) >= (SLOW_ITERATIONS if is_slow else ITERATIONS)

    def _is_real(self) -> bool:
        """Returns whether the training has diverged, and not only its loss. See the top of the file."""
        from reitos.state.pytorch import finite_weights
        if time.monotonic() < self._next_check:
            return False
        self._next_check = time.monotonic() + RECHECK_S
        weights = finite_weights.examine()
        if weights.are_finite is None:
            return self._execution.had_finite_loss
        return not weights.are_finite or (self._execution.had_finite_loss and not weights.has_scaler)

    def _confirm(self, found: dict[str, Any]) -> None:
        if self._savepoints < POINTS_MAX:
            self._execution.timeline.branch()
        first = self._positions[0]
        self._execution.divergence = message("divergence-cause", name=found["name"], value=found["value"],
                                             place=f" at least since {first}" if first else "")
        self._next_check = 0.0
