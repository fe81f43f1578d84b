"""Page-locks the part of the staging area that a read from a GPU fills, so that the GPU writes there directly.

A lock lasts for one read of at most 16 MiB. The driver is thus called only where the read itself may call it:
on the saving thread, after the barrier has found no graph capture, and while the kernel has its GPU. No lock is
left when the area is resized or gives way to the notebook. Only held pages are locked, which Linux does not
reclaim and forks do not inherit (reitos_state/staging.h).

After any error this process reads into pageable memory. Pages that cannot be unlocked stay mapped for good.
"""

from __future__ import annotations

import contextlib
import ctypes
import mmap
import os
from collections.abc import Iterator

from reitos.resources import gate
from reitos.state.common import cuda_driver
from reitos.state.pytorch.device_digest import fell_back

BYTES_MIN = 4 << 20  # a shorter read is unlikely to repay two more calls
PORTABLE = 1  # CU_MEMHOSTREGISTER_PORTABLE: the data may be on another GPU than the current context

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


def _lock(target: memoryview) -> int | None:
    """Returns the address of the first locked page."""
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
    if _call("cuMemHostRegister_v2", ctypes.c_void_p(start), ctypes.c_size_t(size), PORTABLE):
        return start
    _state.unlock_staging()
    return None


@contextlib.contextmanager
def locked(target: memoryview) -> Iterator[None]:
    """Around a synchronous copy into `target`, which may be any memory."""
    from reitos import _state
    start = _lock(target)
    try:
        yield
    finally:
        if start is not None and _call("cuMemHostUnregister", ctypes.c_void_p(start)):
            _state.unlock_staging()
