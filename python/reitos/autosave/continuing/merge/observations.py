"""Finds the fields that later cells have changed, and whether the loop changes them too.

It compares stored versions and reads no source, so `optimizer.rate = 0.01` and `lower(optimizer)` give the same
result. A field is the loop's *progress* unless it had one value before the loop, at the savepoint, and when the
later cells started. An object that cannot be compared counts as one changed field of progress.
"""

from __future__ import annotations

import itertools
from typing import Any, NamedTuple

from reitos.autosave.continuing.comparing import fields, kinds
from reitos.autosave.continuing.comparing.live import UNKNOWN, LiveComparer
from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.autosave.continuing.merge.loop_code import LoopCode
from reitos.autosave.continuing.merge.outcome import Present
from reitos.autosave.continuing.merge.stored import Stored
from reitos.autosave.records.history import Cells, History
from reitos.state.common.reflection import ABSENT

COPIED_BYTES_MAX = 1 << 30  # a larger variable is not loaded once more
FIELDS_MAX = 1000  # changed fields of one variable


class Observation(NamedTuple):
    """A field that later cells have left as `new`. Either value may be ABSENT."""

    path: FieldPath
    saved: object
    new: object
    is_progress: bool


class Observer:
    """Use it after the savepoint is loaded into `namespace`, and before the merge."""

    def __init__(self, stored: Stored, history: History, savepoint: int, code: LoopCode, present: Present,
                 namespace: dict[str, Any]) -> None:
        self._stored = stored
        self._parent = history.parent
        self._savepoint = savepoint
        self._code = code
        self._present_version = present.version
        self._steps = history.merged_steps()
        self.present = present.variables
        self.saved = dict(namespace)
        pairs = {id(value): namespace[name] for name, value in self.present.items()
                 if name in namespace and not kinds.is_plain(value)}
        self._comparison = LiveComparer(namespace, lambda value: pairs.get(id(value), value), code.edited_later)
        self._is_trained: dict[str, bool] = {}

    def _load(self, version: int, name: str) -> object:
        """Returns a variable as a version has it, or UNKNOWN if it is too large."""
        row = self._stored.find_change(version, self._savepoint, name)
        if row is None:
            return self.saved[name]
        if row["bytes"] > COPIED_BYTES_MAX:
            return UNKNOWN
        return self._stored.value(version, name, self.saved)

    def _load_base(self, step: Cells, name: str) -> object:
        """Returns a variable as a step found it, with its own copies of the objects that the step replaced.

        After `model = Net()`, a trainer still holds the earlier model. That model differs from the savepoint's,
        although no later cell has changed it.
        """
        replaced = {other for other in step.assigned() if not kinds.is_immutable(self.saved.get(other))}
        row = self._stored.differing(step.base, step.end).get(name)
        if not replaced or row is None:
            return self._load(step.base, name)
        if row["bytes"] > COPIED_BYTES_MAX:
            return UNKNOWN
        others = {other: value for other, value in self.saved.items() if other not in replaced}
        return self._stored.value(step.base, name, others)

    def _loop_versions(self, name: str) -> list[int]:
        """Returns the versions that differ from the savepoint only by what the loop has done to a variable."""
        versions = {step.base for step in self._steps[:1]} | {self._parent}
        if name in self._code.created:
            versions.remove(self._parent)
        return sorted(versions)

    def is_trained(self, name: str) -> bool:
        """Returns whether the loop assigns a variable, or has changed its object."""
        if name in self._code.assigned:
            return True
        if kinds.is_immutable(self.saved.get(name)):
            return False
        if self._code.has_created_learner(name, self.saved.get(name)):
            return True
        if name not in self._is_trained:
            others = (self._load(version, name) for version in self._loop_versions(name))
            self._is_trained[name] = not all(self._comparison.are_equal(other, self.saved[name])
                                             for other in others if other is not ABSENT)
        return self._is_trained[name]

    def _changed_by(self, step: Cells, name: str) -> list[tuple[FieldPath, Any, Any]]:
        """Returns the path, the old value and the new value of each field that a step has changed."""
        new = self.present[name]
        if name in self._stored.differing(step.end, self._present_version):
            new = self._load(step.end, name)
        changed = self._comparison.changed_fields(FieldPath(name), self._load_base(step, name), new)
        found = list(itertools.islice(changed, FIELDS_MAX))
        if len(found) == FIELDS_MAX or step.has_gap:
            return [(FieldPath(name), UNKNOWN, new)]
        return found

    def observe_plain(self, name: str) -> list[Observation]:
        """Returns the change to a variable that now has a plain value. That of a module has a dotted name."""
        variable, *attributes = name.split(".")
        path = FieldPath(variable, tuple((fields.ATTRIBUTE, each) for each in attributes))
        saved = path.read(self.saved)
        if self._comparison.are_equal(saved, self.present[name]):
            return []
        return [Observation(path, saved, self.present[name], is_progress=self.is_trained(name))]

    def compare_settings(self, name: str) -> list[FieldPath]:
        """Returns the entries in which a new holder of settings differs from the saved one, or the variable."""
        if not kinds.is_settings(self.saved.get(name)) or name not in self.present:
            return [FieldPath(name)]
        changed = self._comparison.changed_fields(FieldPath(name), self.saved[name], self.present[name])
        return [path for path, _, _ in changed]

    def observe(self, name: str) -> list[Observation]:
        """Returns what later cells have changed inside a variable that none of them has assigned."""
        first: dict[FieldPath, object] = {}
        last: dict[FieldPath, object] = {}
        for step in self._steps:
            if name in step.touched():
                for path, old, new in self._changed_by(step, name):
                    first.setdefault(path, old)
                    last[path] = new
        before = self.saved
        if last and name not in self._code.created:
            before = {name: self._load(self._parent, name)}
        found = []
        for path, new in last.items():
            saved = path.read(self.saved)
            is_constant = all(self._comparison.are_equal(saved, old)
                              for old in (first[path], path.read(before)))
            found.append(Observation(path, saved, new, is_progress=not is_constant))
        return found
