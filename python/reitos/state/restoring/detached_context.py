"""Makes copies of saved objects while the originals may still be in use in another process.

Such a copy must not clean up after its original. Finalizers are therefore left out, and no file is created or
opened for writing. A savepoint's frames are decoded as a whole, and then mostly dropped. So a generator
is advanced into its `try` blocks only once it is known to be wanted, and the other objects never run __del__.
"""

from __future__ import annotations

import ctypes
import functools
import tempfile
import types
from collections.abc import Callable
from typing import Any

from reitos.state.common.reach import Traversal
from reitos.state.common.reflection import DICT, MRO
from reitos.state.objects import open_files, substitutes, temporary_folders
from reitos.state.objects.load import Context, no_hook
from reitos.wording.stored_reasons import stored_reason


class BorrowedFile:
    """In place of the part of a NamedTemporaryFile that deletes it."""

    file: Any

    def close(self) -> None:
        self.file.close()

    cleanup = close


def _reopen_binary(kind: str, name: str, mode: str, content: open_files.Content, *position: Any) -> Any:
    if mode != "rb":
        return substitutes.Lost(content[0], stored_reason("unsaved-open-file"))
    return _reopen_input(open_files.reopen_binary, kind, name, mode, content, *position)


def _reopen_input(reopen: Callable[..., Any], *arguments: Any) -> Any:
    """An input that has changed must not cost the other local variables."""
    try:
        return reopen(*arguments)
    except (OSError, ValueError) as error:
        return substitutes.Lost("an open file", str(error))


def _reopen_csv_reader(lines: Any, *arguments: Any) -> Any:
    if type(lines) is substitutes.Lost:
        return lines
    return open_files.reopen_csv_reader(lines, *arguments)


def _mark_finalized(value: object) -> None:
    """Python finalizes an object only once, and has no other way to set that mark than to do it."""
    owner = next((cls for cls in MRO(type(value)) if "__del__" in DICT(cls)), None)
    if owner is None or type(finalizer := DICT(owner)["__del__"]) is not types.FunctionType:
        return
    type.__setattr__(owner, "__del__", no_hook)
    try:
        ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_CallFinalizer", ctypes.pythonapi))(value)
    finally:
        type.__setattr__(owner, "__del__", finalizer)


REPLACEMENTS: list[tuple[object, object]] = [
    (open_files.reopen_binary, _reopen_binary),
    (open_files.reopen_csv_reader, _reopen_csv_reader),
    (open_files.reopen_chunked_reader, functools.partial(_reopen_input, open_files.reopen_chunked_reader)),
    (open_files.reopen_memory_map, lambda content, *_: substitutes.Lost(content[0], "memory map")),
    (substitutes.restore_lost, substitutes.Lost),  # it is reported only if it is part of what is wanted
    (temporary_folders.restore, lambda cls, *_: object.__new__(cls)),
    (vars(tempfile)["_TemporaryFileCloser"], BorrowedFile),
]


class DetachedContext(Context):
    def __init__(self, namespace: dict[str, Any]) -> None:
        super().__init__(namespace)
        self.modules: set[str] = set()  # that the objects refer to
        self.has_code = False  # without it, no object needs a global or adopt()
        self.unbound: list[str] = []  # globals that a __hash__ or __eq__ has missed
        self._generators: dict[int, tuple[Any, Any]] = {}  # by id(), with their states
        self._imported: dict[int, object] = {}  # by id(); they belong to their modules

    def adopt(self, value: object) -> None:
        """Call it for each object that is wanted."""
        if id(value) in self._generators:
            super().fill_suspended(*self._generators.pop(id(value)))

    def disarm(self, frames: object, wanted: dict[int, object]) -> None:
        """Call it before the frames are dropped, with the objects that are wanted, by id()."""
        rest = Traversal()
        rest.seen = {**wanted, **self._imported}
        for value in rest.visit([frames, list(self._generators.values())]):
            _mark_finalized(value)

    def find(self, module: str, name: str) -> Any:
        self.modules.add(module)
        found = super().find(module, name)
        self._imported[id(found)] = found
        return next((new for old, new in REPLACEMENTS if found is old), found)

    def module(self, name: str) -> Any:
        self.modules.add(name)
        return super().module(name)

    def reason(self, error: BaseException) -> str:
        if isinstance(error, KeyboardInterrupt):
            raise error
        if isinstance(error, NameError) and error.name:
            self.unbound.append(error.name)
        return str(super().reason(error))

    def make_function(self, code: Any, name: str | None, where: Any, closure: Any) -> Any:
        self.has_code = True
        if isinstance(where, str):
            self.modules.add(where)
        return super().make_function(code, name, where, closure)

    def fill_suspended(self, g: Any, state: Any) -> None:
        self._generators[id(g)] = g, state

    def fill_finalizer(self, v: Any, state: Any) -> None:
        """It stays dead."""
