"""Chooses the names under which an undo keeps what the cell wrote after its savepoint."""

from __future__ import annotations

import itertools
import os
import pathlib
import re
from collections.abc import Collection

SUFFIX = ".after-savepoint"
USES_ENTRIES = re.compile(r"\b(listdir|scandir|r?glob|iglob|iterdir|walk|rmdir|removedirs)\(")


def _disguised(path: str, is_folder: bool) -> str:
    """Libraries find files by name: Trainer each folder checkpoint-*, TensorBoard each *tfevents*."""
    folder, name = os.path.split(path)
    return os.path.join(folder, "_" * is_folder + name.replace("tfevents", "tf-events"))


def _is_in_store(path: str) -> bool:
    """MLflow takes each file in the folder of a run for a metric, a parameter or a tag."""
    return any(os.path.exists(folder / "meta.yaml") for folder in pathlib.Path(path).parents)


def _unused(path: str) -> str:
    names = itertools.chain([path], (f"{path}-{number}" for number in itertools.count(2)))
    return next(name for name in names if not os.path.lexists(name))


def _with_suffix(path: str) -> str:
    """Shortens a name that would be too long for the file system."""
    folder, name = os.path.split(path)
    return os.path.join(folder, os.fsdecode(os.fsencode(name)[:220]) + SUFFIX)


def unused_name(path: str, is_folder: bool = False) -> str:
    """Returns a free name for a kept copy, beside `path`."""
    return _unused(_with_suffix(_disguised(path, is_folder)))


class KeptCopies:
    """leaving: the folders that the undo removes. used: those that the cell has listed, renamed or replaced.

    A copy lies beside its file. If the cell would find it there and take it for its own, or needs the folder
    to be empty, it lies in a hidden folder of the working directory instead.
    """

    def __init__(self, leaving: Collection[str], used: Collection[str], source: str) -> None:
        self._leaving, self._used = leaving, used
        self._uses_any = bool(USES_ENTRIES.search(source))
        self._moved: dict[str, str] = {}  # folder that leaves -> where its files are kept

    def name_for(self, path: str, is_folder: bool = False) -> str:
        """An unused name on the same file system. Its folder exists afterwards."""
        folder = os.path.dirname(path)
        if folder in self._leaving:
            if folder not in self._moved:
                self._moved[folder] = self.name_for(folder, is_folder=True)
                os.mkdir(self._moved[folder], os.stat(folder).st_mode | 0o700)
            return _unused(_disguised(os.path.join(self._moved[folder], os.path.basename(path)), is_folder))
        if self._uses_any or folder in self._used or _is_in_store(path):
            folder = self._hidden_folder(folder)
        return unused_name(os.path.join(folder, os.path.basename(path)), is_folder)

    def summarize(self, copies: list[str]) -> list[str]:
        """For a notice: a folder that holds only copies stands for them, if they are several."""
        for folder in sorted([os.path.join(os.getcwd(), SUFFIX), *self._moved.values()], key=len):
            inside = {copy for copy in copies if copy.startswith(folder + os.sep)}
            if len(inside) > 1:
                copies = [folder if copy in inside else copy for copy in copies]
        return copies

    @staticmethod
    def _hidden_folder(folder: str) -> str:
        top = os.getcwd()
        is_below = (folder + os.sep).startswith(os.path.join(top, ""))
        if not is_below or os.stat(folder).st_dev != os.stat(top).st_dev or not os.access(top, os.W_OK):
            return folder
        hidden = os.path.join(top, SUFFIX, os.path.relpath(folder, top))
        os.makedirs(os.path.join(top, SUFFIX), 0o700, exist_ok=True)
        os.makedirs(hidden, exist_ok=True)
        return os.path.normpath(hidden)
