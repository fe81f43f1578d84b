"""Describes a notebook's set-up as the user would now run it: the earlier cells, with *amendments*.

An edited cell takes the place of its original. A change by a new cell becomes an *addition*: a statement that
goes directly after the one that last set its variable, so that the set-up builds on the new value. A plain
value is added as it was observed, however the cell has computed it. For any other value, the cell's own
statements are added, unless they use the loop's results, which no set-up has.

A new cell that only sets values can be meant for nothing but the run. Any other is a *scratch cell*, which may
have reused a name for its own purpose, unless it only sets that name and then leaves it alone.
"""

from __future__ import annotations

import ast
import copy
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.autosave.continuing.merge.loop_code import LoopCode, find_scratch
from reitos.autosave.continuing.merge.observations import Observation, Observer
from reitos.autosave.continuing.merge.statements import Statement, overlap, variables_in
from reitos.autosave.continuing.setup.notebook_entry import Entry
from reitos.autosave.continuing.setup.notebook_history import Originals
from reitos.autosave.records.history import Cells, Version
from reitos.state.common.reflection import ABSENT
from reitos.state.common.restored import counted


@dataclass
class Amendments:
    """How a set-up differs from the cells as they first ran. Savepoints store the fields, as a dict."""

    start: int  # the last version before the first attempt of the unfinished cell
    sources: dict[int, str] = field(default_factory=dict)  # of edited cells, by the original's version
    additions: list[str] = field(default_factory=list)
    reread: list[str] = field(default_factory=list)  # the statements whose files have changed since `start`


@dataclass(eq=False)
class SetUpCell:
    """A cell of a set-up. The last is the part of the unfinished cell that has run. Its `version` is empty."""

    version: Version
    source: str
    statements: list[Statement]
    has_additions: bool = False

    def insert(self, index: int, addition: Statement) -> None:
        self.statements.insert(index, addition)
        self.source = "\n".join(statement.text for statement in self.statements)
        self.has_additions = True


def statements_of(cells: list[SetUpCell]) -> list[Statement]:
    return [statement for cell in cells for statement in cell.statements]


def _insert_after_setter(cells: list[SetUpCell], addition: Statement, earlier: list[str]) -> None:
    """Inserts an addition after all that prepares its variables, including the `earlier` additions."""
    used = addition.targets | addition.reads
    place = cells[0], 0
    is_complete = False  # something was made from them, so a later call such as `table.head()` prepares nothing
    for cell in cells:
        for index, statement in enumerate(cell.statements):
            assigned = statement.targets if statement.text in earlier else statement.stores
            if overlap(assigned, addition.stores if statement.is_code else used):
                place = cell, index + 1
                is_complete = False
            elif overlap(statement.receivers, addition.targets) and not is_complete:
                place = cell, index + 1
            elif statement.binds and overlap(statement.reads, addition.targets):
                is_complete = True
    place[0].insert(place[1], addition)


def _insert_before_reader(cells: list[SetUpCell], addition: Statement, names: set[str], entry: Entry) -> None:
    """Inserts an addition that makes the new variables `names`, if the set-up reads any of them."""
    for cell in cells:
        for index, statement in enumerate(cell.statements):
            if names & statement.words:
                cell.insert(index, addition)
                return
    if any(names & statement.words for statement in entry.inner):
        cells[-1].insert(len(cells[-1].statements), addition)


def build(originals: Originals, entry: Entry, amendments: Amendments) -> list[SetUpCell]:
    """Returns the cells of the set-up with these amendments."""
    cells = []
    for version in originals.cells:
        source = amendments.sources.get(version["version"], version["cell"]["source"])
        cells.append(SetUpCell(version, source, list(originals.parse(source))))
    cells.append(SetUpCell({}, entry.source, list(entry.passed)))
    known = {name for statement in statements_of(cells) for name in statement.binds}
    additions = [addition for text in amendments.additions for addition in originals.parse(text)]
    new = {name for addition in additions for name in addition.binds} - known
    of_new_variables = []
    for addition in additions:
        if known.isdisjoint(variables_in(addition.stores | addition.receivers or addition.targets)):
            of_new_variables.append(addition)
        else:
            _insert_after_setter(cells, addition, amendments.additions)
    for addition in reversed(of_new_variables):
        _insert_before_reader(cells, addition, variables_in(addition.targets) & new, entry)
    return cells


