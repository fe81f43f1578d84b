"""Records how this process has started, and starts it again in place with execve().

The process keeps its ID, its terminal and its inherited descriptors, so its shell or launcher notices nothing.
Everything else ends as in a crash: no `finally` block or exit handler runs.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import sys
from collections.abc import Collection
from typing import NoReturn

from reitos.scratch.session import children_of
from reitos.wording.messages import message


def _open_descriptors() -> dict[int, tuple[int, int]]:
    """Returns the device and inode of each."""
    found = {}
    for fd in map(int, os.listdir("/proc/self/fd")):
        with contextlib.suppress(OSError):  # it was the listing's own
            status = os.fstat(fd)
            found[fd] = status.st_dev, status.st_ino
    return found


def _kill_tree(pid: int) -> None:
    below = children_of(pid)
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.kill(pid, signal.SIGKILL)
    for child in below:
        _kill_tree(child)


def reap_children(spared: Collection[int]) -> None:
    """Ends the replaced program's children. A forked one keeps its parent's GPU memory allocated."""
    for pid in children_of(os.getpid()).difference(spared):
        _kill_tree(pid)  # a pool may have replaced a killed worker
        with contextlib.suppress(ChildProcessError):  # SIGCHLD is ignored
            os.waitpid(pid, 0)


def cancel_restart() -> None:
    """Undoes Origin.prepare_restart()."""
    from reitos import _state  # this file is imported before the extension has been built
    _state.cancel_restart()


def restart_as_prepared() -> None:
    """Starts the program of Origin.prepare_restart(). For any thread. Raises OSError."""
    from reitos import _state
    _state.restart()


class Origin:
    """Create it before the process changes its environment, arguments or descriptors."""

    def __init__(self) -> None:
        self._program = sys.executable
        self._arguments = list(sys.orig_argv)
        self._environment = dict(os.environ)
        self._folder = os.getcwd()
        self._mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        self._inherited = {fd: file for fd, file in _open_descriptors().items() if os.get_inheritable(fd)}
        self.children = children_of(os.getpid())  # such as the `tee` of a shell that has become this process

    def find_obstacle(self) -> str | None:
        """Returns why a new program would not start as this one has, or None."""
        present = _open_descriptors()
        for fd, file in self._inherited.items():
            if present.get(fd) != file:
                return message("stay-for-descriptor", number=fd)
        pid = os.getpid()
        for path in self._program, self._folder, __file__, f"/proc/{pid}/task/{pid}/children":
            if not os.path.exists(path):
                return message("stay-for-missing-path", path=path)
        return None

    def prepare_restart(self, variables: dict[str, str]) -> None:
        """Makes a crash start the program again, with `variables` added. It must call reap_children()."""
        from reitos import _state
        arguments = [self._program, *self._arguments[1:]]
        entries = [f"{name}={value}" for name, value in {**self._environment, **variables}.items()]
        _state.prepare_restart(list(map(os.fsencode, arguments)), list(map(os.fsencode, entries)),
                               os.fsencode(self._folder), list(self._inherited))

    def restart(self, variables: dict[str, str], kept: Collection[int]) -> NoReturn:
        """Adds `variables` and the descriptors `kept` to the original ones. Raises OSError."""
        ctypes.CDLL(None).fflush(None)
        for fd in _open_descriptors():
            with contextlib.suppress(OSError):  # another thread has closed it
                os.set_inheritable(fd, fd in self._inherited or fd in kept)
        os.chdir(self._folder)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # PyTorch's handler reports a worker's death
        signal.pthread_sigmask(signal.SIG_SETMASK, self._mask)
        for pid in children_of(os.getpid()) - self.children:
            _kill_tree(pid)
        os.execve(self._program, self._arguments, {**self._environment, **variables})
