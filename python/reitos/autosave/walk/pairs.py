"""The pairs of a saved and a live object whose state is in Python's containers and attributes.

A pair lists the parts through which the walk goes on, and writes the saved contents into the live object. Saved
values win, except for numbers with which a library refers to something in its own process.
"""

from __future__ import annotations

import collections
import re
import types
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Protocol

from reitos.autosave import NotResumable
from reitos.autosave.walk.graph import ATOMS, Call, Gap, Instance, Make, Node
from reitos.state.common.reflection import ABSENT, DICT, cell_content, is_a, is_library_class
from reitos.state.common.user_code import is_own_module
from reitos.state.objects import attributes, gaps, reducers

HANDLE_NAME = re.compile(r"(^|_)(pid|ppid|tid|fd|fileno|handle|port|ptr|pointer|ident)$", re.I)
ADDRESSES = range(1 << 46, 1 << 48, 8)  # where Linux maps a program's heap and libraries
METHODS = types.FunctionType, staticmethod, classmethod, property  # which a loop may replace in a class

Part = tuple[object, Any, Any]  # a step of the path, the saved part, and the live one or ABSENT


class Mismatch(NotResumable):
    """The set-up has not made what the savepoint needs."""


class Builder(Protocol):
    """The part of loading.Loader that pairs use."""

    def value(self, saved: Any) -> Any:
        """Returns the live object for a part of the graph, with its saved contents."""

    def slot(self, saved: Any, fresh: Any) -> Any:
        """Returns what is to replace `fresh`. Either may be ABSENT."""

    def fill(self, node: Call, target: Any) -> None:
        """Gives an object the items and the state of a reducer's result."""

    def build(self, node: Node) -> Any:
        """Returns a new object for a node, even if that has a partner."""


class Key:
    """The step to an item. A pair gives it as the live part too if the key needs a partner first."""

    __slots__ = ("value",)

    def __init__(self, value: object) -> None:
        self.value = value

    def __str__(self) -> str:
        return f"[{self.value!r}]" if type(self.value) in ATOMS else "[...]"


def is_address(value: object) -> bool:
    return type(value) is int and value in ADDRESSES


def has_only_atoms(values: Iterable[object]) -> bool:
    return ATOMS.issuperset(map(type, values))


class Pair:
    """By itself, it keeps the live object as it is."""

    keeps_identity = True  # if not, the saved object replaces the live one, and only their parts are paired
    is_library: bool | None = None  # None for a container, which counts as its holder does
    is_in_library = False  # the walk sets it

    def __init__(self, saved: Any, live: Any) -> None:
        self.saved = saved
        self.live = live

    def parts(self) -> Iterable[Part]:
        return ()

    def write(self, builder: Builder) -> None:
        """Writes the saved contents into the live object."""

    def _choose(self, builder: Builder, name: object, saved: Any, fresh: Any) -> Any:
        """Returns the new value of an attribute or item."""
        if self.is_in_library and type(saved) is int and type(fresh) is int:
            is_handle = type(name) is str and HANDLE_NAME.search(name)
            if is_handle or (is_address(saved) and is_address(fresh)):
                return fresh
        return builder.slot(saved, fresh)


class Replaced(Pair):
    """An immutable or native object that is built again, around the live partners of its parts."""

    keeps_identity = False

    def __init__(self, saved: Any, live: Any, parts: Iterable[Part]) -> None:
        super().__init__(saved, live)
        self._parts = parts

    def parts(self) -> Iterable[Part]:
        return self._parts


def attribute_parts(saved: Mapping[Any, Any], live: Mapping[str, Any]) -> Iterator[Part]:
    for name, value in saved.items():
        if type(value) not in ATOMS:
            yield f".{name}", value, live.get(name, ABSENT)


def item_parts(saved: Iterable[Any], live: Iterable[Any]) -> Iterator[Part]:
    if has_only_atoms(saved):
        return
    partners = iter(live)
    for index, value in enumerate(saved):
        partner = next(partners, ABSENT)
        if type(value) not in ATOMS:
            yield Key(index), value, partner


