"""Decides how each change that a notebook has had since a savepoint reaches that savepoint.

A variable that later cells have changed takes one of four ways:

    merged      Nothing was made from its old value. The merge takes it, unless the loop changes it too.
    recomputed  The set-up has read it or has made it. The set-up runs again, and the plan has what differs.
    deferred    Only plain fields were observed to change, and the set-up has read them or their object is
                trained. A line of the plan writes them.
    repeated    An unchanged cell has made it again, so the savepoint's value stays.

The last three are *pinned*: the merge leaves them as saved. If a change may miss something that was made from
the old value, its line asks. Without later cells, edits or changed inputs, nothing is examined.
"""

from __future__ import annotations

import ast
import contextlib
import dataclasses
from collections.abc import Iterator
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.autosave.continuing.corrections import unused_code
from reitos.autosave.continuing.corrections.corrections import Corrections
from reitos.autosave.continuing.merge import process, statements
from reitos.autosave.continuing.merge.doubts import Doubts, shown
from reitos.autosave.continuing.merge.later_changes import LaterChanges
from reitos.autosave.continuing.merge.loop_code import parse
from reitos.autosave.continuing.merge.observations import Observation, Observer
from reitos.autosave.continuing.merge.outcome import Kept, Present
from reitos.autosave.continuing.merge.statements import overlap, variables_in
from reitos.autosave.continuing.merge.stored import Stored
from reitos.autosave.continuing.setup import notebook_history, option_statements
from reitos.autosave.continuing.setup.notebook_amendments import Amender, statements_of
from reitos.autosave.continuing.setup.notebook_cells import Evidence
from reitos.autosave.continuing.setup.notebook_rerun import NotebookSetUp
from reitos.autosave.files.inputs.changed import ChangedInputs
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.planning import changed_lines
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.records import history
from reitos.autosave.records.command import Command
from reitos.autosave.records.history import Version
from reitos.autosave.records.savepoint import SavedCell
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.state.common.host import Host
from reitos.state.common.names import cell_sources
from reitos.state.common.reflection import ABSENT
from reitos.state.process import library_state
from reitos.state.restoring.checkout import Checkout
from reitos.wording.messages import message


def _only_definitions(source: str, host: Host) -> str:
    """Returns a cell's imports, functions and classes, on the lines that they had."""
    lines = host.to_python(source).split("\n")
    kept = [""] * len(lines)
    for node in parse(source, host):
        if isinstance(node, (ast.Import, ast.ImportFrom)):  # it may share its line
            kept[node.lineno - 1] += ast.unparse(node) + ";"
        elif isinstance(node, statements.DEFINITIONS):
            start = min([node.lineno, *(each.lineno for each in node.decorator_list)]) - 1
            kept[start:node.end_lineno] = lines[start:node.end_lineno]
    return "\n".join(kept)


def _is_plain_setting(found: Observation, namespace: dict[str, Any]) -> bool:
    """Returns whether a field has another plain value, which can be written without undoing any progress."""
    place = found.path.place_in(namespace)
    if found.is_progress or place is None or not place.is_writable():
        return False
    return kinds.is_plain(found.new)


def _has_plain_value(entry: library_state.Entry) -> bool:
    """Returns whether an entry of library state sets only literals, as an attribute or in a container."""
    _, _, operation, *arguments = entry
    return kinds.is_literal(tuple(arguments[0]) if operation == "update" else arguments[-1])


def _list_reset(plan: ChangePlan, names: set[str]) -> None:
    """Names the loop's variables that a repeated cell has reset, unless a line has them. They stay as saved."""
    names = names.difference(*(change.name.split(", ") for change in plan.changes))
    if names:
        plan.add(Change(Kind.VARIABLE, ", ".join(sorted(names)), Verdict.CERTAIN,
                        note=message("reset-by-repeated-cell"), is_unavoidable=True))


