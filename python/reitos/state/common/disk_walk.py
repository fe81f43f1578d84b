"""The bounded walk that searches of disks share. ignored_paths.py says what they leave out."""

from __future__ import annotations

import collections
import itertools
import os
from collections.abc import Iterable, Iterator

UNREADABLE = FileNotFoundError, NotADirectoryError, PermissionError


class DiskWalk:
    """Yields (folder, entries) for `tops` and for the folders passed to enter(), each once.

    It stops after `limit` entries, or with `per_folder`, which bounds each folder, after the folder that
    reaches the limit. `unread` holds the folders that it has not read to their end. A folder that raises one
    of `skipped_errors` is left out; any other error reaches the caller.
    """

    def __init__(self, tops: Iterable[str], limit: int, per_folder: int = 0,
                 skipped_errors: tuple[type[OSError], ...] = UNREADABLE) -> None:
        self._limit, self._per_folder, self._skipped_errors = limit, per_folder, skipped_errors
        self.unread = set(tops)
        self._entered = set(self.unread)
        self._queue = collections.deque(sorted(self.unread))

    def enter(self, folder: str) -> None:
        """Queues a folder. Folders are read breadth-first."""
        if folder not in self._entered:
            self._queue.append(folder)
            self._entered.add(folder)
            self.unread.add(folder)

    def __iter__(self) -> Iterator[tuple[str, list[os.DirEntry[str]]]]:
        while self._queue and self._limit > 0:
            folder = self._queue.popleft()
            try:
                with os.scandir(folder) as scan:
                    entries = list(itertools.islice(scan, self._per_folder or self._limit))
                    if next(scan, None) is None:
                        self.unread.remove(folder)
            except self._skipped_errors:
                self.unread.remove(folder)
                continue
            self._limit -= len(entries)
            yield folder, entries
