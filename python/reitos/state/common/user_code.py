"""Decides what is the user's code. The rest of the engine asks this module.

There are two degrees:

- *The user's code* belongs to neither Python, REITOS nor an installed package, so it may be edited at any
  time. owner_of_file() decides that from a path, and the functions for modules and frames ask it.
- An *own module* is the part of the user's code whose variables are saved like the notebook's: the main
  program, and the modules that is_beside() has found. The rest is a *checkout*, such as a toolkit on
  PYTHONPATH or a large editable package. Its source is compared, but its state is treated as a library's.

Tracers and audit hooks call the functions of the first two sections, on any thread. These import nothing,
do not touch the disk, and run no code of the program. The last section lists folders.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import os
import re
import sys
import types
from pathlib import Path
from typing import Any

MAIN_MODULES = "__main__", "__mp_main__"  # the second is a script's name in the processes that it spawns
PYTHON_FOLDER = os.path.dirname(os.__file__) + os.sep
REITOS_FOLDER = str(Path(__file__).parents[2]) + os.sep
INSTALLED = re.compile(r"(^|/)(site|dist)-packages/")
LARGE = 100  # modules of a package

own_modules: set[str] = set()  # other than the main program; process/modules.py adds them
library_folders: set[str] = set()  # sys.path before the program ran; see note_start()
# For each top-level module that a library has loaded by its path: the adapter's package, and plain arguments
# for its load_module(). See process/library_modules.py.
loaded_by_libraries: dict[str, tuple[str, dict[str, Any]]] = {}

_class_attributes = type.__dict__["__dict__"].__get__  # it bypasses the metaclass


class Owner(enum.Enum):
    PYTHON = "Python"
    REITOS = "REITOS"
    LIBRARY = "an installed package"
    USER = "the user"


# ---- the user's code ----


@functools.lru_cache(4096)
def owner_of_file(path: str) -> Owner:
    """Returns whose code a file has. The path may be a pseudo-name, such as "<string>"."""
    # This comes first, so that a wheel in site-packages behaves like a source tree.
    if path.startswith(REITOS_FOLDER):
        return Owner.REITOS
    # The environment may lie anywhere: below the working folder, or inside Python's own folder.
    if INSTALLED.search(path):
        return Owner.LIBRARY
    if path.startswith((PYTHON_FOLDER, "<frozen ")):
        return Owner.PYTHON
    # Cells, scripts, the modules beside them, and the sources of editable packages.
    return Owner.USER


def owner_of_module(name: Any) -> Owner:
    """Returns whose code an imported module has. `name` may be any value of `__module__`."""
    # A notebook has no file, and `python -m` may run an installed module as the program.
    if is_own_module(name):
        return Owner.USER
    module = sys.modules.get(name)
    path = None
    if issubclass(type(module), types.ModuleType):
        path = object.__getattribute__(module, "__dict__").get("__file__")  # vars() would load a lazy module
    # It is built in, or has no code that anyone could edit.
    if type(path) is not str:
        return Owner.PYTHON
    return owner_of_file(path)


def frame_module(frame: types.FrameType) -> str:
    """Returns the name of the module whose globals a frame has, or "None" if they have no name."""
    return str(frame.f_globals.get("__name__"))


def is_users_file(path: str) -> bool:
    return owner_of_file(path) is Owner.USER


def is_users_module(name: object) -> bool:
    return owner_of_module(name) is Owner.USER


def is_users_frame(frame: types.FrameType) -> bool:
    """Returns whether a frame runs the user's code.

    The name `__main__` proves nothing here, because the kernel's launcher has it too.
    """
    path = frame.f_code.co_filename
    # Code from exec() or Cython names no file that exists, so it belongs to the module whose globals it has.
    if not path.startswith(os.sep):
        path = str(frame.f_globals.get("__file__", path))
    return is_users_file(path)


# ---- own modules ----


def is_own_module(name: object) -> bool:
    """Returns whether a module is the main program, or known to be an own module."""
    return name in MAIN_MODULES or name in own_modules


def is_own(definition: Any) -> bool:
    """Returns whether a class or function was defined by the main program or an own module."""
    if issubclass(type(definition), type):
        return is_own_module(_class_attributes(definition).get("__module__"))
    return is_own_module(definition.__module__)


# ---- finding own modules ----


def searched_folders() -> set[str]:
    """Returns the folders in which Python looks for modules now."""
    return {os.path.abspath(entry) for entry in sys.path if isinstance(entry, str)}


def note_start() -> None:
    """Notes where the libraries are. Call it before the program runs."""
    library_folders.clear()
    library_folders.update(os.path.abspath(entry) for entry in sys.path if isinstance(entry, str) and entry)
    # PYTHONPATH, or the launcher of an older ipykernel, may have put the notebook's folder there.
    with contextlib.suppress(FileNotFoundError):  # the folder was deleted
        library_folders.discard(os.getcwd())


@functools.cache
def is_installed(folder: str) -> bool:
    """Returns whether pip has put packages there, as `pip install --target` does under any name."""
    try:
        return any(name.endswith(".dist-info") for name in os.listdir(folder))
    except OSError:
        return False


@functools.cache
def editable_folders() -> set[str]:
    """Returns the folders of the packages that pip has installed with --editable, which site-packages names."""
    found = {os.path.dirname(path) for name, m in list(sys.modules.items()) if name.startswith("__editable__")
             for path in getattr(m, "MAPPING", {}).values()}
    for site in filter(os.path.isdir, library_folders):
        for file in Path(site).glob("*.pth") if is_installed(site) else ():
            with contextlib.suppress(OSError, UnicodeDecodeError):
                lines = file.read_text().splitlines()
                found.update(os.path.abspath(os.path.join(site, line)) for line in lines if line)
    return found


def _places_of(top: object) -> list[str]:
    """Returns a top-level module's file or folder. A package without __init__.py may have several folders."""
    file = getattr(top, "__file__", None)
    if isinstance(file, str):
        file = os.path.abspath(file)
        return [os.path.dirname(file) if hasattr(top, "__path__") else file]
    folders = getattr(getattr(top, "__spec__", None), "submodule_search_locations", None) or ()
    return [os.path.abspath(folder) for folder in folders if os.path.isdir(folder)]