class NotebookChanges:
    """For one attempt to continue. `running` is the loaded savepoint's description of its cell.

    Call merge(), then corrections.resume(), and then draft().
    """

    def __init__(self, checkout: Checkout, later: LaterChanges, autosave: Autosave, request: Command,
                 running: SavedCell, inputs: ChangedInputs, files: WrittenFiles) -> None:
        self._checkout = checkout
        self._host = checkout.host
        self._later = later
        self._autosave = autosave
        self._unrun = request.unrun
        self._running = running
        self._inputs = inputs
        self._files = files
        self._stored = Stored(checkout.saver.ask, checkout.host.namespace)
        self._is_examined = False

        # Set by _examine().
        self._set_up: NotebookSetUp
        self._amender: Amender
        self._deferred: list[Kept] = []
        self._remarks: dict[FieldPath, str] = {}  # the doubt about a change
        self._corrected: list[Change] = []  # for the cells whose definitions were edited without running

    def merge(self, plan: ChangePlan, corrections: Corrections) -> None:
        """Merges the later changes that need no set-up."""
        if any([self._later.has_steps, self._unrun, self._inputs, corrections.earlier_cells]):
            with contextlib.closing(self._stored):
                pinned = self._examine(plan, corrections)
            self._later.merge(self._running.position, pinned)

    def _examine(self, plan: ChangePlan, corrections: Corrections) -> set[str]:
        """Observes the later changes, and amends the set-up with them. Returns the variables to pin."""
        self._is_examined = True
        later = self._later
        code = later.loop_code(self._running.position)
        observer = Observer(self._stored, later.history, later.savepoint["version"], code,
                            later.present or Present(later.head, {}, set(), set(), set()), self._host.namespace)
        self._set_up = set_up = NotebookSetUp(self._checkout, self._autosave, later, self._running,
                                              self._inputs, self._files)
        self._amender = amender = Amender(set_up.accepted, set_up.originals, set_up.control, code)
        for step in later.history.merged_steps():
            for cell in step.executed():
                amender.add_cell(cell, self._is_own(cell))
        amender.observe(observer)
        self._add_unrun(corrections)
        evidence = Evidence(self._find_unmergeable(observer), amender.up_to_date, skips_corrections=True,
                            has_programs=plan.has_programs)
        for name in amender.assigned:
            evidence.entries[name,] = set(map(statements.path_of_field, observer.compare_settings(name)))
        set_up.select(amender.amendments, evidence, observer)
        pinned = self._find_made_again(observer) | self._defer(observer)
        amender.observed.clear()  # it holds present objects, whose GPU memory the savepoint may need
        return pinned

    def _is_own(self, cell: Version) -> bool:
        """Returns whether a version is that of the unfinished cell, run from its start."""
        if not self._autosave.cell_id or cell.get("cell_id") != self._autosave.cell_id:
            return False
        return notebook_history.are_similar(cell["cell"]["source"], self._autosave.source)

    def _add_unrun(self, corrections: Corrections) -> None:
        """Amends the set-up with the edits that have not run, and hands their definitions to `corrections`."""
        originals = self._set_up.originals
        by_count = {cell["execution_count"]: cell for cell in originals.cells}
        edited = []
        for count, earlier, source in corrections.earlier_cells if not self._unrun else ():  # of a batch run
            if count in by_count:
                self._amender.add_unrun(by_count[count], source)
            edited.append((count, earlier, _only_definitions(source, self._host)))
        for number, source in self._unrun.items():
            [cell] = self._checkout.saver.ask("history", version=int(number), limit=1)[0]["versions"]
            original = originals.find(cell["cell"]["source"], cell.get("cell_id", ""))
            if original is None or self._is_own(cell):
                continue
            old = self._amender.source_of(original)
            if nodes := [each.node for each in self._amender.add_unrun(original, source) if each.is_code]:
                edited.append((original["execution_count"], [old], _only_definitions(source, self._host)))
                self._corrected.append(self._describe_unrun(original["execution_count"], nodes, corrections))
        corrections.earlier_cells = edited

    def _describe_unrun(self, count: int, nodes: list[ast.stmt], corrections: Corrections) -> Change:
        """Returns the line for a cell's edited definitions. It asks, unless they cannot affect the loop."""
        sources = [cell["cell"]["source"] for cell in self._set_up.originals.cells]
        sources += [*cell_sources(self._host.namespace), *self._unrun.values()]
        sources += [corrections.saved_source, corrections.source, *self._running.position["needs"]]
        name = f"cell [{count}]"
        if unused_code.are_unused_functions(nodes, sources):
            return Change(Kind.CODE, name, Verdict.CERTAIN, note=message("edited-functions-unused"))
        return Change(Kind.CODE, name, Verdict.CONFIRM, note=message("edited-cell-not-run"))

    def _find_changed_by_run(self) -> set[str]:
        """Returns the variables that the savepoint stores differently than the version before its cell."""
        return set(self._stored.differing(self._later.history.parent, self._autosave.version))

    def _find_unmergeable(self, observer: Observer) -> set[str]:
        """Returns the amended statements whose results the merge cannot take from the kernel.

        They have not run, or have built a trained object again, or may have used data that was drawn again.
        Or an earlier plan has written their variable, which the merge would take for the loop's progress.
        """
        amender = self._amender
        found = {each.text for each in amender.unrun if not each.is_code}
        known = {each.text for each in statements_of(self._set_up.control)}
        for statement in amender.in_copies:
            if statement.text in known:
                continue
            for name in variables_in(statement.targets):
                is_built = statement.reads and not kinds.is_immutable(observer.present.get(name))
                if is_built or observer.is_trained(name) or name in self._find_changed_by_run():
                    found.add(statement.text)
        found.update(each.text for each in amender.added if any(map(observer.is_trained, each.binds)))
        return found

    def _find_made_again(self, observer: Observer) -> set[str]:
        """Returns the variables that are repeated or recomputed."""
        amender = self._amender
        selection = self._set_up.selection

        # A repeated cell concerns the loop if it has made a variable that the loop depends on. An import
        # does not count, since it makes nothing anew. All variables of such a cell stay as saved, so that
        # they still fit each other.
        of_loop = {cell["version"] for name, cell in amender.repeated.items()
                   if name in selection.relevant
                   and not kinds.is_a(observer.saved.get(name), "builtins.module")}
        pinned = {name for name, cell in amender.repeated.items() if cell["version"] in of_loop}

        # A variable that an amendment may change is no mere repetition, so the merge takes it.
        pinned -= variables_in(selection.changed)

        # But if the set-up runs again to compute it, the plan has the difference. The merge must then leave
        # out the value that a repeated cell or an added statement has assigned.
        assigned = set(amender.repeated).union(*(each.binds for each in amender.added))
        pinned |= selection.recomputed & assigned

        # Functions and classes hold no progress, so their present definitions are always merged.
        pinned.difference_update(*(each.binds for each in amender.in_copies + amender.added if each.is_code))
        return {name for name in pinned if not kinds.is_code(observer.present.get(name))}

    def _defer(self, observer: Observer) -> set[str]:
        """Notes the fields that lines of the plan will write. Returns their variables."""
        amender = self._amender
        opened = [step.touched() for step in self._later.history.merged_steps() if step.is_on_savepoint]
        for name in sorted((amender.observed.keys() & observer.saved.keys()).difference(*opened)):
            found = amender.observed[name]
            if not found or not all(_is_plain_setting(each, observer.saved) for each in found):
                continue
            if observer.is_trained(name) and not kinds.is_settings(observer.saved[name]):
                note = message("trained-object-changed", count=amender.modified[name]["execution_count"])
                self._remarks.update((each.path, note) for each in found)
            elif name not in self._set_up.selection.recomputed or self._later.runs_cells:
                continue  # cells that run on the savepoint must see the new value
            self._deferred += (Kept(each.path, each.saved, each.new) for each in found)
        return {change.path.variable for change in self._deferred}

    def draft(self, plan: ChangePlan, corrections: Corrections) -> dict[str, Any] | None:
        """Adds the changes and their effects to the plan. Returns the amendments for later savepoints."""
        if reassigned := self._later.history.reassigned:
            _list_reset(plan, reassigned & self._find_changed_by_run())
        if not self._is_examined and not corrections.needs_setup:
            return self._running.amendments
        with contextlib.closing(self._stored):
            if not self._is_examined:
                self._examine(plan, corrections)
            outcome = self._later.outcome
            self._forget_conflicts({change.path.variable for change in self._deferred})
            made_again = outcome.diverged | outcome.reinitialized
            reset = {path.variable for path in outcome.conflicts} & self._amender.repeated.keys()
            is_followed = self._set_up.draft(plan, corrections, self._stored, made_again)
            for change in self._corrected:
                plan.add(change)
            if is_followed:
                self._draft_made_again(plan)
            self._draft_merged(plan, corrections)
        plan.changes += option_statements.lines(self._set_up.find_options(self._amender.unrun), plan.changes)
        _list_reset(plan, reset)
        for cell in self._set_up.originals.cells:
            old = self._set_up.accepted.sources.get(cell["version"], cell["cell"]["source"])
            changed_lines.add(plan, f"cell [{cell['execution_count']}]", old, self._amender.source_of(cell))
        return dataclasses.asdict(self._amender.amendments if is_followed else self._set_up.accepted)

    def _forget_conflicts(self, names: set[str]) -> None:
        """Keeps the notices from saying that these variables stay as saved, because lines deal with them."""
        outcome = self._later.outcome
        outcome.conflicts[:] = [path for path in outcome.conflicts if path.variable not in names]
        outcome.diverged -= names

    def _draft_made_again(self, plan: ChangePlan) -> None:
        """Adds the lines for the objects that later cells have made again, and that stay the savepoint's."""
        outcome = self._later.outcome
        amender = self._amender
        selection = self._set_up.selection
        diverged = outcome.diverged - selection.recomputed
        cells = [amender.repeated[name] for name in diverged & selection.relevant]
        if cells and not any(map(history.has_used_generator, cells)):  # so they may have read other data
            plan.add(Change(Kind.VARIABLE, ", ".join(sorted(diverged)), Verdict.CONFIRM,
                            note=message("drawn-again")))
            self._forget_conflicts(diverged)
        trained = (outcome.reinitialized & selection.relevant) - self._set_up.code.assigned
        has_settings = any(change.path.variable in selection.relevant
                           for change in outcome.kept + self._deferred)
        if trained and (has_settings or trained & amender.modified.keys()):  # it may be another experiment
            plan.add(Change(Kind.VARIABLE, ", ".join(sorted(trained)), Verdict.CONFIRM,
                            note=message("built-again")))
            self._forget_conflicts(trained)
        self._forget_conflicts(selection.recomputed & (outcome.diverged | amender.repeated.keys()))

    def _draft_merged(self, plan: ChangePlan, corrections: Corrections) -> None:
        """Adds a line for each change that is merged or deferred, and for each conflict with a new cell."""
        later = self._later
        if not later.has_steps:
            return
        outcome = later.outcome
        for change in outcome.kept:
            if note := self._find_doubt(change, is_merged=True) or self._find_new_data(change):
                self._remarks[change.path] = note
        for change in self._deferred:
            if note := self._find_doubt(change, is_merged=False):
                self._remarks.setdefault(change.path, note)
        for change in outcome.kept + self._deferred:
            if note := self._find_scratch_use(change):
                self._remarks.setdefault(change.path, note)
        if any(map(self._find_new_data, outcome.kept)):
            from reitos.autosave.continuing.settings import splits  # most plans need none of its imports
            for path, note in splits.find_exchanged(outcome.kept).items():
                plan.add(Change(Kind.VARIABLE, path.label(), Verdict.REFUSED, note=note))
        doubts = Doubts(self._host, self._set_up.code, outcome, corrections.position, later.frames.names, plan)
        doubts.add_kept(self._remarks, self._deferred)
        for path in dict.fromkeys(outcome.conflicts):
            cell = self._amender.modified.get(path.variable)
            if cell and path not in outcome.incidental:
                doubts.add_conflict(path, cell["execution_count"], later.history.merged_steps(), self._stored)
        doubts.add_global_settings(later.global_settings)
        later.explained = doubts.explained
        for name, cell in self._find_other_scratch_changes().items():
            note = message("scratch-cell-changes-run", count=cell["execution_count"])
            plan.add(Change(Kind.VARIABLE, name, Verdict.CONFIRM, note=note))

    def _find_other_scratch_changes(self) -> dict[str, Version]:
        """Returns the definitions and settings that the run would take from a scratch cell, with that cell."""
        amender = self._amender
        used = self._set_up.code.needs | self._set_up.selection.relevant
        found = {name: cell for name, cell in amender.scratch.items()
                 if name in self._later.redefined and name in used and name in amender.modified}
        for step in self._later.history.merged_steps():
            for cell in step.executed():
                if cell in amender.new_cells:
                    found |= dict.fromkeys(self._list_scratch_settings(cell, step), cell)
        return found

    def _list_scratch_settings(self, cell: Version, step: history.Cells) -> Iterator[str]:
        """Yields the settings of the process and of libraries that a new cell has changed beside other work."""
        parsed = statements.of_cell(cell["cell"]["source"], self._host)
        if all(map(option_statements.is_only_setting, parsed)):
            return
        versions = step.find_saves_around(cell)
        namespace = self._host.namespace
        if kept := self._later.process.kept:
            code = "\n".join(cell_sources(namespace))
            old, new = (process.list_settings(self._stored.process(each), code) for each in versions)
            yield from (label for label in kept if old.get(label) != new.get(label))
        # Plotting or building a model fills libraries' registries with objects. So unless the cell sets an
        # option itself, only the plain values that have reached the run count as settings.
        sets_option = any(option_statements.find([each.node for each in parsed], namespace))
        placed = self._later.outcome.library_entries
        for name in self._stored.differing(*versions):
            is_plain = name in placed and _has_plain_value(placed[name])
            if name.startswith(library_state.STATE) and (sets_option or is_plain):
                yield name

    def _find_scratch_use(self, change: Kept) -> str:
        """Returns a doubt if the run depends on a change that a scratch cell has made or used."""
        name = change.path.variable
        selection = self._set_up.selection
        cell = self._amender.scratch.get(name)
        if cell and name in self._set_up.code.needs | (selection.recomputed & selection.relevant):
            return message("scratch-cell-changes-run", count=cell["execution_count"])
        return ""

    def _find_doubt(self, change: Kept, is_merged: bool) -> str:
        """Returns why the running code may not get the full effect of a change, or "" if it does."""
        name = change.path.variable
        entry = self._set_up.entry
        paths = {statements.path_of_field(change.path)}
        if change.new is ABSENT or name not in self._set_up.selection.relevant | entry.command_words:
            return ""
        if name in entry.command_words:
            return message("value-in-running-command")
        if change.is_on_savepoint:
            return ""
        is_overwritten = any(name in each.binds for each in entry.inner)  # so an addition has no effect
        if not is_merged and not is_overwritten:
            return ""
        readers = [each for each in entry.inner if each.calls or each.binds or change.path.is_variable]
        is_reused_name = change.path.is_variable and name not in self._set_up.code.needs
        if not overlap(self._set_up.selection.changed, paths) and not is_reused_name:  # no addition has it
            readers += (each for each in statements_of(self._set_up.control)
                        if (each.binds - {name}) & self._set_up.selection.relevant)
        for reader in readers:
            if overlap(reader.reads, paths):
                code = "value-used-in-this-pass" if reader in entry.in_pass else "value-already-used"
                return message(code, statement=shown(name, reader.text))
        return ""

    def _find_new_data(self, change: Kept) -> str:
        """Returns a doubt if a new cell has replaced the loop's data, or has changed it at random."""
        name = change.path.variable
        cell = self._amender.modified.get(name)
        if cell is None or change.is_on_savepoint or name not in self._set_up.code.needs:
            return ""
        if change.new is ABSENT or kinds.is_immutable(change.new) or kinds.is_settings(change.new):
            return ""
        is_replaced = change.path.is_variable and not change.is_in_place
        if is_replaced or history.has_used_generator(cell):
            return message("new-random-data", count=cell["execution_count"])
        return ""
