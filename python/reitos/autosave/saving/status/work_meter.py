"""Notices work that is done for a main thread which does not move: a download, a child or a pool.

A hung run is not idle either. Its main thread may spin, NCCL's native threads always do, and trackers write a
few lines now and then. So the processor time of the first two never counts, and other work must reach a rate.
Only what the main thread visibly waits for counts however small it is.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
import traceback

from reitos import _state
from reitos.scratch import session

CPU_SHARE_MIN = 0.05  # of one core
BYTES_PER_S_MIN = 4096
# A thread in these modules sleeps until data, a task or a result arrives.
WAITING_MODULES = {"socket", "ssl", "multiprocessing.pool", "concurrent.futures._base",
                   "concurrent.futures.thread", "concurrent.futures.process"}
COMMAND_MODULES = {"subprocess", "multiprocessing.popen_fork", "reitos.script.front_ends.calls"}  # os.system()


def _count_bytes(task: int | str) -> int:
    """Returns what a task has written anywhere or read from a disk, or 0 if Linux does not say."""
    with contextlib.suppress(OSError), open(f"/proc/{task}/io", "rb") as file:
        return sum(int(line.split()[1]) for line in file if line.startswith((b"wchar", b"read_bytes")))
    return 0


def _thread_seconds(thread: threading.Thread) -> float:
    """Returns its processor time. pthread_getcpuclockid() could crash if the thread has just ended."""
    with contextlib.suppress(OSError):
        return time.clock_gettime(~(thread.native_id or 0) << 3 | 6)  # Linux's ID of a thread's clock
    return 0


def _modules_of(thread: threading.Thread) -> set[object]:
    innermost = _state.current_frames().get(thread.ident or 0)
    stack = traceback.walk_stack(innermost) if innermost else ()
    return {frame.f_globals.get("__name__") for frame, _ in stack}


class WorkMeter:
    """Of one gap in the main thread's progress. For the timer's thread."""

    def __init__(self) -> None:
        self._last: tuple[float, float, float] | None = None  # the time, the work and the awaited part

    def has_worked(self) -> bool:
        """Returns whether there was work since the first call, or since the last that has returned True."""
        main = threading.main_thread()
        threads = [each for each in threading.enumerate() if each.ident != threading.get_ident()]
        children = list(session.children_of(os.getpid()))
        for pid in children:
            children += session.children_of(pid)
        children_bytes = sum(map(_count_bytes, children))
        written = children_bytes + _count_bytes("self") - _count_bytes("thread-self")
        cpu_s = sum(map(session.cpu_seconds, children)) + os.times().children_user
        cpu_s += sum(_thread_seconds(each) for each in threads if each is not main)
        work = cpu_s / CPU_SHARE_MIN + written / BYTES_PER_S_MIN  # the seconds that it excuses

        modules = _modules_of(main)
        awaited: float = children_bytes if modules & COMMAND_MODULES else 0
        if modules & WAITING_MODULES:
            awaited = sum(_thread_seconds(each) for each in threads if _modules_of(each) & WAITING_MODULES)

        now = time.monotonic()
        self._last = self._last or (now, work, awaited)
        since, earlier_work, earlier_awaited = self._last
        if awaited == earlier_awaited and abs(work - earlier_work) <= now - since:  # a thread's end lowers it
            return False
        self._last = now, work, awaited
        return True
