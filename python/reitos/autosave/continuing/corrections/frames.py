"""Moves the saved frame of a function into its corrected code.

Suppose that train() was saved in its loop, and the user adds `import math` above that loop. CorrectedFrame
finds the saved *point*, the place at which the frame stopped, in the new train(). It carries the variables
over, and puts the import in the *preamble*: the statements that run before the frame continues.

A variable is *live* if the code may read it after the point. A savepoint may leave out the others, which are
then *lost*. If the new code needs a lost variable, or lacks the point, this file raises NotResumable. A *cell*
below is a closure's cell.
"""

from __future__ import annotations

import ast
import contextlib
import inspect
import types
from typing import Any

from reitos.autosave.continuing.comparing import scopes
from reitos.autosave.continuing.corrections import (
    collected,
    default_scope,
    edits,
    functions,
    overwritten,
    places,
)
from reitos.autosave.continuing.corrections.draft import ABSENT, Draft
from reitos.autosave.continuing.corrections.new_variables import NewLine
from reitos.autosave.continuing.corrections.passed_lines import FrameEdit
from reitos.autosave.continuing.corrections.revision import Ambiguous
from reitos.state.frames import NotResumable, definitions, frame_reader
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.frames.reentry import RECEIVER
from reitos.state.frames.syntax import Body, Point, number_of
from reitos.wording.messages import in_file, message


class PlaceGone(NotResumable):
    """The corrected code no longer has the statement in which the cell was saved."""


def relocate(old: Body, point: Point, new: Body, where: str) -> Point:
    """Returns the point of `new` that corresponds to `point` of `old`. `where` completes "line 3".

    Raises PlaceGone if there is none, and NotResumable if there are several.
    """
    try:
        return places.relocate(old, point, new)
    except places.Lost as lost:
        statement = edits.quote(lost.node)
        if lost.is_ambiguous:
            raise NotResumable(message("saved-place-ambiguous", statement=statement, where=where)) from None
        raise PlaceGone(message("saved-place-gone", statement=statement, where=where)) from None


def text_of(code: types.CodeType) -> str:
    return definitions.find(code).text


def _content(cell: types.CellType) -> object:
    with contextlib.suppress(ValueError):  # it is empty
        return cell.cell_contents
    return ABSENT


def values_of(saved: SavedFunction) -> dict[str, Any]:
    """Returns the values of the frame's bound variables, including those in cells."""
    contents = {name: _content(cell) for name, cell in saved["cells"].items()}
    return saved["variables"] | {name: value for name, value in contents.items() if value is not ABSENT}


def running_call(saved: SavedFunction) -> functions.RunningCall:
    """Returns the frame's function and variables, with which an edited default can be evaluated."""
    return functions.RunningCall(saved["function"], values_of(saved))


def successor(saved: SavedFunction, draft: Draft) -> types.CodeType | None:
    """Returns the corrected code of the frame's function, or None if no correction concerns it.

    Raises PlaceGone if the function was removed or is of another kind now, such as a generator. Raises
    NotResumable if several functions could be meant.
    """
    code = saved["function"].__code__
    revision = draft.revision_of(saved["function"].__globals__, code)
    if revision is None:
        return None
    kind: type[NotResumable] = PlaceGone
    try:
        new = revision.successor(code)
    except Ambiguous:
        kind = NotResumable
    else:
        if new and not (new.co_flags ^ code.co_flags) & (inspect.CO_GENERATOR | inspect.CO_COROUTINE):
            return new
    raise kind(message("saved-function-gone", function=code.co_name,
                       line=in_file(code.co_firstlineno, code.co_filename)))


