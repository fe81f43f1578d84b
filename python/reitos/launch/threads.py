"""The threads of the zygote, and the thread counts of BLAS and OpenMP libraries."""

from __future__ import annotations

import os
import time
from typing import Any

from reitos.launch.variables import THREADS

SETTLE_S = 0.05  # for threads to exit after a fork
SETTLE_RUNNING_S = 5  # the same while one of them waits for a CPU


def thread_count() -> int:
    with open("/proc/self/status") as f:
        for line in f:
            if line.startswith("Threads:"):
                return int(line.split()[1])
    raise RuntimeError("/proc/self/status has no thread count")


def other_threads_sleep() -> bool:
    for thread in set(os.listdir("/proc/self/task")) - {str(os.getpid())}:
        try:
            with open(f"/proc/self/task/{thread}/stat", "rb") as f:
                if f.read().rpartition(b")")[2].split()[:1] != [b"S"]:
                    return False
        except (FileNotFoundError, ProcessLookupError):  # it is exiting
            return False
    return True


def settle() -> int:
    """Thread count after a fork: OpenBLAS ends its threads before one, and starts them on use."""
    pid = os.fork()
    if pid == 0:
        os._exit(0)
    os.waitpid(pid, 0)
    started = time.monotonic()
    while thread_count() > 1:
        if time.monotonic() - started > (SETTLE_S if other_threads_sleep() else SETTLE_RUNNING_S):
            break
        time.sleep(0.001)
    return thread_count()


class NativeThreads:
    """Thread count of one loaded BLAS or OpenMP library."""

    def __init__(self, kind: str, getter: Any, setter: Any, openmp: bool, stop: Any) -> None:
        self.kind, self.getter, self.setter, self.stop = kind, getter, setter, stop
        self.names = THREADS["omp"] if openmp else THREADS[kind]
        self.loaded = self.getter()
        self.basis = self.state()

    def state(self) -> tuple[list[str | None], int]:
        values = [os.environ.get(name) for name in self.names]
        return values, len(os.sched_getaffinity(0))

    def apply(self) -> None:
        """What the library would do if it were loaded now; OpenBLAS starts its threads, too."""
        wanted = self.loaded
        if self.state() != self.basis:
            values, cpus = self.state()
            wanted = next((n for n in map(leading_int, values) if n > 0), cpus)
            wanted = min(wanted, cpus) if self.kind == "openblas" else wanted
        if self.kind == "openblas" or wanted != self.getter():
            self.setter(wanted)
            if wanted == 1 and self.stop:
                self.stop()  # the threads of the former count, which setting it has started


def leading_int(text: str | None) -> int:
    digits = ""
    for c in (text or "").strip():
        if not c.isdigit():
            break
        digits += c
    return int(digits[:9] or 0)


def native_threads(path: str) -> NativeThreads | None:
    import ctypes

    base = os.path.basename(path)
    lib = ctypes.CDLL(path, mode=os.RTLD_NOW | os.RTLD_NOLOAD)
    if "openblas" in base:
        kind, pairs = "openblas", [
            (pre + "openblas_get_num_threads" + post, pre + "openblas_set_num_threads" + post,
             pre + "openblas_get_parallel" + post)
            for pre in ("", "scipy_") for post in ("", "64_", "_64")]
    elif "mkl_rt" in base:
        kind, pairs = "mkl", [("MKL_Get_Max_Threads", "MKL_Set_Num_Threads", "")]
    elif "blis" in base:
        kind, pairs = "blis", [("bli_thread_get_num_threads", "bli_thread_set_num_threads", "")]
    else:
        kind, pairs = "omp", [("omp_get_max_threads", "omp_set_num_threads", "")]
    for get, put, parallel in pairs:
        if hasattr(lib, get) and hasattr(lib, put):
            openmp = bool(parallel) and hasattr(lib, parallel) and getattr(lib, parallel)() == 2
            stop = getattr(lib, "blas_thread_shutdown_", None)
            return NativeThreads(kind, getattr(lib, get), getattr(lib, put), openmp, stop)
    return None


def native_libraries() -> set[str]:
    marks = ("openblas", "mkl_rt", "libblis", "libgomp", "libiomp", "libomp")
    with open("/proc/self/maps") as f:
        paths = {line.split(maxsplit=5)[5].strip() for line in f if "/" in line}
    return {p for p in paths if any(m in os.path.basename(p) for m in marks)}
