"""Remembers when the unfinished attempts of a script or a command were at work.

An attempt that starts from the first line keeps the files of that period before it overwrites or deletes them
(autosave/files/later_files.py). The period starts with the first attempt since the last success.

A run file tells of an unfinished run on any host, but a run that fails without a savepoint leaves none, and the
user may remove it to start over. So the start is also in DATA/unfinished, from before the program's first line
until its success. If that record cannot be written, only the run files count.

The record also names the largest outputs of loops. A new start would have to hold two versions of each, so it
is refused if one of them does not fit a second time. What was written before a loop, or as one ended, may be a
cache that a new start only reads. If it does overwrite such a file, it stops there.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import time
import traceback
from collections.abc import Iterable
from typing import Any, NamedTuple

from reitos.script.common import job

LARGE_BYTES = 1 << 20
LARGEST_MAX = 20


def _size_since(path: str, start_ns: int) -> int:
    """Returns the size of a file that was modified after that time, or else 0."""
    try:
        status = os.stat(path)
    except OSError:
        return 0
    return status.st_size if status.st_mtime_ns > start_ns else 0


def _list_values(arguments: Iterable[str]) -> set[str]:
    return {word.rpartition("=")[2].strip("./") for word in arguments}


class Period(NamedTuple):
    start_ns: int
    end_ns: int


def first_start(record: dict[str, Any]) -> int:
    """Returns when a run file's run started, or the first of those that it has replaced."""
    return int(record.get("first_started_ns", record.get("started_ns", 1)))


class EarlierAttempts:
    """name: the absolute path of a run file, or of a job's folder. run_job.c looks for the record too."""

    def __init__(self, data: str, name: str) -> None:
        self._path = f"{data}/unfinished/{job.hash_entry(os.fsencode(name))}"
        self._record = job.read_json(self._path) or {}
        self._now_ns = time.time_ns()
        self._start_ns = self._record.get("start_ns", self._now_ns)
        self._largest: dict[str, list[str]] = self._record.get("largest", {})  # with the arguments in each path
        self._place: list[int] = []  # the lines of the program's frames at the last savepoint
        self._saved_ns = self._now_ns

    def begin(self, known_starts: Iterable[int] = ()) -> Period | None:
        """Records that an attempt is unfinished. Returns the period of the earlier ones, if there are any."""
        start_ns = min([self._record.get("start_ns", self._now_ns), *known_starts])
        self._start_ns = start_ns
        self._write(start_ns=start_ns, largest=self._largest)
        if start_ns >= self._now_ns:
            return None
        return Period(start_ns, self._record.get("end_ns", self._now_ns))

    def note_outputs(self, paths: Iterable[str], arguments: Iterable[str]) -> None:
        """Records the largest files that were written between two savepoints of one loop. Call it at each."""
        from reitos.state.common.user_code import is_users_frame  # it needs the extension, unlike this module
        place = [line for frame, line in traceback.walk_stack(None) if is_users_frame(frame)]
        known = dict(self._largest)
        for path in paths:
            if not _size_since(path, self._saved_ns):
                continue
            if place == self._place:
                known[path] = sorted(value for value in _list_values(arguments) if value in path)
            else:
                known.pop(path, None)
        self._place, self._saved_ns = place, time.time_ns()
        sizes = {path: _size_since(path, self._start_ns) for path in known}
        by_size = sorted(sizes, key=sizes.__getitem__)[-LARGEST_MAX:]
        largest = {path: known[path] for path in by_size if sizes[path] >= LARGE_BYTES}
        if largest != self._largest:
            self._largest = largest
            self._write(start_ns=self._start_ns, largest=largest)

    def find_output_without_space(self, arguments: Iterable[str]) -> str | None:
        """Returns an output that does not fit its disk twice, unless an argument that named it has changed."""
        for path, values in self._largest.items():
            size = _size_since(path, self._start_ns)
            if size and _list_values(arguments).issuperset(values):
                disk = shutil.disk_usage(path)
                if disk.total and size > disk.free:  # a mounted bucket reports no size
                    return path
        return None

    def finish(self, remaining: Period | None = None) -> None:
        """Records a success. remaining: the period of runs with other arguments, which are still unfinished."""
        if remaining:
            self._write(**remaining._asdict())
            return
        with contextlib.suppress(OSError):  # there is none; a record that stays costs only needless copies
            os.unlink(self._path)

    def _write(self, **fields: object) -> None:
        with contextlib.suppress(OSError):  # a full disk must not keep the program from running
            os.makedirs(os.path.dirname(self._path), 0o700, exist_ok=True)
            job.write_json(self._path, fields)


def of_job(attempt: str) -> Period | None:
    """Returns the period that steps/job_start.py has found for the job, given the attempt's folder."""
    fields = job.read_json(f"{attempt}/earlier")
    return Period(**fields) if fields else None
