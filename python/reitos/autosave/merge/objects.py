"""Applies a later change to an object of the savepoint, in place, so that all its holders see it.

Four values meet: `before` the cell, `saved`, `base` as the later cells found it, and `new` as they left it.
The loop has changed an object if `saved` differs from `before` or from `base`. Such an object stays as saved,
unless it is a dict or another holder of settings, whose entries are merged one by one.
"""

from __future__ import annotations

import collections
import gc
import sys
from typing import Any, NamedTuple

from reitos.autosave.merge import values
from reitos.autosave.merge.references import References
from reitos.autosave.merge.stored import UNKNOWN
from reitos.state.common.reflection import ABSENT, class_name, is_a

# Under these names, an object that the loop changes may hold settings, as in `trainer.args`.
SETTINGS_ATTRIBUTES = {"args", "cfg", "conf", "config", "hparams", "options", "settings"}
LIST_ITERATOR: type = type(iter([]))
DEPTH_MAX = 50  # below it, an object is replaced as a whole


class Change(NamedTuple):
    path: str  # as in `config['lr']`
    old: object  # either may be ABSENT; they are the same object after a change in place
    new: object


def _entry(holder: object, parts: dict[Any, Any], key: object) -> object:
    return UNKNOWN if holder is UNKNOWN else parts.get(key, ABSENT)


