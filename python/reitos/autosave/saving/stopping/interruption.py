"""Notices a cell's interrupts, and lets the first one of a protected loop wait for a savepoint.

The normal path of that wait:

1. Python's default handler of SIGINT asks defers() (reitos_state/interrupt_filter.h). No handler is replaced,
   so a program's own handler, SIG_IGN and asyncio work as they do without REITOS.
2. A savepoint becomes due, and Linux repeats the signal at a deadline, which also ends a blocking call.
3. The cell saves at its next boundary. The deadline does not apply to the save, which has the watchdog.
4. KeyboardInterrupt is raised there, or at the next line from which it reaches the same `except` clause.

It is raised at once, and the cell keeps its earlier savepoint:

- in a short or unprotected cell, and in one that is already stopping for another reason;
- if a delay could change its meaning (interrupt_scope.py), or the step may be damaged (interrupt_reach.py);
- at the deadline, at a second interrupt, when the loop ends, and when no savepoint turns out to be possible;
- after an error in our own code, which is logged.

Each rank of a job decides for itself, and a savepoint counts only if all have taken it. A cell that waits for a
`!command` passes the interrupt on and gives the command the same time, because IPython would kill it at once.
"""

from __future__ import annotations

import contextlib
import linecache
import os
import re
import signal
import time
from collections.abc import Callable, Iterator
from types import FrameType
from typing import TYPE_CHECKING, Protocol

from reitos import _state
from reitos.autosave import NotResumable
from reitos.autosave.frames import call_stack
from reitos.autosave.frames.boundaries import Boundaries
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.context import CellContext
from reitos.autosave.saving.stopping import interrupt_reach
from reitos.patches.patching import Patch
from reitos.resources import gate
from reitos.state.common import gate_interrupt, held_interrupts
from reitos.state.common.event import Event
from reitos.state.common.timers import timers
from reitos.state.daemon.channel import Descriptor
from reitos.state.saving.saver import Saver

if TYPE_CHECKING:
    from reitos.autosave.saving.stopping import interrupt_scope

POLL_S = 0.1
SOON_S = 0.001
OWN_SIGNAL = r"\b(kill|killpg|pthread_kill|raise_signal|interrupt_main|default_int_handler)\("

FILTER = Patch("The code of signal.default_int_handler",
               "Lets the first interrupt of a protected loop wait for a savepoint.")
PIPE_BYTES = 65536

_installed: Interrupts | None = None

WAKEUP = Patch("signal.set_wakeup_fd, os.register_at_fork",
               "Notices an interrupt that the running cell catches.")


class Interrupts:
    """Notices SIGINT between start() and stop(), also if the cell catches or handles it. For the main thread.

    The interpreter writes the number of each signal to its wakeup descriptor, so no handler is replaced and no
    traceback changes. While the cell uses that descriptor itself, as asyncio's add_signal_handler() does, only
    an uncaught interrupt is noticed.
    """

    def __init__(self) -> None:
        self._pipe: tuple[Descriptor, ...] = ()
        self.has_arrived = False  # as of the last check()

    def start(self) -> None:
        """May be repeated, because a library may have reset the descriptor. Raises OSError."""
        global _installed
        if not self._pipe:
            self._pipe = tuple(map(Descriptor, os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)))
        if not all(end.ours() for end in self._pipe):  # the cell has closed them
            self.stop()
            return
        _installed, writer = self, self._pipe[1].fd
        other = WAKEUP.install(signal.set_wakeup_fd, writer, warn_on_full_buffer=False)
        if other not in (-1, writer):
            _reinstate(other)

    def check(self) -> bool:
        """Returns whether one has arrived since the last call."""
        if not self._pipe or not self._pipe[0].ours():
            return False
        try:
            is_new = signal.SIGINT in os.read(self._pipe[0].fd, PIPE_BYTES)
        except BlockingIOError:
            return False
        if is_new:
            self.has_arrived = True
        return is_new

    def note_arrival(self) -> None:
        """Records an interrupt that the caller has delayed, and is about to raise."""
        self.has_arrived = True

    def forget(self) -> None:
        """Call it once a savepoint lies past the interrupts so far."""
        self.has_arrived = False

    def stop(self) -> None:
        global _installed
        pipe, self._pipe = self._pipe, ()
        if not pipe:
            return
        _installed, other = None, signal.set_wakeup_fd(-1)
        if other not in (-1, pipe[1].fd):
            _reinstate(other)
        for end in pipe:
            end.close()


def _reinstate(descriptor: int) -> None:
    with contextlib.suppress(OSError, ValueError):  # its owner has closed it
        signal.set_wakeup_fd(descriptor)


