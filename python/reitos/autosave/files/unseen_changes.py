"""Searches for the changes of native code and child processes, which raise no audit events.

An entry counts if it changed while the cell ran and the undo log does not explain it. The search cannot tell
who made the change, so another job in the same folder counts too. It is bounded, and looks first at the folders
that changed last; a change beyond its bounds is missed.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Iterator

from reitos.autosave.files.reach import Reach, searchable
from reitos.state.common.disk_walk import DiskWalk
from reitos.state.common.ignored_paths import OUR_FOLDER_MARKS, is_incidental

PER_FOLDER_MAX = 2000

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
