"""Host storages of PyTorch that a GPU can access: page-locked ones, and CUDA's managed memory.

is_pinned() queries the driver, which would make a kernel whose GPU is released wait for a lease. Each storage
is therefore queried once, while the GPU is held, and only in a process that has allocated pinned memory.
"""

from __future__ import annotations

import ctypes
import sys
import weakref
from typing import Any

from reitos.resources import gate
from reitos.state.common import cuda_driver
from reitos.state.common.errors import Unsaveable, restore_notes
from reitos.state.pytorch import device_memory
from reitos.wording.messages import message

# Stored in images. Pinning copies a storage, so one that a NumPy array shares is restored unpinned.
PINNED, ALIASED = "pinned", "aliased"
MANAGED, MANAGED_ALIASED = "managed", "managed aliased"
POINTER_IS_MANAGED, ATTACH_GLOBAL = 8, 1  # from cuda.h

known: weakref.WeakKeyDictionary[Any, str | None] = weakref.WeakKeyDictionary()


def in_use() -> bool:
    """Pinning does not initialize torch.cuda, and host_memory_stats() is empty until something does."""
    torch = sys.modules["torch"]
    if not hasattr(torch._C, "_cuda_hostMemoryStats"):  # a CPU build, or an older version
        return bool(torch.cuda.is_initialized())
    return bool(torch._C._cuda_hostMemoryStats().get("num_host_alloc", True))


def _is_managed(storage: Any) -> bool:
    """Libraries such as bitsandbytes wrap managed memory in CPU tensors, which do not own it."""
    if not sys.modules["torch"].cuda.is_initialized() or getattr(storage, "resizable", bool)():
        return False
    managed = ctypes.c_uint()
    error = cuda_driver.status_of("cuPointerGetAttribute", ctypes.byref(managed), POINTER_IS_MANAGED,
                                  ctypes.c_uint64(storage.data_ptr()))
    return not error and bool(managed.value)


def status(storage: Any, may_be_pinned: bool) -> str | None:
    """One of the stored kinds, or None for pageable memory. may_be_pinned: the result of in_use()."""
    uses_cuda = may_be_pinned or sys.modules["torch"].cuda.is_initialized()
    if uses_cuda and not gate.released() and not device_memory.destroyed and storage not in known:
        with gate.copying_state():
            if _is_managed(storage):
                known[storage] = MANAGED
            elif may_be_pinned:
                known[storage] = PINNED if storage.is_pinned() else None
    return known.get(storage)


def require_intact(storage: Any) -> None:
    """Raises Unsaveable for managed memory of a failed GPU."""
    if device_memory.destroyed and known.get(storage) in (MANAGED, MANAGED_ALIASED):
        raise Unsaveable(device_memory.DESTROYED)


def mark_aliased(storage: Any) -> None:
    """For a storage that has a status()."""
    if known[storage] == PINNED:
        known[storage] = ALIASED
    elif known[storage] == MANAGED:
        known[storage] = MANAGED_ALIASED


def _managed_copy(storage: Any) -> Any:
    torch, address, size = sys.modules["torch"], ctypes.c_uint64(), storage.nbytes()
    torch.cuda.synchronize()  # creates the context
    cuda_driver.call("cuMemAllocManaged", ctypes.byref(address), ctypes.c_size_t(size), ATTACH_GLOBAL)
    memory = (ctypes.c_char * size).from_address(address.value)
    weakref.finalize(memory, cuda_driver.status_of, "cuMemFree_v2", address).atexit = False
    ctypes.memmove(memory, storage.data_ptr(), size)
    return torch.frombuffer(memory, dtype=torch.uint8).untyped_storage()


def restore(storage: Any, kind: str) -> Any:
    """A copy of `storage` in that kind of memory, or `storage` itself with a notice."""
    cause = "they share memory with NumPy arrays"
    if kind in (PINNED, MANAGED):
        try:
            with gate.copying_state():
                copy = storage.pin_memory() if kind == PINNED else _managed_copy(storage)
        except (RuntimeError, AssertionError) as error:  # a CPU build of torch asserts
            cause = str(error).partition("\n")[0]
            known[storage] = kind  # for the next restore that has a GPU
        else:
            known[copy] = kind
            return copy
    if kind in (PINNED, ALIASED):
        note = message("tensors-unpinned", why=cause)
    else:
        note = message("managed-memory-lost", why=cause)
    restore_notes.add(note)
    return storage
