"""Follows a change through the statements of a notebook's set-up, without running them.

A statement is *affected* if it is new or edited, or reads what an affected statement has set. This only decides
whether the set-up must run again, and which of its cells: what really differs is found by running it. A call
of one of the notebook's functions reads what that function reads, and its code, which has the path
(CODE, "name") or (CODE, "Class", "method").
"""

from __future__ import annotations

import ast
import difflib
import inspect
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.merge.loop_code import stored_by
from reitos.autosave.merge.statements import (
    ANY,
    Path,
    Statement,
    called_name,
    overlap,
    read_paths,
    variables_in,
)
from reitos.autosave.setup import option_statements
from reitos.autosave.setup.notebook_entry import Header
from reitos.autosave.setup.notebook_program import SetUpCell

CODE = "()"
CONSTRUCTORS = {"__init__", "__post_init__", "__new__"}
APPLYING_CALLS = {"map", "apply", "applymap", "progress_apply", "filter", "pipe", "sorted", "from_generator"}


def _functions_in(node: ast.AST) -> dict[Path, ast.FunctionDef]:
    """Returns the function that a statement defines, or the methods of its class."""
    if isinstance(node, ast.FunctionDef):
        return {(CODE, node.name): node}
    if isinstance(node, ast.ClassDef):
        return {(CODE, node.name, each.name): each for each in node.body if isinstance(each, ast.FunctionDef)}
    return {}


def _parts_of(node: ast.AST) -> dict[Path, str]:
    """Returns the text of each function and class attribute that a definition has."""
    parts = {path: ast.dump(function) for path, function in _functions_in(node).items()}
    if isinstance(node, ast.ClassDef):
        for each in node.body:
            if not isinstance(each, ast.FunctionDef):
                parts.update(((node.name, name), ast.dump(each)) for name in stored_by([each]))
    return parts


def _globals_read(function: ast.FunctionDef) -> set[Path]:
    own = stored_by(function.body) | {node.arg for node in ast.walk(function) if isinstance(node, ast.arg)}
    return {path for node in function.body for path in read_paths(node) if path[0] not in own}


def _statements(cells: list[SetUpCell]) -> list[Statement]:
    return [statement for cell in cells for statement in cell.statements]


@dataclass
class Effect:
    """Where a change leads. `changed` and `derived` describe the moment at which the loop starts."""

    changed: set[Path] = field(default_factory=set)
    derived: set[Path] = field(default_factory=set)  # those of them that the merge cannot take from a cell
    statements: list[Statement] = field(default_factory=list)  # the affected ones
    cells: set[int] = field(default_factory=set)  # the indices of the cells that have or had one


