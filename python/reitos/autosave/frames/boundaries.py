"""Chooses the loops at which a running cell stops for a savepoint."""

from __future__ import annotations

import ast
import dis
import gc
import sys
import traceback
import types
import weakref
from collections.abc import Callable

from reitos.analysis import parsing
from reitos.autosave import NotResumable
from reitos.autosave.frames import call_stack
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.cell_code import CellCode
from reitos.autosave.frames.watcher import Exits, Offsets, Watcher
from reitos.state.common.host import Host
from reitos.state.frames.code_map import running_spans
from reitos.state.frames.syntax import Point
from reitos.wording.messages import message, reason_of

Site = tuple[tuple[str, int, Point], ...]  # a boundary, and the calls that lead to it
Lines = dict[int, int]  # the line of each function on a stack, by id() of its code, which is slow to hash
NOP = dis.opmap["NOP"]


def _site(callers: list[Level], level: Level, point: Point) -> Site:
    steps = [(caller.frame.f_code, caller.point) for caller in callers] + [(level.frame.f_code, point)]
    return tuple((code.co_filename, code.co_firstlineno, point) for code, point in steps)


def site_of(levels: list[Level]) -> Site:
    return _site(levels[:-1], levels[-1], levels[-1].point)


def read_lines() -> Lines:
    """Returns where the calling thread is, without holding its frames."""
    return {id(frame.f_code): line for frame, line in traceback.walk_stack(sys._getframe())}


