"""Counts the disk space that the undo logs of one cell hold, and says how much the disk can spare."""

from __future__ import annotations

import collections

# No event precedes a write() call, so this much stays free for what a cell writes between two heartbeats.
RESERVE_BYTES = 2 << 30
AMPLE_SHARE = 3  # of the space beyond the reserve
SCARCE_SHARE = 50  # of a disk without that reserve, so that small files can still return
UNLIMITED = 1 << 60


def disk_allowance(available: int) -> int:
    """Returns the bytes that logs may hold, given what would be free without them."""
    return max((available - RESERVE_BYTES) // AMPLE_SHARE, available // SCARCE_SHARE)


class Holdings:
    """A key is the name of a copy, or the inode of a deleted file, which several logs may link."""

    def __init__(self) -> None:
        self.bytes = 0
        self.budget = UNLIMITED  # what the space budget leaves for these logs
        self.holders: collections.Counter[str] = collections.Counter()
        self._sizes: dict[str, int] = {}

    def limit(self, free: int) -> int:
        return min(self.budget, disk_allowance(free + self.bytes))

    def add(self, key: str, size: int) -> None:
        self.holders[key] += 1
        if key not in self._sizes:
            self._sizes[key] = size
            self.bytes += size

    def remove(self, key: str) -> None:
        assert self.holders[key] > 0
        self.holders[key] -= 1
        if not self.holders[key]:
            del self.holders[key]
            self.bytes -= self._sizes.pop(key)
