"""Finds what a repeated set-up has created under a new name, such as a run folder with a time stamp.

The saved name wins. A fresh path gives way to the run's output whose name the loaded variables have in its
place. If no variable has the name, it gives way to an output beside it that differs only in its numbers.
Only paths in the set-up's journal are ever removed, with their entries that the saved folder has too.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable, Mapping

from reitos.autosave.continuing.first_start.first_view import FirstView, RunOutputs
from reitos.autosave.files import kept_copies
from reitos.autosave.files.nodes import is_real_folder, with_parents

NUMBER = re.compile(r"[0-9a-f]*\d[0-9a-f]*|\b(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)")
EVENTS_MARK = ".tfevents."
NAME_MAX = 255


def substitutions(replaced: Mapping[str, str]) -> list[tuple[str, str]]:
    """Returns the fresh and the saved form of each name in the replaced strings, longest first."""
    pairs: set[tuple[str, str]] = set()
    for fresh, saved in replaced.items():
        names = zip(reversed(fresh.rstrip("/").split("/")), reversed(saved.rstrip("/").split("/")))
        pairs.update((new, old) for new, old in names if new != old and 0 < len(new) <= NAME_MAX and old)
    return sorted(pairs, key=lambda pair: (-len(pair[0]), pair))


class Matcher:
    """Chooses the saved path for each fresh one. It changes no file."""

    def __init__(self, view: FirstView, outputs: RunOutputs, pairs: list[tuple[str, str]]) -> None:
        self._view, self._pairs = view, pairs
        self._moves: dict[str, str] = {}
        self._outputs: dict[str, set[str]] = {}  # the names that the run has created, by folder
        for path in {parent for known in outputs.known for parent in with_parents(known)}:
            if view.is_output(path):
                self._outputs.setdefault(os.path.dirname(path), set()).add(os.path.basename(path))

    def _is_free(self, path: str) -> bool:
        """Returns whether it is an output that the set-up has not made again under any name."""
        view = self._view
        return view.is_output(path) and not view.is_remade(path) and path not in self._moves.values()

    def _by_variables(self, folder: str, name: str) -> str | None:
        for fresh, saved in self._pairs:
            if fresh not in name:
                continue
            other = name.replace(fresh, saved)
            path = os.path.join(folder, other)
            if self._is_free(path) and (other in self._outputs.get(folder, ()) or os.path.lexists(path)):
                return path
        return None

    def _by_shape(self, folder: str, name: str, is_folder: bool) -> str | None:
        shape, numbers = NUMBER.sub("0", name), NUMBER.findall(name)

        def count_differences(other: str) -> int:
            return sum(new != old for new, old in zip(numbers, NUMBER.findall(other)))

        alike = sorted(other for other in self._outputs.get(folder, ()) if NUMBER.sub("0", other) == shape)
        for other in sorted(alike, key=count_differences):
            path = os.path.join(folder, other)
            if self._is_free(path) and os.path.lexists(path) and os.path.isdir(path) == is_folder:
                return path
        return None

    def match(self, created: list[str]) -> dict[str, str]:
        """Returns the saved paths of those in `created` that have one. A folder must precede its entries."""
        for path in created:
            folder, name = os.path.split(path)
            saved_folder = self._moves.get(folder, folder)
            same = os.path.join(saved_folder, name)
            saved = None
            if same == path or not os.path.lexists(same):
                saved = self._by_variables(saved_folder, name)
                saved = saved or self._by_shape(saved_folder, name, os.path.isdir(path))
            if (saved or same) != path:
                self._moves[path] = saved or same
        return self._moves


def select_made_up(created: list[str]) -> list[str]:
    """Returns what a failed set-up has created in vain. A single file with a fixed name may be a marker."""
    folders = set(filter(os.path.isdir, created))
    return [path for path in created if path in folders or os.path.dirname(path) in folders
            or NUMBER.search(os.path.basename(path))]


def bring_missing(moves: Mapping[str, str], created: list[str]) -> None:
    """Renames the fresh folders whose saved ones are missing, as on another machine. Raises OSError."""
    for fresh in filter(moves.__contains__, created):
        if os.path.isdir(fresh) and not os.path.lexists(moves[fresh]):
            with contextlib.suppress(FileNotFoundError):  # another rank was faster
                os.rename(fresh, moves[fresh])


def _remove_duplicates(fresh: str, saved: str) -> None:
    """Removes what native code or a child process has written in a fresh folder, if the saved one has it."""
    for name in os.listdir(fresh):
        path, other = os.path.join(fresh, name), os.path.join(saved, name)
        if is_real_folder(path):
            _remove_duplicates(path, other)
        elif os.path.lexists(other):
            os.unlink(path)
    if not os.listdir(fresh):
        os.rmdir(fresh)


def remove(paths: Iterable[str], moves: Mapping[str, str]) -> list[str]:
    """Removes files that the set-up has created, and folders that are then empty. Returns what remains."""
    remaining: list[str] = []
    for path in sorted(paths, reverse=True):
        with contextlib.suppress(OSError):  # another rank has removed it, or it is reported below
            if not is_real_folder(path):
                os.unlink(path)
            elif path in moves:
                _remove_duplicates(path, moves[path])
            else:
                os.rmdir(path)
        if os.path.lexists(path):
            remaining = [other for other in remaining if not other.startswith(path + "/")] + [path]
    return remaining


def set_aside(paths: list[str]) -> None:
    """Removes what a set-up has created, but keeps the files, which may not all be its own. Raises OSError."""
    folders = set(filter(is_real_folder, paths))
    files = {entry.path for folder in folders for entry in os.scandir(folder) if not entry.is_dir()}
    paths = sorted({*paths, *files})
    for path in paths:
        if path not in folders and os.lstat(path).st_size:
            kept_copies.move_aside(path, path)
    remove(paths, {})
