"""Connects what a repeated import has left open with the real files.

A restore replaces most such objects with the saved ones. The others, such as a file that was open for writing
between two cells, still lead to the upper folder. What they have buffered is written there, and they then get
the real file under the same descriptor. A writer goes on at its end, or shares the position of a restored one.
"""

from __future__ import annotations

import contextlib
import ctypes
import glob
import mmap
import os
import pathlib
import sys
import weakref
from collections.abc import Iterator
from typing import Any

from reitos.autosave.files import events, import_writers, other_writers
from reitos.autosave.files.imports.view import View
from reitos.state.objects import sqlite_settings

MAP_FIXED = 0x10
CONNECTION_ATTRIBUTES = "row_factory", "text_factory", "isolation_level"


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
            span, access, offset, *_, copy = line.split(maxsplit=5)
            if not access.endswith("s") or (path := self._view.shown(copy)) == copy or not os.path.exists(copy):
                continue
            is_writable = access.startswith("rw")
            if not os.path.isfile(path) or os.path.getsize(path) < os.path.getsize(copy):
                if is_writable:
                    yield path
                continue
            low, high = (int(address, 16) for address in span.split("-"))
            protection = mmap.PROT_READ | mmap.PROT_WRITE * is_writable
            with open(path, "r+b" if is_writable else "rb") as file:
                if libc.mmap(low, high - low, protection, mmap.MAP_SHARED | MAP_FIXED, file.fileno(),
                             int(offset, 16)) != low:
                    yield path

    def _rebind(self, fd: int, path: str, is_writable: bool, reserved: set[int]) -> None:
        files = list(self._files_of(fd))
        position = os.lseek(fd, 0, os.SEEK_CUR)
        if files and files[0].readable():
            position = getattr(files[0], "buffer", files[0]).tell()
        is_at_end = is_writable and position >= os.fstat(fd).st_size
        if is_at_end:
            import_writers.add(fd, path, files, reserved)
        else:
            import_writers.point_at(fd, path, set())
            import_writers.seek(fd, files, position)

    def _held_by_children(self) -> Iterator[str]:
        """Yields the files whose copies a child process has inherited for writing."""
        for listing in glob.glob("/proc/self/task/*/children"):
            with contextlib.suppress(OSError):  # the thread has ended
                for child in pathlib.Path(listing).read_text().split():
                    yield from self.held_by(child)

    def held_by(self, pid: str) -> Iterator[str]:
        """Yields the files whose copies a process has open for writing."""
        for real in other_writers.written_by(pid):
            if self._view.shown(real) != real:
                yield self._view.shown(real)

    def connect(self, restored: set[int]) -> dict[str, str]:
        """Leads all that is open to the real files. Returns why that has failed, by path.

        `restored` has the descriptors that a savepoint has opened.
        """
        failures = dict.fromkeys(self._remap(), "its memory map does not fit the file")
        for connection, path, rest, named in self._databases:
            if path in self._view.created and self._view.shown(path) == path:
                continue
            try:
                self._reconnect(connection, self._view.shown(path), rest, named)
            except sys.modules["sqlite3"].Error as error:
                failures[path] = str(error)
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
        return dict.fromkeys(self._held_by_children(), "a child process holds it open") | failures
