"""Keeps IPython from discarding an interrupt that arrives in one of our callbacks.

IPython prints any exception of a callback, KeyboardInterrupt included, and then runs the cell. During an
event, SIGINT therefore has a handler that lets ours finish, and holds the interrupt back:

- Before a cell, the cell raises KeyboardInterrupt in place of its first statement.
- After a cell, its reply becomes that error, so that the queued cells do not run.
- Around a comm message, or after a cell that another one runs, the interrupt is raised after the event.

A callback that hangs is ended by a second interrupt. Other libraries' callbacks are interrupted as without us.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found,unused-ignore]  # signal's wrappers are slow
import sys
import threading
import time
import traceback
from types import CodeType, FrameType
from typing import Any

from reitos.patches.patching import Patch
from reitos.state.common import gate_interrupt, held_interrupts

REPEAT_S = 1  # a second interrupt within this time is a double click
RAISING_HANDLERS = _signal.default_int_handler, gate_interrupt.HANDLER
RAISE = compile("raise KeyboardInterrupt", "<before the cell's first statement>", "exec")

GUARD = Patch("shell.events.trigger, and shell.run_code after an interrupt",
              "Passes an interrupt that arrives in one of REITOS's callbacks on to the cell.")


def _is_in_other_callback(frame: FrameType | None) -> bool:
    """Returns whether `frame` belongs to a callback that is not ours, or to no event at all."""
    callees: list[FrameType] = []
    while frame is not None and frame.f_code is not EventGuard.trigger.__code__:
        callees.append(frame)
        frame = frame.f_back
    if frame is None:
        return True
    if len(callees) < 2:  # the last one is IPython's loop over the callbacks
        return False
    return not str(callees[-2].f_globals.get("__name__")).startswith("reitos.")


def _is_inside(function: str) -> bool:
    """Returns whether this method of IPython's shell is running."""
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if frame.f_code.co_name == function and frame.f_globals["__name__"] == "IPython.core.interactiveshell":
            return True
    return False


class _Handler(held_interrupts.Holder):
    _first_time: float | None = None

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if _is_in_other_callback(frame):
            self.plain(number, frame)
            return
        held_interrupts.hold()
        if self._first_time is None:
            self._first_time = time.monotonic()
        elif time.monotonic() - self._first_time >= REPEAT_S:
            raise KeyboardInterrupt


class EventGuard:
    """Replaces the shell's trigger() of events."""

    def __init__(self, shell: Any) -> None:
        self._shell = shell
        self._trigger = shell.events.trigger
        self._started: Any = None  # IPython's description of the request's cell, until the request ends
        self._run_code: Any = None  # the shell's own, while it is replaced
        GUARD.replace(shell.events, "trigger", self.trigger)

    def trigger(self, event: str, *args: Any, **named: Any) -> None:
        if threading.current_thread() is not threading.main_thread():
            self._trigger(event, *args, **named)
            return
        handler = _Handler(_signal.getsignal(_signal.SIGINT))
        if handler.plain in RAISING_HANDLERS:
            _signal.signal(_signal.SIGINT, handler)
        try:
            if args:
                self._follow_cell(event, args[0])
            self._trigger(event, *args, **named)
        finally:
            if _signal.getsignal(_signal.SIGINT) is handler:  # a callback may have set its own
                _signal.signal(_signal.SIGINT, handler.plain)
        if held_interrupts.is_held():
            self._deliver(event, args)

    def _follow_cell(self, event: str, argument: Any) -> None:
        """Gives a cell's result the description that the cell has started with.

        IPython makes another one after an interrupt between the event and the cell's code, and our callbacks
        would take that for the end of a different cell.
        """
        if event == "pre_run_cell" and self._started is None:
            self._started = argument
        if event != "post_run_cell" or argument is None or self._started is None:
            return
        if isinstance(argument.error_in_exec, KeyboardInterrupt) and not _is_inside("run_code"):
            argument.info = self._started

    def _deliver(self, event: str, args: tuple[Any, ...]) -> None:
        if event.startswith("pre_") and _is_inside("run_cell_async"):
            held_interrupts.hold()  # one from between two requests must no longer expire
            self._stop_at_first_statement()
        elif event == "post_run_cell" and not _is_inside("run_code"):
            held_interrupts.take()
            self._fail(args[0])
        elif event != "post_execute":  # which post_run_cell must still follow
            held_interrupts.take()
            raise KeyboardInterrupt

    def _stop_at_first_statement(self) -> None:
        def interrupt(code: CodeType, result: Any = None, **options: Any) -> Any:
            self._withdraw()
            return self._shell.run_code(RAISE, result)

        if self._run_code is None:
            self._run_code = self._shell.run_code
            GUARD.replace(self._shell, "run_code", interrupt)

    def _fail(self, result: Any) -> None:
        if result is None or not result.success:
            return
        result.error_in_exec = KeyboardInterrupt()
        self._shell.showtraceback((KeyboardInterrupt, result.error_in_exec, None), exception_only=True)

    def _withdraw(self) -> None:
        held_interrupts.take()
        if self._run_code is not None:
            self._shell.run_code = self._run_code
            self._run_code = None

    def end_request(self) -> None:
        """Forgets an interrupt that has found no code to stop, as in a cell with a syntax error."""
        self._started = None
        self._withdraw()
