"""Writes what later cells changed into the savepoint's objects, in place, so that all their holders see it.

A field gets its new value if the loop has left it alone. Otherwise it stays as saved, and is a conflict. The
fields of a dict or another holder of settings are judged one by one, and any other object is judged as a whole.
An object that cannot be changed in place is replaced by the present one.
"""

from __future__ import annotations

import collections
from collections.abc import Callable
from typing import Any, NamedTuple

from reitos.autosave.continuing.comparing import arrays, containers, fields, kinds
from reitos.autosave.continuing.comparing.fields import Key, Place
from reitos.autosave.continuing.comparing.live import UNKNOWN
from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.autosave.continuing.merge.outcome import Kept
from reitos.autosave.continuing.merge.references import References
from reitos.state.common.reflection import ABSENT

DEPTH_MAX = 50  # below it, an object is replaced as a whole


class Versions(NamedTuple):
    """One variable or field at four moments. Each may be ABSENT, and `before` and `base` may be UNKNOWN."""

    before: Any  # when the unfinished cell started
    saved: Any
    base: Any  # as the later cells found it
    new: Any  # as they left it


def _read_data(definition: object) -> dict[Key, Any]:
    return {(fields.ATTRIBUTE, name): part for name, part in fields.data_members(definition).items()}


class ThreeWayMerge:
    """Merges the variables of one step. `kept` and `conflicts` grow with each call."""

    def __init__(self, references: References, variables: dict[str, object], earlier: list[Kept],
                 is_on_savepoint: bool) -> None:
        self._references = references
        self._comparer = references.comparer
        self._variables = set(map(id, variables.values()))
        self._earlier = earlier
        self._is_on_savepoint = is_on_savepoint
        self._active: dict[int, object] = {}  # by id() of each saved object that is being merged: the new one
        self.kept: list[Kept] = []
        self.conflicts: list[FieldPath] = []
        self.incidental: set[FieldPath] = set()  # conflicts from looking at an object, or drawing from it

    def _is_same(self, a: object, b: object) -> bool:
        """Returns whether two fields are equal. A variable is merged by itself, not as part of its holder."""
        return self._comparer.are_equal(self._references.variable_of(a), self._references.variable_of(b))

    def _note_conflict(self, path: FieldPath, is_incidental: bool) -> None:
        self.conflicts.append(path)
        if is_incidental:
            self.incidental.add(path)

    def has_loop_changed(self, path: FieldPath, value: Versions) -> bool:
        """Returns whether the loop has changed a value, either before or after its savepoint."""
        if self._is_on_savepoint:
            return False
        if not self._is_same(value.base, value.saved):
            return True
        if self._is_same(value.before, value.saved):
            return False
        return not any(change.path.overlaps(path) for change in self._earlier)  # `before` lacks those changes

    def merge(self, path: FieldPath, value: Versions) -> object:
        """Merges an object that later cells changed in place. Returns `saved`, if that can hold the result."""
        if id(value.saved) in self._active:
            return value.saved
        self._active[id(value.saved)] = value.new
        try:
            return self._merge(path, value)
        finally:
            del self._active[id(value.saved)]

    def _merge(self, path: FieldPath, value: Versions) -> object:
        _, saved, base, new = value
        are_alike = kinds.is_same_kind(saved, base) and kinds.is_same_kind(saved, new)
        if are_alike and kinds.is_settings(saved) and all(map(fields.has_plain_keys, (saved, base, new))):
            self._merge_fields(path, value)
            return saved
        if not self.has_loop_changed(path, value):
            return self._take(path, saved, new)
        self.leave_as_saved(path, saved, base, new)
        return saved

    def leave_as_saved(self, path: FieldPath, saved: object, base: object, new: object) -> None:
        """Records a conflict with the loop. It is incidental if the cells have only used the object."""
        if self._comparer.are_equal(saved, new):
            return
        if base is UNKNOWN:  # it is too large to load
            base = saved
        is_use = kinds.is_random_generator(saved) or self._comparer.are_equal(base, new, ignores_use=True)
        self._note_conflict(path, is_use)

    def merge_members(self, path: FieldPath, value: Versions) -> None:
        """Merges the data of a class or function, field by field."""
        if not kinds.is_code(value.before):
            value = value._replace(before=value.base)
        self._merge_fields(path, value, _read_data)

    def _merge_fields(self, path: FieldPath, holder: Versions,
                      read: Callable[[Any], dict[Key, Any]] = fields.read_all) -> None:
        saved = read(holder.saved)
        base = saved if holder.base is holder.saved else read(holder.base)
        new = read(holder.new)
        changed = [key for key in base | new if not self._is_same(base.get(key, ABSENT), new.get(key, ABSENT))]
        before = dict.fromkeys(changed, UNKNOWN)
        if kinds.is_same_kind(holder.before, holder.saved):
            before = saved if holder.before is holder.saved else read(holder.before)
        for key in changed:
            value = Versions(*(parts.get(key, ABSENT) for parts in (before, saved, base, new)))
            if key[1] in kinds.rule_for(holder.saved).traces_of_use and kinds.is_scalar(value.new):
                self._note_conflict(path, True)  # a model keeps its mode
            else:
                self._merge_field(path.child(key), Place(holder.saved, key), value)

    def _merge_field(self, path: FieldPath, place: Place, value: Versions) -> None:
        """Merges a field that the later cells have changed."""
        merged = value.saved
        if self._is_changed_in_place(value.saved, value.new):
            merged = self.merge(path, value)
        elif not self.has_loop_changed(path, value):
            merged = self.replace(path, value.saved, value.new)
        elif not self._is_same(value.saved, value.new):
            self.conflicts.append(path)
        if merged is not value.saved:
            place.set(merged)

    def _is_changed_in_place(self, saved: object, new: object) -> bool:
        """Returns whether to treat a differing field as changed in place, rather than assigned.

        No record tells the two apart. The choice matters only to other holders of the object.
        """
        if kinds.is_immutable(saved) or saved is ABSENT or not kinds.is_same_kind(saved, new):
            return False
        if id(saved) in self._active:  # the field leads back to a holder
            return self._active[id(saved)] is new
        if any(id(self._references.variable_of(each)) in self._variables for each in (saved, new)):
            return False
        return not self._references.is_split(saved) and len(self._active) < DEPTH_MAX

    # ---- objects that only later cells changed ----

    def replace(self, path: FieldPath, saved: object, new: object) -> object:
        """Records that `new` replaces `saved`, and returns it with references to the savepoint's objects."""
        if self._references.variable_of(new) is saved:  # it could not be changed in place
            self._references.unlink(new)
        if new is ABSENT:
            adopted = new
        elif path.is_variable and path.variable.isidentifier():
            adopted = self._references.adopt_variable(new)
        else:
            self._references.note_replacement(new)
            adopted = self._references.adopt(new)
        self.kept.append(Kept(path, saved, adopted, self._is_on_savepoint))
        return adopted

    def _is_only_used(self, saved: object, new: object) -> bool:
        if kinds.is_random_generator(saved):
            return True
        if not kinds.rule_for(saved).traces_of_use:
            return False
        return self._comparer.are_equal(saved, new, ignores_use=True)

    def _take(self, path: FieldPath, saved: Any, new: Any) -> object:
        """Gives `saved` the contents of `new`, or else returns what replaces it."""
        if self._is_only_used(saved, new):
            self._note_conflict(path, True)
        elif not kinds.is_same_kind(saved, new) or kinds.is_a(saved, "builtins.dict", "keras.KerasSaveable"):
            # The keys of such a dict are objects, and the compiled functions of Keras only work on `new`.
            return self.replace(path, saved, new)
        elif kinds.has_only_attributes(saved):
            self._merge_fields(path, Versions(saved, saved, saved, new))
        elif containers.can_fill(saved, new):
            self._take_items(path, saved, new)
            self._merge_fields(path, Versions(saved, saved, saved, new), fields.OBJECT.read)
        elif arrays.overwrite(saved, new):
            self.kept.append(Kept(path, saved, saved, self._is_on_savepoint, is_in_place=True))
        else:
            return self.replace(path, saved, new)
        return saved

    def _take_items(self, path: FieldPath, saved: object, new: object) -> None:
        """Gives a sequence or set the items of `new`. Its iterators keep their indices, as in plain Python."""
        container = containers.of(saved)
        ours = list(container.contents(saved))
        theirs = list(container.contents(new))
        if len(ours) == len(theirs) and fields.has_plain_keys(saved):
            differing = [index for index, item in enumerate(ours) if not self._is_same(item, theirs[index])]
            if len(differing) <= 1:  # more may be a new order, in which no item has changed
                for index in differing:
                    key = fields.ITEM, index
                    item = ours[index]
                    value = Versions(item, item, item, theirs[index])
                    self._merge_field(path.child(key), Place(saved, key), value)
                return
        container.fill(saved, self._reusing_items(ours, theirs))
        self.kept.append(Kept(path, saved, saved, self._is_on_savepoint, is_in_place=True))

    def _reusing_items(self, old: list[Any], new: list[Any]) -> list[Any]:
        """Returns the items of `new`, with equal ones of `old` in their place, as frames may hold those too."""
        items = []
        left = collections.deque(old)
        removed = len(old) - len(new)
        for item in new:
            while removed > 0 and not self._is_same(left[0], item):
                left.popleft()
                removed -= 1
            if left and self._is_same(left[0], item):
                items.append(left.popleft())
                continue
            items.append(self._references.adopt(item))
            if removed < 0:
                removed += 1
            else:
                left.popleft()
        return items
