"""Copies SQLite databases through SQLite, so that journals, locks and live connections stay valid.

No function waits for a lock. All raise OSError, also for a database that is locked or damaged.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import tempfile
from collections.abc import Iterator
from typing import Any

from reitos.autosave.files import journal

SIDECARS = "-journal", "-wal", "-shm"
HEADER_BYTES = 100  # its counters change without the content


@contextlib.contextmanager
def _connection(path: str) -> Iterator[Any]:
    import sqlite3
    try:
        with (journal.paused(),
              contextlib.closing(sqlite3.connect(path, timeout=0, isolation_level=None)) as connection):
            yield connection
    except sqlite3.Error as error:
        raise OSError(f"SQLite: {error}") from error


def _fail_if_stuck(status: int, remaining: int, total: int) -> None:
    """Connection.backup() would retry for ever."""
    if status in (5, 6):  # SQLITE_BUSY, SQLITE_LOCKED
        raise OSError("the database is locked")


def copy(source: str, target: str, is_durable: bool = False) -> None:
    """Replaces the content of `target` in one transaction."""
    with _connection(source) as reader, _connection(target) as writer:
        if not is_durable:
            writer.execute("pragma synchronous = off")
        reader.backup(writer, progress=_fail_if_stuck)


def digest_of_copy(path: str) -> str:
    with open(path, "rb") as file:
        file.seek(HEADER_BYTES)
        return hashlib.sha256(file.read()).hexdigest()[:32]


def digest(path: str) -> str:
    """Of the committed content. Empty if it cannot be read."""
    with contextlib.suppress(OSError), tempfile.TemporaryDirectory() as folder:
        copy(path, os.path.join(folder, "copy"))
        return digest_of_copy(os.path.join(folder, "copy"))
    return ""


def size(path: str) -> int:
    """An upper bound of the size of a copy."""
    return sum(os.path.getsize(name) for name in (path, path + "-wal") if os.path.isfile(name))


def main_file(path: str) -> str:
    """The database of a journal; any other path as it is."""
    return path.rpartition("-")[0] if path.endswith(SIDECARS) else path
