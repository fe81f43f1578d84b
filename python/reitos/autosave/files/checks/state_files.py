"""Recognizes a program's *state files*: those that it looks for before it writes them, as it does to resume.

To look for a file is to open it for reading, to test whether it exists, or to list a folder above it. The first
write after each savepoint adds the path to a list in that savepoint's undo log, where newer_work.py reads it.
Appending does not count. A file that is missed, as when a child process writes it, counts like any other
output.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from pathlib import Path

from reitos.state.common.event import Event

LIST = "state-files"  # in an undo log's folder, with a JSON string on each line
LOOKUPS_MAX = 20_000  # of a cell; later ones cost almost nothing
LISTED_MAX = 1000  # for each savepoint
FOLDER_LEVELS = 3  # as in out/checkpoint-500/global_step500/model.pt


class Lookups:
    """The absolute paths that the running cell has looked for. For any thread."""

    def __init__(self) -> None:
        self.written: Event[[str, str]] = Event()  # a state file, and the path through which it was looked for
        self._files: set[str] = set()
        self._folders: set[str] = set()
        self._count = 0

    def clear(self) -> None:
        self._files = set()
        self._folders = set()
        self._count = 0

    @property
    def is_full(self) -> bool:
        """Whether no further lookup is noted."""
        return self._count >= LOOKUPS_MAX

    def admit(self) -> bool:
        """Counts a lookup, and returns whether it is worth noting."""
        self._count += 1
        return self._count <= LOOKUPS_MAX

    def note_file(self, path: str) -> None:
        self._files.add(path)

    def note_folder(self, path: str) -> None:
        self._folders.add(path)

    def note_write(self, path: str) -> None:
        if path in self._files:
            self.written.emit(path, path)
            return
        folder = path
        for _ in range(FOLDER_LEVELS):
            folder = folder.rpartition(os.sep)[0]
            if folder in self._folders:
                self.written.emit(path, folder)
                return


class StateFiles:
    """Lists the state files that one execution writes after its last savepoint. For any thread.

    find_log() returns the folder of that savepoint's undo log, if there is one.
    """

    def __init__(self, find_log: Callable[[], str | None]) -> None:
        self._find_log = find_log
        self._listed: tuple[str, set[str]] = "", set()  # the log, and the paths in its list
        self._causes: set[str] = set()  # the lookups that have led to a state file
        self.has_news = False  # another one has, since the reader last reset this

    @property
    def has_any(self) -> bool:
        return self._listed[0] == self._find_log()

    def is_unlisted(self, path: str) -> bool:
        """Returns whether add() has anything to do."""
        log = self._find_log()
        if log is None:
            return False
        if log != self._listed[0]:
            return True
        return path not in self._listed[1] and len(self._listed[1]) < LISTED_MAX

    def add(self, path: str, cause: str) -> None:
        """Call it where a written file is not taken for the run's output. Raises OSError."""
        log = self._find_log()
        assert log is not None
        if log != self._listed[0]:
            self._listed = log, set()
        self._listed[1].add(path)
        if cause not in self._causes:
            self._causes.add(cause)
            self.has_news = True
        with open(Path(log, LIST), "a", encoding="ascii") as file:
            file.write(json.dumps(os.path.realpath(path)) + "\n")


def read_list(log: str | None) -> list[str]:
    """Returns the state files that were written while the savepoint with this undo log was the last."""
    if log is None:
        return []
    try:
        return list(map(json.loads, Path(log, LIST).read_text("ascii").split("\n")[:-1]))
    except (OSError, ValueError):  # there are none, or the list is damaged
        return []


def remove_list(log: str) -> None:
    Path(log, LIST).unlink(missing_ok=True)
