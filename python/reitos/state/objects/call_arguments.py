"""The arguments of a recorded call (call_journal.py).

freeze() runs after the call, and copies what is small. For a file, an array or a file object it notes what the
call saw. checked() runs in a save, and raises if a restore would see something else.
Stored states name same_input() and rewound(); older ones name unchanged_file().
"""

from __future__ import annotations

import os
import pickle
import stat
import sys
import zlib
from collections.abc import Callable
from typing import Any, NamedTuple

from reitos import adapters
from reitos.adapters import Unsaveable
from reitos.state.common.reflection import MRO, class_name, is_a
from reitos.state.objects import open_files
from reitos.state.objects.column_memory import Call
from reitos.state.objects.round_trip import SCALARS
from reitos.wording.stored_reasons import stored_reason

ARRAY_PACKAGES = "numpy", "pandas", "scipy"
Reducer = Callable[[Any], tuple[Any, ...]]

reducers: dict[type, Reducer] = {}  # of the classes with journals; not of their subclasses
immutable: set[tuple[str, str]] = set()  # by module and name: adapters' classes that need no copy


class Shared(NamedTuple):
    """An array is not copied: it may be large, and the object may still use its memory."""

    value: Any
    checksum: int


class Input(NamedTuple):
    """An argument that names files. The first one is the argument itself, or lies in that folder."""

    given: Any
    path: str
    stamps: dict[str, tuple[int, ...]]


class Source(NamedTuple):
    """A file object that is read from `start`. Its reader holds it for as long as this does."""

    file: Any
    start: int


class Checksum:
    """A file for a pickler. Large buffers are read in place."""

    def __init__(self, value: object) -> None:
        self.value = 0
        pickler = pickle.Pickler(self, 5, buffer_callback=lambda buffer: self.write(buffer.raw()))
        pickler.fast = True  # or the result would depend on which parts are shared
        pickler.dump(value)

    def write(self, data: Any) -> None:
        self.value = zlib.crc32(data, self.value)


def _package(tp: type) -> str:
    return str(class_name(tp)[0]).partition(".")[0]


def _copies_on_write(value: Any) -> bool:
    is_frame = _package(type(value)) == "pandas" and hasattr(value, "_mgr")
    return is_frame and int(sys.modules["pandas"].__version__.partition(".")[0]) >= 3


def _copy(value: Any) -> Any:
    """What is restored as the present value of an argument."""
    tp = type(value)
    if tp in SCALARS or tp is range or is_a(value, (int, float, os.PathLike)):
        return value
    if tp in (list, tuple):
        return tp(value if SCALARS.issuperset(map(type, value)) else map(_copy, value))
    if tp is dict:
        return {key: _copy(item) for key, item in value.items()}
    if tp in reducers:
        return Call(*reducers[tp](value)[:2])
    if not immutable.isdisjoint(map(class_name, MRO(tp))):
        return value
    if _copies_on_write(value):
        return value.copy(deep=False)
    if _package(tp) == "polars":
        return value.clone()
    if _package(tp) in ARRAY_PACKAGES:
        return value.__copy__() if _package(tp) == "numpy" else value.copy()
    rule = next(filter(None, map(adapters.rule_for, MRO(tp))), None)
    if rule is None or rule.kind != "reducer":
        raise Unsaveable(stored_reason("unsaved-argument-type", kind=tp.__name__))
    return Call(*rule.function(value)[:2])


def freeze(value: Any) -> Any:
    if type(value) in SCALARS:
        return value
    if _package(type(value)) in ARRAY_PACKAGES and value.ndim and not _copies_on_write(value):
        return Shared(value, Checksum(value).value)
    return _copy(value)


def _stamp(path: str) -> tuple[int, ...]:
    """Empty unless it is a regular file."""
    try:
        found = os.stat(path)
    except (OSError, ValueError):
        return ()
    return (found.st_ino, found.st_size, found.st_mtime_ns) if stat.S_ISREG(found.st_mode) else ()


def freeze_input(value: Any, files: Callable[[str], list[str]] = lambda path: [path]) -> Input:
    """files(the absolute path) lists the files that are read."""
    if is_a(value, (str, bytes, os.PathLike)):
        path = os.path.abspath(os.fsdecode(value))
        stamps = {file: _stamp(file) for file in files(path)}
        if all(stamps.values()):
            return Input(value, path, stamps)
    raise Unsaveable(stored_reason("unsaved-source-not-file"))


def is_unchanged(value: Input) -> bool:
    return all(_stamp(path) == stamp for path, stamp in value.stamps.items())


def checked(value: Any) -> Any:
    """What a save writes for a frozen argument. Raises ValueError if what it refers to has changed."""
    if type(value) is Shared:
        if Checksum(value.value).value != value.checksum:
            raise ValueError("the data that it was made from has changed")
        return value.value
    if type(value) is Input:
        if not is_unchanged(value):
            raise ValueError(f"{value.path} has changed")
        return Call(same_input, (value.given, value.path, list(map(open_files.content_of, value.stamps))))
    if type(value) is Source:
        if value.file.closed:
            raise ValueError("its file is closed")
        return Call(rewound, tuple(value))
    return value


def evaluated(value: Any) -> Any:
    """What a restore would make of checked arguments."""
    if type(value) is Call:
        return value.function(*evaluated(value.arguments))  # type: ignore[operator]
    if type(value) in (list, tuple):
        return type(value)(map(evaluated, value))
    return {key: evaluated(item) for key, item in value.items()} if type(value) is dict else value


def require_open(path: str) -> None:
    """For a reader without a journal, which keeps its file open: `path` must still lead to that file."""
    if os.path.isfile(path):
        for descriptor in os.listdir("/proc/self/fd"):
            if _stamp(f"/proc/self/fd/{descriptor}") == _stamp(path):
                return
    raise Unsaveable(stored_reason("unsaved-source-moved", path=path))


# ---- called by images ----


def same_input(given: Any, path: str, contents: list[open_files.Content]) -> Any:
    """The argument as it was given, if that still leads to `path`. Unlike a stream, a file must not grow."""
    for content in contents:
        found = open_files.find_input(content)
        if os.path.getsize(found) != content[1]:
            raise ValueError(f"{content[0]} was changed or removed after the savepoint")
        if content[0] == path:
            path = found
    return given if os.path.abspath(os.fsdecode(given)) == path else path


def rewound(file: Any, start: int) -> Any:
    file.seek(start)
    return file


def unchanged_file(path: str, size: int, modified: int) -> str:
    found = os.stat(path)
    if (found.st_size, found.st_mtime_ns) != (size, modified):
        raise ValueError(f"{path} has changed")
    return path
