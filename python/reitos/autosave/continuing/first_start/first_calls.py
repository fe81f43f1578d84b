"""Leads the file functions and the commands of a set-up through its FirstView, in all threads.

REITOS's own calls see the real files. No view can divert native code or a child program. They really run, and
repairs.py puts back what they destroy.
"""

from __future__ import annotations

import _io
import functools
import os
import posix
import sys
from collections.abc import Callable
from types import FrameType, ModuleType
from typing import Any

from reitos.autosave.continuing.first_start.first_view import FirstView
from reitos.autosave.files.imports import calls
from reitos.autosave.files.imports.calls import Calls
from reitos.autosave.files.imports.descriptors import Descriptors
from reitos.autosave.files.imports.programs import Programs
from reitos.autosave.files.views.file_calls import Function
from reitos.patches import import_hooks

# The set-up must find these files empty, or it would fail to create its tables again.
DATABASES = "sqlite3", "h5py._hl.files"
READERS = posix.stat, posix.lstat, posix.access, posix.listdir, posix.scandir


class FirstCalls(Calls):
    """For all threads of a process, and for those that it forks. is_active() is asked before each call."""

    def __init__(self, view: FirstView, descriptors: Descriptors, is_active: Callable[[], bool]) -> None:
        self._first_view, self._is_active = view, is_active
        self._is_on = False
        super().__init__(view, descriptors, Programs(view))
        self._add(self._wrap(os.chdir, self._translating(view.to_enter)))

    def is_plain_read(self, plain: Function, args: tuple[Any, ...], named: dict[str, Any]) -> bool:
        """Recognizes a read far from the outputs by its folder, since a data set may have millions of files."""
        if self._thread.is_plain:
            return True
        if plain is posix.lstat and len(args) == 1 and not named and type(args[0]) is str:
            return self._is_far(args[0]) or self._is_lasting(args[0])
        if plain is _io.open:
            if (args[1] if len(args) > 1 else named.get("mode", "r")) not in ("r", "rb", "rt"):
                return False
        elif plain not in READERS or "dir_fd" in named:
            return False
        name = os.fspath(args[0]) if args and isinstance(args[0], os.PathLike) else args and args[0]
        return type(name) is str and self._is_far(name)

    def _is_lasting(self, name: str) -> bool:
        """Recognizes the folders above the outputs. realpath() passes them for each module of a library."""
        if name.startswith("/") and name not in self._first_view.is_lasting:
            with self.plainly():
                self._first_view.classify_lasting(name)
        return self._first_view.is_lasting.get(name, False)

    def _is_far(self, name: str) -> bool:
        if name.endswith(".."):
            return False
        folder = name.rpartition("/")[0]
        if not name.startswith("/"):
            folder = f"{posix.getcwd()}/{folder}"
        if folder not in self._first_view.is_far:
            with self.plainly():
                self._first_view.classify(folder)
        return self._first_view.is_far.get(folder, False)

    def applies_to(self, caller: FrameType | None) -> bool:
        if not self._is_on or self._thread.is_plain or calls.is_engine(caller):
            return False
        with self.plainly():
            if self._is_active():
                return True
            self.stop()
        return False

    def _connect(self, path: str, call: Function, *rest: Any, **named: Any) -> Any:
        real = self._view.to_change(path)
        connection = super()._connect(path, call, *rest, **named)
        if real == path and path in self._view.created:  # its folder may yet give way to the saved one
            self._descriptors.note_database(connection, path, rest, named)
        return connection

    def _wrap_transfer(self, plain: Function) -> Function:
        """Also handles a path outside the view, such as a temporary file that replaces an output."""
        within_view = super()._wrap_transfer(plain)

        @functools.wraps(plain)
        def wrapper(src: Any, dst: Any, **named: Any) -> Any:
            with self.plainly():
                source = self._locate(src, False, named.get("src_dir_fd"))
                target = self._locate(dst, False, named.get("dst_dir_fd"))
                moves = plain.__name__ != "link"
                if moves and source and not target and not self._first_view.protects(source):
                    return plain(self._view.to_read(source), dst, **named)
                if moves and target and not source and "src_dir_fd" not in named:
                    return self._first_view.take_in(os.path.abspath(os.fsdecode(src)), target)
            return within_view(src, dst, **named)
        return wrapper

    def _add_library(self, name: str, module: Any) -> None:
        if name.startswith(DATABASES):
            super()._add_library(name, module)

    def _on_import(self, module: ModuleType) -> None:
        if self._is_on:
            self._searched -= {name for name in self._searched if name.startswith(DATABASES)}
            self.turn_on()

    def start(self) -> None:
        self._is_on = True
        self.turn_on()
        calls.apply_everywhere(self)
        for name in DATABASES:
            if name not in sys.modules:
                import_hooks.when_imported(name, self._on_import)

    def stop(self) -> None:
        """Puts the plain functions back, also in the modules that have been imported meanwhile."""
        if not self._is_on:
            return
        self._is_on = False
        calls.apply_everywhere(None)
        for module in list(sys.modules.values()):
            if type(module) is ModuleType:
                self.adopt(module)
        self.turn_off()
