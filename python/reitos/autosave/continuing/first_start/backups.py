"""Copies a run's outputs before its set-up runs again, because no view diverts native code or child programs.

take() copies the smallest files first, within BYTES_MAX. settle() then finds those that have lost contents. One
that the run is known to have written gets them back. Any other may be another job's, so it stays as it is, and
its earlier contents are kept beside it. A file that has only grown, or has no copy, is not changed.

The index is written last, so copies that a kill has interrupted are never used. All functions raise OSError.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import pathlib
import shutil
import stat
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from reitos.autosave.files import events
from reitos.autosave.files.kept_copies import SUFFIX, name_for
from reitos.autosave.files.nodes import free_bytes
from reitos.autosave.files.rewind import shown
from reitos.state.common.ignored_paths import is_followed
from reitos.state.common.restored import abridged
from reitos.wording.messages import message

BYTES_MAX = 256 << 20
FILES_MAX = 2000
FREE_SHARE = 4  # the copies take at most one such part of the free space
BLOCK_BYTES = 1 << 20
INDEX = "index.json"


class Backup(NamedTuple):
    path: str
    size: int
    mtime_ns: int
    is_known: bool  # the run's Python code has written it
    name: str  # of the copy, or empty if there is none


def _walk(folders: Iterable[str]) -> Iterator[str]:
    for top in folders:
        for folder, _, names in os.walk(top):
            if SUFFIX not in folder and is_followed(folder):
                yield from (os.path.join(folder, name) for name in names if SUFFIX not in name)


def _describe(paths: Iterable[str], known: Collection[str]) -> Iterator[Backup]:
    for path in paths:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):  # the run has deleted it
            status = os.lstat(path)
            if stat.S_ISREG(status.st_mode) and status.st_size and os.access(path, os.R_OK):
                yield Backup(path, status.st_size, status.st_mtime_ns, path in known, "")


def take(folder: str, known: Collection[str], created: Iterable[str]) -> None:
    """Copies the `known` files, and others in the folders that the run has `created`, into a new folder."""
    os.makedirs(folder)
    paths = {*known, *itertools.islice(_walk(created), FILES_MAX)}
    found = sorted(_describe(paths, known), key=lambda backup: backup.size)
    bytes_left = min(BYTES_MAX, free_bytes(folder) // FREE_SHARE)
    for number, backup in enumerate(found[:FILES_MAX]):
        bytes_left -= backup.size
        if bytes_left < 0:
            break
        with contextlib.suppress(FileNotFoundError):  # another job has just deleted it
            shutil.copy2(backup.path, os.path.join(folder, str(number)))
            found[number] = backup._replace(name=str(number))
    _write_index(folder, found)


def _write_index(folder: str, found: list[Backup]) -> None:
    index = pathlib.Path(folder, INDEX + ".new")
    index.write_text(json.dumps(found))
    index.rename(index.with_name(INDEX))


def _read_index(folder: str) -> list[Backup]:
    index = pathlib.Path(folder, INDEX)
    return [Backup(*row) for row in json.loads(index.read_text())] if index.exists() else []


def list_copied(folder: str) -> set[str]:
    """Returns the files that settle() can put back."""
    return {backup.path for backup in _read_index(folder) if backup.name}


def release(folder: str, paths: Collection[str]) -> None:
    """Makes settle() leave these files as they are."""
    _write_index(folder, [backup for backup in _read_index(folder) if backup.path not in paths])


def _starts_with(path: str, copy: str) -> bool:
    with open(path, "rb") as present, open(copy, "rb") as earlier:
        while block := earlier.read(BLOCK_BYTES):
            if present.read(len(block)) != block:
                return False
    return True


def _has_lost_contents(backup: Backup, folder: str) -> bool:
    if not os.path.isfile(backup.path):
        return backup.is_known  # other jobs delete their old checkpoints
    status = os.stat(backup.path)
    if (status.st_size, status.st_mtime_ns) == (backup.size, backup.mtime_ns):
        return False
    if not backup.name:
        return backup.is_known and status.st_size <= backup.size
    return not _starts_with(backup.path, os.path.join(folder, backup.name))


def _put_back(copy: str, path: str) -> None:
    """Writes into the file itself, which native code may have open."""
    os.makedirs(os.path.dirname(path), exist_ok=True)
    shutil.copy2(copy, path)
    for fd, open_path in events.writable_descriptors():
        if open_path == path and not events.is_readable(fd):
            os.lseek(fd, 0, os.SEEK_END)


def _keep(source: str, path: str) -> str:
    """Copies contents of `path` to where no listing of its folder finds them. Returns that place."""
    return str(shutil.copy2(source, name_for(path)))


def settle(folder: str) -> list[str]:
    """Repairs what has been overwritten since take(), and removes the folder. Returns notices.

    A person or another job may be the writer, so the present contents of a repaired file are kept too.
    """
    index = pathlib.Path(folder, INDEX)
    kept, lost = [], []
    for backup in _read_index(folder):
        if not _has_lost_contents(backup, folder):
            continue
        copy = os.path.join(folder, backup.name)
        if not backup.name:
            lost.append(backup.path)
        elif not backup.is_known:
            kept.append(_keep(copy, backup.path))
        else:
            if os.path.isfile(backup.path) and os.path.getsize(backup.path):
                kept.append(_keep(backup.path, backup.path))
            _put_back(copy, backup.path)
    index.unlink(missing_ok=True)
    shutil.rmtree(folder, ignore_errors=True)  # the undo log takes with it what remains
    notices: list[str] = []
    if lost:
        notices.append(message("set-up-overwrote", paths=abridged(list(map(shown, lost)))))
    if kept:
        notices.append(message("set-up-contents-kept", paths=abridged(list(map(shown, kept)))))
    return notices
