"""Runs the control and the edited form of a notebook's set-up, and adds what differs to the plan.

Each cell starts with the states that the random generators first had. If only the edited form fails, the change
is refused. If the control fails too, the plan says so and asks. The objects that the user has already made
again are then compared with those from before the unfinished cell.
"""

from __future__ import annotations

import ast
import dataclasses
from collections.abc import Iterator
from typing import Any

from reitos import random_generators
from reitos.autosave.continuing.corrections.corrections import Corrections
from reitos.autosave.continuing.merge.later_changes import LaterChanges
from reitos.autosave.continuing.merge.observations import Observer
from reitos.autosave.continuing.merge.statements import Statement
from reitos.autosave.continuing.merge.stored import Stored
from reitos.autosave.continuing.setup import notebook_history, option_statements
from reitos.autosave.continuing.setup.notebook_amendments import Amendments, SetUpCell, build, statements_of
from reitos.autosave.continuing.setup.notebook_cells import CellChooser, Evidence, Selection, is_earlier_run
from reitos.autosave.continuing.setup.notebook_entry import Entry
from reitos.autosave.continuing.setup.program import Cell, CellProgram, SetUpFailed
from reitos.autosave.files.inputs.changed import ChangedInputs
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.records import history
from reitos.autosave.records.savepoint import SavedCell
from reitos.autosave.saving.timeline.execution import key_of
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.state.common.restored import abridged
from reitos.state.common.user_code import own_modules
from reitos.state.restoring.checkout import Checkout
from reitos.wording.messages import message


def _imports_own_module(node: ast.AST) -> bool:
    if not isinstance(node, (ast.Import, ast.ImportFrom)):
        return False
    module = getattr(node, "module", None) or node.names[0].name
    return module.partition(".")[0] in {name.partition(".")[0] for name in own_modules}