class CorrectedFrame:
    """Builds a frame in the corrected `code` from the `old` one, and reports the edits to `draft`.

    `saved` is the new frame, and `preamble` has the numbers of the statements that run before it continues.

    callers: the corrected frames around it.
    """

    def __init__(self, old: SavedFunction, code: types.CodeType, callers: list[SavedFunction],
                 draft: Draft) -> None:
        self._old = old
        self._draft = draft
        self._where = f" of {code.co_name}()"
        self._line_where = in_file(self._where, code.co_filename)
        self._was = definitions.from_text(old["function"].__code__, old["text"])
        self._definition = definitions.find(code)

        body = self._definition.body
        point = relocate(self._was.body, old["point"], body, self._line_where)
        self._live = frame_reader.live_at(body, point)
        self._values = values_of(old)
        self._compare_signatures(callers)

        lost = self._find_lost()
        bound = dict.fromkeys(lost, ABSENT) | self._values
        edit = FrameEdit(self._was.body, old["point"], body, point, self._where, self._line_where, bound)
        statements = edit.select(draft, old["function"].__globals__)
        self._values |= edit.inherited
        edit.report_call(draft, len(callers) + 1)
        for definition in edit.definitions():
            if definition.new not in statements and self._is_rebuilt(definition.new):
                statements.append(definition.new)
        self.preamble = tuple(map(number_of, sorted(statements, key=lambda node: node.lineno)))

        assigned = {name for statement in statements for name in edits.bindings(statement)}
        self._require_variables(lost - assigned)
        cells = self._cells(callers)
        draft.superseded.update(id(cells[name]) for name in assigned & cells.keys())
        self.saved = self._build_frame(code, point, cells, assigned)
        frame = scopes.from_function(self.saved)
        draft.overwritten += overwritten.lines(edit, frame)
        collected.report(edit, frame, draft)
        self.new_lines = edit.new_lines
        draft.last_steps += [NewLine(statement, self._line_where, frame).run for statement in self.new_lines]

    def _build_frame(self, code: types.CodeType, point: Point, cells: dict[str, types.CellType],
                     assigned: set[str]) -> SavedFunction:
        """Returns the new frame. It leaves out the variables that are `assigned` by the preamble."""
        kept = set(self._definition.variables) - cells.keys() - assigned
        variables = {name: value for name, value in self._values.items() if name in kept}
        if "__class__" in cells and code.co_argcount:  # super() needs the method's first argument
            receiver = code.co_varnames[0]
            if receiver in cells:
                variables[RECEIVER] = self._values[receiver]
        closure = tuple(cells[name] for name in code.co_freevars)
        function = types.FunctionType(code, self._old["function"].__globals__, None, None, closure)
        return {"function": function, "text": self._definition.text, "point": point,
                "cells": cells, "variables": variables, "stack": self._old["stack"]}

    def _find_lost(self) -> set[str]:
        """Returns the variables that had a value, which the savepoint has left out."""
        if "dropped" in self._old:
            return set(self._old["dropped"]) - self._values.keys()
        live = frame_reader.live_at(self._was.body, self._old["point"])
        return set(self._was.variables) - live - self._values.keys()

    def _quote_definition(self) -> str:
        return in_file(edits.quote(self._definition.node), self._definition.code.co_filename)

    def _compare_signatures(self, callers: list[SavedFunction]) -> None:
        """Reports an edited signature to the draft, and gives each new parameter its default.

        The running call has its other arguments already. Raises NotResumable if it needs a new parameter that
        has no default.
        """
        node = self._definition.node
        old_node = self._was.node
        if ast.dump(node.args) == ast.dump(old_node.args):
            return
        text = self._quote_definition()
        self._draft.edits_that_ran.append(text)
        defaults = functions.default_expressions(node)
        old_defaults = functions.default_expressions(old_node)
        old_names = {part.arg for part in ast.walk(old_node.args) if isinstance(part, ast.arg)}
        for name in (part.arg for part in ast.iter_child_nodes(node.args) if isinstance(part, ast.arg)):
            if name in old_names:
                if name not in defaults or name not in old_defaults:
                    continue
                if ast.dump(defaults[name]) != ast.dump(old_defaults[name]):
                    self._draft.late[f"the default of {name}{self._where}"] = self._draft.depth
            elif name in self._values:
                continue  # a local variable has become a parameter, and keeps its value
            elif name in defaults:
                self._values[name] = self._evaluate_default(name, defaults[name], callers)
            elif name in self._live:
                raise NotResumable(message("new-parameter", function=text, name=name))

    def _evaluate_default(self, name: str, expression: ast.expr, callers: list[SavedFunction]) -> object:
        function = self._old["function"]
        revision = self._draft.revision_of(function.__globals__, function.__code__)
        assert revision is not None
        running = [running_call(caller) for caller in callers]
        try:
            return functions.evaluate_default(name, expression, self._definition.code, revision, running)
        except default_scope.Gone as gone:
            raise NotResumable(message("definition-not-corrected",
                                       definition=self._quote_definition(), why=gone)) from None

    def _is_rebuilt(self, node: edits.Definition) -> bool:
        """Returns whether an inner `def` must run again: it reads other variables, or its function is lost."""
        if _closures(self._was.code, node.name) != _closures(self._definition.code, node.name):
            return True
        return node.name in self._find_lost() & self._live

    def _require_variables(self, lost: set[str]) -> None:
        """Raises NotResumable if the corrected code needs one of the `lost` variables."""
        missing = lost & self._live & set(self._definition.variables)
        if not missing:
            return
        name = min(missing)
        names = [node for node in ast.walk(self._definition.node) if isinstance(node, ast.Name)]
        uses = [node.lineno for node in names if node.id == name and not isinstance(node.ctx, ast.Store)]
        raise NotResumable(message("local-not-saved", line=max(uses, default=self._definition.node.lineno),
                                   where=self._line_where, name=name))

    def _cells(self, callers: list[SavedFunction]) -> dict[str, types.CellType]:
        """Returns the new frame's cells. Existing cells are kept, because closures share them.

        A new free variable takes its cell from the innermost caller that defines this function. Raises
        NotResumable if there is none.
        """
        code = self._definition.code
        old = self._old["cells"]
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
                raise NotResumable(message("outer-variable-not-saved", function=code.co_name,
                                           line=in_file(code.co_firstlineno, code.co_filename), name=name))
            cells[name] = old[name] if name in old else owners[-1][name]
        return cells


def _closures(outer: types.CodeType, name: str) -> list[tuple[str, ...]]:
    """Returns the free variables of each function called `name` that `outer` defines."""
    return [inner.co_freevars for inner in outer.co_consts
            if isinstance(inner, types.CodeType) and inner.co_name == name]


def _defines(outer: types.CodeType, inner: types.CodeType) -> bool:
    """Returns whether `inner` is nested in `outer`, at any depth."""
    return any(code is inner or _defines(code, inner) for code in outer.co_consts
               if isinstance(code, types.CodeType))
