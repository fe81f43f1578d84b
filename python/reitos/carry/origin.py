"""Tells whether a version was saved on these disks, where a missing file is one that somebody has deleted.

Host names, paths and even inode numbers repeat on machines that start from one image. So each process draws a
token, which its versions and its data folder both record, beside the inode and birth time of its folder.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import struct
import time
from dataclasses import dataclass
from pathlib import Path

AT_FDCWD, STATX_BTIME = -100, 0x800
STATX_BYTES, BTIME_OFFSET = 256, 80
MARKS_MAX = 1000


def birth_ns(path: str) -> int | None:
    """None if the file system does not tell."""
    result = ctypes.create_string_buffer(STATX_BYTES)
    statx = getattr(ctypes.CDLL(None), "statx", None)
    if statx is None or statx(AT_FDCWD, os.fsencode(path), 0, STATX_BTIME, result) != 0:
        return None
    if not struct.unpack_from("I", result)[0] & STATX_BTIME:
        return None
    seconds, nanoseconds = struct.unpack_from("qI", result, BTIME_OFFSET)
    return int(seconds * 10 ** 9 + nanoseconds)


def identify_folder(path: str) -> str:
    """Empty if there is none."""
    try:
        inode = os.stat(path).st_ino
    except OSError:
        return ""
    born_ns = birth_ns(path)
    if born_ns is None:
        return str(inode)
    return f"{inode} {born_ns // 10 ** 9}.{born_ns % 10 ** 9:09}"


def identify_machine() -> str:
    """Containers on one host share its boot ID."""
    with contextlib.suppress(OSError):  # a sandbox may hide it
        return f"{os.uname().nodename} {Path('/proc/sys/kernel/random/boot_id').read_text().strip()}"
    return os.uname().nodename


@dataclass(frozen=True)
class Origin:
    token: str
    folder: str  # in which the process started
    folder_id: str

    @classmethod
    def of_this_process(cls, folder: str) -> Origin:
        return cls(os.urandom(12).hex(), folder, identify_folder(folder))


class Marks:
    """What one history has done in this data folder. If a mark is lost, that is done again."""

    def __init__(self, folder: str, here: Origin) -> None:
        self._path, self._here = Path(folder, "marks"), here

    def _read(self) -> dict[str, int]:
        with contextlib.suppress(OSError, ValueError):
            if isinstance(marks := json.loads(self._path.read_bytes()), dict):
                return marks
        return {}

    def time_of(self, name: str) -> int | None:
        return self._read().get(name)

    def first_save_ns(self) -> int | None:
        """Returns when the history was first saved here. Only the marks of tokens are single words."""
        return min((time_ns for name, time_ns in self._read().items() if " " not in name), default=None)

    def add(self, name: str) -> None:
        """Raises OSError."""
        marks = [*self._read().items(), (name, time.time_ns())][-MARKS_MAX:]
        self._path.parent.mkdir(0o700, parents=True, exist_ok=True)
        partial = self._path.with_suffix(f".{os.getpid()}")
        partial.write_text(json.dumps(dict(marks)))
        partial.replace(self._path)

    def is_local(self, origin: Origin) -> bool:
        """Its folder may have been renamed, or the notebook moved out of it."""
        if self.time_of(origin.token) is None:
            return False
        return origin.folder_id in (self._here.folder_id, identify_folder(origin.folder))
