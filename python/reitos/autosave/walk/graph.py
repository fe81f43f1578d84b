"""Reads an image as a graph that describes its objects, without making them.

Numbers, strings, NumPy arrays, what is saved by name and a few other immutable values are real. Lists, tuples,
dicts and sets are real too, but may hold nodes. Every other object is a node. No reducer of a library runs, no
file is opened, and no memory is allocated on a device.
"""

from __future__ import annotations

import enum
import pathlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from reitos import _state
from reitos.state.common.record import text_of
from reitos.state.common.reflection import class_name, is_a
from reitos.state.common.restored import Report, missing_of
from reitos.state.objects import gaps, shared_memory, substitutes, weights
from reitos.state.objects.load import Context

ATOMS = frozenset({type(None), bool, int, float, complex, str, bytes})
# Calls of these make immutable values, which may be the keys of a dict or the types of an array.
VALUE_MODULES = {"datetime", "decimal", "fractions", "uuid"}
VALUE_MAKERS = {("builtins", "range"), ("builtins", "slice"), ("numpy", "dtype"), ("torch", "device"),
                ("torch", "Size"), ("numpy.core.multiarray", "scalar"), ("numpy._core.multiarray", "scalar"),
                ("reitos.state.objects.numpy_objects", "with_byte_order")}
PLACEHOLDERS = substitutes.Lost, substitutes.restore_lost


class Node:
    """Describes one object."""

    __slots__ = ()

    def children(self) -> Iterable[object]:
        raise NotImplementedError


class Instance(Node):
    """An object that has only attributes and slots. `shared` is its dict, if others refer to that too."""

    __slots__ = "attributes", "cls", "shared", "slots"

    def __init__(self, cls: Any) -> None:
        self.cls = cls
        self.attributes: dict[str, Any] = {}
        self.slots: dict[str, Any] = {}
        self.shared: Any = None

    def children(self) -> Iterable[object]:
        return self.cls, self.shared, *self.attributes.values(), *self.slots.values()


class Call(Node):
    """The result of Python's reduce protocol. The decoder fills it as it would fill the object."""

    __slots__ = "args", "function", "items", "pairs", "setter", "state"

    def __init__(self, function: Any, args: tuple[Any, ...]) -> None:
        self.function = function
        self.args = args
        self.items: list[Any] = []
        self.pairs: list[tuple[Any, Any]] = []
        self.state: Any = None
        self.setter: Any = None

    def append(self, item: object) -> None:
        self.items.append(item)

    def __setitem__(self, key: object, value: object) -> None:
        self.pairs.append((key, value))

    def children(self) -> Iterable[object]:
        return self.function, self.args, self.items, self.pairs, self.state


class Make(Node):
    """An object that make_TAG() and fill_TAG() of load.Context build."""

    __slots__ = "args", "state", "tag"

    def __init__(self, tag: str, args: tuple[Any, ...]) -> None:
        self.tag = tag
        self.args = args
        self.state: Any = None

    def children(self) -> Iterable[object]:
        return self.args, self.state


class Gap(Node):
    """An object that was not saved, or whose name is not found. `kind` is empty if its class is unknown."""

    __slots__ = "attributes", "exported", "kind", "path", "why"

    def __init__(self, path: str, why: str, kind: str = "") -> None:
        self.path = path
        self.why = why
        self.kind = kind
        self.attributes: dict[str, Any] = {}
        self.exported: tuple[str, Any] | None = None  # the method that imports its state, and that state

    def children(self) -> Iterable[object]:
        return ()  # a placeholder takes none of them


@dataclass
class SavedState:
    variables: dict[str, Any] = field(default_factory=dict)
    ambient: dict[str, Any] = field(default_factory=dict)
    missing: dict[str, str] = field(default_factory=dict)  # why each of the other variables is not there
    named: dict[int, Any] = field(default_factory=dict)  # by id(): the real objects that were saved by name
    gaps: list[Gap] = field(default_factory=list)
    unfound: list[Gap] = field(default_factory=list)  # those of them that stand for a name
    parameters: list[Make] = field(default_factory=list)  # PyTorch's weights, some of them twice
    owners: dict[int, Node] = field(default_factory=dict)  # by id() of the buffer that stands in for a node


def is_made(value: object, tag: str) -> bool:
    return isinstance(value, Make) and value.tag == tag


def name_of(function: Any) -> tuple[str, str]:
    """Returns the module and the name of a real class or function, or empty strings for a node."""
    if isinstance(function, Node):
        return "", ""
    if is_a(function, type):
        return class_name(function)
    return str(getattr(function, "__module__", "")), str(getattr(function, "__name__", ""))


def children_of(value: Any) -> Iterable[object]:
    """Returns what has to be built in order to build this part of a graph."""
    kind = type(value)
    if kind is dict:
        return *value, *value.values()
    if kind in (list, tuple, set, frozenset):
        return value
    if issubclass(kind, Node):
        return value.children()
    return ()


