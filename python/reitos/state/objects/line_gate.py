"""Stops another thread before its next line of Python. This holds a thread that wakes from time.sleep().

Python 3.12 and later report the line through sys.monitoring, and earlier versions through a trace function. A
gate cannot be closed if debuggers or profilers occupy these. A thread passes a closed gate after a time limit,
so that a reducer which waits for it cannot block for ever. For the main thread only.
"""

from __future__ import annotations

import sys
import threading
import types
from typing import Any

from reitos import _state
from reitos.patches.patching import Patch

MONITORING: Any = getattr(sys, "monitoring", None)
TOOL_IDS = 4, 3  # those that Python has not assigned to a kind of tool
TOOL_NAME = "reitos-line-gate"

LINES = Patch("The line events of a library's sleeping thread, during a save",
              "Keeps the thread from changing its objects and files while they are saved.")

_closed: dict[int, LineGate] = {}  # by the thread's identifier


def _on_line(*place: object) -> None:
    if gate := _closed.get(threading.get_ident()):
        gate.wait()


def _claim_tool() -> int | None:
    for tool in TOOL_IDS:
        if MONITORING.get_tool(tool) is None:
            MONITORING.use_tool_id(tool, TOOL_NAME)
            LINES.install(MONITORING.register_callback, tool, MONITORING.events.LINE, _on_line)
        if MONITORING.get_tool(tool) == TOOL_NAME:
            return tool
    return None


class LineGate:
    """A gate for one use, in the function with `code` that the thread `ident` is running."""

    def __init__(self, ident: int, code: types.CodeType, limit_s: float) -> None:
        self._ident = ident
        self._code = code
        self._limit_s = limit_s
        self._tool: int | None = None
        self._opened = threading.Event()

    def is_closed(self) -> bool:
        return not self._opened.is_set()

    def wait(self) -> None:
        """Blocks the thread that has reached the gate."""
        self._opened.wait(self._limit_s)
        self._opened.set()

    def close(self) -> bool:
        """Returns whether the thread will stop. Call open() in either case."""
        assert self._ident not in _closed
        _closed[self._ident] = self
        if MONITORING is None:
            return bool(LINES.install(_state.trace_thread, self._ident, _on_line))
        self._tool = _claim_tool()
        if self._tool is None:
            return False
        MONITORING.set_local_events(self._tool, self._code, MONITORING.events.LINE)
        return True

    def open(self) -> None:
        self._opened.set()
        del _closed[self._ident]
        if MONITORING is None:
            _state.trace_thread(self._ident, None)
        if self._tool is None:
            return
        if not any(gate._code is self._code for gate in _closed.values()):
            MONITORING.set_local_events(self._tool, self._code, 0)
        if not _closed:
            MONITORING.register_callback(self._tool, MONITORING.events.LINE, None)
            MONITORING.free_tool_id(self._tool)
