"""Finds the default arguments that a module computed when it was imported, as in `def save(folder=RUN)`.

A restore imports the module again and assigns its saved variables. A default that held a time stamp or a random
name would then differ from the variable, so such defaults are saved too. Each is an entry of its own, named
FUNCTION.__defaults__.PARAMETER, because its neighbours may be sentinels that must keep their identity.

Only text, paths and numbers count, and only if the module's source does not spell them out.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import PurePath
from types import FunctionType, ModuleType
from typing import Any

from reitos.state.common.reflection import ABSENT, DICT, is_a

STEP = ".__defaults__."  # between the function's path and the parameter
WRAPPERS_MAX = 8


def _unbound(value: Any) -> Any:
    if is_a(value, (staticmethod, classmethod)):
        return value.__func__
    return value


def _positional(function: FunctionType) -> dict[str, Any]:
    code = function.__code__
    values = function.__defaults__ or ()
    names = code.co_varnames[:code.co_argcount]
    return dict(zip(reversed(names), reversed(values), strict=False))


def _by_parameter(function: FunctionType) -> dict[str, Any]:
    return {**_positional(function), **(function.__kwdefaults__ or {})}


def _follow(module: ModuleType, path: str) -> Any:
    """Returns what a dotted path leads to, or None. It runs no descriptor."""
    value: Any = module
    for part in path.split("."):
        value = _unbound(getattr(value, "__dict__", {}).get(part))
    return value


def read(module: ModuleType, path: str) -> Any:
    """Returns the default at a path in the module, or ABSENT."""
    function_path, _, parameter = path.rpartition(STEP)
    function = _follow(module, function_path)
    if type(function) is not FunctionType:
        return ABSENT
    return _by_parameter(function).get(parameter, ABSENT)


def write(module: ModuleType, path: str, value: Any) -> None:
    """Replaces the default at a path in the module. If an edit has removed it, nothing changes."""
    present = read(module, path)
    if present is ABSENT:
        return
    function_path, _, parameter = path.rpartition(STEP)
    function = _follow(module, function_path)
    positional = _positional(function)
    if parameter in positional:
        positional[parameter] = value
        function.__defaults__ = tuple(reversed(positional.values()))
    else:
        function.__kwdefaults__[parameter] = value
    fields = _follow(module, function_path.removesuffix(".__init__") + ".__dataclass_fields__") or {}
    if parameter in fields and fields[parameter].default is present:  # a dataclass keeps it twice
        fields[parameter].default = value


def _is_computed(value: Any, source: bytes, variables: dict[str, Any]) -> bool:
    if type(value) in (int, float):  # a literal has many spellings, so a variable must have the number too
        is_shared = any(type(other) is type(value) and other == value for other in list(variables.values()))
        return is_shared and abs(value) < 1e100 and repr(value).encode() not in source
    if type(value) is not str and not is_a(value, PurePath):
        return False
    text = str(value)
    if not text.isprintable() or text in os.environ.values():  # an escape sequence; possibly a secret
        return False
    return text.encode() not in source


def _functions_of(owner: Any) -> Iterator[tuple[str, FunctionType]]:
    """Yields the path of a function, or of each method of a class, and of the functions that they wrap."""
    members = {"": owner}
    if is_a(owner, type):
        members = {f".{name}": _unbound(member) for name, member in list(DICT(owner).items())}
    for path, function in members.items():
        for depth in range(WRAPPERS_MAX):
            if type(function) is not FunctionType:
                break
            yield path + ".__wrapped__" * depth, function
            function = vars(function).get("__wrapped__")


def find(owner: Any, source: bytes, variables: dict[str, Any]) -> list[str]:
    """Returns the paths of the computed defaults of a function or class. The rest describes its module."""
    return [f"{owner.__qualname__}{path}{STEP}{parameter}" for path, function in _functions_of(owner)
            for parameter, value in _by_parameter(function).items() if _is_computed(value, source, variables)]
