"""The code of an unfinished cell that lies above its saved place, and so has read its values already.

    loader = load(batch)            # `passed`: a top-level statement
    for epoch in range(epochs):     # `inner`: the header of a running loop, or the arguments of a running call
        scale = rate * epoch        # `inner` and `in_pass`: it runs again, but only in the next pass
        for batch in loader: ...    # the cell was saved in this loop
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from typing import Any

from reitos.autosave.continuing.merge import statements
from reitos.autosave.continuing.merge.loop_code import LOOPS, LoopCode, Scope, source_of
from reitos.autosave.continuing.merge.statements import Statement
from reitos.state.common.host import Host
from reitos.state.frames.syntax import Body, called_name

INTERPOLATION = re.compile(r"[{$]\s*(\w+)")


def _above(scope: Scope) -> Iterator[tuple[ast.AST, int]]:
    """Yields the nodes that lead to the frame's place, each with the number of its running loops."""
    depth = 0
    for parent, child in zip(scope.path, (*scope.path[1:], None), strict=True):
        if isinstance(parent, ast.For):
            yield parent.iter, depth
        if isinstance(parent, LOOPS):
            depth += 1
        if child is None:
            break
        for node in ast.iter_child_nodes(parent):
            if node is child:
                break
            if depth and isinstance(node, LOOPS):  # it has finished, as the training has during a validation
                continue
            if isinstance(node, (ast.stmt, ast.withitem)):
                yield node, depth


class Entry:
    """The code above the place at which `position` stands in `source`."""

    def __init__(self, source: str, position: Any, host: Host) -> None:
        self.source = source
        self._position = position
        self._host = host
        self._scopes = LoopCode(source, position, host).scopes
        self.passed: list[Statement] = []
        self.inner: list[Statement] = []
        self.in_pass: list[Statement] = []
        self.command_words: set[str] = set()  # the variables in the line of a running `!command` or %run
        depth = 0
        for scope in self._scopes:
            self._read(scope, depth)
            depth += len(scope.loops())
        self.has_loop = depth > 0 or any("script" in level for level in position["top_levels"])

    def _read(self, scope: Scope, outer_loops: int) -> None:
        """Adds the code of a frame, unless it is that of a module or a library."""
        own: set[str] = set()
        if scope.function is not None:
            function = self._position["functions"][scope.function]["function"]
            if function.__globals__ is not self._host.namespace:
                return
            code = function.__code__
            own = {*code.co_varnames, *code.co_cellvars, *code.co_freevars}
        nodes = list(_above(scope))
        call = scope.path[-1]
        if isinstance(call, ast.Expr):  # a magic is saved before its statement
            call = call.value
        if isinstance(call, ast.Call):
            parts: list[ast.AST] = [*call.args, *call.keywords]
            if not isinstance(call.func, ast.Name):
                parts.append(getattr(call.func, "value", call.func))
            nodes += ((part, len(scope.loops())) for part in parts)
            if called_name(call) in ("system", "run_line_magic"):
                self.command_words.update(INTERPOLATION.findall(ast.unparse(call)))
        for node, depth in nodes:
            if scope.function is None and node in getattr(scope.path[0], "body", ()):
                self.passed += statements.of_cell(source_of(node), self._host)
                continue
            statement = Statement(node)
            statement.binds -= own
            for paths in statement.reads, statement.stores, statement.targets:
                paths.difference_update([path for path in paths if path[0] in own])
            self.inner.append(statement)
            if outer_loops + depth:
                self.in_pass.append(statement)

    def with_statements(self, passed: list[Statement]) -> tuple[str, Any]:
        """Returns the unfinished cell with other passed statements and without %%time, and its position."""
        top_levels = [scope for scope in self._scopes if scope.function is None]
        if passed == self.passed and len(top_levels) == 1:
            return self.source, self._position
        path = top_levels[-1].path
        body: Any = path[0]
        rest = body.body[body.body.index(path[1]):]
        source = "\n".join([*(each.text for each in passed), *map(source_of, rest)])
        tree = ast.parse(source)
        nodes = [each[-1] for each in Body(tree.body).paths]
        moved = dict(zip(ast.walk(path[1]), ast.walk(tree.body[-len(rest)]), strict=True))[path[-1]]
        first, *scripts = self._position["top_levels"][len(top_levels) - 1:]
        first = {**first, "point": (first["point"][0], nodes.index(moved))}
        return source, {**self._position, "top_levels": [first, *scripts]}