def _stop_in_child() -> None:
    """A signal to a forked worker does not interrupt the cell."""
    if _installed is not None:
        _installed.stop()


WAKEUP.install(os.register_at_fork, after_in_child=_stop_in_child)


class Command(Protocol):
    """A `!command` that a cell waits for."""

    def interrupt(self) -> bool:
        """Passes the interrupt on, and returns True, if a program of the command can take savepoints."""

    def is_saving(self) -> bool:
        """Returns whether a program is taking its savepoint after the interrupt, or has only just done so."""


def _has_default_handler() -> bool:
    return signal.getsignal(signal.SIGINT) in (signal.default_int_handler, gate_interrupt.HANDLER)


def _has_signalled_itself(frame: FrameType) -> bool:
    """Returns whether the frame has just sent the signal, and so expects its next line not to run."""
    return bool(re.search(OWN_SIGNAL, linecache.getline(frame.f_code.co_filename, frame.f_lineno or 0)))


class Interruption:
    """Delays an interrupt of one cell. For the main thread, except where noted."""

    def __init__(self, context: CellContext, saver: Saver, boundaries: Boundaries,
                 watch: Callable[[], None], poll: Callable[[], object]) -> None:
        """watch() starts the search for a boundary at once, and poll() does so from the timer's thread."""
        self._host = context.host
        self._notices = context.notices
        self._code = context.code
        self._execution = context.execution
        self._schedule = context.schedule
        self._activity = context.activity
        self.interrupts = Interrupts()  # those since the last resumable savepoint
        self._watch = watch
        self._poll_cell = poll
        self._boundaries = boundaries
        self._saver = saver
        self._pid = os.getpid()
        self._started = time.monotonic()
        self._child_work = interrupt_reach.count_child_work()
        self.raising: Event[[]] = Event()  # an interrupt has waited in a loop, and is about to be raised
        self._command: Command | None = None
        self._scope: interrupt_scope.Scope | None = None  # while an interrupt waits in a loop
        self._deadline: float | None = None  # monotonic; while any interrupt waits
        self._is_deciding = False  # defers() is running, which another signal may interrupt
        self._has_saved = False  # for the waiting interrupt
        self._is_spent = False  # a savepoint in the code that handles an interrupt would hide the loop's

    @property
    def is_waiting(self) -> bool:
        """Whether an interrupt has arrived in a loop, and has not been raised yet. For any thread."""
        return self._scope is not None

    # ---- when the signal arrives ----

    def defers(self, frame: FrameType) -> bool:
        """Returns whether KeyboardInterrupt is not to be raised now. `frame` is the innermost one."""
        if os.getpid() != self._pid:
            return False
        if self._is_deciding:
            return True
        self._is_deciding = True
        try:
            if self._decide(frame):
                return True
        except Exception:
            self._notices.log_error("cannot delay an interrupt")
        finally:
            self._is_deciding = False
        self._end()
        return False

    def _decide(self, frame: FrameType) -> bool:
        """Returns whether the signal is to wait. If it is the first, this starts the wait."""
        if gate_interrupt.has_cancelled_call or not _has_default_handler() or _has_signalled_itself(frame):
            return False
        if self._deadline is not None and time.monotonic() >= self._deadline:
            return self._extend_for_command()
        # A repeat is the same interrupt arriving once more, and not the user's second one.
        if held_interrupts.is_repeat() and (self._deadline is not None or self._is_spent):
            return True
        if self._deadline is not None or not self._is_worthwhile():
            return False
        is_deferred = self._command.interrupt() if self._command else self._watch_loop(frame)
        if is_deferred:
            self._set_deadline(timers.interrupt_wait_s)
            held_interrupts.expect_repeats()
        return is_deferred

    def _is_worthwhile(self) -> bool:
        if self._is_spent or self._saver.off or self._is_stopping() or gate.is_waiting():
            return False
        verdict, ranks = self._execution.verdict, self._execution.ranks
        if verdict and not verdict.is_protected:
            return False
        if ranks and not ranks.can_step_aside():  # a parent may end its ranks as soon as it raises
            return False
        if self._execution.where is not None:
            return True
        return time.monotonic() - self._started >= timers.interrupt_work_min_s

    def _is_stopping(self) -> bool:
        """Returns whether the cell or its process is about to stop for another reason."""
        schedule = self._schedule
        if self._saver.stopping or self._activity.has_stopped:
            return True
        return schedule.urgent or schedule.requested or schedule.pausing or schedule.preempting

    def _watch_loop(self, frame: FrameType) -> bool:
        """Makes a savepoint due, and returns whether the running loop may reach it."""
        from reitos.autosave.saving.stopping import interrupt_scope
        if call_stack.find_wait_for_children(frame):
            return False
        levels = []
        with contextlib.suppress(NotResumable):  # the loops further out remain
            for level in call_stack.descend(frame, self._code, self._host):
                levels.append(level)
        scope = interrupt_scope.find(levels, frame)
        if scope is None or interrupt_reach.may_be_damaged(self._child_work):
            return False
        self._scope = scope
        self._schedule.interrupting = True
        self._watch()
        if not self._boundaries.watch_exits(scope.exits, self.deliver):
            return False
        self._host.timer.schedule(self._poll)
        return self._activity.is_engaged or not self._boundaries.is_futile()

    def _set_deadline(self, seconds: float) -> None:
        self._deadline = time.monotonic() + seconds
        _state.interrupt_after(max(seconds, SOON_S))

    def _poll(self) -> None:
        """Finds the loops that start meanwhile, and ends the wait at a shutdown. For the timer's thread."""
        if not self.is_waiting:
            return
        if self._saver.stopping and not self._activity.is_saving:
            self._set_deadline(0)
            return
        self._poll_cell()
        self._host.timer.call_later(POLL_S, self._poll)

    # ---- at a boundary ----

    def forbids_save(self) -> bool:
        """Returns whether a savepoint here would lose the waiting interrupt, or be its second one."""
        if not self.is_waiting:
            return False
        return self._is_stopping() or not self._schedule.interrupting

    def before_save(self) -> None:
        """Suspends the deadline until after_boundary()."""
        if self.is_waiting:
            _state.interrupt_after(0)

    def save_while_parked(self, save: Callable[[], None]) -> None:
        """Calls save() for an interrupt that has found the cell offloaded at a boundary (parking.py)."""
        if not gate.is_offloaded() or self._saver.off or self._is_stopping():
            return
        self._schedule.interrupting = True
        try:
            save()
        finally:
            self._schedule.interrupting = False
            self.interrupts.note_arrival()
            self._schedule.postpone()
            self._is_spent = True
        self.raising.emit()

    def on_savepoint(self) -> None:
        """Records a resumable savepoint, which lies past all interrupts so far."""
        self.interrupts.forget()
        self._has_saved = self.is_waiting
        self._is_spent = False

    def after_boundary(self, levels: list[Level]) -> None:
        """Raises the waiting interrupt, unless a later boundary or line is a better place."""
        if self._scope is None:
            return
        assert self._deadline is not None
        if not self._is_search_over(self._scope, levels):
            self._set_deadline(self._deadline - time.monotonic())
            return
        offsets = self._scope.find_places_to_raise(levels)
        if not offsets:
            self.deliver()
        elif self._schedule.interrupting:
            self._schedule.interrupting = False
            self._boundaries.watch_exits({levels[-1].frame: offsets}, self.deliver)
            self._set_deadline(timers.interrupt_wait_s)

    def _is_search_over(self, scope: interrupt_scope.Scope, levels: list[Level]) -> bool:
        if self._has_saved or self.forbids_save() or self._boundaries.is_futile():
            return True
        if self._activity.is_held_up_by_store:
            return True
        if ranks := self._execution.ranks:  # they pass boundaries until they meet
            return not ranks.can_save()
        return scope.is_last_chance(levels)

    def deliver(self) -> None:
        """Raises the waiting interrupt, if there is one."""
        if not self.is_waiting:
            return
        self._end()
        if _has_default_handler():
            raise KeyboardInterrupt
        signal.raise_signal(signal.SIGINT)  # the program has installed a handler meanwhile

    def _end(self) -> None:
        """Records that KeyboardInterrupt is about to be raised."""
        if self.is_waiting:
            self.interrupts.note_arrival()
            self._schedule.postpone()
            self._boundaries.stop()
            self.raising.emit()
        self.close()
        interrupt_reach.release_workers()

    def close(self) -> None:
        """Forgets a waiting interrupt. Further ones are raised at once, until the cell takes a savepoint."""
        if self._deadline is not None:
            _state.interrupt_after(0)
        self._scope = None
        self._deadline = None
        self._has_saved = False
        self._is_spent = True
        self._schedule.interrupting = False

    # ---- commands ----

    @contextlib.contextmanager
    def passing_to(self, command: Command) -> Iterator[None]:
        """Surrounds the wait for a command. As in IPython, an interrupt ends only the command."""
        self.deliver()
        self._command = command
        try:
            yield
        finally:
            if self._deadline is not None:
                self.close()
            self._command = None

    def _extend_for_command(self) -> bool:
        if self._command is None or not self._command.is_saving():
            return False
        self._set_deadline(timers.interrupt_wait_s)
        return True
