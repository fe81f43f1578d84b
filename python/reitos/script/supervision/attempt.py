"""One `reitos run --resume` that a supervisor or a drill has started: its processes, status and signals.

The parent blocks the signals that concern it, and takes them in wait(). It signals only descendants of that
command, and adopts its orphans so that none escapes. The store's process, the shim and the daemon have
detached themselves, and are left alone.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

from reitos.autosave.saving.status import record_file, stalls
from reitos.script.common import callers
from reitos.script.common.callers import Process
from reitos.script.supervision.outcome import LIVE_STATES

STOPPING = {signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM}
RELAYED = {signal.SIGUSR1, signal.SIGUSR2}  # a scheduler's warnings
SHARED_PROGRAMS = b"reitosd", b"reitos-shim"  # other runs may use one that the command has started
POLL_S = 0.1
STOP_S = 300  # for the last savepoint
LEFTOVERS_S = 5
DEATH_S = 120  # a process that holds a GPU is slow to die
PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
SI_KERNEL = 0x80  # the terminal has sent the signal, and so to the program too

Record = dict[str, Any]


class Interrupted(Exception):
    """The parent has received a signal to stop."""

    def __init__(self, number: int, has_reached_program: bool) -> None:
        super().__init__(number)
        self.number = number
        self.has_reached_program = has_reached_program


class Signals:
    """Blocks the signals that are `stopping` or are meant for the program, unless the caller ignores them."""

    def __init__(self, stopping: set[signal.Signals] = STOPPING) -> None:
        self._stopping = stopping
        self._awaited = {number for number in STOPPING | RELAYED if signal.getsignal(number) != signal.SIG_IGN}
        self.inherited_mask = signal.pthread_sigmask(signal.SIG_BLOCK, self._awaited)

    def wait(self, seconds: float) -> int | None:
        """Returns a signal that is to be relayed, or None after `seconds`. Raises Interrupted."""
        received = signal.sigtimedwait(self._awaited, seconds)
        if received is None or received.si_signo not in self._awaited:
            return None
        if received.si_signo in self._stopping:
            raise Interrupted(received.si_signo, received.si_code == SI_KERNEL)
        return received.si_signo


def _read_first_environment() -> dict[bytes, bytes]:
    """Returns the environment of `reitos run`. Python has changed its own if the locale is "C"."""
    with open("/proc/self/environ", "rb") as file:
        entries = [entry.partition(b"=") for entry in file.read().split(b"\0")]
    return {name: value for name, equals, value in entries if name and equals}


def _is_shared(process: Process) -> bool:
    """Returns whether it is a helper that has detached itself. A store may still be writing a savepoint."""
    if process.parent == os.getpid() and process.group != os.getpgrp():
        return process.name.startswith(b"reitos")
    return process.name in SHARED_PROGRAMS


class Attempt:
    """Starts `command` with further `variables`. is_own() recognizes the status of its runs. Raises OSError.

    With `is_quiet`, its standard output goes to standard error. With `is_tied`, it dies with this process.
    """

    def __init__(self, command: list[str], variables: dict[str, str], data: str, signals: Signals,
                 is_own: Callable[[Record], bool], is_quiet: bool = False, is_tied: bool = False) -> None:
        self._is_own = is_own
        self._folder = f"{data}/{record_file.FOLDER}"
        self._signals = signals
        self._records: dict[str, Record] = {}
        self._modified_ns = self._list_status_files()
        parent = os.getpid()
        # Such as the `tee` of a shell that has become this process.
        self._strangers = {each.pid for each in callers.all_processes() if each.parent == parent}
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)

        def prepare_child() -> None:
            if is_tied:  # as if `reitos run` itself were killed
                ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
            if os.getppid() != parent:
                os._exit(1)
            signal.pthread_sigmask(signal.SIG_SETMASK, signals.inherited_mask)

        self.started_at = time.time()
        added = {os.fsencode(name): os.fsencode(value) for name, value in variables.items()}
        self._child = subprocess.Popen(
            command, env={**_read_first_environment(), **added}, close_fds=False,
            stdout=sys.stderr if is_quiet else None, preexec_fn=prepare_child)  # noqa: PLW1509 - one thread

    # ---- following it ----

    @property
    def exit_code(self) -> int | None:
        """That of the command, or the negative number of a signal. None if wait() has not seen its end."""
        return self._child.returncode

    def _list_status_files(self) -> dict[str, int]:
        """Returns when each status file was modified."""
        found = {}
        with contextlib.suppress(FileNotFoundError), os.scandir(self._folder) as entries:  # no run has started
            for entry in entries:
                with contextlib.suppress(FileNotFoundError):  # it has expired
                    found[entry.path] = entry.stat().st_mtime_ns
        return found

    def read_status(self) -> dict[str, Record]:
        """Returns the latest status of each run that this attempt has started, by the path of its file."""
        for path, modified_ns in self._list_status_files().items():
            if modified_ns != self._modified_ns.get(path):
                record = record_file.read(path)
                if record and self._is_own(record):
                    self._records[path] = record
        return dict(self._records)

    def _list_processes(self) -> list[Process]:
        """Returns the command, its orphans and all their descendants."""
        running = [each for each in callers.all_processes()
                   if each.pid not in self._strangers and not _is_shared(each)]
        found = [each for each in running if each.parent == os.getpid()]
        for parent in found:
            found += [each for each in running if each.parent == parent.pid]
        return found

    def has_process(self, record: Record) -> bool:
        """Returns whether a run's process is a running descendant of the command."""
        if record["host"] != os.uname().nodename:
            return False
        return (record["pid"], record["birth"]) in {(each.pid, each.birth) for each in self._list_processes()}

    def has_program(self, name: bytes) -> bool:
        """Returns whether one of the command's processes has this name."""
        return any(each.name == name for each in self._list_processes())

    def find_killed(self) -> list[Record]:
        """Returns the runs that have died without a word, behind a launcher that may not say how."""
        return [each for each in self.read_status().values()
                if each["state"] in LIVE_STATES and not each.get("has_exited") and not stalls.is_alive(each)
                and self._child.pid not in (each["pid"], each.get("parent"))]

    def send(self, number: int) -> None:
        """Sends a signal to `reitos run`, which passes it on."""
        self._child.send_signal(number)

    def wait(self) -> None:
        """Waits for a moment, and then updates `exit_code`. Raises Interrupted."""
        if number := self._signals.wait(POLL_S):
            self._child.send_signal(number)
        self._reap()

    def _reap(self) -> None:
        """Collects the command, and the orphans that have ended. A zombie would pass for a running daemon."""
        with contextlib.suppress(ChildProcessError):  # none is left
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                self._strangers.discard(ended[0])
                if ended[0] == self._child.pid:
                    self._child.returncode = os.waitstatus_to_exitcode(ended[1])
        self._child.poll()  # Linux collects it if the caller ignores SIGCHLD

    # ---- ending it ----

    def kill(self) -> bool:
        """Kills all processes, without letting one react to another's end. Returns whether all have ended."""
        stopped: dict[int, Process] = {}
        deadline = time.monotonic() + LEFTOVERS_S  # those of another user do not stop, and may keep forking
        while time.monotonic() < deadline:
            new = [each for each in self._list_processes() if each.pid not in stopped]
            if not new:
                break
            for process in sorted(new, key=lambda each: (each.birth, each.pid)):
                process.send(signal.SIGSTOP)
                stopped[process.pid] = process
        for process in stopped.values():
            process.send(signal.SIGKILL)
        callers.await_end(list(stopped.values()), DEATH_S)
        with contextlib.suppress(subprocess.TimeoutExpired):  # the result reports it
            self._child.wait(DEATH_S)
        self._reap()
        return self.exit_code is not None and not self._list_processes()

    def stop(self, has_signal: bool = False) -> None:
        """Lets the program save and exit, and kills what is left. A further signal cuts that short.

        With `has_signal`, the terminal has interrupted the program already.
        """
        if not has_signal:
            self._child.terminate()
        deadline = time.monotonic() + STOP_S
        with contextlib.suppress(Interrupted):
            while self.exit_code is None and time.monotonic() < deadline:
                self.wait()
            callers.await_end(self._list_processes(), LEFTOVERS_S)
        self.kill()
