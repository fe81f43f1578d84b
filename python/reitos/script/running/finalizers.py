"""Finalizes objects at a script's end, so that a file that it never closed is complete.

Plain Python does that by releasing the modules. Here it would release little: patches and native hooks lead to
the engine, which refers to the script's variables, and to the modules and classes of libraries. Instead:

1. After the script's exit handlers, _find_objects() lists those of the script's objects that have a finalizer,
   and any others that have a `__del__` method or hold a file that is open for writing.
2. When Python empties sys.modules, they are finalized, each before the objects that it holds, and files last.
   The interpreter records that, and never finalizes an object twice.
3. The script's variables are then deleted, which releases native objects that have only a destructor.

A run that can continue takes step 2 at once and omits step 3, because its undo log ends before the interpreter.
As in plain Python, what a daemon thread uses is left alone, and a finalizer's exception is only printed.
Very long collections are data, and are not searched.
"""

from __future__ import annotations

import gc
import io
import sys
import threading
import traceback
import types
from collections.abc import Iterable, Iterator
from typing import Any

from reitos import _state
from reitos.state.common.reflection import lookup
from reitos.state.common.user_code import is_users_module

ITEMS_MAX = 10_000
COLLECTIONS = list, tuple, dict, set, frozenset
# A finalizer that runs in step 3 may still need variables of these types.
KEPT_TYPES = types.ModuleType, types.FunctionType, types.BuiltinFunctionType, type, str, int, float

Namespace = dict[str, Any]


def _module_of(kind: object) -> str:
    return str(getattr(kind, "__module__", ""))


def _namespaces() -> Iterator[tuple[str, Namespace]]:
    """Yields the name and variables of each module, without making a lazy module load."""
    for name, module in sys.modules.copy().items():
        if issubclass(type(module), types.ModuleType):
            yield name, object.__getattribute__(module, "__dict__")


def _used_by_threads() -> Iterator[object]:
    """Yields the variables of the threads that outlive the script."""
    frames = _state.current_frames()
    for thread in threading.enumerate():
        if thread is threading.current_thread() or thread.ident not in frames:
            continue
        for frame, _ in traceback.walk_stack(frames[thread.ident]):
            yield frame.f_globals
            yield from list(frame.f_locals.values())


class Search:
    """Visits each object at most once. It enters no module, and only the classes of the given modules."""

    def __init__(self, modules: Iterable[str]) -> None:
        self._modules = set(modules)
        self._seen: dict[int, object] = {}

    def exclude(self, identities: Iterable[int]) -> None:
        self._seen.update(dict.fromkeys(identities))

    def has_seen(self, value: object) -> bool:
        return id(value) in self._seen

    def _parts(self, value: Any) -> Iterator[object]:
        kind = type(value)
        if issubclass(kind, (types.ModuleType, types.FrameType)) or _module_of(kind).startswith("reitos."):
            return iter(())
        if issubclass(kind, type) and _module_of(value) not in self._modules:
            return iter(())
        if any(kind is each for each in COLLECTIONS) and len(value) > ITEMS_MAX:
            return iter(())
        parts = gc.get_referents(value)
        return filter(gc.is_tracked, parts if len(parts) <= 2 * ITEMS_MAX else ())

    def find(self, roots: list[object]) -> list[object]:
        """Returns the new objects that the roots lead to, each before those that it holds."""
        finished = []
        stack: list[tuple[object, Iterator[object]]] = [(None, filter(gc.is_tracked, reversed(roots)))]
        while stack:
            for part in stack[-1][1]:
                if not self.has_seen(part):
                    self._seen[id(part)] = part
                    stack.append((part, self._parts(part)))
                    break
            else:
                finished.append(stack.pop()[0])
        return finished[::-1]

    def find_holders(self, roots: list[object], held: list[object]) -> list[object]:
        """Returns those of find()'s objects that are among `held`, or lead to one of them."""
        found = self.find(roots)
        holders: dict[int, list[int]] = {}
        for each in found:
            for part in self._parts(each):
                holders.setdefault(id(part), []).append(id(each))
        wanted = set(map(id, held))
        pending = list(wanted)
        while pending:
            new = set(holders.get(pending.pop(), ())) - wanted
            wanted |= new
            pending += new
        return [each for each in found if id(each) in wanted]


def _needs_finalizing(value: Any, descriptors: set[int]) -> bool:
    """Returns whether an object is finalized whoever holds it. Native code may still use native objects."""
    kind = type(value)
    if kind is io.FileIO:
        return not value.closed and value.fileno() in descriptors
    if _module_of(kind).startswith("reitos."):
        return False
    return type(lookup(kind, "__del__")) is types.FunctionType


def _find_in_heap(descriptors: set[int], namespaces: dict[str, Namespace],
                  in_use: list[object]) -> list[object]:
    """Returns the objects that _needs_finalizing() and their holders, unless `in_use` leads to them."""
    candidates = list(filter(_state.has_finalizer, gc.get_objects()))
    wanted = [each for each in candidates if _needs_finalizing(each, descriptors)]
    if not wanted:
        return []
    used = Search(namespaces)
    used.exclude(id(each) for name, each in namespaces.items() if name.partition(".")[0] == "reitos")
    used.find(in_use)
    search = Search(())
    search.exclude(map(id, namespaces.values()))
    return [each for each in search.find_holders(candidates, wanted) if not used.has_seen(each)]


def _find_objects(main: Namespace, descriptors: set[int], streams: list[object]) -> tuple[list[object], bool]:
    """Returns the objects to finalize, in order, and whether a thread still uses the script's variables."""
    namespaces = dict(_namespaces(), __main__=main)
    own = {name: each for name, each in namespaces.items() if is_users_module(name)}
    search = Search(own)
    search.exclude(id(each) for name, each in namespaces.items() if name not in own)
    in_use = [sys.__stdin__, sys.__stdout__, sys.__stderr__, *streams, *_used_by_threads()]
    search.find(in_use)
    is_in_use = search.has_seen(main)
    search.exclude(map(id, own.values()))
    variables = [value for namespace in own.values() for value in list(namespace.values())]
    found = search.find([*variables, *_find_in_heap(descriptors, namespaces, in_use)])
    objects = sorted(filter(_state.has_finalizer, found), key=lambda each: issubclass(type(each), io.IOBase))
    return objects, is_in_use


class Teardown(types.ModuleType):
    """Finalizes the objects when it leaves sys.modules."""

    def __init__(self, objects: list[object], namespace: Namespace) -> None:
        super().__init__(f"{__name__}_teardown")
        self._objects = objects
        self._namespace = namespace

    def __del__(self) -> None:
        for each in self._objects:
            _state.call_finalizer(each)
        self._objects.clear()
        for name in list(self._namespace):
            if not issubclass(type(self._namespace.get(name)), KEPT_TYPES):
                self._namespace.pop(name, None)


def schedule(main: Namespace, descriptors: set[int]) -> None:
    """Has the objects finalized when the interpreter would release them. Call it from an exit handler.

    `descriptors` are those of the files that the script has left open for writing.
    """
    objects, is_in_use = _find_objects(main, descriptors, [])
    teardown = Teardown(objects, {} if is_in_use else main)
    sys.modules[teardown.__name__] = teardown


def finalize_now(main: Namespace, descriptors: set[int]) -> None:
    """Takes the place of schedule() in a run that can continue, and may then need its temporary files."""
    objects, _ = _find_objects(main, descriptors, [sys.stdout, sys.stderr])  # later handlers may print
    for each in objects:
        if _module_of(type(each)) != "tempfile":
            _state.call_finalizer(each)
