"""Runs a library's reducer so that the object is afterwards as it was before."""

from __future__ import annotations

import copy
import copyreg
from typing import Any, NoReturn

from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import ABSENT, class_name, lookup
from reitos.state.objects import attributes, pickling_code
from reitos.wording.stored_reasons import stored_reason

Reduced = str | tuple[Any, ...]

CONSUMING = "read", "fetch", "send", "write", "seek", "truncate"  # prefixes of methods
RESIZING = frozenset({"clear", "append", "extend"})
# Undoing the bookkeeping of these would repeat output, or revive a closed resource.
IRREVERSIBLE = frozenset({"write", "flush", "commit", "close"})


class StreamGuard:
    """Replaces an iterator, file or cursor while its owner's reducer runs. It is saved as the stream."""

    __slots__ = "guarded_stream", "guarded_owner"

    def __init__(self, stream: object, owner: str) -> None:
        self.guarded_stream, self.guarded_owner = stream, owner

    def _refuse(self, *args: object) -> NoReturn:
        kind = type(self.guarded_stream).__name__
        raise Unsaveable(stored_reason("unsaved-would-be-consumed", owner=self.guarded_owner, kind=kind))

    __iter__ = __next__ = _refuse

    def close(self) -> None:
        """The notebook still uses the stream."""

    def __getattr__(self, name: str) -> object:
        if name.startswith(CONSUMING) and not name.endswith("able"):
            return self._refuse
        return getattr(self.guarded_stream, name)


def is_stream(v: object) -> bool:
    """Reducers read a counter or an in-memory file in order to copy it, which loses nothing."""
    tp = type(v)
    return lookup(tp, "__next__") is not None and tp.__name__ not in ("count", "BytesIO", "StringIO")


def call_reducer(v: object) -> Reduced:
    tp: Any = type(v)
    reduced: Reduced
    if tp in copyreg.dispatch_table:
        reduced = copyreg.dispatch_table[tp](v)
    else:
        reduced = tp.__reduce_ex__(v, 4)
    return reduced


def refill(container: Any, items: Any) -> None:
    if len(container) == len(items):
        return
    container.clear()
    if type(container) is list:
        container.extend(items)
    else:
        container.update(items)


def reduce(v: object, before: attributes.Attributes) -> Reduced:
    """`before` is a snapshot of `v`.

    Only attributes that the reducer's code mentions are put back, because another thread may assign others.
    """
    mentioned = pickling_code.read(type(v)).mentioned
    streams = [name for name in mentioned.intersection(before) if is_stream(before[name])]
    contents = []
    if not mentioned.isdisjoint(RESIZING):
        held = (before[name] for name in mentioned.intersection(before))
        contents = [(x, copy.copy(x)) for x in held if type(x) in (list, dict, set)]
    try:
        for name in streams:
            attributes.assign(v, name, StreamGuard(before[name], class_name(type(v))[1]))
        reduced = call_reducer(v)
        if isinstance(reduced, tuple) and len(reduced) > 2 and reduced[2] is attributes.instance_dict(v):
            reduced = (*reduced[:2], dict(reduced[2]), *reduced[3:])
        return reduced
    finally:
        if streams or mentioned.isdisjoint(IRREVERSIBLE):
            for container, items in contents:
                refill(container, items)
            after = attributes.snapshot(v)
            for name in (*before, *after):
                if name in mentioned and after.get(name, ABSENT) is not before.get(name, ABSENT):
                    attributes.assign(v, name, before.get(name, ABSENT))
