"""CuPy's arrays, streams and events.

An array is a window onto an allocation, which is saved once and by address. So views keep their layout and
stay shared, and a save reads only the changed pieces of a large allocation (pytorch/device_memory.py).
"""

from __future__ import annotations

import contextlib
import importlib
import sys
import weakref
from collections.abc import Iterator
from typing import Any, NamedTuple

from reitos.resources import gate
from reitos.state.common.errors import restore_notes
from reitos.state.common.saved_as import AS_REDUCE, How
from reitos.state.objects.built_in import BuiltIn
from reitos.state.pytorch import device_digest, device_memory
from reitos.state.pytorch.device_handles import LOST_TIMING, Reduced
from reitos.wording.messages import message

adapter = BuiltIn("cupy", tested="12.3")

BORROWED = "UnownedMemory", "DLPackMemory"

adapter.resource("GPU stream of another library", "cupy.cuda.stream.ExternalStream")


class Span(NamedTuple):
    device: int
    address: int
    size: int


@contextlib.contextmanager
def _using(device: int) -> Iterator[Any]:
    cupy = importlib.import_module("cupy")
    with cupy.cuda.Device(device):
        yield cupy


class Allocation(device_memory.DeviceBuffer):
    """Another allocation may later have its span. That is safe, because saves compare the contents."""

    def __init__(self, span: Span) -> None:
        super().__init__(span.size)
        self.span = span
        self.arrays: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()

    def digests(self) -> bytes | None:
        device_memory.require_time()
        if not device_digest.is_usable():
            return None
        with device_memory.reading(), _using(self.span.device):
            return device_digest.compute({0: (self.span.address, self.size)}).get(0)

    def copy_into(self, offset: int, target: memoryview) -> None:
        address = sys.modules["numpy"].frombuffer(target, "u1").ctypes.data
        with _using(self.span.device) as cupy:
            runtime = cupy.cuda.runtime
            runtime.memcpy(address, self.span.address + offset, len(target), runtime.memcpyDefault)


_allocations: dict[Span, Allocation] = {}  # while an array uses them; the encoder knows them by identity


def _forget(span: Span, key: int) -> None:
    if (allocation := _allocations.get(span)) and not any(other != key for other in allocation.arrays):
        del _allocations[span]


def _span_of(array: Any) -> Span:
    """Its whole allocation. Borrowed memory may not know its size."""
    reaches = [(count - 1) * stride for count, stride in zip(array.shape, array.strides, strict=True)]
    low = array.data.ptr + sum(reach for reach in reaches if reach < 0)
    high = array.data.ptr + sum(reach for reach in reaches if reach > 0) + array.itemsize
    memory = array.data.mem
    if not _is_borrowed(array) and memory.ptr <= low and high <= memory.ptr + memory.size:
        return Span(array.data.device_id, memory.ptr, memory.size)
    return Span(array.data.device_id, low, high - low)


def _is_borrowed(array: Any) -> bool:
    return type(array.data.mem).__name__ in BORROWED


class SavedMemory:
    """Stands for an allocation in one save, and keeps it from being freed."""

    def __init__(self, array: Any, contents: Any) -> None:
        self._array, self._contents = array, contents

    def __reduce__(self) -> Reduced:
        return upload, (self._contents, self._array.data.device_id, _is_borrowed(self._array))


def _contents_of(array: Any, span: Span) -> Any:
    from reitos import _state
    if span.size < device_memory.BUFFER_MIN:
        contents = sys.modules["numpy"].empty(span.size, "u1")
        with device_memory.reading():
            Allocation(span).copy_into(0, memoryview(contents))
        return contents
    allocation = _allocations.setdefault(span, Allocation(span))
    if id(array) not in allocation.arrays:
        allocation.arrays[id(array)] = array
        weakref.finalize(array, _forget, span, id(array)).atexit = False
    epoch = gate.epoch()
    allocation.update_stamp(None if epoch is None else (epoch, span.address))
    allocation.require_readable()
    return _state.device_array(allocation, sys.modules["numpy"].dtype("u1"))


@adapter.handler("cupy.ndarray")
def save_array(save: Any, array: Any) -> How:
    span = _span_of(array) if array.size else Span(array.data.device_id, array.data.ptr, 0)
    if span not in save.memories:
        save.copier.charge(span.size, f"cuda:{span.device}")
        save.memories[span] = SavedMemory(array, _contents_of(array, span))
    layout = array.data.ptr - span.address, array.shape, array.dtype, array.strides
    return AS_REDUCE, (make_array, (type(array), save.memories[span], *layout), vars(array) or None)


def upload(contents: Any, device: int, was_borrowed: bool) -> Any:
    if was_borrowed:
        restore_notes.add(message("cupy-arrays-copied"))
    with gate.copying_state(), _using(device) as cupy:
        pointer = cupy.cuda.alloc(contents.nbytes)
        pointer.copy_from_host(contents.ctypes.data, contents.nbytes)
        cupy.cuda.Stream.null.synchronize()  # other streams do not wait for the copy
    return pointer


def make_array(cls: type, pointer: Any, offset: int, shape: tuple[int, ...], dtype: Any,
               strides: tuple[int, ...]) -> Any:
    start = pointer + offset if offset else pointer  # a null pointer has no arithmetic
    return sys.modules["cupy"].ndarray.__new__(cls, shape, dtype, start, strides)


@adapter.exact_reducer("cupy.cuda.stream.Stream")
def reduce_stream(stream: Any) -> Reduced:
    """Its attributes hold an address, which would crash another process."""
    for name in "null", "ptds":
        if stream.ptr == getattr(type(stream), name).ptr:
            return getattr, (type(stream), name)
    with gate.copying_state():  # older versions reveal neither; a blocking stream only waits for more
        options = {"non_blocking": getattr(stream, "is_non_blocking", False),
                   "priority": getattr(stream, "priority", 0)}
    return make_stream, (stream.device_id, {name: value for name, value in options.items() if value})


def make_stream(device: int, options: dict[str, int]) -> Any:
    with _using(device) as cupy:
        return cupy.cuda.Stream(**options)


@adapter.exact_reducer("cupy.cuda.stream.Event")
def reduce_event(event: Any) -> Reduced:
    return make_event, ()


def make_event() -> Any:
    event = importlib.import_module("cupy").cuda.Event()
    event.record()
    event.synchronize()
    restore_notes.add(LOST_TIMING)
    return event
