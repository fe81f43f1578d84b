"""Replaces the paths of the original's outputs in a fork's variables.

The plan changes what the set-up has built. This changes what the loop has derived from it, such as the path of
the best checkpoint or a list of checkpoints to delete. A path in native code or within a longer text stays, and
fork_guard.py stops a write to it and names a read.
"""

from __future__ import annotations

import collections
import contextlib
import os
import pathlib
import types
from collections.abc import Callable, Iterable
from typing import Any

from reitos.autosave.continuing.forking.moves import Moves, may_be_path
from reitos.autosave.files import events
from reitos.state.common.reflection import class_name, is_a
from reitos.state.common.user_code import is_own

ATOMS = frozenset({type(None), bool, int, float, complex, bytes})


def _may_hold_paths(value: object) -> bool:
    """Returns False for classes, modules and our own objects."""
    return not is_a(value, (type, types.ModuleType)) and not class_name(type(value))[0].startswith("reitos.")


class HeldPaths:
    """`moved` has the fork's path for each of the original's. is_meant() knows the user's own texts."""

    def __init__(self, moved: dict[str, str], moves: Moves, is_meant: Callable[[str], bool]) -> None:
        self._moved = moved
        self._moves = moves
        self._is_meant = is_meant
        self._names = set(map(os.path.basename, moved))
        self._seen: dict[int, object] = {}
        self._waiting: list[Any] = []

    def _translate(self, text: str) -> str:
        if not may_be_path(text) or self._names.isdisjoint(text.split(os.sep)):
            return text
        path = events.resolved(os.path.abspath(text), False)
        known = path
        while known not in self._moved and known != os.sep:
            known = os.path.dirname(known)
        is_new = any(path == new or path.startswith(new + os.sep) for new in self._nested(known))
        if known not in self._moved or is_new or self._is_meant(text):
            return text
        return self._moves.respell(text, self._moved.get(path) or self._moves.find(path))

    def _nested(self, known: str) -> list[str]:
        """Returns the fork's places that lie in this place of the original."""
        return [new for new in self._moves.places.values() if new.startswith(known + os.sep)]

    def _visit(self, value: Any) -> Any:
        """Returns the replacement of an immutable value, or else the value, whose parts are visited later."""
        kind = type(value)
        if kind in ATOMS:
            return value
        if kind is str:  # a single word may be a label that happens to equal the name of a folder
            return self._translate(value) if os.sep in value or "." in value else value
        if is_a(value, pathlib.PurePath):
            text = self._translate(str(value))
            return value if text == str(value) else kind(text)
        if is_a(value, tuple):
            items = list(map(self._visit, tuple.__iter__(value)))
            is_same = all(new is old for new, old in zip(items, tuple.__iter__(value), strict=True))
            if is_same or not (kind is tuple or hasattr(kind, "_fields")):
                return value
            return tuple.__new__(kind, items)
        if id(value) not in self._seen:
            self._seen[id(value)] = value
            self._waiting.append(value)
        return value

    def _update_dict(self, mapping: dict[Any, Any]) -> None:
        items = list(dict.items(mapping))
        keys = [self._visit(key) for key, _ in items]
        for key, value in items:
            if (new := self._visit(value)) is not value:
                dict.__setitem__(mapping, key, new)
        if any(new is not old for new, (old, _) in zip(keys, items, strict=True)):
            values = [mapping.pop(key) for key, _ in items]
            mapping.update(zip(keys, values, strict=True))

    def _update_items(self, container: Any) -> None:
        if is_a(container, dict):
            self._update_dict(container)
        elif type(container) is set:
            for item in list(container):
                if (new := self._visit(item)) is not item:
                    container.remove(item)
                    container.add(new)
        elif type(container) in (list, collections.deque):
            for index, item in enumerate(list(container)):
                if (new := self._visit(item)) is not item:
                    container[index] = new

    def _update(self, holder: Any) -> None:
        if type(holder) is types.CellType:
            with contextlib.suppress(ValueError):  # it is empty
                holder.cell_contents = self._visit(holder.cell_contents)
        elif type(holder) is types.FunctionType:
            if is_own(holder):
                self._visit(holder.__closure__)
        elif type(holder) is types.MethodType:
            self._visit(holder.__self__)
        elif is_a(holder, type) and is_own(holder):
            for name, value in vars(holder).items():
                if (new := self._visit(value)) is not value:
                    setattr(holder, name, new)
        elif _may_hold_paths(holder):
            self._update_items(holder)
            with contextlib.suppress(AttributeError):  # it has no attributes
                self._visit(object.__getattribute__(holder, "__dict__"))

    def replace_in(self, roots: Iterable[object]) -> None:
        """Replaces the paths in these objects, and in all that they hold."""
        for root in roots:
            self._visit(root)
        while self._waiting:
            self._update(self._waiting.pop())
