"""Records which files a cell wrote and read, also through native code: the field `files` of its version.

While the cell runs, only the process's write counter is read, at its start and end. After the reply, files are
identified from Python's audit events, the open descriptors, and the paths that the cell names. If these do
not explain the counter, nearby folders are searched; another job's change there then counts as the cell's.
Writes that still have no file are recorded as such. If anything fails, the version has no record, which
readers must take to mean that the cell may have written anything.
"""

from __future__ import annotations

import contextlib
import os
import stat
import time
from collections.abc import Iterable
from typing import Any

from reitos.autosave.files import events, file_clock, named_files, unseen_changes, write_counter
from reitos.state.common.event import Event
from reitos.state.common.ignored_paths import is_output

PATHS_MAX = 200  # in each list
SEARCHED_MAX = 2000  # entries
CHANGED_ALREADY = [-1, -1]  # matches no file


def _statuses(paths: Iterable[str]) -> dict[str, os.stat_result]:
    """Returns the status of each path that is a regular file."""
    found = {}
    for path in paths:
        with contextlib.suppress(OSError):  # it has been removed
            if stat.S_ISREG((status := os.stat(path)).st_mode):
                found[path] = status
    return found


def _size(paths: Iterable[str]) -> int:
    return sum(status.st_size for status in _statuses(paths).values())


def _storable(path: str) -> str:
    return path.encode("utf-8", "replace").decode()


class FileRecorder:
    """Create it before a restore: the files that are open then are the kernel's own, like the `data` folder."""

    def __init__(self, shell: Any, data: str) -> None:
        self._shell, self._data = shell, os.path.join(data, "")
        self._own = events.open_for_writing()
        self._held: dict[str, tuple[int, int]] = {}  # size and time of the writable files after the last cell
        self._readers = {(fd, path) for fd, path, _ in events.file_descriptors()}  # after the last cell
        self._started_ns = self._ended_ns = 0
        self._counts: list[int | None] = []  # at the start and end
        self._record: dict[str, Any] | None = None
        self.is_continued = False  # part of the cell ran in another process
        self.began: Event[[int]] = Event()  # with the time, in the clock of file times
        self.ended: Event[[bool]] = Event()  # with whether the process may have written anything

    def _count(self) -> int | None:
        history = getattr(getattr(self._shell, "history_manager", None), "save_thread", None)
        return write_counter.of_process(getattr(history, "native_id", None))

    def begin(self) -> None:
        if self._may_have_written() or "written" in (self._record or {}):
            file_clock.wait_past(self._ended_ns)  # or the previous cell's last files would count as this one's
        self._record, self._counts = None, [self._count()]
        self._started_ns = file_clock.now()
        self.began.emit(self._started_ns)

    def end(self) -> None:
        self._ended_ns, self._counts[1:] = time.time_ns(), [self._count()]
        self.ended.emit(self._may_have_written())

    def _may_have_written(self) -> bool:
        return None in self._counts or len(set(self._counts)) > 1

    def _is_users(self, path: str) -> bool:
        if path in self._own or path.startswith(self._data):
            return False
        return is_output(path)

    def _is_old(self, path: str) -> bool:
        """Whether it is a folder that was there already, which os.makedirs() also tries to create."""
        return os.path.isdir(path) and os.stat(path).st_ctime_ns < self._started_ns

    def _newly_opened(self, readers: set[tuple[int, str]]) -> set[str]:
        """A native handle that cannot be saved usually keeps its input open, however it found the path."""
        before, self._readers = self._readers, readers
        return {path for _, path in readers - before}

    def _changed_while_open(self, writable: set[str]) -> set[str]:
        statuses = _statuses(writable - self._own)
        before, self._held = self._held, {path: (s.st_size, s.st_ctime_ns) for path, s in statuses.items()}
        return {path for path, now in self._held.items() if before.get(path) != now}

    def record(self, roots: list[object], written: list[str], read: list[str]) -> dict[str, Any]:
        """Call it after end(). `roots`: the cell's code and variables. The paths are those that Python saw."""
        if self._record is None:
            self._record = self._examine(roots, set(written), set(read))
        return self._record

    def _examine(self, roots: list[object], written: set[str], read: set[str]) -> dict[str, Any]:
        first, last = self._counts
        counted = 0 if first is None or last is None else abs(last - first)
        named, folders = named_files.find(roots)
        descriptors = list(events.file_descriptors())
        read |= self._newly_opened({(fd, path) for fd, path, is_writable in descriptors if not is_writable})
        used = _statuses(path for path in named | read | self._held.keys() if self._is_users(path))
        written.update(path for path in used if self._started_ns <= used[path].st_ctime_ns <= self._ended_ns)
        held = self._changed_while_open({path for _, path, is_writable in descriptors if is_writable})
        written.update(filter(self._is_users, held), named_files.writable_maps(roots))
        written = {path for path in written if not path.startswith(self._data) and not self._is_old(path)}
        if counted > _size(written):
            found = unseen_changes.changed_between(self._started_ns, self._ended_ns, folders, SEARCHED_MAX)
            written.update(filter(self._is_users, found))
        record: dict[str, Any] = {}
        if outputs := sorted(filter(self._is_users, written)):
            record["written"] = list(map(_storable, outputs[:PATHS_MAX]))
        if None in self._counts or self.is_continued or len(outputs) > PATHS_MAX or counted > _size(written):
            record["incomplete"] = True
        for path in sorted(used.keys() & (named | read) - written)[:PATHS_MAX]:
            signature = [used[path].st_size, used[path].st_mtime_ns]
            if used[path].st_ctime_ns > self._ended_ns:
                signature = CHANGED_ALREADY
            record.setdefault("inputs", {})[_storable(path)] = signature
        return record
