"""Reads two facts from the metadata of installed packages, without importing importlib.metadata.

That module imports `email`, `zipfile` and thirty others. They would delay a script's start, and a later import
could get the script's own file of the same name. Where it is loaded already, it is used: an audit
(reitos.audit) does not take its searches of folders for the program's inputs.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import sys
from io import open as open_file  # the program may wrap the builtin one

SUFFIXES = ".dist-info", ".egg-info"


def _folders_on_path() -> list[str]:
    return [os.path.abspath(folder) for folder in sys.path if isinstance(folder, str)]


def _metadata_names(folder: str) -> list[str]:
    try:
        return [name for name in os.listdir(folder) if name.lower().endswith(SUFFIXES)]
    except OSError:
        return []


def _read(path: str) -> bytes:
    """Returns a file's contents, or nothing if it cannot be read. Most metadata files are optional."""
    with contextlib.suppress(OSError), open_file(path, "rb", buffering=0) as file:  # noqa: UP020
        return file.read()
    return b""


def _normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "_", name).lower()


def find_version(name: str) -> str:
    """Returns the version of the first distribution of this name on sys.path, or "" if there is none."""
    if "importlib.metadata" in sys.modules:
        from importlib import metadata
        try:
            return metadata.version(name) or ""
        except (metadata.PackageNotFoundError, OSError, ValueError, KeyError):  # missing or damaged
            return ""
    for folder in _folders_on_path():
        for entry in _metadata_names(folder):
            if _normalize(entry.rpartition(".")[0].partition("-")[0]) != _normalize(name):
                continue
            path = os.path.join(folder, entry)
            text = _read(f"{path}/METADATA") or _read(f"{path}/PKG-INFO") or _read(path)
            if match := re.search(rb"(?im)^Version:[ \t]*(\S+)", text):
                return match[1].decode(errors="replace")
    return ""


@functools.cache
def _mentions_group(folder: str, modified_ns: int, group: str) -> bool:
    """Searches the entry points of a folder's packages. `modified_ns` only invalidates the cache."""
    return any(group.encode() in _read(f"{folder}/{name}/entry_points.txt") for name in _metadata_names(folder))


def may_have_entry_points(group: str) -> bool:
    """Returns False if no package on sys.path declares an entry point of this group."""
    if "importlib.metadata" in sys.modules:
        return True
    for folder in _folders_on_path():
        if os.path.isdir(folder) and not folder.endswith(".egg"):
            if _mentions_group(folder, os.stat(folder).st_mtime_ns, group):
                return True
        elif os.path.exists(folder):  # an archive or an egg, which importlib.metadata can read
            return True
    return False
