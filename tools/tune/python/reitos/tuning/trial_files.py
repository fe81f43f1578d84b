"""Observes which files a worker's trial writes. They are no part of its savepoint.

Trials that take turns must not share such a file, as they may when each runs to its end. Files that are only
appended to do not count, and writes of child programs are not seen.
"""

from __future__ import annotations

import _imp
import os
from typing import Any

from reitos import _state
from reitos.autosave.files import events
from reitos.autosave.files.inputs.unaudited import NATIVE
from reitos.state.common import ignored_paths, native_writes
from reitos.state.common.audit_events import Use

Signatures = dict[str, tuple[int, int, int]]  # by path: the inode, the size and the modification time in ns


def _read_signatures(paths: set[str]) -> Signatures:
    found = {path: os.stat(path) for path in sorted(paths) if os.path.isfile(path)}
    return {path: (status.st_ino, status.st_size, status.st_mtime_ns) for path, status in found.items()}


def find_changed(saved: Signatures) -> str | None:
    """Returns a file that is no longer as it was, if there is one."""
    present = _read_signatures(set(saved))
    return next((path for path in saved if present.get(path) != saved[path]), None)


class TrialFiles:
    """One for each worker, because it installs hooks. Any thread may write."""

    def __init__(self) -> None:
        self._paths: set[str] = set()
        _state.watch_writes(self._on_event)
        native_writes.announced.subscribe(self._on_native_write)
        NATIVE.replace(_imp, "exec_dynamic", _state.hooking(_imp.exec_dynamic))

    def begin(self, earlier: Signatures) -> None:
        """Starts to observe a trial, which has written `earlier` before its savepoint."""
        self._paths = set(earlier)
        _state.watch_uses(self._collect_native, frozenset())

    def describe(self) -> Signatures:
        """Returns the trial's files that still exist."""
        self._collect_native()
        return _read_signatures(set(filter(ignored_paths.is_output, self._paths.copy())))

    def _on_event(self, event: str, args: tuple[Any, ...]) -> None:
        for change in events.changes_of(event, args):
            if change.kind == events.RENAME:
                self._paths.add(change.target)
            elif change.kind == events.WRITE and change.keeps != events.ALL_BYTES:
                self._paths.add(change.path)

    def _collect_native(self) -> None:
        for _, _, use, path, _, _ in _state.take_uses(False):
            if use == Use.WRITE.value and not ignored_paths.is_tools_own(path):
                self._paths.add(path)

    def _on_native_write(self, path: object) -> None:
        if isinstance(path, str | bytes | os.PathLike):
            self._paths.add(os.path.abspath(os.fsdecode(path)))