def _find_aliases(found: list[Observation], variables: dict[str, Any]) -> set[FieldPath]:
    """Returns the further paths to the same fields. One may lead through an optimizer that the loop makes.

    A path with private parts comes first, because the cell's own statement is repeated for it.
    """
    holders = {each.path: each.path.parent.read(variables) for each in found if each.path.keys}
    first: dict[tuple[int, object], FieldPath] = {}
    for path in sorted(holders, key=lambda path: (path.is_source, len(path.keys))):
        first.setdefault((id(holders[path]), path.keys[-1]), path)
    return {path for path, holder in holders.items() if holder is not ABSENT} - set(first.values())


def _without_progress(found: list[Observation], value: object) -> list[Observation]:
    """Returns the changes that touch no progress. Only settings and classes have independent fields."""
    if kinds.is_settings(value) or kinds.is_code(value):
        return [each for each in found if not each.is_progress]
    return [] if any(each.is_progress for each in found) else found


class Amender:
    """Extends the `accepted` amendments, which have given the `control`, with those of the later cells.

    Call add_cell() for each later cell in order, then observe(), and then add_unrun() for each unrun edit.
    """

    def __init__(self, accepted: Amendments, originals: Originals, control: list[SetUpCell],
                 code: LoopCode) -> None:
        self.amendments = copy.deepcopy(accepted)
        self._originals = originals
        self._control = statements_of(control)
        self._setters = {name: statement.text for statement in self._control for name in statement.binds}
        self._code = code
        self._new: list[Statement] = []  # of the new cells, in order
        self._constants: dict[str, str] = {}  # by variable, the statement of an earlier cell that has set it
        self.assigned: set[str] = set()  # by any later cell
        self.repeated: dict[str, Version] = {}  # the variables that a cell of the set-up has made again
        self.modified: dict[str, Version] = {}  # the variables that a new cell has changed last
        self.scratch: dict[str, Version] = {}  # those of them that a scratch cell has changed or then read
        self.new_cells: list[Version] = []  # those that repeat no earlier cell
        self.observed: dict[str, list[Observation]] = {}  # by variable
        self.in_copies: list[Statement] = []  # the statements of the set-up's cells that have run again
        self.up_to_date: set[str] = set()  # the texts of the statements that have run with the new values
        self.added: list[Statement] = []  # the statements of new cells that have become additions
        self.unrun: list[Statement] = []  # the edited statements that have not run

    def source_of(self, original: Version) -> str:
        """Returns the amended source of a cell of the set-up."""
        return self.amendments.sources.get(original["version"], original["cell"]["source"])

    def add_cell(self, cell: Version, is_unfinished_cell: bool) -> None:
        """Takes a later cell. The unfinished cell is one if the user has run it from its start."""
        source = cell["cell"]["source"]
        writes = set(cell.get("writes", ()))
        touched = set(filter(counted, Cells(0, [cell]).touched()))
        self.assigned |= writes
        if is_unfinished_cell:
            self._note_repeated(writes, cell)
        elif original := self._originals.find(source, cell.get("cell_id", "")):
            if source != self.source_of(original):
                self.up_to_date.clear()
            self.up_to_date.update(each.text for each in self._originals.parse(source))
            self.amendments.sources[original["version"]] = source
            self.in_copies += self._originals.parse(source)
            in_place = touched.intersection(cell.get("reads", ())).difference(self.modified)
            self._note_repeated(writes | in_place, cell)
            for statement in self._originals.parse(source):
                self._supersede(statement)
                if isinstance(getattr(statement.node, "value", None), ast.Constant):
                    self._constants.update(dict.fromkeys(statement.binds, statement.text))
        else:
            self.new_cells.append(cell)
            self.modified.update(dict.fromkeys(writes | touched, cell))
            used = self._find_used(cell, writes | touched)
            self.scratch.update(dict.fromkeys(used.intersection(self.modified), cell))
            if writes | touched:
                self.up_to_date.clear()
            for name in writes:
                self.repeated.pop(name, None)
            if cell["status"] == "ok":
                self._add_statements(cell)

    def _find_used(self, cell: Version, changed: set[str]) -> set[str]:
        """Returns the variables that a new cell does more with than to set them."""
        statements = self._originals.parse(cell["cell"]["source"])
        others = [each for each in statements if not each.only_sets]
        if not others:
            return set()
        only_set = {name for each in statements if each.only_sets for name in each.binds}
        for each in others:
            only_set -= variables_in(each.reads) | variables_in(each.stores)
        return (changed - only_set).union(cell.get("reads", ()))

    def _add_statements(self, cell: Version) -> None:
        for statement in self._originals.parse(cell["cell"]["source"]):
            is_copy = set(map(self._setters.get, statement.binds)) == {statement.text}
            is_update = bool(statement.binds & (statement.names | self._code.assigned))
            if is_copy and not is_update and (statement.reads or statement.is_code):
                self._note_repeated(statement.binds, cell)
                self._supersede(statement)
            else:
                self._new.append(statement)

    def add_unrun(self, original: Version, source: str) -> list[Statement]:
        """Takes an edit of a cell that has not run since. Returns its new statements."""
        known = {each.text for each in self._originals.parse(self.source_of(original))}
        edited = [each for each in self._originals.parse(source) if each.text not in known]
        self.amendments.sources[original["version"]] = source
        self.unrun += edited
        for statement in edited:
            self._supersede(statement)
        return edited

    def _note_repeated(self, names: set[str], cell: Version) -> None:
        for name in names:
            self.repeated[name] = cell
            self.modified.pop(name, None)

    def _supersede(self, statement: Statement) -> None:
        """Forgets the earlier changes to the variables that a statement makes anew."""
        replaced = statement.binds - statement.names

        def still_counts(earlier: Statement) -> bool:
            changed = variables_in(earlier.stores | earlier.receivers)
            return earlier.text == statement.text or replaced.isdisjoint(changed)

        self._new = list(filter(still_counts, self._new))
        self.amendments.additions = [text for text in self.amendments.additions
                                     if all(map(still_counts, self._originals.parse(text)))]
        for name in replaced:
            self._constants.pop(name, None)
            self.observed.pop(name, None)

    def observe(self, observer: Observer) -> None:
        """Fills `observed`, and makes the additions for the new cells."""
        of_loops = self._code.assigned | find_scratch([each.node for each in self._new])
        objects = self.assigned - of_loops  # the variables whose changes only statements can express
        plain = []
        for name in sorted((self.modified.keys() | self._constants.keys()) - of_loops):
            new = observer.present.get(name, ABSENT)
            if new is ABSENT:
                self.observed[name] = []
            elif kinds.is_literal(new):
                self.observed[name] = observer.observe_plain(name)
            elif name in observer.saved and name not in self.assigned:
                self.observed[name] = observer.observe(name)
            else:
                continue
            objects.discard(name)
            if not self.observed[name]:
                self.modified.pop(name, None)
            for each in _without_progress(self.observed[name], new):
                if not each.path.is_source or not kinds.is_literal(each.new):
                    objects.add(name)
                elif name in self.modified or not self._is_last_setter(name):
                    plain.append(each)
        self.added = self._find_additions(objects, observer)
        self.up_to_date.update(each.text for each in self.added)
        # The statements may read the plain variables, and must not change the plain fields a second time.
        self.amendments.additions += [f"{each.path} = {each.new!r}" for each in plain if each.path.is_variable]
        self.amendments.additions += [each.text for each in self.added]
        aliases = _find_aliases([each for found in self.observed.values() for each in found], observer.present)
        of_fields = [each for each in plain if each.path.keys and each.path not in aliases]
        self.amendments.additions += [f"{each.path} = {each.new!r}" for each in of_fields]

    def _is_last_setter(self, name: str) -> bool:
        """Returns whether a repeated constant is the set-up's last one. Running an earlier cell chooses it."""
        sources = map(self.source_of, self._originals.cells)
        setters = [each.text for source in sources for each in self._originals.parse(source)
                   if name in each.binds]
        return setters[-1:] == [self._constants[name]]

    def _inputs_of(self, names: set[str]) -> set[str]:
        """Returns the variables from which the set-up has made these."""
        inputs: set[str] = set()
        for statement in reversed(self._control):
            if statement.binds & (names | inputs):
                inputs |= statement.names
        return inputs - names

    def _find_additions(self, objects: set[str], observer: Observer) -> list[Statement]:
        """Returns the statements of the new cells that make or change these objects, and that a set-up can run.

        `table = DataFrame(losses)` is left out, because the set-up has not made `table` from the trained
        `losses`. `optimizer = SGD(model.parameters())` is added, because its original has read `model` too.
        """
        additions = []
        results: dict[str, set[str]] = {}  # for a later variable, the trained ones from which it was made
        for statement in self._new:
            changed = statement.binds & objects
            changed |= variables_in(statement.stores) & objects & self.assigned
            changed.update(name for name in variables_in(statement.targets) & objects
                           if not kinds.is_immutable(observer.present.get(name))
                           and not observer.is_trained(name))
            if not changed:
                continue
            trained: set[str] = set()
            for name in variables_in(statement.reads):
                if name in results:
                    trained |= results[name]
                elif observer.is_trained(name):
                    trained.add(name)
            results.update(dict.fromkeys(statement.binds, trained))
            if changed.isdisjoint(self._setters) or trained <= self._inputs_of(changed):
                additions.append(statement)
        return additions
