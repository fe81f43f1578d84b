"""Decides how a large save keeps its buffers' values while the kernel runs on (reitos_state/sender.h).

A buffer is either *staged*, that is, copied, or *cloned*: read by a copy-on-write clone of the process. A clone
needs no memory for data that stays unchanged. But it takes time in proportion to the whole process, makes the
next write to each page fault, and does not isolate memory that a file, a device or another process can change.
So it is used only for new, private data that is most of the save and a good part of the process,
unless a staging area for the whole save is being held.

There is no plan if the worst case, in which the next cell rewrites everything, might not fit in memory. The
kernel then waits while the save is streamed. All sizes are bytes.
"""

from __future__ import annotations

import bisect
import re
import resource
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from reitos.resources import gate
from reitos.state.common import cuda_driver, host_memory
from reitos.state.daemon import sender

AVAILABLE_SHARE = 0.5  # of the available memory; the rest is for the next cell and for other processes
CLONED_SHARE_MIN = 0.1  # of the process's memory
ANONYMOUS = re.compile(rb"^(\w+)-(\w+) r..p \w+ 00:00 0 ", re.M)
DEVICE = re.compile(rb" /dev/(?!zero|shm/)|\[io_uring\]|\[aio\]")  # these may write to pinned pages


class Buffer(NamedTuple):
    address: int  # 0: it is on a GPU
    size: int
    changed: int  # at most
    is_rewritten: bool  # most of it has changed since the last save, or a loop keeps changing it


class Process(NamedTuple):
    available: int  # on the host and in its control groups
    resident: int  # anonymous memory
    clonable: Sequence[int]  # the starts and ends of disjoint address ranges, ascending
    held: int = 0  # resident pages of the staging area, which are not part of `available`
    other_held: int = 0  # the same, of the second area

    def snapshot_budget(self) -> float:
        return AVAILABLE_SHARE * (self.available + self.held)

    def fits_two_areas(self, size: int) -> bool:
        return 2 * size <= AVAILABLE_SHARE * (self.available + self.held + self.other_held)

    def spare_beside(self, staged: int) -> int:
        return self.available - max(0, staged - self.held)


class Snapshot(NamedTuple):
    cloned: bytes  # a flag for each buffer
    staged: int
    keeps_staging: bool  # the next save is likely to need it again
    spare: int  # for the clone and the kernel's growth, beyond which the save is abandoned


def clonable_ranges(maps: bytes) -> list[int]:
    """Private anonymous memory, from /proc/self/maps."""
    bounds: list[int] = []
    for start, end in [] if DEVICE.search(maps) else ANONYMOUS.findall(maps):
        if bounds and bounds[-1] == int(start, 16):
            bounds[-1] = int(end, 16)
        else:
            bounds += int(start, 16), int(end, 16)
    return bounds


def _has_initialized_cuda() -> bool:
    """Also while a checkpoint has removed its mappings."""
    return gate.is_initialized() if gate.is_loaded() else cuda_driver.is_initialized()


def survey(may_clone: bool) -> Process:
    """Describes this process. Raises OSError."""
    limits = (resource.getrlimit(kind)[0] for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA))
    if any(limit != resource.RLIM_INFINITY for limit in limits):  # staging could make an allocation fail
        return Process(0, 0, ())
    _, resident, shared, *_ = map(int, Path("/proc/self/statm").read_bytes().split())
    maps = Path("/proc/self/maps").read_bytes() if may_clone and not _has_initialized_cuda() else b""
    area = sender.staging_area()
    held = area.resident if area else 0
    anonymous = (resident - shared) * resource.getpagesize()
    if area and area.fd < 0:
        anonymous -= held
    other_held = area.other_resident if area else 0
    return Process(host_memory.available(all_cache=True), anonymous, clonable_ranges(maps), held, other_held)


def _suits_clone(buffer: Buffer, bounds: Sequence[int]) -> bool:
    end = bisect.bisect_right(bounds, buffer.address)
    return not buffer.is_rewritten and end % 2 == 1 and buffer.address + buffer.size <= bounds[end]


def recurring_bytes(buffers: Sequence[Buffer]) -> int:
    """What the next save is likely to stage."""
    return sum(buffer.changed for buffer in buffers if buffer.is_rewritten or not buffer.address)


def choose(buffers: Sequence[Buffer], process: Process) -> Snapshot | None:
    budget = process.snapshot_budget()
    total = sum(buffer.changed for buffer in buffers)
    flags = bytes(_suits_clone(buffer, process.clonable) for buffer in buffers)
    staged = sum(buffer.changed for buffer, is_cloned in zip(buffers, flags, strict=True) if not is_cloned)
    is_worthwhile = total > process.held and total - staged > max(staged, CLONED_SHARE_MIN * process.resident)
    is_on_host = all(buffer.address for buffer in buffers)
    if not (is_worthwhile and is_on_host and process.resident + staged <= budget):
        flags, staged = bytes(len(buffers)), total
    if staged > budget:
        return None
    return Snapshot(flags, staged, 2 * recurring_bytes(buffers) > staged, process.spare_beside(staged))
