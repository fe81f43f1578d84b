"""Writes a saved graph into the live objects that it is paired with, and builds the objects without a partner.

The order is the decoder's: depth first, so that an object's parts are whole before its reducer runs. A new
object is built as in a restore (state/objects/load.py), but around the live partners of its parts.
"""

from __future__ import annotations

import contextlib
import dis
import gc
import inspect
import os
import pathlib
import sys
from collections.abc import Callable, Collection, Iterator
from typing import Any

from reitos.autosave.walk.graph import ATOMS, Call, Gap, Instance, Make, Node, SavedState
from reitos.autosave.walk.pairing import Pairing
from reitos.autosave.walk.pairs import has_only_atoms
from reitos.state.common.reflection import ABSENT, class_name, is_a, is_ndarray
from reitos.state.objects import attributes, substitutes
from reitos.state.objects.load import Context

RECURSION_LIMIT = 50_000  # the walk takes a few calls for each link of a chain

HANDLERS = {"SETUP_FINALLY", "SETUP_WITH", "PUSH_EXC_INFO"}  # instructions of `try` and `with` blocks

_spared: list[object] = []  # replaced objects whose end would close or remove what is still in use


def _cleans_up(generator: Any) -> bool:
    """Returns whether closing a generator may run some of its code."""
    is_suspended = inspect.getgeneratorstate(generator) == inspect.GEN_SUSPENDED
    return is_suspended and any(each.opname in HANDLERS for each in dis.get_instructions(generator.gi_code))


@contextlib.contextmanager
def _deeply() -> Iterator[None]:
    """Allows deep recursion, and keeps the garbage collector from visiting the new objects again and again."""
    limit, collects = sys.getrecursionlimit(), gc.isenabled()
    sys.setrecursionlimit(max(limit, RECURSION_LIMIT))
    gc.disable()
    try:
        yield
    finally:
        sys.setrecursionlimit(limit)
        if collects:
            gc.enable()


