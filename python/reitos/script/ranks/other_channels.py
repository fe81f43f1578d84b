"""Ends the savepoints of tasks that work together through something other than their own process groups.

Only the collectives of torch.distributed and mpi4py are counted. A task that continued without its other
connections could hang, or compute alone as if it were the whole job.
"""

from __future__ import annotations

import ctypes
import functools
import io
import os
import re
from collections.abc import Callable
from typing import Any

from reitos.autosave import NotResumable
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.script.ranks import mpi_calls
from reitos.wording.messages import message

MPI_LIBRARY = re.compile(rb" (/.*/libmpi(?:ch)?(?:[-_]\w+)?\.so[.\d]*)$", re.MULTILINE)
LIBRARY = re.compile(rb" (/.*\.so[.\d]*)$", re.MULTILINE)
PART_OF_MPI = re.compile(rb"/mpi4py/|/(libmpi|libompi|libmca|mca_)[^/]*$")
MPI4PY = "mpi4py"
# The module, the class and the method whose call starts it.
STARTS = {
    "Horovod": ("horovod.common.basics", "HorovodBasics", "init"),
    "jax.distributed": ("jax._src.distributed", "State", "initialize"),
    "TensorFlow on several workers": ("tensorflow.python.eager.context", "Context", "enable_collective_ops"),
    "torch.multiprocessing in a task of srun or mpirun": ("torch.multiprocessing.spawn", "ProcessContext",
                                                          "__init__"),
}

CHANNELS = Patch("The start of Horovod, jax.distributed, TensorFlow's collectives and torch.multiprocessing",
                 "In a task of srun or mpirun: reports at once that the job cannot be saved.")


def _has_started_mpi() -> bool:
    """Returns whether native code has called MPI_Init(). Many libraries link to MPI without using it."""
    with io.FileIO("/proc/self/maps") as maps:
        paths = set(MPI_LIBRARY.findall(maps.readall()))
    for path in paths:
        has_started = ctypes.c_int()
        try:
            ctypes.CDLL(os.fsdecode(path), os.RTLD_NOLOAD).MPI_Initialized(ctypes.byref(has_started))
        except (OSError, AttributeError):  # it only has a similar name
            continue
        if has_started.value:
            return True
    return False


@functools.cache
def _can_call_mpi(path: bytes) -> bool:
    try:
        return hasattr(ctypes.CDLL(os.fsdecode(path), os.RTLD_NOLOAD), "MPI_Initialized")
    except OSError:  # it is mapped as data
        return False


def _has_other_mpi_user() -> bool:
    """Returns whether native code other than mpi4py links to MPI. Its calls would not be counted."""
    with io.FileIO("/proc/self/maps") as maps:
        paths = set(LIBRARY.findall(maps.readall()))
    return any(_can_call_mpi(path) for path in paths if not PART_OF_MPI.search(path))


class OtherChannels:
    """Watches a task's process. stop_saving() is called with what keeps the job from being saved.

    require_set_up() is called with a library whose state only the set-up can make, and returns whether it will.
    """

    def __init__(self, stop_saving: Callable[[str], None], require_set_up: Callable[[str], bool]) -> None:
        self._stop_saving = stop_saving
        self._require_set_up = require_set_up
        self._has_mpi4py = False
        import_hooks.when_imported("mpi4py.MPI", self._follow_mpi4py)
        for name, (module, cls, method) in STARTS.items():
            import_hooks.when_imported(module, functools.partial(self._observe, name, cls, method))

    def _follow_mpi4py(self, mpi: Any) -> None:
        if not self._require_set_up(MPI4PY):
            self._stop_saving(message("tasks-use-mpi"))
            return
        mpi_calls.follow(mpi, lambda name: self._stop_saving(message("parallelism-unsupported", name=name)))
        self._has_mpi4py = True

    def _observe(self, name: str, cls: str, method: str, module: Any) -> None:
        def note_use(*args: Any, **options: Any) -> None:
            self._stop_saving(message("parallelism-unsupported", name=name))

        holder = getattr(module, cls, None)
        if holder is not None and hasattr(holder, method):
            CHANNELS.observe(holder, method, before=note_use)

    def check(self) -> None:
        """Raises NotResumable if the task has uncounted calls of MPI. Call it before each savepoint."""
        is_counted = self._has_mpi4py and not mpi_calls.CALLS.has_failed and not _has_other_mpi_user()
        if not is_counted and _has_started_mpi():
            self._stop_saving(message("tasks-use-mpi"))
            raise NotResumable(message("tasks-use-mpi"))
