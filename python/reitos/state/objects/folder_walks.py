"""Saves what os.scandir() returns, on which os.walk(), glob and Path.rglob() are built. Nothing is patched.

An iterator exposes neither its folder nor its position. A probe finds both in its memory, which is only read.
A restore lists the folder again, and fails unless the names and their order are the same.
A savepoint is loaded before the cell's later changes to files are undone, so there a ListedScan takes over.
Images call the functions named `reopen_*`.
"""

from __future__ import annotations

import ctypes
import functools
import hashlib
import os
import time
from collections.abc import Iterator
from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.state.objects import open_files
from reitos.wording.stored_reasons import stored_reason

Reduced = tuple[Any, ...]

# An iterator may or may not see a later change to its folder. The kernel sets this whenever a cell starts.
unchanged_since = time.time()


def _words(scan: object) -> list[int]:
    return list(memoryview(ctypes.string_at(id(scan), type(scan).__basicsize__)).cast("P"))


@functools.cache
def _layout() -> tuple[int, int]:
    """The indexes of the path and of the DIR pointer."""
    path = os.sep
    with os.scandir(path) as probe:
        opened = _words(probe)
    cleared = [index for index, word in enumerate(_words(probe)) if opened[index] and not word]
    if opened.count(id(path)) != 1 or len(cleared) != 1:
        raise Unsaveable(stored_reason("unsaved-scandir-unsupported"))
    return opened.index(id(path)), cleared[0]


def _digest(names: list[Any]) -> str:
    return hashlib.sha256(b"/".join(map(os.fsencode, names))).hexdigest()[:32]


def _names_left(stream: ctypes.c_void_p, folder: str) -> list[str]:
    libc = ctypes.CDLL(None)
    libc.telldir.restype = ctypes.c_long
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.lseek(descriptor, libc.telldir(stream), os.SEEK_SET)
        return os.listdir(descriptor)
    finally:
        os.close(descriptor)


class ListedScan:
    """Yields the entries with the given names. It lists the folder when it is first advanced."""

    def __init__(self, path: Any, names: bytes) -> None:
        self._path = path
        self._names = names.split(b"/")[::-1] if names else []  # the next one is last
        self._entries: dict[bytes, os.DirEntry[Any]] | None = None

    def __reduce__(self) -> Reduced:
        return reopen_listed_scan, (self._path, b"/".join(reversed(self._names)))

    def __iter__(self) -> ListedScan:
        return self

    def __next__(self) -> os.DirEntry[Any]:
        if not self._names:
            raise StopIteration
        if self._entries is None:
            with os.scandir(self._path) as scan:
                self._entries = {os.fsencode(entry.name): entry for entry in scan}
        name = self._names.pop()
        if name not in self._entries:
            path = os.fsdecode(os.path.join(os.fsencode(self._path), name))
            raise FileNotFoundError(f"{path} was removed after the savepoint")
        return self._entries.pop(name)

    def __enter__(self) -> ListedScan:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        self._names, self._entries = [], None


def reduce_scan(scan: Any) -> Reduced:
    path_address, stream_address = (_words(scan)[index] for index in _layout())
    if not stream_address:
        return reopen_closed_scan, ()
    path = ctypes.cast(path_address, ctypes.py_object).value if path_address else None
    path = os.curdir if path is None else path
    stream = ctypes.c_void_p(stream_address)
    folder = f"/proc/self/fd/{ctypes.CDLL(None).dirfd(stream)}"
    if not isinstance(path, (str, bytes)) or not os.path.exists(path) or not os.path.samefile(path, folder):
        raise Unsaveable(stored_reason("unsaved-scandir-moved"))
    if os.stat(folder).st_mtime >= unchanged_since:
        raise Unsaveable(stored_reason("unsaved-scandir-changed"))
    names, left = os.listdir(folder), _names_left(stream, folder)
    return reopen_scan, (path, _digest(names), len(names) - len(left), b"/".join(map(os.fsencode, left)))


def reopen_listed_scan(path: Any, names: bytes) -> ListedScan:
    return ListedScan(path, names)


def reopen_closed_scan() -> Iterator[os.DirEntry[str]]:
    with os.scandir(os.sep) as scan:
        return scan


def reopen_scan(path: Any, digest: str, position: int, left: bytes | None = None) -> Iterator[os.DirEntry[Any]]:
    if _digest(os.listdir(path)) != digest:
        if left is not None and open_files.reopening is not None:
            return ListedScan(path, left)
        raise ValueError(f"the names in {os.fsdecode(path)} or their order have changed")
    scan: Iterator[os.DirEntry[Any]] = os.scandir(path)
    for _ in range(position):
        next(scan)
    return scan


def reduce_entry(entry: os.DirEntry[Any]) -> Reduced:
    folder = entry.path[:-len(entry.name)]
    if not folder or not os.path.lexists(entry.path):
        raise Unsaveable(stored_reason("unsaved-scandir-entry"))
    return reopen_entry, (folder, entry.name)


@functools.lru_cache(1)
def _unused_entries(folder: Any, _identity: tuple[int, ...]) -> dict[Any, os.DirEntry[Any]]:
    """Only a listing makes entries, so one listing serves all the entries of a folder."""
    with os.scandir(folder) as scan:
        return {entry.name: entry for entry in scan}


def reopen_entry(folder: Any, name: Any) -> os.DirEntry[Any]:
    found = os.stat(folder)
    identity = found.st_dev, found.st_ino, found.st_mtime_ns
    if name not in _unused_entries(folder, identity):
        _unused_entries.cache_clear()
    entry = _unused_entries(folder, identity).pop(name, None)
    if entry is None:
        raise ValueError(f"{os.fsdecode(folder + name)} was removed after the save")
    return entry
