"""The content of a file as a buffer of a version. It is not held in memory, but read while that is written.

A trailer follows the content: a status, and a CRC-32. Another thread or program may change the file during the
read, which must not fail the save, so the trailer tells the next machine not to use such a copy. A file may
grow, as a log does, if its former content still has the checksum that was noted beforehand.
"""

from __future__ import annotations

import contextlib
import ctypes
import itertools
import os
import re
import struct
import zlib
from collections.abc import Callable, Iterator

from reitos.resources import known_keys
from reitos.state.common import locked_files
from reitos.state.process import credentials, secret_values

TRAILER = struct.Struct("<BI")
WHOLE, CHANGED, SECRET = range(3)
PROBLEMS = {CHANGED: "changed or unreadable while it was saved", SECRET: "may hold a credential"}
PATTERN_BYTES_MAX = 16 << 10  # in a larger file, the pattern of a key is more likely to be data
LOG_NAME = re.compile(r"\.(log|out|err|txt|ipynb)(\.\d+)?$")  # such a file has what was printed
# The keys of S3 servers other than AWS have no known format.
ASSIGNED_KEY = re.compile(r"""(secret[_-]?(access[_-]?)?key|api[_-]?key|session[_-]?token)["']?"""
                          r"""\s*[=:]\s*["']?(?=[a-z/+_-]*\d)[\w/+-]{16}""", re.IGNORECASE | re.ASCII)
NOTED_BYTES_MAX = 16 << 20  # a larger file gets a checksum beforehand only once it has been seen to grow
CHUNK_BYTES = 1 << 20
OVERLAP_BYTES = 8192  # between windows, for the search for secrets

_stamps = itertools.count(1 << 62)  # apart from those of GPU buffers, whose address a source may get
_libc = ctypes.CDLL(None, use_errno=True)


def identify(status: os.stat_result) -> tuple[int, int, int, int]:
    """Differs if the content may have changed."""
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _open_unseen(path: str, flags: int) -> int:
    fd: int = _libc.open(os.fsencode(path), flags | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return fd


def opened_unseen(path: str) -> contextlib.AbstractContextManager[int]:
    """Opens a file for reading without an audit event, which would make it an input of the cell."""
    return locked_files.descriptor(path, _open_unseen)


class FileSource:
    """A source, as in reitos_state/device_buffer.h."""

    def __init__(self, path: str, status: os.stat_result, has_grown: bool = False) -> None:
        self._path = path
        self.has_grown = has_grown  # during a save, of this source or of an earlier one for the path
        self.descriptor: int | None = None  # the process's own; closing another would release its locks
        self.reset(status)

    def reset(self, status: os.stat_result) -> None:
        self._status = status
        self.identity, self.size, self.stamp = identify(status), status.st_size + TRAILER.size, next(_stamps)
        self.outcome = WHOLE
        self._done = self._crc = 0  # of the present pass
        self._trailer = TRAILER.pack(CHANGED, 0)
        self._noted_crc: int | None = None

    def note_checksum(self) -> None:
        """Lets the file grow before it is read. Call it right after its status was taken."""
        size, crc = self._status.st_size, 0
        if self._noted_crc is not None or self.outcome != WHOLE:
            return
        if size > NOTED_BYTES_MAX and not self.has_grown:
            return
        try:
            with self._opened() as fd:
                for offset in range(0, size, CHUNK_BYTES):
                    crc = zlib.crc32(os.pread(fd, min(CHUNK_BYTES, size - offset), offset), crc)
            self._noted_crc = crc
        except OSError:
            self.outcome = CHANGED

    def is_current(self, status: os.stat_result) -> bool:
        return self.outcome == WHOLE and self.identity == identify(status)

    @contextlib.contextmanager
    def _opened(self) -> Iterator[int]:
        if self.descriptor is not None:
            yield self.descriptor
            return
        with opened_unseen(self._path) as fd:
            yield fd

    def _is_intact(self, fd: int) -> bool:
        """For a file that has grown, the end of the pass decides."""
        now = os.fstat(fd)
        if not os.path.samestat(now, self._status):
            return False
        if now.st_size == self._status.st_size:
            return now.st_mtime_ns == self._status.st_mtime_ns
        if now.st_size < self._status.st_size:
            return False
        self.has_grown = True
        return self._noted_crc is not None

    def _has_secret(self, data: bytes) -> bool:
        if secret_values.is_in_bytes(data):
            return True
        if self._status.st_size > PATTERN_BYTES_MAX:
            return bool(LOG_NAME.search(self._path) and known_keys.find(data.decode("latin-1")))
        text = data.decode("latin-1")
        return any(pattern.search(text) for pattern in (credentials.KNOWN_FORMAT, ASSIGNED_KEY))

    def _read_content(self, offset: int, length: int) -> bytes:
        if self.outcome != WHOLE or length <= 0:
            return bytes(max(length, 0))
        try:
            with self._opened() as fd:
                data = os.pread(fd, length, offset)
                edge = data[-OVERLAP_BYTES:] + os.pread(fd, OVERLAP_BYTES, offset + length)
                if len(data) != length or not self._is_intact(fd):
                    self.outcome = CHANGED
                elif self._has_secret(data) or secret_values.is_in_bytes(edge):
                    self.outcome = SECRET
        except OSError:
            self.outcome = CHANGED
        return data if self.outcome == WHOLE else bytes(length)

    def read(self, offset: int, length: int) -> bytes:
        """A pass from the start computes the trailer. Other reads repeat or sample a part."""
        size = self._status.st_size
        data = self._read_content(offset, min(length, size - offset))
        if offset == 0:
            self._done = self._crc = 0
        if offset == self._done:
            self._done, self._crc = offset + len(data), zlib.crc32(data, self._crc)
        is_rewritten = self.has_grown and self._noted_crc not in (None, self._crc)
        if self._done == size and self.outcome == WHOLE and is_rewritten:
            self.outcome = CHANGED
        if self._done == size or self.outcome != WHOLE:
            self._trailer = TRAILER.pack(self.outcome, self._crc)
        if len(data) == length:
            return data
        start = max(offset - size, 0)
        return data + self._trailer[start:start + length - len(data)]


class LateText:
    """A source whose text is made when the encoder reaches it, and asks for its size."""

    def __init__(self, render: Callable[[], str]) -> None:
        self._render, self._data, self.stamp = render, b"", 0

    @property
    def size(self) -> int:
        self._data = self._render().encode()
        return len(self._data)

    def read(self, offset: int, length: int) -> bytes:
        return self._data[offset:offset + length]


def unwrap(stored: bytes, size: int) -> memoryview:
    """Returns the content of what a FileSource has stored. Raises ValueError with the reason."""
    if len(stored) != size + TRAILER.size:
        raise ValueError("its copy is damaged")
    content = memoryview(stored)[:size]
    outcome, crc = TRAILER.unpack_from(stored, size)
    if outcome != WHOLE:
        raise ValueError(PROBLEMS.get(outcome, "its copy is damaged"))
    if zlib.crc32(content) != crc:
        raise ValueError(PROBLEMS[CHANGED])
    return content
