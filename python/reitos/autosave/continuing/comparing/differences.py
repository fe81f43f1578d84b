"""Finds the fields in which the edited set-up differs from an outline.

The two graphs are walked together, nearest objects first. Objects of one class in the same place are *paired*,
and compared field by field. Each object has at most one partner, so a field that now refers to another of the
program's objects is a difference of that field, and not of the object. If that field was the nearest,
as in `use = both[0]`, the other places show the mistake, and the walk starts again without that pair.
"""

from __future__ import annotations

import collections
import dataclasses
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.continuing.comparing import containers, digests, fields, kinds, outline, parcel
from reitos.autosave.continuing.comparing.comparison import Comparison, Field, Pair
from reitos.autosave.continuing.comparing.outline import Form, Node, Outline
from reitos.autosave.continuing.comparing.scopes import Scopes
from reitos.state.objects.weights import is_weight

CODE_FIELDS = fields.SCOPE, fields.FIXED, fields.CELL, fields.DEFAULT  # only edited code adds or removes one
WALKS_MAX = 4
LIKENESS_DEPTH = 4  # levels of fields that tell two candidates for a pair apart
DEFINITIONS = "builtins.function", "builtins.type", "builtins.staticmethod", "builtins.classmethod"


@dataclass
class Difference:
    """A field of the outline's node `holder`. `old` is None if it was added, and `new` if it was removed."""

    holder: int
    key: fields.Key
    old: Node | None
    new: Node | None
    number: int | None  # of the new value in the parcel
    is_in_place: bool = False  # the value stays the same object, and gets other contents
    changes_weights: bool = False  # it adds weights to the program, or removes some
    is_switch: bool = False  # from one container that both set-ups have to another
    is_noise: bool = False  # the new value depends on the clock or on an unseeded draw


@dataclass
class Differences:
    """The effect of an edit. It holds none of the program's objects, so any process can unpickle it."""

    reference: Outline
    found: list[Difference] = field(default_factory=list)
    unread: list[tuple[int, fields.Key]] = field(default_factory=list)  # fields that were not compared
    parcel: bytes = b""
    failures: dict[int, str] = field(default_factory=dict)  # why new values are not in the parcel
    has_other_draws: bool = False  # the set-ups leave a global random generator in different states

    def mark_noise(self, varied: Differences) -> None:
        """Marks the fields whose new value is another in `varied`, a run with other clocks and seeds."""
        others = {(each.holder, each.key): each.new for each in varied.found}
        for each in self.found:
            other = others.get((each.holder, each.key))
            if each.new is not None:
                each.is_noise = other is None or not each.new.equals(other)


def _items(node: Node) -> list[int]:
    return [number for key, number in node.parts.items() if key[0] == fields.ITEM]


def _has_unpaired_weight(nodes: list[Node], start: int | None, paired: dict[int, int]) -> bool:
    todo = [] if start is None else [start]
    seen = set(todo)
    while todo:
        number = todo.pop()
        if nodes[number].form is Form.WEIGHT and nodes[number].shape != () and number not in paired:
            return True
        further = {part for part in nodes[number].parts.values() if part not in seen and part not in paired}
        seen |= further
        todo += further
    return False


