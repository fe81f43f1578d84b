"""Decides which savepoints of a running cell go to disk, and which are *deferred*.

A deferred savepoint stays in memory that the store's process shares. That process writes it if this one dies,
and the end of the cell has it written too. The normal path:

1. approach() learns at which loop the next savepoint is taken. The ranks of a job then agree on its fate.
2. before_save() withdraws the deferred savepoint, whose memory the next one needs. The execution is then as it
   was at the last durable one, at which a kill during the copy continues.
3. Once the size is known, the write budget (write_budget.py) decides whether the new one is deferred.
4. poll() has it written if no successor comes, or if the machine may soon be gone.

Only encoding shows whether a savepoint is exact, and by then its predecessor is gone. So an exact one is
written, and not withdrawn, before an attempt in another loop or at a site that has failed. After a failed save,
the next is written at once. If the other runs' demands cannot be read, the run assumes that it is alone.
"""

from __future__ import annotations

import ast
import math
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from reitos.autosave import write_budget
from reitos.autosave.call_stack import Level
from reitos.autosave.execution import AutosaveRecord, Execution, Standing
from reitos.autosave.schedule import Schedule
from reitos.state.common.timers import timers
from reitos.state.daemon import sender
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.saving.saver import Saver
from reitos.wording.messages import message

LIMIT_NEAR_S = 300  # around a job's time limit, which ends the store's process too, nothing is deferred
NEGLIGIBLE_BYTES = 1 << 20  # a run with smaller savepoints publishes no demand

Loop = tuple[str, int]  # a file and a line


@dataclass
class WriteTerms:
    """What the store and the host have told this process."""

    bytes_per_day: int = 0  # of the data folder; 0: every savepoint is written
    job_end: Callable[[], float] = lambda: 0  # in seconds since the epoch; 0 if it is unknown


class Deferred(NamedTuple):
    """Times are those of time.monotonic()."""

    is_exact: bool
    taken_at: float
    write_at: float
    before: Standing


def outermost_loop(levels: list[Level]) -> Loop:
    """Returns the loop that a boundary belongs to, which stands for a phase of the program."""
    for level in levels:
        for node in level.path:
            if isinstance(node, (ast.For, ast.AsyncFor, ast.While)):
                return level.frame.f_code.co_filename, node.lineno
    frame = levels[0].frame  # the loop is a comprehension
    return frame.f_code.co_filename, frame.f_lineno