def source_folder(name: str) -> str | None:
    """Returns the folder with the top-level package of an own module or a checkout, and otherwise None."""
    package = name.partition(".")[0]
    places = _places_of(sys.modules.get(package))
    if not places or package in ("reitos", *MAIN_MODULES, *loaded_by_libraries):
        return None
    for place in places:
        folder = os.path.dirname(place)
        if owner_of_file(place) is Owner.PYTHON:
            return None
        # The second finds what a library has vendored. The name site-packages alone is not enough: without
        # pip's description, no version would show that the module has changed.
        if is_installed(folder) or owner_of_file(folder) is Owner.LIBRARY:
            return None
    return os.path.dirname(places[0])


def is_beside(name: str, editable: bool = True) -> bool:
    """Returns whether an imported module should be an own module. The main program is not counted."""
    package = name.partition(".")[0]
    folder = source_folder(package)
    if folder is None:
        return False
    # Somebody works on it. To examine all of a large package after each cell would take too long.
    if folder in editable_folders():
        return editable and sum(each.startswith(package + ".") for each in list(sys.modules)) < LARGE
    # The environment has provided it, as through PYTHONPATH.
    if folder in library_folders:
        return False
    # The program's folder, or one that the program has added.
    if folder in searched_folders():
        return True
    # importlib has loaded it by its path, unless a library has done that with one of its own files.
    file = getattr(sys.modules[package], "__file__", None)
    if not isinstance(file, str):  # a package without __init__.py
        return False
    return file.endswith(".py") and not file.startswith((sys.prefix + os.sep, sys.base_prefix + os.sep))


def is_own_at_import(name: object) -> bool:
    """Returns whether a module is certain to be an own one, even if its import has not finished.

    An editable package is not, because it may still turn out to be large.
    """
    if name in MAIN_MODULES:
        return True
    # The folders that this lists are no inputs of the cell for `reitos repeat`.
    events = sys.modules.get("reitos.audit.events")
    with getattr(events, "paused", contextlib.nullcontext)():
        return isinstance(name, str) and is_beside(name, editable=False)


@functools.lru_cache(4096)
def is_checkout(name: str) -> bool:
    """Returns whether an imported module is neither installed nor an own module."""
    if name in own_modules:
        return False
    return source_folder(name) is not None and not is_beside(name)
