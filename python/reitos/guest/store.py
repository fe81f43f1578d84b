"""The process that stores this kernel's versions: `reitos kernel-store` (src/cli/runner/script_store.h).

The command prints its settings and exits, leaving a process in another session, which interrupts do not reach.
The kernel locks the notebook, tells that process to start, and reads its greeting. When the kernel ends in any
way, the socket closes; the process then stores what it was sent, finishes the mirror's copy and exits.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import json
import os
import socket
import subprocess
from typing import Any

from reitos import programs
from reitos.guest.identity import Notebook
from reitos.ipython_api import UsageError
from reitos.wording.messages import message

COMMAND_S = 60
EXIT_S = 150  # the mirror gets two minutes
OPEN_S = 2 * EXIT_S  # the process of the last kernel exits first
GREETING_MAX = 4096
CELL_ID_MAX = 128
LOCK_OF_KERNEL = 0  # a byte of the lock file; see script_store.c


class Store:
    """The constructor raises UsageError, and then leaves no process or lock."""

    def __init__(self, notebook: Notebook, kernel: str = "") -> None:
        """`kernel` is the ID under which this kernel has saved so far, if it has."""
        self._control, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._lock = -1
        try:
            with theirs:
                settings = self._run_command(notebook, theirs)
            self.data: str = settings["data"]
            self.mirror: str = settings["mirror"]
            self.interval: int = settings["autosave_interval"]
            self._take_lock(settings["lock"], notebook)
            self.kernel = self._open(kernel)
        except (OSError, subprocess.TimeoutExpired) as error:
            self.detach()
            raise UsageError(message("extension-not-started", why=error)) from None
        except BaseException:
            self.detach()
            raise

    @staticmethod
    def _run_command(notebook: Notebook, control: socket.socket) -> dict[str, Any]:
        done = subprocess.run([programs.find_program("reitos"), "kernel-store", notebook.path], check=False,
                              stdin=control.fileno(), capture_output=True, start_new_session=True,
                              timeout=COMMAND_S)
        if done.returncode:
            why = done.stderr.decode(errors="replace").strip().removeprefix("reitos kernel-store: ")
            raise OSError(why or f"reitos kernel-store ended with status {done.returncode}")
        return dict(json.loads(done.stdout))

    def _take_lock(self, path: str, notebook: Notebook) -> None:
        """It ends with this process at once, and a forked worker does not inherit it."""
        self._lock = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        try:
            fcntl.lockf(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, LOCK_OF_KERNEL)
        except OSError as error:
            if error.errno in (errno.EAGAIN, errno.EACCES):  # as for scripts, no locks mean no check
                raise UsageError(message("extension-notebook-busy", notebook=notebook.title)) from None

    def _open(self, kernel: str) -> str:
        """Returns the ID under which the kernel saves."""
        self._control.settimeout(OPEN_S)
        self._control.send(f"s{kernel}".encode())
        code, _, text = self._control.recv(GREETING_MAX).decode(errors="replace").partition(" ")
        if code != "0":
            raise OSError(text or f"the store process has ended; see {self.data}/run/kernels.log")
        self._control.setblocking(False)
        return kernel or text

    def report_cell(self, count: int, cell_id: str = "") -> None:
        """For `reitos usage`: a cell starts, or with the count 0 has ended."""
        text = f"{count} {cell_id[:CELL_ID_MAX]}".encode("ascii", "replace")
        with contextlib.suppress(OSError):  # a slow process only misplaces energy, and saves report a dead one
            self._control.send(text, socket.MSG_NOSIGNAL)

    def close(self) -> None:
        """Waits until the process has exited. Raises OSError if it takes too long."""
        if self._control.fileno() < 0:
            return
        try:
            self._control.settimeout(EXIT_S)
            self._control.shutdown(socket.SHUT_WR)
            with contextlib.suppress(ConnectionResetError):  # it was killed
                self._control.recv(1)
        finally:
            self.detach()

    def detach(self) -> None:
        """Also for a forked child, which must not keep the process alive."""
        self._control.close()
        if self._lock >= 0:
            os.close(self._lock)
        self._lock = -1
