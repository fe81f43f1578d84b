"""Keeps all undo logs of a data folder within their part of the space budget, and out of the way of writes.

Each cell's folder has a file with the bytes that its logs hold. The daemon counts those files in the budget
(src/common/base/files/cache_space.c), and other kernels read them. A check follows each change of the holdings
and each heartbeat, and on a nearly full disk it precedes each opening of a file.

Space is released in this order: the logs of finished cells, the running cell's spare logs, and the copies and
links of its protected logs, oldest log first. The notebook's other unfinished cells give way only to a disk
that is filling up. Those of other notebooks are left to their own kernels, which may be writing them.

A log that has lost content makes its undo partial, which the notice of `%reitos continue` reports. Methods
raise OSError. The caller serializes access.
"""

from __future__ import annotations

import contextlib
import glob
import os
import pathlib
import shutil
import time
from collections.abc import Callable

from reitos.autosave.files import spare_logs
from reitos.autosave.files.holdings import RESERVE_BYTES, UNLIMITED, Holdings, disk_allowance
from reitos.autosave.files.nodes import free_bytes
from reitos.autosave.files.undo_log import UndoLog

SIZE_FILE = ".bytes"
CHECK_S = 0.25
SURVEY_S = 5
ASSURED_SHARE = 8  # of the budget for logs, so that abandoned runs cannot take all of it from a running cell


def _read_size(cell_folder: str) -> int:
    try:
        return max(0, int(pathlib.Path(cell_folder, SIZE_FILE).read_text()))
    except (OSError, ValueError):  # it is just being written or removed
        return 0


def _write_size(cell_folder: str, size: int) -> None:
    path = pathlib.Path(cell_folder, SIZE_FILE)
    if not size:
        path.unlink(missing_ok=True)
    elif os.path.isdir(cell_folder):
        path.write_text(str(size))


class UndoSpace:
    """One per kernel. cells: a pattern that matches the folders of all cells."""

    def __init__(self, cells: str) -> None:
        self.cells = cells
        self.budget = UNLIMITED  # for all logs; the daemon reports it
        self.holdings = Holdings()  # of the running cell
        self._folder = ""
        self._sizes: dict[str, int] = {}  # as recorded, by the folder of the cell
        self._checked_bytes = 0
        self._check_due = self._survey_due = 0.0  # monotonic

    def begin(self, cell_folder: str) -> None:
        self._folder = cell_folder
        self.holdings = Holdings()
        self.holdings.budget = self.budget
        self._check_due = 0.0

    @property
    def others_bytes(self) -> int:
        """Returns what the logs of other cells hold."""
        return sum(self._sizes.values()) - self._sizes.get(self._folder, 0)

    def record(self) -> None:
        """Publishes what the running cell's logs hold."""
        if self._sizes.get(self._folder) != self.holdings.bytes:
            _write_size(self._folder, self.holdings.bytes)
            self._sizes[self._folder] = self.holdings.bytes

    def check(self, logs: list[UndoLog], remove: Callable[[list[UndoLog]], None]) -> None:
        """Releases what exceeds the limits. logs: the running cell's, with that of its last savepoint last."""
        now = time.monotonic()
        if now < self._check_due and self.holdings.bytes == self._checked_bytes:
            return
        if now >= self._survey_due:
            self._survey_due = now + SURVEY_S
            folders = map(os.path.dirname, glob.glob(os.path.join(self.cells, SIZE_FILE)))
            self._sizes = {folder: _read_size(folder) for folder in folders}
        self._check_due = now + CHECK_S
        if self.holdings.bytes or self.others_bytes:
            free = free_bytes(self._folder)
            self._release(logs, remove, free)
            if free < RESERVE_BYTES:
                self._check_due = now
        self._checked_bytes = self.holdings.bytes

    def _release(self, logs: list[UndoLog], remove: Callable[[list[UndoLog]], None], free: int) -> None:
        holdings = self.holdings
        disk_limit = disk_allowance(free + holdings.bytes + self.others_bytes)
        limit = min(self.budget, disk_limit)
        self._remove_finished(limit - holdings.bytes)
        self._release_unfinished(disk_limit)
        holdings.budget = max(self.budget - self.others_bytes, self.budget // ASSURED_SHARE)
        own_limit = max(limit - self.others_bytes, limit // ASSURED_SHARE)
        for log in spare_logs.least_valued_first(logs):
            if holdings.bytes > own_limit and log.held_bytes:
                remove([log])
        for log in logs:
            log.release_down_to(own_limit)

    def _remove_finished(self, limit: int) -> None:
        for folder in sorted(self._sizes.keys() - {self._folder}, key=self._sizes.__getitem__, reverse=True):
            if self.others_bytes <= max(limit, 0):
                return
            if os.path.exists(os.path.join(folder, spare_logs.FINISHED)) or not os.path.exists(folder):
                shutil.rmtree(folder, ignore_errors=True)  # the daemon removes what remains
                del self._sizes[folder]

    def _release_unfinished(self, limit: int) -> None:
        notebook = os.path.dirname(self._folder)
        for folder, size in self._sizes.items():
            if folder == self._folder or os.path.dirname(folder) != notebook:
                continue
            if size > limit:
                self._sizes[folder] = _shrink(folder, limit)
            limit = max(0, limit - self._sizes[folder])


def _shrink(cell_folder: str, limit: int) -> int:
    """Releases content from the logs of a cell that is not running, and returns what they still hold."""
    holdings = Holdings()
    logs = []
    for folder in glob.glob(glob.escape(cell_folder) + "/*"):
        with contextlib.suppress(OSError):  # continuing the cell reports a damaged log
            logs.append(UndoLog.load(folder))
            logs[-1].count_in(holdings)
    for log in sorted(logs, key=lambda log: log.time_ns):
        log.release_down_to(limit)
    _write_size(cell_folder, holdings.bytes)
    return holdings.bytes
