"""Computes the digests of GPU memory on the GPU, so that a save reads only what has changed.

The digests equal those of _state.piece_digests(). Callers compare them with digests that the host computed
from the saved bytes, so a wrong one costs a read and cannot hide a change.
"""

from __future__ import annotations

import functools
import hashlib
import os
import sys
from array import array
from ctypes import byref, c_size_t, c_uint32, c_uint64, c_void_p, create_string_buffer, pointer
from pathlib import Path
from typing import TYPE_CHECKING

from reitos.resources import gate
from reitos.state.common import cuda_driver
from reitos.state.common.cuda_driver import DriverError, call
from reitos.state.common.event import Event

if TYPE_CHECKING:
    from torch import UntypedStorage
    from torch.multiprocessing.reductions import StorageWeakRef

PIECE = 32 << 10  # as STATE_PIECE
ENTRY = 16  # bytes of a digest, and of an entry in the kernel's table
SHORT = 240  # the kernel handles only longer pieces
GAP_MAX = 4096  # bytes between two short pieces that are read together
BLOCK_THREADS = 64
BATCH_BYTES = 1 << 30  # a request can interrupt the background check between two batches

Range = tuple[int, int]  # a device address and a size in bytes

fell_back: Event[[str]] = Event()  # a line for the log, once for each cause


def _read(address: int, size: int) -> bytes:
    data = create_string_buffer(size)
    call("cuMemcpyDtoH_v2", data, c_uint64(address), c_size_t(size))
    return data.raw


def _write(address: int, data: bytes) -> None:
    call("cuMemcpyHtoD_v2", c_uint64(address), data, c_size_t(len(data)))


def _end_of_allocation(address: int) -> int:
    """0 if the address is not mapped."""
    base, size = c_uint64(), c_size_t()
    error = cuda_driver.status_of("cuMemGetAddressRange_v2", byref(base), byref(size), c_uint64(address))
    return 0 if error else base.value + size.value


def _read_short(ranges: list[Range]) -> dict[Range, bytes]:
    """Neighbours in one allocation share a copy. A list of losses has thousands."""
    groups: list[list[Range]] = []
    limit = 0
    for address, size in sorted(ranges):
        if address + size > limit or address - groups[-1][-1][0] > GAP_MAX:
            groups.append([])
            limit = _end_of_allocation(address)
        groups[-1].append((address, size))
    contents = {}
    for group in groups:
        start = group[0][0]
        data = _read(start, max(address + size for address, size in group) - start)
        contents.update({(at, size): data[at - start:at - start + size] for at, size in group})
    return contents


class DigestKernel:
    """reitos_state/digest_kernel.h in the current context. For one thread at a time. Raises DriverError."""

    def __init__(self) -> None:
        module, table, size = c_void_p(), c_uint64(), c_size_t()
        self._function = c_void_p()
        call("cuModuleLoadData", byref(module), Path(__file__).with_name("digest_kernel.ptx").read_bytes())
        call("cuModuleGetFunction", byref(self._function), module, b"digest_pieces")
        call("cuModuleGetGlobal_v2", byref(table), byref(size), module, b"digest_table")
        self._table, self._table_bytes = table.value, size.value

    def check(self) -> None:
        """Compares it with the host on sample data, which it keeps in the unused end of the table."""
        from reitos import _state
        sample = hashlib.shake_128().digest(3 * PIECE)
        address = self._table + self._table_bytes - len(sample)
        _write(address, sample)
        sizes = [len(sample), *range(SHORT + 1, PIECE, 401)]  # for more than one block of threads
        expected = [_state.piece_digests(sample[:size]) for size in sizes]
        if self.digests([(address, size) for size in sizes]) != expected:
            raise DriverError("the GPU's digests differ from the host's")

    def digests(self, ranges: list[Range]) -> list[bytes]:
        """For each range, which is aligned to 8 bytes, the digests of its pieces."""
        from reitos import _state
        tables = [self._entries(address, size) for address, size in ranges]
        entries, step = b"".join(tables), self._table_bytes
        computed = b"".join(self._launch(entries[at:at + step]) for at in range(0, len(entries), step))
        tails = [(address + size - size % PIECE, size % PIECE) for address, size in ranges]
        short = _read_short([tail for tail in tails if 0 < tail[1] <= SHORT])
        results, start = [], 0
        for tail, table in zip(tails, tables, strict=True):
            digests = computed[start:start + len(table)]
            start += len(table)
            if tail in short:
                digests += _state.piece_digests(short[tail])
            results.append(digests)
        return results

    @staticmethod
    def _entries(address: int, size: int) -> bytes:
        assert address % 8 == 0
        whole, tail = divmod(size, PIECE)
        entries = array("Q", [0, PIECE]) * whole
        entries[::2] = array("Q", range(address, address + size - tail, PIECE))
        if tail > SHORT:
            entries.extend((address + size - tail, tail))
        return entries.tobytes()

    def _launch(self, entries: bytes) -> bytes:
        """The default stream orders the copies and the launch."""
        count = len(entries) // ENTRY
        blocks = (count + BLOCK_THREADS - 1) // BLOCK_THREADS
        _write(self._table, entries)
        call("cuLaunchKernel", self._function, blocks, 1, 1, BLOCK_THREADS, 1, 1, 0, None,
             pointer(pointer(c_uint32(count))), None)
        return _read(self._table, len(entries))


