"""Moves the saved frame of a function into its corrected code."""

from __future__ import annotations

import ast
import contextlib
import inspect
import types
from typing import Any

from reitos.autosave.corrections import default_scope, edits, functions, places
from reitos.autosave.corrections.passed_lines import FrameEdit
from reitos.autosave.corrections.plan import ABSENT, Plan
from reitos.autosave.corrections.revision import Ambiguous
from reitos.state.frames import NotResumable, definitions, frame_reader
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.frames.reentry import RECEIVER
from reitos.state.frames.syntax import Body, Point, number_of


class PlaceGone(NotResumable):
    """The corrected code no longer has the statement in which the cell was saved."""


def relocate(old: Body, point: Point, new: Body, where: str) -> Point:
    try:
        return places.relocate(old, point, new)
    except places.Lost as lost:
        kind: type[NotResumable] = PlaceGone
        fate = "the corrected code no longer has"
        if lost.is_ambiguous:
            kind, fate = NotResumable, "cannot be told from a similar line of the corrected code"
        raise kind(f"it was saved in {edits.quote(lost.node)}{where}, which {fate}") from None


def text_of(code: types.CodeType) -> str:
    return definitions.find(code).text


def _content(cell: types.CellType) -> object:
    with contextlib.suppress(ValueError):  # it is empty
        return cell.cell_contents
    return ABSENT


def values_of(saved: SavedFunction) -> dict[str, Any]:
    """The frame's variables that are bound."""
    contents = {name: _content(cell) for name, cell in saved["cells"].items()}
    return saved["variables"] | {name: value for name, value in contents.items() if value is not ABSENT}


def is_in_loop(saved: SavedFunction) -> bool:
    body = definitions.from_text(saved["function"].__code__, saved["text"]).body
    return any(isinstance(node, (ast.For, ast.While)) for node in body.paths[saved["point"][1]])


def successor(saved: SavedFunction, plan: Plan) -> types.CodeType | None:
    """None if no correction concerns the frame."""
    code = saved["function"].__code__
    revision = plan.revision_of(saved["function"].__globals__, code)
    if revision is None:
        return None
    kind: type[NotResumable] = NotResumable
    with contextlib.suppress(Ambiguous):
        new, kind = revision.successor(code), PlaceGone
        if new and not (new.co_flags ^ code.co_flags) & (inspect.CO_GENERATOR | inspect.CO_COROUTINE):
            return new
    raise kind(f"it was saved in {code.co_name}() on line {code.co_firstlineno}, which has no clear "
               "counterpart in the corrected code")