class Flow:
    """The dependencies of one set-up. `needs` has the variables that the rest of the unfinished cell reads."""

    def __init__(self, cells: list[SetUpCell], namespace: dict[str, Any], needs: set[str]) -> None:
        self.cells = cells
        self._namespace = namespace
        self._needs = needs
        self._functions: dict[Path, ast.FunctionDef] = {}
        for statement in _statements(cells):
            self._functions.update(_functions_in(statement.node))
        self._reads: dict[Statement, set[Path]] = {}

    def _callees(self, call: ast.Call) -> Iterator[Path]:
        name = called_name(call)
        if isinstance(call.func, ast.Attribute):
            yield from (path for path in self._functions if path[2:] == (name,) and name not in CONSTRUCTORS)
        else:
            yield CODE, name
            yield from ((CODE, name, method) for method in CONSTRUCTORS)
        if name in APPLYING_CALLS:
            yield from ((CODE, part.id) for part in ast.walk(call) if isinstance(part, ast.Name))

    def called_by(self, statement: Statement) -> dict[Path, ast.FunctionDef]:
        """Returns the notebook's functions that a statement may call, also indirectly."""
        found: dict[Path, ast.FunctionDef] = {}
        calls = list(statement.calls)
        while calls:
            for path in self._callees(calls.pop()):
                if path in self._functions and path not in found:
                    found[path] = self._functions[path]
                    calls += (node for node in ast.walk(found[path]) if isinstance(node, ast.Call))
        return found

    def nodes_run_by(self, statement: Statement) -> Iterator[ast.AST]:
        """Yields the syntax of a statement and of the functions that it may call. A definition runs none."""
        if statement.is_code:
            return
        for root in statement.node, *self.called_by(statement).values():
            yield from ast.walk(root)

    def options_set_by(self, statement: Statement) -> list[option_statements.OptionStatement]:
        """Returns where a statement, or a function that it may call, sets a library-wide option."""
        if statement.is_code:
            return []
        nodes = [statement.node, *self.called_by(statement).values()]
        return list(option_statements.find(nodes, self._namespace))

    def reads(self, statement: Statement) -> set[Path]:
        """Returns what a statement reads, also through the functions that it calls."""
        if statement not in self._reads:
            called = self.called_by(statement)
            self._reads[statement] = statement.reads.union(called, *map(_globals_read, called.values()))
        return self._reads[statement]

    def targets(self, statement: Statement) -> set[Path]:
        """Returns what a statement sets. A call such as `plt.plot(x)` does not count as changing its module."""
        return {path for path in statement.targets
                if path[-1] != ANY or not inspect.ismodule(self._namespace.get(path[0]))}

    def sees(self, statement: Statement, changed: set[Path]) -> bool:
        """Returns whether a statement reads any of these paths."""
        return any(overlap(read, path) for read in self.reads(statement) for path in changed)

    def has_used(self, header: Header, changed: set[Path]) -> bool:
        """Returns whether a header has taken a value that is now different."""
        if header.is_shared:
            depth = max(map(len, header.statement.reads), default=0)
            changed = {path for path in changed if len(path) <= depth}
        return self.sees(header.statement, changed)

    def sources_of(self, names: set[str]) -> set[str]:
        """Returns these variables, and those from which the set-up has made them."""
        names = set(names)
        for statement in reversed(_statements(self.cells)):
            if names & variables_in(self.targets(statement)):
                names |= variables_in(self.reads(statement))
        return names

    def read_by_callbacks(self, names: set[str]) -> set[str]:
        """Returns the globals of those functions and methods of `names` that the set-up only hands on."""
        called = {path for statement in _statements(self.cells) for path in self.reads(statement)}
        return {name for path, function in self._functions.items() if path[1] in names and path not in called
                for name in variables_in(_globals_read(function))}

    def trace(self, earlier: list[SetUpCell], forced: set[str]) -> Effect:
        """Returns the effect of the differences from the `earlier` form of the same cells.

        The statements whose texts are `forced` count as giving other results than before.
        """
        effect = Effect()
        old_parts = {path: text for each in _statements(earlier) for path, text in _parts_of(each.node).items()}
        for index, (old, new) in enumerate(zip(earlier, self.cells, strict=True)):
            count = len(effect.statements)
            matcher = difflib.SequenceMatcher(None, [each.text for each in old.statements],
                                              [each.text for each in new.statements], autojunk=False)
            for operation, old_start, old_end, start, end in matcher.get_opcodes():
                if operation != "equal":
                    self._follow_removed(old.statements[old_start:old_end], effect)
                for statement in new.statements[start:end]:
                    if statement.is_code and statement.text not in forced:
                        self._follow_definition(statement, operation != "equal", old_parts, effect)
                    else:
                        self._follow(statement, operation != "equal", statement.text in forced, effect)
            if len(effect.statements) > count:
                effect.cells.add(index)
        return effect

    def _follow_removed(self, removed: list[Statement], effect: Effect) -> None:
        for statement in removed:
            if not statement.is_code:
                effect.statements.append(statement)
                effect.changed |= self.targets(statement)
                effect.derived |= self.targets(statement)

    def _follow_definition(self, statement: Statement, is_edited: bool, old_parts: dict[Path, str],
                           effect: Effect) -> None:
        if self.sees(statement, effect.changed):  # in a default argument or a class's attribute
            effect.statements.append(statement)
            effect.changed |= statement.targets
            effect.derived |= statement.targets
        elif is_edited:
            effect.statements.append(statement)
            for path, text in _parts_of(statement.node).items():
                is_correction = path == (CODE, path[1]) and path[1] in self._needs  # the loop calls it itself
                if old_parts.get(path) != text and not is_correction:
                    effect.changed.add(path)

    def _follow(self, statement: Statement, is_edited: bool, is_forced: bool, effect: Effect) -> None:
        is_derived = is_forced or self.sees(statement, effect.derived if is_edited else effect.changed)
        if isinstance(statement.node, (ast.Assign, ast.AnnAssign)):
            replaced = {path for path in effect.changed if path[0] in statement.binds}
            replaced.update(path for path in statement.edits if ANY not in path)
            effect.changed -= replaced
            effect.derived -= replaced
        if is_edited or is_derived:
            effect.statements.append(statement)
            effect.changed |= self.targets(statement)
        if is_derived:
            effect.derived |= self.targets(statement)
