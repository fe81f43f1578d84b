"""Keeps the workers of this process's contexts within a memory limit.

The policy is GreedyDual-Size (Cao and Irani, 1997). A context's priority is the clock at its last use plus
its set-up time per byte. The idle context with the lowest priority is evicted, and the clock advances to that
priority, so that an expensive context which is no longer used eventually goes too. Only a set-up triggers it.
"""

from __future__ import annotations

import re
import threading
import weakref
from pathlib import Path
from typing import Protocol

from reitos.resources import cgroup

DEFAULT_SHARE = 0.8


class Resident(Protocol):
    last_used: float  # clock() at that time

    def resident_workers(self) -> dict[int, float]:
        """The set-up time in seconds, by process ID."""

    def evict_if_idle(self) -> bool: ...


_lock = threading.Lock()
_residents = weakref.WeakSet[Resident]()
_clock = 0.0
_limit: int | None = None


def set_memory_limit(limit: int | None) -> None:
    """Sets the bytes that the workers of all this process's contexts may use. None restores the default."""
    global _limit
    if limit is not None and (not isinstance(limit, int) or limit <= 0):
        raise ValueError(f"the memory limit must be a positive number of bytes or None, not {limit!r}")
    _limit = limit


def set_default_memory_limit(limit: int | None) -> None:
    global _limit
    _limit = _limit or limit


def clock() -> float:
    return _clock


def register(resident: Resident) -> None:
    with _lock:
        _residents.add(resident)


def process_memory(pid: int) -> int:
    """The proportional set size in bytes, which divides shared pages among their users. 0 if it has exited."""
    try:
        found = re.search(r"^Pss:\s+(\d+) kB", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.MULTILINE)
    except OSError:
        return 0
    return int(found[1]) << 10 if found else 0


def enforce_limit(newcomer: Resident) -> None:
    global _clock
    with _lock:
        if len(_residents) < 2:
            return
        candidates, used = [], 0
        for resident in _residents:
            workers = resident.resident_workers()
            size = sum(map(process_memory, workers))
            used += size
            if size and resident is not newcomer:
                candidates.append((resident.last_used + sum(workers.values()) / size, size, resident))
        limit = _limit or DEFAULT_SHARE * cgroup.memory_limit()
        for priority, size, resident in sorted(candidates, key=lambda candidate: candidate[0]):
            if used > limit and resident.evict_if_idle():
                used -= size
                _clock = max(_clock, priority)
