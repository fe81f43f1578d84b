"""Compiles code that runs its set-up for real, and can then jump into the middle of a loop.

Each stop of a frame (route.py) gets a second branch, which is the remainder of that loop from the saved point:

    SET-UP
    if not entry.reach(7):
        for epoch in range(9):
            BODY
    else:
        REMAINDER OF THE LOOP    # as in state/frames/remainder.py
    WHAT FOLLOWS

A function runs its copy because its `__code__` is replaced just before the saved call, until the set-up ends.
"""

from __future__ import annotations

import ast
import functools
import gc
import sys
import types
from collections.abc import Callable

from reitos.autosave.continuing.following.route import RouteStep
from reitos.state.frames import NotResumable, comprehensions, definitions
from reitos.state.frames.code_map import CodeMap
from reitos.state.frames.definitions import Definition
from reitos.state.frames.reentry import Entry, FunctionCopy
from reitos.state.frames.remainder import ENTRY, Remainder
from reitos.state.frames.syntax import Body, clone, located, number_of, replaced

Reach = Callable[[types.FrameType, int], bool]


class SetUpEntry(Entry):
    """on_reach(frame, number of the stop) returns whether the savepoint was loaded, and this entry filled."""

    is_called_directly = False

    def __init__(self, on_reach: Reach, copy: FunctionCopy | None = None) -> None:
        super().__init__(copy)
        self._on_reach: Reach | None = on_reach

    def reach(self, number: int) -> bool:
        return self._on_reach is not None and self._on_reach(sys._getframe(1), number)

    def close(self) -> None:
        """Makes the code run its loops plainly from now on."""
        self._on_reach = None


def add_branches(step: RouteStep, body: Body, entry: str) -> list[ast.stmt]:
    """Returns the statements of `body`, which is the step's, with a second branch at each of its re-entries."""
    numbers = set(map(number_of, step.reentries))

    def rewrite(node: ast.AST, *inner: ast.AST) -> ast.AST:
        new = node
        if any(number_of(each) in numbers for each in inner):
            name, block = next(each for each in ast.iter_fields(node)
                               if isinstance(each[1], list) and inner[0] in each[1])
            new = replaced(node, **{name: [rewrite(*inner) if each is inner[0] else each for each in block]})
        if number_of(node) not in numbers:
            return new
        assert isinstance(node, ast.stmt) and isinstance(new, ast.stmt)
        remainder = Remainder(body, step.point, entry, within=node)
        test = ast.UnaryOp(ast.Not(), remainder.call("reach", ast.Constant(number_of(node))))
        # A call is reported at its last line, which would look like another route.
        located(test, replaced(node, end_lineno=node.lineno, end_col_offset=node.col_offset))
        return located(ast.If(test, [new], remainder.statements), node)

    root = rewrite(*body.paths[step.point[1]])
    assert isinstance(root, ast.Module)
    return root.body


class SetUpCopy(FunctionCopy):
    """A function with all its statements, and the branches."""

    def __init__(self, definition: Definition, step: RouteStep) -> None:
        self.definition = definition
        self.point = step.point
        self._statements = [clone(statement) for statement in add_branches(step, definition.body, ENTRY)]
        self._code = self._compile(self._statements)

    def _compile(self, statements: list[ast.stmt]) -> types.CodeType:
        return self.definition.compile(self.definition.node.args, self.definition.code.co_freevars, statements)

    @functools.cached_property
    def map(self) -> CodeMap:
        return CodeMap(self._code, self.definition.body, self._statements, self._compile)

    def bind(self, entry: Entry) -> types.CodeType:
        return comprehensions.replace_strings(self._code, lambda text: {ENTRY: entry}.get(text, text))


def has_source(code: types.CodeType, step: RouteStep) -> bool:
    """Returns whether the code is that of the step's function."""
    if code.co_name != step.name:
        return False
    try:
        return definitions.find(code).text.strip() == step.text.strip()
    except NotResumable:  # it is a namesake without source
        return False


class Copies:
    """The functions that run copies while the set-up lasts. For the main thread."""

    def __init__(self, on_reach: Reach) -> None:
        self._on_reach = on_reach
        self._originals: list[tuple[types.FunctionType, types.CodeType]] = []
        self.entries: list[SetUpEntry] = []

    def add_top_level(self) -> SetUpEntry:
        self.entries.append(SetUpEntry(self._on_reach))
        return self.entries[-1]

    def install(self, step: RouteStep) -> bool:
        """Gives the step's function its copy. Returns False if the program has not defined it yet."""
        assert step.code is not None
        name = step.code.co_name
        namesakes = [each for each in gc.get_objects()
                     if type(each) is types.FunctionType and each.__code__.co_name == name]
        functions = [each for each in namesakes if each.__code__.co_code == step.code.co_code
                     and has_source(each.__code__, step)]
        for function in functions:
            copy = SetUpCopy(definitions.find(function.__code__), step)
            self.entries.append(SetUpEntry(self._on_reach, copy))
            self._originals.append((function, function.__code__))
            function.__code__ = copy.bind(self.entries[-1])
        return bool(functions)

    def suspend(self) -> None:
        """Gives the functions their own code back. The frames that run a copy go on in it."""
        for function, code in self._originals:
            function.__code__ = code
        self._originals.clear()

    def close(self, reentered: Entry | None) -> None:
        """Ends the set-up. `reentered` is the entry of the frame that takes its second branch, if any."""
        self.suspend()
        for entry in self.entries:
            entry.close()
            entry.has_arrived = entry is not reentered
