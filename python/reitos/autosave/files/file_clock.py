"""The clock of files' time stamps, which lags behind time.time_ns() by up to a tick of 1 to 10 ms.

Times are nanoseconds since the epoch. A wait ends after 20 ms at the latest, as when the clock was set back.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time

from reitos.state.common import locked_files

F_GET_SEALS = 1034  # only files in memory answer it
CLOCK_REALTIME_COARSE = 5  # the time module does not name it
TICK_POLLS, TICK_POLL_S = 40, 0.0005


def now() -> int:
    """No later change to a file gets an earlier time stamp."""
    return time.clock_gettime_ns(CLOCK_REALTIME_COARSE)


def stamp_next_write(path: str) -> bool:
    """Makes the next write through a memory map change the file's time. Returns False if that is impossible.

    Only the first write to a clean page does so, and the pages of tmpfs never become clean.
    """
    with contextlib.suppress(OSError), locked_files.reading(path) as file:
        with contextlib.suppress(OSError):  # it is on a disk
            fcntl.fcntl(file, F_GET_SEALS)
            return False
        os.fdatasync(file)
        return True
    return False


def barrier() -> int:
    """Returns a time that earlier time stamps do not exceed, and later ones do."""
    time_ns = time.time_ns()
    for _ in range(TICK_POLLS):
        if now() > time_ns:
            break
        time.sleep(TICK_POLL_S)
    return time_ns
