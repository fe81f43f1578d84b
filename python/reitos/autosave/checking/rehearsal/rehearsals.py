"""Decides when a run's savepoint is rehearsed.

The first savepoint is. Once a savepoint has loaded, in a rehearsal or in a new process that continues the run,
only a new class that no test covers calls for another. After an outcome other than "checked", any other set of
classes counts, because the culprit may be gone. The gaps between rehearsals double.

The timer asks the main thread to start one, because only that thread may talk to the store. If the savepoint is
not on disk yet, another run is being checked or memory is short, a later poll tries again. An error of ours
gives the verdict "unchecked", and never reaches the user's code. A deferred savepoint is written only for the
first rehearsal, or for a new class that no test covers.
"""

from __future__ import annotations

import os
import sys
import time
import traceback
from typing import TYPE_CHECKING

from reitos import _state
from reitos.autosave.checking.reach.obstacles import describe_local
from reitos.autosave.frames.context import CellContext
from reitos.autosave.records.verdict import CHECKED, UNCHECKED, Verdict
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.record import text_of
from reitos.state.common.reflection import class_name, list_live_classes
from reitos.state.common.timers import timers
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.saving.saver import Saver
from reitos.wording.messages import message, reason_of

if TYPE_CHECKING:
    from reitos.autosave.checking.rehearsal.process import Rehearsal
    from reitos.autosave.frames.position import Position
    from reitos.autosave.saving.timing.durability import Durability

RETRY_S = 0.5
ERRORS_MAX = 3  # after which the next savepoint is no reason to try again
PENDING = message("check-pending")
# Code in these modules may be in the middle of an exchange with the store, or of an import.
UNINTERRUPTIBLE = "reitos.state.daemon.", "reitos.state.saving.", "reitos.state.restoring.", "importlib."
# Tests cover the classes of these packages, so a new one does not keep a checked run from stepping aside.
TRUSTED_PACKAGES = {"reitos", "numpy", "torch", *sys.stdlib_module_names}

# By the key of each run that has saved or continued in this process: whether all of it is known to load.
_is_loadable: dict[str, bool] = {}


def _is_doubtful(kind: str) -> bool:
    """Returns whether an entry of Findings.kinds, which reads "('module', 'name')", is of another package."""
    module = kind.removeprefix("('").partition("'")[0]
    return module.partition(".")[0] not in TRUSTED_PACKAGES


def _may_interrupt_main_thread() -> bool:
    modules = (str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_stack(sys._getframe()))
    return not any(module.startswith(UNINTERRUPTIBLE) for module in modules)


def _describe_locals(position: Position) -> dict[str, str]:
    """Returns the name of each local variable's class, unless that is built in."""
    classes = {}
    for call in position["functions"]:
        for variable, value in call["variables"].items():
            module, name = class_name(type(value))
            if module != "builtins":
                classes[describe_local(variable, value, call["function"].__name__)] = name.rpartition(".")[2]
    return classes


