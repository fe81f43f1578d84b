"""Outlines two objects of this process for comparison.py. Of the user's code, only pickling methods run.

An outline that travels to another process has digests, and leaves out what differs between processes. Here both
objects are at hand, so a node holds its data itself, and has all state that a savepoint stores. Nodes are made
only when the walk reaches them, so what both sides share is never read. Objects that can be neither read nor
saved, such as sockets, count as equal.
"""

from __future__ import annotations

import functools
import hashlib
import os
import types
from collections.abc import Callable, Iterator
from typing import Any

from reitos import _state
from reitos.autosave.continuing.comparing import arrays, containers, fields, kinds, shortcuts, traces
from reitos.autosave.continuing.comparing.comparison import Comparison, Field, Pair
from reitos.autosave.continuing.comparing.fields import ATTRIBUTE, FIXED, Key
from reitos.autosave.continuing.comparing.outline import Form, Node
from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.state.common.reflection import ABSENT, class_name, is_a
from reitos.state.daemon.channel import memory_file
from reitos.state.objects import substitutes
from reitos.state.objects.fingerprint import has_own_pickling

UNKNOWN = object()  # a value that was not saved, or is not worth loading. It equals nothing.
ORDER = FIXED, "order"  # the field that has the keys of a dict
SLICE_ITEMS = 256  # a longer container is compared in slices of this length

_has_own_pickling: Callable[[type], bool] = functools.lru_cache(4096)(has_own_pickling)


def _read_container(value: Any) -> tuple[object, dict[Key, Any]]:
    container = containers.of(value)
    size = container.base.__len__(value), container.capacity(value)
    if size[0] <= SLICE_ITEMS and fields.has_plain_keys(value):
        if is_a(value, dict):
            return None, fields.read_all(value) | {ORDER: list(container.contents(value))}
        return size, fields.read_all(value)
    items = list(container.base.__iter__(value))
    if is_a(value, dict):
        items += container.base.values(value)
    slices = {(FIXED, start): items[start:start + SLICE_ITEMS] for start in range(0, len(items), SLICE_ITEMS)}
    return size, slices | fields.OBJECT.read(value)


def _pickled_fields(value: object) -> dict[Key, Any]:
    """Returns what pickle stores of an object. Attributes that it stores as they are keep their names."""
    # Reading the dict creates it. A partial, exception or BytesIO reduces differently once it has an empty one.
    held = fields.attributes(value)
    reduced = value.__reduce_ex__(4)
    if isinstance(reduced, str):  # the name of a global, which may have been defined again
        return {(FIXED, reduced): held.get("__wrapped__", id(value))}
    parts = [*reduced[:3], *(list(items or ()) for items in reduced[3:5])]
    found: dict[Key, Any] = {(FIXED, index): part for index, part in enumerate(parts)}
    state: Any = found.get((FIXED, 2))
    if type(state) is dict and all(type(name) is str for name in state):
        del found[FIXED, 2]
        for name, part in state.items():
            found[ATTRIBUTE if held.get(name, ABSENT) is part else FIXED, name] = part
    return found


def _saved_digest(value: object, namespace: dict[str, Any]) -> bytes | None:
    """Returns a digest of the value as it would be saved, or None if it cannot be saved."""
    with os.fdopen(memory_file("compared"), "rb") as image:
        if _state.encode({"value": value}, image.fileno(), {"globals": namespace})["value"][0] == "missing":
            return None
        image.seek(0)
        digest = hashlib.sha256()
        while block := image.read(arrays.BLOCK_BYTES):
            digest.update(block)
        return digest.digest()


def _read(value: Any) -> tuple[object, dict[Key, Any]]:
    """Returns the data of a value, which is compared as a whole, and its fields. Raises if pickling does."""
    if kinds.is_scalar(value) or is_a(value, (bytearray, types.ModuleType)):
        return value, {}
    if arrays.is_dense(value):
        return value, {(ATTRIBUTE, name): part for name, part in arrays.attributes(value).items()}
    if kinds.is_a(value, "keras.Variable"):  # the class of its tensor depends on where it was created
        return value.numpy(), {(ATTRIBUTE, "_trainable"): value.trainable}
    if type(value) is tuple and len(value) > SLICE_ITEMS:
        return _read_container(value)
    if kinds.is_plain(value) and not fields.attributes(value):
        return repr(value), {}
    if is_a(value, (set, frozenset)) and (kinds.are_scalars(value) or all(map(kinds.is_plain_key, value))):
        return value, {}
    if is_a(value, containers.CLASSES):
        return _read_container(value)
    if is_a(value, type):
        return class_name(value), {}
    if type(value) is types.FunctionType:
        return value.__code__, fields.read_all(value)
    if type(value) is types.MethodType:
        return None, fields.read_all(value) | {(FIXED, "__func__"): value.__func__}
    if kinds.is_a(value, "torch.Tensor"):
        raise TypeError("only the saver can read a tensor that is not dense")
    if kinds.has_only_attributes(value) and not _has_own_pickling(type(value)):
        return None, fields.read_all(value)
    settings = fields.read(value) if kinds.rule_for(value).only else {}
    return None, _pickled_fields(value) | settings


class _LiveNode(Node):
    """Has its data in `value`, in place of a digest."""

    __slots__ = ()

    def equals(self, other: Node) -> bool:
        if not kinds.is_same_kind(self.value, other.value):
            return False
        if kinds.is_a(self.value, *kinds.ARRAYS):
            return arrays.have_same_elements(self.value, other.value)
        return bool(self.value == other.value)


