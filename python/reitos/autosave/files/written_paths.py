"""The one list of the paths that a process's cells have changed, by whatever means."""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from reitos.autosave.files import file_clock
from reitos.autosave.files.nodes import Node, is_real_folder, node_at
from reitos.state.common.disk_walk import DiskWalk

PATHS_MAX = 100_000
RECENT_MAX = 1000  # for those who examine each file at every savepoint


class _Entry(NamedTuple):
    cell: str  # identifies a cell's code, in all of its runs
    run: int  # counts the cells of this process
    is_content: bool  # it was opened for writing, or another file was renamed to it
    was: Node | None  # see WrittenPaths.add()


class PathReader:
    """Gives one feature each path that enters the list, also those that are written between cells.

    `refreshed` returns a context in which the list is up to date, and nothing else changes it.
    """

    def __init__(self, refreshed: Callable[[], contextlib.AbstractContextManager[Any]]) -> None:
        self._refreshed = refreshed
        self._since_ns = file_clock.now()
        self._pending: dict[str, bool] = {}  # with `is_certain`
        self.is_complete = True  # since it was created, up to the last take()

    def add(self, path: str, is_certain: bool) -> None:
        if len(self._pending) < PATHS_MAX:
            self._pending[path] = is_certain or self._pending.get(path, False)
        else:
            self.is_complete = False

    def take(self) -> list[str]:
        """Returns the paths since the last call, without files that were opened for writing but not changed."""
        with self._refreshed():
            pending, self._pending = self._pending, {}
            moved = [path for path, is_certain in pending.items() if is_certain and is_real_folder(path)]
            paths = [path for path, is_certain in pending.items() if is_certain or self._has_changed(path)]
            return [*paths, *self._find_entries(moved)]

    def _has_changed(self, path: str) -> bool:
        try:
            return os.stat(path).st_ctime_ns >= self._since_ns or os.path.islink(path)
        except (OSError, ValueError):  # it has been removed, or the call was given no valid path
            return "\0" not in path

    def _find_entries(self, folders: list[str]) -> Iterator[str]:
        """Yields what has got a new path because its folder was renamed."""
        walk = DiskWalk(folders, PATHS_MAX, skipped_errors=(OSError,))
        for _, entries in walk:
            for entry in entries:
                yield entry.path
                if entry.is_dir(follow_symlinks=False):
                    walk.enter(entry.path)
        self.is_complete &= not walk.unread


class WrittenPaths:
    """Paths are absolute, and not always resolved. The caller serializes access."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}  # in the order of their last changes
        self._cell = ""
        self._run = 0
        self.revised: set[str] = set()  # the first paths that the cell has written more than once
        self.is_complete = True  # for the running or last cell
        self.readers: list[PathReader] = []

    def begin(self, cell: str) -> None:
        self._cell = cell
        self._run += 1
        self.revised = set()
        self.is_complete = True

    def note_unknown(self) -> None:
        """Records that the cell may have changed paths that are not in the list."""
        self.is_complete = False
        for reader in self.readers:
            reader.is_complete = False

    def announce(self, path: str, is_certain: bool = False) -> None:
        """Gives the readers a path, which need not be a cell's.

        is_certain: it counts whatever its time stamp, and with all below it, as the target of a rename does.
        """
        for reader in self.readers:
            reader.add(path, is_certain)

    def add(self, path: str, is_content: bool, was: Node | None = None) -> None:
        """was: the file before a call that may change nothing, as when SQLite opens a database to read it."""
        self.announce(path)
        earlier = self._entries.pop(path, None)
        is_revised = is_content and earlier is not None and earlier.is_content and earlier.run == self._run
        if is_revised and len(self.revised) < RECENT_MAX:
            self.revised.add(path)
        if earlier is not None and earlier.is_content:
            is_content, was = True, earlier.was
        self._entries[path] = _Entry(self._cell, self._run, is_content, was)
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

    def is_unchanged(self, path: str) -> bool:
        """Returns whether a listed file has only been opened so far."""
        was = self._entries[path].was
        return was is not None and was == node_at(path)

    def of_run(self) -> list[str]:
        """Returns what the running or last cell has created, changed, renamed or removed, oldest first."""
        newest = itertools.takewhile(lambda path: self._entries[path].run == self._run, reversed(self._entries))
        return list(newest)[::-1]

    def recent(self, of_this_cell: bool = False) -> list[str]:
        """Returns the last paths that any cell, or any run of this one, has given contents, oldest first."""
        paths = (path for path, entry in reversed(self._entries.items())
                 if entry.is_content and (not of_this_cell or entry.cell == self._cell))
        return list(itertools.islice(paths, RECENT_MAX))[::-1]
