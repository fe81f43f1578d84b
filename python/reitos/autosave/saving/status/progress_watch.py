"""Notices when a run last made progress, and how long a gap would be a stall.

A hung collective keeps the processor busy, so the program's own movement counts, with what WorkMeter
sees. Once a second, the timer's thread takes a *signature* of the main thread, and any change is progress:

- In a loop, it holds the variables that the running loops assign, the counters, and the places and variables of
  the functions that the innermost loop has called. A loop that only spins or sleeps changes none of them.
- Outside loops, it holds the whole stack and the last line of output.

The default limit applies only in a loop that has been seen to iterate, because nothing else says how long a
download, a compilation or a native `fit()` should take. Every doubt counts as progress, so a stall may be
missed. stalls.py judges a job from the watches of all its ranks. Times are in seconds.
"""

from __future__ import annotations

import dis
import os
import re
import threading
import time
import traceback
import types
from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

from reitos import _state
from reitos.autosave.frames import call_stack, live_counters
from reitos.autosave.frames.cell_code import CellCode
from reitos.state.common.user_code import frame_module
from reitos.state.frames import frame_reader

LIMIT_MIN_S = 600
LONGEST_GAPS = 4  # the default limit is at least this many times the longest gap
USUAL_GAPS = 100  # and this many times the mean one, which leaves time for a first evaluation
GAPS_MIN = 5  # seen before there is a default limit
FROZEN_S = 5  # a later sample means that the whole process has stood still
VARIABLES_MAX = 16  # of each loop or function
LOOPS_MAX = 256  # that are remembered
STACK_LINES = 14
LINE_MAX = 160
DEBUGGERS = "bdb", "pdb", "ipdb", "pudb", "pydevd", "_pydevd_bundle", "debugpy", "code", "getpass"
COLLECTIVES = "torch.distributed.", "torch.nn.parallel.", "torch.autograd.", "deepspeed.comm.", "horovod."

LoopKey = tuple[str, int, int]  # a file, a function's first line, and the loop's offset


class Sample(NamedTuple):
    signature: Hashable
    loops: dict[LoopKey, Hashable]  # the running ones, with a value that changes in each iteration
    is_in_call: bool = False  # the innermost loop has called Python code


def _main_frame() -> types.FrameType | None:
    return _state.current_frames().get(threading.main_thread().ident or 0)


def _main_stack() -> list[types.FrameType]:
    """Returns the main thread's frames, the innermost first."""
    innermost = _main_frame()
    return [frame for frame, _ in traceback.walk_stack(innermost)] if innermost else []


def _identify(frame: types.FrameType, names: list[str] | tuple[str, ...]) -> tuple[int, ...]:
    """Returns a number for each variable that changes with it. None of the program's code runs."""
    values = (frame_reader.value_of(frame, name) for name in names[:VARIABLES_MAX])
    return tuple(hash(value) if type(value) in (int, float) and value == value else id(value)  # noqa: PLR0124
                 for value in values)


def take_sample(code: CellCode, position: str, last_line: str) -> Sample:
    """Returns the present signature of the main thread."""
    loops: dict[LoopKey, Hashable] = {}
    assigned: list[Hashable] = []
    callees: list[Hashable] = []
    innermost = None
    for frame, offset in live_counters.running_places(code):
        function = frame.f_code
        running = [loop for loop in live_counters.loops_of(function) if offset in loop.offsets]
        for loop in running:
            values = _identify(frame, loop.assigned)
            key = function.co_filename, function.co_firstlineno, loop.offsets.start
            loops[key] = values[:1] if loop.has_target else values
            assigned.append((key, values))
        if running:
            innermost = frame
            callees.clear()
        else:
            names = () if call_stack.is_library(function) else function.co_varnames
            callees.append((id(function), offset, _identify(frame, names)))
    if position:  # a trainer may count in attributes
        loops[re.sub(r"=\S+", "", position), 0, 0] = position
    if not loops:
        return Sample((tuple((id(frame.f_code), frame.f_lasti) for frame in _main_stack()), last_line), {})
    return Sample((position, tuple(assigned), tuple(callees)), loops, _main_frame() is not innermost)


def _calls_input(frame: types.FrameType) -> bool:
    """Returns whether the frame's present line uses the built-in input(), and no variable of that name."""
    if "input" not in frame.f_code.co_names or "input" in frame.f_globals:
        return False
    spans = [range(start, end) for start, end, line in frame.f_code.co_lines() if line == frame.f_lineno]
    return any(each.opname in ("LOAD_NAME", "LOAD_GLOBAL") and each.argval == "input"
               and any(each.offset in span for span in spans) for each in dis.get_instructions(frame.f_code))


