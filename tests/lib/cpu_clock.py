"""The CPU time of this process and of everything that it starts."""

import ctypes
import os
import platform
import struct

PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241, "ppc64le": 319}  # system call numbers
PERF_TYPE_SOFTWARE = PERF_COUNT_SW_TASK_CLOCK = 1
INHERIT, EXCLUDE_KERNEL = 1 << 1, 1 << 5  # bits of perf_event_attr; a task's clock ignores the second
PERF_FLAG_FD_CLOEXEC = 8


def open_task_clock():
    """Return a counter that descendants inherit, or None where perf_event_open(2) is denied."""
    number = PERF_EVENT_OPEN.get(platform.machine())
    if number is None:
        return None
    attributes = struct.pack("=IIQ24xQ16x", PERF_TYPE_SOFTWARE, 64, PERF_COUNT_SW_TASK_CLOCK,
                             INHERIT | EXCLUDE_KERNEL)
    this_process, any_cpu, no_group = 0, -1, -1
    arguments = map(ctypes.c_long, (this_process, any_cpu, no_group, PERF_FLAG_FD_CLOEXEC))
    fd = ctypes.CDLL(None).syscall(ctypes.c_long(number), ctypes.create_string_buffer(attributes), *arguments)
    return fd if fd >= 0 else None


class CpuClock:
    """A shim detaches itself, so the usual totals of reaped children miss it and its kernels. Those totals
    are only the fallback; `is_complete` is false then."""

    def __init__(self):
        self.fd = open_task_clock()
        self.is_complete = self.fd is not None

    def seconds(self):
        if self.fd is None:
            return sum(os.times()[:4])
        return struct.unpack("=Q", os.read(self.fd, 8))[0] / 1e9
