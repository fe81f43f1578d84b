"""A quick path for a *series*: the many new files that one line of code creates in one folder.

Such a call destroys nothing, so it needs no answer before it happens. Once a series has started, each further
file only gets a record in the journal (journal.py), and reaches the undo logs with the next batch.

The caller serializes access.
"""

from __future__ import annotations

import ctypes
import os
import types
from typing import Any

START = 20  # files that take the usual path first
LENGTH_MAX = 1000  # then one takes it again, which makes the caller read the journal

Key = tuple[str, str, types.CodeType]  # the folder as it is spelled, the file's ending, and the calling code


def _key(path: str, caller: types.FrameType) -> Key:
    folder, _, name = path.rpartition(os.sep)
    return folder, name.partition(".")[2], caller.f_code


class Series:
    def __init__(self) -> None:
        self._record_if_new = getattr(ctypes.pythonapi, "reitos_audit_if_new", None)
        self._counts: dict[Key, int] = {}

    def count(self, path: Any, caller: types.FrameType) -> None:
        """Counts a file that the usual path has found to be an ordinary output."""
        if type(path) is not str or os.path.lexists(path):
            return
        if len(self._counts) >= LENGTH_MAX:
            self.reset()
        key = _key(path, caller)
        self._counts[key] = self._counts.get(key, 0) + 1

    def take(self, path: Any, caller: types.FrameType) -> bool:
        """Records a file that is about to be opened for writing. Returns False if it belongs to no series."""
        if self._record_if_new is None or type(path) is not str:
            return False
        key = _key(path, caller)
        count = self._counts.get(key, 0)
        if count < START or count % LENGTH_MAX == 0 or not self._record_if_new(os.fsencode(path)):
            return False
        self._counts[key] = count + 1
        return True

    def reset(self) -> None:
        self._counts.clear()
