"""A quick path for a *series*: the many new files that one line of code creates in one folder.

Such a call destroys nothing, so it needs no answer before it happens. Once a series has started, each further
file only gets a record in the journal (journal.py), and reaches the undo logs with the next batch.

The caller serializes access, and calls reset() whenever a name may have come to mean another folder.
"""

from __future__ import annotations

import collections
import ctypes
import os
import types
from typing import Any

START = 20  # files that take the usual path first
LENGTH_MAX = 1000  # then one takes it again, which makes the caller read the journal

Key = tuple[str, str, str, types.CodeType]  # the working directory, the folder as spelled, the ending, the code


class Series:
    def __init__(self) -> None:
        self._record = getattr(ctypes.pythonapi, "reitos_audit_created", None)
        self._counts: collections.Counter[Key] = collections.Counter()
        self._folders: dict[Key, str] = {}  # resolved, for those that have started

    @staticmethod
    def _key(path: str, caller: types.FrameType) -> Key:
        folder, slash, name = path.rpartition(os.sep)
        return os.getcwd(), folder + slash, name.partition(".")[2], caller.f_code

    def count(self, path: Any, caller: types.FrameType) -> None:
        """Counts a file that the usual path has found to be an ordinary output."""
        if self._record is None or type(path) is not str or os.path.lexists(path):
            return
        if len(self._counts) >= LENGTH_MAX:
            self.reset()
        key = self._key(path, caller)
        self._counts[key] += 1
        if self._counts[key] >= START:
            self._folders[key] = os.path.join(os.path.realpath(key[1]), "")

    def take(self, path: Any, caller: types.FrameType) -> bool:
        """Records a file that is about to be opened for writing. Returns False if it belongs to no series."""
        if not self._folders or self._record is None or type(path) is not str:
            return False
        key = self._key(path, caller)
        folder = self._folders.get(key)
        if folder is None or os.access(path, os.F_OK, follow_symlinks=False):
            return False
        self._counts[key] += 1
        if self._counts[key] % LENGTH_MAX == 0:
            return False
        self._record(os.fsencode(folder + path.removeprefix(key[1])))
        return True

    def reset(self) -> None:
        self._counts.clear()
        self._folders.clear()
