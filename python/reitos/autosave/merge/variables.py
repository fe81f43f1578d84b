"""Decides for each variable that later cells touched whether their value or the savepoint's is used."""

from __future__ import annotations

import re
import types
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.merge import values
from reitos.autosave.merge.history import Cells, History
from reitos.autosave.merge.loop_code import LoopCode, find_scratch, parse
from reitos.autosave.merge.objects import Change, ObjectMerge
from reitos.autosave.merge.process import keeping_attributes, note_reset
from reitos.autosave.merge.references import References
from reitos.autosave.merge.stored import UNKNOWN, Stored
from reitos.state.common.host import Host
from reitos.state.common.names import is_result
from reitos.state.common.reflection import ABSENT, is_a
from reitos.state.common.restored import CARRIED, RUNNING_CELL, abridged, counted
from reitos.state.objects import attributes, reach
from reitos.state.process import library_state, modules
from reitos.wording.messages import message

COMPARED_BYTES_MAX = 64 << 20  # a larger object that both changed is not loaded once more to find out how
SLOTS = "__dict__", "__weakref__", "__slotnames__", "_abc_impl"  # Python's own, in each copy of a class
LEFT_IN_PLACE = modules.FIGURE, modules.COMM, library_state.DERIVED, RUNNING_CELL, *CARRIED


@dataclass
class Present:
    """The kernel just before the savepoint was loaded."""

    version: int
    variables: dict[str, Any]  # as the saver collects them
    bound: set[str]  # also those that are excluded from saving
    unsaved: set[str]
    sharing: set[str]  # those that share objects with another


@dataclass
class Outcome:
    kept: list[Change] = field(default_factory=list)
    added: list[str] = field(default_factory=list)
    conflicts: dict[str, list[int]] = field(default_factory=dict)  # by path, the later cells that changed it
    intended: dict[str, list[int]] = field(default_factory=dict)  # those that are more than a look or scratch
    redefined: dict[str, object] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


def _has_definition(name: str, value: Any) -> bool:
    """Whether it is the notebook's `def name`, also below a decorator. A factory's closure is not."""
    found = [value]
    if not values.is_immutable(value):  # lru_cache() is assigned instead, which discards the old results
        found = [attributes.instance_dict(value).get("__wrapped__")]
    elif type(value) is types.FunctionType:
        found += map(values.cell_content, value.__closure__ or ())
    return any(type(each) is types.FunctionType and (each.__module__, each.__qualname__) == ("__main__", name)
               for each in found)


def is_redefinition(name: str, saved: Any, new: Any) -> bool:
    """`loss = other_loss` is none: it must not change the function that `loss` was before."""
    if is_a(saved, type) and is_a(new, type):
        return all((each.__module__, each.__name__) == ("__main__", name) for each in (saved, new))
    return _has_definition(name, saved) and _has_definition(name, new)


def variable_in(path: str) -> str:
    return re.split(r"[.\[]", path)[0]


def _is_data(value: object) -> bool:
    return values.is_settings(value) or is_a(value, (list, tuple, set))


