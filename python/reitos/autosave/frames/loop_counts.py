"""Counts how far the iterators of a running training have come.

A savepoint records the counts, so that the floor (continuing/rebuild/floor.py) can bring fresh iterators to the
same place without loading the saved ones. A *count* is a list of integers that grows, in the order of lists,
with each item. It means nothing but that, and is empty if the iterator shows no progress. No user code runs.
"""

from __future__ import annotations

import ast
import functools
import gc
import io
import itertools
import operator
import types
from collections.abc import Iterable
from typing import Any

from reitos.autosave import NotResumable
from reitos.autosave.frames import call_stack, progress
from reitos.autosave.frames.call_stack import Level
from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import DICT, MRO, class_name, is_a, lookup
from reitos.state.frames import frame_reader
from reitos.state.objects import attributes, generators, itertools_objects, pool_results

Counts = list[dict[str, list[int]]]  # for each frame, by the keys of list_iterators()

SIZED_ITERATORS = {*call_stack.COUNTING_ITERATORS, type(reversed([0])), type(iter(range(1 << 64))),
                   type(iter({0: 0})), type(iter({0: 0}.values())), type(iter({0: 0}.items()))}
DEPTH_MAX = 4  # of iterators within iterators
NUMBER_MAX = 1 << 53  # the store's JSON takes no larger one, which would be no count anyway


def count_items(iterator: Any) -> int | None:
    """Returns a number that grows with each item that the iterator yields, if it keeps one."""
    kind = type(iterator)
    if kind in SIZED_ITERATORS:
        return -operator.length_hint(iterator)  # a restore may replace it by one over the remaining items
    if kind is enumerate:
        return int(iterator.__reduce__()[1][1])
    if kind is zip:
        counts = map(count_items, iterator.__reduce__()[1])
        return next((count for count in counts if count is not None), None)
    if kind is itertools.count:
        text = repr(iterator)[len("count("):-1]
        return int(text) if text.isdecimal() else None
    if pool_results.ORDERED in map(class_name, MRO(kind)):
        return pool_results.read_position(iterator)[0]
    return progress.batches_taken(iterator)


def _is_iterator(value: object) -> bool:
    """A file does not count, because it is loaded with its position."""
    return lookup(type(value), "__next__") is not None and not is_a(value, io.IOBase)


@functools.lru_cache(256)
def _list_nodes(code: types.CodeType) -> list[ast.AST]:
    """Returns a function's loops and its augmented assignments, from the outermost."""
    try:
        nodes = ast.walk(frame_reader.source_of(code)[0].node)
    except NotResumable:  # it has no source
        return []
    return [node for node in nodes if isinstance(node, (ast.For, ast.While, ast.AugAssign))]


def _count_parts(parts: Iterable[object], depth: int) -> list[int]:
    return [number for part in parts if depth and _is_iterator(part) for number in count(part, depth - 1)]


def count(iterator: Any, depth: int = DEPTH_MAX) -> list[int]:
    """Returns the iterator's own count, or else those of its loops, its counters and its inner iterators."""
    if (number := count_items(iterator)) is not None:
        return [number] if abs(number) < NUMBER_MAX else []
    if type(iterator) is itertools.islice:  # its source may be endless, or shared with other slices
        fields = itertools_objects.read_fields(iterator)
        if 0 <= fields["stop"] < NUMBER_MAX:
            return [fields["taken"] - fields["stop"]]  # a restore may replace it by one over the rest
    if type(iterator) is itertools.repeat:  # which counts the passes of a chain
        return [-operator.length_hint(iterator)]
    loops: list[object] = []
    functions: list[object]
    if type(iterator) is types.GeneratorType:
        try:
            frame = generators.read(iterator)
        except Unsaveable:  # it is running, or has ended
            return []
        held, loops, functions = frame["variables"], frame["stack"], [frame["function"]]
    else:
        held = attributes.instance_dict(iterator)
        functions = [DICT(base).get("__next__") for base in MRO(type(iterator))]
    nodes = [node for each in functions if type(each) is types.FunctionType
             for node in _list_nodes(each.__code__)]
    targets = [node.target for node in nodes if isinstance(node, ast.AugAssign) and type(node.op) is ast.Add]
    names = [getattr(target, "attr", getattr(target, "id", "")) for target in targets]
    counters = [value for value in map(held.get, names) if type(value) is int and abs(value) < NUMBER_MAX]
    inner = held.values() if held or loops else gc.get_referents(iterator)
    outermost = next((node for node in nodes if not isinstance(node, ast.AugAssign)), None)
    if isinstance(outermost, ast.While):  # the loops in it start again with each of its iterations
        return counters[:1] + _count_parts([*loops, *inner], depth)
    return _count_parts(loops, depth) + counters[:1] + _count_parts(inner, depth)


def list_iterators(level: Level) -> dict[str, Any]:
    """Returns those of the frame's loops by their index on its stack, and then those in its variables."""
    stack = level.stack()
    found = {str(index): stack.values[index] for index in stack.slots}
    found |= {name: frame_reader.value_of(level.frame, name) for name in sorted(level.live_variables())}
    return {key: value for key, value in found.items() if _is_iterator(value)}


def capture(levels: list[Level]) -> Counts:
    return [{key: count(each) for key, each in list_iterators(level).items()} for level in levels]
