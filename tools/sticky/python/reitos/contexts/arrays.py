"""Carries large NumPy arrays to a worker on this host, and back, in a memory file instead of the sockets.

The caller copies a call's arrays into a file that it holds open until the call has ended. The worker opens
that through /proc, and writes the result's arrays after the arguments', which a retry still needs. Each side
copies what it receives into memory of its own, so a value may be changed or kept while the file is reused.
"""

from __future__ import annotations

import collections
import ctypes
import os
import resource
import weakref
from collections.abc import Iterator
from typing import Any, BinaryIO, NamedTuple

from reitos.contexts import serialize

MFD_CLOEXEC, PR_GET_DUMPABLE = 1, 3

_libc = ctypes.CDLL(None, use_errno=True)


class Parcel(NamedTuple):
    """A pickle whose large arrays follow each other in a file."""

    path: str
    start: int
    sizes: list[int]
    data: bytes

    def unpack(self, what: str) -> Any:
        """Raises SerializationError."""
        return serialize.load(self.data, what, self._read_arrays())

    def _read_arrays(self) -> Iterator[Any]:
        import numpy  # it allocates huge pages, which fill much faster than a bytearray's

        with open(self.path, "rb") as file:
            file.seek(self.start)
            for size in self.sizes:
                yield numpy.fromfile(file, numpy.uint8, size)


def pack(file: BinaryIO, data: bytes, arrays: serialize.LargeArrays) -> bytes:
    """Writes the arrays at the file's position, and returns the pickle of a Parcel."""
    return serialize.dump(Parcel(file.name, file.tell(), list(map(file.write, arrays)), data), "a value")


class MemoryFile:
    """Stays open while it is referenced."""

    def __init__(self) -> None:
        if (fd := _libc.memfd_create(b"reitos-sticky", MFD_CLOEXEC)) < 0:  # conda's Python lacks the function
            raise OSError(ctypes.get_errno(), "cannot create a memory file for an argument")
        weakref.finalize(self, os.close, fd).atexit = False  # workers may still be running then
        self.path = f"/proc/{os.getpid()}/fd/{fd}"


class Arguments(bytes):
    """The payload of a call that has a file."""

    file: MemoryFile
    array_bytes: int


def is_supported() -> bool:
    """Returns whether workers may open this process's descriptors, and write any amount to them."""
    file_size_limit, _ = resource.getrlimit(resource.RLIMIT_FSIZE)
    return file_size_limit == resource.RLIM_INFINITY and _libc.prctl(PR_GET_DUMPABLE) == 1


def dump_arguments(value: object, spare_files: collections.deque[MemoryFile] | None = None) -> bytes:
    """Returns the payload of a call. Without `spare_files`, it has all arrays in it."""
    arrays = None if spare_files is None else serialize.LargeArrays()
    data = serialize.dump(value, "an argument", copies_views=True, arrays=arrays)
    if spare_files is None or not arrays:
        return data
    try:
        memory = spare_files.pop()  # writing to it is faster than to a new one
    except IndexError:
        memory = MemoryFile()
    with open(memory.path, "r+b") as file:
        arguments = Arguments(pack(file, data, arrays))
        arguments.file, arguments.array_bytes = memory, file.tell()
    return arguments
