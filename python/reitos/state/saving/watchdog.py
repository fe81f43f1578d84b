"""Gives up a save that loops, blocks or grows without bound, and abandons one that the user has interrupted.

A save runs the reducers of libraries and of the user, so it can do anything. While it walks the variables, a
timer signal calls the watchdog twice a second (reitos_state/watchdog.h). The watchdog then raises an exception
in the save in these cases:

- One object has taken `timers.stalled_save_s`, or the process has grown to several times its size within one
  variable. The save starts again without that variable, and a notice names it.
  Later saves leave the variable out until it is assigned again, and try it once a minute with lower limits.
- Work outside of any variable, such as a search for files, exceeds ten times these limits. The save then fails.
- A savepoint has waited `timers.savepoint_wait_s` in all, including the time in which any reducers have blocked
  (common/waiting.py). It then fails. So that this leaves room, it retries only one variable that was given up.
- An interrupt has arrived, and the save has not ended within `timers.interrupted_save_s`. The save then fails,
  and the next one is complete. If it was stuck in one object, later saves leave that variable out for a minute.
  The last save of a process that is stopping is not abandoned, because the stop has a deadline of its own.

Time in which the machine ran other processes does not count. Neither does a call into native code, which Python
cannot end: the watchdog acts when that call returns.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found,unused-ignore]  # signal's wrappers are slow
import contextlib
import os
import sys
import threading
import time
import traceback
import types
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple, NoReturn, TypeVar

from reitos import _state
from reitos.patches.patching import Patch
from reitos.state.common import held_interrupts, host_memory, waiting
from reitos.state.common.event import Event
from reitos.state.common.own_time import OwnTime
from reitos.state.common.quiet_warnings import saving_quietly
from reitos.state.common.restored import RUNNING_CELL
from reitos.state.common.timers import timers
from reitos.state.daemon.streaming import StreamError
from reitos.state.objects import findings
from reitos.wording import stored_reasons
from reitos.wording.messages import message

Result = TypeVar("Result")

TICK_S = 0.5
GROWTH_FACTOR = 4  # of the process's memory; the encoder's tables can exceed the objects that they describe
RETRY_SHARE = 0.1  # of the limits, for a variable that has exceeded them before
OUTSIDE_SHARE = 10  # of the limits, for the work before the first variable
STOP_NOTICE_S = 0.05  # for the control thread to read a shutdown request that came with the interrupt

# These spellings are stored, so they cannot change (wording/stored_reasons.py).
STALLED = "saving it did not end"
GROWING = "saving it took ever more memory"
INTERRUPTED = "saving it was interrupted"

TICKS = Patch("The handler of the signal SIGRTMAX-3, during a save", "Gives up a save that does not end.")


class _Stop(KeyboardInterrupt):
    """Ends an attempt to save. As an interrupt, it passes through reducers and the encoder."""

    def __init__(self, reason: str, variable: str | None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.variable = variable  # that is to blame

    def describe(self) -> str:
        """Returns the notice, which names the reducer if the save was inside one."""
        name = f"`{self.variable}`"
        if self.variable == RUNNING_CELL:
            name = "a local variable"
        why = stored_reasons.describe_object(self.reason)
        for frame, _ in traceback.walk_tb(self.__traceback__):
            if not str(frame.f_globals.get("__name__")).startswith("reitos."):
                why += f", in {getattr(frame.f_code, 'co_qualname', frame.f_code.co_name)}()"
                break
        return message("variable-given-up", name=name, why=why)


class _GivenUp(NamedTuple):
    identity: _state.Identity  # of the variable's value
    reason: str
    time: float  # monotonic


class _Progress:
    """Measures the work on one variable, from its first tick on."""

    def __init__(self, variable: str | None) -> None:
        self.variable = variable
        self.stalled_s = 0.0  # spent on the present object
        self._first_mib = host_memory.own_mib()
        self._position: tuple[int, int] | None = None
        self._stall = OwnTime(TICK_S)

    def note_tick(self, steps: int) -> None:
        position = steps, len(sys.modules)  # a slow import is progress too
        if position == self._position:
            self.stalled_s = self._stall.read()
            return
        self._position = position
        self._stall = OwnTime(TICK_S)
        self.stalled_s = 0.0

    def find_excess(self, share: float) -> str | None:
        """Returns the reason to give up, if the work exceeds this share of the limits."""
        if self.stalled_s >= share * timers.stalled_save_s:
            return STALLED
        grown_mib = host_memory.own_mib() - self._first_mib
        if grown_mib >= share * max(timers.growing_save_mib, GROWTH_FACTOR * self._first_mib):
            return GROWING
        if grown_mib > self._first_mib and host_memory.available(all_cache=True) == 0:
            return GROWING
        return None


class _Blocking:
    """Measures the time in which the main thread has blocked while no other thread of the process computed."""

    def __init__(self) -> None:
        self._own = OwnTime(TICK_S)
        self._own_s = 0.0
        self._cpu_s = time.process_time()

    def read(self) -> float:
        """Returns the seconds since the last call."""
        own_s, cpu_s = self._own_s, self._cpu_s
        self._own_s = self._own.read()
        self._cpu_s = time.process_time()
        return max(0.0, (self._own_s - own_s) - (self._cpu_s - cpu_s))


def _is_in_reducer(innermost: types.FrameType | None) -> bool:
    """Returns whether a save runs code of the user or of a library, and so is not waiting for the store."""
    for frame, _ in traceback.walk_stack(innermost):
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package not in sys.stdlib_module_names:
            return package != "reitos"
    return False


class Watchdog:
    """Watches the saves of one namespace. It does nothing in other threads than the main one."""

    def __init__(self) -> None:
        self.gave_up: Event[str] = Event()  # with the notice for a variable
        self._interrupt_file = b""
        self._is_stopping: Callable[[], bool] = bool
        self._log: Callable[[str], None] = print
        self._given_up: dict[str, _GivenUp] = {}
        self._is_watching = False
        self._has_ticks = False
        self._progress: _Progress | None = None
        self._blocking = _Blocking()
        self._stop: _Stop | None = None  # that was raised in the present attempt

    def connect(self, interrupt_file: str, is_stopping: Callable[[], bool], log: Callable[[str], None]) -> None:
        """Prepares watching(). The shim creates `interrupt_file` if a cell is interrupted behind a save."""
        self._interrupt_file = os.fsencode(interrupt_file)
        self._is_stopping = is_stopping
        self._log = log

    def is_interrupted(self) -> bool:
        """Returns whether the user wants a save to end that is still waiting to start."""
        if self._is_stopping():
            return False
        return held_interrupts.is_held() or os.path.exists(self._interrupt_file)

    @contextlib.contextmanager
    def watching(self, may_tick: bool = True) -> Iterator[None]:
        """Surrounds the capture of a save. Raises StreamError if the save is abandoned."""
        if self._is_watching or threading.current_thread() is not threading.main_thread():
            yield
            return
        try:
            self._begin(may_tick)
            with waiting.budget(), saving_quietly():
                yield
        except _Stop as stop:
            raise StreamError(stop.reason) from None
        finally:
            self._is_watching = False
            self._end()

    def _begin(self, may_tick: bool) -> None:
        if findings.are_wanted():
            self._blocking = _Blocking()
        self._is_watching = True
        if may_tick and _signal.getsignal(_state.WATCHDOG_SIGNAL) == _signal.SIG_DFL:
            self._has_ticks = True
            TICKS.install(_signal.signal, _state.WATCHDOG_SIGNAL, self._on_tick)
        tick_s = TICK_S if self._has_ticks else 0
        try:
            _state.begin_watchdog(self._abandon, self._interrupt_file, tick_s, timers.interrupted_save_s)
        except OSError as error:
            self._log(f"a save that does not end cannot be given up: {error}")
            self._end()
            self._begin(may_tick=False)
        if held_interrupts.is_held():
            _state.interrupt_watchdog()

    def _end(self) -> None:
        """Removes the handler too, because libraries such as Lightning copy all handlers into their objects."""
        _state.end_watchdog()
        if self._has_ticks:
            _signal.signal(_state.WATCHDOG_SIGNAL, _signal.SIG_IGN)  # discards a tick that a mask has blocked
            _signal.signal(_state.WATCHDOG_SIGNAL, _signal.SIG_DFL)
        self._has_ticks = False
        self._progress = self._stop = None

    # ---- variables that were given up ----

    def run(self, encode: Callable[[dict[str, str]], Result], variables: Mapping[str, object]) -> Result:
        """Returns encode({variable to leave out: reason}), repeating it after each one that is given up."""
        refused = self._find_refused(variables) if self._given_up else {}
        while True:
            try:
                return encode(refused)
            except _Stop as stop:
                if stop.variable is None or stop.variable not in variables:
                    raise
                if stop.variable not in self._given_up:
                    self.gave_up.emit(stop.describe())
                value = variables[stop.variable]
                for name in _state.names_bound_to(variables, [value]):
                    self._given_up[name] = _GivenUp(_state.Identity(value), stop.reason, time.monotonic())
                    refused[name] = f"{name}: {stop.reason}"
                if stop.reason is INTERRUPTED:
                    raise
                assert stop.variable in refused
                self._progress = self._stop = None

    def _find_refused(self, variables: Mapping[str, object]) -> dict[str, str]:
        refused = {}
        retried = None  # in a savepoint, the value that has waited longest
        for name, given_up in sorted(self._given_up.items(), key=lambda item: item[1].time):
            is_due = self._has_ticks and time.monotonic() - given_up.time >= timers.given_up_s
            if retried is not None and not retried.matches(variables.get(name)):
                is_due = False
            if not given_up.identity.matches(variables.get(name)):
                del self._given_up[name]
            elif not is_due:
                refused[name] = f"{name}: {given_up.reason}"
            elif findings.are_wanted():
                retried = given_up.identity
        return refused

    def note_saved(self, report: Mapping[str, tuple[str, str | None]]) -> None:
        """Restores the usual limits for the variables that the encoder reports as saved."""
        for name in self._given_up.keys() & report.keys():
            if report[name][0] != "missing":
                del self._given_up[name]

    def raise_if_stopped(self) -> None:
        """Ends an attempt in which a reducer has caught our exception, and so may have returned too little."""
        if self._stop is not None:
            raise self._stop

    # ---- inside a save ----

    def _on_tick(self, number: int, frame: types.FrameType | None) -> None:
        if not self._is_watching:
            return
        variable, steps, is_interrupted = _state.poll_watchdog()
        if self._progress is None or self._progress.variable != variable:
            self._progress = _Progress(variable)
        self._progress.note_tick(steps)
        if is_interrupted:
            self._abandon(variable if self._progress.stalled_s else None)
            return
        if reason := self._progress.find_excess(self._share_of_limits(variable)):
            self._raise(reason, variable)
        blocked_s = self._blocking.read()
        if variable is not None and findings.are_wanted() and _is_in_reducer(frame):
            self._charge(blocked_s)

    def _charge(self, blocked_s: float) -> None:
        """Adds to the savepoint's waiting, and ends it at the limit. That of a stopping process goes on."""
        if waiting.charge(blocked_s) >= timers.savepoint_wait_s and not self._is_stopping():
            self._raise(message("savepoint-waited-too-long", seconds=timers.savepoint_wait_s), None)

    def _share_of_limits(self, variable: str | None) -> float:
        if variable is None:
            return OUTSIDE_SHARE
        earlier = self._given_up.get(variable)
        if earlier is not None and earlier.reason is not INTERRUPTED:
            return RETRY_SHARE
        return 1

    def _abandon(self, variable: str | None = None) -> None:
        """Ends an interrupted save, unless the process is stopping."""
        if not self._is_stopping():
            time.sleep(STOP_NOTICE_S)
        if not self._is_stopping():
            self._raise(INTERRUPTED, variable)

    def _raise(self, reason: str, variable: str | None) -> NoReturn:
        self._stop = _Stop(reason, variable)
        raise self._stop
