"""Watches the process that stores a script's savepoints (src/cli/runner/script_store.h), and starts it again.

The timer's thread polls the control socket. If that ends before the script has asked for it, the process has
died, and any savepoint that was only in its care is lost. A new process then opens the store, and the script
connects to it at its next savepoint. Nothing here waits, and the script's own thread is never involved.

A process that dies again, or cannot start, is tried after a delay that doubles. The user is told of the first
failure to start, and saves report the lasting outage (state/saving/health.py).
"""

from __future__ import annotations

import os
import socket
import threading
import time

from reitos import _state, programs
from reitos.kernel.keeper import Keeper
from reitos.script import Refused, report
from reitos.state.daemon.channel import Descriptor
from reitos.wording.messages import message

CONTROL = "REITOS_STORE_CONTROL"  # as in src/cli/commands/server/kernel_store.c
POLL_S = 0.25
DELAY_MIN_S = 0.5
DELAY_MAX_S = 60
EXIT_S = 150  # the mirror gets two minutes
GREETING_MAX = 4096


def await_loading(control: int) -> None:
    """Waits until the first process has loaded the store, which takes only file I/O. Raises Refused.

    If the process has died instead, StoreProcess starts another.
    """
    code, _, text = os.read(control, GREETING_MAX).decode(errors="replace").partition(" ")
    if code.startswith("-"):
        raise Refused(text)


class StoreProcess:
    """`control` is its socket, and `options` name the data folder and the mirror. For any thread."""

    def __init__(self, keeper: Keeper, run_file: str, control: int, options: list[str]) -> None:
        self._keeper = keeper
        self._arguments = ["kernel-store", *options, run_file]
        self._environment = dict(os.environb)  # before the script changes it
        self._control = socket.socket(fileno=control)
        self._descriptor = Descriptor(control)
        self._lock = threading.Lock()  # of the socket and of `_is_ending`
        self._is_ending = False
        self._is_running = True  # it has opened the store
        self._has_reported_failure = False
        self._delay = DELAY_MIN_S
        self._starts_at = 0.0  # monotonic
        keeper.name_store_loss(message("store-process-ended"))
        keeper.host.timer.call_soon(keeper.host.timer.call_later, POLL_S, self._poll)

    def is_reachable(self) -> bool:
        """Returns False once native code has closed the control socket, upon which the process exits."""
        with self._lock:
            return bool(self._descriptor.ours())

    def _poll(self) -> None:
        with self._lock:
            if self._is_ending or not self._descriptor.ours():  # see is_reachable()
                return
            self._keeper.host.timer.call_later(POLL_S, self._poll)
            try:
                greeting = self._control.recv(GREETING_MAX, socket.MSG_DONTWAIT)
            except (BlockingIOError, TimeoutError):
                return
            except ConnectionError:
                greeting = b""
            if greeting:
                self._on_greeting(greeting.decode(errors="replace"))
                return
            if self._is_running:
                self._is_running = False
                self._keeper.note_store_death()
            if time.monotonic() >= self._starts_at:
                self._start()

    def _on_greeting(self, greeting: str) -> None:
        code, _, text = greeting.partition(" ")
        if code != "0":
            self._report_failure(text)
            return
        if not self._is_running:  # otherwise it is the first process, for which nobody has waited
            report(message("store-process-restarted"))
        self._is_running = True
        self._has_reported_failure = False

    def _report_failure(self, why: object) -> None:
        if not self._has_reported_failure:
            self._has_reported_failure = True
            report(message("store-process-not-restarted", why=why))

    def _start(self) -> None:
        self._starts_at = time.monotonic() + self._delay
        self._delay = min(2 * self._delay, DELAY_MAX_S)
        try:
            ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            with ours, theirs:
                variables = {**self._environment, CONTROL.encode(): b"%d" % theirs.fileno()}
                words = map(os.fsencode, [programs.find_program("reitos"), *self._arguments])
                entries = (name + b"=" + value for name, value in variables.items())
                _state.spawn_detached(tuple(words), tuple(entries), (theirs.fileno(),))
                os.dup2(ours.fileno(), self._control.fileno(), inheritable=False)
        except OSError as error:
            self._report_failure(error)
            return
        self._descriptor = Descriptor(self._control.fileno())

    def await_exit(self) -> None:
        """Lets the process store what it was sent, and waits until it has exited. Raises OSError."""
        with self._lock:
            self._is_ending = True
        self._control.settimeout(EXIT_S)
        self._control.shutdown(socket.SHUT_WR)
        while self._control.recv(GREETING_MAX):  # a new process greets first
            continue

    def detach(self) -> None:
        """Closes the socket in a forked child, which must not keep the process alive."""
        self._control.close()
