"""The variables of a program that stands in a loop: its globals, its own modules and its running frames."""

from __future__ import annotations

import ast
import functools
import sys
import textwrap
import types
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from reitos.analysis import source as sources
from reitos.autosave.frames import call_stack
from reitos.state.common import reflection, user_code
from reitos.state.common.host import Host
from reitos.state.frames import definitions, frame_reader
from reitos.state.frames.syntax import Body, Point
from reitos.state.process import modules

TOP_LEVEL = "<module>"


@dataclass(eq=False)
class Frame:
    """A running function, or top-level code. Changes to a saved frame reach the code that continues."""

    name: str
    namespace: dict[str, Any]  # its globals
    variables: dict[str, Any]  # at the top level, the globals
    cells: dict[str, types.CellType] = field(default_factory=dict)
    stack: list[Any] = field(default_factory=list)
    path: tuple[ast.AST, ...] = ()  # of a saved frame: from its body to the node at which it stands
    code: types.CodeType | None = None  # None at the top level
    live: set[str] = field(default_factory=set)  # of a saved frame: the variables that it may still read
    recomputed: dict[str, Any] = field(default_factory=dict)  # variables that the savepoint has left out
    outer_loops: int = 0  # its first running loops, which belong to the set-up and do not count
    is_method: bool = False  # of a saved frame: its function was defined in a class

    @property
    def is_library(self) -> bool:
        return self.code is not None and call_stack.is_library(self.code)

    def stand_at(self, body: Body, point: Point) -> None:
        self.path = body.paths[point[1]]
        self.live = frame_reader.live_at(body, point)

    def read(self) -> dict[str, Any]:
        """Returns the variables that have a value, including those that closures share."""
        shared = {name: value for name, cell in self.cells.items() for value in reflection.cell_content(cell)}
        return self.variables | shared

    def write(self, name: str, value: object) -> None:
        """Assigns a variable, or unbinds it if the value is ABSENT."""
        if name in self.cells:
            self.cells[name].cell_contents = value
            if value is reflection.ABSENT:
                del self.cells[name].cell_contents
        elif value is reflection.ABSENT:
            self.variables.pop(name, None)
        else:
            self.variables[name] = value

    def loops(self) -> list[ast.For | ast.While]:
        """Returns the running loops, from the outermost."""
        loops = [node for node, child in zip(self.path, (*self.path[1:], None), strict=False)
                 if isinstance(node, (ast.For, ast.While)) and (child is None or child in node.body)]
        return loops[self.outer_loops:]

    def iterator_slots(self) -> list[int]:
        """Returns the places of the running `for` loops' iterators in the stack, from the outermost."""
        slots = [slot for slot, value in enumerate(self.stack) if hasattr(type(value), "__next__")]
        return slots[self.outer_loops:]


@dataclass(eq=False)
class Scopes:
    """`frames` lead from the top level inwards. `iterator` is that of the outermost loop, if it has one."""

    namespace: dict[str, Any]
    frames: list[Frame]
    iterator: Any = None
    needs: Sequence[str] = ()  # of a savepoint: the globals that the rest of the program may read

    @functools.cached_property
    def top_level(self) -> Frame:
        """The innermost frame whose variables are the globals."""
        found = [frame for frame in self.frames if frame.code is None]
        return found[-1] if found else Frame(TOP_LEVEL, self.namespace, self.namespace)

    def loop_frame(self) -> Frame | None:
        """Returns the saved frame that has the outermost running loop."""
        return next((frame for frame in self.frames if frame.loops() or frame.iterator_slots()), None)


def own_modules() -> dict[str, types.ModuleType]:
    """Returns the user's modules that this process has imported."""
    list(modules.variables())  # finds those that were imported since the last save
    return {name: sys.modules[name] for name in sorted(user_code.own_modules) if name in sys.modules}


def from_frames(namespace: dict[str, Any], frames: Sequence[types.FrameType] = (),
                iterator: object = None) -> Scopes:
    """Describes a live program that is about to start its loop.

    `frames` lead from the top level to the frame with the loop. For a `for` loop, `iterator` is its iterator
    or its iterable, from which no item has been taken.
    """
    functions = [Frame(frame.f_code.co_name, frame.f_globals, dict(frame.f_locals), code=frame.f_code)
                 for frame in frames if frame.f_locals is not frame.f_globals]
    return Scopes(namespace, functions, iterator)


def _body_of_magic(node: ast.AST) -> str:
    """Returns the code that a call such as that of `%%time` runs. The node may be the call's statement."""
    call = getattr(node, "value", node)
    if isinstance(call, ast.Call) and call.args:
        return textwrap.dedent(str(getattr(call.args[-1], "value", "")))
    return ""


def _top_levels(namespace: dict[str, Any], position: Mapping[str, Any], source: str,
                host: Host | None) -> Iterator[Frame]:
    for saved in position["top_levels"]:
        if "script" in saved:
            tree = sources.parse(saved["script"].get("text", ""))
        elif host:
            tree = host.transform_tree(ast.parse(host.to_python(source)))
        else:
            tree = sources.parse(source)
        body = Body(tree.body if tree else [])
        frame = Frame(TOP_LEVEL, namespace, namespace, stack=saved["stack"])
        if saved["point"][1] < len(body.paths):
            frame.stand_at(body, saved["point"])
        yield frame
        source = _body_of_magic(frame.path[-1]) if frame.path else ""


def from_function(saved: Mapping[str, Any]) -> Frame:
    """Describes the saved frame of a function or a generator."""
    function = saved["function"]
    code = function.__code__
    frame = Frame(code.co_name, function.__globals__, saved["variables"], saved["cells"], saved["stack"],
                  code=code)
    frame.is_method = function.__qualname__.split(".")[-2:-1] not in ([], ["<locals>"])
    if saved["text"]:
        frame.stand_at(definitions.from_text(code, saved["text"]).body, saved["point"])
    return frame


def from_position(namespace: dict[str, Any], position: Mapping[str, Any], source: str,
                  host: Host | None = None) -> Scopes:
    """Describes a loaded savepoint. `source` is the cell or script into which `position` points.

    `host` translates a cell's magics.
    """
    frames = [*_top_levels(namespace, position, source, host), *map(from_function, position["functions"])]
    scopes = Scopes(namespace, frames, needs=position["needs"])
    frame = scopes.loop_frame()
    if frame is None or any(isinstance(loop, ast.While) for loop in frame.loops()[:1]):
        return scopes
    for slot in frame.iterator_slots()[:1]:
        scopes.iterator = frame.stack[slot]
    return scopes
