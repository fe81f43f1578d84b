"""Finds the libraries that a cell can call, so that it depends on the state of only those."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from importlib.machinery import ModuleSpec
from types import FrameType

from reitos.patches.patching import Patch
from reitos.repeat.namespace_watch import get_globals

IMPORT_SYSTEM = {"importlib", "_frozen_importlib", "_frozen_importlib_external", "reitos"}
NOTEBOOK = "__main__"

IMPORTS = Patch("importlib.machinery.ModuleSpec._initializing",
                "Under reitos repeat, notes which libraries each cell imports.")


def package_of(module: object) -> str:
    return str(module).partition(".")[0]


class LibraryUse:
    """One per kernel. Records which packages import which, including inside functions.

    Every import, even of a loaded module, accesses `_initializing` on the module's spec. Unlike a wrapper
    around __import__, watching that adds no frame to tracebacks and warnings.
    """

    def __init__(self) -> None:
        self._imports: dict[str, set[str]] = {}
        self._recent: set[str] = set()
        self._noted: set[object] = set()  # a module and its importer, since take_imported()

        def get_flag(spec: ModuleSpec) -> bool:
            # PyTorch repeats about ten imports in each training step, so those must be cheap.
            frame = sys._getframe().f_back
            importer = frame and str(get_globals(frame).get("__name__"))
            if (spec.name, importer) not in self._noted:
                if package_of(importer) not in IMPORT_SYSTEM:  # which acts for a different caller each time
                    self._noted.add((spec.name, importer))
                self._note_import(package_of(spec.name), frame)
            return bool(vars(spec).get("_initializing"))

        def set_flag(spec: ModuleSpec, value: bool) -> None:
            self._note_import(package_of(spec.name), sys._getframe().f_back)
            vars(spec)["_initializing"] = value

        IMPORTS.replace(ModuleSpec, "_initializing", property(get_flag, set_flag))

    def _note_import(self, package: str, frame: FrameType | None) -> None:
        if package in sys.stdlib_module_names:
            return
        self._recent.add(package)
        while frame and (importer := package_of(get_globals(frame).get("__name__"))) in IMPORT_SYSTEM:
            frame = frame.f_back
        if frame and importer != NOTEBOOK and importer not in sys.stdlib_module_names:
            self._imports.setdefault(importer, set()).add(package)

    def take_imported(self) -> set[str]:
        """The packages that any code has imported since the last call."""
        recent, self._recent = self._recent, set()
        self._noted.clear()
        return recent

    def find_callable(self, packages: Iterable[str], excluded: set[str]) -> set[str]:
        """`packages` and those that they import, directly or not, other than through `excluded`."""
        found = set(packages) - excluded
        pending = list(found)
        while pending:
            new = self._imports.get(pending.pop(), set()) - found - excluded
            found |= new
            pending += new
        return found

    def find_callers(self, package: str) -> set[str]:
        """`package` and those that import it, directly or not."""
        found = {package}
        while new := {name for name, imports in list(self._imports.items()) if imports & found} - found:
            found |= new
        return found
