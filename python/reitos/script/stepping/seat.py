"""A run's place in the queue, which passes from each of its programs to the next.

leaving.py calls Seat.leave(), which replaces the program. The new one calls take() first, which reports that
the resources are free and waits for the job's cores. It then loads the savepoint within Seat.returning(), and
waits there for its GPUs. If the shim ends meanwhile, the run continues at once, outside the queue.

SIGINT and SIGTERM end either wait, and the process. The savepoint stays. Keep this module's imports light:
others wait until take() has run.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from typing import NoReturn

from reitos.resources import gate
from reitos.script.common import origin
from reitos.script.common.origin import Origin
from reitos.script.stepping import queue_link
from reitos.script.stepping.queue_link import QueueLink

VARIABLE = "REITOS_HANDOVER"  # the descriptor of a file with the Handover


@dataclass
class Handover:
    """What a program leaves to the one that replaces it."""

    count: int  # how often the run has stepped aside, including now
    source: str  # the script's text; its file may be edited or deleted meanwhile
    link: int  # a descriptor
    children: list[int]  # those of Origin
    started: float  # time.monotonic() in the first program
    left: float  # likewise, now
    left_ns: int  # time.time_ns()
    warnings: list[str] = field(default_factory=list)  # see shown_warnings.py
    logged: list[list[str]] = field(default_factory=list)  # likewise
    held: list[int] = field(default_factory=list)  # descriptors; see state/common/held_files.py


class Seat:
    """`handover` is None in a run's first program. For the main thread."""

    def __init__(self, link: QueueLink, handover: Handover | None) -> None:
        self.link = link
        self.handover = handover
        self.origin = Origin()
        self.started = handover.started if handover else time.monotonic()
        self._waited = 0.0  # seconds in the queue

    def leave(self, source: str, held: list[int]) -> NoReturn:
        """Replaces this program with one that continues the run. Raises OSError."""
        from reitos._state import memory_file
        from reitos.autosave.saving.stopping import shown_warnings
        count = self.handover.count + 1 if self.handover else 1
        handover = Handover(count, source, self.link.socket.fileno(), sorted(self.origin.children),
                            self.started, time.monotonic(), time.time_ns(), shown_warnings.list_shown(),
                            shown_warnings.list_logged(), held)
        with open(memory_file("handover"), "w", encoding="ascii") as file:
            json.dump(asdict(handover), file)
            file.seek(0)
            self.origin.restart({VARIABLE: str(file.fileno())}, [file.fileno(), handover.link, *held])

    def await_turn(self) -> None:
        """Reports that the earlier program is gone, and waits for as long as the shim queues the job."""
        started = time.monotonic()
        self.link.send("replaced")
        try:
            while received := self.link.receive():
                if received.get("op") == "proceed":
                    break
        except KeyboardInterrupt:  # its traceback would show none of the script's code
            signal.signal(signal.SIGINT, signal.SIG_DFL)
            signal.raise_signal(signal.SIGINT)
            raise
        self._waited += time.monotonic() - started

    @contextlib.contextmanager
    def returning(self) -> Iterator[None]:
        """Makes the savepoint load as it was saved, whatever options the first program had."""
        from reitos.state.common import continue_options as options
        from reitos.state.common import held_files
        if self.handover and self.handover.held:
            held_files.adopt([f"/proc/self/fd/{fd}" for fd in self.handover.held])
        accepting = options.CHANGED_CODE, options.CHANGED_MODULES, options.INEXACT
        gate.set_returning(True)
        try:
            with options.answering(options.AS_SAVED, "", without=accepting):
                yield
        finally:
            gate.set_returning(False)
            self._waited += gate.waited_seconds()

    def release_files(self) -> None:
        """Closes the descriptors that the earlier program has left, once the savepoint is loaded."""
        from reitos.state.common import descriptor_origins
        assert self.handover is not None
        while self.handover.held:
            descriptor_origins.close(self.handover.held.pop())

    def restart_seconds(self) -> float:
        """Returns the time since the earlier program has left, without the waits in the queue."""
        assert self.handover is not None
        return max(0.0, time.monotonic() - self.handover.left - self._waited)


def take() -> Seat | None:
    """Returns None outside a queue. Call it before the process changes anything about itself."""
    number = os.environ.pop(VARIABLE, "")
    if not number:
        path = queue_link.find_socket()
        link = QueueLink.connect(path) if path else None
        return Seat(link, None) if link else None
    with open(int(number), "rb") as file:
        handover = Handover(**json.load(file))
    for fd in handover.held:
        os.set_inheritable(fd, False)
    origin.reap_children(handover.children)
    seat = Seat(QueueLink(socket.socket(fileno=handover.link)), handover)
    seat.await_turn()
    return seat
