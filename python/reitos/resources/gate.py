"""The kernel's view of the CUDA gate (src/scheduling/gate), which --lend-gpus preloads into kernels.

Every function also works in a process without the gate.
"""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import functools
import os
import sys
from collections.abc import Callable, Iterator
from typing import Any

import reitos
from reitos.patches.patching import Patch

VISIBLE = "CUDA_VISIBLE_DEVICES"
LOCKING_STAGING = 2  # as GATE_LOCKING_STAGING
PIECE_BYTES_MIN = 2 << 20  # the driver maps no less

LEASES = Patch("IPython's pre_execute and post_execute",
               "With shared GPUs, names the leased ones in CUDA_VISIBLE_DEVICES during a cell.")
TRIMMER = Patch("Exit handlers", "With shared GPUs, stops freeing cached memory before Python ends.")


@functools.cache
def _library() -> ctypes.CDLL | None:
    program = ctypes.CDLL(None)
    return program if hasattr(program, "reitos_gate_epoch") else None


def is_loaded() -> bool:
    return _library() is not None


def count_devices() -> int:
    """Returns how many GPUs the gate shows to this process, which is 0 until it has initialized CUDA."""
    return int(getattr(_library(), "reitos_gate_device_count", int)())


def is_initialized() -> bool:
    """Whether this process has initialized CUDA through the gate."""
    return count_devices() > 0


def epoch() -> int | None:
    """A number that changes when this process submits GPU work. None: unknown."""
    gate = _library()
    return None if gate is None else int(gate.reitos_gate_epoch())


def released() -> bool:
    """Whether a copy from the GPU would have to wait for a lease."""
    gate = _library()
    return gate is not None and bool(gate.reitos_gate_released())


def is_waiting() -> bool:
    """Returns whether a thread of this process waits in the queue for a GPU or for its memory."""
    return bool(getattr(_library(), "reitos_gate_waiting", int)())


def capture_queries() -> int:
    """How often, outside saves, the gate has answered for the driver that no graph is being captured."""
    return int(getattr(_library(), "reitos_gate_capture_queries", int)())


def fatal_error() -> int:
    """The CUDA error after which this process cannot read its GPU memory any more, or 0."""
    return int(getattr(_library(), "reitos_gate_fatal_error", int)())


def take_cancellation() -> bool:
    """Whether an interrupt has made a CUDA call fail since the last call of this function."""
    return bool(getattr(_library(), "reitos_gate_take_cancellation", int)())


def wanted() -> bool:
    """Whether another kernel is waiting for this process's GPU."""
    gate = _library()
    return gate is not None and bool(gate.reitos_gate_wanted())


def set_save_pending(pending: bool) -> None:
    """While a save is pending, the shim delays the release of the GPU, up to a deadline."""
    if not pending and wanted():
        mark_unused_blocks()  # the save has cancelled the marks of a trim
    if (gate := _library()) is not None:
        gate.reitos_gate_set_save_pending(int(pending))


def allocated_bytes() -> int:
    """This process's GPU memory, rounded up to MiB."""
    return int(getattr(_library(), "reitos_gate_allocated_mib", int)()) << 20


def set_pause_delay(seconds: float) -> None:
    """The shim pauses the running cell this long after deciding to, or once it needs more GPU memory."""
    getattr(_library(), "reitos_gate_set_pause_delay", int)(round(seconds * 1000))


def pause_is_pending() -> bool:
    """Whether the delay of set_pause_delay() is running."""
    return bool(getattr(_library(), "reitos_gate_pause_pending", int)())


def set_group_size(size: int) -> None:
    """Reports the number of ranks in this process's group, or 0. The count of boundaries restarts."""
    getattr(_library(), "reitos_gate_set_group_size", int)(size)


