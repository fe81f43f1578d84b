"""Chooses the cells of a notebook's set-up that must run again after an amendment.

This is where source text has its say, and it errs towards running a cell: whoever mentions a function or an
object may read all that its code reads. What really differs is then found by running the cells. A cell too many
costs time. Code that searches the namespace, as through globals(), may read every earlier variable.

The scratch process starts from the last stored version before the unfinished cell, so most variables are there
already. An earlier training never runs again, and its results stay as stored.
"""

from __future__ import annotations

import ast
import difflib
import inspect
import itertools
from dataclasses import dataclass, field, replace
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.merge.loop_code import LoopCode
from reitos.autosave.continuing.merge.observations import Observer
from reitos.autosave.continuing.merge.statements import Path, Statement, overlap, variables_in
from reitos.autosave.continuing.setup import option_statements
from reitos.autosave.continuing.setup.notebook_amendments import SetUpCell, statements_of
from reitos.autosave.continuing.setup.notebook_entry import Entry
from reitos.autosave.continuing.setup.notebook_history import are_similar
from reitos.autosave.records.history import Version
from reitos.state.common.restored import counted
from reitos.state.common.timers import timers
from reitos.state.saving.effects import Walk

NAMESPACE_READERS = {"globals", "locals", "eval", "exec"}


@dataclass
class Evidence:
    """What is known about an amendment besides its text. Statements are given by their texts."""

    forced: set[str]  # their results are unknown, so they must run
    up_to_date: set[str] = field(default_factory=set)  # the user has run them with the new values
    entries: dict[Path, set[Path]] = field(default_factory=dict)  # for a new dict of settings, what differs
    skips_corrections: bool = False  # corrections/ decides about edits to methods and to the loop's functions
    has_programs: bool = False  # the running call hands its functions to processes that make their own plans


@dataclass
class Selection:
    """What an amendment may reach. Cells are given by their indices."""

    relevant: set[str]  # the variables that the running code reads, and those from which they were made
    changed: set[Path] = field(default_factory=set)  # what may differ when the loop starts
    cells: set[int] = field(default_factory=set)  # the cells to run
    skipped: set[int] = field(default_factory=set)  # the cells that it reaches, but that must not run
    dependents: list[Statement] = field(default_factory=list)  # only running these shows their results
    recomputed: set[str] = field(default_factory=set)  # the changed variables that the dependents read or set


def _without_bodies(definition: Statement) -> str:
    """Returns the text of a definition without the bodies of its functions."""
    tree = ast.parse(definition.text)
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef):
            node.body = [ast.Pass()]
    return ast.unparse(tree)


def _is_quick(cell: SetUpCell) -> bool:
    return (cell.version.get("seconds") or 0) < timers.quick_cell_s


def is_earlier_run(cell: SetUpCell, entry: Entry, observer: Observer) -> bool:
    """Returns whether a cell took long, and is like the unfinished one or has changed what that one trains."""
    if _is_quick(cell):
        return False
    if are_similar(cell.source, entry.source):
        return True
    changed = set(cell.version["changed"]).intersection(cell.version.get("reads", ()))
    return any(map(observer.is_trained, changed.difference(cell.version.get("writes", ()))))