class ObjectMerge:
    """For the variables of one step. `kept` and `conflicts` grow with each call."""

    def __init__(self, references: References, variables: dict[str, object], earlier: list[Change],
                 is_on_savepoint: bool) -> None:
        self._references, self._comparison = references, references.comparison
        self._variables = set(map(id, variables.values()))
        self._earlier, self._is_on_savepoint = earlier, is_on_savepoint
        self._active: set[int] = set()  # the saved objects that are being merged
        self.kept: list[Change] = []
        self.conflicts: list[str] = []
        self.incidental: set[str] = set()  # conflicts that come from looking at an object, or drawing from it

    def _is_same(self, a: object, b: object) -> bool:
        """Of two entries. A variable is merged by itself, and not as a part of its holder."""
        a, b = self._references.variable_of(a), self._references.variable_of(b)
        return self._comparison.are_equal(a, b)

    def _is_variable(self, value: object) -> bool:
        return not values.is_scalar(value) and id(self._references.variable_of(value)) in self._variables

    def has_loop_changed(self, path: str, saved: object, before: object, base: object) -> bool:
        if self._is_on_savepoint:
            return False
        if not self._is_same(base, saved):
            return True
        for change in self._earlier:  # `saved` has that change, and `before` has not
            shorter, longer = sorted((change.path, path), key=len)
            if longer == shorter or longer.startswith((shorter + ".", shorter + "[")):
                return False
        return not self._is_same(before, saved)

    def merge(self, path: str, saved: object, before: object, base: object, new: object) -> object:
        """Takes an object that later cells did not replace. Returns `saved`, if that can hold the result."""
        if self._comparison.are_equal(base, new) or id(saved) in self._active:
            return saved
        self._active.add(id(saved))
        try:
            return self._merge(path, saved, before, base, new)
        finally:
            self._active.remove(id(saved))

    def _merge(self, path: str, saved: object, before: object, base: object, new: object) -> object:
        are_alike = values.is_same_kind(saved, base) and values.is_same_kind(saved, new)
        if are_alike and values.is_settings(saved) and self._has_plain_keys(saved, base, new):
            self._merge_entries(path, saved, before, base, new, None)
            return saved
        if not self.has_loop_changed(path, saved, before, base):
            return self.take(path, saved, new)
        if are_alike and values.has_only_attributes(saved):
            names = {name for name, part in values.entries(saved).items()
                     if name in SETTINGS_ATTRIBUTES and values.is_settings(part)}
            self._merge_entries(path, saved, saved, base, new, names)
            old, theirs = values.entries(base), values.entries(new)
            if names and all(self._is_same(old.get(name, ABSENT), theirs.get(name, ABSENT))
                             for name in (old.keys() | theirs.keys()) - names):
                return saved
        if not self._comparison.are_equal(saved, new):
            is_use = self._comparison.are_equal(base, new, ignores_use=True)
            self._note_conflict(path, is_use or values.is_random_generator(saved))
        return saved

    def _note_conflict(self, path: str, is_incidental: bool) -> None:
        self.conflicts.append(path)
        if is_incidental:
            self.incidental.add(path)

    @staticmethod
    def _has_plain_keys(*holders: object) -> bool:
        return all(values.is_immutable(key) for holder in holders for key in values.entries(holder))

    def _merge_entries(self, path: str, saved: object, before: object, base: object, new: object,
                       only: set[str] | None) -> None:
        if not values.is_same_kind(before, saved):
            before = UNKNOWN
        first = {} if before is UNKNOWN else values.entries(before)
        ours, old, theirs = values.entries(saved), values.entries(base), values.entries(new)
        for key in old | theirs:
            if only is None or key in only:
                entry = ours.get(key, ABSENT)
                merged = self._merge_entry(values.path_to(path, saved, key), entry, _entry(before, first, key),
                                           old.get(key, ABSENT), theirs.get(key, ABSENT))
                if merged is not entry:
                    values.set_entry(saved, key, merged)

    def merge_members(self, name: str, saved: object, before: object, base: object, new: object) -> None:
        """The data of a class or function, entry by entry."""
        first = values.members(before, True) if values.is_code(before) else values.members(base, True)
        ours, old, theirs = (values.members(each, True) for each in (saved, base, new))
        for key in old | theirs:
            entry = ours.get(key, ABSENT)
            merged = self._merge_entry(f"{name}.{key}", entry, first.get(key, ABSENT), old.get(key, ABSENT),
                                       theirs.get(key, ABSENT))
            if merged is not entry:
                values.set_member(saved, key, merged)

    def _merge_entry(self, path: str, saved: object, before: object, base: object, new: object) -> object:
        if self._is_same(base, new):
            return saved
        if self._is_changed_in_place(saved, new):
            return self.merge(path, saved, before, base, new)
        if not self.has_loop_changed(path, saved, before, base):
            return self.replace(path, saved, new)
        if not self._is_same(saved, new):
            self.conflicts.append(path)
        return saved

    def _is_changed_in_place(self, saved: object, new: object) -> bool:
        """No record tells this from an assignment to the entry. That matters only to other holders."""
        if values.is_immutable(saved) or saved is ABSENT or not values.is_same_kind(saved, new):
            return False
        if self._is_variable(saved) or self._is_variable(new) or self._references.is_split(saved):
            return False
        return len(self._active) < DEPTH_MAX

    # ---- objects that only later cells changed ----

    def replace(self, path: str, saved: object, new: object) -> object:
        if self._references.variable_of(new) is saved:  # it could not be changed in place
            self._references.unlink(new)
        adopted = new if new is ABSENT else self._references.adopt(new)
        self.kept.append(Change(path, saved, adopted))
        return adopted

    def take(self, path: str, saved: Any, new: Any) -> object:
        """Gives `saved` the contents of `new`, or else returns what replaces it."""
        if values.is_random_generator(saved):
            self._note_conflict(path, True)
            return saved
        if not values.is_same_kind(saved, new):
            return self.replace(path, saved, new)
        if values.has_base(saved, values.MODULE) and self._comparison.are_equal(saved, new, ignores_use=True):
            self._note_conflict(path, True)
            return saved
        if is_a(saved, list):
            self._take_list(path, saved, new)
        elif is_a(saved, dict) and not self._has_plain_keys(saved, new):
            return self.replace(path, saved, new)
        elif is_a(saved, dict) or values.has_only_attributes(saved):
            self._take_entries(path, saved, new)
        elif self._take_elements(saved, new):
            self.kept.append(Change(path, saved, saved))
        else:
            return self.replace(path, saved, new)
        return saved

    def _take_part(self, path: str, saved: object, new: object) -> object:
        if self._is_same(saved, new) or id(saved) in self._active:
            return saved
        if not self._is_changed_in_place(saved, new):
            return self.replace(path, saved, new)
        self._active.add(id(saved))
        try:
            return self.take(path, saved, new)
        finally:
            self._active.remove(id(saved))

    def _take_entries(self, path: str, saved: object, new: object) -> None:
        ours, theirs = values.entries(saved), values.entries(new)
        if values.has_base(saved, values.MODULE) and ours["training"] != theirs["training"]:
            theirs["training"] = ours["training"]
            self._note_conflict(path, True)
        for key in ours | theirs:
            entry = ours.get(key, ABSENT)
            taken = self._take_part(values.path_to(path, saved, key), entry, theirs.get(key, ABSENT))
            if taken is not entry:
                values.set_entry(saved, key, taken)

    def _take_elements(self, saved: Any, new: Any) -> bool:
        if type(saved) is set:
            members = [self._references.adopt(member) for member in new]
            saved.clear()
            saved.update(members)
            return True
        if type(saved) is collections.deque:
            items = [self._references.adopt(item) for item in new]
            saved.clear()
            saved.extend(items)
            return True
        if class_name(type(saved)) == values.ARRAY:
            if (saved.dtype, saved.shape) != (new.dtype, new.shape) or not saved.flags.writeable:
                return False
            saved[...] = new
            return True
        if not values.has_base(saved, values.TENSOR) or not saved.is_leaf or saved.is_sparse:
            return False
        is_expanded = any(size > 1 and not step for size, step in zip(saved.shape, saved.stride(), strict=True))
        if (saved.dtype, saved.shape) == (new.dtype, new.shape) and not is_expanded:
            with sys.modules["torch"].no_grad():
                saved.copy_(new)
        elif values.has_base(saved, values.PARAMETER):
            saved.data = new.data
        else:
            return False
        saved.requires_grad = new.requires_grad
        return True

    def find_remaining(self, saved: list[Any], new: list[Any]) -> list[int] | None:
        """The positions in `saved` of the items of `new`, if that only lacks some."""
        positions, candidates = [], iter(enumerate(saved))
        for item in new:
            position = next((index for index, old in candidates if self._is_same(old, item)), None)
            if position is None:
                return None
            positions.append(position)
        return positions

    def _take_list(self, path: str, saved: list[Any], new: list[Any]) -> None:
        old, new = list.copy(saved), list.copy(new)
        if len(old) == len(new):
            differing = [index for index in range(len(old)) if not self._is_same(old[index], new[index])]
            if len(differing) == 1:  # more may be a new order, in which no item has changed
                [index] = differing
                item = self._take_part(values.path_to(path, saved, index), old[index], new[index])
                list.__setitem__(saved, index, item)
                return
            for index in differing:
                list.__setitem__(saved, index, self._references.adopt(new[index]))
        elif (remaining := self.find_remaining(old, new)) is not None:
            _set_items(saved, [old[index] for index in remaining], remaining)
        elif (places := self.find_remaining(new, old)) is not None:
            origins = {place: origin for origin, place in enumerate(places)}
            items = [old[origins[place]] if place in origins else self._references.adopt(item)
                     for place, item in enumerate(new)]
            _set_items(saved, items, [origins.get(place) for place in range(len(new))])
        else:
            list.__setitem__(saved, slice(None), [self._references.adopt(item) for item in new])
        self.kept.append(Change(path, saved, saved))


def _set_items(saved: list[Any], items: list[Any], origins: list[int] | list[int | None]) -> None:
    """`origins`: where each item was. A loop over the list goes on after the last item that it has had."""
    iterators: list[Any] = [each for each in gc.get_referrers(saved) if type(each) is LIST_ITERATOR]
    positions = [len(saved) - iterator.__length_hint__() for iterator in iterators]
    list.__setitem__(saved, slice(None), items)
    for iterator, position in zip(iterators, positions, strict=True):
        passed = (index + 1 for index, origin in enumerate(origins) if origin is not None and origin < position)
        iterator.__setstate__(max(passed, default=0))
