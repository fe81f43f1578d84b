"""Notices the signals that the script handles itself. One that ends early at a scheduler's request often exits
with code 0, and must not lose its savepoint for that."""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal

from reitos.patches.patching import Patch
from reitos.state.common.host import Timer

WARNINGS = {signal.SIGUSR1, signal.SIGUSR2}  # of a job's end, as with `sbatch --signal`; or of anything else

WAKEUP = Patch("signal.set_wakeup_fd, os.register_at_fork",
               "Notices that a script has ended early because it handled a signal.")


class HandledSignals:
    """Python writes their numbers to its wake-up descriptor, unless the script sets another."""

    def __init__(self, timer: Timer) -> None:
        self._seen: set[int] = set()
        self._reader, self._writer = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        WAKEUP.install(signal.set_wakeup_fd, self._writer, warn_on_full_buffer=False)
        timer.call_soon(timer.add_reader, self._reader, self._read)
        WAKEUP.install(os.register_at_fork, after_in_child=self._detach_child)

    def _detach_child(self) -> None:
        if (fd := signal.set_wakeup_fd(-1)) != self._writer:
            signal.set_wakeup_fd(fd)

    def abandon(self) -> None:
        """Gives Python a harmless file to write to, after native code has closed the pipe. For any thread.

        Only the main thread could unset the descriptor. F_DUPFD takes its number unless the script has.
        """
        with open(os.devnull, "wb") as null:
            fcntl.fcntl(null, fcntl.F_DUPFD_CLOEXEC, self._writer)

    def _read(self) -> None:
        with contextlib.suppress(OSError):  # it is empty, or native code has closed it
            self._seen.update(os.read(self._reader, 1 << 16))

    def is_terminating(self) -> bool:
        self._read()
        return signal.SIGTERM in self._seen

    def may_have_stopped_early(self) -> bool:
        return self.is_terminating() or not WARNINGS.isdisjoint(self._seen)

    def on_savepoint(self) -> None:
        """The script has gone on, so no earlier warning has stopped it."""
        self._seen -= WARNINGS
