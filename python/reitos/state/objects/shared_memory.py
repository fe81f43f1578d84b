"""Memory that is shared with other processes: multiprocessing's arrays and values, and arrays over a map."""

from __future__ import annotations

import ctypes
import mmap
from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import class_name, is_a
from reitos.state.common.saved_as import Memory
from reitos.state.objects import attributes, round_trip
from reitos.wording.stored_reasons import stored_reason

MAP_MARK = "reitos_shared_map"


def is_from_multiprocessing(v: object) -> bool:
    wrapper = attributes.instance_dict(v).get("_wrapper")
    return class_name(type(wrapper)) == ("multiprocessing.heap", "BufferWrapper")


def is_shared(base: object) -> bool:
    """Whether writing to an array over `base` may affect another process or a file."""
    if type(base) is mmap.mmap:
        return "ACCESS_WRITE" in repr(base) or "ACCESS_DEFAULT" in repr(base)
    return is_a(base, ctypes.Array) and is_from_multiprocessing(base)


def as_array(base: Any) -> object:
    """An array over all of `base`, from which the encoder arrives at reduce()."""
    import numpy
    if type(base) is mmap.mmap:
        if memoryview(base).readonly:
            return None
        base = (ctypes.c_char * len(base)).from_buffer(base)
        setattr(base, MAP_MARK, True)
    return numpy.frombuffer(memoryview(base).cast("B"), "u1")


def reduce(v: Any, variable: str) -> tuple[object, ...]:
    """`v` is a ctypes array or scalar."""
    content = Memory(ctypes.addressof(v), ctypes.sizeof(v), v, True)
    if MAP_MARK in attributes.instance_dict(v):
        return private_copy, (content, variable)
    element, length = type(v), None
    if is_a(v, ctypes.Array):
        element, length = v._type_, len(v)
    is_number = getattr(element, "_type_", None) in tuple("cubBhHiIlLqQfd?")
    if not is_number or not is_from_multiprocessing(v):
        raise Unsaveable(stored_reason("unsaved-ctypes-object"))
    return allocate, (element, length, content)


def allocate(element: Any, length: int | None, content: bytearray) -> object:
    from multiprocessing.sharedctypes import RawValue
    if length is not None:
        element *= length
    v = RawValue(element)
    ctypes.memmove(ctypes.addressof(v), ctypes.addressof(element.from_buffer(content)), ctypes.sizeof(v))
    return v


def private_copy(content: bytearray, variable: str) -> bytearray:
    round_trip.note_loss(variable, "an array is now a copy, not shared with other processes or a file")
    return content