class CellChooser:
    """For the `cells` of one set-up, which run on the version `start`. `namespace` has the savepoint."""

    def __init__(self, cells: list[SetUpCell], entry: Entry, start: Version, code: LoopCode,
                 namespace: dict[str, Any], trainings: set[int]) -> None:
        self.cells = cells
        self._entry = entry
        self._start = start
        self._code = code
        self._namespace = namespace
        self._trainings = trainings
        self._outputs = list(map(self._find_outputs, cells))
        self.relevant = code.needs.union(*(variables_in(self.reads(each)) for each in entry.inner))
        for statement in reversed(statements_of(cells)):  # adds the variables from which those were made
            if self.relevant & variables_in(self._targets(statement)):
                self.relevant |= variables_in(self.reads(statement))

    def reads(self, statement: Statement) -> set[Path]:
        """Returns what a statement may read, also through the notebook's functions and methods."""
        walk = Walk(self._namespace)
        if not statement.is_code:
            for name in statement.names:
                walk.value(self._namespace.get(name))
            if walk.any or statement.names & NAMESPACE_READERS:
                earlier = itertools.takewhile(lambda each: each is not statement, statements_of(self.cells))
                walk.names.update(*(each.binds for each in earlier))
        return statement.reads | {(name,) for name in walk.names}

    def _targets(self, statement: Statement) -> set[Path]:
        """Returns what a statement assigns, and the mutable objects that it hands to a call."""
        return statement.stores | {path for path in statement.targets
                                   if not kinds.is_immutable(self._namespace.get(path[0]))}

    def _find_outputs(self, cell: SetUpCell) -> set[str]:
        """Returns the variables that a cell assigns or was seen to change, other than by importing."""
        outputs = set(cell.version.get("changed", ())).intersection(cell.version.get("reads", ()))
        outputs.update(cell.version.get("writes", ()))
        for statement in cell.statements:
            outputs |= variables_in(statement.stores)
            if isinstance(statement.node, (ast.Import, ast.ImportFrom)):
                outputs -= statement.binds
        return set(filter(counted, outputs))

    def _find_inputs(self, cell: SetUpCell) -> set[str]:
        """Returns the variables that a cell uses before it assigns them."""
        inputs: set[str] = set()
        bound: set[str] = set()
        for statement in cell.statements + ([] if cell.version else self._entry.inner):
            if hasattr(statement.node, "body"):
                bound |= statement.binds.difference(cell.version.get("reads", ()))
            inputs |= (variables_in(self.reads(statement)) | statement.names) - bound
            bound |= statement.binds
        return inputs

    def leads_to_loop(self, index: int) -> bool:
        """Returns whether the loop depends on what a cell makes."""
        return not self._outputs[index].isdisjoint(self.relevant - self._code.targets)

    def _is_wanted(self, index: int) -> bool:
        """Returns whether a cell makes something of use, unlike one that plots or takes a sample batch."""
        cell = self.cells[index]
        if not cell.version or cell.has_additions or self.leads_to_loop(index):
            return True
        if any(statement.is_code and statement.binds & self.relevant for statement in cell.statements):
            return True
        if self._outputs[index] & self._code.assigned:
            return False
        for value in map(self._namespace.get, self._outputs[index]):
            if kinds.is_iterator(value) or kinds.is_a(value, "matplotlib.Artist"):
                return False
        return _is_quick(cell) or cell.source != cell.version["cell"]["source"]

    def _has_results(self, index: int) -> bool:
        """Returns whether a cell has written files, or variables that the loop does not replace."""
        if self.cells[index].version.get("effects", {}).get("files"):
            return True
        return bool(self._outputs[index] - self._code.assigned)

    def select(self, earlier: list[SetUpCell], evidence: Evidence) -> Selection:
        """Returns what must run for the differences from the `earlier` form of the same cells."""
        selection = Selection(self.relevant)
        affected = set()
        for index, (old, new) in enumerate(zip(earlier, self.cells, strict=True)):
            if evidence.skips_corrections:
                new = replace(new, statements=[self._uncorrected(each, old) for each in new.statements])
            if self._is_wanted(index) and self._follow_cell(old, new, evidence, selection):
                affected.add(index)
                named = {name for each in old.statements + new.statements for name in each.binds}
                by_functions = set(new.version.get("writes", ())) - named
                if any(each in selection.dependents for each in new.statements):
                    selection.changed.update((name,) for name in by_functions)
                    selection.recomputed |= by_functions
            elif self._has_results(index) and not _is_quick(new):
                if any(overlap(self.reads(each), selection.changed) for each in new.statements):
                    selection.skipped.add(index)
        for statement in self._entry.inner:
            if not evidence.has_programs or overlap(statement.reads, selection.changed):
                self._follow(statement, False, Evidence(set()), selection)
        selection.skipped |= affected & self._trainings
        selection.cells = self._with_dependencies(affected)
        return selection

    def _uncorrected(self, statement: Statement, old: SetUpCell) -> Statement:
        """Returns the statement, or its old form if they differ only in code that the loop may call."""
        if isinstance(statement.node, ast.ClassDef) or statement.binds <= self._code.needs:
            for each in old.statements:
                if each.is_code and each.binds == statement.binds:
                    return each if _without_bodies(each) == _without_bodies(statement) else statement
        return statement

    def _follow_cell(self, old: SetUpCell, new: SetUpCell, evidence: Evidence, selection: Selection) -> bool:
        """Adds a cell's statements to the selection. Returns whether the amendment reaches any of them."""
        is_affected = False
        texts = [[each.text for each in cell.statements] for cell in (old, new)]
        matcher = difflib.SequenceMatcher(None, texts[0], texts[1], autojunk=False)
        for operation, old_start, old_end, start, end in matcher.get_opcodes():
            is_edited = operation != "equal"
            stored = {path for each in new.statements[start:end] for path in each.stores}
            for removed in old.statements[old_start:old_end]:
                if is_edited and not removed.is_code and not self._targets(removed) <= stored:
                    is_affected |= self._follow(removed, True, Evidence({removed.text}), selection)
            for statement in new.statements[start:end]:
                is_affected |= self._follow(statement, is_edited, evidence, selection)
        return is_affected

    def _follow(self, statement: Statement, is_edited: bool, evidence: Evidence, selection: Selection) -> bool:
        """Adds a statement to the selection, and returns True, if it is edited or reads what has changed."""
        reads = self.reads(statement)
        seen = {path for path in selection.changed if overlap({path}, reads)}
        if isinstance(statement.node, ast.Assign):
            selection.changed = {path for path in selection.changed if path[0] not in statement.binds}
        targets = self._targets(statement)
        if statement.text in evidence.up_to_date and selection.recomputed.isdisjoint(variables_in(seen)):
            if is_edited or all(inspect.ismodule(self._namespace.get(name)) for name in variables_in(targets)):
                seen = set()  # the merge takes its result, or it has only printed or set an option
        if seen or statement.text in evidence.forced:
            selection.dependents.append(statement)
            selection.recomputed |= variables_in(seen | targets)
            selection.changed |= targets
            return True
        if is_edited:
            for path in targets:
                selection.changed |= evidence.entries.get(path, {path})
        return is_edited

    def _with_dependencies(self, affected: set[int]) -> set[int]:
        """Adds the cells that make what these read, unless that is stored, and those that change it later."""
        own = len(self.cells) - 1
        todo = [own, *affected]
        todo += (index for index in range(own)
                 if self.cells[index].version["version"] > self._start.get("version", 0))
        chosen: set[int] = set()
        while todo:
            index = todo.pop()
            if index in chosen or index in self._trainings:
                continue
            chosen.add(index)
            outdated = set(self._start.get("missing") or ()).union(*self._outputs[index:own])
            for name in self._find_inputs(self.cells[index]) & outdated:
                todo += [each for each in range(index) if name in self._outputs[each]][-1:]
            made = self._outputs[index] & self.relevant
            todo += (each for each in range(index + 1, own) if made & self._outputs[each])
            options = self._options_set_by(index)  # the last cell that sets one decides its value
            if options:
                todo += (each for each in range(own) if options & self._options_set_by(each))
        return chosen

    def _options_set_by(self, index: int) -> set[str]:
        """Returns the library-wide options that a cell sets."""
        nodes = [each.node for each in self.cells[index].statements if not each.is_code]
        return {each.option for each in option_statements.find(nodes, self._namespace)}
