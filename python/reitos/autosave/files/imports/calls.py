"""Puts the wrappers of views/file_calls.py in place while one thread runs a repeated import, and no longer.

The process is the user's own, so nothing may stay behind. A module can keep a function that it finds during its
import, as in `from os import remove`. It therefore finds a Switch, which calls the plain function at any other
time and in any other thread or process. A library is imported with the plain functions in place.
"""

from __future__ import annotations

import contextlib
import dis
import functools
import logging
import os
import sys
import threading
from types import FrameType, ModuleType
from typing import Any, NamedTuple

from reitos.autosave.files.imports.descriptors import Descriptors
from reitos.autosave.files.imports.programs import Programs
from reitos.autosave.files.imports.view import View
from reitos.autosave.files.views import file_calls
from reitos.autosave.files.views.file_calls import FileCalls, Function
from reitos.patches.patching import Patch
from reitos.state.common.user_code import Owner, frame_module, owner_of_file
from reitos.state.process import repeated_imports

# The wrappers in these modules make calls for the program.
FOR_PROGRAM = (__name__, file_calls.__name__, "reitos.autosave.continuing.first_start.first_calls",
               "reitos.patches.", "reitos.state.adapters.")
PROBES = "stat", "access"  # with which a module asks whether a file exists
ONLY_READING = {*file_calls.READERS, "listdir", "scandir", "getcwd", "getcwdb"}
# reitos.load() does not observe native code, and nothing observes the rename of safetensors.
CHECKPOINTS = ("torch", "save", 1, "f"), ("safetensors.torch", "save_file", 1, "filename")

SWITCHES = Patch("open, shutil.rmtree, the file functions of os, os.system, subprocess.Popen, sqlite3.connect",
                 "Only while a restore imports one of your modules, or a rebuild runs the set-up: keeps them "
                 "from changing files again.")


class Place(NamedTuple):
    holder: Any  # a module or a class
    attribute: str
    plain: object
    replacement: object


class _Active(threading.local):
    calls: Calls | None = None


_active = _Active()


def apply_everywhere(calls: Calls | None) -> None:
    """Makes these the calls of this thread, and of every other that has none of its own."""
    _Active.calls = calls
    vars(_active).pop("calls", None)


def is_engine(frame: FrameType | None) -> bool:
    """Returns whether the nearest caller outside the standard library is REITOS."""
    while frame is not None:
        module = frame_module(frame)
        if module.startswith("reitos."):
            if not module.startswith(FOR_PROGRAM):
                return True
        elif owner_of_file(frame.f_code.co_filename) is not Owner.PYTHON:
            return False
        frame = frame.f_back
    return False


def _note_descriptor(fd: int, caller: FrameType) -> None:
    """Records the module's variable to which the caller assigns the result of os.open(), if there is one."""
    is_top_level = caller.f_code.co_name == "<module>"
    following = next(each for each in dis.get_instructions(caller.f_code) if each.offset > caller.f_lasti)
    if following.opname == "STORE_GLOBAL" or is_top_level and following.opname == "STORE_NAME":
        repeated_imports.keep_descriptor(caller.f_globals, following.argval, fd)


class Switch:
    """Stands for a function. Unlike a Python function, and like a built-in one, it does not become a method."""

    def __init__(self, plain: Function) -> None:
        self.__wrapped__ = plain

    def __getattr__(self, name: str) -> Any:
        if name not in ("__name__", "__qualname__"):
            raise AttributeError(name)
        return getattr(self.__wrapped__, name)

    def __call__(self, /, *args: Any, **named: Any) -> Any:
        calls = _active.calls
        if calls is None or calls.is_plain_read(self.__wrapped__, args, named):
            return self.__wrapped__(*args, **named)
        if not calls.applies_to(sys._getframe(1)):
            return self.__wrapped__(*args, **named)
        result = calls.call(self.__wrapped__, args, named)
        if type(result) is int and self.__name__ == "open":
            _note_descriptor(result, sys._getframe(1))
        return result

    def __eq__(self, other: object) -> bool:  # for `os.stat in os.supports_dir_fd`
        return other is self or other is self.__wrapped__

    def __hash__(self) -> int:
        return hash(self.__wrapped__)