def pass_boundary() -> None:
    """Counts a boundary, and waits there while the job is offloaded. A signal's exception ends the wait."""
    gate = _library()
    if gate is None or not getattr(gate, "reitos_gate_pass_boundary", int)():
        return
    try:
        mark_unused_blocks()
        while gate.reitos_gate_stay_parked():
            pass
    finally:
        gate.reitos_gate_unpark()


def mark_unused_blocks() -> None:
    """Lets the gate offload PyTorch's free blocks without copying them, unless the GPU is used before that.

    The free blocks of a private pool may carry values from one CUDA graph to the next, so they are left out.
    """
    gate = _library()
    if gate is None or not hasattr(gate, "reitos_gate_stamp") or not is_offloadable():
        return
    cuda = sys.modules.get("torch.cuda")
    if cuda is None or cuda.get_allocator_backend() != "native":
        return
    stamp = gate.reitos_gate_stamp()
    for segment in cuda.memory_snapshot():
        if any(segment.get("segment_pool_id", [1])):
            continue
        address = segment["address"]
        for block in segment["blocks"]:
            if block["state"] == "inactive" and block["size"] >= PIECE_BYTES_MIN:
                gate.reitos_gate_mark_unused(ctypes.c_uint64(address), ctypes.c_uint64(block["size"]), stamp)
            address += block["size"]


def is_offloadable() -> bool:
    """Returns whether some of this process's GPU memory could be offloaded."""
    return bool(getattr(_library(), "reitos_gate_offloadable", int)())


def is_offloaded() -> bool:
    """Returns whether some GPU memory is on the host. read_offloaded() then finds all of it."""
    return bool(getattr(_library(), "reitos_gate_offloaded", int)())


def read_offloaded(target: int, source: int, size: int) -> bool:
    """Copies GPU memory to a host address without a lease. Returns False unless the process is offloaded."""
    read = getattr(_library(), "reitos_gate_read_offloaded", None)
    return read is not None and bool(read(*map(ctypes.c_uint64, (target, source, size))))


def set_boundary_wait(seconds: float) -> None:
    """Lets the shim wait this long for parked() before it offloads a process that is no rank."""
    getattr(_library(), "reitos_gate_set_boundary_wait", int)(round(seconds * 1000))


def is_parking_requested() -> bool:
    """Returns whether the shim waits for this process to enter parked()."""
    return bool(getattr(_library(), "reitos_gate_parking_requested", int)())


@contextlib.contextmanager
def parked() -> Iterator[None]:
    """Surrounds the calls of stay_parked() in a process that is no rank."""
    gate = _library()
    assert gate is not None
    gate.reitos_gate_park_alone()
    try:
        mark_unused_blocks()
        yield
    finally:
        gate.reitos_gate_unpark()


def stay_parked() -> bool:
    """Sleeps briefly, and returns True, until the memory is back or the shim has withdrawn its request."""
    return bool(getattr(_library(), "reitos_gate_stay_parked", int)())


def work_is_stranded(since: int | None) -> bool:
    """Whether the GPU was released with results of PyTorch work submitted after the epoch `since`."""
    cuda = sys.modules.get("torch.cuda")
    return released() and epoch() != since and cuda is not None and bool(cuda.is_initialized())


def request_restore(requested: bool) -> None:
    """Queues for the released GPU without blocking, or leaves the queue."""
    if (gate := _library()) is not None:
        gate.reitos_gate_request_restore(int(requested))


def restore_requested() -> bool:
    """Becomes false if the request is denied or the restore fails."""
    gate = _library()
    return gate is not None and bool(gate.reitos_gate_restore_requested())


@contextlib.contextmanager
def copying_state(locks_staging: bool = False) -> Iterator[None]:
    """CUDA calls of this thread save or restore state, so they do not advance epoch().

    locks_staging: they register only the staging area, so host variables can still be tracked by page.
    """
    gate = _library()
    if gate is not None:
        gate.reitos_gate_set_copying(LOCKING_STAGING if locks_staging else 1)
    try:
        yield
    finally:
        if gate is not None:
            gate.reitos_gate_set_copying(0)


