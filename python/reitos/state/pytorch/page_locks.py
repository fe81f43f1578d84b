"""Page-locks the part of the staging area that a read from a GPU fills, so that the GPU writes there directly.

A lock lasts for one read of at most 16 MiB. The driver is thus called only where the read itself may call it:
on the saving thread, after the barrier has found no graph capture, and while the kernel has its GPU. No lock is
left when the area is resized or gives way to the notebook. Only held pages are locked, which Linux does not
reclaim and forks do not inherit (reitos_state/staging.h).

Locking and unlocking can cost more than they gain, depending on the host. A process therefore times its first
reads in both ways, and keeps the faster.

After any error this process reads into pageable memory. Pages that cannot be unlocked stay mapped for good.
"""

from __future__ import annotations

import contextlib
import ctypes
import mmap
import os
from collections.abc import Iterator
from time import perf_counter

from reitos.resources import gate
from reitos.state.common import cuda_driver
from reitos.state.pytorch.device_digest import fell_back

BYTES_MIN = 4 << 20  # a shorter read is unlikely to repay two more calls
PORTABLE = 1  # CU_MEMHOSTREGISTER_PORTABLE: the data may be on another GPU than the current context
# Whether each timed read is locked. Pairs, so that tensors of alternating sizes are read in both ways.
TRIALS = (True, True, False, False) * 3


class Comparison:
    """Decides from the times of the first reads whether to lock."""

    def __init__(self) -> None:
        self.should_lock = TRIALS[0]
        self._costs: list[float] = []  # seconds per byte, in the order of TRIALS

    def record(self, size: int, seconds: float) -> None:
        """Notes a read that has followed `should_lock`, and sets that for the next one."""
        if len(self._costs) == len(TRIALS):
            return
        self._costs.append(seconds / size)
        if len(self._costs) < len(TRIALS):
            self.should_lock = TRIALS[len(self._costs)]
        else:
            self.should_lock = self._median_cost(True) < self._median_cost(False)

    def _median_cost(self, locks: bool) -> float:
        costs = sorted(cost for cost, trial in zip(self._costs, TRIALS, strict=True) if trial == locks)
        return costs[len(costs) // 2]


_comparison = Comparison()
_has_failed = False


def _give_up(why: str) -> None:
    global _has_failed
    _has_failed = True
    fell_back.emit(f"saves read GPU data into pageable memory, because {why}")


def _call(function: str, *arguments: object) -> bool:
    if gate.released():  # the call would wait for a lease
        _give_up("the GPU was released during a save")
        return False
    try:
        with gate.copying_state(locks_staging=True), gate.without_queueing():
            cuda_driver.call(function, *arguments)
    except (cuda_driver.DriverError, AttributeError) as error:  # or the driver lacks the function
        _give_up(str(error))
        return False
    return True


def _reserve_pages(target: memoryview) -> tuple[int, int] | None:
    """Returns the address and size of the pages to lock, which stay in place until unlock_staging().

    Returns None if this read cannot be locked.
    """
    from reitos import _state
    if _has_failed or len(target) < BYTES_MIN or os.environ.get("REITOS_PAGE_LOCKS") == "off":
        return None
    if gate.released() or cuda_driver.current_context() is None:
        return None
    address = ctypes.addressof(ctypes.c_char.from_buffer(target))
    start, end = address - address % mmap.PAGESIZE, address + len(target)
    size = end + -end % mmap.PAGESIZE - start
    if not _state.lock_staging(start, size):
        return None
    return start, size


@contextlib.contextmanager
def locked(target: memoryview) -> Iterator[None]:
    """Surrounds a synchronous copy into `target`, which may be any memory, and locks that if it pays."""
    from reitos import _state
    pages = _reserve_pages(target)
    if pages is None:
        yield
        return
    start, size = pages
    began = perf_counter()
    is_locked = False
    if _comparison.should_lock:
        is_locked = _call("cuMemHostRegister_v2", ctypes.c_void_p(start), ctypes.c_size_t(size), PORTABLE)
    try:
        yield
    finally:
        if not is_locked or _call("cuMemHostUnregister", ctypes.c_void_p(start)):
            _state.unlock_staging()
    _comparison.record(size, perf_counter() - began)
