"""Decides which savepoints of a running cell go to disk, and which are *deferred*.

A deferred savepoint stays in memory that the store's process shares. That process writes it if this one dies,
and the end of the cell has it written too. The normal path:

1. approach() learns at which loop the next savepoint is taken. The ranks of a job then agree on its fate.
2. before_save() makes that one the *successor* of the deferred savepoint. It is copied into a second area.
3. Once its size is known, the write budget (write_budget.py) decides whether the successor is deferred too.
4. after_save() lets it take the place of its predecessor, with that one's name and point in the timeline.
5. poll() has it written if no successor comes, or if the machine may soon be gone.

A savepoint is deferred only if there is memory for a successor beside it, disk space for writing it, and a
store's process that would survive a lack of memory. Otherwise a loop that keeps exceeding the budget takes
its savepoints less often, and each is written. That lasts until the loop ends or a save fails.

If the successor fails, is worth less than its predecessor, or is not complete in all ranks, it is dropped and
the predecessor is written. The next save is then complete, which is costly. So the predecessor is written
beforehand if the attempt is in another loop or at a site that has failed. After a failed save, the next is
written at once. If the other runs' demands cannot be read, the run assumes that it is alone.
"""

from __future__ import annotations

import ast
import math
import os
import shutil
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from reitos import _state
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.saving.timeline.execution import AutosaveRecord, Execution, Standing, Worth
from reitos.autosave.saving.timing import write_budget
from reitos.autosave.saving.timing.schedule import Schedule
from reitos.resources import group_kill
from reitos.state.common.timers import timers
from reitos.state.daemon import sender
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.daemon.streaming import CannotReplace
from reitos.state.saving.saver import Saver
from reitos.wording.messages import message

LIMIT_NEAR_S = 300  # around a job's time limit, which ends the store's process too, nothing is deferred
NEGLIGIBLE_BYTES = 1 << 20  # a run with smaller savepoints publishes no demand
SPACE_FACTOR = 2  # as in src/saving/history/statechan_parked.c, which also checks while a savepoint waits

Loop = tuple[str, range]  # a file and lines in it


@dataclass
class WriteTerms:
    """What the store and the host have told this process."""

    bytes_per_day: int = 0  # of the data folder; 0: every savepoint is written
    job_end: Callable[[], float] = lambda: 0  # in seconds since the epoch; 0 if it is unknown


class Deferred(NamedTuple):
    """Times are those of time.monotonic()."""

    worth: Worth
    taken_at: float
    write_at: float
    before: Standing
    last_name: str  # of the execution, with it

    @property
    def is_exact(self) -> bool:
        return self.worth is Worth.EXACT


def outermost_loop(levels: list[Level]) -> Loop:
    """Returns the loop that a boundary belongs to, which stands for a phase of the program."""
    for level in levels:
        for node in level.path:
            if isinstance(node, (ast.For, ast.AsyncFor, ast.While)):
                return level.frame.f_code.co_filename, range(node.lineno, (node.end_lineno or 0) + 1)
    frame = levels[0].frame  # the loop is a comprehension
    return frame.f_code.co_filename, range(frame.f_lineno, frame.f_lineno + 1)


