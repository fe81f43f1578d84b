"""The kernel's view of the CUDA gate (src/gate), which --lend-gpus preloads into kernels.

Every function also works in a process without the gate.
"""

from __future__ import annotations

import contextlib
import ctypes
import functools
from collections.abc import Iterator


@functools.cache
def _library() -> ctypes.CDLL | None:
    program = ctypes.CDLL(None)
    return program if hasattr(program, "reitos_gate_epoch") else None


def epoch() -> int | None:
    """A number that changes when this process submits GPU work. None: unknown."""
    gate = _library()
    return None if gate is None else int(gate.reitos_gate_epoch())


def released() -> bool:
    """Whether a copy from the GPU would have to wait for a lease."""
    gate = _library()
    return gate is not None and bool(gate.reitos_gate_released())


def wanted() -> bool:
    """Whether another kernel is waiting for this process's GPU."""
    gate = _library()
    return gate is not None and bool(gate.reitos_gate_wanted())


def set_save_pending(pending: bool) -> None:
    """While a save is pending, the shim delays the release of the GPU, up to a deadline."""
    if (gate := _library()) is not None:
        gate.reitos_gate_set_save_pending(int(pending))


@contextlib.contextmanager
def copying_state() -> Iterator[None]:
    """CUDA calls of this thread save or restore state, so they do not advance epoch()."""
    gate = _library()
    if gate is not None:
        gate.reitos_gate_set_copying(1)
    try:
        yield
    finally:
        if gate is not None:
            gate.reitos_gate_set_copying(0)
