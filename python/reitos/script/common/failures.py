"""Says whether the exception that has ended a script may pass if the script is started again."""

from __future__ import annotations

import errno
import re
import traceback
from collections.abc import Iterator

ORDINARY, PASSING, RELAYED = "ordinary", "passing", "relayed"  # the values of `failure` in a run's status
CHAIN_MAX = 20
KILLED_WORKER = "is killed by signal: Killed"
PASSING_TYPES = {"DistBackendError", "DistNetworkError", "DistStoreError", "RendezvousConnectionError",
                 "ProcessExitedException", "BrokenProcessPool", "TerminatedWorkerError", "WorkerLostError"}
RELAYING_TYPES = {"ProcessRaisedException", "ChildFailedError", "CalledProcessError", "SystemExit"}
# Libraries raise these as a plain RuntimeError, or as a subclass that differs between their releases.
PASSING_TEXTS = re.compile(
    r"DataLoader worker \(pid.*(killed by signal|exited unexpectedly)|DataLoader timed out"
    r"|Pin memory thread exited"
    r"|Connection (closed|reset) by peer|gloo/transport|Gloo connectFullMesh"
    r"|\bNCCL (error|communicator|operation)|Triton Error \[(CUDA|HIP)\]"
    r"|\b(CUDA|HIP) (driver )?error|CUDA_ERROR_|cudaError|CUBLAS_STATUS_|CUDNN_STATUS_"
    # JAX quotes the CUDA runtime's description of an error without its name.
    r"|unspecified launch failure|illegal (memory access|instruction)|uncorrectable (ECC|NVLink) error")
LASTING_TEXTS = re.compile(
    r"out.of.memory|ALLOC_FAILED|NOT_SUPPORTED|device-side assert|invalid (device ordinal|usage)"
    r"|no kernel image", re.IGNORECASE)


def _has_lost_worker(error: BaseException) -> bool:
    """Returns whether a loader's worker has died while it sent a batch, before PyTorch has noticed."""
    if not isinstance(error, ConnectionError | EOFError | FileNotFoundError):
        return False
    modules = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(error.__traceback__)]
    return "torch.utils.data.dataloader" in modules and str(modules[-1]).startswith("multiprocessing.")


def describe(error: BaseException) -> str:
    """Returns the type and the message that end a traceback, without the notes that libraries add."""
    summary = traceback.TracebackException(type(error), error, None, compact=True)
    vars(summary)["__notes__"] = None  # Python 3.10 has no such attribute
    return list(summary.format_exception_only())[-1].strip()


def _may_pass(error: BaseException) -> bool:
    name = type(error).__name__
    text = describe(error)
    if name in RELAYING_TYPES or LASTING_TEXTS.search(text.partition("\n")[0]):
        return False
    if name in PASSING_TYPES or _has_lost_worker(error):
        return True
    return isinstance(error, RuntimeError) and bool(PASSING_TEXTS.search(text.partition("\n")[0]))


def _chain(error: BaseException | None) -> Iterator[BaseException]:
    for _ in range(CHAIN_MAX):
        if error is not None:
            yield error
            error = error.__cause__ or error.__context__


def has_killed_worker(error: BaseException) -> bool:
    """Returns whether a loader's worker was killed from outside. A fault of its own sends another signal."""
    return any(_has_lost_worker(each) or KILLED_WORKER in describe(each) for each in _chain(error))


def classify(error: BaseException) -> str:
    """Returns the kind of a failure. RELAYED means that the status of a child, if it has one, knows better."""
    if any(map(_may_pass, _chain(error))):
        return PASSING
    return RELAYED if type(error).__name__ in RELAYING_TYPES else ORDINARY


def is_external(error: BaseException) -> bool:
    """Returns whether the cause may lie outside this process: in a child, a device, a file or a package.

    A closed descriptor lies within it.
    """
    if classify(error) != ORDINARY:
        return True
    return any(isinstance(each, OSError | ImportError) and getattr(each, "errno", None) != errno.EBADF
               for each in _chain(error))
