"""Counts the collectives of mpi4py, so that a job that uses it is saved where none is in flight (agreement.py).

Only blocking collectives are counted. Every other call that involves another rank ends the job's savepoints: a
message between two ranks, a request, a window, a file or a topology. The set-up makes the communicators, so
such a job is always rebuilt.

Communicators with the same members share one count. MPI has all members call them in the same order.
"""

from __future__ import annotations

import ctypes
import functools
import gc
import hashlib
from collections.abc import Callable
from typing import Any

from reitos.patches.patching import Patch

COLLECTIVES = {"Allgather", "Allgatherv", "Allreduce", "Alltoall", "Alltoallv", "Alltoallw", "Barrier", "Bcast",
               "Exscan", "Gather", "Gatherv", "Reduce", "Reduce_scatter", "Reduce_scatter_block", "Scan",
               "Scatter", "Scatterv", "allgather", "allreduce", "alltoall", "barrier", "bcast", "exscan",
               "gather", "reduce", "scan", "scatter"}
MAKERS = {"Clone", "Create", "Dup", "Split", "Split_type"}  # collectives that return a communicator
LOCAL_PREFIXES = "_", "Get_", "Set_", "Is_"
LOCAL = {"Abort", "Call_errhandler", "Compare", "Create_errhandler", "Create_keyval", "Delete_attr", "Free",
         "Free_keyval", "f2py", "free", "fromhandle", "fromint", "py2f", "toint"}
# Everything that a window or a file can do starts with one of these.
OPENERS = {"Win": ("Allocate", "Allocate_shared", "Create", "Create_dynamic"), "File": ("Open",)}
WORLD = "mpi"  # the name of all ranks

CALLS = Patch("The methods of mpi4py's communicators, windows and files",
              "In a task of srun or mpirun: counts the collectives, and notices other communication.")

_counts: dict[str, int] = {}  # by the name of a communicator's members
_names: dict[int, str] = {}  # by the handle of a communicator


def counts() -> dict[str, int]:
    """Returns the number of collectives that this rank has entered, by their members. For any thread."""
    return dict(_counts)


def _register(mpi: Any, communicator: Any) -> str:
    """Returns the name of a communicator's members, and starts their count if they have none."""
    group, world = communicator.Get_group(), mpi.COMM_WORLD.Get_group()
    members = mpi.Group.Translate_ranks(group, range(group.Get_size()), world)
    group.Free()
    world.Free()
    name = WORLD
    if len(members) < mpi.COMM_WORLD.Get_size():
        name = f"mpi {hashlib.sha256(repr(sorted(members)).encode()).hexdigest()[:16]}"
    _names[communicator.py2f()] = name
    _counts.setdefault(name, 0)
    return name


def _count(mpi: Any, communicator: Any, /, *args: Any, **options: Any) -> None:
    if communicator:  # otherwise the call raises
        _counts[_names.get(communicator.py2f()) or _register(mpi, communicator)] += 1


def _note_made(mpi: Any, made: Any, /, *args: Any, **options: Any) -> None:
    """Registers a new communicator at once, because a rank can only be behind in a count that it has."""
    if made:
        _register(mpi, made)


def _wrap(cls: type, name: str, before: Callable[..., None], after: Callable[..., None] | None = None) -> None:
    """Observes a method of a native class. A subclass would not cover the instances that mpi4py makes."""
    stored = vars(cls)[name]

    @functools.wraps(getattr(cls, name))
    def observed(target: Any, /, *args: Any, **options: Any) -> Any:
        with CALLS.recording():
            before(target)
        result = (stored.__get__(None, target) if is_of_class else stored.__get__(target))(*args, **options)
        if after is not None:
            with CALLS.recording():
                after(result)
        return result

    is_of_class = type(stored).__name__.startswith("classmethod")
    [attributes] = gc.get_referents(vars(cls))
    CALLS.replace(attributes, name, classmethod(observed) if is_of_class else observed)
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(cls))


def follow(mpi: Any, note_other: Callable[[str], None]) -> None:
    """Patches the module mpi4py.MPI. note_other() is called with the name of each call that is not counted."""
    count = functools.partial(_count, mpi)
    _counts.setdefault(WORLD, 0)

    def refuse(cls: type, name: str) -> None:
        _wrap(cls, name, lambda target: note_other(f"{cls.__name__}.{name}() of mpi4py"))

    for cls in mpi.Comm, mpi.Intracomm:
        for name in list(vars(cls)):
            if name in MAKERS:
                _wrap(cls, name, count, functools.partial(_note_made, mpi))
            elif name in COLLECTIVES:
                _wrap(cls, name, count)
            elif callable(getattr(cls, name)) and name not in LOCAL and not name.startswith(LOCAL_PREFIXES):
                refuse(cls, name)
    for class_name, names in OPENERS.items():
        for name in names:
            refuse(getattr(mpi, class_name), name)
