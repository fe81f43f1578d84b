"""Files that a running cell is writing, such as logs. They cannot be saved, but a continued cell can append."""

from __future__ import annotations

import io
import os
from typing import Any

WRITERS = io.TextIOWrapper, io.BufferedWriter


def describe(value: Any) -> tuple[str, str | None] | None:
    """(path, encoding) of a regular file that is open for writing only; None for any other value."""
    if type(value) not in WRITERS or value.closed:
        return None
    binary = value.buffer if type(value) is io.TextIOWrapper else value
    if type(binary) is not io.BufferedWriter or type(binary.raw) is not io.FileIO or type(binary.name) is int:
        return None
    path = os.readlink(f"/proc/self/fd/{binary.fileno()}")
    if not os.path.isfile(path):
        return None
    value.flush()  # what was written before the savepoint is not written again
    return path, getattr(value, "encoding", None)


def find(namespace: dict[str, Any]) -> dict[str, tuple[str, str | None]]:
    """By variable."""
    return {name: file for name, value in list(namespace.items()) if (file := describe(value))}


class Reopener:
    """Opens each file once, however many variables and `with` blocks refer to it."""

    def __init__(self) -> None:
        self._files: dict[tuple[str, str | None], Any] = {}

    def open(self, file: tuple[str, str | None]) -> Any:
        if file not in self._files:
            path, encoding = file
            self._files[file] = open(path, "a" if encoding else "ab", encoding=encoding)
        return self._files[file]
