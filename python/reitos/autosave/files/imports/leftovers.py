"""Decides which of the files and folders that a repeated import has newly made are kept.

No savepoint says why one was missing, so the decision rests on what the import and the restore have shown. The
first of these rules that applies decides:

1. What is open, or has the working directory, stays.
2. A name that is new at each import, such as a time stamp, goes, unless a variable still has it.
3. A folder stays, since this machine may lack it. So does what is in it, and all that an edited module makes.
4. A file stays if the module has looked for it or read it, as with a cache, or if it is temporary.
5. A file stays if the run was saved in another copy of its folder.
6. Any other file goes, because the run has deleted or renamed the one from the first import.
"""

from __future__ import annotations

import contextlib
import gc
import logging
import os
import pathlib
import re
import shutil
import time
from types import FunctionType, ModuleType
from typing import Any

from reitos.autosave.files import events
from reitos.autosave.files.checks.outputs import is_result
from reitos.autosave.files.imports.view import View
from reitos.autosave.files.nodes import delete
from reitos.state.common import held_files, reach, user_code
from reitos.state.common.reflection import class_name, is_a
from reitos.state.process import modules, repeated_imports
from reitos.state.process.moved_folder import is_below

OBJECTS_MAX = 250_000  # that are searched for names
PARTS_MAX = 50_000  # of one object
DEPTH_MAX = 4  # references from a variable
PATH_MAX = 4096
STAMPS = "%Y%m%d", "%y%m%d", "%d%m%Y", "%m%d%Y", "%m%d%H", "%H%M%S"
STAMPED_S = 600  # of an import, at most


def _parts_of(value: Any, own: set[str]) -> list[Any]:
    """Returns what an object refers to, without running its code or entering a library."""
    if is_a(value, (ModuleType, pathlib.PurePath)):
        return []
    if type(value) is FunctionType:
        return [value.__defaults__, value.__kwdefaults__, value.__closure__] if value.__module__ in own else []
    if is_a(value, type):
        return list(vars(value).values()) if class_name(value)[0] in own else []
    return gc.get_referents(value)[:PARTS_MAX]


def names_in(imported: list[ModuleType]) -> set[str]:
    """Returns the components of the strings and paths in these modules, the environment and logs' handlers."""
    own = {vars(module).get("__name__", "") for module in imported}
    roots = [value for module in imported for name, value in vars(module).items() if not name.startswith("__")]
    roots += os.environ.values()
    roots += [handler.baseFilename for _, logger in modules.loggers() for handler in logger.handlers
              if isinstance(handler, logging.FileHandler)]
    names: set[str] = set()
    traversal = reach.Traversal(lambda value: _parts_of(value, own), OBJECTS_MAX)
    for value in traversal.visit(*roots, depth=DEPTH_MAX):
        if is_a(value, pathlib.PurePath) or type(value) is str and len(value) < PATH_MAX:
            names.update(str(value).split(os.sep))
    return names


def _has_time_stamp(name: str, since: float) -> bool:
    digits = re.sub(r"\D", "", name)
    seconds = range(int(since), int(min(time.time(), since + STAMPED_S)) + 1) if len(digits) >= 6 else ()
    for second in seconds:
        moments = time.localtime(second), time.gmtime(second)
        stamps = [time.strftime(form, moment) for form in STAMPS for moment in moments]
        if any(stamp in digits for stamp in (str(second), *stamps)):
            return True
    return False


class Leftovers:
    """Create it before the imports, and call settle() once the modules have their saved variables."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._since = time.time()
        self._imported: list[ModuleType] = []
        self._first_names: set[str] = set()  # as the imports have left them
        self._names: set[str] = set()  # as the restore has
        self._in_use: list[str] = []
        self._is_edited = False
        self._is_restored = True  # the modules get their saved variables

    def note_imported(self, imported: list[ModuleType]) -> None:
        self._imported += imported
        if self._view.created or not self._view.is_unchanged:
            self._first_names |= names_in(imported)

    def _is_superseded(self, name: str) -> bool:
        """Returns whether this import has made up the name, and the restored run has its own."""
        if name in self._names:
            return False
        for lost in self._first_names - self._names:
            is_number = len(lost) >= 4 and any(map(str.isdigit, lost))
            if lost == name or is_number and lost in name:
                return True
        return self._is_restored and _has_time_stamp(name, self._since)

    def _is_kept(self, path: str, is_folder: bool, has_new_folder: bool) -> bool:
        if any(is_below(used, path) for used in self._in_use):
            return True
        name = os.path.basename(path)
        if self._is_superseded(name):
            return False
        if is_folder or has_new_folder or self._is_edited or _has_time_stamp(name, self._since):
            return True
        if repeated_imports.is_elsewhere(path):
            return True
        return path in self._view.missed or path in self._view.read or not is_result(path)

    def _settle_created(self) -> None:
        created = self._view.created
        for path in sorted(created):  # a folder precedes its entries
            if os.path.lexists(path) and not self._is_kept(path, os.path.isdir(path),
                                                           os.path.dirname(path) in created):
                delete(path)

    def _publish(self, folder: str, is_new: bool) -> None:
        """Copies what is missing from the upper folder, as in a folder that the import has cleared."""
        for entry in list(os.scandir(self._view.upper + folder)):
            path = f"{folder}/{entry.name}"
            is_folder = entry.is_dir(follow_symlinks=False)
            is_missing = not os.path.lexists(path)
            if is_missing and (path in self._view.moved or not self._is_kept(path, is_folder, is_new)):
                continue
            if is_missing and is_folder:
                os.makedirs(path, exist_ok=True)
            elif is_missing and not path.endswith(("-wal", "-shm", "-journal")):  # those of a database's copy
                shutil.copy2(entry.path, path, follow_symlinks=False)
            if is_folder and os.path.isdir(path):
                self._publish(path, is_missing)

    def edited(self) -> list[str]:
        """Returns the imported modules whose files differ from those of the saved run."""
        saved = repeated_imports.saved_sums
        by_name = {vars(module).get("__name__", ""): module for module in self._imported}
        return [name for name, module in by_name.items()
                if name in saved and held_files.imported_text(module) is None
                and modules.sum_of(module) != saved[name]]

    def settle(self) -> None:
        """Raises OSError."""
        for module in self._imported:
            self._is_restored &= user_code.is_beside(vars(module).get("__name__", ""))
        self._is_edited = bool(self.edited())
        self._names = names_in(self._imported)
        self._in_use = [self._view.shown(path) for _, path, _ in events.file_descriptors()]
        with contextlib.suppress(FileNotFoundError):  # it was deleted
            self._in_use.append(os.getcwd())
        self._settle_created()
        self._publish("", False)