class _PairingComparison(Comparison):
    """A walk in which each object has at most one partner, and which avoids the `mistaken` pairs."""

    old: list[Node]
    new: list[Node]

    def __init__(self, reference: Outline, nodes: list[Node], values: list[Any], mistaken: set[Pair]) -> None:
        super().__init__(reference.nodes, nodes)
        self.values = values
        self.result = Differences(reference)
        self.new_of = {0: 0}
        self.old_of = {0: 0}
        self._mistaken = mistaken
        self._in_place: set[Field] = set()
        self._rearranged: list[Pair] = []
        self._rivals: list[Pair] = []  # they share a place, but one has another partner

    def run(self) -> None:
        while self.queue or self._rearranged:
            for found in self.walk():
                self._note(found)
            if self._rearranged:  # last, since other paths tell best which item is which
                self._pair_items(*self._rearranged.pop())
        self.result.unread = [(each.holders[0], each.key) for each in self.unread]
        for each in self.result.found:
            old = self.old[each.holder].parts.get(each.key)
            is_lost = _has_unpaired_weight(self.old, old, self.new_of)
            each.changes_weights = is_lost or _has_unpaired_weight(self.new, each.number, self.old_of)
            if old in self.new_of and each.number in self.old_of and not each.is_in_place:
                each.is_switch = isinstance(self.values[each.number], containers.MUTABLE_CLASSES)

    def _is_alike(self, old: int, new: int, depth: int = LIKENESS_DEPTH) -> bool:
        before = self.old[old]
        after = self.new[new]
        if not before.equals(after) or before.parts.keys() != after.parts.keys():
            return False
        if not depth:
            return True
        return all(self._is_alike(part, after.parts[key], depth - 1) for key, part in before.parts.items())

    def find_mistaken(self) -> set[Pair]:
        """Returns the pairs of which both objects have a better partner in another place."""
        for_old = dict(self._rivals)
        for_new = {new: old for old, new in self._rivals}
        mistaken = set()
        for old, other_new in for_old.items():
            new = self.new_of.get(old)
            if new not in for_new:
                continue
            are_single = other_new not in self.old_of and for_new[new] not in self.new_of
            if are_single or (self._is_alike(old, other_new) and not self._is_alike(old, new)):
                mistaken.add((old, new))
        return mistaken

    def _note(self, found: Field) -> None:
        (holder, _), key, old, new = found
        if key[0] in CODE_FIELDS and None in (old, new):
            return
        before = None if old is None else self.old[old]
        after = None if new is None else self.new[new]
        self.result.found.append(Difference(holder, key, before, after, new, found in self._in_place))

    def _is_rearranged(self, old: int, new: int) -> bool:
        """Returns whether a list or tuple of objects has other items than before."""
        if self.old[old].form is not Form.OBJECT:
            return False
        if self.old[old].shape != self.new[new].shape:
            return True
        if not isinstance(self.values[new], list):
            return False
        before = [self.old[item].kind for item in _items(self.old[old])]
        return before != [self.new[item].kind for item in _items(self.new[new])]

    def _pair(self, old: int, new: int) -> bool:
        """Makes two nodes partners unless either has another. Returns whether they are partners."""
        if self.new_of.get(old) == new:
            return True
        if (old, new) in self._mistaken:
            return False
        if old in self.new_of or new in self.old_of:
            self._rivals.append((old, new))
            return False
        self.new_of[old] = new
        self.old_of[new] = old
        if self._is_rearranged(old, new):
            self._rearranged.append((old, new))
        elif self.old[old].form is self.new[new].form:
            self.queue.append((old, new))
        return True

    def _pair_items(self, old: int, new: int) -> None:
        """Pairs the items of a list that has gained or lost some: those with equal fields, then by class."""
        def signature(nodes: list[Node], number: int, is_exact: bool) -> object:
            node = nodes[number]
            return node.kind, node.digest, tuple(nodes[part].digest for part in node.parts.values() if is_exact)

        for is_exact in (True, False):
            waiting = collections.defaultdict(list)
            for item in reversed(_items(self.old[old])):
                if item not in self.new_of and self.old[item].form is not Form.PLAIN:
                    waiting[signature(self.old, item, is_exact)].append(item)
            for item in _items(self.new[new]):
                alike = waiting[signature(self.new, item, is_exact)]
                if alike and item not in self.old_of and not isinstance(self.values[item], (tuple, list)):
                    self._pair(alike.pop(), item)

    def follow(self, field: Field, pair: Pair, is_equal: bool) -> bool:
        old, new = pair
        after = self.new[new]
        is_equal = is_equal and not self._is_rearranged(old, new)
        if after.form is Form.PLAIN or isinstance(self.values[new], tuple):  # its identity means nothing
            if self.old[old].parts and pair not in self.reached_by:
                self.reached_by[pair] = field
                (self.queue if is_equal else self._rearranged).append(pair)
            return is_equal
        is_container = isinstance(self.values[new], containers.MUTABLE_CLASSES)
        if is_equal:
            return self._pair(old, new) or not (after.parts or is_container)
        is_weight = self.old[old].form is after.form is Form.WEIGHT
        if (is_container or is_weight) and self._pair(old, new):
            self._in_place.add(field)
        return False

    def new_value(self, difference: Difference) -> Any:
        """Returns the value to send. For a change in place it is the contents, since the object is shared."""
        assert difference.number is not None
        value = self.values[difference.number]
        if not difference.is_in_place:
            return value
        if kinds.is_a(value, "keras.Variable"):
            return value.numpy()
        if is_weight(value):
            return value.detach()
        return containers.of(value).contents(value)


def _compare(reference: Outline, scopes: Scopes) -> _PairingComparison:
    """Returns the first walk that has no mistaken pairs, or else the last one."""
    nodes, values = outline.walk(scopes)
    avoided: set[Pair] = set()
    for _ in range(WALKS_MAX):
        comparison = _PairingComparison(reference, nodes, values, avoided)
        comparison.run()
        mistaken = comparison.find_mistaken()
        if not mistaken:
            break
        avoided |= mistaken
    return comparison


def find(reference: Outline, scopes: Scopes) -> Differences:
    """Returns how a program that is about to start its loop differs from the outline."""
    comparison = _compare(reference, scopes)
    result = comparison.result
    missing = [each for each in result.found if each.new is None]
    if reference.is_savepoint:  # weights and additional fields are the loop's work
        result.found = [each for each in result.found if each.new is not None and not _is_trained(each)]
    if not result.found and not result.unread:
        return Differences(Outline([]))
    result.has_other_draws = not reference.draws.items() <= digests.of_global_generators().items()
    shared = {id(comparison.values[new]): old for new, old in comparison.old_of.items()
              if not kinds.is_a(comparison.values[new], "builtins.module",
                                "builtins.builtin_function_or_method")}
    shared[id(scopes.namespace)] = parcel.GLOBALS
    values = {}
    for each in result.found:
        if each.number is not None:
            value = comparison.new_value(each)
            if each.is_in_place:  # another field may get the object itself
                each.number = -each.number
            values[each.number] = value
    result.parcel, result.failures = parcel.pack(values, shared)
    nodes = [dataclasses.replace(node, rows=None) if node.rows else node for node in reference.nodes]
    if reference.is_savepoint:  # without the fields that the loop has added, it stands for the set-up
        for holder in {each.holder for each in missing}:
            nodes[holder] = dataclasses.replace(nodes[holder], parts=dict(nodes[holder].parts))
        for each in missing:
            nodes[each.holder].parts.pop(each.key, None)
    result.reference = Outline(nodes, reference.is_savepoint)
    return result


def _is_trained(difference: Difference) -> bool:
    if difference.old is None or difference.new is None:
        return False
    return difference.new.form is Form.WEIGHT and difference.old.shape == difference.new.shape