class Rehearsals:
    """poll() is for the timer's thread, and the rest for the main thread."""

    def __init__(self, context: CellContext, queue: SaveQueue, saver: Saver, durability: Durability) -> None:
        self._context = context
        self._queue = queue
        self._saver = saver
        self._durability = durability
        self._pid = os.getpid()
        self._began = time.time()
        self.delay: str = PENDING  # why there is no outcome yet
        self._kinds: frozenset[str] | None = None  # the classes that the last savepoint has written
        self._seen: set[str] = set()  # those of all savepoints, each of which writes only what has changed
        self._in_trial: frozenset[str] = frozenset()  # those that had been seen at the last rehearsal
        self._checked: frozenset[str] = frozenset()  # the doubtful ones that are known to load
        self.load_s = 0.0  # the CPU time of the last rehearsal
        self._tried: set[frozenset[str]] = set()  # the values of `_kinds` that have been rehearsed
        self._unsaved: list[str] = []
        self._local_classes: dict[str, str] = {}
        self._has_passed = False
        self._count = 0  # of the rehearsals that have ended
        self._errors = 0
        self._not_before = 0.0  # monotonic
        self._running: Rehearsal | None = None
        self._is_requested = False  # a call of _on_request() is waiting for the main thread
        self._is_closed = False

    def on_savepoint(self, position: Position, kinds: set[str], unsaved: list[str]) -> None:
        """`unsaved` has the variables that the savepoint is known to lack."""
        _is_loadable.setdefault(self._context.execution.key, False)
        self._seen |= kinds
        self._kinds = frozenset(kinds)
        self._unsaved = unsaved
        self._local_classes = _describe_locals(position)

    def list_checked_classes(self) -> list[str]:
        return sorted(self._checked)

    def has_unchecked_classes(self) -> bool:
        """Returns whether a savepoint has a doubtful class that no rehearsal has loaded. For any thread."""
        return any(map(_is_doubtful, self._seen - self._checked))

    def on_continued(self, checked: list[str]) -> None:
        """Counts the load of a savepoint as a rehearsal. `checked` has the classes that it lists as checked.

        That does not hold in the process that took the savepoint, which keeps its modules and most of its
        objects. There, only the outcome of an earlier attempt counts.
        """
        key = self._context.execution.key
        if key not in _is_loadable:
            _is_loadable[key] = True
            checked = checked or list_live_classes()  # the savepoint may be older than the first rehearsal
        if _is_loadable[key]:
            self._has_passed = True
            self._checked = frozenset(filter(_is_doubtful, checked))

    def _is_worth_a_write(self) -> bool:
        """Returns whether a deferred savepoint should be written for a rehearsal, whatever the write budget."""
        return self._count == 0 or any(map(_is_doubtful, self._seen - self._in_trial))

    def _is_wanted(self) -> bool:
        if self._kinds is None or self._errors >= ERRORS_MAX or time.monotonic() < self._not_before:
            return False
        if self._has_passed:
            return self.has_unchecked_classes()
        if self._queue.deferred is not None and not self._is_worth_a_write():
            return False
        return self._seen != self._in_trial or self._kinds not in self._tried

    def poll(self) -> Verdict | None:
        """Starts a rehearsal if one is due. Returns the outcome of one that has just ended."""
        if self._is_requested:
            return None
        if running := self._running:
            return self._collect(running)
        if self._is_wanted():
            self._is_requested = True
            if not _state.call_in_main_thread(self._on_request):
                self._is_requested = False
        return None

    def _collect(self, running: Rehearsal) -> Verdict | None:
        outcome = running.poll()
        if outcome is None or self._is_closed:
            return None
        self._running = None
        running.close()
        self._context.notices.log(f"rehearsal of version {outcome.version}: {outcome.state}; {running.cost}")
        self._has_passed = outcome.state == CHECKED
        _is_loadable[self._context.execution.key] = self._has_passed and not outcome.why
        if self._has_passed:
            self._checked |= frozenset(filter(_is_doubtful, [*self._in_trial, *running.classes]))
            self.load_s = running.cpu_s
        self._not_before = time.monotonic() + timers.rehearsal_after_s * 2 ** self._count
        self._count += 1
        if outcome.state == UNCHECKED and running.was_cut_short:
            self._tried.clear()
            self._await_next_savepoint()
        return outcome

    def _await_next_savepoint(self) -> None:
        self._errors += 1
        self._kinds = None

    def _on_request(self) -> None:
        try:
            if self._is_closed or os.getpid() != self._pid:
                return
            if not self._context.activity.is_engaged and _may_interrupt_main_thread():
                with shielded(in_cell=True):
                    self._try_to_start()
        finally:
            self._is_requested = False

    def _try_to_start(self) -> None:
        self._not_before = time.monotonic() + RETRY_S
        try:
            if self._saver.can_autosave(waiting_max=0) and not self._queue.complaint:
                self._start()
        except Exception as error:
            self._context.notices.log_error("cannot start a rehearsal")
            self.delay = message("check-not-run", why=text_of(error))
            self._await_next_savepoint()

    def _start(self) -> None:
        from reitos.autosave.checking.rehearsal import process
        assert self._kinds is not None
        try:
            self._running = process.start(self._context, self._saver, self._durability.holds_exact,
                                          self._unsaved, self._local_classes, self._began)
        except process.Postponed as why:
            self.delay = reason_of(why)
            return
        self.delay = PENDING
        self._in_trial = frozenset(self._seen)
        self._tried.add(self._kinds)

    def close(self) -> None:
        """Ends a rehearsal that is running, and does not wait for it."""
        self._is_closed = True
        running = self._running
        self._running = None
        if running and os.getpid() == self._pid:
            running.close()
