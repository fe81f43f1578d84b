"""Keeps the source of functions that exec() and eval() have made, which no file has.

An audit hook (reitos_state/effects.c) reports each compilation that may define a function, and each execution
of code that does. The execution pairs the code with a recent text of its file name. That text then lives as
long as one of the code objects does. The pairing is a guess: definitions.py compiles a text again before it
relies on it. Beyond the bounds nothing is kept, and a loop in such a function takes no savepoint.

The hook also reports assignments to a function's `__code__`, which process/replaced_code.py saves.

The hook runs in whichever thread compiles. It takes no lock, so the count of bytes is approximate.
"""

from __future__ import annotations

import ast
import codecs
import collections
import types
import weakref
from collections.abc import Iterator
from dataclasses import dataclass

from reitos.analysis.names import codes
from reitos.patches.patching import Patch
from reitos.state.common.user_code import Owner, owner_of_file

COMPILATIONS = Patch("The audit events for compile(), exec() and assignments to __code__",
                     "Keeps the source of functions that exec() and eval() make.")

TEXT_MAX = 1 << 20  # bytes
KEPT_MAX = 32 << 20
ENTRY_BYTES = 400
TREE_BYTES_PER_CODE_BYTE = 100
RECENT = 8  # compilations
DEFINITIONS = ast.Lambda, ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef
# They compile files, cells, or methods that no savepoint can be taken in.
IGNORED_CALLERS = {"_frozen_importlib", "importlib", "zipimport", "codeop", "IPython", "reitos", "ast",
                   "collections", "dataclasses"}


@dataclass(slots=True)
class Origin:
    """Of one code object. `source` contains its definition, and `excerpt` is that alone, once it is known."""

    source: str | ast.AST
    is_from_import: bool
    is_from_library: bool
    excerpt: str | None = None


class Entry(weakref.ref[types.CodeType]):
    __slots__ = "key", "origin", "size"
    key: int
    origin: Origin
    size: int


class RecentTree:
    """A syntax tree that was compiled. It is searched once, however often the program calls exec()."""

    def __init__(self, tree: ast.AST) -> None:
        self.tree = tree
        self._names: set[str] | None = None

    def defines(self, name: str) -> bool:
        if self._names is None:
            self._names = {"lambda" if isinstance(node, ast.Lambda) else node.name
                           for node in ast.walk(self.tree) if isinstance(node, DEFINITIONS)}
        return name in self._names


_entries: dict[int, Entry] = {}  # by id(), because code objects compare by value
_recent: collections.deque[tuple[str | None, str | RecentTree]] = collections.deque(maxlen=RECENT)
_kept = 0
# Functions whose code was assigned -> the code that imports give them, if other packages have replaced that.
reassigned: weakref.WeakKeyDictionary[types.FunctionType, types.CodeType | None] = weakref.WeakKeyDictionary()


def begin() -> None:
    from reitos import _state  # reflection.py, which imports this file, is also used without the extension

    COMPILATIONS.install(_state.watch_compilations, _on_event)


def origin_of(code: types.CodeType) -> Origin | None:
    entry = _entries.get(id(code))
    if entry is None:
        return None
    return entry.origin


def is_made_after_import(function: types.FunctionType) -> bool:
    """Not if only its code is new, as for those that NetworkX compiles on their first call."""
    origin = origin_of(function.__code__)
    return origin is not None and not origin.is_from_import and function not in reassigned


def recent_sources(code: types.CodeType) -> Iterator[str | ast.AST]:
    """Those that `code` may have been compiled from, the newest first. A tree has no file name."""
    name = code.co_name.strip("<>")
    for file, source in reversed(list(_recent)):
        if isinstance(source, str):
            if file == code.co_filename and name in source:
                yield source
        elif source.defines(name):
            yield source.tree


def keep(functions: list[types.CodeType], source: str | ast.AST, is_from_import: bool,
         is_from_library: bool) -> None:
    global _kept
    if isinstance(source, str):
        size = len(source)
    else:
        size = TREE_BYTES_PER_CODE_BYTE * sum(len(code.co_code) for code in functions)
    if _kept + size + ENTRY_BYTES * len(functions) > KEPT_MAX:
        return
    for code in functions:
        entry = Entry(code, _forget)
        entry.key, entry.size = id(code), ENTRY_BYTES + size // len(functions)
        entry.origin = Origin(source, is_from_import, is_from_library)
        if _entries.setdefault(entry.key, entry) is entry:
            _kept += entry.size


def _forget(entry: Entry) -> None:
    global _kept
    if _entries is not None and _entries.pop(entry.key, None) is not None:  # None while Python exits
        _kept -= entry.size


def is_importing(frame: types.FrameType | None) -> bool:
    while frame is not None and not frame.f_code.co_filename.startswith("<frozen importlib"):
        frame = frame.f_back
    return frame is not None


def _on_event(caller: types.FrameType, subject: object, file: object = None) -> None:
    """`subject` is the text or tree that is compiled, the code that is about to run, or a function."""
    module = caller.f_globals.get("__name__")
    if type(module) is str and module.partition(".")[0] in IGNORED_CALLERS:
        return
    with COMPILATIONS.recording():
        if type(subject) is types.CodeType:
            _on_execution(subject, caller)
        elif type(subject) is types.FunctionType:
            _on_assignment(subject, caller)
        elif isinstance(subject, ast.AST):
            _recent.append((None, RecentTree(subject)))
        elif type(subject) is bytes and len(subject) <= TEXT_MAX:
            # The codec "utf-8-sig" would be imported here, in the middle of the program's own import.
            _recent.append((str(file), subject.removeprefix(codecs.BOM_UTF8).decode(errors="replace")))


def _on_execution(code: types.CodeType, caller: types.FrameType) -> None:
    functions = [inner for inner in codes(code) if inner is not code]
    named = next((inner for inner in functions if inner.co_name[0] != "<" or inner.co_name == "<lambda>"), None)
    if named is None or id(named) in _entries:
        return
    if source := next(recent_sources(named), None):
        is_from_library = owner_of_file(caller.f_code.co_filename) is Owner.LIBRARY
        keep(functions, source, is_importing(caller), is_from_library)


def _on_assignment(function: types.FunctionType, caller: types.FrameType) -> None:
    if is_made_after_import(function) or reassigned.get(function) is not None:
        return
    package = str(caller.f_globals.get("__name__")).partition(".")[0]
    modules = function.__module__, function.__globals__.get("__name__")
    owners = {str(name).partition(".")[0] for name in modules}
    if package in owners or is_importing(caller):  # a new process does the same
        reassigned[function] = None
    else:
        reassigned[function] = function.__code__
