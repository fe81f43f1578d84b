"""Finds the savepoint at which a drill kills its run, and keeps it the last one until then.

The normal path:

1. While the run is in a loop, the timer's thread asks for ordinary savepoints, at growing distances.
2. The first one after the run was seen to train is chosen (witness/training.py). A run that is not seen to
   train gets a bounded time in its loops, after which any savepoint is chosen.
3. The main thread waits until that savepoint is stored. No other is taken, because it would reset the witness.
4. Once the witness has enough steps, the state is READY, and the host has the process killed.

If an obstacle lasts, the state is IMPOSSIBLE. If no step follows the savepoint, its loop has ended, and the
search starts again. If nobody kills the process, it returns to its usual savepoints.

In a job, only the first rank asks and chooses. The others follow each savepoint through steps 3 and 4.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from typing import Any, Protocol

from reitos.autosave import NotResumable, service
from reitos.autosave.checking import protection
from reitos.autosave.records.verification import PENDING
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.stopping.pause import DURABLE_S
from reitos.autosave.saving.timeline import savepoints
from reitos.state.common.event import Event
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.wording.messages import has_code, message, reason_of, to_record

SEEKING, CHOSEN, READY, IMPOSSIBLE, CLOSED = "seeking", "chosen", "ready", "impossible", "closed"
TRAINING_LIBRARIES = "torch", "jax", "tensorflow", "keras"
POLL_S = 0.25
FIRST_S = 0.5  # in loops, before the first savepoint and between the next ones
PATIENCE_S = 5  # in loops, for a program that is not expected to train
TRAINING_PATIENCE_S = 300  # for one that is
LASTING_OBSTACLE_S = 5
OTHER_OBSTACLE_S = 600  # it may end with the epoch
STEPS_WANTED = 8  # a witness has no more of a loop without a position
STEPS_S = 60  # after which a single step will do
CHOICES_MAX = 3  # savepoints that no step has followed


class Store(Protocol):
    """The part of a Keeper that a drill uses."""

    @property
    def store_error(self) -> str | None: ...

    def ask(self, what: str, **arguments: Any) -> tuple[dict[str, Any], list[int]]: ...

    def flush(self, seconds: float) -> bool: ...


class DrillSavepoint:
    """Of one cell, script or rank. Create it on the main thread, and then call start()."""

    def __init__(self, cell: RunningCell, store: Store, is_leader: bool = True) -> None:
        self._cell = cell
        self._store = store
        self._is_leader = is_leader
        self.expects_training = False  # even if it has imported none of TRAINING_LIBRARIES
        self.waits_for_others: Callable[[], bool] = lambda: False  # their savepoints count, and not its own
        self.changed: Event[[]] = Event()  # describe() has a new answer; from either thread
        self.chosen: Event[[]] = Event()  # the main thread is still at the savepoint
        self.state = SEEKING
        self.obstacle = ""
        self.savepoint: dict[str, Any] | None = None
        self._polled_at = time.monotonic()
        self._looped_s = 0.0
        self._ask_after_s = FIRST_S  # in terms of `_looped_s`
        self._asked_at: float | None = None  # of the request that is open
        self._obstructed_s = 0.0
        self._choices = 0
        self._chosen_at = 0.0
        self._first_step_s = 0.0  # how long to wait for a step

    def start(self) -> None:
        """Starts the search."""
        self._cell.witness.is_thorough = True
        self._cell.saved.subscribe(self._on_savepoint)
        self._cell.host.timer.schedule(self._poll)

    def close(self) -> None:
        """Returns the run to its usual savepoints. For any thread."""
        self._cell.schedule.is_held = self._cell.witness.is_thorough = False
        self.state = CLOSED

    def describe(self) -> dict[str, Any]:
        """Returns this part of the field `drill` of a run's status."""
        return {"state": self.state, "savepoint": self.savepoint,
                "obstacle": to_record(self.obstacle) if self.obstacle else None}

    def _enter(self, state: str) -> None:
        self._cell.schedule.is_held = state in (CHOSEN, READY)
        self.state = state
        self.changed.emit()

    # ---- waiting for the training ----

    def _patience_s(self) -> float:
        if self.expects_training or any(name in sys.modules for name in TRAINING_LIBRARIES):
            return TRAINING_PATIENCE_S
        return PATIENCE_S

    def _accepts_any_loop(self) -> bool:
        return self._cell.witness.training.has_trained or self._looped_s >= self._patience_s()

    # ---- the timer's thread ----

    def _poll(self) -> None:
        if self.state in (IMPOSSIBLE, CLOSED):
            return
        self._cell.host.timer.call_later(POLL_S, self._poll)
        now = time.monotonic()
        elapsed = now - self._polled_at
        self._polled_at = now
        if self._cell.is_engaged:
            return
        if self.state == SEEKING:
            self._seek(elapsed)
        elif self.state == CHOSEN:
            self._count_steps(now - self._chosen_at)
        elif self.state == READY and now - self._chosen_at > self._first_step_s + DURABLE_S:
            self._enter(CLOSED)

    def _seek(self, elapsed: float) -> None:
        cell = self._cell
        verification = cell.execution.verification
        if verification and verification.state == PENDING:  # of an earlier kill
            return
        cell.execution.verification = None  # the savepoint must not pass an earlier result on to the drill
        service.observe_optimizer_steps()
        if self.waits_for_others() or not cell.is_in_loop():
            return
        self._looped_s += elapsed
        self._follow_obstacle(elapsed)
        if self._is_leader and self.state == SEEKING:
            self._ask()

    def _ask(self) -> None:
        cell = self._cell
        is_due = self._looped_s >= self._ask_after_s or self._accepts_any_loop()
        if self._asked_at is None and is_due:
            self._asked_at = time.monotonic()
            cell.durability.require_write()
            cell.schedule.skips_interval = True  # a forced savepoint would compare more than a usual one
            cell.schedule.allow_retry()
        if self._asked_at is not None:
            cell.poll()

    def _find_obstacle(self) -> tuple[str, float]:
        """Returns why the run has no savepoint, or "", and for how long that may be so."""
        cell = self._cell
        verdict = cell.execution.verdict
        if cell.ranks and not cell.ranks.can_save() and verdict and not verdict.is_protected:
            return verdict.why, 0
        obstacle = cell.obstacles.of_loop or cell.execution.obstacle
        if not obstacle or has_code(obstacle, protection.BUSY_CODES):
            return "", 0
        if has_code(obstacle, protection.LASTING_CODES):
            return obstacle, LASTING_OBSTACLE_S
        return obstacle, OTHER_OBSTACLE_S

    def _follow_obstacle(self, elapsed: float) -> None:
        obstacle, limit_s = self._find_obstacle()
        self._obstructed_s = self._obstructed_s + elapsed if obstacle else 0
        if obstacle != self.obstacle:
            self.obstacle = obstacle
            self.changed.emit()
        is_final = limit_s == 0 or self._accepts_any_loop()  # that of a preparatory loop ends with it
        if obstacle and is_final and self._obstructed_s >= limit_s:
            self._enter(IMPOSSIBLE)

    def _count_steps(self, waited_s: float) -> None:
        steps = self._cell.execution.witnessed_steps
        if steps >= STEPS_WANTED or (steps and waited_s >= STEPS_S):
            self._enter(READY)
        elif self._is_leader and waited_s >= self._first_step_s:
            self._enter(SEEKING if self._choices < CHOICES_MAX else READY)

    # ---- the main thread ----

    def _measure_stored(self) -> int:
        """Waits until the last savepoint is stored, and returns its bytes. Raises NotResumable."""
        store = self._store
        is_answered = store.flush(DURABLE_S)
        if store.store_error:
            raise NotResumable(message("state-unsaved", why=store.store_error))
        try:
            version = is_answered and savepoints.current_names(store.ask).get(self._cell.execution.last_name)
            if not version:
                raise NotResumable(message("savepoint-unconfirmed"))
            return sum(name["bytes"] for name in store.ask("show", version=version)[0]["names"])
        except (Refusal, Closed) as error:
            raise NotResumable(message("state-unsaved", why=error)) from error

    def _on_savepoint(self) -> None:
        if self.state in (IMPOSSIBLE, CLOSED):
            return
        execution = self._cell.execution
        assert execution.last_taken is not None
        now = time.monotonic()
        boundary_s = now - (self._asked_at or now)  # about one step
        pause_s = self._cell.schedule.last_cost
        self._asked_at = None
        self._ask_after_s = self._looped_s + max(FIRST_S, self._looped_s / 2, pause_s)
        self.obstacle = ""
        if self._is_leader and not self._accepts_any_loop():
            self._enter(SEEKING)
            return
        self._cell.schedule.is_held = True
        try:
            size = self._measure_stored()
        except NotResumable as error:
            self.obstacle = reason_of(error)
            self._enter(IMPOSSIBLE)
            return
        self.savepoint = {"where": str(execution.where), "in_training": self._cell.witness.training.has_trained,
                          "taken_at": execution.last_taken[0], "stored_at": time.time(), "pause_s": pause_s,
                          "bytes": size}
        self._choices += 1
        self._chosen_at = time.monotonic()
        self._first_step_s = STEPS_S + 3 * boundary_s
        self._enter(CHOSEN)
        self.chosen.emit()
