"""Recognizes equal values without the walk, which would be slow for the many samples of a data set.

Each test returns True only for values that the walk would find equal. False leaves the question to the walk.
"""

from __future__ import annotations

import collections
import pickle
from typing import Any

from reitos.autosave.continuing.comparing import fields, kinds
from reitos.state.common import user_code
from reitos.state.common.reflection import is_ndarray, slots_of

BYTES_MAX = 1 << 20  # serialized for one value
OBJECTS_MAX = 1000  # in one value, which also limits the depth of the recursion


class _Output(bytearray):
    def write(self, data: bytes) -> None:
        if len(self) + len(data) > BYTES_MAX:
            raise ValueError("too large")
        self.extend(data)


class _SamplePickler(pickle.Pickler):
    """Writes built-in data, small arrays and the user's simple objects. Nothing can load the result."""

    objects = 0

    def reducer_override(self, value: Any) -> Any:
        if value is tuple:  # the constructor that is returned below
            return NotImplemented
        self.objects += 1
        kind = type(value)
        if self.objects > OBJECTS_MAX:
            raise ValueError("too many objects")
        if user_code.is_own(kind) and kind.__base__ is object and not slots_of(kind):
            return tuple, (kind.__module__, kind.__qualname__, fields.attributes(value))
        if is_ndarray(value) and value.dtype.isbuiltin and value.nbytes < BYTES_MAX:
            return tuple, (value.dtype.char, value.shape, value.tobytes())
        raise ValueError("no sample")


def _serialize(value: object) -> bytearray:
    output = _Output()
    pickler = _SamplePickler(output, pickle.HIGHEST_PROTOCOL)
    pickler.fast = True  # it does not record which parts are shared
    pickler.dump(value)
    return output


def are_same_samples(a: object, b: object) -> bool:
    """Returns True for two small values that serialize to the same bytes."""
    try:
        return _serialize(a) == _serialize(b)
    except (ValueError, RecursionError, pickle.PicklingError):  # a cycle raises one of these too
        return False


def are_same_scalars(a: Any, b: Any) -> bool:
    """Returns True for equal scalars, equal lists or tuples of them, and empty containers."""
    kind = type(a)
    if kind is not type(b):
        return False
    if kinds.is_scalar(a):
        return bool(a == b or (a != a and b != b))  # NaN equals NaN
    if kind is dict or kind is set or kind is collections.OrderedDict:  # each layer of a model has a dozen
        return not a and not b
    if (kind is not list and kind is not tuple) or len(a) != len(b) or not kinds.are_scalars(a):
        return False
    return list(map(type, a)) == list(map(type, b)) and a == b
