"""Decides when a script's process imports which of our modules. All of these functions are for the main thread.

A new run starts with the modules that build the engine, observe the program, publish its status and answer
signals. Those that encode and check a savepoint follow at the first one, and those that continue a savepoint
just before it is loaded. The later modules need nothing of Python's own that the start has not imported,
because a module beside the script could hide it by then.

Our modules are tens of thousands of objects, which each full collection would visit, and Python collects
several times as it exits. They therefore stay frozen (gc.freeze) until the run takes or loads a savepoint,
which may search the heap.
"""

from __future__ import annotations

import contextlib
import ctypes
import gc
import importlib
import sys
from collections.abc import Iterator

FOR_START = (
    # Up to Python 3.11 it searches for Jython's `org`. The engine would take that for the first import of a
    # library, and read the entry points of all installed packages.
    "pickle",
    # Lower layers come first, to keep imports shallow. Python maps and unmaps memory for each call that crosses
    # the end of a 16 KiB block of frames, which deeply nested imports did thousands of times.
    "asyncio",
    "filecmp",  # for putting files back after a repeated import
    "pwd",  # for the scratch processes of a plan
    "queue",  # for the workers of a data loader
    "zipfile",  # for files of weights
    "reitos.state",
    "reitos.script.running.run",
    "reitos.state.objects.folder_walks",  # it notes the time of its import
)
FOR_SAVING = "reitos.kernel.saving_modules"
FOR_CONTINUING = (
    FOR_SAVING,
    "reitos.autosave.continuing.continuation",
    "reitos.autosave.files.imports.session",
    "reitos.autosave.continuing.rebuild.attempt",
    "reitos.state.idling.idle",  # for stepping aside
)

_frozen = 0  # how many objects import_for_start() has frozen; 0 after thaw()


@contextlib.contextmanager
def _without_collections() -> Iterator[None]:
    """Pauses the garbage collector, because imports create many objects and little garbage."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        if was_enabled:
            gc.enable()


def _thaw_namespace() -> None:
    """Returns the script's namespace to the collector. The gc module cannot do that for a single object."""
    namespace = ctypes.py_object(vars(sys.modules["__main__"]))
    ctypes.pythonapi.PyObject_GC_UnTrack(namespace)
    ctypes.pythonapi.PyObject_GC_Track(namespace)


def thaw() -> None:
    """Lets searches of the heap find everything again, unless the script has frozen more objects itself."""
    global _frozen
    if _frozen and gc.get_freeze_count() <= _frozen:
        gc.unfreeze()
    _frozen = 0


def import_for_start() -> None:
    """Imports what every run needs. Call it once the extension is available."""
    global _frozen
    with _without_collections():
        for name in FOR_START:
            importlib.import_module(name)
        from reitos import adapters, distributions
        if distributions.may_have_entry_points(adapters.ENTRY_POINTS):
            importlib.import_module("importlib.metadata")
    _thaw_namespace()
    _frozen = gc.get_freeze_count()


def import_for_saving() -> None:
    """Imports what savepoints need, so that no other thread has to once there is one."""
    importlib.import_module(FOR_SAVING)


def import_for_continuing() -> None:
    """Imports what loads and corrects a savepoint. Call it before the script's folder is on sys.path."""
    with _without_collections():
        for name in FOR_CONTINUING:
            importlib.import_module(name)
    gc.unfreeze()
