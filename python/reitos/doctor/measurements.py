"""Checks of what REITOS measures on an NVIDIA GPU: the gain from page-locking, and energy.

The functions that call the driver run in a Child.
"""

import ctypes
import mmap
import os
import statistics
import time
from contextlib import suppress
from ctypes import byref, c_size_t, c_uint, c_uint64, c_void_p

from . import driver
from .child import CallError, ProbeError
from .driver import MIB
from .session import Result, Session, Skipped

READ_MIB = 16  # the longest read of a save
READS = 7
PORTABLE = 1  # CU_MEMHOSTREGISTER_PORTABLE
WORK_S = 3  # the driver's sampling period is at most a second
SAMPLES_MAX = 8192


class Sample(ctypes.Structure):
    """Mirrors nvmlProcessUtilizationSample_t."""

    _fields_ = (("pid", c_uint), ("stamp", c_uint64), ("percents", c_uint * 4))


def measure_reads(address: int, locks: bool) -> float:
    """Returns the median GiB/s of reads from the GPU, including the time to lock and unlock their target."""
    size = c_size_t(READ_MIB * MIB)
    seconds = []
    with mmap.mmap(-1, size.value, flags=mmap.MAP_PRIVATE) as memory:
        memory.write(bytes(size.value))  # the staging area's pages are resident too
        target = c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(memory)))
        for _ in range(READS):
            start = time.perf_counter()
            if locks:
                driver.cuda("cuMemHostRegister_v2", target, size, PORTABLE)
            driver.cuda("cuMemcpyDtoH_v2", target, c_uint64(address), size)
            if locks:
                driver.cuda("cuMemHostUnregister", target)
            seconds.append(time.perf_counter() - start)
    return READ_MIB / 1024 / statistics.median(seconds)


def check_locking(session: Session) -> Result:
    """Times both ways in which a save can read from the GPU."""
    session.require_nvidia()
    child = session.start()
    address, _, _ = child.call(driver.upload_data, READ_MIB)
    pageable = child.call(measure_reads, address, False)
    details = {"pageable_gib_s": pageable}
    try:
        locked = child.call(measure_reads, address, True)
    except CallError as error:
        return Result("warning", f"{error}, so saves read into pageable memory, at {pageable:.1f} GiB/s",
                      details)
    return Result("ok", f"reads run at {locked:.1f} GiB/s with page-locking and {pageable:.1f} GiB/s without; "
                  "saves time both and use the faster", details | {"locked_gib_s": locked})


def read_energy(gpu: c_void_p) -> int:
    """Returns the GPU's counter in millijoules, or 0 if it has none."""
    millijoules = c_uint64()
    with suppress(ProbeError, AttributeError):  # the GPU or the driver is too old
        driver.nvml("nvmlDeviceGetTotalEnergyConsumption", gpu, byref(millijoules))
        return millijoules.value
    return 0


def is_sampled(gpu: c_void_p) -> bool:
    """Returns whether the driver reports a utilization for this process."""
    samples = (Sample * SAMPLES_MAX)()
    count = c_uint(SAMPLES_MAX)
    try:
        driver.nvml("nvmlDeviceGetProcessUtilization", gpu, samples, byref(count), c_uint64(0))
    except (ProbeError, AttributeError):  # also if there is no sample yet
        return False
    return any(sample.pid == os.getpid() and sample.percents[0] for sample in samples[:count.value])


def observe_work(identity: str) -> dict[str, bool]:
    """Keeps the GPU busy until NVML has shown both its energy and its user, or for WORK_S."""
    gpu = driver.nvml_handles()[identity]
    address, mib, _ = driver.upload_data(READ_MIB)
    before = read_energy(gpu)
    deadline = time.monotonic() + WORK_S
    while True:
        for _ in range(20):
            driver.cuda("cuMemsetD8_v2", c_uint64(address), 1, c_size_t(mib * MIB))
        driver.cuda("cuCtxSynchronize")
        found = {"counter": read_energy(gpu) > before, "process_utilization": is_sampled(gpu)}
        if all(found.values()) or time.monotonic() > deadline:
            return found


def check_energy(session: Session) -> Result:
    """Finds out whether `reitos usage` can meter the GPU's energy, and split it among processes."""
    if session.gpu.startswith("MIG"):
        raise Skipped("needs a whole GPU")
    found = session.start_target().call(observe_work, session.gpu)
    problems = []
    if not found["counter"]:
        problems.append("no energy counter advances, so `reitos usage` models the GPU's energy")
    if not found["process_utilization"]:
        problems.append("the driver reports no utilization for a busy process, so without GPU sharing, "
                        "running cells get equal parts of the energy")
    if problems:
        return Result("warning", "; ".join(problems), found)
    return Result("ok", "the energy counter advances, and the driver reports which process is working", found)