class NotebookSetUp:
    """The set-up of a loaded savepoint. Call select() before the merge, and draft() after the corrections."""

    def __init__(self, checkout: Checkout, autosave: Autosave, later: LaterChanges, running: SavedCell,
                 inputs: ChangedInputs, files: WrittenFiles) -> None:
        self._checkout = checkout
        self._host = checkout.host
        self._present_version = later.head
        self._written = running.written
        self._inputs = inputs
        self._files = files
        line = history.line_up_to(checkout.saver.ask, later.savepoint["parent"])
        if running.amendments:
            self.accepted = Amendments(**running.amendments)
            line = notebook_history.line_before(checkout.saver.ask, self.accepted.start, line)
        else:
            line = history.before_run(line, key_of(autosave.name))
            self.accepted = Amendments(line[-1]["version"] if line else 0)
        self._with_state = {each["version"]: each for each in line if not each.get("coalesced")}
        self._start = next(reversed(self._with_state), 0)
        self.code = later.loop_code(running.position)
        self.originals = notebook_history.Originals(notebook_history.executed(line), self._host)
        self.entry = Entry(autosave.source, running.position, self._host)
        self.control = build(self.originals, self.entry, self.accepted)

        # Set by select().
        self._amendments: Amendments
        self._trainings: set[int]
        self._forced: set[str]
        self._readers: set[str]  # the statements whose inputs outside the kernel have changed
        self.selection: Selection

    def _chooser(self, amendments: Amendments, entry: Entry) -> CellChooser:
        return CellChooser(build(self.originals, entry, amendments), entry,
                           self._with_state.get(self._start, {}),
                           self.code, self._host.namespace, self._trainings)

    def _find_reading_cells(self) -> list[SetUpCell] | None:
        """Returns the cells that were seen to read the changed files, or None if any cell may have read one."""
        if self._inputs.environment or self._inputs.folders:
            return None
        found = []
        for path in self._inputs.files:
            cells = [cell for cell in self.control if path in cell.version.get("files", {}).get("inputs", {})]
            if not cells:
                return None
            found += cells
        return found

    def select(self, amendments: Amendments, evidence: Evidence, observer: Observer) -> None:
        """Finds what the amendments and the changed inputs may reach."""
        self._amendments = amendments
        self._forced = evidence.forced
        self._trainings = {index for index, cell in enumerate(self.control)
                           if is_earlier_run(cell, self.entry, observer)}
        cells = self._find_reading_cells()
        self._readers = {each.text for each in statements_of(self.control if cells is None else cells)
                         if each.reads and not each.is_code}
        evidence = dataclasses.replace(evidence, forced=evidence.forced | self._readers)
        self.selection = self._chooser(amendments, self.entry).select(self.control, evidence)

    def find_options(self, unrun: list[Statement]) -> Iterator[option_statements.OptionStatement]:
        """Yields the statements that may have given a library an old value, also through a function."""
        namespace = self._host.namespace
        definitions = [each for each in statements_of(self.control) if isinstance(each.node, ast.FunctionDef)]
        for statement in self.selection.dependents:
            for found in option_statements.find([statement.node], namespace):
                yield dataclasses.replace(found, is_edited=statement in unrun)
            called = [each.node for each in definitions if each.binds & statement.names]
            for found in option_statements.find(called, namespace):
                yield dataclasses.replace(found, reads=found.reads | statement.reads)

    def draft(self, plan: ChangePlan, corrections: Corrections, stored: Stored, made_again: set[str]) -> bool:
        """Runs the set-up if anything depends on the changes. Returns whether the plan has their effects."""
        if self._inputs and plan.has_programs and not self.entry.has_loop:
            return False  # the programs make their own plans
        has_dependents = bool(self.selection.dependents or self.selection.skipped or self._inputs)
        if not has_dependents and not (corrections.needs_setup and self.entry.has_loop):
            return True
        try:
            self._compare(plan, corrections, stored)
        except SetUpFailed as failure:
            verdict = Verdict.CONFIRM
            names = made_again & self.selection.recomputed
            if not has_dependents:
                note = message("set-up-unchecked", why=failure.why)
            elif failure.is_caused_by_edit:
                verdict = Verdict.REFUSED
                note = message("set-up-failed", why=failure.why)
            elif before := stored.values(self._start, names):
                after = stored.values(self._present_version, set(before))
                self._compare_values(before, after, plan, corrections)
                note = message("rebuilt-objects-used", why=failure.why, names=abridged(sorted(before)))
                plan.add(Change(Kind.SETTING, "the set-up", verdict, note=note))
                return True
            else:
                note = message("cells-not-replayed", why=failure.why)
            notice = message("set-up-not-updated", why=failure.why) if has_dependents else ""
            plan.add(Change(Kind.SETTING, "the set-up", verdict, note=note, notice=notice))
            return not has_dependents
        return True

    def _compare(self, plan: ChangePlan, code: Corrections, stored: Stored) -> None:
        """Runs both forms of the set-up. Raises SetUpFailed."""
        from reitos.autosave.continuing.setup.rerun import SetUp  # most plans need none of its imports
        if not self.entry.has_loop:
            raise SetUpFailed(message("set-up-without-loop"))
        if code.saved_modules:  # one of the user's modules may import another, so all of them count
            self._readers.update(each.text for each in statements_of(self.control)
                                 if _imports_own_module(each.node))
        self._amendments.reread = sorted(self._readers.union(self.accepted.reread))
        entry = Entry(code.source, code.position, self._host)
        edited = self._chooser(self._amendments, entry)
        selection = edited.select(self.control, Evidence(self._forced | self._readers))
        self.selection.recomputed |= selection.recomputed
        # The stored version also lacks the amendments that were accepted earlier.
        first = build(self.originals, self.entry, Amendments(self.accepted.start))
        control = self._chooser(self.accepted, self.entry)
        of_control = control.select(first, Evidence(set(self.accepted.reread))).cells
        of_edited = of_control | selection.cells
        lacks_old_file = None in [*self._inputs.files.values(), *code.saved_modules.values()]
        if not lacks_old_file or self._find_reading_cells() is None:  # otherwise the stored version serves
            of_control = of_edited

        unamended = code.saved_source, code.saved_position, code.source, code.position
        try:
            code.saved_source, code.saved_position = self.entry.with_statements(self.control[-1].statements)
            code.source, code.position = entry.with_statements(edited.cells[-1].statements)
            SetUp(self._checkout, code, self._inputs, plan, self._written, self._files).compare(
                self._program(self.control, of_control, code.saved_source, edited, stored),
                self._program(edited.cells, of_edited, code.source, edited, stored))
        finally:
            code.saved_source, code.saved_position, code.source, code.position = unamended
        for index in sorted(selection.skipped):
            plan.add(Change(Kind.SETTING, f"cell [{self.control[index].version['execution_count']}]",
                            Verdict.CONFIRM, note=message("training-not-repeated")))

    def _generators_at(self, version: int, stored: Stored) -> dict[str, Any]:
        """Returns the states of the random generators in a version, or none if it has no state."""
        state = stored.process(version) if version in self._with_state else {}
        return {module: state[generator.image_key] for module, generator in random_generators.GENERATORS.items()
                if state.get(generator.image_key) is not None}

    def _program(self, cells: list[SetUpCell], chosen: set[int], own_source: str, chooser: CellChooser,
                 stored: Stored) -> CellProgram:
        """Returns the chosen cells of either form of the set-up."""
        found = []
        for index in sorted(chosen)[:-1]:
            version = cells[index].version
            may_fail = version["status"] != "ok" or not chooser.leads_to_loop(index)
            found.append(Cell(cells[index].source, self._generators_at(version["parent"], stored), may_fail))
        last = max([self._start, *(each["version"] for each in self.originals.cells)])
        found.append(Cell(own_source, self._generators_at(last, stored)))
        return CellProgram(self._start or None, found)

    def _compare_values(self, before: dict[str, Any], after: dict[str, Any], plan: ChangePlan,
                        code: Corrections) -> None:
        """Adds to the plan what differs between two builds of the same variables."""
        from reitos.autosave.continuing.comparing import differences, outline, scopes
        from reitos.autosave.continuing.settings import transplant
        found = differences.find(outline.record(scopes.from_frames(before)), scopes.from_frames(after))
        saved = scopes.from_position(self._host.namespace, code.position, code.source, self._host)
        transplant.draft(found, saved, plan)
