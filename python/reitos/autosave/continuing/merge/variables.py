"""Decides for each variable that later cells touched whether their value or the savepoint's is used.

A new variable is added. A change is kept if the loop has left that variable or entry alone, and is a conflict
otherwise. The *pinned* variables stay as saved in any case, because the plan has other lines for their
changes (setup/notebook.py). Nothing here asks the user: doubts.py turns the outcome into lines.

later_changes.py calls apply() for each *step*, which is one series of later cells (records/history.py).

| Value   | The variable's value                                                        |
| before  | when the unfinished cell started                                            |
| saved   | in the savepoint, with the earlier steps applied                            |
| base    | as the step's cells found it                                                |
| new     | as they left it                                                             |
| present | in the kernel just before the savepoint was loaded, and so after every step |

From `before` to `saved` is the loop's change, and from `base` to `new` that of the cells. For one variable:

1. _merge() settles functions, classes and steps with pruned versions.
2. _merge_value() settles pinned and unchanged variables, and gives a change in place to three_way.py.
3. _merge_assignment() settles an assignment or `del`, for which _does_loop_win() has the rules.

Each of them returns the value that the variable gets. Returning `saved` reports nothing by itself: a conflict
is added to `merge.conflicts`. tests/saving/autosave/test_later_changes.py tests these rules in a kernel.
"""

from __future__ import annotations

from typing import Any

from reitos.autosave.continuing.comparing import fields, kinds
from reitos.autosave.continuing.comparing.live import UNKNOWN
from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.autosave.continuing.merge import definitions
from reitos.autosave.continuing.merge.loop_code import LoopCode, find_scratch, parse
from reitos.autosave.continuing.merge.outcome import Outcome, Present
from reitos.autosave.continuing.merge.process import keeping_attributes, note_reset
from reitos.autosave.continuing.merge.references import References
from reitos.autosave.continuing.merge.stored import Stored
from reitos.autosave.continuing.merge.three_way import ThreeWayMerge, Versions
from reitos.autosave.records.history import Cells, History
from reitos.state.common import reach
from reitos.state.common.host import Host
from reitos.state.common.names import is_result
from reitos.state.common.reflection import ABSENT, is_a
from reitos.state.common.restored import CARRIED, RUNNING_CELL, counted
from reitos.state.process import library_state, modules

COMPARED_BYTES_MAX = 64 << 20  # a larger object that both changed is not loaded once more to find out how
SLOTS = "__dict__", "__weakref__", "__slotnames__", "_abc_impl"  # Python's own, in each copy of a class
LEFT_IN_PLACE = modules.FIGURE, modules.COMM, library_state.DERIVED, RUNNING_CELL, *CARRIED


def _is_data(value: object) -> bool:
    return kinds.is_settings(value) or is_a(value, (list, tuple, set))


def _code_members(cls: object) -> dict[str, object]:
    """Returns the members of a class that are not data, in the order of their names."""
    names = sorted(vars(cls).keys() - fields.data_members(cls).keys() - set(SLOTS))
    return {name: vars(cls)[name] for name in names if vars(cls)[name] is not None}