class _LazyOutline:
    """The nodes of any values, each made at its first use."""

    def __init__(self, comparer: LiveComparer, ignores_use: bool) -> None:
        self._comparer = comparer
        self._ignores_use = ignores_use
        self.values: dict[int, Any] = {}  # by number, which is the id()
        self._nodes: dict[int, Node] = {}

    def add(self, value: object) -> int:
        self.values[id(value)] = value
        return id(value)

    def add_root(self, value: object) -> int:
        """Returns the number of a new node whose only field is the value."""
        number = self.add([value])
        self._nodes[number] = Node(Form.OBJECT, "", "", parts={(FIXED, 0): self.add(value)})
        return number

    def __getitem__(self, number: int) -> Node:
        if number not in self._nodes:
            self._nodes[number] = self._describe(self.values[number])
        return self._nodes[number]

    def _describe(self, value: object) -> Node:
        node = _LiveNode(Form.OBJECT, f"{type(value).__module__}.{type(value).__qualname__}", "")
        try:
            if self._ignores_use and kinds.is_a(value, "keras.KerasSaveable"):  # its pickle is one archive
                parts = fields.read_all(value)
            else:
                node.value, parts = _read(value)
        except Exception:  # a library may refuse to pickle an object in any way
            if not kinds.has_only_attributes(value):
                node.value = _saved_digest(value, self._comparer.namespace)
                node.form = Form.UNREAD if node.value is None else Form.DATA
                return node
            parts = fields.read_all(value)
        if self._ignores_use:
            parts = traces.leave_out(value, parts, self._comparer.edited)
        node.parts = {key: self.add(part) for key, part in parts.items()}
        return node


class _LiveComparison(Comparison):
    def __init__(self, nodes: _LazyOutline, old: object, new: object, comparer: LiveComparer) -> None:
        super().__init__(nodes, nodes, (nodes.add_root(old), nodes.add_root(new)))
        self._values = nodes.values
        self._compared = id(old), id(new)
        self._comparer = comparer

    def is_known_equal(self, old: int, new: int) -> bool:
        if (old, new) == self._compared:
            return False
        if (old, new) in self.reached_by:
            return True
        a = self._values[old]
        b = self._values[new]
        if _is_plainly_equal(a, b) or self._comparer.variable_of(a) is self._comparer.variable_of(b):
            return True
        return type(a) is list and len(a) == SLICE_ITEMS and shortcuts.are_same_samples(a, b)

    def follow(self, field: Field, pair: Pair, is_equal: bool) -> bool:
        """Puts off the fields without a name, so that a shared object is found where it can be assigned."""
        if super().follow(field, pair, is_equal) and field.key[0] == FIXED:
            self.queue.rotate()
        return is_equal

    def locate(self, path: FieldPath, field: Field) -> tuple[FieldPath, Any, Any]:
        """Returns the innermost field around this one that can be assigned, with its two values."""
        chain = [field]
        while chain[-1].holders in self.reached_by:
            chain.append(self.reached_by[chain[-1].holders])
        found = chain.pop()  # it has the compared values
        for inner in reversed(chain):
            if inner.key[0] not in (ATTRIBUTE, fields.ITEM) or is_a(self._values[inner.holders[0]], tuple):
                break
            found = inner
            path = path.child(inner.key)
        old, new = (ABSENT if number is None else self._values[number] for number in (found.old, found.new))
        return path, old, new


def _is_plainly_equal(a: object, b: object) -> bool:
    """Returns True if two values are equal at first sight. False leaves the question open."""
    if a is b or type(a) is substitutes.Lost or type(b) is substitutes.Lost:  # a resource that was not saved
        return True
    return shortcuts.are_same_scalars(a, b)


class LiveComparer:
    """Compares objects by content.

    `variable_of` returns the savepoint's value for that of a present variable, and any other as it is. Inside
    another object, such a value counts as equal to the savepoint's: its changes are not those of its holders.
    `edited` are the attributes that the user's statements have set, which therefore are no traces of use.
    """

    def __init__(self, namespace: dict[str, Any], variable_of: Callable[[object], object],
                 edited: frozenset[str] = frozenset()) -> None:
        self.namespace = namespace
        self.edited = edited
        self.variable_of = variable_of

    def are_equal(self, a: object, b: object, ignores_use: bool = False, must_read_all: bool = False) -> bool:
        """Returns whether two values are equal. With `must_read_all`, unreadable objects count as different."""
        if a is UNKNOWN or b is UNKNOWN:
            return False
        if _is_plainly_equal(a, b):
            return True
        if a is ABSENT or b is ABSENT or kinds.is_scalar(a):
            return False
        if shortcuts.are_same_samples(a, b):
            return True
        comparison = _LiveComparison(_LazyOutline(self, ignores_use), a, b, self)
        if any(comparison.walk(is_depth_first=True)):
            return False
        return not (must_read_all and comparison.unread)

    def changed_fields(self, path: FieldPath, old: object, new: object) -> Iterator[tuple[FieldPath, Any, Any]]:
        """Yields the innermost fields that differ, with both values, except for traces of use and dicts' order.

        An array, a tuple, a long container or a list of another length is one field. Of a class or function,
        only the data is compared.
        """
        if kinds.is_code(old) and kinds.is_same_kind(old, new):
            old, new = (types.SimpleNamespace(**fields.data_members(each)) for each in (old, new))
        if _is_plainly_equal(old, new):
            return
        comparison = _LiveComparison(_LazyOutline(self, True), old, new, self)
        seen = set()
        for field in comparison.walk(is_depth_first=True):
            if ORDER in (field.key, comparison.reached_by.get(field.holders, field).key):
                continue
            where, before, after = comparison.locate(path, field)
            if where not in seen and not kinds.is_random_generator(before):
                seen.add(where)
                yield where, before, after
