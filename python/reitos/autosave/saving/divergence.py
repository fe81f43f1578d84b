"""Notices that a run's loss stays NaN or infinite, and keeps the last savepoint at which it was finite.

A finite loss costs nothing here. A savepoint with another loss starts a suspicion, which the steps of its
witness decide. One finite loss ends it. Enough iterations without one confirm it, but only if the weights are
NaN too (checking/witness/training.py): the loss may be a guess, a scaler skips steps, and a variable may be NaN
until its first use. A loss that cannot be read never counts.

The store thins each series of savepoints by itself (state/common/timeline.py), so a new series keeps the end of
the last one.

A sweep expects some of its trainings to diverge, and the next one starts with new weights. So if the outermost
loop is not known to count epochs or steps, the iterations of that loop must be enough too.
"""

from __future__ import annotations

import math
import time

from reitos.autosave.checking.witness.training import Training
from reitos.autosave.frames import live_counters
from reitos.autosave.frames.context import CellContext
from reitos.state.daemon import sender
from reitos.wording.messages import message

ITERATIONS = 10  # with a loss that is not finite
SLOW_ITERATIONS, SLOW_S = 3, 600  # fewer suffice after this many seconds
POINTS_MAX = 4  # savepoints that may follow the last finite one in its series; thinning starts at six


class Divergence:
    """Sets `divergence` of one cell's execution. For the main thread."""

    def __init__(self, context: CellContext, training: Training) -> None:
        self._code = context.code
        self._execution = context.execution
        self._training = training
        self._savepoints = 0  # that have been taken since the loss was last finite
        self._since = 0.0  # the time of the first of them
        self._positions: list[str] = []  # that have been seen since then
        self._turn: int | None = None  # of a loop that may be a sweep
        self._turns = 0  # that have started since then
        training.observed.subscribe(self._on_step)

    def before_savepoint(self) -> None:
        """Checks the loss at a boundary whose savepoint is about to be taken."""
        loss = self._execution.loss
        if loss is None:
            return
        if not isinstance(loss["value"], str):  # a loss that is not finite is given as its text
            self._end_suspicion()
            return
        if not self._savepoints:
            sender.write_deferred()  # this savepoint would replace a finite one that waits in memory
            self._since = time.monotonic()
        self._savepoints += 1
        if self._savepoints == POINTS_MAX and self._execution.divergence is None:
            self._execution.timeline.branch()

    def _end_suspicion(self) -> None:
        self._execution.divergence = None
        self._positions = []
        self._savepoints = self._turns = 0

    def _on_step(self, loss: float | None) -> None:
        if loss is None or not self._savepoints:
            return
        if math.isfinite(loss):
            self._end_suspicion()
            return
        # Iterations are counted by their distinct positions, such as "step=12", because an inner loop may pass
        # many times in one of them. In a loop without counters, each step counts.
        position = live_counters.of_main_thread(self._code)
        is_new = not position or position not in self._positions
        if is_new and len(self._positions) < ITERATIONS:
            self._positions.append(position)
        turn = live_counters.find_sweep_turn(self._code)
        self._turns += turn != self._turn
        self._turn = turn
        if turn is not None and self._turns < ITERATIONS:
            return
        if self._execution.divergence is None and self._has_lasted() and self._training.has_nan_weights:
            self._confirm(loss)

    def _has_lasted(self) -> bool:
        is_slow = time.monotonic() - self._since >= SLOW_S
        return len(self._positions) >= (SLOW_ITERATIONS if is_slow else ITERATIONS)

    def _confirm(self, loss: float) -> None:
        if self._savepoints < POINTS_MAX:
            self._execution.timeline.branch()
        first = self._positions[0]
        self._execution.divergence = message("divergence-cause", name=self._execution.loss_name, value=loss,
                                             place=f" at least since {first}" if first else "")
