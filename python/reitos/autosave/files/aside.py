"""Gives a file's content a kept name (kept_copies.py), just before a running cell's call would destroy it.

An audit hook cannot replace the call that it precedes, so each method leaves something at the path for that
call to work on. No method overwrites a kept file, even if several ranks choose the same name. Each raises
OSError if it fails, and the file is then as it was.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
from collections.abc import Callable, Iterator

from reitos.autosave.files import databases, events, kept_copies
from reitos.autosave.files.kept_copies import SUFFIX
from reitos.autosave.files.nodes import free_bytes
from reitos.state.common import locked_files
from reitos.state.process.moved_folder import is_below

Method = Callable[[str, str], None]  # takes the file and its kept name


def keep(path: str, methods: list[Method], announce: Method, label: str = "", leaving: str = "") -> str:
    """Keeps the file by the first of the methods that works, and returns its kept name.

    announce() is called before the file itself gets a new name. label: is added to the name.
    leaving: a folder that is about to be removed, and so cannot keep it.
    """
    failure = OSError(errno.EACCES, "no folder can keep it")
    for method in methods:
        for place, top in kept_copies.places(path):
            if leaving and is_below(os.path.dirname(place), leaving):
                continue
            if is_below(path, place):  # the cell is deleting that folder too
                leaving = os.path.dirname(place)
                continue
            kept = ""
            try:
                kept = kept_copies.name_in(place, top, path, label)
                if method in (rename, os.link):
                    announce(path, kept)
                method(path, kept)
            except OSError as error:
                failure = error
                remove_empty_folders(kept)
            else:
                return kept
    raise failure


def remove_empty_folders(kept: str) -> None:
    """Removes the folders that were made only for a kept file that is not there any more."""
    folder = os.path.dirname(kept)
    with contextlib.suppress(OSError):  # it holds other files
        while SUFFIX in folder:
            os.rmdir(folder)
            folder = os.path.dirname(folder)


def _create(path: str, mode: int) -> None:
    os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, mode & 0o777))


@contextlib.contextmanager
def _reserved(kept: str, mode: int) -> Iterator[None]:
    _create(kept, mode)
    try:
        yield
    except BaseException:
        os.unlink(kept)  # a part would pass for the whole
        raise


def is_replaceable(path: str) -> bool:
    """Returns whether a new empty file at the path is as good as truncating the file."""
    status = os.lstat(path)
    if status.st_nlink > 1 or status.st_uid != os.geteuid():
        return False
    return all(path != opened for _, opened, _ in events.file_descriptors())


def rename(path: str, kept: str) -> None:
    """Renames the file, and leaves an empty one with its permissions for the call to delete or to fill."""
    status = os.lstat(path)
    _create(kept, 0o600)
    try:
        os.rename(path, kept)
    except OSError:
        os.unlink(kept)
        raise
    try:
        _create(path, status.st_mode)
    except FileExistsError:  # another rank has just opened it
        return
    except BaseException:
        os.rename(kept, path)
        raise
    with contextlib.suppress(OSError):  # a mounted drive or bucket has neither modes nor groups
        shutil.copystat(kept, path)
        os.utime(path)
        os.chown(path, -1, status.st_gid)


def _require_space(kept: str, size: int) -> None:
    if size > free_bytes(kept):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def copy(path: str, kept: str, start: int = 0) -> None:
    """Copies the file from byte `start`, durably and with its permissions."""
    status = os.stat(path)
    _require_space(kept, status.st_size - start)
    with (_reserved(kept, status.st_mode | 0o200), locked_files.reading(path) as source,
          open(kept, "wb") as target):
        source.seek(start)
        shutil.copyfileobj(source, target)
        target.flush()
        os.fsync(target.fileno())


def keep_copy(path: str, start: int = 0) -> str:
    """Copies the file from byte `start` to a kept name, and returns that."""
    kept = kept_copies.name_for(path)
    copy(path, kept, start)
    return kept


def copy_database(path: str, kept: str) -> None:
    """Copies an SQLite database, together with what is still in its journal."""
    _require_space(kept, databases.size(path))
    with _reserved(kept, os.stat(path).st_mode | 0o600):
        databases.copy(path, kept, is_durable=True)
