"""Saves the attributes that a library's reducer leaves out, and puts them back after its __setstate__().

Such an attribute is saved like any other object. If a part of it cannot be saved, the variable is written again
without it, and round_trip.py reports the loss.

__setstate__() usually makes a substitute, such as a tracker with a new folder for its logs. The saved attribute
replaces that, so the restore removes the folders that the call has created and only the substitute has named.
"""

from __future__ import annotations

import contextlib
import functools
import os
import pathlib
import shutil
import threading
from collections.abc import Collection, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from reitos.patches.patching import Patch
from reitos.state.common.reflection import is_a
from reitos.state.objects import attributes, round_trip
from reitos.state.objects.attributes import Attributes

if TYPE_CHECKING:
    from reitos.state.objects.placeholders import Planner

PARTS_MAX = 10_000  # that are searched for paths, the nearest first
PATH_MAX = 4096

FOLDERS = Patch("os.mkdir",
                "While a library rebuilds an attribute that was saved: notes the folders that it makes.")


def select(planner: Planner, v: object, held: Attributes, lost: Iterable[str]) -> Attributes:
    """Returns those of the `lost` attributes of `v` that are not known to fail."""
    return {name: held[name] for name in lost
            if not planner.may_omit(held[name], (type(v), name, type(held[name])), is_whole=True)}


def _paths_in(roots: Iterable[object], owner: object) -> set[str]:
    """Returns the absolute form of each string or path that the objects hold, other than through `owner`."""
    todo = list(roots)
    seen = {id(owner), *map(id, todo)}
    paths = set()
    for v in todo:
        parts: Any = ()
        if is_a(v, (str, pathlib.PurePath)):
            if 0 < len(text := str(v)) < PATH_MAX:
                paths.add(os.path.abspath(text))
        elif type(v) in round_trip.MAPPINGS:
            parts = v.values()  # type: ignore[attr-defined]
        elif type(v) in round_trip.CONTAINERS:
            parts = v
        elif type(v) not in round_trip.STATELESS:
            parts = attributes.snapshot(v).values()
        for part in parts:
            if len(todo) >= PARTS_MAX:
                break
            if id(part) not in seen:
                seen.add(id(part))
                todo.append(part)
    return paths


def _is_named(folder: str, paths: Collection[str]) -> bool:
    return any(path == folder or path.startswith(folder + os.sep) for path in paths)


@contextlib.contextmanager
def _noting_folders() -> Iterator[list[str]]:
    """Yields a list of the folders that this thread creates meanwhile."""
    plain = os.mkdir
    thread = threading.get_ident()
    created: list[str] = []

    @functools.wraps(plain)
    def mkdir(path: Any, *args: Any, **named: Any) -> None:
        plain(path, *args, **named)
        if threading.get_ident() == thread and named.get("dir_fd") is None:
            created.append(os.path.abspath(os.fsdecode(path)))

    FOLDERS.replace(os, "mkdir", mkdir)
    try:
        yield created
    finally:
        os.mkdir = plain


@contextlib.contextmanager
def putting_back(v: object, saved: Attributes) -> Iterator[None]:
    """Surrounds the call that gives `v` its state, and then assigns the `saved` attributes."""
    with _noting_folders() as created:
        yield
    rebuilt = attributes.snapshot(v)
    for name, value in saved.items():
        attributes.assign(v, name, value)
    if not created:
        return
    abandoned = _paths_in((rebuilt.get(name) for name in saved), owner=v)
    in_use = _paths_in(attributes.snapshot(v).values(), owner=v)
    for folder in created:
        if _is_named(folder, abandoned) and not _is_named(folder, in_use):
            shutil.rmtree(folder, ignore_errors=True)  # it went with its parent, or else stays as a spare one