def waits_for_person() -> bool:
    """Returns whether the main thread is in a debugger, or reads its user's answer."""
    stack = _main_stack()
    for frame in stack:
        if frame_module(frame).partition(".")[0] in DEBUGGERS or frame.f_code.co_name == "_input_request":
            return True
    return bool(stack) and _calls_input(stack[0])


def is_in_collective() -> bool:
    """Returns whether the main thread is in a call that may wait for other ranks."""
    frames = [frame for frame in _main_stack() if not frame_module(frame).startswith("reitos.")]
    return bool(frames) and f"{frame_module(frames[0])}.".startswith(COLLECTIVES)


def describe_stack(code: CellCode) -> list[str]:
    """Returns lines for the main thread's stack, the innermost last. The middle of a deep one is left out."""
    lines = []
    for frame in call_stack.frames_of_cell(_main_frame(), code):
        if not frame_module(frame).startswith("reitos."):
            path = frame.f_code.co_filename.rpartition("-packages/")[2].removeprefix(f"{os.getcwd()}/")
            lines.append(f"{path}:{frame.f_lineno} in {frame.f_code.co_name}"[-LINE_MAX:])
    if len(lines) > STACK_LINES:
        lines[STACK_LINES // 3:-2 * STACK_LINES // 3] = ["..."]
    return lines


class ProgressWatch:
    """Of one cell or script. `chosen_limit` replaces the default one, and 0 means none. For one thread."""

    def __init__(self, chosen_limit: float | None = None, clock: Callable[[], float] = time.monotonic) -> None:
        self._chosen_limit = chosen_limit
        self._clock = clock
        self._sampled_at = self._moved_at = clock()
        self._last = Sample(None, {})
        self._iterating: set[LoopKey] = set()
        self._saved_at: object = None
        self._gaps = 0
        self._gaps_total = 0.0
        self._longest_gap = 0.0
        self._position = ""
        self._earlier_stall = "", 0.0  # its position and length

    def inherit(self, earlier: dict[str, Any]) -> None:
        """Takes over the gaps in the status of the run's last attempt.

        Its stall may have been a long phase, so this attempt waits longer at the same position.
        """
        progress = earlier.get("progress") or {}
        self._longest_gap = float(progress.get("longest_gap") or 0)
        if stall := earlier.get("stall"):
            self._earlier_stall = earlier.get("position") or "", earlier["updated_at"] - stall["since"]

    @property
    def quiet_seconds(self) -> float:
        """The time from the last progress to the last sample."""
        return self._sampled_at - self._moved_at

    def excuse(self) -> None:
        """Records that the run waits for a good reason. The gap until then counts, but the wait does not."""
        if self._last.loops:  # a savepoint is due after every long gap
            self._longest_gap = max(self._longest_gap, self.quiet_seconds)
        self._sampled_at = self._moved_at = self._clock()

    def observe(self, sample: Sample, position: str, saved_at: object) -> bool:
        """Returns whether the run has made progress. A savepoint shows that a call of the loop has returned."""
        now = self._clock()
        last, self._last = self._last, sample
        has_moved = sample.signature != last.signature or (saved_at != self._saved_at and last.is_in_call)
        if len(self._iterating) < LOOPS_MAX:
            self._iterating.update(key for key, value in sample.loops.items()
                                   if last.loops.get(key, value) != value)
        if has_moved and last.loops:
            self._gaps += 1
            self._gaps_total += now - self._moved_at
            self._longest_gap = max(self._longest_gap, now - self._moved_at)
        if has_moved or now - self._sampled_at > FROZEN_S:
            self._moved_at = now
        self._sampled_at = now
        self._saved_at = saved_at
        self._position = position
        return has_moved

    def limit(self) -> float | None:
        """Returns how long the present gap may last, or None if that is unknown."""
        if self._chosen_limit is not None:
            return self._chosen_limit or None
        if self._gaps < GAPS_MIN or self._iterating.isdisjoint(self._last.loops):
            return None
        position, seconds = self._earlier_stall
        longest = max(self._longest_gap, seconds if position == self._position else 0)
        return max(LIMIT_MIN_S, LONGEST_GAPS * longest, USUAL_GAPS * self._gaps_total / self._gaps)

    def describe(self) -> dict[str, Any]:
        """Returns the fields of the status's `progress` that stay the same during a gap."""
        limit = self.limit()
        return {"at": round(time.time() - (self._clock() - self._moved_at)), "limit": limit and round(limit),
                "longest_gap": round(self._longest_gap)}
