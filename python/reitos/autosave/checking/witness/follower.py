"""Stops a running cell at each pass of chosen loops, also after their functions have been called again.

It traces the main thread, as the search for a savepoint does (watcher.py), and only one of them can at a time.
Frames are chosen by the names of their functions, which is cheap and may choose too many. The route is checked
at a boundary.
"""

from __future__ import annotations

import contextlib
import sys
import traceback
import types
from collections.abc import Callable, Iterable

from reitos.analysis import parsing
from reitos.autosave import NotResumable
from reitos.autosave.checking.witness import places
from reitos.autosave.checking.witness.places import Route
from reitos.autosave.frames import call_stack
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.cell_code import CellCode
from reitos.autosave.frames.watcher import Exits, Offsets, Watcher
from reitos.state.common.host import Host
from reitos.state.frames import comprehensions, frame_reader


class Followed(Offsets):
    """The offsets of a frame, and what is known about it until it returns."""

    def __init__(self, offsets: Iterable[int]) -> None:
        super().__init__(offsets, 0.0)
        self.levels: list[Level] = []
        self.routes: dict[int, Route] = {}  # by offset


class Follower:
    """For the main thread. on_pass() gets the route and the levels. guarded(action) handles our errors."""

    def __init__(self, code: CellCode, host: Host, on_pass: Callable[[Route, list[Level]], None],
                 guarded: Callable[[Callable[[], None]], None]) -> None:
        self._code = code
        self._host = host
        self._on_pass = on_pass
        self._guarded = guarded
        self._watcher = Watcher(self._on_call, lambda frame: guarded(lambda: self._on_offset(frame)))
        self._routes: set[Route] = set()
        self._functions: set[str] = set()

    @property
    def is_tracing(self) -> bool:
        """False once a debugger or the search for a savepoint has taken over."""
        return sys.gettrace() is self._watcher

    def start(self, routes: Iterable[Route], running: Iterable[Level] = ()) -> bool:
        """Follows these loops, in the running frames and in later calls. Returns False if another traces."""
        if sys.gettrace() is not None and not self.is_tracing:
            return False
        self._routes = set(routes)
        self._functions = {hop.function for route in self._routes for hop in route}
        self._watcher.clear()
        for level in running:
            self._add(level.frame)
            if level.comprehension is not None:
                self._watcher[level.comprehension] = Followed(())
        self._watcher.start()
        return True

    def resume(self) -> None:
        """Traces again after stop(), as if it had seen the running frames start. Call it outside guarded()."""
        if self.start(self._routes):
            for frame, _ in reversed(list(traceback.walk_stack(sys._getframe(1)))):
                self._on_call(frame)

    def watch_exits(self, exits: Exits, on_exit: Callable[[], None]) -> None:
        """Has on_exit() called at these places of running frames, until the next start() or stop()."""
        self._watcher.exits, self._watcher.on_exit = exits, on_exit
        for frame, offsets in exits.items():
            self._watcher[frame].update(offsets)

    def drop(self, route: Route) -> None:
        """Stops following one loop."""
        self._routes.discard(route)

    def stop(self) -> None:
        self._watcher.stop()

    def _on_call(self, frame: types.FrameType) -> None:
        code = frame.f_code
        if self._code.body_of(code) is None:
            if frame.f_back not in self._watcher:
                return
            if comprehensions.is_code(code):
                self._watcher[frame] = Followed(())
                return
            if code.co_name not in self._functions or parsing.may_be_parsing():
                return
        self._guarded(lambda: self._add(frame))

    def _add(self, frame: types.FrameType) -> None:
        code = frame.f_code
        is_top_level = self._code.body_of(code) is not None
        function = places.TOP_LEVEL if is_top_level else code.co_name
        labels = {route[-1].label for route in self._routes if route[-1].function == function}
        followed = self._watcher[frame] = Followed(())
        if not labels:
            return
        with contextlib.suppress(NotResumable):  # it only has the name of a function on a route
            code_map = self._code.map_of(code) if is_top_level else frame_reader.source_of(code)[1]
            for offset, point in code_map.boundaries.items():
                if places.label_of(code_map.body, code_map.body.loop_at(point)) in labels:
                    followed.add(offset)

    def _on_offset(self, frame: types.FrameType) -> None:
        followed = self._watcher.get(frame)
        if not isinstance(followed, Followed):  # a signal handler has stopped the tracing
            return
        offset = frame.f_lasti
        if offset not in followed.routes:
            try:
                levels = list(call_stack.descend(frame, self._code, self._host))
            except NotResumable:  # as at the savepoint's own boundary, while a `while` loop is re-entered
                levels = []
            if not levels or levels[-1].frame is not frame:
                followed.discard(offset)
                return
            followed.levels = levels
            followed.routes[offset] = places.route_of(levels)
        route = followed.routes[offset]
        if route in self._routes:
            self._on_pass(route, followed.levels)
        else:
            followed.discard(offset)
