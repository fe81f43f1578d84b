"""Follows a running program along the savepoint's route, and offers each stop as the end of the set-up.

The main thread is traced, except during imports, which no route passes. A frame is the route's next step if it
has that step's source, and the frame before it waits in the saved call. Only those frames report their lines.
In the header of a `for` loop they report each instruction, which finds the moment at which the iterator exists
and has given no item.

The program has left the route if such a frame returns, comes to a line beyond the saved one or in another
branch, or starts a second iteration of a loop that it was to pass.

There are two destinations. A rebuild (rebuild/attempt.py) loads the savepoint at a stop. A comparison of two
set-ups (setup/loop_stop.py) only describes the program's objects there.
"""

from __future__ import annotations

import ast
import inspect
import os
import sys
import threading
import types
from collections.abc import Callable
from typing import Any, Protocol

from reitos.autosave.continuing.corrections.running_loops import TOP_LEVEL
from reitos.autosave.continuing.following import copies
from reitos.autosave.continuing.following.route import RouteStep
from reitos.autosave.frames.call_stack import Level, list_launch_lines
from reitos.autosave.frames.cell_code import CellCode
from reitos.autosave.frames.watcher import RETURN, Offsets, Watcher
from reitos.patches import import_hooks
from reitos.state.frames import NotResumable, frame_reader, reentry
from reitos.state.frames.syntax import NEXT_ITEM, number_of
from reitos.wording.messages import in_file, message


class Destination(Protocol):
    def arrive(self, levels: list[Level], stop: ast.stmt | None, is_last: bool) -> bool:
        """Loads the savepoint if the set-up is complete, and returns whether it did. It must at the last stop.

        `stop` is None at the savepoint's own boundary. Otherwise the last level is about to start it.
        """

    def pass_loop(self, step: RouteStep, loop: ast.For, iterator: Any) -> None:
        """Skips the finished items of an outer loop that is about to start."""

    def on_other_route(self, why: str) -> None:
        """The program has left the route, or cannot stop on it. If this returns, the following goes on."""


class Visit:
    """A running frame on the route."""

    def __init__(self, level: Level, step: RouteStep) -> None:
        self.level = level
        self.step = step
        self.ahead = list(step.stops)
        self.passed: list[ast.stmt] = []
        self.last_offset = -1
        self.can_reenter = reentry.entry_of(level.frame.f_code) is not None  # it runs a copy
        self.has_begun = step.name != TOP_LEVEL  # a notebook runs each of those statements in its own frame


class _Watcher(Watcher):
    on_left: Callable[[types.FrameType], None]

    def on_return(self, frame: types.FrameType) -> None:
        self.on_left(frame)


