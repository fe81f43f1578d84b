"""Bounded polling, for tests that wait for an event."""

import time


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
