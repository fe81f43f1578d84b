"""Corrects top-level code: a cell, the body of a magic, a script or a module.

A Unit is one version of such code, and a Correction decides which statements of the new version must run. If
only the body of `def step()` was edited, none does, because the existing function takes the new code in place
(functions.py). If its decorator or signature was edited, the `def` runs again.

Statements run through the Draft, which undoes their assignments until the whole correction is accepted.
"""

from __future__ import annotations

import ast
import functools
import types
from dataclasses import dataclass
from typing import Any

from reitos.analysis import parsing
from reitos.analysis.own_warnings import ignoring_warnings
from reitos.autosave.continuing.comparing import scopes
from reitos.autosave.continuing.corrections import (
    collected,
    compiled,
    default_scope,
    edits,
    frames,
    functions,
    overwritten,
    redefinitions,
)
from reitos.autosave.continuing.corrections.draft import ABSENT, Draft
from reitos.autosave.continuing.corrections.new_variables import NewLine
from reitos.autosave.continuing.corrections.passed_lines import FrameEdit
from reitos.autosave.continuing.corrections.redefinitions import Redefinitions
from reitos.autosave.continuing.corrections.revision import Ambiguous, Revision, Source
from reitos.state.frames import NotResumable
from reitos.state.frames.syntax import Body, Point
from reitos.wording.messages import in_file, message


@dataclass
class Unit:
    """One version of the code."""

    tree: ast.Module
    code: types.CodeType

    @classmethod
    def parse(cls, text: str | bytes, file: str, where: str, flags: int = 0, transform: Any = None) -> Unit:
        """Parses and compiles text, or raises NotResumable. transform(tree) may replace the syntax tree."""
        try:
            with ignoring_warnings():
                tree = parsing.parse(text, file)
                if transform:
                    tree = transform(tree)
                return cls(tree, compile(tree, file, "exec", flags, dont_inherit=True))
        except SyntaxError as error:
            raise NotResumable(message("correction-syntax-error", line=error.lineno, where=where,
                                       why=error.msg)) from error
        except (ValueError, RecursionError) as error:
            raise NotResumable(message("correction-does-not-compile", where=where, why=error)) from error

    @property
    def source(self) -> Source:
        return Source(self.code, self.tree)


def _is_derived_from(statement: ast.stmt, variables: set[str]) -> bool:
    """Returns whether the statement is an assignment that mentions one of the variables."""
    if not isinstance(statement, (ast.Assign, ast.AnnAssign, ast.AugAssign)):
        return False
    return not variables.isdisjoint(edits.variables_in([statement]))