def _is_running(file: str, lines: range) -> bool:
    """Returns whether the main thread is within these lines, or in a call from them. For any thread."""
    stack = traceback.walk_stack(_state.current_frames().get(threading.main_thread().ident or 0))
    return any(frame.f_code.co_filename == file and line in lines for frame, line in stack)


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
        self._could_wait = True  # there was memory and disk space to defer the last one
        self._shares_fate = False  # a lack of memory would kill the store's process too

        # The next savepoint.
        self._next_loop: Loop | None = None  # None if it is not at a boundary
        self._is_doubtful = False
        self._is_required = False
        self._ranks_defer: bool | None = None  # None outside a job of several ranks
        self._ranks_replace = False  # in all ranks, it is the successor of a deferred one
        self._before = execution.standing()
        self._predecessor: Standing | None = None  # once the execution describes a successor instead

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
        if self._shares_fate:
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
        # A rank that wrote every round would overwrite the one that the others have in memory.
        return self._gap if self._could_wait and self._may_defer(is_exact=True) else None

    def follow_ranks(self, defers: bool, replaces: bool, common_at: float | None) -> None:
        """Adopts a round's decision. `common_at` is when the newest round that all have stored was taken."""
        self._ranks_defer = defers
        self._ranks_replace = replaces
        if common_at is not None:
            self._durable_at[True] = common_at

    def write_unless_replaceable(self) -> bool:
        """Has the deferred savepoint written if the next one may be no substitute. Returns whether it stays."""
        deferred = self._deferred
        is_doubtful = deferred is not None and deferred.is_exact and self._is_doubtful
        if deferred and not is_doubtful and self._can_be_replaced():
            return True
        self.write()
        return False

    def _can_be_replaced(self) -> bool:
        if self._queue.deferred is None or not sender.is_parked():
            return False
        return self._saver.streaming.fits_two and not self._is_end_near()

    def write(self) -> None:
        """Has the deferred savepoint written, if there is one."""
        self._queue.write_deferred()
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

    def is_in_memory(self) -> bool:
        """Returns whether the store's process holds that savepoint and is not writing it. For any thread."""
        return self.holds_exact and sender.is_parked()

    def withdraw(self) -> None:
        """Gives up the deferred savepoint of a run that has finished, unless it is being written."""
        deferred = self._deferred
        if deferred is None or os.getpid() != self._pid:
            return
        if self._saver.withdraw_deferred():
            self._deferred = None
            self._execution.return_to(deferred.before)

    # ---- taking it ----

    def before_save(self, record: AutosaveRecord) -> None:
        """Makes way for the savepoint with this record. Call it before anything is captured."""
        record.replaces_deferred = self.write_unless_replaceable()
        record.admit = self._admit
        self._schedule.write_interval = 0.0
        if self._queue.failures is not self._failures:
            self._failures = self._queue.failures
            self._durable_at.clear()
        self._before = self._execution.standing()
        if self.terms.bytes_per_day:
            self._review_fate()
            record.may_defer = self._may_defer(is_exact=True) or self._may_defer(is_exact=False)
            record.decide_deferral = self._decide

    def _review_fate(self) -> None:
        """Finds out whether the store's process would be killed with this one. Either may have been moved."""
        with self._execution.files.unobserved():
            self._shares_fate = group_kill.includes(self._saver.store_pid())

    def _free_bytes(self) -> float:
        """Returns the space that a save may take, as far as this process knows."""
        try:
            return min(self._queue.free_bytes, shutil.disk_usage(self._execution.files.data).free)
        except OSError:  # a write finds out, and reports why
            return 0

    def _admit(self, obstacle: str | None) -> bool:
        """Returns whether the savepoint that has just been encoded is a successor. Raises CannotReplace."""
        execution = self._execution
        deferred = self._deferred
        if deferred is None or not self._queue.is_replacing:
            self._note_written()
            if self._ranks_replace:  # it would overwrite the savepoint to which the others may have to keep
                raise CannotReplace
            return False
        if Worth.of(obstacle) < deferred.worth:
            execution.decline(obstacle or "")
            raise CannotReplace
        if self._saver.streaming.size > self._free_bytes():
            raise CannotReplace
        self._predecessor = self._before
        self._before = deferred.before
        execution.timeline = deferred.before.timeline.copy()
        if self._ranks_defer is None:  # otherwise the round has chosen the name
            execution.last_name = deferred.before.last_name
        return True

    def _decide(self, is_exact: bool) -> bool:
        """Returns whether the savepoint that has just been encoded is to be deferred."""
        now = self._clock()
        self._spacing = self._schedule.expected_interval()
        if self._taken_at is not None:
            self._spacing = max(self._spacing, now - self._taken_at)
        size = self._saver.streaming.size
        share = self._find_share(size)
        self._gap = write_budget.write_gap(size, share, self._spacing)
        self._could_wait = self._has_capacity(size)
        if self._next_loop == self._loop and (self._shares_fate or not self._could_wait):
            # `size` includes what a GPU has only compared, and one large save need not recur. An overestimate
            # would put work at risk, so this goes by the least of three.
            recurring = min(size, *self._queue.saved_bytes)
            self._schedule.write_interval = write_budget.write_gap(recurring, share, self._schedule.interval)
        if not self._could_wait or not self._may_defer(is_exact):
            return False
        if is_exact and self._ranks_defer is not None:
            return self._ranks_defer
        return now - self._durable_at[is_exact] < self._gap

    def _has_capacity(self, size: int) -> bool:
        """Returns whether the savepoint that has just been encoded could wait safely."""
        streaming = self._saver.streaming
        if streaming.wants_sharing and not streaming.can_defer:
            return False
        return streaming.streamed and SPACE_FACTOR * size <= self._free_bytes()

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

    def review_successor(self, record: AutosaveRecord) -> None:
        """Drops a successor that has failed or is too late. Call it before other ranks hear of it."""
        if not self._queue.is_replacing or not sender.is_parked():
            self._settle(record, is_accepted=False)

    def _settle(self, record: AutosaveRecord, is_accepted: bool) -> None:
        """Keeps either the successor, if there is one, or its predecessor."""
        predecessor, self._predecessor = self._predecessor, None
        is_replaced = self._queue.is_replacing and self._queue.end_replacement(is_accepted)
        if predecessor is None:
            return
        if not is_replaced:
            record.resumable = record.is_encoded = False
            self._execution.return_to(predecessor)
            return
        self._deferred = None
        self._execution.durable_time = ""
        if predecessor.last_log != self._before.last_log:
            self._execution.files.remove_log(predecessor.last_log)

    def after_save(self, record: AutosaveRecord, started: float, is_complete: bool) -> None:
        """Records the fate of a savepoint, also if it has failed. is_complete: all ranks have taken theirs."""
        self._settle(record, is_complete)
        if self._deferred and not record.is_encoded:  # a round of ranks may have chosen another name
            self._execution.last_name = self._deferred.last_name
        is_exact = record.resumable
        if not (is_exact and is_complete):  # the next attempt must not wait for the budget
            self._schedule.write_interval = 0.0
        self._taken_at = started
        self._ranks_defer = None
        self._ranks_replace = False
        if self._queue.deferred is None:
            self._note_written()
        elif self._queue.deferred.cell is record:
            self._note_deferred(record.worth, started)
            return
        if record.is_encoded:
            self._durable_at[is_exact] = started
        if is_exact:
            self._loop = self._next_loop
            self._is_required = False

    def _note_deferred(self, worth: Worth, taken_at: float) -> None:
        is_exact = worth is Worth.EXACT
        durable_at = self._durable_at[is_exact]
        write_at = write_budget.latest_write(durable_at, taken_at, self._gap, self._spacing)
        self._deferred = Deferred(worth, taken_at, write_at, self._before, self._execution.last_name)
        if is_exact:
            age = self._clock() - durable_at
            self._execution.durable_time = time.strftime("%H:%M", time.localtime(time.time() - age))

    # ---- afterwards ----

    def poll(self) -> None:
        """Has the deferred savepoint written once it should not wait any longer. For the timer's thread."""
        if self._demands.needs_renewal():
            self._use_demands(self._demands.renew)
        if self._schedule.write_interval and not self._is_loop_saved():
            self._schedule.write_interval = 0.0
        deferred = self._deferred
        if deferred is None:
            return
        # An earlier savepoint would lack the marks that keep a stale one from displacing newer work.
        if self._clock() >= deferred.write_at or self._is_end_near() or self._execution.unsaved.is_stale:
            sender.write_deferred()
        if self._execution.durable_time and not sender.is_parked():
            self._execution.durable_time = ""
            self._saver.status_changed.emit()

    def _is_loop_saved(self) -> bool:
        """Returns whether the last savepoint's loop is still running, and no save has failed since."""
        if self._queue.complaint or self._queue.unread_failure or self._loop is None:
            return False
        return _is_running(*self._loop)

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