class Attributes(Pair):
    """An object with attributes. A library's keeps those that the savepoint lacks, which adapters leave out."""

    def __init__(self, saved: Any, live: Any, fields: Mapping[str, Any], cls: Any = None) -> None:
        super().__init__(saved, live)
        self.is_library = is_library_class(type(live))
        self._fields = fields
        self._cls = cls
        self._is_whole = not self.is_library and not isinstance(saved, (Gap, Call))  # a reducer may omit some
        if gaps.is_plumbing(live):
            self._fields = gaps.select_payload(live, dict(fields))
            self._is_whole = False

    def parts(self) -> Iterator[Part]:
        if isinstance(self._cls, Node):
            yield ".__class__", self._cls, type(self.live)
        yield from attribute_parts(self._fields, attributes.snapshot(self.live))

    def write(self, builder: Builder) -> None:
        fresh = attributes.snapshot(self.live)
        for name, saved in self._fields.items():
            old = fresh.get(name, ABSENT)
            new = self._choose(builder, name, saved, old)
            if new is not old:
                attributes.assign(self.live, name, new)
        if self._is_whole:
            for name in fresh.keys() - self._fields.keys():
                attributes.assign(self.live, name, ABSENT)


class SharedDict(Attributes):
    """An instance whose dict is an object of its own, as with `self.__dict__ = shared`."""

    def __init__(self, saved: Instance, live: Any) -> None:
        super().__init__(saved, live, saved.slots, saved.cls)
        self._is_whole = False

    def parts(self) -> Iterator[Part]:
        yield from super().parts()
        yield "", self.saved.shared, attributes.instance_dict(self.live)

    def write(self, builder: Builder) -> None:
        super().write(builder)
        fresh = attributes.instance_dict(self.live)
        shared = builder.slot(self.saved.shared, fresh)
        if shared is not fresh:
            object.__setattr__(self.live, "__dict__", shared)


class Unsaved(Attributes):
    """A gap. The fresh object gets the attributes, and then the state that the saved one has exported."""

    def __init__(self, saved: Gap, live: Any) -> None:
        super().__init__(saved, live, saved.attributes)

    def write(self, builder: Builder) -> None:
        super().write(builder)
        if self.saved.exported:
            method, state = self.saved.exported
            gaps.import_state(self.live, method, builder.value(state))


class Items(Pair):
    """A list or deque. `fields` are the attributes of a subclass."""

    def __init__(self, saved: Any, live: Any, items: list[Any], fields: Pair | None = None) -> None:
        super().__init__(saved, live)
        self._items = items
        self._fields = fields
        self._base: Any = list if is_a(live, list) else collections.deque

    def parts(self) -> Iterator[Part]:
        yield from item_parts(self._items, self._base.__iter__(self.live))
        if self._fields:
            yield from self._fields.parts()

    def write(self, builder: Builder) -> None:
        fresh = list(self._base.__iter__(self.live))
        items = self._items
        if not has_only_atoms(items) or (self.is_in_library and any(map(is_address, items[:1]))):
            partners = iter(fresh)
            chosen = [self._choose(builder, None, item, next(partners, ABSENT)) for item in items]
            items = [item for item in chosen if item is not ABSENT]
        if len(items) != len(fresh) or any(new is not old for new, old in zip(items, fresh, strict=True)):
            self._base.clear(self.live)
            self._base.extend(self.live, items)
        if self._fields:
            self._fields.write(builder)


class Entries(Pair):
    """A dict. `fields` are the attributes of a subclass."""

    def __init__(self, saved: Any, live: Any, entries: Iterable[tuple[Any, Any]],
                 fields: Pair | None = None) -> None:
        super().__init__(saved, live)
        self._entries = list(entries)
        self._fields = fields
        self._base: Any = collections.OrderedDict if is_a(live, collections.OrderedDict) else dict
        keys = list(self._base.keys(live))
        has_addresses = all(is_address(key) for key, _ in self._entries) and all(map(is_address, keys))
        if has_addresses and len(keys) == len(self._entries):  # those of another process, in the same order
            self._entries = [(key, value) for key, (_, value) in zip(keys, self._entries, strict=True)]

    def parts(self) -> Iterator[Part]:
        for key, value in self._entries:
            if type(value) in ATOMS:
                continue
            step = Key(key)
            yield step, value, dict.get(self.live, key, ABSENT) if type(key) in ATOMS else step
        if self._fields:
            yield from self._fields.parts()

    def write(self, builder: Builder) -> None:
        fresh = list(self._base.keys(self.live))
        entries = []
        for saved_key, saved in self._entries:
            key = builder.value(saved_key)
            value = self._choose(builder, key, saved, dict.get(self.live, key, ABSENT))
            if value is not ABSENT:
                entries.append((key, value))
        keys = [key for key, _ in entries]
        if not (has_only_atoms(keys) and has_only_atoms(fresh) and keys == fresh):  # others may be iterating
            self._base.clear(self.live)
        for key, value in entries:
            self._base.__setitem__(self.live, key, value)
        if self._fields:
            self._fields.write(builder)


