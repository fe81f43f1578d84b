"""Host copies ("mirrors") of PyTorch storages that live on a GPU, and their return to it.

A save reads mirrors, never the device. A mirror is refreshed only if the process has submitted GPU work
since the last copy, so a kernel whose GPU is released can still save. Each save copies within limits:

    REITOS_DEVICE_MIB=4096    total size of the mirrors
    REITOS_DEVICE_SECONDS=2   time spent copying

lift_limits() replaces them with the free host memory when the process must exit to release its GPU.
"""

from __future__ import annotations

import os
import sys
import time
from dataclasses import dataclass
from typing import Any

from reitos import gate
from reitos.pool import cuda as pool_cuda
from reitos.state import host_memory
from reitos.state.errors import Unsaveable

STEP = 64 << 20  # bytes copied between checks of the time limit
LIMITS = "REITOS_DEVICE_"  # occurs in the reason for every variable that exceeds a limit


@dataclass
class Mirror:
    source: Any  # StorageWeakRef
    copy: Any  # UntypedStorage on the host
    stamp: tuple[int, int] | None = None  # stamp_of() the source when it was copied
    failure: str = ""  # why the last copy was abandoned


mirrors: dict[int, Mirror] = {}  # by the storage's _cdata, which the weak reference keeps unique
notes: set[str] = set()  # why storages were restored to the host
lifted_limit: int | None = None  # bytes; None: the usual limits apply


def as_bytes(storage: Any) -> Any:
    torch = sys.modules["torch"]
    return torch.empty(0, dtype=torch.uint8, device=storage.device).set_(storage, 0, (storage.nbytes(),), (1,))


def stamp_of(storage: Any) -> tuple[int, int] | None:
    """Equal stamps imply equal contents. None: changes cannot be detected."""
    epoch = gate.epoch() if storage.device.type == "cuda" else None
    return None if epoch is None else (epoch, storage.data_ptr())


def add_mirror(storage: Any, copy: Any) -> Mirror:
    from torch.multiprocessing.reductions import StorageWeakRef
    mirror = mirrors[storage._cdata] = Mirror(StorageWeakRef(storage), copy)
    return mirror


def allocated_bytes() -> int:
    cuda = sys.modules["torch"].cuda
    return sum(map(cuda.memory_allocated, range(cuda.device_count()))) if cuda.is_initialized() else 0


def lift_limits() -> str | None:
    """Lets saves copy all device memory. Returns the reason if the host cannot hold it."""
    global lifted_limit
    free = host_memory.available() // 2  # once as a mirror and once in the image
    needed = allocated_bytes()
    if needed > free:
        return f"its tensors take {needed >> 20} MiB, and free host memory allows saving only {free >> 20} MiB"
    lifted_limit = free
    return None


def reset_limits() -> None:
    global lifted_limit
    if lifted_limit is not None:
        mirrors.clear()
    lifted_limit = None


class Copier:
    """The copy budget of one save."""

    def __init__(self) -> None:
        self.bytes_left = int(os.environ.get("REITOS_DEVICE_MIB", 4096)) << 20
        self.seconds_left = float(os.environ.get("REITOS_DEVICE_SECONDS", 2))
        self.host_bytes_left: int | None = None  # read at the first allocation
        if lifted_limit is not None:
            self.bytes_left, self.seconds_left = lifted_limit, float("inf")
        for key in [key for key, mirror in mirrors.items() if mirror.source.expired()]:
            del mirrors[key]

    def mirror(self, storage: Any, device: str) -> Any:
        """The storage's contents on the host, at a stable address. Raises Unsaveable."""
        size = storage.nbytes()
        if size > self.bytes_left:
            raise Unsaveable(f"{size >> 20} MiB on {device} exceed what is left of REITOS_DEVICE_MIB")
        self.bytes_left -= size
        mirror = mirrors.get(storage._cdata)
        if mirror is None or mirror.copy.nbytes() != size:
            mirror = add_mirror(storage, self.allocate(size, device))
        stamp = stamp_of(storage)
        if stamp is None or stamp != mirror.stamp:
            if mirror.failure and gate.released():  # not worth queueing for
                raise Unsaveable(mirror.failure)
            mirror.stamp, mirror.failure = None, ""
            with gate.copying_state():
                complete = self.copy_to_host(storage, mirror.copy)
            if not complete:
                mirror.failure = f"copying it from {device} takes longer than REITOS_DEVICE_SECONDS"
                raise Unsaveable(mirror.failure)
            mirror.stamp = stamp
        return mirror.copy

    def allocate(self, size: int, device: str) -> Any:
        if self.host_bytes_left is None:
            self.host_bytes_left = host_memory.available() // 2
        if size > self.host_bytes_left:
            raise Unsaveable(f"{size >> 20} MiB on {device} do not fit in free host memory")
        self.host_bytes_left -= size
        return sys.modules["torch"].UntypedStorage(size)

    def copy_to_host(self, storage: Any, copy: Any) -> bool:
        """Returns False if the time limit expires first."""
        if storage.device.type == "cuda":
            sys.modules["torch"].cuda.synchronize(storage.device)
        source, target = as_bytes(storage), as_bytes(copy)
        for offset in range(0, storage.nbytes(), STEP):
            if self.seconds_left <= 0:
                return False
            started = time.monotonic()
            target[offset:offset + STEP].copy_(source[offset:offset + STEP])
            self.seconds_left -= time.monotonic() - started
        return True


def refresh_mirrors() -> None:
    """After a save: updates the mirrors that it did not read, while the GPU is still this kernel's."""
    if not mirrors or gate.epoch() is None or gate.released():
        return
    copier = Copier()
    for mirror in list(mirrors.values()):
        storage = sys.modules["torch"].UntypedStorage._new_with_weak_ptr(mirror.source.cdata)
        try:
            if storage is not None and not mirror.failure:
                copier.mirror(storage, str(storage.device))
        except Unsaveable as error:
            mirror.failure = str(error)  # the next save that reaches this storage reports it


def place(host: Any, device: str) -> Any:
    """A storage on `device` with the contents of `host`; `host` itself if the device is unavailable.

    Under the gate this waits for a lease. Running out of device memory is an error, because a model split
    between GPU and host is unusable.
    """
    torch = sys.modules["torch"]
    if device.startswith("cuda") and not torch.cuda.is_initialized() and pool_cuda.must_not_start():
        notes.add(f"Tensors from {device} were restored to the CPU: no GPU of the pool is attached.")
        return host
    with gate.copying_state():
        try:
            storage = torch.UntypedStorage(host.nbytes(), device=device)
        except torch.cuda.OutOfMemoryError:
            raise MemoryError(f"{device} is out of memory") from None
        except (RuntimeError, AssertionError) as error:  # a CPU build of torch asserts
            cause = str(error).partition("\n")[0]
            notes.add(f"Tensors from {device} were restored to the CPU: the device is unavailable ({cause}).")
            return host
        if host.nbytes():
            as_bytes(storage).copy_(as_bytes(host))
            if (stamp := stamp_of(storage)) is not None:
                add_mirror(storage, host).stamp = stamp
    return storage


def take_notes() -> list[str]:
    found = sorted(notes)
    notes.clear()
    return found
