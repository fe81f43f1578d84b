"""Records which files a cell wrote and read, also through native code: the field `files` of its version.

This is the policy of `%reitos recompute` for the evidence in activity.py. After the reply, files are identified
from Python's audit events, the open descriptors, and the paths that the cell names. If these do not explain
the write counter, nearby folders are searched; another job's change there then counts as the cell's.
Writes that still have no file are recorded as such. If anything fails, the version has no record, which
readers must take to mean that the cell may have written anything.

The record has up to three keys, which state/restoring/recompute_risks.py reads: `written` lists paths, `inputs`
has the size and time of each file that was only read, and `incomplete` says that `written` may lack some.

There are two ways to leave a kind of file out. A file that _is_users() rejects is in neither list, but what
native code writes to it may stay unexplained, which makes the record incomplete. A file that only _encode()
omits from the lists still explains the write counter.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import Any

from reitos.autosave.files import file_clock, named_files, unseen_changes, write_counter
from reitos.autosave.files.activity import DescriptorChanges, FileActivity, Files, regular_files
from reitos.state.common.audit_events import Note
from reitos.state.common.ignored_paths import is_output

PATHS_MAX = 200  # in each list
SEARCHED_MAX = 2000  # entries
CHANGED_ALREADY = [-1, -1]  # matches no file


def _size(paths: Iterable[str]) -> int:
    return sum(status.st_size for status in regular_files(paths).values())


def _storable(path: str) -> str:
    return path.encode("utf-8", "replace").decode()


class FileRecorder:
    """Drives the process's FileActivity, and summarizes it for a version. Create it before a restore."""

    def __init__(self, shell: Any, data: str) -> None:
        self._shell = shell
        self._data = os.path.join(data, "")
        self.activity = FileActivity(self._count)
        self._record: dict[str, Any] | None = None
        self.is_continued = False  # part of the cell ran in another process

    def _count(self) -> int | None:
        history = getattr(getattr(self._shell, "history_manager", None), "save_thread", None)
        return write_counter.of_process(getattr(history, "native_id", None))

    def begin(self, notes: dict[Note, None]) -> None:
        """Starts a cell, whose audit events will be collected in `notes`."""
        has_outputs = self._record is not None and "written" in self._record
        if has_outputs or self.activity.written_bytes() != 0:
            # Otherwise the previous cell's last files would count as this one's.
            file_clock.wait_past(self.activity.ended_ns)
        self._record = None
        self.activity.begin(notes)

    def end(self) -> None:
        self.activity.end()

    def record(self, roots: list[object], is_plain: bool = False) -> dict[str, Any]:
        """Returns the field `files`. Call it after end(), with the cell's code and variables as `roots`.

        is_plain: no code has run that could open or close a file.
        """
        if self._record is None:
            self._record = self._examine(roots, is_plain)
        return self._record

    def _examine(self, roots: list[object], is_plain: bool) -> dict[str, Any]:
        """Returns the record. Call it once for each cell, since it compares the descriptors."""
        activity = self.activity
        named, places = named_files.find(roots)
        if is_plain and not activity.may_have_written():
            descriptors = DescriptorChanges(set(), set(), set())
        else:
            descriptors = activity.compare_descriptors()
        # A native handle that cannot be saved usually keeps its input open, however it found the path.
        possible_inputs = {*named, *activity.read_paths(), *descriptors.new_inputs}
        used = regular_files(filter(self._is_users, possible_inputs | descriptors.writable_before))

        # Python's own writes are not filtered by _is_users() yet, so those to caches still explain the counter.
        written = set(activity.written_paths())
        written.update(path for path, status in used.items() if activity.has_changed_in_cell(status))
        written.update(filter(self._is_users, descriptors.changed))
        written.update(named_files.writable_maps(roots))
        written = {path for path in written if not path.startswith(self._data)}
        written = {path for path in written if not self._is_old_folder(path)}
        if self._has_other_writes(written):
            found = unseen_changes.changed_between(activity.started_ns, activity.ended_ns, places,
                                                   SEARCHED_MAX)
            written.update(filter(self._is_users, found))

        inputs = {path: used[path] for path in possible_inputs - written if path in used}
        return self._encode(written, inputs)

    def _encode(self, written: set[str], inputs: Files) -> dict[str, Any]:
        """Returns the record. All of `written` counts against the write counter, including unlisted files."""
        record: dict[str, Any] = {}
        outputs = sorted(filter(self._is_users, written))
        if outputs:
            record["written"] = [_storable(path) for path in outputs[:PATHS_MAX]]
        if len(outputs) > PATHS_MAX or self._may_miss_writes(written):
            record["incomplete"] = True
        if inputs:
            listed = sorted(inputs)[:PATHS_MAX]
            record["inputs"] = {_storable(path): self._signature(inputs[path]) for path in listed}
        return record

    def _signature(self, status: os.stat_result) -> list[int]:
        """Returns the size and time that an input had when the cell read it."""
        if status.st_ctime_ns > self.activity.ended_ns:
            return CHANGED_ALREADY
        return [status.st_size, status.st_mtime_ns]

    def _has_other_writes(self, written: set[str]) -> bool:
        """Returns whether the write counter shows more bytes than these files hold."""
        counted = self.activity.written_bytes()
        return counted is not None and counted > _size(written)

    def _may_miss_writes(self, written: set[str]) -> bool:
        if self.is_continued or self.activity.written_bytes() is None:
            return True
        return self._has_other_writes(written)

    def _is_users(self, path: str) -> bool:
        """Returns whether a path may be in the record, as an input or as an output.

        The undo of files shares is_output(), so a rule that concerns only this record does not belong there.
        """
        if path in self.activity.own_files or path.startswith(self._data):
            return False
        return is_output(path)

    def _is_old_folder(self, path: str) -> bool:
        """Returns whether it is a folder that was there already, which os.makedirs() also tries to create."""
        return os.path.isdir(path) and os.stat(path).st_ctime_ns < self.activity.started_ns
