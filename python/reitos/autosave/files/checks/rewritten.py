"""Remembers the outputs that an accepted set-up has rewritten, so that no later attempt asks about them.

The record is a file in the savepoint's undo log. It counts only for an attempt that takes the changes too.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from reitos.autosave.files.stored import Written

NAME = "rewritten"


def _changed_at(path: str) -> int | None:
    return os.lstat(path).st_ctime_ns if os.path.lexists(path) else None


def _read(log: str) -> dict[str, int | None]:
    try:
        return dict(json.loads(Path(log, NAME).read_text()))
    except (OSError, ValueError):  # there is none, or a kill has cut it short
        return {}


def note(log: str | None, paths: Iterable[str]) -> None:
    """Records the present state of these files. Raises OSError."""
    if log is not None:
        times = _read(log) | {path: _changed_at(path) for path in paths}
        Path(log, NAME).write_text(json.dumps(times))


def leave_out(log: str | None, written: Written) -> Written:
    """Returns a savepoint's record of its files, without the outputs that are as note() has found them."""
    if log is None:
        return written
    paths = {path for path, time in _read(log).items() if time == _changed_at(path)}
    outputs = {path: entry for path, entry in written.outputs.items() if path not in paths}
    return replace(written, outputs=outputs)
