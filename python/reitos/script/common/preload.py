"""Decides what a script's process imports before the script runs.

A later import is a risk: a module beside the script could hide one of Python's, and an upgrade could have
replaced our files. A new run therefore omits only what serves a kernel or continues a savepoint. If it finds a
savepoint after all, as in a mirror, it imports the rest just before loading it.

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

FOR_SAVING = (
    # Up to Python 3.11 it searches for Jython's `org`. The engine would take that for the first import of a
    # library, and read the entry points of all installed packages.
    "pickle",
    # Lower layers come first, to keep imports shallow. Python maps and unmaps memory for each call that crosses
    # the end of a 16 KiB block of frames, which deeply nested imports did thousands of times.
    "asyncio",
    "importlib.metadata",
    "pwd",  # for the scratch processes of a plan
    "reitos.state",
    "reitos.script.running.run",
    "reitos.state.objects.folder_walks",  # it notes the time of its import
    "reitos.state.objects.workers",  # for PyTorch's adapter
    "reitos.scratch.process",  # for rehearsals
)
FOR_CONTINUING = (
    "reitos.autosave.continuing.continuation",
    "reitos.autosave.files.imports.session",
    "reitos.autosave.continuing.rebuild.attempt",
    "reitos.state.idling.idle",  # for stepping aside
)

_frozen = 0  # how many objects import_for_saving() has frozen; 0 after thaw()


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


def import_for_saving() -> None:
    """Imports what every run needs. Call it once the extension is available."""
    global _frozen
    with _without_collections():
        for name in FOR_SAVING:
            importlib.import_module(name)
    _thaw_namespace()
    _frozen = gc.get_freeze_count()


def import_for_continuing() -> None:
    """Imports what loads and corrects a savepoint. Call it before the script's folder is on sys.path."""
    with _without_collections():
        for name in FOR_CONTINUING:
            importlib.import_module(name)
    gc.unfreeze()
