"""Detects writes of native code, which raise no audit events, from Linux's I/O accounting.

The counts include pipes and memory files, so they show only that something may have been written.
"""

from __future__ import annotations

import collections
import os
import threading

from reitos.autosave.files.undo_log import appends

WAKEUP_BYTES = 8  # ZeroMQ writes so many to an eventfd when the cell prints
ATTEMPTS_MAX = 20
LOCK_S = 1

_uncounted: collections.Counter[int] = collections.Counter()  # by thread, in the units of _read()
# Keeps `_uncounted` in step with Linux's count. After a time-out, a cell may only seem to have written.
_lock = threading.RLock()


def write_uncounted(fd: int, data: bytes, offset: int) -> None:
    """Writes to a file of ours without moving the counts. For any thread; raises OSError."""
    is_held = _lock.acquire(timeout=LOCK_S)
    try:
        _uncounted[threading.get_ident()] += os.pwrite(fd, data, offset) - WAKEUP_BYTES
    finally:
        if is_held:
            _lock.release()


def _read(task: str) -> int | None:
    """Returns the bytes that /proc/`task` has written, less WAKEUP_BYTES for each call; None if unknown."""
    try:
        fd = os.open(f"/proc/{task}/io", os.O_RDONLY)
        try:
            words = os.read(fd, 512).split()
        finally:
            os.close(fd)
    except OSError:  # Linux was built without I/O accounting, or the thread has ended
        return None
    return int(words[words.index(b"wchar:") + 1]) - WAKEUP_BYTES * int(words[words.index(b"syscw:") + 1])


def _without_undo_logs(count: int) -> int:
    return count - appends.size + WAKEUP_BYTES * appends.calls


def of_thread() -> int:
    """Returns a count that changes when this thread writes, or 0 if Linux keeps none."""
    count = _read("thread-self")
    return 0 if count is None else _without_undo_logs(count) - _uncounted[threading.get_ident()]


def of_process(ignored_thread: int | None) -> int | None:
    """Returns a count that changes when any other thread or a reaped child writes; None if unknown."""
    task = f"self/task/{ignored_thread}"
    for _ in range(ATTEMPTS_MAX):
        ignored = ignored_thread and _read(task)
        is_held = _lock.acquire(timeout=LOCK_S)
        try:
            total = _read("self")
            ours = _uncounted.total()
        finally:
            if is_held:
                _lock.release()
        if not total:  # every kernel has written something, so 0 is from a sandbox that does not count
            return None
        if not ignored_thread or ignored == _read(task):
            return _without_undo_logs(total - ours - (ignored or 0))
    return None
