"""The chain of calls that leads from the top level of a program to the loop at which its set-up ends."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave import call_stack
from reitos.autosave.position import Position
from reitos.autosave.setup.program import SetUpFailed
from reitos.state.common.host import Host
from reitos.state.frames import definitions
from reitos.state.frames.syntax import BEFORE, Body, Point, number_of
from reitos.wording.messages import message

TOP_LEVEL = "<module>"
Loop = ast.For | ast.While


@dataclass
class SavedFrame:
    """A frame of a position, with its syntax."""

    name: str
    text: str  # of its function; empty at the top level
    body: Body
    point: Point
    stack: list[Any]
    is_library: bool = False

    @property
    def path(self) -> tuple[ast.AST, ...]:
        return self.body.paths[self.point[1]]

    def loops(self) -> list[Loop]:
        """Returns the running loops, from the outermost."""
        found = [node for node, child in zip(self.path, self.path[1:], strict=False)
                 if isinstance(node, Loop) and child in node.body]
        last = self.path[-1]
        if isinstance(last, ast.While) or (isinstance(last, ast.For) and self.point[0] != BEFORE):
            found.append(last)
        return found


@dataclass
class Step:
    """A frame on a route. `point` is the call in which it waits, unless it is the last."""

    name: str
    text: str
    point: Point
    skips: dict[int, int] = field(default_factory=dict)  # by the number of an outer loop, its finished items


@dataclass
class Route:
    """`loop` is the number of a node in the last step's code."""

    steps: list[Step]
    loop: int


def frames_of(position: Position, source: str, host: Host) -> Iterator[SavedFrame]:
    """Yields the frames from the outermost. `source` is the cell or script into which the position points."""
    for level in position["top_levels"]:
        if "script" not in level:
            tree = host.transform_tree(ast.parse(host.to_python(source)))
        elif "text" in level["script"]:
            tree = ast.parse(level["script"]["text"])
        else:
            raise SetUpFailed(message("set-up-input-not-kept", path=level["script"]["path"]))
        frame = SavedFrame(TOP_LEVEL, "", Body(tree.body), level["point"], level["stack"])
        yield frame
        call = frame.path[-1]
        if isinstance(call, ast.Call) and call.args:  # if it is a magic, this is the next level's source
            source = str(getattr(call.args[-1], "value", ""))
    for saved in position["functions"]:
        code = saved["function"].__code__
        body = definitions.from_text(code, saved["text"]).body
        yield SavedFrame(code.co_name, saved["text"], body, saved["point"], saved["stack"],
                         call_stack.is_library(code))


def find(frames: list[SavedFrame], finished: list[int]) -> Route:
    """Returns the route to the outermost running loop, or raises SetUpFailed.

    For each entry of `finished`, the route instead skips that many items of a loop, and goes on to the next.
    A library's frames without a loop are left out, because its wrappers may depend on the settings.
    """
    steps = []
    remaining = list(finished)
    for frame in frames:
        if frame.is_library and not frame.loops():
            continue
        step = Step(frame.name, frame.text, frame.point)
        steps.append(step)
        for loop in frame.loops():
            if not remaining:
                return Route(steps, number_of(loop))
            step.skips[number_of(loop)] = remaining.pop(0)
        if any(isinstance(node, (ast.ListComp, ast.DictComp)) for node in frame.path):
            break
    raise SetUpFailed(message("set-up-without-loop"))
