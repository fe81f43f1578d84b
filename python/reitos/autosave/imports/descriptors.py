"""Connects what a repeated import has left open with the real files.

A restore replaces most such objects with the saved ones. The others, such as a file that was open for writing
between two cells, still lead to the upper folder. What they have buffered is written there, and they then get
the real file under the same descriptor. A writer goes on at its end, or shares the position of a restored one.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import mmap
import os
import pathlib
import re
import sys
import weakref
from collections.abc import Iterator
from typing import Any, NamedTuple

from reitos.autosave.files import events
from reitos.autosave.imports.view import View
from reitos.state.objects import sqlite_settings
from reitos.state.process import repeated_imports

MAP_FIXED = 0x10
CONNECTION_ATTRIBUTES = "row_factory", "text_factory", "isolation_level"
KEPT_FLAGS = os.O_ACCMODE | os.O_APPEND | os.O_SYNC


class Writer(NamedTuple):
    """A descriptor that writes at the end of a real file."""

    fd: int
    path: str
    status: os.stat_result  # shows whether the number still stands for that file
    files: list[weakref.ref[Any]]  # the objects that use it


_writers: list[Writer] = []


def _open_real(fd: int, path: str, reserved: set[int]) -> int:
    """Returns a descriptor to put in the place of `fd`. It shares the position of a writer in `reserved`."""
    flags = fcntl.fcntl(fd, fcntl.F_GETFL) & KEPT_FLAGS
    for other, other_path in events.writable_descriptors() if flags == os.O_WRONLY else ():
        if other in reserved and other_path == path:
            return os.dup(other)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    opened = os.open(path, flags | os.O_CREAT, 0o666)
    os.lseek(opened, 0, os.SEEK_END)
    return opened


def _point_at(fd: int, path: str, reserved: set[int]) -> None:
    """Keeps the descriptor's lock, unless another process has taken that meanwhile."""
    lock = re.search(r"(FLOCK|POSIX) +\w+ +(READ|WRITE)", pathlib.Path(f"/proc/self/fdinfo/{fd}").read_text())
    opened = _open_real(fd, path, reserved)
    os.dup2(opened, fd, os.get_inheritable(fd))
    os.close(opened)
    if lock:
        kind = fcntl.LOCK_SH if lock[2] == "READ" else fcntl.LOCK_EX
        (fcntl.flock if lock[1] == "FLOCK" else fcntl.lockf)(fd, kind | fcntl.LOCK_NB)


def _seek(fd: int, files: list[Any], position: int) -> None:
    """Also moves the objects, because a buffered file remembers its position."""
    for file in files:
        if file.readable():
            file.seek(0, os.SEEK_END)  # drops what it has read ahead
        file.seek(position)
    os.lseek(fd, position, os.SEEK_SET)


def _follow_undo(restored: set[int]) -> None:
    """Moves the writers to the end of their files, which an undo has shortened or replaced.

    `restored` has the descriptors that the savepoint has opened.
    """
    for writer in _writers[:]:
        _writers.remove(writer)
        try:
            if writer.fd in restored or not os.path.samestat(os.fstat(writer.fd), writer.status):
                continue
        except OSError:  # it has been closed
            continue
        files = [file for reference in writer.files if (file := reference()) and not file.closed]
        _point_at(writer.fd, writer.path, restored)
        _seek(writer.fd, files, os.lseek(writer.fd, 0, os.SEEK_CUR))
        _writers.append(writer._replace(status=os.fstat(writer.fd)))


repeated_imports.files_returned.subscribe(_follow_undo)