def _iterate_alike(one: set[Any], other: set[Any]) -> bool:
    """Returns whether two sets of atoms have the same order, and tables of the same size."""
    return one.__sizeof__() == other.__sizeof__() and list(one) == list(other)


def can_refill(saved: set[Any], live: set[Any]) -> bool:
    """Returns False if the live set would get another order. The saved set then replaces it."""
    if not has_only_atoms(saved) or any(map(is_address, saved)):
        return True
    return _iterate_alike(saved, set(saved)) or (has_only_atoms(live) and _iterate_alike(saved, live))


class Members(Pair):
    """A set."""

    def write(self, builder: Builder) -> None:
        if has_only_atoms(self.saved) and has_only_atoms(self.live) and _iterate_alike(self.saved, self.live):
            return
        members = self.saved if has_only_atoms(self.saved) else [builder.value(each) for each in self.saved]
        if self.is_in_library and all(map(is_address, [*members, *self.live])) and self.live:
            return
        self.live.clear()
        self.live.update(members)


class Cell(Pair):
    """A closure cell."""

    def parts(self) -> Iterator[Part]:
        for content in self.saved.state or ():
            yield "", content, next(iter(cell_content(self.live)), ABSENT)

    def write(self, builder: Builder) -> None:
        for content in self.saved.state or ():
            new = builder.slot(content, next(iter(cell_content(self.live)), ABSENT))
            if new is not ABSENT:
                self.live.cell_contents = new


class Function(Pair):
    """A function with the same code. Its state is in its closure, its defaults and its attributes."""

    def __init__(self, saved: Make, live: types.FunctionType) -> None:
        super().__init__(saved, live)
        self.is_library = not is_own_module(live.__globals__.get("__name__"))
        _, _, _, self._defaults, self._keywords, _, held, *_ = saved.state
        self._fields: dict[str, Any] = held or {}

    def parts(self) -> Iterator[Part]:
        live = self.live
        cells = zip(live.__code__.co_freevars, self.saved.args[3] or (), live.__closure__ or (), strict=True)
        for name, saved, cell in cells:
            yield f".<{name}>", saved, cell
        yield ".__defaults__", self._defaults, live.__defaults__
        yield ".__kwdefaults__", self._keywords, live.__kwdefaults__
        yield from attribute_parts(self._fields, vars(live))

    def write(self, builder: Builder) -> None:
        live = self.live
        for saved, cell in zip(self.saved.args[3] or (), live.__closure__ or (), strict=True):
            loaded = builder.slot(saved, cell)
            if loaded is not cell and cell_content(loaded):  # another closure has taken the live cell's partner
                cell.cell_contents = loaded.cell_contents
        live.__defaults__ = builder.slot(self._defaults, live.__defaults__)
        live.__kwdefaults__ = builder.slot(self._keywords, live.__kwdefaults__)
        for name, saved in self._fields.items():
            if (new := builder.slot(saved, vars(live).get(name, ABSENT))) is not ABSENT:
                vars(live)[name] = new


class Class(Pair):
    """A class with the same name. Its special attributes, other than methods, stay as they were defined."""

    def __init__(self, saved: Make, live: type) -> None:
        super().__init__(saved, live)
        self.is_library = is_library_class(live)
        self._fields: dict[str, Any] = saved.state[0]

    def parts(self) -> Iterator[Part]:
        yield from item_parts(self.saved.args[3], self.live.__bases__)
        yield from attribute_parts(self._fields, DICT(self.live))

    def write(self, builder: Builder) -> None:
        for name, saved in self._fields.items():
            old = DICT(self.live).get(name, ABSENT)
            is_definition = name.startswith("__") or (old is not ABSENT and hasattr(type(old), "__get__"))
            if is_definition and type(old) not in METHODS:
                continue
            new = builder.slot(saved, old)
            if new is not old:
                type.__setattr__(self.live, name, new)


class Refilled(Pair):
    """An object that takes the state of its reducer, as a new one would. Only the constructor is left out."""

    def __init__(self, saved: Call, live: Any, parts: Iterable[Part]) -> None:
        super().__init__(saved, live)
        self.is_library = is_library_class(type(live))
        self._parts = parts

    def parts(self) -> Iterable[Part]:
        return self._parts

    def write(self, builder: Builder) -> None:
        if self.saved.setter is reducers.set_and_check and not self.saved.items and not self.saved.pairs:
            reducers.set_and_check(self.live, builder.value(self.saved.state), attributes.snapshot(self.live))
        else:
            builder.fill(self.saved, self.live)
