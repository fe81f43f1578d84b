"""Takes new values from the edited set-up to the process that continues.

An object that both set-ups have travels as its number in the outline, and arrives as the savepoint's object.
A new callback therefore holds the trained model, and a new instance has the savepoint's class.
"""

from __future__ import annotations

import importlib
import io
import marshal
import pickle
import types
import weakref
from collections.abc import Callable
from typing import Any

from reitos.autosave.continuing.comparing import kinds
from reitos.state.common import reflection, user_code

GLOBALS = -1  # the number of the program's namespace
GENERATED_MEMBERS = {"__dict__", "__weakref__", "_abc_impl", "__slots__"}


def _globals_of(module: str) -> dict[str, Any]:
    return vars(importlib.import_module(module))


def _new_function(code: bytes, namespace: str | dict[str, Any], closure: Any) -> types.FunctionType:
    if isinstance(namespace, str):
        namespace = _globals_of(namespace)
    return types.FunctionType(marshal.loads(code), namespace, closure=closure)


def _new_class(name: str, bases: tuple[type, ...]) -> type:
    return types.new_class(name, bases)


def _new_cell() -> types.CellType:
    return types.CellType()


def _set_all(target: object, members: dict[str, object]) -> None:
    for name, value in members.items():
        setattr(target, name, value)


def _is_importable(definition: Any) -> bool:
    return reflection.find(definition.__module__, definition.__qualname__) is definition


class _Packer(pickle.Pickler):
    def __init__(self, file: io.BytesIO, shared: dict[int, int]) -> None:
        super().__init__(file, pickle.HIGHEST_PROTOCOL)
        self._shared = shared

    def persistent_id(self, value: Any) -> int | None:
        if reflection.is_a(value, (type, types.FunctionType)) and _is_importable(value):
            return None
        return self._shared.get(id(value))

    def _reduce_function(self, function: types.FunctionType) -> tuple[Any, ...]:
        namespace = function.__globals__
        home = namespace if id(namespace) in self._shared else namespace["__name__"]
        names = "__defaults__", "__kwdefaults__", "__name__", "__qualname__", "__module__"
        members = vars(function) | {name: getattr(function, name) for name in names}
        arguments = marshal.dumps(function.__code__), home, function.__closure__
        return _new_function, arguments, members, None, None, _set_all

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if kind is types.FunctionType and not _is_importable(value):
            return self._reduce_function(value)
        if reflection.is_a(value, type) and user_code.is_own(value) and not _is_importable(value):
            members = {name: member for name, member in vars(value).items()
                       if name not in GENERATED_MEMBERS and type(member) is not types.MemberDescriptorType}
            members["__qualname__"] = value.__qualname__
            return _new_class, (value.__name__, value.__bases__), members, None, None, _set_all
        if kind is types.CellType:
            members = dict(zip(["cell_contents"], reflection.cell_content(value), strict=False))
            return _new_cell, (), members, None, None, _set_all
        if reflection.is_a(value, types.ModuleType):
            return importlib.import_module, (value.__name__,)
        if kind in (staticmethod, classmethod):
            return kind, (value.__func__,)
        if kind is property:
            return property, (value.fget, value.fset, value.fdel)
        if kind is types.MappingProxyType:
            return dict, (dict(value),)
        if kind is weakref.ref and value() is not None:
            return weakref.ref, (value(),)
        if kinds.is_a(value, "datasets.MemoryMappedTable"):  # its file may end with the set-up
            return _globals_of("datasets.table")["InMemoryTable"], (value.table,)
        return NotImplemented


def _dumps(value: object, shared: dict[int, int]) -> bytes:
    file = io.BytesIO()
    _Packer(file, shared).dump(value)
    return file.getvalue()


def pack(values: dict[int, object], shared: dict[int, int]) -> tuple[bytes, dict[int, str]]:
    """Returns the pickled values, and the error for each that is left out. `shared` has numbers by id()."""
    failures = {}
    try:
        return _dumps(values, shared), {}
    except Exception:  # a reducer may raise anything; the following finds whose it was
        for number, value in values.items():
            try:
                _dumps(value, shared)
            except Exception as error:
                failures[number] = f"{type(error).__name__}: {error}"
    return _dumps({number: values[number] for number in values.keys() - failures.keys()}, shared), failures


def unpack(data: bytes, find_shared: Callable[[int], object]) -> dict[int, Any]:
    """Returns the values that pack() was given. Raises whatever their classes raise."""
    class Unpacker(pickle.Unpickler):
        def persistent_load(self, number: int) -> object:
            return find_shared(number)

    values: dict[int, Any] = Unpacker(io.BytesIO(data)).load()
    return values
