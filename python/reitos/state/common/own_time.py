"""Tells a hang from a busy machine, for limits that give work up.

A thread's *own time* is the time in which it computes or blocks. It leaves out the time in which the thread
waits for a processor. Linux does not report for how long a job was suspended, so each interval between two
readings counts only up to a bound.
"""

from __future__ import annotations

import contextlib
import io
import os
import resource
import time
from collections.abc import Iterable


def _read(path: str) -> bytes:
    with io.FileIO(path) as file:  # a notebook may have wrapped open()
        return file.read(4096)


def _queued_seconds(task: int | str = "thread-self") -> float:
    """Returns how long a thread has waited for a processor, or 0 if the system does not say."""
    try:
        return int(_read(f"/proc/{task}/schedstat").split()[1]) / 1e9
    except (OSError, IndexError):
        return 0.0


def unqueued_clock() -> float:
    """Returns the seconds of a clock that stands still while this thread waits for a processor."""
    return time.monotonic() - _queued_seconds()


class OwnTime:
    """A stopwatch for the thread that creates it. That thread calls read() about every `step_s` seconds."""

    def __init__(self, step_s: float) -> None:
        self._step_s = step_s
        self._seconds = 0.0
        self._sample()

    def _sample(self) -> None:
        self._clock_s = unqueued_clock()
        self._cpu_s = time.thread_time()
        self._sleeps = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw

    def read(self) -> float:
        """Returns the thread's own time since the start."""
        clock_s, cpu_s, sleeps = self._clock_s, self._cpu_s, self._sleeps
        self._sample()
        passed = self._cpu_s - cpu_s
        if self._sleeps != sleeps:
            passed = max(passed, self._clock_s - clock_s)
        self._seconds += min(passed, self._step_s)
        return self._seconds


class PeerTime:
    """A stopwatch for a wait for other processes. Any thread may read it.

    It leaves out the longest time for which the main thread of one of them has waited for a processor.
    """

    def __init__(self, pids: Iterable[int]) -> None:
        self._started = time.monotonic()
        self._queued = {pid: _queued_seconds(pid) for pid in pids}

    def read(self) -> float:
        """Returns the seconds since the start, less the delay of the processes that are still running."""
        delays = [_queued_seconds(pid) - before for pid, before in self._queued.items()]
        return max(0.0, time.monotonic() - self._started - max([0.0, *delays]))

    def has_reached(self, seconds: float) -> bool:
        """Returns whether read() is at least `seconds`. It reads no file while that is impossible."""
        return time.monotonic() - self._started >= seconds and self.read() >= seconds


def siblings_and_children() -> list[int]:
    """Returns this process, and those that it or its parent has started from the main thread."""
    pids = [os.getpid()]
    for parent in os.getppid(), os.getpid():
        with contextlib.suppress(OSError):  # Linux may be built without this file
            pids += map(int, _read(f"/proc/{parent}/task/{parent}/children").split())
    return pids


def is_working(pid: int) -> bool:
    """Returns whether a thread of another process runs, or waits for a processor or a disk."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:  # it has ended, or is hidden
        return False
    for thread in threads:
        with contextlib.suppress(OSError):  # the thread has ended
            if _read(f"/proc/{pid}/task/{thread}/stat").rpartition(b") ")[2].startswith((b"R", b"D")):
                return True
    return False
