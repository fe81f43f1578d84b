"""The one list of the paths that a process's cells have changed, by whatever means."""

from __future__ import annotations

import itertools
import os
from typing import NamedTuple

PATHS_MAX = 100_000
RECENT_MAX = 1000  # for those who examine each file at every savepoint


class _Entry(NamedTuple):
    cell: str  # identifies a cell's code, in all of its runs
    run: int  # counts the cells of this process
    is_content: bool  # it was opened for writing, or another file was renamed to it


class WrittenPaths:
    """Paths are absolute, and not always resolved. The caller serializes access."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}  # in the order of their last changes
        self._cell = ""
        self._run = 0
        self.is_complete = True  # for the running or last cell

    def begin(self, cell: str) -> None:
        self._cell = cell
        self._run += 1
        self.is_complete = True

    def note_unknown(self) -> None:
        """Records that the cell may have changed paths that are not in the list."""
        self.is_complete = False

    def add(self, path: str, is_content: bool) -> None:
        earlier = self._entries.pop(path, None)
        is_content |= earlier is not None and earlier.is_content
        self._entries[path] = _Entry(self._cell, self._run, is_content)
        if len(self._entries) > PATHS_MAX:
            for oldest in list(itertools.islice(self._entries, RECENT_MAX)):
                if self._entries.pop(oldest).run == self._run:
                    self.is_complete = False

    def add_moved(self, folder: str, target: str) -> None:
        """Adds the new names of the recent paths in a folder that is about to be renamed."""
        for prefix in {os.path.normpath(folder) + os.sep, os.path.realpath(folder) + os.sep}:
            for path in map(os.path.normpath, self.recent()):
                if path.startswith(prefix):
                    self.add(os.path.join(target, path.removeprefix(prefix)), is_content=True)

    def of_run(self) -> list[str]:
        """Returns what the running or last cell has created, changed, renamed or removed, oldest first."""
        newest = itertools.takewhile(lambda path: self._entries[path].run == self._run, reversed(self._entries))
        return list(newest)[::-1]

    def recent(self, of_this_cell: bool = False) -> list[str]:
        """Returns the last paths that any cell, or any run of this one, has given contents, oldest first."""
        paths = (path for path, entry in reversed(self._entries.items())
                 if entry.is_content and (not of_this_cell or entry.cell == self._cell))
        return list(itertools.islice(paths, RECENT_MAX))[::-1]
