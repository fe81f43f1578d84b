"""PyTorch's streams, events, graphs and device properties.

After the barrier (device_barrier.py) a stream is idle and an event is complete, so a restore creates new ones.
Saving asks no driver: the GPU may be released, or have failed.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable
from typing import Any, NoReturn

from reitos.resources import pool_cuda
from reitos.state.common.errors import Unsaveable, restore_notes
from reitos.state.pytorch import stream_pool
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

Reduced = tuple[Any, ...]

LOST_TIMING = message("gpu-events-recorded-again")


class AbsentGpuObject:
    """Keeps its holder loadable without the GPU, and is saved as the object that it replaces."""

    __slots__ = "__dict__", "_arguments"

    def __init__(self, *arguments: Any) -> None:
        self._arguments = arguments

    def synchronize(self, *arguments: Any, **options: Any) -> NoReturn:
        sys.modules["torch"].cuda.init()  # on an on-demand server, this moves the cell to a job
        raise RuntimeError("this object was restored without its GPU; create it again")

    elapsed_time = query = record = record_event = wait = wait_event = wait_stream = synchronize

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(f"cannot use `{name}`: this object was restored without its GPU")

    def __reduce__(self) -> Reduced:
        return on_device, self._arguments, vars(self) or None


def on_device(create: Callable[..., Any], device: str, *arguments: Any) -> Any:
    torch = importlib.import_module("torch")
    cause = "no GPU of the pool is attached"
    if torch.cuda.is_initialized() or not pool_cuda.must_not_start():
        try:
            return create(torch.device(device), *arguments)
        except (RuntimeError, AssertionError) as error:  # a CPU build of torch asserts
            cause = str(error).partition("\n")[0]
    restore_notes.add(message("gpu-handles-unusable", device=device, why=cause))
    return AbsentGpuObject(create, device, *arguments)


def _reduced(value: Any, *arguments: Any) -> Reduced:
    return on_device, arguments, getattr(value, "__dict__", None) or None


def _new(cls: type, **options: Any) -> Any:
    """Bypasses the constructor of a subclass."""
    base: Any = next(base for base in cls.__mro__ if base.__module__.partition(".")[0] == "torch")
    return base.__new__(cls, **options)


def reduce_stream(stream: Any) -> Reduced:
    if stream_pool.is_external(stream):
        raise Unsaveable(stored_reason("unsaved-foreign-stream"))
    return _reduced(stream, make_stream, str(stream.device), type(stream), stream.stream_id)


def make_stream(device: Any, cls: type, stream_id: int) -> Any:
    found = stream_pool.find(device, stream_id)
    return _new(cls, stream_id=found.stream_id, device_index=found.device_index, device_type=found.device_type)


def reduce_event(event: Any) -> Reduced:
    """An event has a device index once it is recorded."""
    return _reduced(event, make_event, str(event.device or "cpu"), type(event))


def make_event(device: Any, cls: type) -> Any:
    """PyTorch does not reveal an event's flags. With timing, it can do all that it could within a process."""
    event = _new(cls, enable_timing=True)
    if device.index is not None:
        event.record(getattr(sys.modules["torch"], device.type).current_stream(device))
        event.synchronize()
        restore_notes.add(LOST_TIMING)
    return event


def refuse_graph(graph: Any) -> NoReturn:
    """Refuses a graph. It holds this process's addresses, and to capture it again would run the user's code.

    It is not declared as a resource, because a cell may continue without a resource that a library holds.
    """
    raise Unsaveable(stored_reason("unsaved-gpu-graph"))


def reduce_properties(properties: Any) -> Reduced:
    """PyTorch keeps one such object for each device."""
    torch = sys.modules["torch"]
    kind = "xpu" if "Xpu" in type(properties).__name__ else "cuda"
    module = getattr(torch, kind)
    for index in range(module.device_count()):
        if module.get_device_properties(index) is properties:
            return _reduced(properties, find_properties, f"{kind}:{index}", properties.name)
    raise Unsaveable(stored_reason("unsaved-unknown-gpu"))


def find_properties(device: Any, name: str) -> Any:
    properties = getattr(sys.modules["torch"], device.type).get_device_properties(device)
    if properties.name != name:
        restore_notes.add(message("gpu-properties-changed", device=device, new=properties.name, old=name))
    return properties