def _flatten(values: Iterable[object]) -> Iterator[object]:
    for value in values:
        if type(value) is tuple:
            yield from _flatten(value)
        else:
            yield value


def _is_shared(value: object) -> bool:
    """Returns whether it is the node of memory that other processes may have mapped."""
    return isinstance(value, Call) and value.function in (shared_memory.allocate, shared_memory.private_copy)


def _makes_value(function: Any) -> bool:
    name = name_of(function)
    if name in VALUE_MAKERS or name[0] in VALUE_MODULES:
        return True
    return is_a(function, type) and issubclass(function, (enum.Enum, pathlib.PurePath))


class _Reader:
    """The decoder's context. With `is_outline`, it imports nothing, so names become nodes too."""

    def __init__(self, namespace: dict[str, Any], build: Callable[[Node], Any], is_outline: bool) -> None:
        self.saved = SavedState()
        self.late: list[Any] = []  # the decoder's
        self._real = Context(namespace)
        self._build = build
        self._is_outline = is_outline
        self._buffers: dict[Node, Any] = {}
        self.reason = self._real.reason

    instance = Instance

    def _look_up(self, look_up: Callable[..., Any], *names: str) -> Any:
        if self._is_outline:
            return Call(look_up, names)
        try:
            found = look_up(*names)
        except Exception as error:  # noqa: BLE001 - an import may raise anything
            self.saved.unfound.append(self._add_gap(".".join(names), text_of(error)))
            return self.saved.unfound[-1]
        self.saved.named[id(found)] = found
        return found

    def find(self, module: str, name: str) -> Any:
        return self._look_up(self._real.find, module, name)

    def module(self, name: str) -> Any:
        return self._look_up(self._real.module, name)

    def _add_gap(self, path: str, why: str, kind: str = "") -> Gap:
        self.saved.gaps.append(Gap(path, why, kind))
        return self.saved.gaps[-1]

    def call(self, function: Any, args: tuple[Any, ...]) -> Any:
        if function is gaps.gap:
            return self._add_gap(*args)
        if any(function is placeholder for placeholder in PLACEHOLDERS):
            return self._add_gap(*args[:2])
        if _makes_value(function) and not any(isinstance(part, (Node, list, dict)) for part in _flatten(args)):
            return function(*args)
        return Call(function, args)

    def set_state(self, target: Any, state: Any, setter: Any = None) -> None:
        if isinstance(target, Gap):
            target.attributes, target.exported = state
        elif isinstance(target, Call):
            target.state = state
            target.setter = setter
        else:  # one of the values
            setter = self._build(setter) if setter else self._real.set_state
            setter(target, self._build(state))

    def make(self, tag: str, args: tuple[Any, ...]) -> Any:
        if tag == "instance":  # it only puts an object after its class, which the loader does anyway
            return args[1]
        node = Make(tag, args)
        if tag == "tensor" and weights.is_parameter_class(args[7]):
            self.saved.parameters.append(node)
        return node

    def fill(self, tag: str, node: Make, state: Any) -> None:
        """Gives a node its state. The contents of closure cells move to the cells' own nodes."""
        if tag == "function":
            for cell, content in zip(node.args[3] or (), state[7] or (), strict=False):
                cell.state = content
            state = *state[:7], None, *state[8:]
        elif tag == "suspended":
            for cell, content in state[3]:
                cell.state = content
        elif tag == "tensor" and state.get("requires_grad"):  # an image has this only for a leaf
            self.saved.parameters.append(node)
        node.state = state

    def realize(self, value: Any) -> Any:
        """Returns a real object for the base or the type of an array."""
        if not isinstance(value, Node):
            return value
        if isinstance(value, Make) and value.tag == "memoryview" and value.args[1] == 0:
            value = value.args[0] if _is_shared(value.args[0]) else value
        if value not in self._buffers:
            if _is_shared(value):
                content = value.args[2 if value.function is shared_memory.allocate else 0]
                self._buffers[value] = content
                self.saved.owners[id(content)] = value
            else:
                self._buffers[value] = self._build(value)
        return self._buffers[value]


def _decode(reader: _Reader, image: int | bytes, packs: Sequence[int], **options: object) -> SavedState:
    saved = reader.saved
    options.update(graph=reader, packs=tuple(packs))
    saved.missing = missing_of(Report(_state.decode(image, saved.variables, options)))
    return saved


def read(image: int | bytes, packs: Sequence[int] = (), namespace: dict[str, Any] | None = None) -> SavedState:
    """Reads a whole image. It imports the modules that the image names. `namespace` is that of `__main__`."""
    from reitos.autosave.walk.loading import build
    scope = {} if namespace is None else namespace
    reader = _Reader(scope, lambda node: build(node, scope), is_outline=False)
    return _decode(reader, image, packs, ambient=reader.saved.ambient.update)


def read_outline(image: int | bytes, packs: Sequence[int], name: str) -> SavedState:
    """Reads one variable without its arrays, and imports nothing."""
    reader = _Reader({}, lambda node: node, is_outline=True)
    return _decode(reader, image, packs, only={name}, without_arrays=True)
