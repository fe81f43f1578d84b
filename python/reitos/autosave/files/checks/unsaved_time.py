"""Notices that a run has gone on long after its last savepoint, and marks that savepoint as stale.

Age alone does not show this: savepoints are far apart if they are costly or iterations are long. So the running
process measures two delays, each of which ends with its next savepoint:

| Delay   | Starts when                                                        | Is long after |
| Blocked | An obstacle prevents a savepoint, or the job stops being saved     | BLOCKED_MIN_S |
| Overdue | A savepoint is due, and the run has not reached the end of a loop  | OVERDUE_MIN_S |

A long delay must also exceed DELAY_FACTOR intervals, and as many times the longest one that the run has come
through. The marks are empty files in the savepoint's undo log, whose modification time is the start of the
delay. If they cannot be written, the savepoint counts as current.

The mark BEHIND waits for neither the intervals nor OVERDUE_MIN_S, and counts only for a program's own state
files (state_files.py). A savepoint with more work than BEHIND_SAVED_MAX_S does not get it: if such a file is
taken for a state file by mistake, starting over would lose far more than continuing repeats.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

STALE = "stale"  # the run has gone on for long
SUPERSEDED = "superseded"  # and for at least SUPERSEDED_SHARE of the time that the savepoint holds
BEHIND = "behind"  # its next savepoint is later than any before
SUPERSEDED_SHARE = 0.1
BEHIND_SAVED_MAX_S = 1800  # SUPERSEDED_SHARE of it is the three minutes until a savepoint is stale, by default
DELAY_FACTOR = 2
BLOCKED_MIN_S = 3
OVERDUE_MIN_S = 30  # with a short interval, a slow import must not count
POLL_GAP_MIN_S = 1


@dataclass
class Delay:
    minimum_s: float
    longest_s: float = 0  # of those that have ended with a savepoint
    seconds: float | None = None  # None until it starts

    def advance(self, elapsed_s: float, starts: bool) -> None:
        if self.seconds is not None:
            self.seconds += elapsed_s
        elif starts:
            self.seconds = 0

    def end(self) -> None:
        self.longest_s = max(self.longest_s, self.seconds or 0)
        self.seconds = None

    def is_unusual(self, minimum_s: float) -> bool:
        return self.seconds is not None and self.seconds >= max(minimum_s, DELAY_FACTOR * self.longest_s)

    def is_long(self, interval_s: float) -> bool:
        return self.is_unusual(max(self.minimum_s, DELAY_FACTOR * interval_s))


class UnsavedTime:
    """One for each execution. poll() runs on the timer's thread, and the rest on the main thread.

    unobserved(): a context in which a written file is not the run's output.
    """

    def __init__(self, unobserved: Callable[[], AbstractContextManager[None]],
                 clock: Callable[[], float] = time.monotonic) -> None:
        self._unobserved = unobserved
        self._clock = clock
        self._lock = threading.Lock()
        self._polled = clock()
        self._blocked = Delay(BLOCKED_MIN_S)
        self._overdue = Delay(OVERDUE_MIN_S)
        self._log: str | None = None  # the folder of the last savepoint's undo log
        self._saved_s = 0.0
        self._delayed_since_ns = 0
        self._marks: set[str] = set()
        self.has_stopped_saving = False  # for good; any thread may set it

    @property
    def is_stale(self) -> bool:
        return STALE in self._marks

    @property
    def is_behind(self) -> bool:
        return BEHIND in self._marks

    @property
    def log(self) -> str | None:
        """The folder of the last savepoint's undo log."""
        return self._log

    def capture(self) -> list[float]:
        """Returns the longest delays, for the savepoint that is being taken."""
        return [max(delay.longest_s, delay.seconds or 0) for delay in (self._blocked, self._overdue)]

    def resume(self, captured: Sequence[float]) -> None:
        self._blocked.longest_s, self._overdue.longest_s = captured

    def restart(self, log: str | None, saved_s: float) -> None:
        """Starts to measure from a savepoint that holds `saved_s` of work. log: the folder of its undo log."""
        with self._lock:
            self._blocked.end()
            self._overdue.end()
            self._log = log
            self._saved_s = saved_s
            self._delayed_since_ns = 0
            self._marks.clear()

    def return_to(self, log: str | None) -> None:
        """Marks this earlier undo log from now on, because the last savepoint has been withdrawn."""
        with self._lock:
            self._log = log
            self._marks.clear()

    def poll(self, interval_s: float, is_due: bool, is_blocked: bool) -> None:
        """Advances the delays, and writes the marks that they call for. Raises OSError, once for each mark."""
        with self._lock:
            now = self._clock()
            # After a longer gap between polls, the process has been suspended, and has done no work.
            elapsed_s = min(now - self._polled, max(interval_s, POLL_GAP_MIN_S))
            self._polled = now
            if self.has_stopped_saving:
                is_blocked = True
                self._blocked.longest_s = 0
            self._blocked.advance(elapsed_s, is_blocked)
            self._overdue.advance(elapsed_s, is_due or is_blocked)
            if self._overdue.seconds is None:
                return
            self._delayed_since_ns = self._delayed_since_ns or time.time_ns()
            is_late = self._blocked.is_unusual(0) or self._overdue.is_unusual(BLOCKED_MIN_S)
            if is_late and self._saved_s <= BEHIND_SAVED_MAX_S:
                self._mark(BEHIND)
            if not self._blocked.is_long(interval_s) and not self._overdue.is_long(interval_s):
                return
            if self._overdue.seconds >= SUPERSEDED_SHARE * self._saved_s:
                self._mark(SUPERSEDED)
            self._mark(STALE)

    def _mark(self, name: str) -> None:
        if self._log is None or name in self._marks:
            return
        self._marks.add(name)
        path = Path(self._log, name)
        with self._unobserved():
            path.touch(0o600)
            os.utime(path, ns=(self._delayed_since_ns, self._delayed_since_ns))


def read_marks(log: str | None) -> dict[str, int]:
    """Returns the marks in an undo log's folder, each with the time at which the delay started."""
    if log is None:
        return {}
    paths = [Path(log, name) for name in (STALE, SUPERSEDED)]
    return {path.name: path.stat().st_mtime_ns for path in paths if path.exists()}


def is_marked_behind(log: str | None) -> bool:
    return log is not None and Path(log, BEHIND).exists()


def mark_superseded(log: str) -> None:
    """Makes whatever is written from now on newer work than that savepoint. Raises OSError."""
    for name in {STALE, SUPERSEDED} - read_marks(log).keys():
        Path(log, name).touch(0o600)


def remove_marks(log: str) -> None:
    """Makes a savepoint current again, once the run has returned to it."""
    for name in STALE, SUPERSEDED, BEHIND:
        Path(log, name).unlink(missing_ok=True)