class Durability:
    """Of one cell. For the main thread, except where noted."""

    def __init__(self, execution: Execution, schedule: Schedule, queue: SaveQueue, saver: Saver,
                 log: Callable[[str], None], clock: Callable[[], float] = time.monotonic) -> None:
        self._execution = execution
        self._schedule = schedule
        self._queue = queue
        self._saver = saver
        self._log = log
        self._clock = clock
        self._pid = os.getpid()
        self.terms = WriteTerms()
        self._demands = write_budget.Demands(os.path.join(execution.files.data, "run", "write-demands"))

        # Earlier savepoints.
        self._deferred: Deferred | None = None
        self._durable_at: dict[bool, float] = {}  # by exactness: when the last written one was taken
        self._taken_at: float | None = None  # of the last one
        self._spacing = schedule.interval  # expected, until the next one
        self._gap = 0.0  # write_budget.write_gap() of the last one
        self._loop: Loop | None = None  # of the last exact one
        self._failures = queue.failures

        # The next savepoint.
        self._next_loop: Loop | None = None  # None if it is not at a boundary
        self._is_doubtful = False
        self._is_required = False
        self._ranks_defer: bool | None = None  # None outside a job of several ranks
        self._before = execution.standing()

    # ---- before a savepoint ----

    def approach(self, loop: Loop | None, has_failed: bool = False) -> None:
        """Records the loop of the next savepoint, if it is at a boundary, and whether that site has failed."""
        self._next_loop = loop
        self._is_doubtful = has_failed or loop is None or loop != self._loop

    def require_write(self) -> None:
        """Has the next exact savepoint written, because something outside it is about to rely on it."""
        self._is_required = True

    def _is_end_near(self) -> bool:
        """Returns whether the store's process may soon be killed with this one. For any thread."""
        if self._schedule.urgent or self._schedule.is_warned():
            return True
        return abs(self.terms.job_end() - time.time()) <= LIMIT_NEAR_S

    def _may_defer(self, is_exact: bool) -> bool:
        """Returns whether only the budget decides about the next savepoint."""
        if not self.terms.bytes_per_day or self._execution.in_gpu_job or self._is_end_near():
            return False
        if is_exact not in self._durable_at or self._queue.failures is not self._failures:
            return False
        if self._schedule.is_forced() or self._schedule.expected_interval() >= write_budget.UNWRITTEN_MAX_S:
            return False
        if not is_exact:
            return True
        return not self._is_required and self._next_loop is not None and self._next_loop == self._loop

    def propose_gap(self) -> float | None:
        """Returns this rank's write gap for the coming round, or None if the round must be written."""
        return self._gap if self._may_defer(is_exact=True) else None

    def follow_ranks(self, defers: bool, common_at: float | None) -> None:
        """Adopts a round's decision. `common_at` is when the newest round that all have stored was taken."""
        self._ranks_defer = defers
        self._make_way()  # now, because the rank goes on to choose the name of its savepoint
        if common_at is not None:
            self._durable_at[True] = common_at

    def _make_way(self) -> None:
        """Withdraws the deferred savepoint, or has it written if the next one may be no substitute for it."""
        if self.holds_exact and (self._is_doubtful or self._is_end_near()):
            self._queue.write_deferred()
        else:
            self.withdraw()
        self._note_written()

    def _note_written(self) -> None:
        if deferred := self._deferred:
            self._durable_at[deferred.is_exact] = deferred.taken_at
        self._deferred = None
        self._execution.durable_time = ""

    @property
    def holds_exact(self) -> bool:
        """Whether the cell's last exact savepoint is deferred. For any thread."""
        deferred = self._deferred
        return deferred is not None and deferred.is_exact and self._queue.deferred is not None

    def withdraw(self) -> None:
        """Gives up the deferred savepoint, unless it is being written."""
        deferred = self._deferred
        if deferred is None or os.getpid() != self._pid:
            return
        if self._saver.withdraw_deferred():
            self._deferred = None
            self._execution.return_to(deferred.before)

    # ---- taking it ----

    def before_save(self, record: AutosaveRecord) -> None:
        """Makes way for the savepoint with this record. Call it before anything is captured."""
        self._make_way()
        if self._queue.failures is not self._failures:
            self._failures = self._queue.failures
            self._durable_at.clear()
        self._before = self._execution.standing()
        if self.terms.bytes_per_day:
            record.may_defer = self._may_defer(is_exact=True) or self._may_defer(is_exact=False)
            record.decide_deferral = self._decide

    def _decide(self, is_exact: bool) -> bool:
        """Returns whether the savepoint that has just been encoded is to be deferred."""
        now = self._clock()
        self._spacing = self._schedule.expected_interval()
        if self._taken_at is not None:
            self._spacing = max(self._spacing, now - self._taken_at)
        size = self._saver.streaming.size
        self._gap = write_budget.write_gap(size, self._find_share(size), self._spacing)
        if not self._may_defer(is_exact):
            return False
        if is_exact and self._ranks_defer is not None:
            return self._ranks_defer
        return now - self._durable_at[is_exact] < self._gap

    def _find_share(self, size: int) -> float:
        """Returns the run's part of the budget, in bytes per second, if its savepoints have this size."""
        others: list[int] = []
        if size < NEGLIGIBLE_BYTES:
            self._use_demands(self._demands.leave)
        else:
            demand = size / self._spacing
            self._use_demands(lambda: others.extend(self._demands.exchange(self._execution.key, demand)))
        return write_budget.fair_share(self.terms.bytes_per_day / write_budget.DAY_S, others)

    def _use_demands(self, action: Callable[[], None]) -> None:
        try:
            with self._execution.files.unobserved():
                action()
        except OSError as error:
            self._log(f"cannot share the write budget with other runs: {error}")

    def after_save(self, record: AutosaveRecord, started: float) -> None:
        """Records the fate of a savepoint, also if it has failed."""
        is_exact = record.resumable
        self._taken_at = started
        self._ranks_defer = None
        if self._queue.deferred is not None and self._queue.deferred.cell is record:
            self._note_deferred(is_exact, started)
            return
        if record.is_encoded:
            self._durable_at[is_exact] = started
        if is_exact:
            self._loop = self._next_loop
            self._is_required = False

    def _note_deferred(self, is_exact: bool, taken_at: float) -> None:
        durable_at = self._durable_at[is_exact]
        write_at = write_budget.latest_write(durable_at, taken_at, self._gap, self._spacing)
        self._deferred = Deferred(is_exact, taken_at, write_at, self._before)
        if is_exact:
            age = self._clock() - durable_at
            self._execution.durable_time = time.strftime("%H:%M", time.localtime(time.time() - age))

    # ---- afterwards ----

    def poll(self) -> None:
        """Has the deferred savepoint written once it should not wait any longer. For the timer's thread."""
        if self._demands.needs_renewal():
            self._use_demands(self._demands.renew)
        deferred = self._deferred
        if deferred is None:
            return
        # An earlier savepoint would lack the marks that keep a stale one from displacing newer work.
        if self._clock() >= deferred.write_at or self._is_end_near() or self._execution.unsaved.is_stale:
            sender.write_deferred()
            if self._execution.durable_time:
                self._execution.durable_time = ""
                self._saver.status_changed.emit()

    def describe_long_gap(self) -> str | None:
        """Returns a notice for a script, which has no status, if its durable savepoints are far apart."""
        if not self.holds_exact or self._gap < timers.long_interval_s:
            return None
        return message("savepoints-in-memory", minutes=math.ceil(self._gap / 60))

    def ages(self) -> tuple[float, float]:
        """Returns the seconds since the last exact savepoint, and since the last that was sent to the disk.

        Both are infinite until this process has taken one. For any thread.
        """
        now = self._clock()
        durable_age = now - self._durable_at.get(True, -math.inf)
        deferred = self._deferred
        if deferred is None or not deferred.is_exact:
            return durable_age, durable_age
        age = now - deferred.taken_at
        if self.holds_exact and self._execution.durable_time:
            return age, durable_age
        return age, age

    def close(self) -> None:
        """Call it once the end of the cell has had the deferred savepoint written."""
        self._note_written()
        if os.getpid() == self._pid:
            self._use_demands(self._demands.leave)
