"""The checks of the gate's mapped memory: `offload` frees it and brings it back, and `copies` uses two GPUs."""

import ctypes
import platform
import sys
import time

from . import offloaded_trainings, pytorch
from .child import CallError, CallTimeout, Child
from .driver import MIB
from .scheduler import Scheduler
from .session import Result, Session, Skipped, require

# As in src/scheduling/gate/protocol.h.
FIELDS_OFFSET = 4352
BACK_ALWAYS = 2
NONE, OUT, COMMITTED, AWAY, IN = range(5)
FUTEX_CALLS = {"x86_64": 202, "aarch64": 98}
FUTEX_WAKE = 1
POLL_S = 0.002
REMEDY = "set REITOS_GPU_OFFLOAD=off in the server's environment"


class Fields(ctypes.Structure):
    _fields_ = (("backing", ctypes.c_uint), ("step", ctypes.c_uint), ("result", ctypes.c_int),
                ("offloadable", ctypes.c_uint64), ("offloaded", ctypes.c_uint64))


def _find_fields(scheduler: Scheduler) -> Fields:
    """Returns the page's fields for offloading, which lie behind the end of its file."""
    assert scheduler.page is not None
    return Fields.from_address(ctypes.addressof(ctypes.c_char.from_buffer(scheduler.page)) + FIELDS_OFFSET)


def _take_step(fields: Fields, step: int, timeout_s: int) -> float:
    """Asks the process for OUT or IN, and returns how many seconds that has taken."""
    started = time.monotonic()
    fields.step = step
    word = ctypes.c_void_p(ctypes.addressof(fields) + Fields.step.offset)
    ctypes.CDLL(None).syscall(FUTEX_CALLS[platform.machine()], word, FUTEX_WAKE, 1, None, None, 0)
    while fields.step not in (NONE, AWAY):
        if time.monotonic() > started + timeout_s:
            raise CallTimeout(f"offloading did not finish within {timeout_s} s; {REMEDY}")
        time.sleep(POLL_S)
    require(not fields.result, f"offloading failed with error {fields.result}; {REMEDY}")
    return time.monotonic() - started


def _start_backed_target(session: Session, gpus: int) -> tuple[Scheduler, Child, Fields]:
    """Starts PyTorch in a process whose memory the gate maps."""
    scheduler, target = session.start_gated_target(gpus)
    if not scheduler.call(target, pytorch.import_torch, grant=False):
        raise Skipped(f"{sys.executable} has no CUDA build of PyTorch; select an interpreter with --python")
    scheduler.call(target, pytorch.use_gpu, "cuda.synchronize", grant=True)
    fields = _find_fields(scheduler)
    fields.backing = BACK_ALWAYS
    return scheduler, target, fields


def check_copies(session: Session) -> Result:
    if len(session.gpus) < 2:
        raise Skipped("needs two GPUs")
    scheduler, target, _ = _start_backed_target(session, 2)
    require(scheduler.call(target, offloaded_trainings.copy_between_gpus, grant=True),
            f"a tensor changed on its way between two GPUs; {REMEDY}")
    return Result("ok", "a tensor keeps its values on its way to a second GPU and back")


def check_offload(session: Session) -> Result:
    scheduler, target, fields = _start_backed_target(session, 1)
    kinds, untried = [], []
    for kind in offloaded_trainings.KINDS:
        try:
            scheduler.call(target, offloaded_trainings.start, kind, grant=True)
            kinds.append(kind)
        except CallError as error:
            untried.append(f"{kind} did not run ({error})")
    require(kinds, "; ".join(untried))
    if not fields.offloadable:
        return Result("warning", "this GPU or allocator has no virtual memory, so nothing can be offloaded")
    reserved = target.call(pytorch.reserved_bytes)
    out_s = _take_step(fields, OUT, session.timeout)
    offloaded = fields.offloaded
    in_s = _take_step(fields, IN, session.timeout)
    for kind in kinds:
        require(scheduler.call(target, offloaded_trainings.finish, kind, grant=True),
                f"the values of {kind} changed across offloading; {REMEDY}")
    text = (f"{offloaded // MIB} of PyTorch's {reserved // MIB} MiB left in {out_s:.2f} s and returned in "
            f"{in_s:.2f} s, with the same values for {', '.join(kinds)}")
    details = {"offloaded_bytes": offloaded, "reserved_bytes": reserved, "out_s": out_s, "in_s": in_s}
    return Result("warning" if untried else "ok", "; ".join([text, *untried]), details)
