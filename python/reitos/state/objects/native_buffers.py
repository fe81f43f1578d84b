"""Rebuilds a native object from its constructor's arguments and its buffer.

Nothing shows whether a native object has further state, so an adapter must declare that it has none
(Adapter.from_buffer). Its attributes and writable properties are saved too. A save refuses a buffer that cannot
be written back, and a restore fails if the constructor gives another layout. Stored states name rebuild().
"""

from __future__ import annotations

import pickle
import re
import sys
from collections.abc import Callable
from typing import Any

from reitos import adapters
from reitos.state.common.errors import Unsaveable
from reitos.state.objects import native_properties
from reitos.state.objects.attributes import instance_dict
from reitos.wording.stored_reasons import stored_reason

FIELD_NAME = re.compile(r":[^:]*:")  # in a buffer's format (PEP 3118)
POINTER_CODE = re.compile(r"[OPXz&]|Z(?![efdg])")


def _view(v: Any, method: str) -> memoryview:
    return memoryview(getattr(v, method)() if method else v)


def _layout(view: memoryview) -> tuple[Any, ...]:
    return view.format, view.shape, view.strides


def reduce(read_arguments: Callable[[Any], Any], v: Any, method: str = "") -> tuple[Any, ...]:
    """Returns what __reduce__() would. `method` names the one that returns the buffer, unless `v` is one."""
    arguments = tuple(read_arguments(v))
    with _view(v, method) as view:
        if view.readonly or not view.c_contiguous or POINTER_CODE.search(FIELD_NAME.sub("", view.format)):
            raise Unsaveable(stored_reason("unsaved-native-buffer", kind=type(v).__name__))
        parts = type(v), arguments, native_properties.read(v), method, _layout(view), view.tobytes()
    return rebuild, parts, dict(instance_dict(v)) or None


def rebuild(cls: type, arguments: tuple[Any, ...], properties: native_properties.Properties, method: str,
            layout: tuple[Any, ...], content: bytes) -> Any:
    v = cls(*arguments)
    native_properties.assign(v, properties)
    with _view(v, method) as view:
        if _layout(view) != layout:
            raise ValueError(f"the buffer of a new {cls.__name__} has the layout {_layout(view)}, not {layout}")
        if content:
            pickle.PickleBuffer(view).raw()[:] = content
    return v


def is_declared(v: object) -> bool:
    rule = adapters.rule_for(type(v))
    return rule is not None and rule.kind == "from_buffer"


def as_array(v: Any) -> Any:
    """Returns an array over the buffer. The arrays that are saved as its views go on sharing that buffer."""
    return sys.modules["numpy"].asarray(memoryview(v))
