"""Finalizes a script's objects as the interpreter exits, so that a file that it never closed is complete.

Plain Python does that by releasing the modules. Here, the timer's thread and the hooks of saving still refer to
their variables, so nothing would be released. Instead:

1. After the script's exit handlers, schedule() finds the objects that have a finalizer.
2. When Python empties sys.modules, they are finalized, each before the objects that it holds, and files last.
3. The script's variables are then deleted, which releases native objects that have only a destructor.
4. Python's next collection should release what only libraries hold, but we keep their modules and classes
   alive too. Of what survives it, the open files, their holders and the script's own objects are finalized.

As in plain Python, what a daemon thread uses is left alone, and a finalizer's exception is only printed.
Very long collections are data, and are not searched; step 3 still releases them.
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
from reitos.autosave.files.events import LIBRARY_CODE
from reitos.state.process import registries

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


def _is_own_module(name: str, namespace: Namespace) -> bool:
    path = namespace.get("__file__")
    if type(path) is not str or name.partition(".")[0] == "reitos":
        return False
    return not LIBRARY_CODE.search(path)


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


def _in_finalizing_order(found: Iterable[object]) -> list[object]:
    """Returns the objects that have a finalizer, with the files last."""
    return sorted(filter(_state.has_finalizer, found), key=lambda each: issubclass(type(each), io.IOBase))


class Survivors:
    """Carries out step 4. It is a cycle, so the collection that follows its release finalizes it.

    The other finalizers of libraries are left to Python, because native code may still use their objects.
    """

    def __init__(self, descriptors: set[int], own_modules: Iterable[str], in_use: list[object]) -> None:
        self._cycle = self
        self._descriptors = descriptors
        self._own_modules = set(own_modules)
        self._in_use = in_use
        self._namespaces = {name: id(namespace) for name, namespace in _namespaces()}  # keeps none alive

    def _is_wanted(self, value: object) -> bool:
        if type(value) is io.FileIO:
            return not value.closed and value.fileno() in self._descriptors
        return _module_of(type(value)) in self._own_modules

    def __del__(self) -> None:
        # During a collection, get_objects() omits what that is about to release.
        candidates = list(filter(_state.has_finalizer, gc.get_objects()))
        wanted = list(filter(self._is_wanted, candidates))
        if not wanted:
            return
        used = Search(self._namespaces)
        used.exclude(key for name, key in self._namespaces.items() if name.partition(".")[0] == "reitos")
        used.find(self._in_use)
        search = Search(self._own_modules)
        search.exclude(self._namespaces.values())
        for each in _in_finalizing_order(search.find_holders(candidates, wanted)):
            if not used.has_seen(each):
                _state.call_finalizer(each)


class Teardown(types.ModuleType):
    """Finalizes the objects when it leaves sys.modules."""

    def __init__(self, objects: list[object], namespace: Namespace) -> None:
        super().__init__(f"{__name__}_teardown")
        self._objects = objects
        self._namespace = namespace
        self.survivors: Survivors | None = None

    def __del__(self) -> None:
        for each in self._objects:
            _state.call_finalizer(each)
        self._objects.clear()
        for name in list(self._namespace):
            if not issubclass(type(self._namespace.get(name)), KEPT_TYPES):
                self._namespace.pop(name, None)


def _defines_finalizer(value: object) -> bool:
    return issubclass(type(value), type) and "__del__" in vars(value)


def schedule(main: Namespace, descriptors: set[int]) -> None:
    """Has the objects of the script and its own modules finalized later. Call it from an exit handler.

    `descriptors` are those of the files that the script has left open for writing.
    """
    own = {"__main__": main}
    others = []
    for name, namespace in _namespaces():
        if _is_own_module(name, namespace):
            own[name] = namespace
        elif namespace is not main:
            others.append(namespace)
    search = Search(own)
    search.exclude(map(id, others))
    in_use = [sys.__stdin__, sys.__stdout__, sys.__stderr__, *_used_by_threads()]
    search.find(in_use)
    is_in_use = search.has_seen(main)
    search.exclude(map(id, own.values()))
    variables = [value for namespace in own.values() for value in list(namespace.values())]
    # Python releases the exit handlers once they have run, but our list of them keeps their objects alive.
    found = search.find([*registries.exits, *variables])
    teardown = Teardown(_in_finalizing_order(found), {} if is_in_use else main)
    if descriptors or any(_defines_finalizer(each) and _module_of(each) in own for each in found):
        teardown.survivors = Survivors(descriptors, own, in_use)
    sys.modules[teardown.__name__] = teardown