@functools.cache
def _log_fallback(cause: str) -> None:
    fell_back.emit(f"saves read GPU tensors in full, because {cause}")


@functools.cache
def _kernel_in(context: int | None) -> DigestKernel | None:
    if context is None:
        _log_fallback("digests need NVIDIA's driver")
        return None
    try:
        kernel = DigestKernel()
        kernel.check()
    except (DriverError, OSError) as error:
        _log_fallback(str(error))
        return None
    return kernel


def _is_accessible(address: int, size: int) -> bool:
    """A misaligned or unmapped access would destroy the context. Some allocators unmap live tensors."""
    if address % 8 or not size or not (end := _end_of_allocation(address)):
        return False
    return address + size <= end or bool(_end_of_allocation(address + size - 1))


def is_usable() -> bool:
    return os.environ.get("REITOS_DEVICE_DIGESTS") != "off" and not gate.released()


def compute(ranges: dict[int, Range]) -> dict[int, bytes]:
    """Digests of ranges in the current context, by the same keys. Omits those that the caller has to read."""
    kernel = _kernel_in(cuda_driver.current_context())
    if kernel is None:
        return {}
    ranges = {key: found for key, found in ranges.items() if _is_accessible(*found)}
    try:
        return dict(zip(ranges, kernel.digests(list(ranges.values())), strict=True))
    except DriverError as error:
        _log_fallback(str(error))
        return {}


def address_of(storage: UntypedStorage) -> int:
    """0 if it has no data: it is a wrapper's, or a replay of a CUDA graph has invalidated it."""
    try:
        return int(storage.data_ptr())
    except RuntimeError:
        return 0


def _compute(storages: list[UntypedStorage]) -> dict[int, bytes | None]:
    """By _cdata, of storages on one GPU."""
    with gate.copying_state(), sys.modules["torch"].cuda.device(storages[0].device):
        digests = compute({s._cdata: (address_of(s), s.nbytes()) for s in storages})
    return {s._cdata: digests.get(s._cdata) for s in storages}


class DigestBatch:
    """Digests for one save. A launch per storage would be slower than reading the small ones."""

    def __init__(self) -> None:
        self._expected: dict[int, StorageWeakRef] = {}
        self._ready: dict[int, bytes | None] = {}
        self._epoch = gate.epoch()

    def expect(self, source: StorageWeakRef) -> None:
        """Lets a storage share the launch of another."""
        self._expected[source.cdata] = source

    def take(self, storage: UntypedStorage) -> bytes | None:
        """None: the caller has to read the storage. Does not queue for a released GPU."""
        if (epoch := gate.epoch()) != self._epoch:  # another thread has used the GPU
            self._epoch, self._ready = epoch, {}
        if storage._cdata not in self._ready and storage.device.type == "cuda" and is_usable():
            self._ready.update(_compute(self._batch_with(storage)))
        return self._ready.pop(storage._cdata, None)

    def _batch_with(self, first: UntypedStorage) -> list[UntypedStorage]:
        self._expected.pop(first._cdata, None)
        batch, size = [first], first.nbytes()
        for key in list(self._expected):
            if size >= BATCH_BYTES:
                break
            storage = first._new_with_weak_ptr(key)
            if storage is not None and storage.device == first.device:
                del self._expected[key]
                batch.append(storage)
                size += storage.nbytes()
        return batch
