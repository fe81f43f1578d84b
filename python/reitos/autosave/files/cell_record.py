"""Records which files a cell wrote and read, also through native code: the field `files` of its version.

This is the policy of `%reitos recompute`. The outputs are the cell's written paths, and the files that it has
changed through an earlier descriptor or a mapping. The inputs are those that Python has read, those that stay
open, and those that the cell names. If anything fails, the version has no record, which readers must take to
mean that the cell may have written anything.

The record has up to three keys, which state/restoring/recompute_risks.py reads: `written` lists paths, `inputs`
has the size and time of each file that was only read, and `incomplete` says that either may lack some.
"""

from __future__ import annotations

import itertools
import os
from typing import Any

from reitos.autosave.files import events, named_files
from reitos.autosave.files.activity import FileActivity, OpenOutputs, regular_files
from reitos.autosave.files.written_files import WrittenFiles
from reitos.state.common.audit_events import NO_FILE, Note
from reitos.state.common.ignored_paths import is_output

PATHS_MAX = 200  # in each list
CHANGED_ALREADY = [-1, -1]  # matches no file


def _open_inputs() -> set[tuple[int, str]]:
    return {(fd, path) for fd, path, is_writable in events.file_descriptors() if not is_writable}


def _storable(path: str) -> str:
    return path.encode("utf-8", "replace").decode()


class FileRecorder:
    """Drives the process's FileActivity, and summarizes it for a version. Create it before a restore."""

    def __init__(self, files: WrittenFiles) -> None:
        self.files = files
        self._data = os.path.join(files.data, "")
        self.activity = FileActivity()
        self._outputs = OpenOutputs(self.activity.own_files)
        self._inputs = _open_inputs()
        self._record: dict[str, Any] | None = None
        self.is_continued = False  # part of the cell ran in another process

    def begin(self, notes: dict[Note, None]) -> None:
        """Starts a cell, whose audit events will be collected in `notes`."""
        if self._record is None:  # the last cell was not examined, or a restore has opened files
            self._outputs.mark()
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
        written = {*self.files.written_paths(), *named_files.writable_maps(roots)}
        reads = self.activity.read_paths()  # effects.c stops noting them at PATHS_MAX
        possible_inputs = {*named_files.find(roots)[0], *reads}
        if not is_plain:
            written.update(self._outputs.find_changed())
            self._outputs.mark()
            # A native handle that cannot be saved usually keeps its input open, however it found the path.
            earlier, self._inputs = self._inputs, _open_inputs()
            possible_inputs.update(path for _, path in self._inputs - earlier)

        record: dict[str, Any] = {}
        outputs = list(itertools.islice(filter(self._is_users, sorted(written)), PATHS_MAX + 1))
        if outputs:
            record["written"] = [_storable(path) for path in outputs[:PATHS_MAX]]
        if inputs := regular_files(filter(self._is_users, possible_inputs - written)):
            listed = sorted(inputs)[:PATHS_MAX]
            record["inputs"] = {_storable(path): self._signature(inputs[path]) for path in listed}
        is_cut = len(reads) >= PATHS_MAX or max(len(outputs), len(inputs)) > PATHS_MAX
        if is_cut or self.is_continued or not self.files.is_list_complete():
            record["incomplete"] = True
        return record

    def _signature(self, status: os.stat_result) -> list[int]:
        """Returns the size and time that an input had when the cell read it."""
        if status.st_ctime_ns > self.activity.ended_ns:
            return CHANGED_ALREADY
        return [status.st_size, status.st_mtime_ns]

    def _is_users(self, path: str) -> bool:
        """Returns whether a path may be in the record, as an input or as an output.

        The undo of files shares is_output(), so a rule that concerns only this record does not belong there.
        """
        if path in self.activity.own_files or path.startswith(self._data):
            return False
        return is_output(path) and not NO_FILE.match(path)