class VariableMerge:
    """Changes the namespace and the savepoint's objects. Create it once the savepoint is loaded."""

    def __init__(self, host: Host, stored: Stored, history: History, savepoint: int, code: LoopCode,
                 present: Present, saved: dict[str, Any], pinned: set[str]) -> None:
        self._pinned = pinned
        self._host = host
        self._stored = stored
        self._history = history
        self._savepoint = savepoint
        self._code = code
        self._present = present
        self._saved = saved  # as loaded, and never rebound: copies of earlier versions refer to these
        self._values = dict(saved)
        self._assigned: set[str] = set()  # by the step that is being applied
        self._intended: set[FieldPath] = set()  # the conflicts that were more than incidental in some step
        self._scratch: set[str] = set()  # the variables of the running loops, and of the loops in a step
        self.references = References(host.namespace, code.replaced_keys(), code.edited_later)
        self.outcome = Outcome()
        self._comparer = self.references.comparer
        assigned = {name for step in history.steps if isinstance(step, Cells) for name in step.assigned()}
        replaced = code.assigned - code.augmented
        self.follow({name: value for name, value in saved.items() if name not in replaced}, assigned)

    def follow(self, saved: dict[str, Any], assigned: set[str]) -> None:
        """Declares variables whose present objects are the saved ones, unless later cells `assigned` them."""
        self._saved.update(saved)
        self._values.update(saved)
        present = self._present.variables
        pairs = []
        for name in sorted(saved.keys() & present.keys(), key=lambda name: (name in assigned, name)):
            if name in assigned and not definitions.is_redefinition(name, saved[name], present[name]):
                continue
            if kinds.is_same_kind(present[name], saved[name]) and not library_state.is_entry(name):
                self.references.link(present[name], saved[name])
                pairs.append((present[name], saved[name]))
        self.references.explore(pairs)

    def refresh(self, variables: dict[str, Any]) -> None:
        """Takes the variables again, after code has run on the savepoint."""
        self._values = variables

    def _bind(self, name: str, value: object) -> None:
        """Sets a variable or an entry of module or library state, or removes it if the value is ABSENT."""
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
            self.outcome.library_entries[name] = value
            with keeping_attributes(value, self.outcome.notes):
                self.outcome.notes += modules.place_all([name], {name: value}, self._host.ipython)
        else:
            self.outcome.notes += modules.place_all([name], {name: value}, self._host.ipython)
        if is_result(name) and isinstance(results := self._host.namespace.get("_oh"), dict):
            results[int(name[1:])] = value

    def _value_at(self, version: int, name: str) -> object:
        """Returns a variable as a version has it. That is the present object if it has not changed since."""
        if name not in self._stored.differing(version, self._present.version):
            return self._present.variables.get(name, ABSENT)
        return self._stored.value(version, name, self._saved)

    def _compared_value(self, version: int, name: str) -> object:
        """Returns a variable of a version only for comparing, or UNKNOWN if it is too large for that."""
        saved = self._values[name]
        row = self._stored.find_change(version, self._savepoint, name)
        if row is None and saved is self._saved.get(name):
            return saved
        if row and row["bytes"] > COMPARED_BYTES_MAX and not _is_data(saved):
            return UNKNOWN
        return self._stored.value(version, name, self._saved)

    def _before(self, name: str) -> object:
        """Returns a variable from before the unfinished cell, or UNKNOWN for an object that it has changed."""
        saved = self._values[name]
        parent = self._history.parent
        if self._code.has_created_learner(name, saved):
            return UNKNOWN
        if name in self._code.created or not self._stored.find_change(parent, self._savepoint, name):
            return saved
        has_same_record = name not in self._stored.differing(parent, self._savepoint)
        if has_same_record or _is_data(saved) or kinds.is_immutable(saved):
            return self._stored.value(parent, name, self._saved)
        return UNKNOWN

    def find_incomparable(self, step: Cells) -> set[str]:
        """Returns the variables in which the cells may have made a change that cannot be located.

        They are too large, or two copies of them already differ, as those of a Keras model do.
        """
        rows = self._stored.differing(step.base, step.end)
        found = set()
        touched = (rows.keys() & step.touched() & self._values.keys()) - step.assigned()
        for name in filter(self._can_merge, touched):
            saved = self._values[name]
            if kinds.is_immutable(saved) or not counted(name):
                continue
            if rows[name]["bytes"] > COMPARED_BYTES_MAX:
                is_comparable = _is_data(saved)
            else:
                first, second = (self._stored.value(step.base, name, self._saved) for _ in range(2))
                is_comparable = self._comparer.are_equal(first, second)
            if not is_comparable:
                found.add(name)
        return found

    def apply(self, step: Cells, incomparable: set[str]) -> None:
        """Merges the changes of one step. The `incomparable` variables stay as saved."""
        rows = self._stored.differing(step.base, step.end)
        self._assigned = step.assigned()
        changed = (rows.keys() & step.touched()) - incomparable
        names = sorted(filter(self._can_merge, changed | self._assigned))
        self.outcome.conflicts += map(FieldPath, sorted(incomparable))
        statements = [node for cell in step.executed() for node in parse(cell["cell"]["source"], self._host)]
        self._scratch = self._code.targets | (find_scratch(statements) & self._code.needs)
        added = [name for name in names if name not in self._values]
        merge = ThreeWayMerge(self.references, self._saved, self.outcome.kept, step.is_on_savepoint)
        # Assignments come first: they decide which of the present objects stand for the savepoint's.
        for name in sorted(set(names).difference(added),
                           key=lambda name: (name not in self._pinned, name not in self._assigned, name)):
            self._apply_variable(merge, step, name, name in rows or name in self._present.unsaved)
        self.outcome.kept += merge.kept
        self.outcome.conflicts += merge.conflicts
        self._intended |= (set(merge.conflicts) - merge.incidental) | set(map(FieldPath, incomparable))
        self.outcome.incidental = set(self.outcome.conflicts) - self._intended
        for name in added:
            self._add(name)
        self._report_resets(step, rows.keys() & self._values.keys())

    def _apply_variable(self, merge: ThreeWayMerge, step: Cells, name: str, differs: bool) -> None:
        """Merges and binds one variable. Changes to internal names and library state are not reported."""
        kept = len(merge.kept)
        conflicts = len(merge.conflicts)
        merged = self._merge(merge, step, name, differs)
        if merged is not self._values[name] and name not in self._assigned and counted(name):
            self._report_holders(name)
        self._bind(name, merged)
        is_internal = modules.is_variable(name) and not counted(name)
        if is_internal or library_state.is_entry(name):  # any call of a library may change these
            del merge.kept[kept:]
            del merge.conflicts[conflicts:]
        if name in self._scratch or name in self._code.assigned - self._code.needs:
            merge.incidental.update(merge.conflicts[conflicts:])

    def _report_resets(self, step: Cells, names: set[str]) -> None:
        """Reports the entries of library state that vanished, because a cell reset them."""
        for name in sorted(names - self._present.variables.keys()):
            if not name.startswith(library_state.STATE) or self._history.is_restarted:
                continue
            if self._value_at(step.end, name) is ABSENT:
                note_reset(self._values[name], self.outcome.notes)

    def _holders_of(self, name: str) -> list[str]:
        """Returns the other variables that reach its value."""
        value = self._values[name]
        others = {other: each for other, each in self._values.items() if other != name and counted(other)}
        found = reach.find(others, {id(value), id(self._host.namespace)})
        return sorted(other for other in found if id(value) in found[other])

    def _report_holders(self, name: str) -> None:
        """Records who keeps the saved object of a variable whose change in place needed a copy."""
        if not kinds.is_immutable(self._values[name]) and (holders := self._holders_of(name)):
            self.outcome.copied[name] = holders

    def _can_merge(self, name: str) -> bool:
        """Returns whether a later change to this variable or entry may need merging."""
        present = self._present.variables.get(name, ABSENT)
        if name.startswith(LEFT_IN_PLACE):
            return False
        if library_state.is_entry(name):
            return type(present) is tuple and present[2] != "random"
        if present is ABSENT:
            return name not in self._present.bound  # otherwise it was only excluded from saving
        # An object that is the same now and in the savepoint was not loaded again, and has all later changes.
        return present is not self._saved.get(name) or kinds.is_immutable(present)

    def _add(self, name: str) -> None:
        """Keeps a variable that the savepoint does not have."""
        if name not in self._present.variables:
            return
        value = self._present.variables[name]
        if name in self._present.sharing:
            value = self.references.adopt_variable(value)
        self._bind(name, value)
        if counted(name):
            self.outcome.added.append(name)

    def _merge(self, merge: ThreeWayMerge, step: Cells, name: str, differs: bool) -> object:
        """Returns the merged value of a variable. `differs` says that the step has stored it differently."""
        saved = self._values[name]
        present = self._present.variables.get(name, ABSENT)
        if name in self.outcome.added:
            return saved  # it has its present value
        if step.has_gap and name not in self._assigned and name in self._code.assigned | self._code.operated_on:
            if not kinds.is_code(saved):
                return self._keep_saved(merge, step, name, self._value_at(step.end, name))
        if name not in self._assigned and kinds.is_code(saved) and self._merge_members(merge, step, name):
            return saved
        if definitions.is_redefinition(name, saved, present):
            if present is not saved and self.references.variable_of(present) is saved:
                self.outcome.redefined[name] = present
                return saved
        new = self._value_at(step.end, name)
        return self._merge_value(merge, step, name, present if new is UNKNOWN else new, differs)

    def _merge_value(self, merge: ThreeWayMerge, step: Cells, name: str, new: object, differs: bool) -> object:
        """Returns the merged value of a variable that the cells have left as `new`."""
        saved = self._values[name]
        if new is saved:
            return saved
        if new is ABSENT and modules.is_variable(name) and name not in self._assigned:
            return saved  # a crash lost it
        if new is ABSENT and library_state.is_entry(name):
            return saved  # the library was reset, and the savepoint's objects were made with that state
        if name in self._pinned and not step.is_on_savepoint and name not in self._present.unsaved:
            self._pin(merge, step, name, new)
            return saved
        if name not in self._assigned and kinds.is_immutable(saved):  # it may only be stored differently
            if self._comparer.are_equal(self._compared_value(step.base, name), new):
                return saved
        if name in self._assigned or new is ABSENT or kinds.is_immutable(saved):
            return self._merge_assignment(merge, step, name, new, differs)
        is_assigned_by_loop = name in self._code.assigned and not step.is_on_savepoint
        if is_assigned_by_loop or self._history.is_restarted:
            return self._keep_saved(merge, step, name, new)
        if self._only_holds_replaced(merge, step, name, new):
            return saved
        base = self._compared_value(step.base, name)
        if self._comparer.are_equal(base, new):
            return saved
        return merge.merge(FieldPath(name), Versions(self._before(name), saved, base, new))

    def _merge_members(self, merge: ThreeWayMerge, step: Cells, name: str) -> bool:
        """Merges a class or function that was changed in place. Returns whether only its data changed."""
        saved = self._values[name]
        new = self._value_at(step.end, name)
        base = self._compared_value(step.base, name)
        if not all(kinds.is_code(each) and kinds.is_same_kind(saved, each) for each in (base, new)):
            return False
        if name not in self._pinned or step.is_on_savepoint:
            merge.merge_members(FieldPath(name), Versions(self._before(name), saved, base, new))
        if not is_a(saved, type):
            return self._comparer.are_equal(base, new)
        return self._comparer.are_equal(_code_members(base), _code_members(new))

    def _only_holds_replaced(self, merge: ThreeWayMerge, step: Cells, name: str, new: object) -> bool:
        """Returns whether an object differs only in holding the earlier value of an assigned variable.

        After `model = Net()`, an object that holds the earlier model is stored with a copy of it. That copy
        has the state from the end of the cell, which is no change by a later cell.
        """
        changed = self._assigned & self._stored.differing(step.base, self._savepoint).keys()
        replaced = {other for other in changed if not kinds.is_scalar(self._saved.get(other))}
        row = self._stored.differing(step.base, step.end).get(name)
        if not replaced or row is None:
            return False
        if row["bytes"] > COMPARED_BYTES_MAX and not _is_data(self._values[name]):
            wanted = {id(self._saved[other]) for other in replaced}
            found = reach.find({name: self._values[name]}, {*wanted, id(self._host.namespace)})
            is_holder = not wanted.isdisjoint(found.get(name, ()))
            if is_holder:
                merge.conflicts.append(FieldPath(name))
            return is_holder
        others = {other: value for other, value in self._saved.items() if other not in replaced}
        return self._comparer.are_equal(self._stored.value(step.base, name, others), new)

    def _keep_saved(self, merge: ThreeWayMerge, step: Cells, name: str, new: object) -> object:
        """Returns the saved value, and records a conflict if the cells have really changed it."""
        saved = self._values[name]
        base = self._compared_value(step.base, name)
        if not self._comparer.are_equal(base, new):
            merge.leave_as_saved(FieldPath(name), saved, base, new)
        return saved

    def _merge_assignment(self, merge: ThreeWayMerge, step: Cells, name: str, new: object,
                          differs: bool) -> object:
        """Returns the merged value of a variable that the cells have assigned or deleted."""
        saved = self._values[name]
        if self.references.variable_of(new) is saved:
            return saved
        is_other_class = is_a(saved, type) and differs  # the comparison knows classes only by name
        if self._comparer.are_equal(saved, new, must_read_all=True) and not is_other_class:
            self._redirect_holders(name, new)
            return saved
        if not differs and not step.has_assigned(name):  # a cell failed before it reached the assignment
            return saved
        # Even if it is stored as before, it may refer to a variable that has changed, as a slice does.
        if self._does_loop_win(merge, step, name, new):
            self._record_loop_conflict(merge, name, new)
            return saved
        return merge.replace(FieldPath(name), saved, new)

    def _pin(self, merge: ThreeWayMerge, step: Cells, name: str, new: object) -> None:
        """Leaves a variable of the set-up as saved, and records whether its present value differs."""
        saved = self._values[name]
        if not self._comparer.are_equal(saved, new, ignores_use=True):
            if self._does_loop_win(merge, step, name, new):
                self._record_loop_conflict(merge, name, new)
                return
            self.outcome.diverged.add(name)
        self._redirect_holders(name, new)

    def _record_loop_conflict(self, merge: ThreeWayMerge, name: str, new: object) -> None:
        """Records that the loop's value of a variable stays, although the cells have left it as `new`."""
        self._redirect_holders(name, new)
        merge.conflicts.append(FieldPath(name))
        is_model = kinds.is_a(new, *kinds.MODELS)
        if is_model and self._comparer.are_equal(self._values[name], new, ignores_use=True):
            merge.incidental.add(FieldPath(name))  # as after `model = model.eval()`
        elif name in self._assigned and new is not ABSENT and not kinds.is_immutable(new):
            self.outcome.reinitialized.add(name)

    def is_trained(self, name: str) -> bool:
        """Returns whether the variable has an object in which the loop has accumulated its work."""
        if kinds.is_immutable(self._values.get(name)) or name in self._code.targets:
            return False
        if name in self._code.assigned:
            return name in self._code.needs
        if name in self._code.created:
            return self._may_be_trained(name)
        before = self._compared_value(self._history.parent, name)
        return before is not ABSENT and not self._comparer.are_equal(before, self._values[name])

    def _redirect_holders(self, name: str, new: object) -> None:
        """Gives the objects that were built from an assigned value the saved one, which stays."""
        if name in self._code.assigned or not kinds.is_same_kind(new, self._values[name]):
            return
        if sum(value is new for value in self._present.variables.values()) == 1:
            self.references.link(new, self._values[name])
            self.references.explore([(new, self._values[name])])

    def _does_loop_win(self, merge: ThreeWayMerge, step: Cells, name: str, new: object) -> bool:
        """Returns whether the loop's value of a variable wins over a later assignment or `del`."""
        saved = self._values[name]
        code = self._code
        if name in self._scratch:
            return True
        if new is ABSENT and name in code.needs:
            return True
        if step.is_on_savepoint:
            return False
        if name in code.always_assigned:
            return True
        if kinds.is_immutable(saved) and name in code.created:
            return definitions.has_closure_state(saved)
        if self._history.is_restarted:
            return not kinds.is_immutable(saved) or name in code.assigned or self._has_cell_changed(name)
        if any(self._comparer.are_equal(saved, literal) for literal in code.literal_of(name) if literal):
            return False
        if name in code.created and new is not ABSENT and self._may_be_trained(name):
            return True
        base = self._compared_value(step.base, name)
        return merge.has_loop_changed(FieldPath(name), Versions(self._before(name), saved, base, new))

    def _has_cell_changed(self, name: str) -> bool:
        """Returns whether the unfinished cell may have changed the variable before the savepoint."""
        return not self._comparer.are_equal(self._before(name), self._values[name])

    def _may_be_trained(self, name: str) -> bool:
        """Returns whether code or type suggest that the loop changes an object which the cell created."""
        saved = self._values[name]
        if kinds.is_a(saved, "torch.Module", "torch.Optimizer", "torch.Parameter"):
            return True
        return name in self._code.operated_on and not kinds.is_settings(saved)
