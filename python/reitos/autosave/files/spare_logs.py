"""Bounds the *spare* undo logs: those that only the timeline needs, for going back.

They share one allowance of disk space, and go first when it is exceeded, starting with the closely spaced
points. A log that has grown long goes too, because it would slow the cell down. Going back to a point without
a log leaves the files as they are, and says so.

A finished cell's folder has a mark. A kernel removes such folders after a day, or when later ones need the
allowance. The daemon removes them with the notebook's last savepoint.
"""

from __future__ import annotations

import contextlib
import glob
import os
import shutil
import time

from reitos.autosave.files.nodes import free_bytes
from reitos.autosave.files.undo_log import SPARE_NAMES_MAX, UndoLog

BYTES_MAX = 512 << 20
FREE_SHARE = 10
LOGS_MAX = 40  # of a cell
RECORD_BYTES_MAX = 2 << 20  # of a log
LIFETIME_S = 86400
FINISHED = ".finished"


def _allowance(folder: str) -> int:
    return min(BYTES_MAX, free_bytes(folder) // FREE_SHARE)


def _value(log: UndoLog) -> tuple[int, int]:
    return log.point.spacing if log.point else 0, log.time_ns


def least_valued_first(logs: list[UndoLog]) -> list[UndoLog]:
    """Returns the spare ones among the logs."""
    return sorted((log for log in logs if log.is_spare), key=_value)


def find_surplus(logs: list[UndoLog]) -> list[UndoLog]:
    """Those to remove, of all the logs of a cell."""
    spare = least_valued_first(logs)[::-1]
    if not spare:
        return []
    points = [log.point for log in logs]
    surplus, count, left = [], 0, _allowance(spare[0].folder)
    for log in spare:
        size = log.held_bytes + log.record_bytes
        is_long = len(log.changes.names) > SPARE_NAMES_MAX or log.record_bytes > RECORD_BYTES_MAX
        if log.point is None or log.point.is_thinned_among(points) or is_long:
            surplus.append(log)
        elif size > left or count == LOGS_MAX:
            surplus.append(log)
        else:
            count, left = count + 1, left - size
    return surplus


def mark_finished(cell_folder: str) -> None:
    mark = os.path.join(cell_folder, FINISHED)
    os.makedirs(mark, exist_ok=True)
    os.utime(mark)


def mark_unfinished(cell_folder: str) -> None:
    with contextlib.suppress(FileNotFoundError):
        os.rmdir(os.path.join(cell_folder, FINISHED))


def remove_expired(notebook_folder: str) -> None:
    marks = glob.glob(os.path.join(glob.escape(notebook_folder), "*", FINISHED))
    left = _allowance(notebook_folder) if marks else 0
    for mark in sorted(marks, key=os.path.getmtime, reverse=True):
        folder = os.path.dirname(mark)
        size = sum(os.lstat(path).st_size for path in glob.glob(glob.escape(folder) + "/*/*"))
        if size > left or os.path.getmtime(mark) < time.time() - LIFETIME_S:
            shutil.rmtree(folder, ignore_errors=True)  # the daemon removes what remains
        else:
            left -= size
