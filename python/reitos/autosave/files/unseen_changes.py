"""Searches for the changes of native code and child processes, which raise no audit events.

An entry counts if it changed while the cell ran and the undo log does not explain it. The search cannot tell
who made the change, so another job in the same folder counts too. It is bounded, and looks first at the folders
that changed last; a change beyond its bounds is missed.
"""

from __future__ import annotations

import contextlib
import os
import stat
import sys
from collections.abc import Collection, Iterable, Iterator

from reitos.autosave.files import databases, module_files
from reitos.autosave.files.nodes import inode_of
from reitos.autosave.files.reach import Reach, searchable
from reitos.autosave.files.records import ARGUMENT, CONTENTS, IGNORED, UNSEEN_WRITER, Changes
from reitos.state.common.disk_walk import DiskWalk
from reitos.state.common.ignored_paths import OUR_FOLDER_MARKS, is_incidental
from reitos.state.common.user_code import is_users_file

SCANNED_MAX, LISTED_MAX, PER_FOLDER_MAX = 50_000, 5000, 2000
THOROUGH_MAX = 1_000_000  # entries, in all and per folder

Listings = Iterator[tuple[str, list[os.DirEntry[str]]]]


def _users_folders(walk: DiskWalk) -> Listings:
    for folder, entries in walk:
        if folder == os.getcwd() or OUR_FOLDER_MARKS.isdisjoint(entry.name for entry in entries):
            yield folder, entries


def _subfolders(entries: list[os.DirEntry[str]], reach: Reach) -> Iterator[tuple[str, int]]:
    """Yields the real path and the modification time of each entry that is a folder to search."""
    for entry in entries:
        with contextlib.suppress(OSError):  # just removed
            if not entry.is_dir() or is_incidental(entry.path) or reach.excludes(entry.path):
                continue
            if real := searchable(entry.path):
                yield real, entry.stat().st_mtime_ns


def _walk(reach: Reach, limit: int, per_folder: int = PER_FOLDER_MAX) -> Listings:
    """Yields folders with up to `per_folder` entries each, including entries that `reach` excludes.

    Links to folders are followed, as the cell would. The folders that it enters are added to `reach.trees`.
    One of `reach.parents` comes a second time if it turns out to lie in a tree.
    """
    parents = DiskWalk(reach.parents.keys() - reach.trees, limit, per_folder, (OSError,))
    for folder, entries in _users_folders(parents):
        yield folder, entries
        reach.trees.update([real for real, _ in _subfolders(entries, reach)])
    walk = DiskWalk(list(reach.trees), limit, per_folder, (OSError,))
    for folder, entries in _users_folders(walk):
        yield folder, entries
        for real, modified_ns in _subfolders(entries, reach):
            reach.trees.add(real)
            walk.enter(real, -modified_ns)


def contents(path: str, known: Collection[str]) -> list[tuple[str, list[str]]]:
    """Returns the entries of the folders that `path` reaches, except for known and very large folders."""
    if os.path.isfile(path) and os.path.dirname(path) in known:
        return []
    return [(folder, [entry.name for entry in entries]) for folder, entries in _walk(Reach([path]), LISTED_MAX)
            if len(entries) < PER_FOLDER_MAX and folder not in known]


def changed_between(start_ns: int, end_ns: int, paths: Iterable[str], limit: int) -> Iterator[str]:
    """Yields the files that last changed in this period, below the working directory or in reach of `paths`."""
    reach = Reach([os.getcwd(), *paths])
    for _, entries in _walk(reach, limit):
        for entry in entries:
            try:
                has_changed = entry.is_file() and start_ns <= entry.stat().st_ctime_ns <= end_ns
            except OSError:  # just removed
                continue
            if has_changed and not is_incidental(entry.path) and not reach.excludes(entry.path):
                yield entry.path


def _program_files() -> set[str]:
    """Returns the script and the user's modules. An edit just after a crash seems to lie within the run."""
    paths = [path for _, path in module_files.imported()]
    paths.append(str(getattr(sys.modules.get("__main__"), "__file__", "")))
    return {os.path.realpath(path) for path in paths
            if path.endswith(".py") and is_users_file(path)}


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
        found = {path for path in map(os.path.realpath, self._mentioned) if self._has_changed(path)}
        reach = self._reach()
        changed = set(self._removed())
        for folder, entries in _walk(reach, max(SCANNED_MAX, per_folder), per_folder):
            changed.update(entry.path for entry in entries if self._has_changed(entry.path))
            if len(entries) == per_folder and folder not in self._changed_folders:
                with contextlib.suppress(FileNotFoundError):  # just removed
                    if self._changes.was_running(os.stat(folder).st_mtime_ns):
                        found.add(folder)
        found.update(path for path in changed if not reach.excludes(path))
        if found:
            found -= _program_files()
        return dict.fromkeys(sorted(found), UNSEEN_WRITER)

    def _reach(self) -> Reach:
        """Returns the reach of the mentioned paths and of those in the undo log."""
        logged_folders = set(filter(os.path.isdir, self._changes.names))
        # Creating or removing a link changes nothing in the folder that it points to.
        logged_folders = {path for path in logged_folders if not os.path.islink(path)}
        reach = Reach({os.getcwd(), *self._mentioned, *logged_folders})
        for folder in set(map(os.path.dirname, self._changes.names.keys() - logged_folders)):
            reach.add_files_in(folder)
        return reach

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
