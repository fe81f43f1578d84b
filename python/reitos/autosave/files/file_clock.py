"""The clock of files' time stamps, which lags behind time.time_ns() by up to a tick of 1 to 10 ms.

Times are nanoseconds since the epoch. A wait ends after 20 ms at the latest, as when the clock was set back.
"""

from __future__ import annotations

import time

CLOCK_REALTIME_COARSE = 5  # the time module does not name it
TICK_POLLS, TICK_POLL_S = 40, 0.0005


def now() -> int:
    """No later change to a file gets an earlier time stamp."""
    return time.clock_gettime_ns(CLOCK_REALTIME_COARSE)


def barrier() -> int:
    """Returns a time that earlier time stamps do not exceed, and later ones do."""
    time_ns = time.time_ns()
    for _ in range(TICK_POLLS):
        if now() > time_ns:
            break
        time.sleep(TICK_POLL_S)
    return time_ns
