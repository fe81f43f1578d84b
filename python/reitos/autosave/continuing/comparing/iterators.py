"""Looks inside running iterators, and rebuilds those whose inner iterators or variables change.

Neither a range's iterator nor a generator's frame can be written. `enumerate(tqdm(range(9)))` therefore gets
a new end by building all three again, at the same position.
"""

from __future__ import annotations

import gc
import types
from collections.abc import Iterator
from typing import Any

from reitos.autosave.continuing.comparing import kinds, scopes
from reitos.state.common.errors import Unsaveable
from reitos.state.frames import frame_reader
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.objects import generators

COMBINATORS = enumerate, zip, map, filter
RANGES = "builtins.range_iterator", "builtins.longrange_iterator"
SEQUENCES = "builtins.list_iterator", "builtins.tuple_iterator", "builtins.iterator"
CONTAINER_PACKAGES = "builtins", "collections", "_collections"

_replaced_generators: list[object] = []  # freeing one would run its `finally` blocks, such as tqdm's close()


def variables_of(generator: Any) -> dict[str, Any]:
    frame = generator.gi_frame
    if frame is None:
        return {}
    return {name: frame_reader.value_of(frame, name) for name in frame_reader.read_variables(frame)}


def position_of(iterator: Any) -> tuple[Any, int]:
    """Returns the sequence or range of a built-in iterator, and the index of its next item."""
    _, (sequence,), *state = iterator.__reduce__()
    return sequence, sum(filter(None, state))


def rest_of(iterator: Any) -> range:
    """Returns what a range's iterator has yet to yield."""
    whole, index = position_of(iterator)
    return range(whole.start + index * whole.step, whole.stop, whole.step)


def is_tail(tail: object, whole: object) -> bool:
    """Returns whether both are ranges, and `tail` is what remains of `whole` after some or none of its items.

    From Python 3.12, a range's iterator forgets the items that it has yielded, so its source is such a tail.
    """
    if type(tail) is not range or type(whole) is not range or tail.step != whole.step:
        return False
    rest = whole[(tail.start - whole.start) // whole.step:]
    return rest.start == tail.start and rest == tail


def _arguments(combinator: Any) -> list[Any]:
    return list(filter(kinds.is_iterator, combinator.__reduce__()[1]))


def sources(iterator: Any) -> list[Any]:
    """Returns what an iterator or iterable runs over, looking through enumerate(), zip() and tqdm()."""
    if iterator is None:
        return []
    if type(iterator) in COMBINATORS:
        return [source for inner in _arguments(iterator) for source in sources(inner)]
    if kinds.is_a(iterator, "itertools.product", "itertools.combinations", "itertools.permutations"):
        return [held for held in gc.get_referents(iterator) if type(held) is tuple][:1]  # its copy of the items
    if kinds.is_a(iterator, "itertools.repeat"):
        return [tuple(gc.get_referents(iterator)[-1:])]  # its item
    if kinds.package_of(type(iterator)) == "itertools":
        return [source for inner in gc.get_referents(iterator) if kinds.is_iterator(inner)
                for source in sources(inner)]
    if kinds.is_a(iterator, "tqdm.tqdm"):
        return sources(iterator.iterable)
    if kinds.is_a(iterator, *RANGES, *SEQUENCES):
        return [position_of(iterator)[0]]
    if type(iterator) is types.GeneratorType:
        bar = variables_of(iterator).get("self")
        if kinds.is_a(bar, "tqdm.tqdm"):
            return sources(bar)
    elif kinds.is_iterator(iterator) and kinds.package_of(type(iterator)) in CONTAINER_PACKAGES:
        return [held for held in gc.get_referents(iterator) if held is not type(iterator)][:1]  # its container
    return [iterator]


class Rebuilder:
    """Collects changes to iterators, and then builds the iterators that have them."""

    def __init__(self) -> None:
        self._frames: dict[int, tuple[object, SavedFunction, scopes.Frame]] = {}
        self._results: dict[int, tuple[object, Any]] = {}  # by id: an iterator and its replacement
        self.edited: set[scopes.Frame] = set()  # the frames of generators whose variables were written

    def frame_of(self, generator: Any) -> scopes.Frame | None:
        """Returns a copy of a suspended generator's frame, or None for any other value."""
        if type(generator) is not types.GeneratorType:
            return None
        if id(generator) not in self._frames:
            try:
                saved = generators.read(generator)
            except Unsaveable:  # it has finished
                return None
            self._frames[id(generator)] = generator, saved, scopes.from_function(saved)
        return self._frames[id(generator)][2]

    def _inner(self, iterator: Any) -> list[Any]:
        if type(iterator) in COMBINATORS:
            return _arguments(iterator)
        if frame := self.frame_of(iterator):
            return list(filter(kinds.is_iterator, [*frame.stack, *frame.read().values()]))
        return []

    def walk(self, *roots: object) -> Iterator[Any]:
        """Yields the iterators and all within them that can be replaced, each once, from the outside."""
        todo = list(reversed(roots))
        seen = set()
        while todo:
            iterator = todo.pop()
            if id(iterator) not in seen:
                seen.add(id(iterator))
                yield iterator
                todo += reversed(self._inner(iterator))

    def replace(self, old: object, new: object) -> None:
        self._results[id(old)] = old, new

    def is_replaced(self, iterator: object) -> bool:
        return self._results.get(id(iterator), (None, iterator))[1] is not iterator

    def rebuilt(self, iterator: Any) -> Any:
        """Returns the iterator with all changes. A value that has none is returned itself."""
        if id(iterator) in self._results:
            return self._results[id(iterator)][1]
        self.replace(iterator, iterator)  # a generator may refer to itself
        has_changed = any(self.rebuilt(inner) is not inner for inner in self._inner(iterator))
        if has_changed or self.frame_of(iterator) in self.edited:
            self.replace(iterator, self._build(iterator))
        return self._results[id(iterator)][1]

    def _build(self, iterator: Any) -> Any:
        if type(iterator) in COMBINATORS:
            reduced: Any = generators.reduce_combinator(iterator)
            restore, (kind, arguments, started), *state = reduced
            new = restore(kind, tuple(map(self.rebuilt, arguments)), started)
            if state:
                new.__setstate__(*state)
            return new
        _, saved, frame = self._frames[id(iterator)]
        for name, value in frame.read().items():
            frame.write(name, self.rebuilt(value))
        new = generators.create(saved["function"].__code__, frame.namespace, saved["text"], saved["point"],
                                frame.cells)
        generators.fill(new, saved["point"], frame.variables, list(map(self.rebuilt, frame.stack)))
        _replaced_generators.append(iterator)
        return new
