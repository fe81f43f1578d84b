"""The state of PyTorch's GPU generators. Nothing here initializes a device.

The parameter `cuda` is torch.cuda, which ROCm uses too, or torch.xpu, which has the same interface.

Until CUDA is initialized, PyTorch queues manual_seed() and set_rng_state() as closures. They are saved as
calls and queued again on restore.
"""

from __future__ import annotations

import inspect
import sys
from dataclasses import dataclass
from typing import Any

from reitos.resources import gate
from reitos.state.pytorch import device_barrier

Call = tuple[Any, ...]  # the name of a function of torch.cuda, then its arguments
MAX_CACHED = 256

# generator -> (gate epoch, capture queries and seed when it was last read, its state then)
cached_states: dict[Any, tuple[tuple[int | None, int, int], bytes]] = {}


def to_tensor(state: bytes) -> Any:
    torch = sys.modules["torch"]
    return torch.frombuffer(bytearray(state), dtype=torch.uint8)


def read_state(generator: Any) -> bytes:
    """get_state() asks the driver whether a graph is being captured, and a released driver may block.

    Every change to a generator asks the same, so the state is constant until the gate has seen that query.
    """
    if generator in cached_states and device_barrier.failure():
        return cached_states[generator][1]  # as of the last save that has the GPU's data
    stamp = gate.epoch(), gate.capture_queries(), generator.initial_seed()
    cached = cached_states.pop(generator, None)
    if cached is None or cached[0] != stamp or not gate.released():
        with gate.copying_state():
            cached = stamp, bytes(generator.get_state().tolist())
    cached_states[generator] = cached
    if len(cached_states) > MAX_CACHED:
        del cached_states[next(iter(cached_states))]
    return cached[1]


@dataclass
class SetStates:
    """A queued restore. Unlike set_rng_state(), it tolerates a process that turns out to have fewer GPUs."""

    cuda: Any
    states: list[bytes]

    def __call__(self) -> None:
        for generator, state in zip(self.cuda.default_generators, self.states, strict=False):
            generator.set_state(to_tensor(state))


def queued_by(callback: object) -> str:
    return str(getattr(callback, "__qualname__", "")).partition(".")[0]


def clear_queue(cuda: Any) -> None:
    """Drops the queued calls of the state that a checkout replaces."""
    cuda._lazy_seed_tracker.__init__()
    cuda._queued_calls[:] = [entry for entry in cuda._queued_calls
                             if not isinstance(entry[0], SetStates) and queued_by(entry[0]) != "set_rng_state"]


def capture_states(cuda: Any) -> list[bytes]:
    if cuda.is_initialized():
        if not gate.released():
            for generator in list(cached_states):  # a later save may reach one that this save skips
                read_state(generator)
        return [read_state(generator) for generator in cuda.default_generators]
    return next((callback.states for callback, _ in cuda._queued_calls if isinstance(callback, SetStates)), [])


def restore_states(cuda: Any, states: list[bytes]) -> None:
    """Call before restore_pending()."""
    clear_queue(cuda)
    if states:
        cuda._lazy_call(SetStates(cuda, states))


def capture_pending(cuda: Any) -> list[Call]:
    """The queued calls, in the order in which PyTorch will run them."""
    calls: list[Call] = []
    if cuda.is_initialized():
        return calls
    for callback, _ in filter(None, (*cuda._queued_calls, *cuda._lazy_seed_tracker.get_calls())):
        name = queued_by(callback)
        if name in ("manual_seed", "manual_seed_all"):
            calls.append((name, inspect.getclosurevars(callback).nonlocals["seed"]))
        elif name == "set_rng_state":
            arguments = inspect.getclosurevars(callback).nonlocals
            calls.append((name, bytes(arguments["new_state"].tolist()), str(arguments["device"])))
    return calls


def restore_pending(cuda: Any, calls: list[Call]) -> None:
    for name, value, *device in calls:
        getattr(cuda, name)(to_tensor(value) if name == "set_rng_state" else value, *device)
