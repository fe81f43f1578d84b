"""Knows where this process's descriptors have come from, for the rule in idling/os_resources.py.

A descriptor is the *host's* if it was open before the user's code ran, or if REITOS has declared it since. It
is *raw* if Python code has received it as a plain number (reitos_state/raw_descriptors.h). For any thread.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator

from reitos.patches.patching import Patch

RAW = Patch("os.open, os.dup, os.pipe, os.close, FileIO.fileno and similar functions",
            "Records which descriptors Python code holds as numbers, because no savepoint restores those.")

_hosts: dict[int, tuple[int, int]] = {}  # the device and inode of each
_raw: dict[int, tuple[int, int, int, str]] = {}
_shown: dict[int, tuple[int, int]] = {}  # by fileno()


def descriptors() -> Iterator[tuple[int, os.stat_result]]:
    """Yields the number and the status of each open descriptor."""
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):  # the one that lists them
            yield int(name), os.fstat(int(name))


def begin() -> None:
    """Takes the open descriptors for the host's, and starts to record raw ones."""
    global _raw, _shown  # noqa: PLW0603
    from reitos import _state
    _hosts.update((fd, (status.st_dev, status.st_ino)) for fd, status in descriptors())
    supporting = list(os.supports_dir_fd)  # the hash of os.open() changes
    _raw, _shown = RAW.install(_state.watch_raw_descriptors)
    os.supports_dir_fd.clear()
    os.supports_dir_fd.update(supporting)


def declare(fd: int) -> None:
    """Records a descriptor that the next process opens again for itself."""
    status = os.fstat(fd)
    _hosts[fd] = status.st_dev, status.st_ino


def close(fd: int) -> None:
    """Closes one of the host's, whose number the program may get for the same file."""
    _hosts.pop(fd, None)
    os.close(fd)


def is_hosts(fd: int, status: os.stat_result) -> bool:
    return _hosts.get(fd) == (status.st_dev, status.st_ino)


def was_shown(fd: int, status: os.stat_result) -> bool:
    """Returns whether a file object has given the program this number."""
    return _shown.get(fd) == (status.st_dev, status.st_ino)


def find_receiver(fd: int, status: os.stat_result) -> str | None:
    """Returns the module that has received a raw descriptor, or None for any other. Raises OSError."""
    entry = _raw.get(fd)
    if entry is None:
        return None
    access_mode = fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE
    return entry[3] if entry[:3] == (status.st_dev, status.st_ino, access_mode) else None
