"""Searches for the changes of native code and child processes, which raise no audit events.

An entry counts if it changed while the cell ran and the undo log does not explain it. The search cannot tell
who made the change, so another job in the same folder counts too. It is bounded, and looks first at the folders
that changed last; a change beyond its bounds is missed.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterable, Iterator

from reitos.autosave.files import databases
from reitos.autosave.files.nodes import inode_of
from reitos.autosave.files.records import ARGUMENT, CONTENTS, IGNORED, UNSEEN_WRITER, Changes
from reitos.state.common.disk_walk import DiskWalk
from reitos.state.common.ignored_paths import OUR_FOLDER_MARKS, is_followed, is_incidental, is_shared

SCANNED_MAX, LISTED_MAX, PER_FOLDER_MAX = 50_000, 5000, 2000
THOROUGH_MAX = 1_000_000  # entries, in all and per folder


def _folder_of(path: str) -> str | None:
    """The folder to search if the cell has named `path`."""
    while not os.path.isdir(path):
        path = os.path.dirname(path)
    path = os.path.realpath(path)
    return None if is_shared(path) or not is_followed(os.path.join(path, "")) else path


def _walk(tops: Iterable[str | None], limit: int,
          per_folder: int = PER_FOLDER_MAX) -> Iterator[tuple[str, list[os.DirEntry[str]]]]:
    """Folders with up to `per_folder` entries each. Links to folders are followed, as the cell would."""
    walk = DiskWalk(filter(None, tops), limit, per_folder, (OSError,))
    for folder, entries in walk:
        if folder != os.getcwd() and not OUR_FOLDER_MARKS.isdisjoint(entry.name for entry in entries):
            continue
        yield folder, entries
        for entry in entries:
            try:
                if entry.is_dir() and not is_incidental(entry.path) and (real := _folder_of(entry.path)):
                    walk.enter(real, -entry.stat().st_mtime_ns)
            except OSError:  # just removed
                continue


def contents(path: str, known: Collection[str]) -> list[tuple[str, list[str]]]:
    """The entries of the folders near `path`, except for known and very large folders."""
    top = _folder_of(path)
    if top in known:
        return []
    return [(folder, [entry.name for entry in entries]) for folder, entries in _walk([top], LISTED_MAX)
            if len(entries) < PER_FOLDER_MAX and folder not in known]


def changed_between(start_ns: int, end_ns: int, folders: Iterable[str], limit: int) -> Iterator[str]:
    """Yields the files that last changed in this period, below the working directory and `folders`."""
    for _, entries in _walk({os.getcwd(), *map(_folder_of, folders)}, limit):
        for entry in entries:
            try:
                has_changed = entry.is_file() and start_ns <= entry.stat().st_ctime_ns <= end_ns
            except OSError:  # just removed
                continue
            if has_changed and not is_incidental(entry.path):
                yield entry.path


class Search:
    """mentioned: paths in the cell's code and variables. ours: a folder to leave out."""

    def __init__(self, changes: Changes, mentioned: Iterable[str], ours: str) -> None:
        self._changes, self._ours = changes, os.path.join(os.path.realpath(ours), "")
        self._mentioned = {*mentioned, *changes.places[ARGUMENT]}
        self._changed_folders = {os.path.dirname(path) for path in changes.names}
        self._inodes = {inode for inode, original in changes.originals.items() if not original.is_gone}
        self._inodes.update(name.left.inode for name in changes.names.values() if name.left)

    def run(self, is_thorough: bool = False) -> dict[str, str]:
        """Returns obstacles by path. is_thorough: every changed file matters, not just that there is one."""
        per_folder = THOROUGH_MAX if is_thorough else PER_FOLDER_MAX
        found = [path for path in map(os.path.realpath, self._mentioned) if self._has_changed(path)]
        tops = {os.getcwd(), *map(_folder_of, self._mentioned | self._changed_folders)}
        for folder, entries in _walk(tops, max(SCANNED_MAX, per_folder), per_folder):
            found += [entry.path for entry in entries if self._has_changed(entry.path)]
            if len(entries) == per_folder and folder not in self._changed_folders:
                found += [folder] * self._changes.was_running(os.stat(folder).st_mtime_ns)
        return dict.fromkeys(sorted({*found, *self._removed()}), UNSEEN_WRITER)

    def _is_explained(self, path: str) -> bool:
        database = self._changes.names.get(databases.main_file(path))
        return (path in self._changes.names or path in self._changes.places[IGNORED]
                or database is not None and database.is_database
                or path.startswith(self._ours) or is_incidental(path))

    def _has_changed(self, path: str) -> bool:
        try:
            status = os.lstat(path)
        except OSError:
            return False
        if not self._changes.changed_while_running(status.st_mtime_ns, status.st_ctime_ns):
            return False
        before = self._changes.places[CONTENTS].get(os.path.dirname(path))
        is_new = before is not None and os.path.basename(path) not in before.entries
        if stat.S_ISDIR(status.st_mode):  # its time also changes with its entries, so only a new one counts
            return is_new and not self._is_explained(path)
        if not stat.S_ISREG(status.st_mode) and not stat.S_ISLNK(status.st_mode) or self._is_explained(path):
            return False
        return is_new or inode_of(path, status) not in self._inodes

    def _removed(self) -> Iterator[str]:
        for folder, before in self._changes.places[CONTENTS].items():
            for path in (os.path.join(folder, entry) for entry in before.entries):
                if not os.path.lexists(path) and not self._is_explained(path):
                    yield path
