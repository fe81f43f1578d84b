"""Finds the files that may travel with a kernel: those that it has written, and the inputs that it names."""

from __future__ import annotations

import contextlib
import glob
import itertools
import os
import stat
import tempfile
from collections.abc import Callable, Iterable, Iterator

from reitos.autosave.files import events
from reitos.demand.mounts import is_below
from reitos.state.common.disk_walk import DiskWalk
from reitos.state.common.ignored_paths import RUNTIME_FILE, SYSTEM, TEMPORARY, is_output

MATCHES_MAX = 2000  # of all patterns together


def temporary_folders() -> set[str]:
    return set(map(os.path.realpath, (*TEMPORARY, tempfile.gettempdir())))


def is_temporary(path: str) -> bool:
    return any(is_below(path, folder) for folder in temporary_folders())


def existing(paths: Iterable[str], patterns: Iterable[str], is_wanted: Callable[[str], bool]) -> set[str]:
    """Returns the resolved paths that exist, without the folders in which unrelated programs write."""
    matches = (match for pattern in filter(is_wanted, patterns) for match in glob.iglob(pattern))
    named = {*filter(is_wanted, paths), *itertools.islice(matches, MATCHES_MAX)}
    found = {events.resolved(path, follows) for path in filter(os.path.exists, named)
             for follows in (False, True)}
    found -= {*temporary_folders(), os.path.realpath(os.path.expanduser("~"))}
    return {path for path in found if is_wanted(path) and not SYSTEM.match(path)}


def parents(path: str) -> Iterator[str]:
    """Yields the folders above an absolute path, the nearest first."""
    while path != os.sep:
        path = path.rpartition(os.sep)[0] or os.sep
        yield path


def outermost(paths: set[str]) -> list[str]:
    return sorted(path for path in paths if paths.isdisjoint(parents(path)))


def outputs(written: Iterable[str], is_wanted: Callable[[str], bool]) -> set[str]:
    """Resolves written paths, and leaves out caches and the files that services keep in temporary folders.

    A link stands for its target too. The paths may have been removed.
    """
    found = {events.resolved(path, False) for path in written}
    found.update([os.path.realpath(path) for path in found if os.path.islink(path)])
    temporary = temporary_folders()

    def is_of_service(path: str) -> bool:
        names = (path.removeprefix(folder + os.sep) for folder in temporary if is_below(path, folder))
        # The user's own folders may be hidden too, or named after REITOS.
        return any(RUNTIME_FILE.match(name.partition(os.sep)[0]) and not name.startswith((".", "reitos"))
                   for name in names)

    return {path for path in found - temporary
            if is_output(path) and not SYSTEM.match(path) and not is_of_service(path) and is_wanted(path)}


def statuses(paths: Iterable[str]) -> dict[str, os.stat_result]:
    """Returns the status of each path that is a file, a link or a folder."""
    found = {}
    for path in paths:
        with contextlib.suppress(OSError):  # it has been removed
            status = os.lstat(path)
            if stat.S_IFMT(status.st_mode) in (stat.S_IFREG, stat.S_IFLNK, stat.S_IFDIR):
                found[path] = status
    return found


def walk(top: str, is_wanted: Callable[[str], bool], limit: int) -> dict[str, os.stat_result]:
    """Returns files, links and folders, except for caches. Links are not followed."""
    found = statuses([top] if is_output(top) else [])
    folders = DiskWalk((), limit)
    if top in found and stat.S_ISDIR(found[top].st_mode):
        folders.enter(top)
    for _, entries in folders:
        for path, status in statuses(entry.path for entry in entries).items():
            if stat.S_ISDIR(status.st_mode):
                if not is_wanted(path) or not is_output(os.path.join(path, "")):
                    continue
                folders.enter(path)
            found[path] = status
    return found
