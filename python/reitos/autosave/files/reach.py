"""Decides where native code or a child process may have written, given the paths that a program names.

| The program names                       | It reaches                                   |
| A folder                                | Everything below that folder                 |
| A file                                  | The files beside it, but no folder beside it |
| A prefix or pattern, such as `runs/v%d` | The files and folders whose names start so   |

The other folders beside a path often belong to other projects, whose changes must not prevent an undo.
"""

from __future__ import annotations

import fnmatch
import os
import re
from collections.abc import Iterable

from reitos.autosave.files.named_files import FIELD, FILE_ENDING
from reitos.state.common.ignored_paths import is_followed, is_shared

VARIABLE_PART = re.compile(rf"{FIELD.pattern}|[$%{{\[`\\].*")  # a format field, or the shell's syntax


def searchable(folder: str) -> str | None:
    """Returns the real path of the folder, or None if it is a cache or all programs share it."""
    folder = os.path.realpath(folder)
    if is_shared(folder) or not is_followed(os.path.join(folder, "")):
        return None
    return folder


class Reach:
    """The places that some absolute paths reach."""

    def __init__(self, paths: Iterable[str]) -> None:
        self.trees: set[str] = set()  # folders that are reached with everything below them
        self.parents: dict[str, set[str]] = {}  # folders that are reached in part, with patterns for entries
        self._file_parents: set[str] = set()  # those of them in which every file is reached
        for path in paths:
            self._add(path)

    def _add(self, path: str) -> None:
        assert os.path.isabs(path)
        if os.path.isdir(path):
            if tree := searchable(path):
                self.trees.add(tree)
            return
        if os.path.lexists(path):
            self.add_files_in(os.path.dirname(path))
            return
        folder, name = os.path.split(path)
        if FILE_ENDING.search(name):
            self.add_files_in(folder)
        while not os.path.isdir(folder):
            folder, name = os.path.split(folder)
        if parent := searchable(folder):
            self.parents.setdefault(parent, set()).add(VARIABLE_PART.sub("*", name) + "*")

    def add_files_in(self, folder: str) -> None:
        """Adds the files that lie directly in the folder."""
        if parent := searchable(folder):
            self.parents.setdefault(parent, set())
            self._file_parents.add(parent)

    def excludes(self, path: str) -> bool:
        """Returns whether the path is an entry of one of `parents` that the program does not reach."""
        folder, name = os.path.split(path)
        if folder not in self.parents or folder in self.trees:
            return False
        if folder in self._file_parents and not os.path.isdir(path):
            return False
        return not any(fnmatch.fnmatchcase(name, pattern) for pattern in self.parents[folder])
