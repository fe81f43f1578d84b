"""The frames of a savepoint as a route through the program, and the places on it where the set-up may end.

A *stop* is a loop that was running at the savepoint, or a statement with such a comprehension. The program
comes to the stops from the outermost. It passes one if the set-up has not made all that is needed, as in

    for fold in range(5):          # passed, with the saved fold
        model = build()
        for epoch in range(9):     # the set-up ends here
"""

from __future__ import annotations

import ast
import functools
import types
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.continuing.corrections import edits
from reitos.state.frames import comprehensions
from reitos.state.frames.syntax import BEFORE, NEXT_ITEM, Body, Point, number_of


def _lines_of(node: ast.AST) -> range:
    first: Any = getattr(node, "pattern", node)  # a `case` clause has no position of its own
    last = node.body[-1] if isinstance(node, ast.match_case) else node
    return range(first.lineno, (getattr(last, "end_lineno", None) or first.lineno) + 1)


def _list_missed(parent: ast.AST, child: ast.AST) -> list[ast.AST]:
    """Returns the parts of `parent` from which the program can no longer get to `child`."""
    missed: list[ast.AST] = []
    for name, value in ast.iter_fields(parent):
        if not isinstance(value, list) or not value or not isinstance(value[0], (ast.stmt, ast.match_case)):
            continue
        if child in value:
            missed += value[value.index(child) + 1:] if isinstance(child, ast.stmt) else []
        elif isinstance(parent, ast.If) or (name != "body" and isinstance(child, ast.stmt)):
            missed += value
    return missed


@dataclass
class RouteStep:
    """One saved frame, which waits at `point`. At the top level, `body` is known once that is compiled."""

    name: str  # of its code
    point: Point
    text: str = ""  # of its function
    body: Body = field(default_factory=lambda: Body([]))

    # Only for a rebuild.
    stack: list[Any] = field(default_factory=list)  # its saved values, as nodes
    code: types.CodeType | None = None  # None at the top level
    is_last: bool = False
    may_reenter: bool = False  # all frames below it can be re-entered
    launch_lines: list[int] = field(default_factory=list)  # see call_stack.list_launch_lines()

    # Only for a comparison (setup/loop_stop.py).
    progress: dict[int, int] = field(default_factory=dict)  # of each outer loop, by its number
    is_cut: bool = False  # `point` is a loop, before which the route ends

    @property
    def path(self) -> tuple[ast.AST, ...]:
        return self.body.paths[self.point[1]]

    @functools.cached_property
    def own_loop(self) -> ast.stmt | None:
        """The loop at whose boundary the savepoint was taken, or the route is cut, if it is in this frame."""
        if self.is_cut:
            assert isinstance(self.path[-1], ast.stmt)
            return self.path[-1]
        kind, path = self.point[0], self.path
        is_in_while = kind == BEFORE and (isinstance(path[-2], ast.While) or isinstance(path[-1], ast.While))
        if self.is_last and (kind == NEXT_ITEM or is_in_while):
            return self.body.loop_at(self.point)
        return None

    @functools.cached_property
    def stops(self) -> list[ast.stmt]:
        found: list[ast.stmt] = [*edits.running_loops(self.path, self.point)]
        if self.own_loop is not None and self.own_loop not in found:
            found.append(self.own_loop)
        if any(isinstance(node, comprehensions.Comprehension) for node in self.path):
            found.append([node for node in self.path if isinstance(node, ast.stmt)][-1])
        return found

    @property
    def reentries(self) -> list[ast.stmt]:
        """The stops at which the rest of the saved frames would be re-entered."""
        return [stop for stop in self.stops if stop is not self.own_loop] if self.may_reenter else []

    @functools.cached_property
    def missed_lines(self) -> set[int]:
        """The lines that show that the program has taken another route."""
        missed = {line for parent, child in zip(self.path, self.path[1:], strict=False)
                  for node in _list_missed(parent, child) for line in _lines_of(node)}
        statements = [node for node in self.path if isinstance(node, ast.stmt)]
        return missed - {node.lineno for node in statements} - set(_lines_of(statements[-1]))

    def saved_iterator(self, loop: ast.For) -> Any:
        """Returns the node of a running loop's iterator."""
        index = 0
        for parent, child in zip(self.path, self.path[1:], strict=False):
            if parent is loop:
                break
            if isinstance(parent, (ast.For, ast.With)) and child in parent.body:
                index += len(parent.items) if isinstance(parent, ast.With) else 1
        return self.stack[index]

    def describe(self) -> str:
        return f"{self.code.co_name}()" if self.code else "the top level"

    def is_call_line(self, line: int) -> bool:
        """Returns whether the statement with the saved call starts on this line."""
        return [node for node in self.path if isinstance(node, ast.stmt)][-1].lineno == line

    def is_stop(self, point: Point, stop: ast.stmt) -> bool:
        """Returns whether a boundary of the running code belongs to this stop."""
        return number_of(self.body.loop_at(point)) == number_of(stop)
