"""Bounded polling, for tests that wait for an event."""

import time
from pathlib import Path


def wait_until(predicate, what, timeout=60):
    """Poll `predicate` until it returns a true value, and return that value.

    `what` completes the sentence "timed out waiting for ...". The timeout (seconds) only bounds a
    failing test, so keep it generous. Exceptions from `predicate` propagate.
    """
    __tracebackhide__ = True
    deadline = time.monotonic() + timeout
    interval = 0.005
    while True:
        # Read the clock first, so that a process that was stalled polls once more before it fails.
        expired = time.monotonic() >= deadline
        value = predicate()
        if value:
            return value
        if expired:
            raise AssertionError(f"timed out after {timeout} s waiting for {what} (last value: {value!r})")
        time.sleep(interval)
        interval = min(interval * 1.5, 0.1)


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


def code_waiting_for(path):
    """Return a line of Python that holds a cell until the test creates `path`."""
    return f"while not __import__('os').path.exists({str(path)!r}): __import__('time').sleep(0.01)\n"
