"""Corrects top-level code: a cell, the body of a magic, a script or a module."""

from __future__ import annotations

import ast
import contextlib
import types
import warnings
from dataclasses import dataclass
from typing import Any

from reitos.autosave.corrections import compiled, edits, frames, redefinitions
from reitos.autosave.corrections.passed_lines import FrameEdit
from reitos.autosave.corrections.plan import ABSENT, Plan
from reitos.autosave.corrections.redefinitions import Redefinitions
from reitos.autosave.corrections.revision import Ambiguous, Revision, Source
from reitos.state.frames import NotResumable
from reitos.state.frames.syntax import Body, Point


@dataclass
class Unit:
    """One version of the code."""

    tree: ast.Module
    code: types.CodeType

    @classmethod
    def parse(cls, text: str | bytes, file: str, where: str, flags: int = 0, transform: Any = None) -> Unit:
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore")
                tree = ast.parse(text, file)
                if transform:
                    tree = transform(tree)
                return cls(tree, compile(tree, file, "exec", flags, dont_inherit=True))
        except SyntaxError as error:
            raise NotResumable(f"line {error.lineno}{where} has a syntax error: {error.msg}") from error
        except (ValueError, RecursionError) as error:
            raise NotResumable(f"the code{where} does not compile: {error}") from error

    @property
    def source(self) -> Source:
        return Source(self.code, self.tree)


class Correction:
    """From `old` to `new`, whose globals are `namespace`. `where` completes "line 3"."""

    def __init__(self, old: Unit, new: Unit, namespace: dict[str, Any], where: str, plan: Plan) -> None:
        self._old, self._new, self._namespace, self._where, self._plan = old, new, namespace, where, plan
        self._revision = Revision(namespace, old.source, new.source)
        plan.revisions.append(self._revision)

    def _takes_code(self, function: types.FunctionType) -> bool:
        code = function.__code__
        with contextlib.suppress(Ambiguous):
            new = self._revision.covers(code) and self._revision.successor(code)
            return bool(new) and getattr(new, "co_freevars", None) == code.co_freevars
        return False

    def _must_run(self, old: ast.AST | None, new: edits.Definition) -> bool:
        """Otherwise its functions take their new code in place, and its decorators do not run again."""
        if old is None or edits.outline(old) != edits.outline(new):
            return True
        if ast.dump(old) == ast.dump(new):
            return False
        value = self._namespace.get(new.name)
        if compiled.is_compiled(value):
            return True
        return not all(map(self._takes_code, redefinitions.functions_in(value, new.name, self._namespace)))

    def _run(self, statement: ast.stmt, old_statement: ast.AST | None, is_later: bool = False) -> None:
        name = statement.name if isinstance(statement, edits.Definition) else ""
        old = self._namespace.get(name, ABSENT)
        self._plan.run(statement, self._namespace, self._new.code, self._where)
        if old is not ABSENT:
            adopter = Redefinitions(self._plan, self._namespace, is_later)
            adopter.adopt(name, old, self._namespace[name], old_statement, statement)

    def continue_at(self, point: Point, label: str, repeats_call: bool,
                    is_called_again: bool) -> tuple[Point, bool]:
        """For code that is running. Returns its new point, and whether that is in a loop."""
        old, new = Body(self._old.tree.body), Body(self._new.tree.body)
        new_point = frames.relocate(old, point, new, self._where)
        edit = FrameEdit(old, point, new, new_point, self._where, repeats_call)
        selected = edit.select(self._plan, self._namespace.__contains__, is_called_again)
        if selected or edit.changes_the_rest():
            self._plan.changed.append(label)
        if not repeats_call:
            edit.report_call(self._plan, 0)
        earlier: dict[ast.stmt, ast.AST | None] = dict.fromkeys(selected)
        earlier.update((node, was) for was, node in edit.definitions() if self._must_run(was, node))
        for statement in sorted(earlier, key=lambda node: node.lineno):
            self._run(statement, earlier[statement])
        return new_point, edit.new.is_in_loop

    def reload(self) -> None:
        """For a module. As a new import would, edited statements run, and so do assignments that read their
        variables. Other variables keep their state."""
        known = set(map(edits.outline, self._old.tree.body))
        definitions = {node.name: node for node in self._old.tree.body if isinstance(node, edits.Definition)}
        assigned: set[str] = set()
        for statement in self._new.tree.body:
            if isinstance(statement, edits.Definition):
                old = definitions.get(statement.name)
                if self._must_run(old, statement) or not assigned.isdisjoint(edits.names_evaluated(statement)):
                    self._run(statement, old, is_later=True)
                continue
            is_derived = isinstance(statement, (ast.Assign, ast.AnnAssign, ast.AugAssign)) and (
                not assigned.isdisjoint(edits.names_in([statement])))
            if is_derived or edits.outline(statement) not in known:
                self._run(statement, None)
                assigned.update(edits.bindings(statement))
