"""Stops a set-up that is only compared, when it is about to start the savepoint's loop.

following/follower.py does the following. Unlike a rebuild, a comparison writes no frames. So it knows its loop
beforehand, and its route leaves out the frames of libraries that have no loop. If the program takes another
way, nothing is reported.
"""

from __future__ import annotations

import ast
import collections
import sys
import types
from collections.abc import Callable
from typing import Any, NoReturn

from reitos.autosave.continuing.corrections.running_loops import TOP_LEVEL, SavedFrame, skip_to
from reitos.autosave.continuing.following.follower import Follower
from reitos.autosave.continuing.following.route import RouteStep
from reitos.autosave.continuing.setup.program import SetUpFailed
from reitos.autosave.frames import call_stack
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.cell_code import CellCode
from reitos.patches.patching import Patch
from reitos.state.frames.comprehensions import Comprehension
from reitos.state.frames.syntax import BEFORE, NEXT_ITEM, Body, number_of
from reitos.wording.messages import message

TRACING = Patch("sys.settrace", "Only while a set-up runs again: stops it at its loop.")


def find_route(frames: list[SavedFrame], outer: list[int]) -> list[RouteStep]:
    """Returns the route to the loop within the `outer` ones, or raises SetUpFailed.

    `outer` is from running_loops.outer_progress(). A library's frames without a loop are left out, because its
    wrappers may depend on the settings. The route can be pickled, so it has neither code nor syntax.
    """
    steps = []
    remaining = list(outer)
    for frame in frames:
        if frame.name == "run_rank" and frame.namespace.get("__name__") == call_stack.AROUND_RANKS:
            raise SetUpFailed(message("set-up-in-parent"))
        loops = frame.loops()
        if frame.is_library and not loops:
            continue
        step = RouteStep(frame.name, frame.point, frame.text)
        steps.append(step)
        for loop in loops:
            if not remaining:
                step.point = NEXT_ITEM if isinstance(loop, ast.For) else BEFORE, number_of(loop)
                step.is_cut = True
                return steps
            step.progress[number_of(loop)] = remaining.pop(0)
        if any(isinstance(node, Comprehension) for node in frame.path):
            break
    raise SetUpFailed(message("set-up-without-loop"))


class LoopStop(Follower):
    """A follower that is its own destination. For the main thread.

    on_loop(frames, iterator) gets the frames from the top level. `other` is a second trace function, which gets
    the frames off the route and all exceptions.
    """

    def __init__(self, route: list[RouteStep], on_loop: Callable[[list[types.FrameType], object], NoReturn],
                 other: Callable[[types.FrameType, str, Any], Any]) -> None:
        super().__init__(route, CellCode(), self)
        self._on_loop = on_loop
        self._other = other
        self._names = {step.name for step in route}
        self._tracer = self._on_event
        self.is_following = False  # once set, the next code from compile() is the first step

    def expects_top_level(self) -> bool:
        """Returns whether the route leads through the cell, script or magic that is about to run."""
        step = self._next_step()
        return self.is_following and step is not None and step.name == TOP_LEVEL

    def compile(self, tree: ast.Module, path: str, flags: int = 0) -> types.CodeType:
        """Returns the code of a cell, a magic's body or a script, which must run next."""
        code = compile(tree, path, "exec", flags, dont_inherit=True)
        if self.expects_top_level():
            body = self._steps[len(self._visits)].body = Body(tree.body)
            self._code.add_body(body, tree.body)
            self._code.add_code(tree, code)
        return code

    # ---- tracing ----

    def start(self) -> None:
        """Starts to trace, in the place of any debugger."""
        sys.settrace(None)
        super().start()

    def _trace(self) -> None:
        # A Watcher is faster, but sees neither exceptions nor the calls that a frame off the route makes.
        TRACING.install(sys.settrace, self._tracer)

    def _on_event(self, frame: types.FrameType, event: str, argument: object) -> Any:
        if event == "call":
            if frame.f_code.co_name in self._names:  # this runs at every call, so it must be cheap
                self._on_call(frame)
            if frame not in self._watcher:
                return self._other(frame, event, argument)
        elif event == "exception":
            self._other(frame, event, argument)
        elif event == "return":
            del self._watcher[frame]
            self._on_return(frame)
        else:
            self._on_offset(frame)
        return self._tracer

    # ---- the destination ----

    def on_other_route(self, why: str) -> None:
        """The saved call may yet be made again, by a frame that the route leaves out."""

    def pass_loop(self, step: RouteStep, loop: ast.For, iterator: Any) -> None:
        saved = step.progress.get(number_of(loop))
        if saved is not None and not skip_to(iterator, saved):
            collections.deque(iterator, 0)  # no other item may stand in for the saved one

    def arrive(self, levels: list[Level], stop: ast.stmt | None, is_last: bool) -> NoReturn:
        last = levels[-1]
        iterator = last.stack().values[-1] if self._steps[-1].point[0] == NEXT_ITEM else None
        frames = [last.frame]
        while frames[-1] is not levels[0].frame:
            assert frames[-1].f_back is not None
            frames.append(frames[-1].f_back)
        own = [frame for frame in reversed(frames)
               if not str(frame.f_globals.get("__name__")).startswith(("reitos.autosave.", "IPython."))]
        self._on_loop(own, iterator)
