"""Runs the user's modules that one restore imports, and tidies up when that restore ends.

The modules share one View. While the code of one of them runs, calls.py leads the thread's file functions
through that view, and programs.py decides on its commands. When it ends, repairs.py puts back what native code
and programs have changed. When the restore has assigned the saved variables, leftovers.py keeps or removes what
is new, and descriptors.py connects what is still open to the real files.

An import's error passes to the restore, which reports the variables that need the module. A file that cannot be
connected gets a notice. A process that is killed meanwhile leaves its scratch folder, and each file in its
place or kept.
"""

from __future__ import annotations

import contextlib
import gc
import os
import shutil
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from reitos.autosave.files import events, file_clock, import_writers, repairs
from reitos.autosave.files.imports import is_users
from reitos.autosave.files.imports.calls import Calls, repair_handlers
from reitos.autosave.files.imports.descriptors import Descriptors
from reitos.autosave.files.imports.leftovers import Leftovers
from reitos.autosave.files.imports.programs import ImportPrograms
from reitos.autosave.files.imports.variables import Variables
from reitos.autosave.files.imports.view import View
from reitos.patches import patching
from reitos.state.common.ignored_paths import TEMPORARY
from reitos.state.objects import open_files
from reitos.state.process import repeated_imports
from reitos.wording.messages import message

TRIES_MAX = 4  # of one import; each further one runs a command that was skipped

LIBRARIES = patching.Patch("importlib._bootstrap._load_unlocked",
                           "Only while a restore imports one of your modules: lets libraries load undisturbed.")


class _Current(threading.local):
    session: Session | None = None


_current = _Current()


def _make_scratch_folder() -> str:
    """Avoids gettempdir(), which would fix the program's temporary folder. Raises OSError."""
    for parent in filter(None, (os.environ.get("TMPDIR"), *TEMPORARY)):
        with contextlib.suppress(OSError):  # the next may be writable
            return os.path.realpath(tempfile.mkdtemp(dir=parent))
    return os.path.realpath(tempfile.mkdtemp(dir=os.curdir))


class Session:
    """For one thread."""

    def __init__(self) -> None:
        self._folder = _make_scratch_folder()
        self._view = View(self._folder)
        self._descriptors = Descriptors(self._view)
        self._leftovers = Leftovers(self._view)
        self._variables = Variables()
        self._programs = ImportPrograms(self._view)
        self._calls = Calls(self._view, self._descriptors, self._programs)
        self._is_on = False
        self._new: list[ModuleType] = []  # since the calls were last turned on for one of the user's modules

    @contextlib.contextmanager
    def _turned(self, is_on: bool) -> Iterator[None]:
        before = self._is_on
        try:
            self._turn(is_on)
            yield
        finally:
            self._turn(before)

    def _turn(self, is_on: bool) -> None:
        self._is_on = is_on
        if is_on:
            self._calls.turn_on()
        else:
            self._calls.turn_off()

    @contextlib.contextmanager
    def _sparing_libraries(self) -> Iterator[None]:
        """Turns the calls off while this thread loads a library."""
        bootstrap = sys.modules["_frozen_importlib"]
        plain = bootstrap._load_unlocked

        def load(spec: ModuleSpec) -> Any:
            if _current.session is not self or not self._is_on:
                return plain(spec)
            with self._calls.plainly():
                is_library = not is_users(spec)
            with self._turned(False) if is_library else contextlib.nullcontext():
                return plain(spec)

        LIBRARIES.replace(bootstrap, "_load_unlocked", load)
        try:
            yield
        finally:
            if bootstrap._load_unlocked is load:  # else another thread is in here too
                vars(bootstrap)["_load_unlocked"] = plain

    @contextlib.contextmanager
    def _repairing(self) -> Iterator[None]:
        """Puts back what the block really changes, before the restore opens those files."""
        folder = os.path.join(self._folder, "journal")
        if os.path.exists(folder):  # a library that one of the user's modules imports has imported another
            yield
            return
        repairs.create(folder, self._folder, file_clock.barrier())
        recording = repairs.Recording(folder)
        try:
            yield
        finally:
            recording.stop()
            self._descriptors.flush()
            self._repair(folder)

    def _repair(self, folder: str) -> None:
        view = self._view
        repair = repairs.Repair(folder)
        try:
            for notice in repair.run((), of_view=view.created):
                patching.notify(notice)
        except OSError as error:  # the module is usable all the same
            patching.notify(message("import-files-unsettled", why=error))
        view.created -= repair.list_older()
        view.moves |= repair.displaced
        view.is_unchanged &= not view.moves
        shutil.rmtree(folder)

    def _try(self, execute: Callable[[ModuleType], None], module: ModuleType) -> None:
        for tries_left in reversed(range(TRIES_MAX)):
            try:
                execute(module)
                return
            except Exception as error:
                with self._calls.plainly():
                    if not tries_left or not self._programs.may_help(error):
                        raise
                sys.modules["importlib"].invalidate_caches()  # the command may install a module

    def run(self, execute: Callable[[ModuleType], None], module: ModuleType) -> None:
        """Executes one of the user's modules in the view."""
        if self._is_on:
            self._new.append(module)
            try:
                self._try(execute, module)
            finally:
                self._calls.adopt(module)
            return
        try:
            with self._repairing(), repeated_imports.in_first_folder(module.__name__):
                with self._variables.watching(), self._sparing_libraries(), self._turned(True):
                    self.run(execute, module)
        finally:
            self._leftovers.note_imported(self._new)
            self._new = []

    def end(self) -> None:
        _current.session = None
        try:
            repair_handlers()
            edited = self._leftovers.edited()
            if not edited:  # else the assignments may be new
                self._variables.put_back()
            elif not self._view.is_unchanged:
                patching.notify(message("import-of-edited-module", modules=", ".join(edited)))
            if self._view.created or not self._view.is_unchanged:
                self._settle()
        finally:
            shutil.rmtree(self._folder, ignore_errors=True)

    def _settle(self) -> None:
        open_paths = [path for _, path, _ in events.file_descriptors()]
        if any(path in self._view.created or self._view.shown(path) != path for path in open_paths):
            gc.collect()  # what the restore has replaced must be closed while it leads to the copies
        try:
            self._leftovers.settle()
        except OSError as error:
            patching.notify(message("import-files-unsettled", why=error))
        restored = import_writers.descriptors_of(open_files.reopening.files if open_files.reopening else ())
        for path, why in self._descriptors.connect(restored).items():
            patching.notify(message("import-file-disconnected", path=path, why=why))
        for displaced in self._view.moves:
            os.unlink(displaced)


def current() -> Session:
    """Returns the session of this thread's restore."""
    if _current.session is None:
        _current.session = Session()
        repeated_imports.call_at_end(_current.session.end)
    return _current.session