class CorrectedFrame:
    """`saved` is the new frame, and `preamble` has the numbers of the statements that run before it continues.

    callers: the corrected frames around it. is_called_again: one of them is in a loop.
    """

    def __init__(self, old: SavedFunction, code: types.CodeType, callers: list[SavedFunction], plan: Plan,
                 is_called_again: bool) -> None:
        self._old, self._plan, self._where = old, plan, f" of {code.co_name}()"
        self._was = definitions.from_text(old["function"].__code__, old["text"])
        self._definition = definition = definitions.find(code)
        point = relocate(self._was.body, old["point"], definition.body, self._where)
        self._live, self._values = frame_reader.live_at(definition.body, point), values_of(old)
        edit = FrameEdit(self._was.body, old["point"], definition.body, point, self._where)
        self.is_in_loop = edit.new.is_in_loop
        self._compare_signatures(callers, is_called_again)
        lost = self._find_lost()
        statements = edit.select(plan, lambda name: name in self._values or name in lost, is_called_again)
        edit.report_call(plan, len(callers) + 1)
        statements += [new for _, new in edit.definitions() if new not in statements and self._is_rebuilt(new)]
        self.preamble = tuple(map(number_of, sorted(statements, key=lambda node: node.lineno)))
        assigned = {name for statement in statements for name in edits.bindings(statement)}
        self._require_variables(lost - assigned)
        cells = self._cells(callers)
        plan.superseded.update(id(cells[name]) for name in assigned & cells.keys())
        variables = {name: value for name, value in self._values.items()
                     if name in definition.variables and name not in cells and name not in assigned}
        if "__class__" in cells and code.co_argcount and code.co_varnames[0] in cells:
            variables[RECEIVER] = self._values[code.co_varnames[0]]
        closure = tuple(cells[name] for name in code.co_freevars)
        function = types.FunctionType(code, old["function"].__globals__, None, None, closure)
        self.saved: SavedFunction = {"function": function, "text": definition.text, "point": point,
                                     "cells": cells, "variables": variables, "stack": old["stack"]}

    def _find_lost(self) -> set[str]:
        """The variables that had a value, which the savepoint has left out."""
        if "dropped" in self._old:
            return set(self._old["dropped"]) - self._values.keys()
        live = frame_reader.live_at(self._was.body, self._old["point"])
        return set(self._was.variables) - live - self._values.keys()

    def _compare_signatures(self, callers: list[SavedFunction], is_called_again: bool) -> None:
        """The call has its arguments already. A new parameter takes its default."""
        node, old_node = self._definition.node, self._was.node
        if ast.dump(node.args) == ast.dump(old_node.args):
            return
        text = edits.quote(node)
        self._plan.edits_that_ran.append(text)
        defaults, old_defaults = functions.default_expressions(node), functions.default_expressions(old_node)
        old_names = {part.arg for part in ast.walk(old_node.args) if isinstance(part, ast.arg)}
        for name in (part.arg for part in ast.iter_child_nodes(node.args) if isinstance(part, ast.arg)):
            if name in old_names:
                dumps = [ast.dump(found[name]) for found in (defaults, old_defaults) if name in found]
                if len(set(dumps)) == 2 and not is_called_again:
                    self._plan.ineffective.append(f"the default of {name} for the running call{self._where}")
            elif name in defaults and name not in self._values:
                self._values[name] = self._evaluate_default(name, defaults[name], callers)
            elif name in self._live and name not in self._values:
                raise NotResumable(f"{text} has the new parameter {name}, which the running call lacks")

    def _evaluate_default(self, name: str, expression: ast.expr, callers: list[SavedFunction]) -> object:
        function = self._old["function"]
        revision = self._plan.revision_of(function.__globals__, function.__code__)
        assert revision is not None
        running = [(caller["function"], values_of(caller)) for caller in callers]
        try:
            return functions.evaluate_default(name, expression, self._definition.code, revision, running)
        except default_scope.Gone as gone:
            raise NotResumable(f"{edits.quote(self._definition.node)} cannot be corrected: {gone}") from None

    def _is_rebuilt(self, node: edits.Definition) -> bool:
        """Whether an inner function is gone, or now reads other variables, so that its `def` must run again."""
        closures = [[inner.co_freevars for inner in definition.code.co_consts
                     if isinstance(inner, types.CodeType) and inner.co_name == node.name]
                    for definition in (self._was, self._definition)]
        return closures[0] != closures[1] or node.name in self._find_lost() & self._live

    def _require_variables(self, lost: set[str]) -> None:
        for name in sorted(lost & self._live & set(self._definition.variables)):
            uses = [node.lineno for node in ast.walk(self._definition.node)
                    if isinstance(node, ast.Name) and node.id == name and not isinstance(node.ctx, ast.Store)]
            raise NotResumable(f"line {max(uses, default=self._definition.node.lineno)}{self._where} reads "
                               f"{name}, which the savepoint lacks because the old code no longer needed it. "
                               f"Assign {name} again just before that line")

    def _cells(self, callers: list[SavedFunction]) -> dict[str, types.CellType]:
        code, old = self._definition.code, self._old["cells"]
        cells = {}
        for name in code.co_cellvars:
            if name in old:
                cells[name] = old[name]
            elif name in self._values:
                cells[name] = types.CellType(self._values[name])
            elif name in self._definition.variables:
                cells[name] = types.CellType()
        for name in code.co_freevars:
            owners = [caller["cells"] for caller in callers if name in caller["cells"]
                      and _defines(caller["function"].__code__, code)]
            if name not in old and not owners:
                raise NotResumable(f"{code.co_name}() on line {code.co_firstlineno} now reads {name} of the "
                                   "code around it, which the savepoint lacks")
            cells[name] = old[name] if name in old else owners[-1][name]
        return cells


def _defines(outer: types.CodeType, inner: types.CodeType) -> bool:
    return any(code is inner or _defines(code, inner) for code in outer.co_consts
               if isinstance(code, types.CodeType))
