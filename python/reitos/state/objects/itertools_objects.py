"""Reducers for the common itertools objects from Python 3.14, which no longer has its own.

No header declares their structures, so the fields are read as words, in the order of itertoolsmodule.c.
"""

from __future__ import annotations

import collections
import gc
import itertools
import operator
import sys
from collections.abc import Callable, Iterator
from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.state.frames.reentry import Started
from reitos.wording.stored_reasons import stored_reason

Reduced = tuple[Callable[..., object], tuple[object, ...]]

EXHAUSTED: Reduced = iter, ((),)
# "*" marks a reference to an object, and "?" a flag.
LAYOUTS = {
    "chain": "*source *active",
    "count": "value *long_value *step",
    "cycle": "*source *saved index",
    "islice": "*source next stop step taken",
    "repeat": "*value times",
    "batched": "*source size ?strict",
    "product": "*pools indices *last ?stopped",
    "combinations": "*pool indices *last size ?stopped",
    "combinations_with_replacement": "*pool indices *last size ?stopped",
    "permutations": "*pool indices cycles *last size ?stopped",
}
TYPES = [getattr(itertools, name) for name in LAYOUTS if (3, 14) <= sys.version_info < (3, 16)]


def _words(address: int, count: int) -> list[int]:
    import ctypes
    return list((ctypes.c_ssize_t * count).from_address(address))


def read_fields(iterator: object) -> dict[str, Any]:
    kind = type(iterator)
    names = LAYOUTS[kind.__name__].split()
    referents = {0: None, **{id(value): value for value in gc.get_referents(iterator)}}
    unknown = Unsaveable(stored_reason("unsaved-itertools", kind=kind.__name__))
    if kind.__basicsize__ < object.__basicsize__ + len(names) * tuple.__itemsize__:
        raise unknown
    fields: dict[str, Any] = {}
    for name, word in zip(names, _words(id(iterator) + object.__basicsize__, len(names)), strict=True):
        if name[0] == "?":
            fields[name[1:]] = bool(word & 0xFF)
        elif name[0] != "*":
            fields[name] = word
        elif word in referents:
            fields[name[1:]] = referents[word]
        else:
            raise unknown
    return fields


def reduce(iterator: object) -> Reduced:
    kind, fields = type(iterator), read_fields(iterator)
    if fields.get("stopped"):
        return EXHAUSTED
    if "indices" in fields:
        return _reduce_combinatoric(kind, fields)
    if kind is itertools.count:
        if fields["long_value"] is None:
            return kind, (fields["value"],)
        return kind, (fields["long_value"], fields["step"])
    if kind is itertools.repeat:
        if fields["times"] < 0:
            return kind, (fields["value"],)
        return kind, (fields["value"], fields["times"])
    if kind is itertools.cycle:
        return restore_cycle, (fields["source"], fields["saved"], fields["index"])
    if fields["source"] is None:
        return EXHAUSTED
    return restore_wrapper, (kind, fields)


def _reduce_combinatoric(kind: type, fields: dict[str, Any]) -> Reduced:
    options: tuple[int, ...]
    if kind is itertools.product:
        pools, options = fields["pools"], ()
    else:
        pools, options = (fields["pool"],), (fields["size"],)
    last = None
    if fields["last"] is not None:
        last = tuple(_words(fields["indices"], len(fields["last"])))
    return restore_combinatoric, (kind, pools, options, last)


def _skip(iterator: Iterator[object], count: int) -> Iterator[object]:
    collections.deque(itertools.islice(iterator, count), maxlen=0)
    return iterator


def restore_combinatoric(kind: Callable[..., Iterator[object]], pools: tuple[tuple[object, ...], ...],
                         options: tuple[int, ...], last: tuple[int, ...] | None) -> Iterator[object]:
    taken = 0
    if last is not None:
        taken = operator.indexOf(kind(*(range(len(pool)) for pool in pools), *options), last) + 1
    return _skip(kind(*pools, *options), taken)


def restore_cycle(source: Iterator[object] | None, saved: list[object], index: int) -> Iterator[object]:
    if source is None:
        return _skip(itertools.cycle(saved), index)
    return _skip(itertools.cycle(itertools.chain(saved, Started(source))), len(saved))


def restore_wrapper(kind: Callable[..., Iterator[object]], fields: dict[str, Any]) -> Iterator[object]:
    source: Any = Started(fields["source"])
    if kind is itertools.chain:
        if fields["active"] is None:
            return itertools.chain.from_iterable(source)
        return itertools.chain(Started(fields["active"]), itertools.chain.from_iterable(source))
    if kind is itertools.islice:
        stop = None
        if fields["stop"] >= 0:
            stop = fields["stop"] - fields["taken"]
        return kind(source, fields["next"] - fields["taken"], stop, fields["step"])
    return kind(source, fields["size"], strict=fields["strict"])