class Boundaries:
    """For the main thread only. on_boundary() gets the levels of a cell that is between two iterations.

    guarded(action) runs the action, and logs its errors. While frames are watched, on_statement() precedes each
    top-level statement.
    """

    def __init__(self, code: CellCode, host: Host, on_boundary: Callable[[list[Level]], None],
                 guarded: Callable[[Callable[[], object]], None],
                 on_statement: Callable[[], None] = lambda: None) -> None:
        self._on_statement = on_statement
        self._code, self._host, self._on_boundary, self._guarded = code, host, on_boundary, guarded
        self._watcher = Watcher(self._on_frame, lambda frame: guarded(lambda: self._on_offset(frame)))
        self._avoided: set[Site] = set()
        self._around: Lines | None = None  # as given to watch()
        self._called: set[types.CodeType] = set()  # since watch()
        self._postponed: float | None = None  # the argument of a watch() that could not read the frames yet
        self._stops_once_at: tuple[types.FrameType, int] | None = None

    def watch(self, library_ready_at: float, avoided: set[Site], around: Lines | None = None) -> str | None:
        """Watches the running frames, and returns why the innermost ones are left out, if any are.

        A library's loop counts only if its frame still runs at `library_ready_at`. That selects training
        loops, and not those of short helpers, in which the library's own state may be half updated.
        With `around`, only the loops that enclose those lines count.
        """
        if not self._watcher.can_start():
            self._watcher.stop()
            raise NotResumable(message("being-traced"))
        self._avoided, self._around = avoided, around
        self._called.clear()
        self._postponed = None
        obstacle = None
        if parsing.may_be_parsing():  # the next call of a function finds the frames instead
            self._postponed = library_ready_at
        else:
            obstacle = self._add_frames(sys._getframe(), library_ready_at, renews=True)
        self._watcher.start()
        return obstacle

    def watch_exits(self, exits: Exits, on_exit: Callable[[], None]) -> bool:
        """Has on_exit() called at these places too, until stop(). Returns False if a debugger prevents that."""
        if not self._watcher.can_start():
            return False
        self._watcher.on_exit = on_exit
        for frame, offsets in exits.items():
            self._watcher.exits.setdefault(frame, set()).update(offsets)
            self._watcher.setdefault(frame, Offsets((), 0.0)).update(offsets)
        self._watcher.start()
        return True

    def _add_frames(self, innermost: types.FrameType, library_ready_at: float, renews: bool) -> str | None:
        callers: list[Level] = []
        ready_at = 0.0
        try:
            for level in call_stack.descend(innermost, self._code, self._host):
                known = self._watcher.get(level.frame)
                if known is not None:
                    ready_at = known.ready_at
                elif level.is_driven or call_stack.is_toolkit(level.frame):
                    ready_at = library_ready_at
                if known is None or renews:
                    offsets = [offset for offset, point in level.map.boundaries.items()
                               if _site(callers, level, point) not in self._avoided
                               and self._counts(level, point)]
                    offsets += self._watcher.exits.get(level.frame, ())
                    self._watcher[level.frame] = Offsets(offsets, ready_at)
                callers.append(level)
        except NotResumable as error:
            return reason_of(error)
        return None

    def _counts(self, level: Level, boundary: Point) -> bool:
        if self._around is None:
            return True
        loop = level.map.body.loop_at(boundary)
        return self._around.get(id(level.frame.f_code)) in range(loop.lineno, (loop.end_lineno or 0) + 1)

    def _on_frame(self, frame: types.FrameType) -> None:
        code = frame.f_code
        if self._postponed is not None and not parsing.may_be_parsing():
            ready_at, self._postponed = self._postponed, None
            self._guarded(lambda: self._add_frames(frame, ready_at, renews=True))
        if self._code.body_of(code) is None:
            if frame.f_back not in self._watcher or call_stack.is_toolkit(frame) or code in self._called:
                return
            self._called.add(code)  # examining every call would slow the cell down
            if parsing.may_be_parsing():  # it is a finalizer, or a callback of the garbage collector
                return
        else:
            self._on_statement()
        self._guarded(lambda: self._add_frames(frame, 0.0, renews=False))

    def _on_offset(self, frame: types.FrameType) -> None:
        try:
            levels = list(call_stack.descend(frame, self._code, self._host))
        except NotResumable:  # a caller has changed since the frame was added
            self.skip(frame)
            return
        assert levels[-1].frame is frame
        if self._stops_once_at == (frame, frame.f_lasti):
            self.skip(frame)
        self._on_boundary(levels)
        # A library's reducer may leave a cycle through its own frame, as a stored exception does. That holds
        # all callers, and with them every saved object, until the next collection.
        last = weakref.ref(levels[-1])
        del levels
        if last() is not None:
            gc.collect()

    def prepare_to_raise(self, levels: list[Level]) -> bool:
        """At a boundary. Returns whether an exception may be raised here; otherwise the next line is watched.

        The boundary of a `while` loop may be the NOP of a `try:` line. From Python 3.11 no handler covers that,
        so enclosing `finally` and `with` blocks would be skipped. The loops' headers are watched from now on,
        as places to raise again.
        """
        for level in levels:
            headers = {node.lineno for node in level.path if isinstance(node, ast.While)}
            for start, end, line in level.frame.f_code.co_lines():
                if line in headers and level.frame in self._watcher:
                    self._watcher[level.frame].update(range(start, end, 2))
        frame = levels[-1].frame
        offset, code = frame.f_lasti, frame.f_code.co_code
        while code[offset] == NOP:
            offset += 2
        if offset == frame.f_lasti or frame not in self._watcher:
            return True
        self._watcher[frame].add(offset)
        self._stops_once_at = frame, offset
        return False

    def skip(self, frame: types.FrameType) -> None:
        """The frame passes its present boundary until the next watch()."""
        if frame in self._watcher:
            self._watcher[frame].discard(frame.f_lasti)

    def is_futile(self) -> bool:
        """Whether no watched loop is running."""
        if not self._watcher or self._postponed is not None:
            return not call_stack.is_in_loop(sys._getframe(), self._code)
        for frame, offsets in list(self._watcher.items()):  # an interrupt may add frames meanwhile
            boundaries = offsets.difference(self._watcher.exits.get(frame, ()))
            if not boundaries:
                continue
            for span in running_spans(frame.f_code):
                if frame.f_lasti in span and not boundaries.isdisjoint(span):
                    return False
        return True

    def stop(self) -> None:
        self._stops_once_at = self._postponed = None
        self._watcher.stop()
