"""Chooses between the attributes of a library's object and its reducer.

Reducers are written for export: they run queries, drop history and normalize values. An object is therefore
saved by its attributes, unless its class needs the reducer (pickling_code.py) or the reducer avoids an
attribute that cannot be saved or holds a credential (held_credentials.py).
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass

from reitos.state.common.reflection import ABSENT, DICT, MRO, class_name, is_a, lookup, slots_of
from reitos.state.common.user_code import own_modules
from reitos.state.objects import attributes, guarded_reducer, pickling_code, round_trip
from reitos.state.objects.attributes import Attributes
from reitos.state.process.caches import CONSTANTS, packages

# Their reducers, like the standard library's, are used as they are. They convert state between versions,
# reconnect figures or are read by tools/compare/diff.
TRUSTED = packages("matplotlib mpl_toolkits numpy pandas polars pyarrow reitos sklearn.base torch.nn")
# Their reducers find the existing object. A subclass of Symbol has attributes that the reducer does not know.
SYMBOL, ENUM = ("sympy.core.symbol", "Symbol"), ("enum", "Enum")
METHODS = *pickling_code.SAVING_METHODS, "__setstate__"

# The dict, alternating names and values of slots, and whether the class can be imported.
Fields = tuple[Attributes | None, list[object] | None, bool]


@dataclass
class ClassAttribute:
    """Stands for a default that an instance shares with its class, which may recognize it by identity."""

    module: str
    path: str


def has_trusted_reducer(tp: type) -> bool:
    modules = [str(class_name(t)[0]) for t in MRO(tp) if not DICT(t).keys().isdisjoint(METHODS)]
    if class_name(tp) == SYMBOL or ENUM in map(class_name, MRO(tp)) or TRUSTED.match(str(class_name(tp)[0])):
        return True
    if len(modules) > 1 and not pickling_code.methods(tp, METHODS):  # a native base knows of no attributes
        return str(class_name(tp)[0]).partition(".")[0] in sys.stdlib_module_names
    return all(TRUSTED.match(m) or m.partition(".")[0] in sys.stdlib_module_names for m in modules)


def needs_reducer(tp: type) -> bool:
    """The user's own pickling methods may exist to reconnect or register the object, so they run in doubt."""
    pickling = pickling_code.read(tp)
    if pickling.runs_pickler:
        return pickling.needs_reducer
    if any(class_name(t)[0] in own_modules and not DICT(t).keys().isdisjoint(METHODS) for t in MRO(tp)):
        return True
    return pickling.needs_reducer


@pickling_code.once_per_class
def default_names(tp: type) -> list[str]:
    """The class attributes that are objects with an identity, other than methods."""
    members = {name: v for t in reversed(MRO(tp)) for name, v in DICT(t).items()}
    return [name for name, v in members.items()
            if not (callable(v) or is_a(v, (*CONSTANTS, tuple)) or lookup(type(v), "__get__"))]


class Layout:
    """Reads the instances of one class during one save."""

    def __init__(self, tp: type, is_importable: bool) -> None:
        self._slots, self._is_importable = slots_of(tp), is_importable
        self._hashes = pickling_code.cached_hashes(tp)
        self._defaults: dict[int, ClassAttribute] = {}
        module, path = class_name(tp)
        if is_importable and module not in own_modules:  # the attributes of other classes are saved
            self._defaults = {id(lookup(tp, name)): ClassAttribute(module, f"{path}.{name}")
                              for name in default_names(tp)}

    def fields(self, v: object) -> Fields:
        slots = self._portable(attributes.slot_values(v, self._slots))
        held = self._portable(attributes.instance_dict(v))
        return held or None, [x for pair in slots.items() for x in pair] or None, self._is_importable

    def snapshot(self, v: object) -> Attributes:
        return attributes.instance_dict(v) | attributes.slot_values(v, self._slots)

    def is_whole_state(self, held: Attributes, handles: frozenset[str]) -> bool:
        """An object without attributes is a marker, or has its state elsewhere."""
        for name, x in held.items():
            if type(x) is int and name not in self._hashes and round_trip.is_handle(name, x, handles):
                return False
        return bool(held)

    def _portable(self, held: Attributes) -> Attributes:
        if self._hashes.keys().isdisjoint(held) and self._defaults.keys().isdisjoint(map(id, held.values())):
            return held
        replaced = ((name, self._hashes.get(name, self._defaults.get(id(x), x))) for name, x in held.items())
        return {name: x for name, x in replaced if x is not ABSENT}


class Fallbacks:
    """Finds the objects in one variable whose attributes cannot all be saved."""

    def __init__(self) -> None:
        self.candidates: set[int] = set()  # id() of the classes that have a choice; the encoder holds them
        # id() of a class -> (attribute, its type) that failed; None stands for all instances
        self._obstacles: dict[int, set[tuple[str, type] | None]] = {}

    def clear(self) -> None:
        self._obstacles.clear()

    def applies_to(self, v: object) -> bool:
        obstacles = self._obstacles.get(id(type(v)))
        if not obstacles:
            return False
        held = attributes.snapshot(v)
        return any(found is None or type(held.get(found[0], ABSENT)) is found[1] for found in obstacles)

    def add(self, trail: Sequence[object]) -> bool:
        """`trail` leads to something that cannot be saved. Returns whether a reducer on it may avoid that."""
        on_trail = set(map(id, trail))
        for i, v in reversed(list(enumerate(trail))):
            if id(type(v)) not in self.candidates or self.applies_to(v):
                continue
            held = attributes.snapshot(v)
            names = {id(x): name for name, x in held.items() if id(x) in on_trail}
            name = next((names[id(x)] for x in trail[i + 1:] if id(x) in names), None)
            try:
                reduced = guarded_reducer.reduce(v, held)
            except Exception:
                continue  # the reducer is no alternative, so the original reason is reported
            if name is None:
                self._obstacles.setdefault(id(type(v)), set()).add(None)
                return True
            if isinstance(reduced, str) or id(held[name]) not in round_trip.passed_on(reduced):
                self._obstacles.setdefault(id(type(v)), set()).add((name, type(held[name])))
                return True
        return False
