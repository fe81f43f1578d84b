"""Names the logs and databases of libraries that an undo leaves alone, because their rows may repeat.

They lie in a cache, as Trackio's does, or at a constant path in a library's code. Other programs may
share such a file, so an undo could remove the rows of another run. An undo log only notes its path.
"""

from __future__ import annotations

import contextlib
import fcntl
import os

from reitos.autosave.files import events
from reitos.autosave.files.nodes import FILE, survey
from reitos.autosave.files.records import IGNORED, Changes
from reitos.state.common.ignored_paths import is_cached_data
from reitos.state.common.restored import abridged
from reitos.wording.messages import message

MARK = "rows"  # the entry of such a file's Place


def may_add_rows(change: events.Change, event: str) -> bool:
    """Returns whether the event opens a database, or a file for appending."""
    if event == "open":
        return change.keeps == events.ALL_BYTES
    return change.kind == events.CONNECT


def open_in_caches() -> list[str]:
    """Returns the logs and databases in caches that are open now, and so change without an event."""
    paths = events.open_databases()
    for fd, path in events.writable_descriptors():
        with contextlib.suppress(OSError):  # another thread has closed it
            if fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_APPEND and fd > 2:  # not the kernel's own output
                paths.add(path)
    return sorted(filter(is_cached_data, paths))


def _was_written(path: str, since_ns: int) -> bool:
    for node in survey([path, path + "-wal"]).values():
        if node is not None and node.kind == FILE and node.size and node.mtime_ns > since_ns:
            return True
    return False


def describe(changes: Changes, data_folder: str) -> list[str]:
    """Returns a notice if any of these files has changed since the savepoint."""
    paths = []
    for path, place in changes.places[IGNORED].items():
        if path.startswith(data_folder + os.sep):  # that folder may itself lie in a cache
            continue
        if MARK in place.entries and path not in changes.names and _was_written(path, min(changes.runs)):
            paths.append(path)
    if not paths:
        return []
    return [message("library-rows-kept", paths=abridged(sorted(paths)))]
