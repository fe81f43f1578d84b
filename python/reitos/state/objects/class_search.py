"""Finds a library's class or function by identity when its own name does not lead to it.

A copy would fail isinstance() and dispatch. Only places that an import fills are searched, because the restore
follows the same path in a new process (baseline.resolve()). For the main thread only.
"""

from __future__ import annotations

import collections
import sys
import types
from collections.abc import Iterator
from typing import Any

from reitos import _state
from reitos.state.common.reflection import DICT, HEAP, class_name, find, is_a, lookup
from reitos.state.common.user_code import is_own_module, own_modules
from reitos.state.objects import parts, pickling_code
from reitos.state.objects.attributes import instance_dict
from reitos.state.process import baseline

Place = tuple[str, str]  # a module, and a path in it

# package -> (the number of all loaded modules, its own modules, {id() of a class: where it was})
_places: dict[str, tuple[int, list[str], dict[int, Place]]] = {}


def _package_of(cls: type) -> str | None:
    """None for a class of the notebook or the user's modules."""
    module = str(class_name(cls)[0])
    package = module.partition(".")[0]
    is_library = package in sys.modules and not is_own_module(module) and not is_own_module(package)
    return package if is_library else None


def _classes_in(path: str, v: Any, package: str) -> Iterator[tuple[str, Any]]:
    """A module's variable, and what it leads to: nested and decorated classes, and those of singletons."""
    if is_a(v, type):
        yield path, v
        if _package_of(v) == package:
            yield from ((f"{path}.{name}", x) for name, x in list(DICT(v).items())
                        if is_a(x, type) and str(name).isidentifier())
            yield from ((f"{path}.__bases__[{i}]", base) for i, base in enumerate(v.__bases__))
    elif type(v) in (types.FunctionType, pickling_code.CACHED_FUNCTION):
        yield f"{path}.__wrapped__", vars(v).get("__wrapped__")
    elif _package_of(type(v)) == package and not is_a(v, types.ModuleType):
        if lookup(type(v), "__class__") is DICT(object)["__class__"]:
            yield f"{path}.__class__", type(v)
        if not path.startswith("_"):  # like mpmath.fp.matrix
            held: dict[str, Any] = dict(instance_dict(v))
            yield from ((f"{path}.{name}", x) for name, x in held.items()
                        if is_a(x, type) and class_name(x)[1] == name)


def _search(package: str, names: list[str]) -> dict[int, Place]:
    """Prefers short paths, and then modules near the top of the package."""
    found: list[tuple[int, Place]] = []
    for name in sorted(names, key=lambda name: (name.count("."), name)):
        if is_a(module := sys.modules.get(name), types.ModuleType):
            for key, v in list(vars(module).items()):
                if type(key) is str and key.isidentifier():
                    found += [(id(x), (name, path)) for path, x in _classes_in(key, v, package)
                              if is_a(x, type) and find(*class_name(x)) is not x and find(name, key) is v]
    found.sort(key=lambda entry: entry[1][1].count("."))
    return dict(reversed(found))


def _places_in(package: str) -> dict[int, Place]:
    """A large package takes long to search, so that is repeated only if it has loaded more modules."""
    total, names, places = _places.get(package, (0, [], {}))
    if total != len(sys.modules):
        loaded = [name for name in list(sys.modules) if name.partition(".")[0] == package]
        places = places if loaded == names else _search(package, loaded)
        _places[package] = len(sys.modules), loaded, places
    return places


def _leads_to(place: Place, cls: type) -> bool:
    module, path = place
    try:
        return baseline.resolve(module, path) is cls
    except (AttributeError, LookupError):  # it has been replaced since the search
        return False


def locate(cls: type) -> Place | None:
    """Where an import of its library provides the class."""
    package = _package_of(cls)
    if package is None:
        return None
    if find(package, class_name(cls)[1]) is cls:
        return package, class_name(cls)[1]
    place = _places_in(package).get(id(cls))
    if place and not parts.is_set_later(place[0], place[1].partition(".")[0]) and _leads_to(place, cls):
        return place
    if _state.watch_node(cls) and (watched := baseline.path_of(cls))[0] not in own_modules:
        return watched if _leads_to(watched, cls) else None
    return None


def locate_function(f: types.FunctionType) -> Place | None:
    """For one that its module offers under another name, like `center = stateful_transform(Center)`."""
    module = f.__module__
    if type(module) is not str or module in own_modules or not is_a(sys.modules.get(module), types.ModuleType):
        return None
    for name in [name for name, v in list(vars(sys.modules[module]).items()) if v is f]:
        if find(module, name) is f and not parts.is_set_later(module, name):
            return module, name
    return None


def is_created_by_import(cls: type) -> bool:
    """Whether a class statement at the top of a library's module has made it, judging by its methods."""
    name = class_name(cls)[1]
    if _package_of(cls) is None or not cls.__flags__ & HEAP or "<" in name:
        return False
    methods = [f for member in list(DICT(cls).values()) for f in pickling_code.functions_of(member)]
    methods = [f for f in methods if f.__globals__ is not vars(collections)]  # namedtuple() renames its own
    return any(f.__qualname__ == f"{name}.{f.__code__.co_name}" and f.__code__.co_filename
               == f.__globals__.get("__file__") for f in methods)
