"""The deadline of all waits in tests, and bounded polling for an event.

A deadline only ends a test that hangs. REITOS_TEST_TIME_SCALE multiplies every one, for a slow machine.
"""

import math
import os
import time
from pathlib import Path

CLOCK_REALTIME_COARSE = 5  # the clock of files' time stamps
TIME_SCALE = float(os.environ.get("REITOS_TEST_TIME_SCALE") or 1)
if not 0 < TIME_SCALE < float("inf"):
    raise ValueError(f"REITOS_TEST_TIME_SCALE must be a positive number, not {TIME_SCALE}")


def scaled(seconds):
    """A limit for a wait that DEADLINE does not suit: a long job, or one that must end before some timer."""
    return math.ceil(seconds * TIME_SCALE)


DEADLINE = scaled(120)  # below the limit of a whole test (pytest.ini), so that the wait reports what it missed

# An expression for a cell that a test interrupts. One long time.sleep() would sometimes miss the signal:
# CPython does not check for signals between releasing the GIL and the system call.
UNTIL_INTERRUPTED = "any(__import__('time').sleep(0.05) for _ in range(72000))"


def wait_until(predicate, what="the condition", timeout=DEADLINE, details=None, interval=0.1):
    """Poll `predicate` until it returns a true value, and return that value.

    `what` completes the sentence "timed out waiting for ...", to which the result of `details()` is added.
    `interval` is the longest pause between polls, in seconds. Exceptions from `predicate` propagate.
    """
    __tracebackhide__ = True
    deadline = time.monotonic() + timeout
    pause = 0.005
    while True:
        # Read the clock first, so that a process that was stalled polls once more before it fails.
        expired = time.monotonic() >= deadline
        value = predicate()
        if value:
            return value
        if expired:
            message = f"timed out after {timeout:g} s waiting for {what} (last value: {value!r})"
            raise AssertionError(f"{message}\n{details()}" if details else message)
        time.sleep(min(pause, interval))
        pause = min(pause * 1.5, interval)


def assert_holds(predicate, what, seconds):
    """Assert that `predicate` stays true for `seconds`.

    For showing that a timer does *not* act, where no event can be awaited. Load can make this check
    weaker, but cannot make it fail.
    """
    __tracebackhide__ = True
    deadline = time.monotonic() + seconds
    while True:
        expired = time.monotonic() >= deadline
        assert predicate(), f"no longer true: {what}"
        if expired:
            return
        time.sleep(0.05)


def wait_until_blocked(pid):
    """Wait until every thread of a process sleeps, that is, until it has handled its pending input."""

    def is_blocked():
        try:
            stats = [task.joinpath("stat").read_text() for task in Path(f"/proc/{pid}/task").iterdir()]
        except (FileNotFoundError, ProcessLookupError):  # a thread has just exited
            return False
        return all(stat.rpartition(")")[2].split()[0] == "S" for stat in stats)

    wait_until(is_blocked, f"process {pid} to block")


def wait_for_file_clock():
    """Wait until the time stamps of later changes to files exceed those of all earlier ones.

    They advance with Linux's tick. A test can act twice within one, but a person cannot.
    """
    now_ns = time.time_ns()
    wait_until(lambda: time.clock_gettime_ns(CLOCK_REALTIME_COARSE) > now_ns, "the next tick")


def code_setting_timers(**values):
    """Return a line of Python that changes entries of python/reitos/state/common/timers.py in a kernel.

    It binds no variable. The values last until the process ends.
    """
    return f"__import__('sys').modules['reitos.state.common.timers'].timers.set(**{values})"


def code_waiting_for(path):
    """Return a line of Python that holds a cell until the test creates `path`."""
    return f"while not __import__('os').path.exists({str(path)!r}): __import__('time').sleep(0.01)\n"