class Loader:
    """Loads one graph, which it uses up. `namespace` is that of `__main__`. Reducers may raise anything."""

    def __init__(self, pairing: Pairing, namespace: dict[str, Any]) -> None:
        self._pairing = pairing
        self._context = Context(namespace)
        self._loaded: dict[int, Any] = dict(pairing.saved.named)  # by id() of the saved object
        self._sources: list[object] = []  # the saved objects, whose id() must stay theirs
        self.replaced: dict[str, str] = {}  # each fresh string or path that was overwritten, and the saved one

    @contextlib.contextmanager
    def loading(self) -> Iterator[None]:
        """Surrounds the calls of value() and slot(). At its end, all pairs are written."""
        _spared.extend(filter(_cleans_up, self._pairing.generators.values()))
        with _deeply():
            yield
            for pair in list(self._pairing.pairs.values()):
                self.value(pair.saved)
            for function, argument in self._context.late:
                function(argument)
            self._context.late.clear()

    def _note(self, saved: object, loaded: Any) -> Any:
        self._sources.append(saved)
        self._loaded[id(saved)] = loaded
        return loaded

    def slot(self, saved: Any, fresh: Any) -> Any:
        """Returns what is to replace `fresh` in a variable, attribute or item. Either may be ABSENT."""
        if id(saved) in self._pairing.kept:
            return fresh
        new = self.value(saved)
        if new is fresh or fresh is ABSENT:
            return new
        if type(new) is tuple and type(fresh) is tuple and list(map(id, new)) == list(map(id, fresh)):
            return fresh
        if is_a(fresh, (str, pathlib.PurePath)) and type(new) is type(fresh) and new != fresh:
            self.replaced[os.fspath(fresh)] = os.fspath(new)
        elif class_name(type(fresh)) == ("tempfile", "TemporaryDirectory"):
            _spared.append(fresh)
        return new

    def value(self, saved: Any) -> Any:
        """Returns the live object for a part of the graph, with its saved contents."""
        if type(saved) in ATOMS:
            return saved
        if id(saved) in self._loaded:
            return self._loaded[id(saved)]
        if pair := self._pairing.pairs.get(id(saved)):
            self._note(saved, pair.live)
            pair.write(self)
            return pair.live
        if isinstance(saved, Node):
            return self._build(saved, is_copy=False)
        if type(saved) in (list, dict, set):
            self._load_in_place(self._note(saved, saved))
            return saved
        if type(saved) in (tuple, frozenset):
            return self._load_immutable(saved)
        return self._load_array(saved) if is_ndarray(saved) else saved

    def _load_in_place(self, container: Any) -> None:
        if type(container) is list:
            if not has_only_atoms(container):
                container[:] = [self.value(item) for item in container]
        elif type(container) is set:
            if not has_only_atoms(container):
                members = [self.value(member) for member in container]
                container.clear()
                container.update(members)
        elif not has_only_atoms(container) or not has_only_atoms(container.values()):
            entries = [(self.value(key), self.value(value)) for key, value in container.items()]
            container.clear()
            container.update(entries)

    def _load_immutable(self, saved: Any) -> Any:
        if has_only_atoms(saved):
            return saved
        items = [self.value(item) for item in saved]
        if id(saved) in self._loaded:  # one of its items refers to it
            return self._loaded[id(saved)]
        return self._note(saved, type(saved)(items))

    def _load_array(self, saved: Any) -> Any:
        if not saved.dtype.hasobject:
            return self._note(saved, self._pairing.memories.place(saved, self))
        self._note(saved, saved)
        if is_ndarray(saved.base):
            self.value(saved.base)
            return saved
        is_writeable, saved.flags.writeable = saved.flags.writeable, True
        for index in sys.modules["numpy"].ndindex(saved.shape):
            saved[index] = self.value(saved[index])
        saved.flags.writeable = is_writeable
        return saved

    def build(self, node: Node) -> Any:
        """Returns a new object for a node, even if that has a partner."""
        return self._build(node, is_copy=True)

    def _build(self, node: Node, is_copy: bool) -> Any:
        if isinstance(node, Gap):
            return self._note(node, substitutes.Lost(node.path, node.why))
        function: Callable[..., Any]
        args: tuple[Any, ...]
        if isinstance(node, Instance):
            function, args = object.__new__, (self.value(node.cls),)
        elif isinstance(node, Call):
            function, args = self.value(node.function), self.value(node.args)
        else:
            assert isinstance(node, Make)
            function, args = self._context.make, (node.tag, self.value(node.args))
        if not is_copy and id(node) in self._loaded:  # one of its arguments refers to it
            return self._loaded[id(node)]
        made = function(*args)
        if not is_copy:
            self._note(node, made)
        if isinstance(node, Instance):
            self._fill_instance(node, made)
        elif isinstance(node, Call):
            self.fill(node, made)
        elif node.state is not None:
            self._context.fill(node.tag, made, self.value(node.state))
        return made

    def _fill_instance(self, node: Instance, target: Any) -> None:
        if node.shared is not None:
            object.__setattr__(target, "__dict__", self.value(node.shared))
        held = attributes.instance_dict(target)
        for name, saved in node.attributes.items():
            held[name] = self.value(saved)
        self._context.fill_derived(target, (None, self.value(node.slots)))

    def fill(self, node: Call, target: Any) -> None:
        """Gives an object the items and the state of a reducer's result."""
        for item in node.items:
            target.append(self.value(item))
        for key, value in node.pairs:
            target[self.value(key)] = self.value(value)
        if node.setter is not None:
            self.value(node.setter)(target, self.value(node.state))
        elif node.state is not None:
            self._context.set_state(target, self.value(node.state))


def build(saved: Any, namespace: dict[str, Any]) -> Any:
    """Returns a part of a graph as a restore would make it. Its lists, dicts and sets are used up."""
    loader = Loader(Pairing(), namespace)
    with loader.loading():
        return loader.value(saved)


def load_into(saved: SavedState, live: dict[str, Any], namespace: dict[str, Any],
              needed: Collection[str] | None = None) -> dict[str, Any]:
    """Loads saved variables into the live ones of the same names, and returns their new values.

    `needed` is as for Pairing.settle_gaps(). Raises Mismatch, in which case nothing has changed.
    """
    pairing = Pairing(saved)
    for name, value in saved.variables.items():
        pairing.add(value, live.get(name, ABSENT), name)
    pairing.complete()
    pairing.settle_gaps(needed)
    loader = Loader(pairing, namespace)
    with loader.loading():
        return {name: loader.slot(value, live.get(name, ABSENT)) for name, value in saved.variables.items()}
