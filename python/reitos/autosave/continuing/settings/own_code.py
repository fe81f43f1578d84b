"""Finds which names the user's own code uses. The names are only ever compared with one another."""

from __future__ import annotations

import ast
import contextlib
import dis
import functools
import types
from collections.abc import Iterable, Iterator
from typing import Any

from reitos.analysis.names import codes
from reitos.autosave.continuing.comparing import fields
from reitos.autosave.continuing.settings.edit import Edit
from reitos.state.common.reflection import MRO, is_a, lookup
from reitos.state.common.user_code import is_own
from reitos.state.frames import NotResumable, definitions


def function_of(value: Any) -> types.FunctionType | None:
    """Returns the user's function that runs when a value is called or read, looking through decorators."""
    if is_a(value, type):
        return function_of(lookup(value, "__init__"))
    if is_a(value, property):
        return function_of(value.fget)
    if is_a(value, (functools.cached_property, functools.partial)):
        return function_of(value.func)
    if "__wrapped__" in fields.attributes(value):
        return function_of(value.__wrapped__)
    if is_a(value, (staticmethod, classmethod)):
        return function_of(value.__func__)
    if type(value) is types.FunctionType and is_own(value):
        return value
    return None


def methods_of(kind: type) -> list[types.FunctionType]:
    """Returns the functions that the user has written for a class and its bases."""
    members = [member for base in MRO(kind) if is_own(base) for member in vars(base).values()]
    return list(filter(None, map(function_of, members)))


@functools.lru_cache(256)
def attributes_assigned_by(kind: Any) -> set[str]:
    return {each.argval for method in methods_of(kind) for each in dis.get_instructions(method)
            if each.opname == "STORE_ATTR"}


def names_in(function: types.FunctionType) -> set[str]:
    """Returns the globals, attributes, closure variables and strings that a function mentions."""
    return {name for code in codes(function.__code__)
            for name in (*code.co_names, *code.co_freevars, *code.co_consts) if type(name) is str}


def mentioned_by(values: Iterable[object], methods: Iterable[types.FunctionType] = ()) -> set[str]:
    """Returns the names in the user's functions, and in the global functions and `methods` that those name."""
    found: set[str] = set()
    todo = list(values)
    while todo:
        if function := function_of(todo.pop()):
            names = names_in(function) - found
            todo += map(function.__globals__.get, names)
            todo += [method for method in methods if method.__name__ in names]
            found |= names
    return found


def loop_functions(edit: Edit) -> list[types.FunctionType]:
    """Returns the user's functions that the loop may call, which are all but the constructors."""
    return [function for function in edit.instances("builtins.function")
            if is_own(function) and function.__name__ != "__init__"]


def function_trees(edit: Edit) -> Iterator[tuple[types.FunctionType, ast.AST]]:
    """Yields each named function that the loop may call, with its syntax tree."""
    for function in loop_functions(edit):
        if function.__name__ != "<lambda>":
            with contextlib.suppress(NotResumable):  # generated code has no source
                yield function, definitions.find(function.__code__).node


def loop_nodes(edit: Edit) -> list[ast.AST]:
    """Returns all syntax nodes of the outermost running loop."""
    frame = edit.saved.loop_frame()
    if frame is None:
        return []
    return [node for loop in frame.loops()[:1] for node in ast.walk(loop)]


def field_named_by(node: ast.AST) -> object:
    """Returns "rate" for each of `rate`, `self.rate` and `group["rate"]`, and None for other expressions."""
    if isinstance(node, ast.Name):
        return node.id
    if isinstance(node, ast.Attribute):
        return node.attr
    if isinstance(node, ast.Subscript) and isinstance(node.slice, ast.Constant):
        return node.slice.value
    return None
