"""Knows where this process's descriptors have come from, for the rule in idling/os_resources.py.

A descriptor is the *host's* if it was open before the user's code ran, or if REITOS has declared it since. It
is *raw* if Python code has received it as a plain number (reitos_state/raw_descriptors.h). For any thread.

REITOS declares here each descriptor of its own that outlasts a call, as daemon/channel.py's Descriptor does.
In a script, the program cannot close those with os.close() or os.closerange(): plain Python has none of them.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import resource
from collections.abc import Iterator

from reitos.patches.patching import Patch

RAW = Patch("os.open, os.dup, os.pipe, os.close, os.closerange, FileIO.fileno and similar functions",
            "Records which descriptors Python code holds as numbers, because no savepoint restores those. "
            "Keeps REITOS's own open in a script.")

FIRST_NUMBER = 256  # of a script's lasting descriptors; as in src/cli/runner/script_store.c

_hosts: dict[int, tuple[int, int]] = {}  # the device and inode of each
_own: dict[int, tuple[int, int]] = {}  # those of them that REITOS has declared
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


@contextlib.contextmanager
def opening_for_script() -> Iterator[None]:
    """Declares the descriptors that are opened meanwhile, and keeps all declared ones open from then on.

    They get high numbers. A program names low ones in dup2(), and gets low ones after native code has closed
    all. Python's signal handler and the event loop could not check for that before they write.
    """
    from reitos import _state
    limit = min(FIRST_NUMBER, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 2)
    placeholders = [os.open("/", os.O_PATH)]
    while placeholders[-1] < limit:
        placeholders.append(os.dup(placeholders[0]))
    earlier = dict(descriptors())
    try:
        yield
    finally:
        for fd in placeholders:
            close(fd)
    for fd in dict(descriptors()).keys() - earlier:
        declare(fd)
    _state.keep_descriptors(_own)
    RAW.replace(os, "closerange", closerange)


def closerange(fd_low: int, fd_high: int, /) -> None:
    """Replaces os.closerange(), because os.close() skips our descriptors."""
    for fd, _ in descriptors():
        if fd_low <= fd < fd_high:
            with contextlib.suppress(OSError):
                os.close(fd)


def move_up(fd: int) -> int:
    """Gives a later descriptor a high number too, if the limit on open files leaves one. Returns the number."""
    try:
        moved = fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, FIRST_NUMBER)
    except OSError:
        return fd
    os.close(fd)
    return moved


def declare(fd: int) -> None:
    """Records a descriptor that the next process opens again for itself."""
    status = os.fstat(fd)
    _hosts[fd] = _own[fd] = status.st_dev, status.st_ino


def forget(fd: int) -> None:
    """Call it before a declared descriptor is closed, because the program may get its number and inode."""
    _hosts.pop(fd, None)
    _own.pop(fd, None)


def close(fd: int) -> None:
    """Closes one of the host's, whose number the program may get for the same file."""
    forget(fd)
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