class Correction:
    """Adds to `draft` the change from `old` to `new`, whose globals are `namespace`.

    `where` completes "line 3" in messages, as " of train.py" does.
    """

    def __init__(self, old: Unit, new: Unit, namespace: dict[str, Any], where: str, draft: Draft) -> None:
        self._old = old
        self._new = new
        self._namespace = namespace
        self._where = where
        self._line_where = where or in_file("", new.code.co_filename)  # a script has a file, a cell has none
        self._draft = draft
        self._revision = Revision(namespace, old.source, new.source)
        draft.revisions.append(self._revision)

    def _takes_code(self, function: types.FunctionType) -> bool:
        """Returns whether the function can take its new code in place, which needs the same closure."""
        code = function.__code__
        if not self._revision.covers(code):
            return False
        try:
            new = self._revision.successor(code)
        except Ambiguous:
            return False
        return new is not None and new.co_freevars == code.co_freevars

    def _must_run(self, old: ast.AST | None, new: edits.Definition) -> bool:
        """Returns whether a `def` or `class` statement must run again. `old` is None if it is new.

        Otherwise its functions take their new code in place, and its decorators do not run again.
        """
        if old is None or edits.outline(old) != edits.outline(new):
            return True
        if ast.dump(old) == ast.dump(new):
            return False
        value = self._namespace.get(new.name)
        if compiled.is_compiled(value):
            return True
        return not all(map(self._takes_code, redefinitions.functions_in(value, new.name, self._namespace)))

    def _run(self, statement: ast.stmt, old_statement: ast.AST | None, is_later: bool = False) -> None:
        """Runs a statement. If it redefines a function or class, prepares to update the existing object.

        `is_later` says that the variables which the definition reads may have changed too.
        """
        name = statement.name if isinstance(statement, edits.Definition) else ""
        old = self._namespace.get(name, ABSENT)
        self._draft.run(statement, self._namespace, self._new.code, self._line_where)
        if old is not ABSENT:
            adopter = Redefinitions(self._draft, self._namespace, is_later)
            adopter.adopt(name, old, self._namespace[name], old_statement, statement)

    def _refresh(self, new: edits.Definition, old: ast.AST | None) -> None:
        """Lets the new and edited defaults of a definition read the settings that the plan has written."""
        value = self._namespace.get(new.name)
        attributes = dict(vars(value)) if isinstance(value, type) else {}
        for function in redefinitions.functions_in(value, new.name, self._namespace):
            if node := self._revision.new.node_of(function.__code__):
                functions.refresh_defaults(function, node, default_scope.edited_defaults(new, old), attributes)

    def continue_at(self, point: Point, stack: list[Any], label: str, repeats_call: bool) -> Point:
        """Corrects running code that was saved at `point` with `stack`, and returns where it continues.

        `label` names the code in the notice. `repeats_call` says that the point is the call of a magic, whose
        body is corrected separately.
        """
        old = Body(self._old.tree.body)
        new = Body(self._new.tree.body)
        new_point = frames.relocate(old, point, new, self._line_where)
        edit = FrameEdit(old, point, new, new_point, self._where, self._line_where, self._namespace,
                         repeats_call)
        selected = edit.select(self._draft, self._namespace)
        frame = scopes.Frame(scopes.TOP_LEVEL, self._namespace, self._namespace, stack=stack)
        self._draft.overwritten += overwritten.lines(edit, frame)
        collected.report(edit, frame, self._draft)
        self._draft.last_steps += [NewLine(each, self._line_where, frame).run for each in edit.new_lines]
        for statement in filter(edit.is_constant, edit.new_lines):  # an edited definition may read it
            selected.append(statement)
            for name in set(edits.bindings(statement)) - edit.inherited.keys():
                self._draft.provisional.add((id(self._namespace), name))
        if selected or edit.changes_the_rest():
            self._draft.changed.append(label)
        if not repeats_call:
            edit.report_call(self._draft, 0)
        to_run: dict[ast.stmt, ast.AST | None] = dict.fromkeys(selected)  # each with its old statement
        for definition in edit.definitions():
            if self._must_run(definition.old, definition.new):
                to_run[definition.new] = definition.old
        for statement in sorted(to_run, key=lambda node: node.lineno):
            default_scope.require_same_globals(statement, to_run[statement], self._new.tree)
            self._run(statement, to_run[statement])
            if isinstance(statement, edits.Definition):
                self._draft.last_steps.append(functools.partial(self._refresh, statement, to_run[statement]))
        for name, value in edit.inherited.items():
            self._draft.bind(self._namespace, name, value)
        return new_point

    def reload_code(self) -> None:
        """Corrects only the imports and definitions of code that has finished."""
        definitions = {node.name: node for node in self._old.tree.body if isinstance(node, edits.Definition)}
        known = set(map(ast.dump, self._old.tree.body))
        for statement in self._new.tree.body:
            if isinstance(statement, edits.Definition):
                if self._must_run(definitions.get(statement.name), statement):
                    self._run(statement, definitions.get(statement.name))
            elif isinstance(statement, (ast.Import, ast.ImportFrom)) and ast.dump(statement) not in known:
                self._run(statement, None)

    def reload(self) -> None:
        """Corrects code that has finished, such as a module.

        As in a new import, edited statements run, and so do assignments that read their variables. Other
        variables keep their state.
        """
        known = set(map(edits.outline, self._old.tree.body))
        definitions = {node.name: node for node in self._old.tree.body if isinstance(node, edits.Definition)}
        assigned: set[str] = set()
        for statement in self._new.tree.body:
            if isinstance(statement, edits.Definition):
                old = definitions.get(statement.name)
                if self._must_run(old, statement) or not assigned.isdisjoint(edits.names_evaluated(statement)):
                    self._run(statement, old, is_later=True)
                continue
            if _is_derived_from(statement, assigned) or edits.outline(statement) not in known:
                self._run(statement, None)
                assigned.update(edits.bindings(statement))
