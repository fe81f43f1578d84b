"""Ends the savepoints of tasks that work together through something other than their own process groups.

Only the collectives of torch.distributed are counted, and only its groups are made again. A task that continued
without its other connections could hang, or compute alone as if it were the whole job.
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
from reitos.wording.messages import message

MPI_LIBRARY = re.compile(rb" (/.*/libmpi(?:ch)?(?:[-_]\w+)?\.so[.\d]*)$", re.MULTILINE)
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


class OtherChannels:
    """Watches a task's process. stop_saving() is called with what keeps the job from being saved."""

    def __init__(self, stop_saving: Callable[[str], None]) -> None:
        self._stop_saving = stop_saving
        import_hooks.when_imported("mpi4py.MPI", lambda module: stop_saving(message("tasks-use-mpi")))
        for name, (module, cls, method) in STARTS.items():
            import_hooks.when_imported(module, functools.partial(self._observe, name, cls, method))

    def _observe(self, name: str, cls: str, method: str, module: Any) -> None:
        def note_use(*args: Any, **options: Any) -> None:
            self._stop_saving(message("parallelism-unsupported", name=name))

        holder = getattr(module, cls, None)
        if holder is not None and hasattr(holder, method):
            CHANNELS.observe(holder, method, before=note_use)

    def check(self) -> None:
        """Raises NotResumable if the task uses MPI. Call it before each savepoint."""
        if _has_started_mpi():
            self._stop_saving(message("tasks-use-mpi"))
            raise NotResumable(message("tasks-use-mpi"))