class Descriptors:
    def __init__(self, view: View) -> None:
        self.native: set[str] = set()  # real paths that a library has opened, which knows their contents
        self._view = view
        self._files: weakref.WeakSet[Any] = weakref.WeakSet()
        self._databases: list[tuple[Any, str, tuple[Any, ...], dict[str, Any]]] = []

    def note_file(self, file: Any) -> None:
        with contextlib.suppress(TypeError):  # the program has replaced open()
            self._files.add(file)

    def note_database(self, connection: Any, path: str, rest: tuple[Any, ...], named: dict[str, Any]) -> None:
        self._databases.append((connection, path, rest, named))

    def flush(self) -> None:
        """Writes out what the import has buffered, such as a header that the real file has already."""
        for file in list(self._files):
            with contextlib.suppress(OSError, ValueError):  # it is closed
                file.flush()

    def _files_of(self, fd: int) -> Iterator[Any]:
        for file in list(self._files):
            with contextlib.suppress(ValueError):  # it is closed or detached
                if file.fileno() == fd:
                    yield file

    def _reconnect(self, connection: Any, path: str, rest: tuple[Any, ...], named: dict[str, Any]) -> None:
        """Opens the real database in the same object, with the same settings."""
        sqlite3 = sys.modules["sqlite3"]
        try:
            connection.rollback()
        except sqlite3.ProgrammingError:  # it is closed
            return
        attributes = {name: getattr(connection, name) for name in CONNECTION_ATTRIBUTES}
        connection.text_factory = str
        with contextlib.closing(sqlite3.connect(":memory:")) as fresh:
            with sqlite_settings.without_waiting(connection) as timeout:
                settings = sqlite_settings.changed(connection, fresh, timeout)
        connection.close()
        sqlite3.Connection.__init__(connection, path, *rest, **named)
        sqlite_settings.apply(connection, [*settings, *attributes.items()])

    def _remap(self) -> Iterator[str]:
        """Maps the real files at the addresses of their copies. Yields those that are too short for it."""
        libc = ctypes.CDLL(None, use_errno=True)
        libc.mmap.restype = ctypes.c_void_p
        libc.mmap.argtypes = ctypes.c_void_p, ctypes.c_size_t, *[ctypes.c_int] * 3, ctypes.c_long
        for line in os.fsdecode(pathlib.Path("/proc/self/maps").read_bytes()).splitlines():
            if self._view.upper not in line:
                continue
            span, access, offset, _, _, copy = line.split(maxsplit=5)
            path = self._view.shown(copy)
            if not access.startswith("rw") or not access.endswith("s") or not os.path.exists(copy):
                continue
            if not os.path.isfile(path) or os.path.getsize(path) < os.path.getsize(copy):
                yield path
                continue
            low, high = (int(address, 16) for address in span.split("-"))
            with open(path, "r+b") as file:
                if libc.mmap(low, high - low, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_SHARED | MAP_FIXED,
                             file.fileno(), int(offset, 16)) != low:
                    yield path

    def _rebind(self, fd: int, path: str, is_writable: bool, reserved: set[int]) -> None:
        files = list(self._files_of(fd))
        position = os.lseek(fd, 0, os.SEEK_CUR)
        if files and files[0].readable():
            position = getattr(files[0], "buffer", files[0]).tell()
        is_at_end = is_writable and position >= os.fstat(fd).st_size
        _point_at(fd, path, reserved if is_at_end else set())
        if is_at_end:
            _seek(fd, files, os.lseek(fd, 0, os.SEEK_CUR))
            _writers.append(Writer(fd, path, os.fstat(fd), list(map(weakref.ref, files))))
            reserved.add(fd)  # a copy of it, as for standard output, must share its position again
        else:
            _seek(fd, files, position)

    def connect(self, restored: set[int]) -> dict[str, str]:
        """Leads all that is open to the real files. Returns why that has failed, by path.

        `restored` has the descriptors that a savepoint has opened.
        """
        failures = dict.fromkeys(self._remap(), "its memory map does not fit the file")
        for database in self._databases:
            try:
                self._reconnect(*database)
            except sys.modules["sqlite3"].Error as error:
                failures[database[1]] = str(error)
        reserved = set(restored)
        for fd, real, is_writable in list(events.file_descriptors()):
            path = self._view.shown(real)
            if path == real or not os.path.exists(real) or path in failures:
                continue
            if real in self.native:
                failures[path] = "a library holds it open"
                continue
            try:
                if is_writable or os.path.isfile(path):
                    self._rebind(fd, path, is_writable, reserved)
            except OSError as error:
                failures[path] = error.strerror or str(error)
        return failures