class Follower:
    """For the main thread. The caller gives the steps of the top level their bodies."""

    def __init__(self, steps: list[RouteStep], code: CellCode, destination: Destination) -> None:
        self._steps = steps
        self._code = code
        self._destination = destination
        self._pid = 0  # of the traced process
        self._visits: list[Visit] = []
        self._uncopied = [step for step in steps if step.code is not None and step.reentries]
        self._watcher = _Watcher(self._on_call, self._on_offset)
        self._watcher.on_left = self._on_return
        self._tracer: Any = self._watcher  # what _trace() installs
        self.copies = copies.Copies(self._on_reach)
        self._has_started = False
        self._is_deciding = False  # the destination is at work, and nothing is traced
        self._importer: int | None = None  # the traced thread, while it imports

    def start(self) -> None:
        """Starts to trace. Raises NotResumable."""
        if not self._watcher.can_start():
            raise NotResumable(message("being-traced"))
        self._pid = os.getpid()  # only now, because a comparison has replaced that function (setup/noise.py)
        self._trace()
        self._has_started = True
        import_hooks.execution_observers.append(self._on_import)

    def _trace(self) -> None:
        self._watcher.start()

    def _on_import(self, is_starting: bool) -> None:
        """Pauses the tracing for an import, because it slows Python code down. For any thread."""
        if is_starting and sys.gettrace() is self._tracer:
            self._importer = threading.get_ident()
            sys.settrace(None)
        elif not is_starting and self._importer == threading.get_ident():
            if os.getpid() == self._pid and sys.gettrace() is None:
                self._trace()
            self._importer = None

    def is_displaced(self) -> bool:
        """Returns whether the program has replaced or removed the trace function."""
        if self._is_deciding or self._importer is not None:
            return False
        return self._has_started and sys.gettrace() is not self._tracer

    def is_in_saved_call(self) -> bool:
        return bool(self._visits) and self._visits[-1].level.call() == self._visits[-1].step.point

    def stop(self, reentered: reentry.Entry | None = None) -> None:
        """Ends the set-up. `reentered` is as for Copies.close()."""
        for visit in self._visits:
            visit.level.frame.f_trace_opcodes = False
        self._visits = []
        if self._has_started:
            import_hooks.execution_observers.remove(self._on_import)
        self._has_started = False
        self._watcher.stop()
        self.copies.close(reentered)

    def _leave_route(self, frame: types.FrameType) -> None:
        place = f"{os.path.basename(frame.f_code.co_filename)}:{frame.f_lineno}"
        self._destination.on_other_route(message("rebuild-other-route", place=place))

    # ---- frames ----

    def _next_step(self) -> RouteStep | None:
        """Returns the step that a frame may be if it starts now."""
        if len(self._visits) == len(self._steps) or (self._visits and not self.is_in_saved_call()):
            return None
        return self._steps[len(self._visits)]

    def _on_call(self, frame: types.FrameType) -> None:
        visits, code = self._visits, frame.f_code
        body = self._code.body_of(code)
        if body is not None and body is self._code.root:
            visits.clear()
        step = self._next_step()
        if step is None:
            return
        if step.name == TOP_LEVEL:
            if body is not step.body:
                return
            level = Level(frame, self._code.map_of(code), None)
        elif code.co_name == "<module>" and step.launch_lines:
            self._watcher[frame] = Offsets((), 0.0)  # only a watched frame reports its calls
            return
        elif code.co_name == step.name and (reentry.entry_of(code) or copies.has_source(code, step)):
            if list_launch_lines(frame, visits[-1].level.frame) != step.launch_lines:
                return
            definition, code_map = frame_reader.source_of(code)
            level = Level(frame, code_map, definition)
            if step.code is None:  # a comparison's route comes without syntax
                step.body = code_map.body
        else:
            return
        visits.append(Visit(level, step))
        self._watcher[frame] = Offsets([RETURN, *range(0, len(code.co_code), 2)], 0.0)
        self._install_copy(only_generators=True)

    def _install_copy(self, only_generators: bool) -> None:
        """Prepares the function that the last visit calls. A generator may be created before that call."""
        if len(self._visits) == len(self._steps):
            return
        step = self._steps[len(self._visits)]
        if not any(step is each for each in self._uncopied):
            return
        assert step.code is not None
        if (not only_generators or step.code.co_flags & inspect.CO_GENERATOR) and self.copies.install(step):
            self._uncopied = [each for each in self._uncopied if each is not step]

    def _on_return(self, frame: types.FrameType) -> None:
        if not self._visits or self._visits[-1].level.frame is not frame:
            return
        if self._visits.pop().has_begun:
            self._leave_route(frame)

    def _on_offset(self, frame: types.FrameType) -> None:
        visit = self._visits[-1]
        if visit.level.frame is not frame or frame.f_lineno in visit.step.missed_lines:
            self._leave_route(frame)  # the former if an exception has ended a later frame
        step, line = visit.step, frame.f_lineno or 0
        is_repeated, visit.last_offset = visit.last_offset == frame.f_lasti, frame.f_lasti
        visit.has_begun |= line >= getattr(step.path[1], "lineno", 0)
        if step.is_call_line(line) and not step.is_last:
            self._install_copy(only_generators=False)
        boundary = visit.level.map.boundaries.get(frame.f_lasti)
        if boundary and not is_repeated and any(step.is_stop(boundary, stop) for stop in visit.passed):
            self._leave_route(frame)
        if not visit.ahead:
            return
        stop = visit.ahead[0]
        if step.is_cut and stop is step.own_loop and isinstance(stop, ast.While):
            if stop.lineno <= line <= stop.body[0].lineno:  # its boundary would be after the first test
                self._offer(None)
        elif boundary and step.is_stop(boundary, stop):
            self._enter_loop(visit, stop)
        elif isinstance(stop, ast.For) and stop.lineno <= line <= (stop.iter.end_lineno or 0):
            if not frame.f_trace_opcodes:
                frame.f_trace_opcodes = True
                self._trace()  # Python 3.12 reads the flag only here
        elif not isinstance(stop, (ast.For, ast.While)) and line == stop.lineno and not visit.can_reenter:
            self._destination.on_other_route(
                message("rebuild-in-comprehension", line=in_file(line, frame.f_code.co_filename)))

    # ---- stops ----

    def _is_last(self, visit: Visit) -> bool:
        stop = visit.ahead[0]
        if self._steps[-1].is_cut:
            return stop is visit.step.own_loop
        if not isinstance(stop, (ast.For, ast.While)):  # a comprehension cannot be passed
            return True
        return len(visit.ahead) == 1 and not any(step.stops for step in self._steps[len(self._visits):])

    def _offer(self, stop: ast.stmt | None) -> bool:
        """Returns whether the savepoint was loaded."""
        visit = self._visits[-1]
        self.copies.suspend()
        self._is_deciding = True
        sys.settrace(None)
        try:
            if self._destination.arrive([each.level for each in self._visits], stop, self._is_last(visit)):
                return True
        finally:
            self._is_deciding = False
        self._trace()
        return False

    def _on_reach(self, frame: types.FrameType, number: int) -> bool:
        if os.getpid() != self._pid or not self._visits or self._visits[-1].level.frame is not frame:
            return False
        ahead = self._visits[-1].ahead
        return bool(ahead) and number_of(ahead[0]) == number and self._offer(ahead[0])

    def _enter_loop(self, visit: Visit, loop: ast.stmt) -> None:
        """Ends the set-up in the savepoint's own loop, or lets it pass an outer one with the saved item."""
        frame = visit.level.frame
        if loop is visit.step.own_loop:
            self._offer(None)
            return
        if self._is_last(visit):
            self._leave_route(frame)
        frame.f_trace_opcodes = False
        visit.passed.append(visit.ahead.pop(0))
        if isinstance(loop, ast.For):
            iterator = frame_reader.Stack(frame, visit.level.map.body, (NEXT_ITEM, number_of(loop))).values[-1]
            self._destination.pass_loop(visit.step, loop, iterator)
