"""One clock for all the time in which a save waits for the program's threads, queues and reducers.

Each kind of wait has a limit, and gives up when the save *as a whole* has waited that long. So eleven writers
that do not flush cost as much as one, and a wait with a higher limit still gets its turn after one with a lower
limit has used it up. The limits are in timers.py. The watchdog adds the time in which reducers block, and ends
a savepoint at the highest limit (saving/watchdog.py).

Time in which the machine runs other processes does not count. For the main thread only.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

from reitos.state.common.own_time import OwnTime

POLL_S = 0.005
STEP_MAX_S = 1  # that one attempt counts, which may have waited for the GIL; a longer one was suspended

_waited_s: float | None = None  # None outside a save


@contextlib.contextmanager
def budget() -> Iterator[None]:
    """Surrounds a save. A nested call shares the clock of the outer one."""
    global _waited_s
    if _waited_s is not None:
        yield
        return
    _waited_s = 0.0
    try:
        yield
    finally:
        _waited_s = None


def charge(seconds: float) -> float:
    """Adds to the present save's waiting, and returns the sum."""
    global _waited_s
    if _waited_s is None:
        return seconds
    _waited_s += seconds
    return _waited_s


def wait(attempt: Callable[[float], bool], limit_s: float) -> bool:
    """Returns whether attempt(timeout) has succeeded within the limit. It is called at least once."""
    if attempt(0):
        return True
    with budget():
        watch = OwnTime(STEP_MAX_S)
        charged_s = 0.0
        while True:
            passed_s = watch.read()
            if charge(passed_s - charged_s) >= limit_s:
                return False
            charged_s = passed_s
            if attempt(POLL_S):
                return True


def poll(is_done: Callable[[], bool], limit_s: float) -> bool:
    """Works as wait(), for a condition that nothing signals."""
    def attempt(timeout: float) -> bool:
        if timeout:
            time.sleep(timeout)
        return is_done()

    return wait(attempt, limit_s)
