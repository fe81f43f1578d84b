"""What the running or last cell has done with files, besides the paths that it has written (written_paths.py).

That list has the files that a cell opens. A cell also writes through descriptors that earlier cells have
opened, which only a comparison of those files shows.
This record is for the main thread, and never changes a file.
"""

from __future__ import annotations

import contextlib
import os
import stat
import time
from collections.abc import Iterable

from reitos.autosave.files import events, file_clock
from reitos.state.common import audit_events
from reitos.state.common.audit_events import Note
from reitos.state.common.event import Event

Files = dict[str, os.stat_result]


def regular_files(paths: Iterable[str]) -> Files:
    """Returns the status of each path that is a regular file."""
    found = {}
    for path in paths:
        with contextlib.suppress(OSError):  # it has been removed
            status = os.stat(path)
            if stat.S_ISREG(status.st_mode):
                found[path] = status
    return found


class OpenOutputs:
    """Notices changes of the files that the process holds open for writing, except for `ignored`."""

    def __init__(self, ignored: set[str]) -> None:
        self._ignored = ignored
        self._states: dict[str, tuple[int, int]] = {}  # the size and time of each

    @staticmethod
    def _examine(paths: Iterable[str]) -> dict[str, tuple[int, int]]:
        return {path: (status.st_size, status.st_ctime_ns) for path, status in regular_files(paths).items()}

    def mark(self) -> None:
        self._states = self._examine(events.open_for_writing() - self._ignored)

    def find_changed(self) -> list[str]:
        """Returns those that were open at the last mark(), and have changed since. They may be closed now."""
        return [path for path, state in self._examine(self._states).items() if state != self._states[path]]


class FileActivity:
    """Create it before a restore: the files that are open then are the kernel's own."""

    def __init__(self) -> None:
        self.own_files = events.open_for_writing()
        self.started_ns = 0
        self.ended_ns = 0
        self.began: Event[[int]] = Event()  # with started_ns
        self.ended: Event[[]] = Event()
        self._notes: dict[Note, None] = {}  # other threads add to it, so iterate over a copy

    def begin(self, notes: dict[Note, None]) -> None:
        """Starts the record of a cell, whose audit events will be collected in `notes`."""
        self._notes = notes
        self.started_ns = file_clock.now()
        self.began.emit(self.started_ns)

    def end(self) -> None:
        self.ended_ns = time.time_ns()
        self.ended.emit()

    def read_paths(self) -> list[str]:
        """Returns the first paths that the cell has opened for reading through Python."""
        return audit_events.read_paths(self._notes.copy())