@contextlib.contextmanager
def without_queueing() -> Iterator[None]:
    """CUDA calls of this thread fail as out of memory instead of waiting for others' running cells."""
    set_no_queue = getattr(_library(), "reitos_gate_set_no_queue", int)
    before = set_no_queue(1)
    try:
        yield
    finally:
        set_no_queue(before)


def set_returning(on: bool) -> None:
    """While it is on, waits are silent, and SIGINT and SIGTERM end the process in them (gate/returning.h)."""
    getattr(_library(), "reitos_gate_set_returning", int)(on)


def waited_seconds() -> float:
    """Returns the sum of this process's finished waits for a GPU or for its memory."""
    return int(getattr(_library(), "reitos_gate_waited_ms", int)()) / 1000


def comparison_needs_lease() -> bool:
    """Whether comparing variables may have to wait for the GPU. Only PyTorch's data is mirrored."""
    return released() and any(name in sys.modules for name in ("cupy", "jax", "tensorflow"))


def free_cached_blocks() -> None:
    """Returns the blocks that allocators keep for reuse to the driver. Both are thread-safe."""
    cuda = sys.modules.get("torch.cuda")
    if hasattr(cuda, "empty_cache"):  # another thread may be importing it
        cuda.empty_cache()  # type: ignore[union-attr]
    cupy = sys.modules.get("cupy")
    if hasattr(cupy, "get_default_memory_pool"):
        cupy.get_default_memory_pool().free_all_blocks()  # type: ignore[union-attr]


@functools.cache
def _trimmer(log: Callable[[str], None]) -> Any:
    """The cache keeps the callback alive for as long as the gate may call it."""
    def trim() -> None:
        try:
            if not released():  # the wait for the GIL may have outlasted the shim's patience
                free_cached_blocks()
                mark_unused_blocks()  # those that share a segment with a tensor
        except Exception as error:
            log(f"cannot free cached GPU memory: {error}")

    return ctypes.CFUNCTYPE(None)(trim)


def trim_on_request(log: Callable[[str], None]) -> None:
    """Lets the shim have cached blocks freed at any time, on a thread of the gate
    (src/scheduling/gate/trim.h)."""
    if set_trimmer := getattr(_library(), "reitos_gate_set_trimmer", None):
        set_trimmer(_trimmer(log))
        TRIMMER.install(atexit.register, set_trimmer, None)


def placeholder(count: int) -> str:
    """CUDA_VISIBLE_DEVICES for `count` GPUs of the gate's choice; see src/scheduling/gate/visible.h."""
    return ",".join(f"0{index}" for index in range(max(count, 1)))


def follow_leases(shell: Any, set_unsaved: Callable[[str, str], None]) -> None:
    """Names the leased GPUs in CUDA_VISIBLE_DEVICES during each cell that requests some.

    PyTorch counts devices from os.environ. Between cells the variable holds only their number, which is
    saved, so that a restored process asks for as many. set_unsaved() sets a variable that is not saved.
    """
    if VISIBLE not in os.environ:  # the shim sets it whenever GPUs are shared
        return
    leased = ""

    def before_cell() -> None:
        nonlocal leased
        ids = ",".join(device for device in reitos.lent().get("devices", ()) if not device.startswith("sim:"))
        if ids:
            leased = ids
            set_unsaved(VISIBLE, ids)

    def after_cell() -> None:
        nonlocal leased
        if (gate := _library()) is not None:
            setting, count = os.environ.get(VISIBLE), gate.reitos_gate_device_count()
            if (leased and setting == leased) or (count > 1 and setting == placeholder(1)):
                set_unsaved(VISIBLE, placeholder(1))
                os.environ[VISIBLE] = placeholder(count)
        leased = ""

    LEASES.install(shell.events.register, "pre_execute", before_cell)
    LEASES.install(shell.events.register, "post_execute", after_cell)
