"""Decides whether a running cell, script or rank may step aside for others (docs/internals/design.md).

The host drives the normal path:

1. It passes offer() to the scheduler.
2. When the scheduler wants the run's resources, request() makes a savepoint due.
3. At that savepoint, secure() checks that nothing would be lost, and waits until the savepoint is durable.
4. depart() flushes what libraries have buffered. The host then ends the process.
5. The next process loads the savepoint, and calls on_return().

Until the host ends the process, any obstacle, error or missed deadline only declines the request, and the loop
goes on. A run that has failed to continue makes no more offers.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple, Protocol

from reitos.autosave import NotResumable
from reitos.autosave.checking import protection
from reitos.autosave.checking.rehearsal.rehearsals import Rehearsals
from reitos.autosave.frames.context import CellContext
from reitos.autosave.records import verdict
from reitos.autosave.saving.stopping.interruption import Interruption
from reitos.autosave.saving.timeline.savepoints import Autosave, find_named
from reitos.state.common.event import Event
from reitos.state.common.record import text_of
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.process import ambient
from reitos.state.saving.saver import Saver
from reitos.wording.messages import message, reason_of

if TYPE_CHECKING:
    from reitos.autosave.frames.position import Position

SWITCH = "REITOS_STEP_ASIDE"
POLL_S = 0.05
EXIT_S = 0.2  # assumed for the checks and the end of the process
RESTART_MIN_S = 1.0  # assumed until a restart has been measured


class Offer(NamedTuple):
    save_s: float  # from the request until the process has ended
    restart_s: float  # from there until the loop runs again, without any wait in the queue


class LossRule(Protocol):
    """Knows what the end of the process would lose. Both methods return reasons to stay."""

    def obstacles(self) -> list[str]:
        """Checks the process at a savepoint, and changes nothing."""

    def prepare(self) -> list[str]:
        """Flushes what libraries have buffered. The process stays usable."""


def _describe_losses(reasons: list[str]) -> str:
    from reitos.state.idling import os_resources
    if len(reasons) == 1 and os_resources.has_alarm():
        return message("stay-for-alarm")
    return message("stay-for-losses", losses="; ".join(reasons))


class Preemption:
    """Methods are for any thread, except where noted."""

    def __init__(self, context: CellContext, queue: SaveQueue, saver: Saver, interruption: Interruption,
                 rehearsals: Rehearsals, is_resuming: Callable[[], bool], poll: Callable[[], object]) -> None:
        """is_resuming() is true while a continuing cell is being rewritten. poll() looks for a boundary."""
        self._host = context.host
        self._notices = context.notices
        self._execution = context.execution
        self._schedule = context.schedule
        self._activity = context.activity
        self._interruption = interruption
        self._rehearsals = rehearsals
        self._is_resuming = is_resuming
        self._poll_cell = poll
        self._queue = queue
        self._saver = saver
        self.rule: LossRule  # the host sets it before it passes on a request
        self.find_host_obstacle: Callable[[], str | None] = lambda: None  # why it could not start again
        self.changed: Event[[]] = Event()  # offer() has a new answer
        self.declined: Event[[str]] = Event()
        self._announced: Offer | None = None  # what the scheduler was last told
        self._deadline = 0.0  # monotonic; of the present request
        self._due_since: float | None = None  # of the next savepoint
        self._save_s = EXIT_S
        self._restart_s: float | None = None  # as measured
        self._loss: str | None = None  # what the last check has found
        # An earlier process has failed to continue after it had stepped aside; see bar().
        self._is_barred = bool(self._execution.continued_from) and verdict.stored.read(self._bar) is not None
        self._is_complete = False  # the last savepoint has compared every variable, as a request requires
        self._is_returning = False  # from on_return() until confirm_return()
        self._is_closed = False

    # ---- the offer ----

    def find_obstacle(self) -> str | None:
        """Returns why the run cannot step aside now, or None."""
        if obstacle := self._find_lasting_obstacle():
            return obstacle
        is_in_command = self._activity.command_obstacle is not None
        if self._is_resuming() or is_in_command or not self._activity.is_in_loop():
            return message("stay-outside-loop")
        return None

    def _find_lasting_obstacle(self) -> str | None:
        """Returns an obstacle that does not depend on where the main thread is."""
        if os.environ.get(SWITCH) == "off" or ambient.kept:
            return message("stay-turned-off")
        if self._is_barred:
            return message("stay-after-failure")
        is_paused = self._schedule.pausing or self._activity.has_stopped
        if is_paused or self._is_closed or self._schedule.urgent or self._interruption.is_waiting:
            return message("stay-while-stopping")
        if self._saver.off:
            return message("savepoints-off")
        if complaint := self._queue.complaint:
            return message("state-unsaved", why=complaint)
        return self._find_doubt() or self._loss

    def _find_doubt(self) -> str | None:
        """Returns why the run's savepoints are not known to be exact and to load."""
        execution = self._execution
        found = execution.verdict
        if not protection.is_enabled():
            return message("check-off")
        if found is None:
            return message("check-pending")
        if found.state != verdict.CHECKED:
            return found.why
        if found.why and not self._host.is_script:  # later cells may need a variable that did not load
            return found.why
        if self._rehearsals.has_unchecked_classes():
            return message("check-pending")
        return execution.inexact or execution.caveat

    def offer(self) -> Offer | None:
        """Returns what stepping aside would cost, or None if the run cannot."""
        if self.find_obstacle() is not None:
            return None
        restart_s = self._restart_s
        if restart_s is None:
            restart_s = max(RESTART_MIN_S, self._rehearsals.load_s)
        return Offer(self._save_s, restart_s)

    def announce(self) -> Offer | None:
        """Returns offer() for the scheduler. `changed` follows when that answer is out of date."""
        offer = self._announced = self.offer()
        return offer

    def review(self) -> None:
        """Emits `changed` if the offer has. For the timer's thread."""
        if self._activity.is_engaged:
            return
        before = self._announced
        if self.announce() != before:
            self.changed.emit()

    def on_due(self) -> None:
        """Notes that the search for a boundary has started."""
        if self._due_since is None:
            self._due_since = time.monotonic()

    def on_search_abandoned(self, why: str) -> None:
        """Notes that no running loop can take a savepoint."""
        self._due_since = None
        self.decline(why)

    def on_savepoint(self, position: Position, started: float, was_requested: bool) -> None:
        """Updates the cost, and looks for losses if that matters. For the main thread."""
        self.confirm_return()
        self._is_complete = was_requested
        now = time.monotonic()
        writing_s = now - started  # assumed to take as long as the capture
        self._save_s = now - (self._due_since or started) + writing_s + EXIT_S
        self._due_since = None
        # The search for losses waits for a request. Once it has found one, each savepoint looks
        # again, because the run makes no offer until that loss is gone.
        if was_requested or self._loss is not None:
            self._loss = self._find_loss(position)

    def _find_loss(self, position: Position) -> str | None:
        from reitos.autosave.frames.position import edited_scripts
        try:
            with self._execution.files.unobserved():
                if scripts := edited_scripts(position["top_levels"]):
                    return message("script-changed", path=scripts[0]["path"])
                if obstacle := self.find_host_obstacle():
                    return obstacle
                reasons = self.rule.obstacles()
        except NotResumable as error:
            return reason_of(error)
        except Exception as error:
            return self._describe_error(error)
        return _describe_losses(reasons) if reasons else None

    def _describe_error(self, error: Exception) -> str:
        self._notices.log_error("cannot prepare to step aside")
        return message("stay-after-error", why=text_of(error))

    # ---- a request ----

    @property
    def is_requested(self) -> bool:
        return self._schedule.preempting

    def request(self, deadline: float) -> None:
        """Makes a savepoint due. The request is declined once time.monotonic() reaches `deadline`."""
        self._deadline = deadline
        if self.is_requested:
            return
        self._schedule.preempting = True
        self._host.timer.schedule(self._poll)

    def withdraw(self) -> None:
        self._schedule.preempting = False

    def decline(self, why: str) -> None:
        """Ends the request, if there is one. The run goes on."""
        if not self.is_requested:
            return
        self.withdraw()
        self._notices.log(f"the run does not step aside, because {why}")
        self.declined.emit(why)

    def _still_applies(self) -> bool:
        """Declines the request if it cannot be met any more. Returns whether it stands."""
        if obstacle := self._find_lasting_obstacle():
            self.decline(obstacle)
        elif time.monotonic() >= self._deadline:
            self.decline(message("stay-when-late"))
        return self.is_requested

    def _poll(self) -> None:
        if self._still_applies():
            self._poll_cell()
            self._host.timer.call_later(POLL_S, self._poll)

    def secure(self) -> Autosave | None:
        """Returns the savepoint once it is durable, or declines. Call it from a subscriber of `cell.saved`.

        It also returns None if the request has arrived during the save. The next savepoint then serves it.
        """
        if not self._still_applies() or not self._is_complete:
            return None
        try:
            if not self._queue.flush(self._deadline - time.monotonic()):
                self.decline(message("savepoint-unconfirmed"))
            if not self._still_applies():
                return None
            return find_named(self._saver.ask, self._execution.last_name)
        except Exception as error:
            self.decline(self._describe_error(error))
            return None

    def depart(self) -> bool:
        """Takes the last steps after secure(). Returns whether the process may end. For the main thread."""
        try:
            with self._execution.files.unobserved():
                reasons = self.rule.prepare()
        except Exception as error:
            self.decline(self._describe_error(error))
            return False
        if reasons:
            self.decline(_describe_losses(reasons))
        return not reasons

    def close(self) -> None:
        self._is_closed = True
        self.decline(message("stay-while-stopping"))

    # ---- in the next process ----

    @property
    def _bar(self) -> str:
        return bar_name(self._execution.key)

    def on_return(self, restart_s: float) -> None:
        """Records that the run has loaded its savepoint, and how long its restart took."""
        self._restart_s = restart_s
        self._is_barred = False
        self._is_returning = True

    def confirm_return(self) -> None:
        """Removes the bar that the host has stored before the load. Until then, any crash or error leaves it.

        The next savepoint calls this. So does the host, if the run ends without an error.
        """
        if not self._is_returning:
            return
        self._is_returning = False
        with self._execution.files.unobserved():
            verdict.stored.remove(self._bar)


def bar_name(key: str) -> str:
    """Returns the name of the stored verdict whose presence keeps an execution from stepping aside."""
    return f"{key}-preemption"


def bar(key: str) -> None:
    """Stores that verdict. A host does so before it loads, in case the load crashes. Raises OSError."""
    verdict.stored.write(bar_name(key), verdict.Verdict(verdict.FAILED, message("stay-after-failure")))
