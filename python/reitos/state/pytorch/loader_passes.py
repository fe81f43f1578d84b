"""Records the current pass of each DataLoader that has worker processes.

The workers' state cannot be read, so a restored iterator repeats their tasks (pytorch/loader_iterators.py).
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import sys
import traceback
import zlib
from collections.abc import Mapping
from typing import Any

from reitos.patches.patching import Patch
from reitos.state.pytorch import loader_steps, worker_random

MODULE = "torch.utils.data.dataloader"
ATTRIBUTE = "_reitos_pass"
INDICES_MAX = 5_000_000  # of a longer pass, only the last batches are recorded
SAMPLE_PARTS, SAMPLE_ELEMENTS = 8, 16  # how much of a batch its fingerprint covers


def _sample(batch: Any, depth: int = 3) -> object:
    torch, numpy = sys.modules.get("torch"), sys.modules.get("numpy")
    if type(batch) in (bool, int, float, str, bytes):
        return batch
    if torch and isinstance(batch, torch.Tensor):
        with torch._C.DisableTorchFunction():
            is_dense = batch.layout is torch.strided and not (batch.is_nested or batch.is_quantized)
            if is_dense and batch.device.type == "cpu":
                return batch.reshape(-1)[::batch.numel() // SAMPLE_ELEMENTS + 1].tolist()
    elif numpy and isinstance(batch, (numpy.ndarray, numpy.generic)) and not batch.dtype.hasobject:
        return batch.flat[::batch.size // SAMPLE_ELEMENTS + 1].tolist()
    elif depth and isinstance(batch, Mapping):
        return _sample(list(batch.values()), depth)
    elif depth and isinstance(batch, (tuple, list)):
        return [_sample(part, depth - 1) for part in itertools.islice(batch, SAMPLE_PARTS)]
    elif depth and hasattr(batch, "__dict__"):
        return _sample(vars(batch), depth)
    return None


def fingerprint(batch: object) -> int:
    """Equal for equal batches, and usually different for different ones."""
    return zlib.crc32(ascii(_sample(batch)).encode())


def copy_of(loader: object) -> Any:
    """Without its workers."""
    copy = object.__new__(type(loader))
    vars(copy).update(vars(loader), _iterator=None)
    return copy


def _is_in_own_iter(loader: Any) -> bool:
    """Returns whether the __iter__() of a subclass is running, which may have prepared the pass."""
    method = type(loader).__iter__
    if str(getattr(method, "__module__", "")).startswith(("torch.", "torchdata.")):
        return False
    code = getattr(method, "__code__", None)
    return any(frame.f_code is code for frame, _ in traceback.walk_stack(sys._getframe()))


class Pass:
    def __init__(self, loader: object) -> None:
        # A reference to the loader itself would form a cycle, and keep persistent workers running.
        self.loader = copy_of(loader)
        self.tasks: list[object] = []  # the indices of each batch that was requested
        self.fingerprints: list[int] = []  # of each batch that was delivered
        self.random_states: worker_random.States = {}  # at its start, if the workers are older than it
        self.forgotten = 0  # the batches that were delivered before those of the lists
        self.is_prepared = _is_in_own_iter(loader)
        self._indices = 0

    def add_task(self, indices: object) -> None:
        self._indices += 1 + len(indices) if type(indices) is list else 1
        self.tasks.append(indices.copy() if type(indices) is list else indices)
        if self._indices > INDICES_MAX:
            self.forget_delivered()

    def forget_delivered(self) -> None:
        del self.tasks[:len(self.fingerprints)]
        self.forgotten += len(self.fingerprints)
        self.fingerprints = []
        self._indices = 0


def record(patch: Patch, kind: Any) -> None:
    """`kind` is a class of iterators with workers."""
    plain_reset = kind._reset

    @functools.wraps(plain_reset)
    def reset(iterator: object, loader: object, *args: object, **options: object) -> None:
        with contextlib.ExitStack() as stack:
            with patch.recording(iterator):
                if getattr(iterator, ATTRIBUTE) is None:
                    worker_random.note_start(iterator, loader)
                current = Pass(loader)
                setattr(iterator, ATTRIBUTE, current)
                loader_steps.note_pass(iterator)
                stack.enter_context(worker_random.reading(iterator, current.random_states))
            plain_reset(iterator, loader, *args, **options)

    def next_index(iterator: Any) -> object:
        indices = super(kind, iterator)._next_index()
        with patch.recording(iterator):
            if current := getattr(iterator, ATTRIBUTE):
                current.add_task(indices)
        return indices

    def note_batch(iterator: object, batch: object, *args: object) -> None:
        if current := getattr(iterator, ATTRIBUTE):
            for indices in current.tasks[len(current.fingerprints):][:1]:
                loader_steps.note_indices(indices, iterator)
            current.fingerprints.append(fingerprint(batch))

    setattr(kind, ATTRIBUTE, None)
    patch.replace(kind, "_reset", reset)
    patch.replace(kind, "_next_index", next_index)
    patch.observe(kind, "_process_data", before=note_batch)
