"""When a running cell takes its next autosave. Times are in seconds.

A save is due once the interval has passed and the cell's budget covers the pause that it is expected to take.
That is the shorter of the last two, because a first save, or one on a briefly busy machine, costs what the next
will not. For the same reason the first two saves leave no debt, and later outliers are forgiven up to a bound.
Budget that earlier, cheaper saves have left over shortens no interval, so the share also holds late in a run.
If savepoints cannot wait in memory, the write budget may lengthen the interval too (durability.py).

Before a job's time limit, a save is also due halfway between the last one and the last moment at which one can
start. If another iteration fits before that moment, one also ends in the second half. So the last boundary in
time is saved without knowing how long an iteration takes, and the number of extra saves is only logarithmic.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable

# Shares of the cell's run time that it may spend blocked in saves. They are below the documented 2% because
# the first write to each page after a save also costs time.
RESUMABLE_SHARE = 0.015
SNAPSHOT_SHARE = 0.01  # lower, so that snapshots never use up the budget of resumable saves
OUTLIER_SHARE = 0.003  # with OUTLIER_INTERVALS, bounds the pauses that are forgiven after the first two
OUTLIER_INTERVALS = 0.5
TRIAL_SAVES = 2
WORK_PER_PAUSE = 3  # even after a pause that may not recur, the cell works this many times as long
LOOP_GRACE = 0.25  # of the interval: how long a snapshot waits for a running loop to reach its next iteration
INTERRUPT_GRACE = 5  # intervals without a savepoint, for the code that follows a caught interrupt
LIMIT_MARGIN_S = 10  # with LIMIT_PAUSES: how long before a time limit the last save should start
LIMIT_PAUSES = 3  # a save is still being stored after its pause
LIMIT_WORK_S = 5  # less work than this is not worth another save before the limit


def real_interval(interval: float, cost: float) -> float:
    """Between the savepoints of a long cell, if each pauses it for `cost`."""
    return max(interval, cost / RESUMABLE_SHARE)


def describe_interval(interval: float, cost: float) -> str:
    if not interval:
        return "Running cells take no savepoints (--autosave-interval is 0)."
    real = real_interval(interval, cost)
    if real == interval:
        return f"A running loop takes a savepoint every {interval:g} s."
    every = f"{real:.3g} s" if real < 120 else f"{real / 60:.0f} min"
    return (f"A running loop takes a savepoint about every {every} instead of {interval:g} s, because each "
            f"one pauses it for {cost:.3g} s.")


class Schedule:
    """A *resumable* save is one that the cell can continue from. A *snapshot* only holds the variables."""

    def __init__(self, interval: float, clock: Callable[[], float] = time.monotonic) -> None:
        assert interval > 0
        self.interval, self._clock = interval, clock
        self._started = self._last_resumable = self._last_save = clock()
        self._spent = self._last_cost = 0.0
        self.expected_cost = 0.0  # of the next save
        self.write_interval = 0.0  # that the write budget demands instead; any thread may reset it
        self.planned_wait = 0.0  # after the last resumable save; one slow save can make it exceed the interval
        self._charged = self._forgiven = 0.0  # parts of _spent: what counts against the budget, and outliers
        # Of the search for boundaries since the last save. It is charged with the next one, because a search
        # that used up the budget would end itself before it has found anything.
        self.search_cost = 0.0
        self.total_cost = 0.0  # of all pauses, of the searches before them, and of the witnesses
        self._saves = 0
        self._least_cost = math.inf
        self.urgent = False  # the kernel is about to end, so a save is due whatever it costs
        self.requested = False  # likewise, but only a resumable one, and there is time to wait for it
        self.pausing = False  # likewise, and the cell stops there
        self.interrupting = False  # likewise, and the cell is interrupted there; see interruption.py
        self.preempting = False  # likewise, and the process may end there; see preemption.py
        self.early = False  # a resumable save is due before its time
        self.parking = False  # a boundary is wanted even if no save is due; see parking.py
        self.is_held = False  # only a forced save is due, during a verification and before a drill's kill
        self.skips_interval = False  # the next resumable save is due as soon as the budget allows it
        self.is_round_open: Callable[[], bool] | None = None  # in a job's rank, this alone makes a save due
        self._has_retry = self._has_retried = False
        self._postponed_until = self._released_at = -math.inf
        self._limit = math.inf  # when the job ends
        # Whether the program has handled a signal that announces the limit. Its variables may then tell it to
        # stop, and a run that continued with those would stop too.
        self.is_warned: Callable[[], bool] = lambda: False

    @property
    def last_cost(self) -> float:
        """The pause of the last save, or 0 if there has been none."""
        return self._last_cost

    @property
    def _least_interval(self) -> float:
        return max(self.interval, self.write_interval)

    def set_time_left(self, seconds: float) -> None:
        """Records when the job reaches its time limit."""
        self._limit = self._clock() + seconds

    def is_due_before_limit(self) -> bool:
        """Returns whether the job's time limit calls for a save now, whatever the interval and the budget."""
        now = self._clock()
        if self._last_save >= self._limit or now < self._postponed_until:
            return False
        work_left = self._limit - LIMIT_MARGIN_S - LIMIT_PAUSES * self._last_cost - self._last_save
        if self._saves and work_left < max(LIMIT_WORK_S, WORK_PER_PAUSE * self._last_cost):
            return False
        return now >= self._last_save + work_left / 2 and not self.is_warned()

    def restart(self, expected_cost: float) -> None:
        """For a cell that has been loaded after a crash. It keeps the interval that this cost had led to."""
        self._started = self._last_resumable = self._last_save = self._clock()
        self._last_cost = self.expected_cost = expected_cost

    def forget_costs(self) -> None:
        """For a cell whose training starts. The saves of its set-up say nothing about the next ones."""
        if self._saves:
            self._charged = self._last_cost = self.expected_cost = self.planned_wait = 0.0
            self._saves = 0

    def expected_interval(self) -> float:
        """Between resumable saves from now on, if the loop's iterations are short."""
        return real_interval(self.interval, self.expected_cost)

    def describe_progress(self) -> dict[str, float]:
        """When the last resumable save ended, how long the cell had worked by then, and what a save costs."""
        if not math.isfinite(self._started + self._last_resumable):  # see expire()
            return {}
        worked = max(0.0, self._last_resumable - self._started - self._spent)
        return {"monotonic": self._last_resumable, "worked": worked, "cost": self.expected_cost}

    def postpone(self) -> None:
        """The cell has caught an interrupt. A savepoint in its last lines would hide the interrupted loop."""
        self._postponed_until = self._clock() + INTERRUPT_GRACE * self.interval

    def _is_affordable(self, now: float, share: float) -> bool:
        return self._charged + self.expected_cost <= share * (now - self._started)

    def is_affordable(self) -> bool:
        """Whether the budget allows a resumable save now, due or not."""
        return self._is_affordable(self._clock(), RESUMABLE_SHARE)

    def _affordable_at(self) -> float:
        """Returns when the budget covers a resumable save, over the whole cell and since the last one."""
        overall = self._started + (self._charged + self.expected_cost) / RESUMABLE_SHARE
        return max(overall, self._last_resumable - self._last_cost + self.expected_cost / RESUMABLE_SHARE)

    def seconds_until_due(self) -> float:
        """Of the next resumable save; negative if it is overdue."""
        return max(self._last_resumable + self._least_interval, self._affordable_at()) - self._clock()

    def resumable_is_due(self) -> bool:
        return self.is_round_open() if self.is_round_open else self.is_own_time()

    def wants_boundary(self) -> bool:
        return self.parking or self.resumable_is_due()

    def is_forced(self) -> bool:
        """Returns whether something other than the passing of time asks for a save."""
        return self.urgent or self.requested or self.may_stop_cell() or self.early

    def may_stop_cell(self) -> bool:
        """Returns whether the cell may end at its next savepoint."""
        return self.pausing or self.interrupting or self.preempting

    def is_own_time(self) -> bool:
        if self.is_forced() or self.is_due_before_limit():
            return True
        now = self._clock()
        if now < self._postponed_until or self.is_held:
            return False
        if now - self._last_resumable < self._least_interval and not self.skips_interval:
            return False
        return self._has_retry or now >= self._affordable_at()

    def can_wait(self) -> bool:
        """Whether a save that is due may be left to a later iteration, while the last one is being sent."""
        if self.is_forced() or self.is_round_open:
            return False
        return self._last_save == self._last_resumable  # after a snapshot, that may be an epoch away

    def skip_attempt(self) -> None:
        """Starts the wait for the next attempt, after one that was known to fail and so has cost nothing."""
        self._last_save = self._clock()
        self._has_retry = False

    def allow_retry(self) -> None:
        """The last save was in the wrong place. Once per resumable save, the next borrows from the budget."""
        self._has_retry, self._has_retried = not self._has_retried, True

    def release(self) -> None:
        """Ends a hold. An overdue savepoint gets its usual time to find a boundary before a snapshot is due."""
        self.is_held, self._released_at = False, self._clock()

    def restart_interval(self) -> None:
        """Counts the next interval from now."""
        self._last_resumable = self._last_save = self._clock()

    def expire(self) -> None:
        """Ends the current interval and lifts the cell's budget, so that `reitos doctor` need not wait."""
        self._started = self._last_resumable = -math.inf
        self.is_held = False

    def allows_early_save(self, unsaved_min: float, cost_max: float, first_cost: float) -> bool:
        """first_cost: an estimate, for a cell that has not saved yet."""
        if self.is_held:
            return False
        now = self._clock()
        is_cheap = (self._last_cost or first_cost) <= cost_max
        has_work = now - self._last_resumable >= unsaved_min
        return is_cheap and has_work and self._is_affordable(now, RESUMABLE_SHARE)

    def snapshot_is_due(self, in_loop: bool) -> bool:
        if self.urgent:
            return not in_loop
        if self.is_held:
            return False
        now = self._clock()
        due_at = max(self._last_save + self._least_interval, self._released_at)
        due_at += self._least_interval * LOOP_GRACE * in_loop
        return now >= due_at and self._is_affordable(now, SNAPSHOT_SHARE)

    def _charge(self, cost: float, elapsed: float) -> None:
        self._saves += 1
        self._spent += cost
        self.total_cost += cost + self.search_cost
        self._charged += cost + self.search_cost
        self.search_cost = 0.0
        if self._saves <= TRIAL_SAVES:
            self._charged = min(self._charged, RESUMABLE_SHARE * elapsed)
        else:
            self._forgive(cost, elapsed)

    def _forgive(self, cost: float, elapsed: float) -> None:
        debt = max(0.0, self._charged - RESUMABLE_SHARE * elapsed)
        allowance = OUTLIER_INTERVALS * self.interval + OUTLIER_SHARE * elapsed
        forgiven = min(debt, cost - self.expected_cost, allowance - self._forgiven)
        self._forgiven += forgiven
        self._charged -= forgiven

    def recover(self) -> None:
        """What made the last saves slow has passed, so they count as outliers."""
        expected = max(self._least_cost, self._last_cost * WORK_PER_PAUSE * RESUMABLE_SHARE)
        if expected < self.expected_cost:
            self.expected_cost = expected
            self._forgive(self._last_cost, self._last_save - self._started)

    def record_save(self, started: float, resumable: bool) -> None:
        now = self._last_save = self._clock()
        cost = now - started
        self.expected_cost = max(min(cost, self._last_cost), cost * WORK_PER_PAUSE * RESUMABLE_SHARE)
        self._charge(cost, now - self._started)
        self._last_cost, self._least_cost = cost, min(cost, self._least_cost)
        self._has_retry = False
        if resumable:
            self._last_resumable, self._has_retried = now, False
            self.skips_interval = False
            self.planned_wait = self.seconds_until_due()
