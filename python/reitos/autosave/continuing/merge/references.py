"""Makes the objects that later cells created refer to the savepoint's objects.

Loading a savepoint replaces `model`. A later `evaluator = Evaluator(model)` must follow it, as it would have
followed the training. The edits of present objects are only planned, so a refusal leaves them as they are.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import operator
import types
from collections.abc import Callable, Iterator
from typing import Any

from reitos.autosave.continuing.comparing import containers, fields, kinds
from reitos.autosave.continuing.comparing.live import LiveComparer
from reitos.autosave.continuing.merge import views
from reitos.state.common import reach
from reitos.state.common.reflection import DICT, MRO, class_name, is_a
from reitos.state.objects import attributes

PAIRS_MAX = 200_000  # of objects inside variables. The nearest come first; the others are not followed.


def _parts(value: Any) -> dict[Any, Any]:
    """Returns the items or attributes of a value that may have counterparts, by key."""
    if type(value) in (list, tuple, dict) and len(value) > PAIRS_MAX:
        return {}
    if is_a(value, (list, tuple)):
        return {} if kinds.are_scalars(value) else dict(enumerate(value))
    if is_a(value, dict):
        return {key: part for key, part in dict.items(value) if kinds.is_scalar(key)}
    if kinds.is_a(value, "enum.EnumMeta", "enum.EnumType"):
        return dict(DICT(value).get("_member_map_", {}))
    return attributes.snapshot(value) if kinds.has_only_attributes(value) else {}


def _set_class(value: object, cls: type) -> None:
    with contextlib.suppress(TypeError):  # the layouts differ, so the object keeps its own copy of the class
        object.__setattr__(value, "__class__", cls)


def _set_bases(cls: type, bases: tuple[type, ...]) -> None:
    with contextlib.suppress(TypeError):  # likewise
        type.__setattr__(cls, "__bases__", bases)


class References:
    """The savepoint's counterpart of each present object that has one."""

    def __init__(self, namespace: dict[str, Any], replaced_keys: set[object],
                 edited: frozenset[str] = frozenset()) -> None:
        """The loop assigns new objects to the `replaced_keys`, and later cells have set the `edited` ones."""
        self._replaced_keys = replaced_keys
        self._replaced: set[int] = set()  # the present objects at or below those keys
        self._viewed: dict[int, list[tuple[object, object]]] = {}  # (present, saved), by views.memory_of()
        self.comparer = LiveComparer(namespace, self.variable_of, edited)
        self._variables: dict[int, tuple[object, object]] = {}  # id(present) -> (present, saved)
        self._inner: dict[int, tuple[object, object]] = {}
        self._split: set[int] = set()  # saved objects that correspond to several present ones
        self._present_of: dict[int, object] = {}
        self._visited: dict[int, object] = {id(namespace): namespace}
        self._adopts_aliases = False
        self._todo: list[object] = []
        self._edits: list[Callable[[], object]] = []

    def link(self, present: object, saved: object) -> None:
        """Declares that the saved value of a variable takes the place of its present one."""
        if present is not saved and not kinds.is_scalar(present) and type(present) not in (tuple, frozenset):
            self._variables.setdefault(id(present), (present, saved))

    def unlink(self, present: object) -> None:
        """Declares that a present object stays itself in the merged state."""
        self._variables.pop(id(present), None)
        self._inner.pop(id(present), None)
        self._viewed.pop(views.memory_of(present) or 0, None)

    def note_replacement(self, present: object) -> None:
        """Declares that a present object takes the place of the savepoint's, so that its aliases keep it."""
        self._replaced.add(id(present))
        if id(present) in self._inner:
            self._viewed.pop(views.memory_of(present) or 0, None)

    def explore(self, pairs: list[tuple[object, object]]) -> None:
        """Pairs the objects that lie at the same place in a present and a saved value."""
        todo = collections.deque(pairs)
        while todo and len(self._inner) < PAIRS_MAX:
            present, saved = todo.popleft()
            if kinds.is_scalar(present) or not kinds.is_same_kind(present, saved):
                continue
            if self._present_of.setdefault(id(saved), present) is not present:
                self._split.add(id(saved))
            if present is saved or id(present) in self._inner:
                continue
            self._inner[id(present)] = present, saved
            if id(present) not in self._replaced and (memory := views.memory_of(present)):
                self._viewed.setdefault(memory, []).append((present, saved))
            if len(todo) <= PAIRS_MAX:
                todo += self._paired_parts(present, saved)

    def _paired_parts(self, present: object, saved: object) -> Iterator[tuple[object, object]]:
        """Yields the parts that both have under one key, and notes those that the loop replaces."""
        present_parts = _parts(present)
        saved_parts = _parts(saved)
        if is_a(present, (list, tuple)) and len(present_parts) != len(saved_parts):
            return
        for key, part in present_parts.items():
            if key not in saved_parts:
                continue
            if id(present) in self._replaced or not self._replaced_keys.isdisjoint([key, type(key)]):
                self._replaced.add(id(part))
            yield part, saved_parts[key]

    def is_split(self, saved: object) -> bool:
        """Returns whether later cells gave one of its holders another object, rather than change it."""
        return id(saved) in self._split

    def variable_of(self, value: object) -> object:
        """Returns the saved value for the present one of a linked variable, and any other value as it is."""
        return self._variables.get(id(value), (value, value))[1]

    def _counterpart(self, value: object) -> object:
        """Returns the savepoint's object that is `value` at another moment of the run, or else `value`.

        An inner object that the loop replaces, such as its last batch, keeps its present value.
        """
        if id(value) in self._variables:
            return self.variable_of(value)
        if id(value) not in self._inner:
            return self._moved_view(value)
        saved = self._inner[id(value)][1]
        if kinds.is_a(value, "torch.Module", "torch.Parameter", "torch.Optimizer"):
            return saved
        return saved if self._follows_loop(value) or self.comparer.are_equal(saved, value) else value

    def _follows_loop(self, value: object) -> bool:
        if not self._adopts_aliases or id(value) in self._replaced:
            return False
        return not kinds.is_immutable(value) and not is_a(value, tuple)

    def _moved_view(self, value: object) -> object:
        if not self._adopts_aliases:
            return value
        for present, saved in self._viewed.get(views.memory_of(value) or 0, ()):
            moved = views.move(value, present, saved)
            if moved is not value:
                return moved
        return value

    def adopt_variable(self, value: object) -> object:
        """As adopt(), for a variable's value. An alias such as `losses = history["loss"]` stays an alias."""
        self._adopts_aliases = True
        try:
            return self.adopt(value)
        finally:
            self._adopts_aliases = False

    def adopt(self, value: object) -> object:
        """Returns what stands for a present value in the merged state."""
        adopted = self._translate(value)
        while self._todo:
            self._edits += self._edits_of(self._todo.pop())
        return adopted

    def _translate(self, value: Any) -> Any:
        """Returns the counterpart of a value. One that has none is queued, to have its parts translated."""
        if kinds.is_scalar(value):
            return value
        saved = self._counterpart(value)
        if id(saved) != id(value):
            return saved
        if is_a(value, tuple):
            items = [self._translate(item) for item in value]
            if any(new is not old for new, old in zip(items, value, strict=True)):
                is_rebuilt = type(value) is tuple or "_fields" in DICT(type(value))
                return tuple.__new__(type(value), items) if is_rebuilt else value
        elif type(value) is types.MethodType:
            if (owner := self._translate(value.__self__)) is not value.__self__:
                return types.MethodType(value.__func__, owner)
        elif id(value) not in self._visited:
            self._visited[id(value)] = value
            self._todo.append(value)
        return value

    def _edits_of(self, value: Any) -> Iterator[Callable[[], object]]:
        """Yields the actions that make a present object refer to counterparts."""
        if any(class_name(base) in reach.BOUNDARIES for base in MRO(type(value))):
            return
        if is_a(value, type):
            if class_name(value)[0] == "__main__":
                bases = self._translate(value.__bases__)
                if bases is not value.__bases__:
                    yield functools.partial(_set_bases, value, bases)
            return
        if (cls := self.variable_of(type(value))) is not type(value) and isinstance(cls, type):
            yield functools.partial(_set_class, value, cls)
        for name, part in attributes.snapshot(value).items():
            if (new := self._translate(part)) is not part:
                yield functools.partial(attributes.assign, value, name, new)
        yield from self._edits_of_contents(value)

    def _edits_of_items(self, holder: Any) -> Iterator[Callable[[], object]]:
        container = containers.of(holder)
        if fields.has_plain_keys(holder):
            if is_a(holder, list) and kinds.are_scalars(holder):
                return
            for key, item in list(container.items(holder)):
                if (new := self._translate(item)) is not item:
                    yield functools.partial(container.put, holder, key, new)
            return
        old = list(container.items(holder) if is_a(holder, dict) else holder)
        items = list(map(self._translate, old))
        if any(map(operator.is_not, old, items)):
            yield functools.partial(container.fill, holder, dict(items) if is_a(holder, dict) else items)

    def _edits_of_contents(self, value: Any) -> Iterator[Callable[[], object]]:
        if is_a(value, containers.MUTABLE_CLASSES):
            yield from self._edits_of_items(value)
        elif type(value) is types.FunctionType and value.__module__ == "__main__":
            for key, part in fields.read_all(value).items():
                if (new := self._translate(part)) is not part:
                    yield functools.partial(fields.Place(value, key).set, new)
        elif type(value) is functools.partial:
            self._translate(value.keywords)
            function = self._translate(value.func)
            arguments = self._translate(value.args)
            if function is not value.func or arguments is not value.args:
                yield functools.partial(getattr(value, "__setstate__"),  # noqa: B009 (it has no type stub)
                                        (function, arguments, value.keywords, vars(value)))

    def finish(self) -> list[Callable[[], object]]:
        """Returns the edits of present objects. Unlike this object, they keep no replaced value alive."""
        return self._edits
