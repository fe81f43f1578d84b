"""Gives a retry the input that the first attempt had: standard input, and others such as `<(zcat data.gz)`.

A file returns to its first position. What was read from a pipe or a socket is gone, so inotify watches for a
read. A pipe that nobody reads is no obstacle, as under ssh or a CI runner. A terminal can be asked again.

Standard output is shared between the attempts too, so a file there returns to the savepoint.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import select

from reitos.script import report
from reitos.script.common import job
from reitos.wording.messages import message

IN_ACCESS = 1


class Inputs:
    """The descriptors that this process has inherited for reading. Create it before the first attempt."""

    def __init__(self) -> None:
        self._positions: dict[int, int] = {}
        self._is_watched = True
        self._libc = ctypes.CDLL(None)
        self._reads = self._libc.inotify_init1(os.O_CLOEXEC)
        for fd in map(int, os.listdir("/proc/self/fd")):
            with contextlib.suppress(OSError):  # it was the listing's own
                is_input = fd == 0 or fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY
                if is_input and os.get_inheritable(fd) and not os.isatty(fd):
                    self._follow(fd)

    def _follow(self, fd: int) -> None:
        try:
            self._positions[fd] = os.lseek(fd, 0, os.SEEK_CUR)
        except OSError:  # it cannot seek
            path = b"/proc/self/fd/%d" % fd
            self._is_watched &= self._libc.inotify_add_watch(self._reads, path, IN_ACCESS) >= 0

    def rewind(self) -> bool:
        """Returns whether all are as they were at first. Call it once the attempt's processes have ended."""
        if not self._is_watched:
            return False
        if self._reads >= 0 and select.select([self._reads], [], [], 0)[0]:
            return False
        for fd, position in self._positions.items():
            os.lseek(fd, position, os.SEEK_SET)
        return True


def cut_output(run_file: str, first_size: int) -> None:
    """Moves what a retry will print again from the file of `> FILE` to a kept copy.

    `first_size` is the file's size before the failed attempt, for a run without a savepoint. A file that also
    has the errors, or that is open for appending, is a log, which other programs may share.
    """
    path = os.path.realpath("/proc/self/fd/1")
    try:
        if os.path.sameopenfile(1, 2) or fcntl.fcntl(1, fcntl.F_GETFL) & os.O_APPEND:
            return
        size = (job.read_json(run_file) or {}).get("logs", {}).get(path, first_size)
        if os.fstat(1).st_size <= size:  # as for a pipe or a terminal
            return
        with open(path, "rb") as output, open(path + ".after-savepoint", "ab") as kept:
            output.seek(size)
            kept.writelines(output)
        os.ftruncate(1, os.lseek(1, size, os.SEEK_SET))
    except OSError as error:
        report(message("output-not-cut", path=path, why=error))