def repair_handlers() -> None:
    """Keeps the handlers that were made meanwhile from truncating their logs when they open them later."""
    for reference in list(vars(logging)["_handlerList"]):
        handler = reference()
        if isinstance(handler, logging.FileHandler) and type(vars(handler).get("_builtin_open")) is Switch:
            vars(handler)["_builtin_open"] = vars(handler)["_builtin_open"].__wrapped__
            handler.mode = handler.mode.replace("w", "a").replace("x", "a")


def _flags_of(mode: str) -> int:
    """Returns the flags of os.open() for a mode of open()."""
    access = os.O_RDWR if "+" in mode else os.O_WRONLY
    for letter, flags in ("w", os.O_TRUNC), ("a", os.O_APPEND), ("x", os.O_EXCL):
        if letter in mode:
            return access | os.O_CREAT | flags
    return os.O_RDWR if "+" in mode else os.O_RDONLY


def _is_relative(path: object) -> bool:
    return isinstance(path, (str, os.PathLike)) and not os.path.isabs(path)


class Calls(FileCalls):
    """For one thread. Switches are in place between turn_on() and turn_off()."""

    def __init__(self, view: View, descriptors: Descriptors, programs: Programs) -> None:
        super().__init__(view)
        self.pid = os.getpid()
        self._view, self._descriptors, self._programs = view, descriptors, programs
        self._wrapper_of: dict[int, Function] = {}  # by the id() of the plain function
        self._places: list[Place] = []
        self._searched: set[str] = {"posix", "_io", "_sqlite3"}  # the import system uses the first two
        for wrapper in self._wrappers():
            self._add(wrapper)
        self._add(self._wrap(os.truncate, self._translating(view.to_truncate)))
        self._add(self._wrap(os.mkdir, self._make_folder))
        self._add(programs.wrap_system(os.system))
        for name, class_name in file_calls.HOLDERS:
            if holder := getattr(sys.modules.get(name), class_name, None):
                self._search(holder)
        popen = sys.modules["subprocess"].Popen
        self._places.append(Place(popen, "__init__", popen.__init__, self._wrap_popen(popen.__init__)))

    def is_plain_read(self, plain: Function, args: tuple[Any, ...], named: dict[str, Any]) -> bool:
        """Returns True if a quick check shows that the call needs no translation."""
        return self._thread.is_plain

    def applies_to(self, caller: FrameType | None) -> bool:
        """Returns whether a call from this frame is the program's, and so goes through the view."""
        return self.pid == os.getpid() and not is_engine(caller)

    def _add(self, wrapper: Any) -> None:
        self._wrapper_of[id(wrapper.__wrapped__)] = wrapper

    # ---- wrappers that differ from those of a scratch process ----

    def _wrap_open(self, plain: Function) -> Function:
        """Passes the real path on. With an opener, the audit event would name the user's file as truncated."""
        @functools.wraps(plain)
        def wrapper(file: Any, mode: str = "r", *rest: Any, **named: Any) -> Any:
            with self.plainly():
                path = None if named.get("opener") else self._locate(file)
                real = path and self._view.to_open(path, _flags_of(mode))
            opened = plain(file if real == path else real, mode, *rest, **named)
            if real != path:
                binary: Any = getattr(opened, "buffer", opened)
                getattr(binary, "raw", binary).name = os.fspath(file)
            self._descriptors.note_file(opened)
            return opened
        return wrapper

    def _wrap_popen(self, plain: Function) -> Function:
        @functools.wraps(plain)
        def start(*args: Any, **named: Any) -> None:
            if _active.calls is not self or self._thread.is_plain or not self.applies_to(sys._getframe(1)):
                plain(*args, **named)
                return
            with self.plainly():
                self._programs.start(plain, args, named)
        return start

    def _make_folder(self, path: str, call: Function, *rest: object, **named: object) -> None:
        """Makes the real call for a missing folder, which keeps its mode."""
        if not os.path.lexists(self._view.to_read(path)) and self._view.to_create(path) == path:
            call(path)
            self._view.made.add(path)
        else:
            self._view.make_folder(path)

    def _connect(self, path: str, call: Function, *rest: Any, **named: Any) -> Any:
        real = self._view.to_change(path)
        if real == path:
            return call(path)
        if os.path.exists(real) and os.path.isfile(path + "-wal"):  # it has the latest transactions
            self._view.to_change(path + "-wal")
        connection = call(real)
        self._descriptors.note_database(connection, path, rest, named)
        return connection

    def _open_hdf5(self, path: str, call: Function, mode: str = "r", *rest: object, **named: object) -> Any:
        """Diverts only a new file, because no other file can take the place of one that HDF5 has open."""
        real = self._view.to_create(path) if mode in ("w", "w-", "x") else self._view.to_read(path)
        self._descriptors.native.add(real)
        return call(os.fsencode(real))

    def _add_library(self, name: str, module: Any) -> None:
        create = self._translating(self._view.to_create)
        wanted = [(function, create, *path) for library, function, *path in CHECKPOINTS if library == name]
        if name in ("sqlite3", "sqlite3.dbapi2"):
            wanted.append(("connect", self._connect, 0, "database"))
        if name == "h5py._hl.files":
            wanted.append(("make_fid", self._open_hdf5, 0, "name"))
        for function, *how in wanted:
            if plain := vars(module).get(function):
                self._add(self._wrap(plain, *how))  # type: ignore[arg-type]

    def call(self, plain: Function, args: tuple[Any, ...], named: dict[str, Any]) -> Any:
        """Calls the wrapper of a function. Errors name the path that the caller has given."""
        if self._thread.is_plain or id(plain) not in self._wrapper_of:
            return plain(*args, **named)
        name = plain.__name__
        is_direct = self._view.is_unchanged and name in ONLY_READING
        try:
            if name == "system":
                with self.plainly():
                    return self._wrapper_of[id(plain)](*args, **named)
            result = (plain if is_direct else self._wrapper_of[id(plain)])(*args, **named)
        except OSError as error:
            if args and isinstance(error.filename, str):
                error.filename = self._view.shown(error.filename)
                if _is_relative(args[0]):
                    error.filename = os.fspath(args[0])
            if isinstance(error, FileNotFoundError) and name in (*PROBES, "open"):
                self._note_miss(args)
            raise
        if name == "access" and not result:
            self._note_miss(args)
        return result

    def _note_miss(self, args: tuple[Any, ...]) -> None:
        with self.plainly():
            if args and isinstance(args[0], (str, os.PathLike)):
                self._view.missed.add(os.path.realpath(args[0]))

    # ---- putting them in place ----

    def _search(self, holder: Any) -> None:
        for attribute, value in list(vars(holder).items()):
            plain = value.__func__ if type(value) is staticmethod else value
            if id(plain) in self._wrapper_of:
                self._places.append(Place(holder, attribute, value, Switch(plain)))

    def _search_new_modules(self) -> None:
        new = {name: module for name, module in list(sys.modules.items())
               if name not in self._searched and issubclass(type(module), ModuleType)}
        self._searched.update(new)
        # Any other class of module may be lazy, and would load when it is inspected.
        new = {name: module for name, module in new.items() if type(module) is ModuleType}
        for name, module in new.items():
            self._add_library(name, module)
        for name, module in new.items():
            if name.partition(".")[0] != "reitos":
                self._search(module)

    def adopt(self, module: ModuleType) -> None:
        """Follows the switches that a module has copied during its import."""
        self._places += [Place(module, attribute, value.__wrapped__, value)
                         for attribute, value in list(vars(module).items()) if type(value) is Switch]

    def turn_on(self) -> None:
        self._search_new_modules()
        for holder, attribute, plain, replacement in self._places:
            if vars(holder).get(attribute) is plain:
                SWITCHES.replace(holder, attribute, replacement)
        _active.calls = self

    def turn_off(self) -> None:
        """Leaves alone what the import has replaced itself."""
        _active.calls = None
        for holder, attribute, plain, replacement in self._places:
            if vars(holder).get(attribute) is replacement:
                setattr(holder, attribute, plain)
        with contextlib.suppress(FileNotFoundError):  # the folder was deleted
            if (folder := self._view.shown(os.getcwd())) != os.getcwd():
                os.makedirs(folder, exist_ok=True)
                os.chdir(folder)