class VariableMerge:
    """Create it once the savepoint is loaded. Changes the namespace and the savepoint's objects."""

    def __init__(self, host: Host, stored: Stored, history: History, savepoint: int, code: LoopCode,
                 present: Present, saved: dict[str, Any]) -> None:
        self._host, self._stored, self._history = host, stored, history
        self._savepoint, self._code, self._present = savepoint, code, present
        self._saved = saved  # as loaded, and never rebound: copies of earlier versions refer to these
        self._values = dict(saved)
        self._assigned: set[str] = set()  # by the step that is being applied
        self._scratch: set[str] = set()  # the variables of the running loops, and of the loops in a step
        self.references, self.outcome = References(host.namespace), Outcome()
        self._comparison = self.references.comparison
        assigned = {name for step in history.steps if isinstance(step, Cells) for name in step.assigned()}
        self.follow({name: value for name, value in saved.items() if name not in code.assigned}, assigned)

    def follow(self, saved: dict[str, Any], assigned: set[str]) -> None:
        """Declares variables whose present objects are the saved ones, unless later cells `assigned` them."""
        self._saved.update(saved)
        self._values.update(saved)
        present, pairs = self._present.variables, []
        for name in sorted(saved.keys() & present.keys(), key=lambda name: (name in assigned, name)):
            if name in assigned and not is_redefinition(name, saved[name], present[name]):
                continue
            if values.is_same_kind(present[name], saved[name]) and not library_state.is_entry(name):
                self.references.link(present[name], saved[name])
                pairs.append((present[name], saved[name]))
        self.references.explore(pairs)

    def refresh(self, variables: dict[str, Any]) -> None:
        """After code has run on the savepoint."""
        self._values = variables

    def _bind(self, name: str, value: object) -> None:
        if value is self._values.get(name, ABSENT):
            return
        if value is ABSENT:
            del self._values[name]
            if modules.is_variable(name):
                self._host.namespace.pop(name, None)
            else:
                left = modules.collect(self._host.namespace, self._host.ipython).keys() - {name}
                self.outcome.notes += modules.reset(left, (), self._host.namespace, self._host.ipython)
            return
        self._values[name] = value
        if modules.is_variable(name):
            self._host.namespace[name] = value
        elif library_state.is_entry(name):
            with keeping_attributes(value, self.outcome.notes):
                self.outcome.notes += modules.place_all([name], {name: value}, self._host.ipython)
        else:
            self.outcome.notes += modules.place_all([name], {name: value}, self._host.ipython)
        if is_result(name) and isinstance(results := self._host.namespace.get("_oh"), dict):
            results[int(name[1:])] = value

    def _value_at(self, version: int, name: str) -> object:
        if name not in self._stored.differing(version, self._present.version):
            return self._present.variables.get(name, ABSENT)
        return self._stored.value(version, name, self._saved)

    def _compared_value(self, version: int, name: str) -> object:
        """The variable in a version that is only compared with the savepoint."""
        saved, row = self._values[name], self._stored.differing(version, self._savepoint).get(name)
        if row is None and saved is self._saved.get(name):
            return saved
        if row and row["bytes"] > COMPARED_BYTES_MAX and not _is_data(saved):
            return UNKNOWN
        return self._stored.value(version, name, self._saved)

    def _before(self, name: str) -> object:
        saved, parent = self._values[name], self._history.parent
        if name in self._code.created or name not in self._stored.differing(parent, self._savepoint):
            return saved
        if _is_data(saved) or values.is_immutable(saved):
            return self._stored.value(parent, name, self._saved)
        return UNKNOWN

    def find_incomparable(self, step: Cells) -> set[str]:
        """The variables that the cells may have changed in place, but in which no change can be located.

        They are too large, or two copies of them already differ, as those of a Keras model do.
        """
        rows, found = self._stored.differing(step.base, step.end), set()
        touched = (rows.keys() & step.touched() & self._values.keys()) - step.assigned()
        for name in filter(self._can_merge, touched):
            saved = self._values[name]
            if values.is_immutable(saved) or not counted(name):
                continue
            if rows[name]["bytes"] > COMPARED_BYTES_MAX:
                is_comparable = _is_data(saved)
            else:
                first, second = (self._stored.value(step.base, name, self._saved) for _ in range(2))
                is_comparable = self._comparison.are_equal(first, second)
            if not is_comparable:
                found.add(name)
        return found

    def apply(self, step: Cells, incomparable: set[str]) -> None:
        rows, assigned = self._stored.differing(step.base, step.end), step.assigned()
        names = sorted(filter(self._can_merge, (rows.keys() & step.touched()) - incomparable | assigned))
        for name in sorted(incomparable):
            self.outcome.conflicts.setdefault(name, []).extend(step.counts_for(name))
        merge = ObjectMerge(self.references, self._saved, self.outcome.kept, step.is_on_savepoint)
        statements = [node for cell in step.executed() for node in parse(cell["cell"]["source"], self._host)]
        self._assigned = assigned
        self._scratch = self._code.targets | find_scratch(statements) & self._code.needs
        added = [name for name in names if name not in self._values]
        # Assignments come first: they decide which of the present objects stand for the savepoint's.
        for name in sorted(set(names).difference(added), key=lambda name: (name not in assigned, name)):
            kept, conflicts = len(merge.kept), len(merge.conflicts)
            merged = self._merge(merge, step, name, name in rows or name in self._present.unsaved)
            if merged is not self._values[name] and name not in assigned and counted(name):
                self._report_holders(name)
            self._bind(name, merged)
            if library_state.is_entry(name) or not counted(name) and modules.is_variable(name):
                del merge.kept[kept:], merge.conflicts[conflicts:]  # any call of a library may change these
            for path in merge.conflicts[conflicts:]:
                counts = self.outcome.conflicts.setdefault(path, [])
                if name in self._scratch or name in self._code.assigned - self._code.needs:
                    continue  # running the cell again would make no difference
                counts += step.counts_for(name)
                if path not in merge.incidental:
                    self.outcome.intended.setdefault(path, []).extend(step.counts_for(name))
        self.outcome.kept += merge.kept
        for name in added:
            self._add(name)
        self._report_resets(step, rows.keys() & self._values.keys())

    def _report_resets(self, step: Cells, names: set[str]) -> None:
        """An entry of library state vanishes when a cell returns it to its value after the import."""
        for name in sorted(names - self._present.variables.keys()):
            if not name.startswith(library_state.STATE) or self._history.is_restarted:
                continue
            if self._value_at(step.end, name) is ABSENT:
                note_reset(self._values[name], self.outcome.notes)

    def _holders_of(self, name: str) -> list[str]:
        """The other variables that reach its value."""
        value = self._values[name]
        others = {other: each for other, each in self._values.items() if other != name and counted(other)}
        found = reach.find(others, {id(value), id(self._host.namespace)}, lambda _: False)
        return sorted(other for other in found if id(value) in found[other])

    def _report_holders(self, name: str) -> None:
        """A later cell changed it in place, which cannot be repeated on the savepoint's object."""
        if not values.is_immutable(self._values[name]) and (holders := self._holders_of(name)):
            self.outcome.notes.append(message("changed-copy", name=name, holders=abridged(holders)))

    def _can_merge(self, name: str) -> bool:
        present = self._present.variables.get(name, ABSENT)
        if name.startswith(LEFT_IN_PLACE):
            return False
        if library_state.is_entry(name):
            return type(present) is tuple and present[2] != "random"
        if present is ABSENT:
            return name not in self._present.bound  # otherwise it was only excluded from saving
        # An object that is the same now and in the savepoint was not loaded again, and has all later changes.
        return present is not self._saved.get(name) or values.is_immutable(present)

    def _add(self, name: str) -> None:
        if name not in self._present.variables:
            return
        value = self._present.variables[name]
        if name in self._present.sharing:
            value = self.references.adopt(value)
        self._bind(name, value)
        if counted(name):
            self.outcome.added.append(name)

    def _merge(self, merge: ObjectMerge, step: Cells, name: str, differs: bool) -> object:
        saved, present = self._values[name], self._present.variables.get(name, ABSENT)
        if name in self.outcome.added:
            return saved  # it has its present value
        if step.has_gap and name not in self._assigned and name in self._code.assigned | self._code.operated_on:
            if not values.is_code(saved):
                return self._refuse(merge, step, name, self._value_at(step.end, name))
        if name not in self._assigned and values.is_code(saved) and self._merge_members(merge, step, name):
            return saved
        if is_redefinition(name, saved, present):
            if present is not saved and self.references.variable_of(present) is saved:
                self.outcome.redefined[name] = present
                return saved
        new = self._value_at(step.end, name)
        if new is UNKNOWN:
            new = present
        if new is saved:
            return saved
        if new is ABSENT and modules.is_variable(name) and name not in self._assigned:
            return saved  # a crash lost it
        if new is ABSENT and library_state.is_entry(name):
            return saved  # the library was reset, and the savepoint's objects were made with that state
        if name not in self._assigned and values.is_immutable(saved):  # it may only be stored differently
            if self._comparison.are_equal(self._compared_value(step.base, name), new):
                return saved
        if name in self._assigned or new is ABSENT or values.is_immutable(saved):
            return self._merge_assignment(merge, step, name, new, differs)
        if self._history.is_restarted or name in self._code.assigned and not step.is_on_savepoint:
            return self._refuse(merge, step, name, new)
        if self._only_holds_replaced(merge, step, name, new):
            return saved
        return merge.merge(name, saved, self._before(name), self._compared_value(step.base, name), new)

    def _merge_members(self, merge: ObjectMerge, step: Cells, name: str) -> bool:
        """Of a class or function that the cells changed in place. Returns whether only its data changed."""
        saved, new = self._values[name], self._value_at(step.end, name)
        base = self._compared_value(step.base, name)
        if not all(values.is_code(each) and values.is_same_kind(saved, each) for each in (base, new)):
            return False
        merge.merge_members(name, saved, self._before(name), base, new)
        if not is_a(saved, type):
            return self._comparison.are_equal(base, new)
        old, present = values.members(base, False), values.members(new, False)
        keys = [key for key in old | present if key not in SLOTS]
        return self._comparison.are_equal([*map(old.get, keys)], [*map(present.get, keys)])

    def _only_holds_replaced(self, merge: ObjectMerge, step: Cells, name: str, new: object) -> bool:
        """After `model = Net()`, an object that holds the earlier model is stored with a copy of it. That copy
        has the state from the end of the cell, which is no change by a later cell."""
        changed = self._assigned & self._stored.differing(step.base, self._savepoint).keys()
        replaced = {other for other in changed if not values.is_scalar(self._saved.get(other))}
        row = self._stored.differing(step.base, step.end).get(name)
        if not replaced or row is None:
            return False
        if row["bytes"] > COMPARED_BYTES_MAX and not _is_data(self._values[name]):
            wanted = {id(self._saved[other]) for other in replaced}
            found = reach.find({name: self._values[name]}, {*wanted, id(self._host.namespace)}, lambda _: False)
            is_holder = not wanted.isdisjoint(found.get(name, ()))
            if is_holder:
                merge.conflicts.append(name)
            return is_holder
        others = {other: value for other, value in self._saved.items() if other not in replaced}
        return self._comparison.are_equal(self._stored.value(step.base, name, others), new)

    def _refuse(self, merge: ObjectMerge, step: Cells, name: str, new: object) -> object:
        saved = self._values[name]
        if not self._comparison.are_equal(self._compared_value(step.base, name), new):
            if not self._comparison.are_equal(saved, new):
                merge.conflicts.append(name)
        return saved

    def _merge_assignment(self, merge: ObjectMerge, step: Cells, name: str, new: object,
                          differs: bool) -> object:
        saved = self._values[name]
        if self.references.variable_of(new) is saved:
            return saved
        self._comparison.has_skipped = False
        is_other_class = is_a(saved, type) and differs  # the comparison knows classes only by name
        if self._comparison.are_equal(saved, new) and not self._comparison.has_skipped and not is_other_class:
            self._stand_in(name, new)
            return saved
        if not differs:  # the cells assigned the value that it had, which only the cell itself had replaced
            if name in self._code.created and any(version["status"] == "ok" and name in version["writes"]
                                                  for version in step.executed() if "writes" in version):
                merge.conflicts.append(name)
            return saved
        if self._is_loops(merge, step, name, new):
            self._stand_in(name, new)
            merge.conflicts.append(name)
            return saved
        if self._is_edited_copy(merge, name, new):
            self.references.link(new, saved)
            return merge.take(name, saved, new)
        return merge.replace(name, saved, new)

    def _stand_in(self, name: str, new: object) -> None:
        """The saved value stays. Objects that were built from the assigned one get it too."""
        if name in self._code.assigned or not values.is_same_kind(new, self._values[name]):
            return
        if sum(value is new for value in self._present.variables.values()) == 1:
            self.references.link(new, self._values[name])
            self.references.explore([(new, self._values[name])])

    def _is_loops(self, merge: ObjectMerge, step: Cells, name: str, new: object) -> bool:
        """Whether the loop's value of a variable wins over a later assignment or `del`."""
        saved, code = self._values[name], self._code
        if name in self._scratch or new is ABSENT and name in code.needs:
            return True
        if step.is_on_savepoint:
            return False
        if name in code.always_assigned:
            return True
        if values.is_immutable(saved) and name in code.created:
            return values.has_closure_state(saved)
        if self._history.is_restarted:
            return not values.is_immutable(saved) or name in code.assigned or self._has_cell_changed(name)
        if any(self._comparison.are_equal(saved, literal) for literal in code.literal_of(name) if literal):
            return False
        if name in code.created and new is not ABSENT and self._may_be_trained(name):
            return True
        return merge.has_loop_changed(name, saved, self._before(name), self._compared_value(step.base, name))

    def _has_cell_changed(self, name: str) -> bool:
        return not self._comparison.are_equal(self._before(name), self._values[name])

    def _may_be_trained(self, name: str) -> bool:
        """No earlier version has an object that the cell created, so only its code and type can tell."""
        saved = self._values[name]
        if values.has_base(saved, values.MODULE, values.OPTIMIZER, values.PARAMETER):
            return True
        return name in self._code.operated_on and not values.is_settings(saved)

    def _is_edited_copy(self, merge: ObjectMerge, name: str, new: Any) -> bool:
        """As after `samples = [s for s in samples if ok(s)]`. The running loop then gets the edit as well."""
        saved = self._values[name]
        if not values.is_same_kind(saved, new) or id(self.references.variable_of(new)) != id(new):
            return False
        if is_a(saved, list):
            is_similar = 2 * len(new) >= len(saved) and merge.find_remaining(saved, new) is not None
        else:
            is_similar = values.is_settings(saved) and values.entries(new).keys() >= set(values.entries(saved))
        if not is_similar:
            return False
        return self._code.created.issuperset(self._holders_of(name))
