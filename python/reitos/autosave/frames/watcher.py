"""Calls back when a running frame reaches a chosen bytecode offset, such as the end of a loop's iteration.

    watcher = Watcher(on_frame, on_boundary)
    watcher[frame] = Offsets(offsets, ready_at=0.0)
    watcher.start()

The caller chooses the frames and offsets, as boundaries.py does for a savepoint. An offset counts if a line
starts there. The callbacks run in the traced thread, and an exception from one is raised in the traced code.

| Callback           | When it is called                                                                   |
| on_boundary(frame) | A frame reaches one of its Offsets, and their `ready_at` has passed.                |
| on_frame(frame)    | Top-level code starts, or a function that a watched frame calls. It may add frames. |
| on_exit()          | A frame reaches one of its `exits`, or ends with RETURN or RAISE among its Offsets. |

A frame is forgotten when it returns. Tracing slows the thread down, so it lasts only from start() to stop().
"""

from __future__ import annotations

import os
import sys
import time
import types
from collections.abc import Callable, Iterable
from threading import get_ident  # gevent may replace it later

from reitos import _state
from reitos.patches.patching import Patch

RETURN = -1  # as an offset: the frame returns
RAISE = -2  # likewise: an exception ends it
EVENT_S = 1.5e-7  # what tracing adds to a line or call of Python code

Exits = dict[types.FrameType, set[int]]  # offsets at which a frame stops, although they are no boundaries

TRACING = Patch("The trace function, os.register_at_fork",
                "Finds the end of an iteration, for a savepoint or for a step of its witness.")


class _Probe(BaseException):
    """Raised and caught by prevent_spinning()."""


def prevent_spinning() -> None:
    """Keeps a traced main thread from spinning at the start of a function. For any thread.

    Python 3.11 repeats that instruction while its flag for asynchronous exceptions is set. The flag stays set
    if the exception is meant for a thread that is blocked. Any thread clears it by taking one of its own, and
    the blocked thread sets it again when it wakes.
    """
    if sys.version_info[:2] != (3, 11):
        return
    try:
        _state.raise_in_thread(get_ident(), _Probe)
        for _ in range(2):  # a backward jump checks the flag
            pass
    except _Probe:
        pass


class Offsets(set[int]):
    """Where a frame stops, from the monotonic time `ready_at` on."""

    def __init__(self, offsets: Iterable[int], ready_at: float) -> None:
        super().__init__(offsets)
        self.ready_at = ready_at


class Watcher(dict[types.FrameType, Offsets]):
    """The watched frames; see trace_frames() in python/reitos_state/frames.h. For the main thread only."""

    def __init__(self, on_frame: Callable[[types.FrameType], None],
                 on_boundary: Callable[[types.FrameType], None]) -> None:
        self._on_frame, self._on_boundary = on_frame, on_boundary
        self.exits: Exits = {}  # their offsets are among the watched ones
        self.on_exit: Callable[[], None] = lambda: None

    def __call__(self, *event: object) -> None:
        """Code that saves and restores the trace function installs this object as one."""

    def can_start(self) -> bool:
        """False while a debugger or a coverage tool traces the thread."""
        return sys.gettrace() is None or isinstance(sys.gettrace(), Watcher)

    def start(self) -> None:
        """Traces this thread, in the place of any other Watcher. Requires can_start()."""
        assert self.can_start()
        prevent_spinning()
        TRACING.install(_state.trace_frames, self)

    def stop(self) -> None:
        """Forgets all frames, and ends the tracing unless another trace function has taken over."""
        self.clear()
        self.exits.clear()
        if sys.gettrace() is self:
            sys.settrace(None)

    # ---- called by the trace function, by these names ----

    def on_call(self, frame: types.FrameType) -> None:
        self._on_frame(frame)

    def on_offset(self, frame: types.FrameType) -> None:
        offsets = self.get(frame)  # a pending call or a signal handler may have run stop() by now
        if frame.f_lasti in self.exits.get(frame, ()):
            self.on_exit()
        elif offsets is not None and time.monotonic() >= offsets.ready_at:
            self._on_boundary(frame)

    def on_return(self, frame: types.FrameType) -> None:
        self.on_exit()


def estimate_cost() -> float:
    """Returns the seconds by which all watchers have slowed this process down so far. For any thread."""
    return EVENT_S * int(_state.count_traced_events())


def awaits_boundary(frame: types.FrameType) -> bool:
    """Returns whether the frame's next boundary would be used. For the thread that runs it."""
    watcher = sys.gettrace()
    offsets = watcher.get(frame) if isinstance(watcher, Watcher) else None
    return offsets is not None and bool(offsets) and time.monotonic() >= offsets.ready_at


def _stop_in_child() -> None:
    """Tracing would slow down a forked worker for all its life."""
    watcher = sys.gettrace()
    if isinstance(watcher, Watcher):
        watcher.stop()


TRACING.install(os.register_at_fork, after_in_child=_stop_in_child)
