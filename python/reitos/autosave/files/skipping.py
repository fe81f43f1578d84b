"""Decides whether a cell may skip work because of the files that it finds.

A partial undo leaves later files in place. A cell that skips what they show as done would never write the rows
again that the undo cuts from its logs. Checks such as os.path.exists() raise no audit event, so this reads the
source of the cell, and of the user's functions, classes and modules that its variables lead to. A false
match only costs repeated rows. It does not read installed libraries.
"""

from __future__ import annotations

import gc
import inspect
import re
import sys
import types
from collections.abc import Iterator, Mapping
from typing import Any, cast

from reitos.state.common import reach
from reitos.state.common.user_code import is_users_file

INSPECTS_FILES = re.compile(
    r"\b(l?exists|is_?(file|dir|link|symlink)|l?stat|get(size|[mc]time)|access|samefile)\b"
    r"|\b(listdir|scandir|[ri]?glob|iterdir|walk)\b"
    r"|\b(read(lines?|link|_\w+)?|\w*load(txt|_\w+)?|fromfile|memmap|connect|execute|seek|tell)\("
    r"""|\bopen\((?!.*['"][wa][bt]?['"])"""
    r"|\b(except|suppress)\b(?! KeyboardInterrupt:)"  # a failed call may mean that the work is done
    r"|\b(returncode|check_output|get(status)?output|[Pp]open)\b|\bstd(out|err)\b"  # a program may skip
    r"|(\b(if|while|return|and|or|not)\b|=).*\b(system|call|run)\(|= *!|%run\b|\b(exec|runpy)\b")
SOURCES_MAX = 1000
DEPTH, PARTS_MAX, VALUES_MAX = 3, 200, 60_000  # of the search in variables: references, per value, in all
GENERATED = "<string>"  # the file of a dataclass's methods, which have no source


def _parts(value: object) -> list[Any]:
    """It runs no code of the value, which may be a lazy proxy."""
    if type(value) is types.FunctionType:
        return [vars(value).get("__wrapped__"), value.__closure__, value.__defaults__]
    if issubclass(type(value), types.ModuleType):
        return []
    if issubclass(type(value), type):
        return [member for base in cast(type, value).__mro__ for member in vars(base).values()]
    return [type(value), *filter(gc.is_tracked, gc.get_referents(value)[:PARTS_MAX])]


def _definitions(values: list[Any]) -> Iterator[types.FunctionType | types.ModuleType]:
    """The user's functions and modules among the values, their classes, attributes and items."""
    for value in reach.Traversal(_parts, VALUES_MAX).visit(*values, depth=DEPTH):
        file = None
        if type(value) is types.FunctionType:
            file = value.__code__.co_filename
        elif type(value) is types.ModuleType:
            file = vars(value).get("__file__")
        if isinstance(file, str) and file != GENERATED and is_users_file(file):
            yield value


def may_skip_work(source: str, namespace: Mapping[str, Any]) -> bool:
    pending = [(source, namespace)]
    seen: set[types.FunctionType | types.ModuleType] = set()
    while pending:
        text, scope = pending.pop()
        if INSPECTS_FILES.search(text) or len(seen) > SOURCES_MAX:
            return True
        values = [scope.get(word, sys.modules.get(word)) for word in set(re.findall(r"\w+", text))]
        for definition in set(_definitions(values)) - seen:
            seen.add(definition)
            scope = definition.__globals__ if isinstance(definition, types.FunctionType) else vars(definition)
            try:
                pending.append((inspect.getsource(definition), scope))
            except (OSError, TypeError, SyntaxError):
                return True
    return False
