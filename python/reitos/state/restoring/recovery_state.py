"""The state machine that decides whether, and when, a new kernel process loads saved state.

A process that replaces another, or that may resume its notebook, starts PENDING; any other starts SETTLED.
The daemon's welcome says whether the load waits for the user's first cell. If it does, the process
becomes DEFERRED, until that cell resumes the state or declines it.

A deferral outlives the process as a record (deferral.py). If the record says that a process died while
loading, the next one starts empty, so that a state that crashes its loader cannot cause a loop.

The machine does no I/O and belongs to the kernel's main thread. An event out of order fails an assertion.
"""

from __future__ import annotations

import enum
from typing import Any


class Phase(enum.Enum):
    PENDING = enum.auto()  # the state has yet to be loaded
    DEFERRING = enum.auto()  # likewise, and the daemon has said that the load must wait
    DEFERRED = enum.auto()  # the kernel stands at a version that it has not loaded
    SETTLED = enum.auto()  # the load has begun or was declined, or there is nothing to load


TRANSITIONS = {
    (Phase.PENDING, "welcome"): Phase.PENDING,
    (Phase.PENDING, "deferring welcome"): Phase.DEFERRING,
    (Phase.PENDING, "restore"): Phase.SETTLED,
    (Phase.DEFERRING, "welcome"): Phase.PENDING,
    (Phase.DEFERRING, "deferring welcome"): Phase.DEFERRING,
    (Phase.DEFERRING, "restore"): Phase.DEFERRED,
    (Phase.DEFERRED, "resume"): Phase.PENDING,
    (Phase.DEFERRED, "decline"): Phase.SETTLED,
}


class RecoveryState:
    """Only the methods change the fields."""

    def __init__(self, replaces_process: bool, resume: str | None, record: dict[str, Any]) -> None:
        """`resume` is the shim's "wanted" or "crashed". `record` is the last process's deferral, or empty."""
        if not replaces_process:
            record = {}
        elif record.get("loading") and resume is None:
            record, resume, replaces_process = {}, "crashed", False
        self.record = record
        self.load_crashed = resume == "crashed"
        self.resuming = resume == "wanted"  # it asks for the state of the notebook's last kernel
        self.continues = replaces_process  # it asks for the state of this kernel's last process
        self.last_run: dict[str, Any] | None = None  # how that kernel or process ended
        self.phase = Phase.PENDING if replaces_process or self.resuming else Phase.SETTLED
        self._may_defer = self.resuming or bool(record)
        self._shim_died = self.resuming and replaces_process

    @property
    def pending(self) -> bool:
        return self.phase in (Phase.PENDING, Phase.DEFERRING)

    @property
    def deferred(self) -> bool:
        return self.phase in (Phase.DEFERRING, Phase.DEFERRED)

    @property
    def follows_stop(self) -> bool:
        """Whether the last process ended with its kernel or shim, as opposed to a crash or sleep."""
        return self.resuming or self._shim_died

    def request(self) -> dict[str, bool]:
        """The fields of the hello. A process that reconnects must not be sent state again."""
        wishes = {"restore": self.continues, "resume": self.resuming, "defer": self._may_defer}
        return {name: self.pending and wish for name, wish in wishes.items()}

    def on_welcome(self, reply: dict[str, Any]) -> None:
        self._step("deferring welcome" if reply.get("deferred") else "welcome")
        self.last_run, self.resuming = reply.get("last_run"), reply.get("resumed", False)
        if self.record and not self.resuming:  # otherwise another kernel has run meanwhile
            self.last_run, self.resuming = self.record["run"], self.record["resuming"]
            self._shim_died = not self.resuming

    def on_restore(self) -> None:
        self._step("restore")
        if self.deferred:
            self.record = {"run": self.last_run, "resuming": self.resuming}

    def on_resume(self) -> None:
        self._step("resume")
        self._may_defer = False
        self.continues = self.resuming = True

    def on_decline(self) -> None:
        self._step("decline")
        self.resuming = False

    def _step(self, event: str) -> None:
        assert (self.phase, event) in TRANSITIONS, f"{event} in the phase {self.phase.name}"
        self.phase = TRANSITIONS[self.phase, event]
