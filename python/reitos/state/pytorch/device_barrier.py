"""Waits for the GPUs that this process uses, so that a capture sees all results of the work submitted so far.

The barrier synchronizes each device once, through the framework that uses it, and so covers any vendor. It
neither initializes a device nor queues for one. It has three outcomes:

    QUIET       All streams are idle, and copies to the host have arrived.
    CAPTURING   A graph is being captured, which waiting would invalidate. The caller postpones its save.
    FAILED      A device keeps returning an error, whatever the code. This lasts for the life of the process.

The wait is for the user's work, so it has no deadline. For one thread at a time.
"""

from __future__ import annotations

import contextlib
import ctypes
import enum
import re
import sys
from collections.abc import Iterator
from typing import Any

from reitos.resources import gate
from reitos.state.common import cuda_driver
from reitos.state.common.plain_data import loaded

NOT_READY, CAPTURE_IMPLICIT, CAPTURE_ERRORS = 600, 906, range(900, 909)  # from cuda.h; HIP's are the same
CAPTURE_TEXT = re.compile("captur", re.I)  # for exceptions without a code
DRIVER_USERS = "cupy", "numba.cuda", "pycuda"
# These wait for an array when it is read, and capture graphs on threads of their own.
SELF_SYNCHRONIZING = "jax", "tensorflow"


class Outcome(enum.Enum):
    QUIET = enum.auto()
    CAPTURING = enum.auto()
    FAILED = enum.auto()


_failure = ""
_quiet_epoch: int | None = None  # gate.epoch() at the last quiet barrier
_is_passed = False


def accelerators() -> list[Any]:
    """PyTorch's initialized device modules. In some versions, current_accelerator() initializes CUDA."""
    if not hasattr(torch := loaded("torch"), "_C"):
        return []
    kinds = "cuda", "xpu", getattr(torch._C, "_get_privateuse1_backend_name", str)()
    return [module for module in map(vars(torch).get, kinds) if getattr(module, "is_initialized", bool)()]


def _devices_in_use(module: Any) -> list[int]:
    torch = sys.modules["torch"]
    if module is torch.cuda:
        is_used = torch._C._cuda_hasPrimaryContext
    else:  # a backend outside PyTorch may not count memory
        is_used = getattr(module, "memory_reserved", lambda index: index == module.current_device())
    return [index for index in range(module.device_count()) if is_used(index)]


def _uses(libraries: tuple[str, ...]) -> bool:
    return not sys.modules.keys().isdisjoint(libraries) and cuda_driver.current_context() is not None


def _is_captured(stream: int) -> bool:
    status = ctypes.c_int()
    error = cuda_driver.status_of("cuStreamIsCapturing", ctypes.c_void_p(stream), ctypes.byref(status))
    return error == CAPTURE_IMPLICIT or bool(status.value)


def _find_capture() -> bool:
    """CUDA answers only for one stream: this thread's, or the one that torch.cuda.graph() uses in any."""
    for module in accelerators():
        if getattr(module, "is_current_stream_capturing", bool)():
            return True
        shared = getattr(getattr(module, "graph", None), "default_capture_stream", None)
        if shared is not None and hasattr(shared, "cuda_stream") and _is_captured(shared.cuda_stream):
            return True
    if not _uses(DRIVER_USERS):
        return False
    cupy = loaded("cupy")
    return _is_captured(0) or bool(cupy and _is_captured(cupy.cuda.get_current_stream().ptr))


def _synchronize() -> None:
    modules = accelerators()
    for module in modules:
        for index in _devices_in_use(module):
            with module.device(index):  # or returning to an unused device would create a context there
                getattr(sys.modules["torch"], "accelerator", module).synchronize(index)
    if modules:
        return  # the other libraries share these primary contexts
    if _uses(SELF_SYNCHRONIZING) and "cupy" not in sys.modules:
        cuda_driver.call("cuStreamQuery", None, accepted=NOT_READY)
    elif _uses(DRIVER_USERS):
        cuda_driver.synchronize_contexts()


def _code_of(error: Exception) -> int | None:
    return getattr(error, "error_code", None) or getattr(error, "status", None)  # PyTorch's, CuPy's


def _is_about_capture(error: Exception) -> bool:
    return _code_of(error) in CAPTURE_ERRORS or bool(CAPTURE_TEXT.search(str(error).partition("\n")[0]))


def _describe(error: Exception) -> str:
    text = str(error).partition("\n")[0]
    if _code_of(error) and "cuda" in text.lower():
        return f"CUDA error {_code_of(error)}"
    return f"A GPU error ({text})"


def _is_known_quiet() -> bool:
    """Under the gate, a needless call would count as use of the GPU. A checkpoint completes all work."""
    return gate.released() or (_quiet_epoch is not None and gate.epoch() == _quiet_epoch)


def failure() -> str:
    """The error that has made the GPU's data unreadable, such as "CUDA error 999", or "". Asks no device."""
    code = gate.fatal_error()
    return f"CUDA error {code}" if code else _failure


def note_failed_read() -> None:
    """Makes the next barrier ask the devices, even if no work was submitted."""
    global _quiet_epoch
    _quiet_epoch = None


def wait() -> Outcome:
    global _failure, _quiet_epoch
    if failure():
        return Outcome.FAILED
    for _ in range(2):  # an error that leaves the context intact is reported only once
        if _is_known_quiet():
            return Outcome.QUIET
        epoch = gate.epoch()
        try:
            with gate.copying_state():
                if _find_capture():
                    return Outcome.CAPTURING
                _synchronize()
        except RuntimeError as error:
            if _is_about_capture(error):
                return Outcome.CAPTURING
            cause = _describe(error)
        else:
            _quiet_epoch = epoch
            return Outcome.QUIET
    _failure = cause
    return Outcome.FAILED


@contextlib.contextmanager
def passed() -> Iterator[None]:
    """For a capture that has called wait()."""
    global _is_passed
    before, _is_passed = _is_passed, True
    try:
        yield
    finally:
        _is_passed = before


def allows_reading() -> bool:
    """Waits, except inside passed(): tools also encode values. False during a graph capture."""
    return _is_passed or wait() is not Outcome.CAPTURING
