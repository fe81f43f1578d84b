"""Searches the disks for what a notebook may have written, from the places that its FileActivity gives.

changed_since() finds the rest on a job's or pod's own disks, breadth-first from each mount point and temporary
folder. It passes through a few levels of folders that the user cannot write to, as above /scratch/local/USER.
"""

from __future__ import annotations

import contextlib
import glob
import itertools
import os
import pathlib
import re
import stat
import sys
import tempfile
from collections.abc import Callable, Collection, Iterable

from reitos.autosave.files import events
from reitos.demand.mounts import is_below
from reitos.state.common.disk_walk import UNREADABLE, DiskWalk
from reitos.state.common.ignored_paths import RUNTIME_FILE, SERVICE_FOLDERS, SYSTEM, TEMPORARY, is_output

MATCHES_MAX = 2000  # of all patterns together
ENTRIES_MAX = 20_000  # below one root; the search follows each cell
READ_ONLY_DEPTH = 3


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


def outermost(paths: set[str]) -> list[str]:
    return sorted(path for path in paths if paths.isdisjoint(map(str, pathlib.PurePath(path).parents)))


def walk(top: str, is_named: bool, is_wanted: Callable[[str], bool],
         limit: int) -> tuple[dict[str, os.stat_result], bool]:
    """Returns (files, links and folders, except for caches; whether that is all). Links are not followed."""
    found: dict[str, os.stat_result] = {}
    folders = DiskWalk((), limit)
    for path in itertools.chain([top], (entry.path for _, entries in folders for entry in entries)):
        with contextlib.suppress(*UNREADABLE):
            status = os.lstat(path)
            if stat.S_ISDIR(status.st_mode):
                is_candidate = is_wanted(path) and (is_named or not is_of_another_job(path))
                if is_candidate and is_output(os.path.join(path, "")):
                    found[path] = status
                    folders.enter(path)
            elif stat.S_IFMT(status.st_mode) in (stat.S_IFREG, stat.S_IFLNK):
                if path != top or is_output(path):
                    found[path] = status
    return found, not folders.unread


def is_of_another_job(folder: str) -> bool:
    """Returns whether it is a daemon's data folder, or like /scratch/job-12 beside our /scratch/job-13."""
    parent, name = os.path.split(folder)
    if job := os.environ.get("SLURM_JOB_ID"):
        own = re.sub(rf"(?<!\d)\d{{{len(job)}}}(?!\d)", job, name, count=1)
        # With a shorter ID, the folders might be checkpoint-500 and checkpoint-600.
        if len(job) > 4 and own != name and os.path.isdir(os.path.join(parent, own)):
            return True
    return os.path.exists(os.path.join(folder, "run/reitosd.lock"))


def changed_since(since_ns: int, roots: Collection[str], known: set[str],
                  is_wanted: Callable[[str], bool]) -> tuple[set[str], set[str]]:
    """Returns (outermost changed paths, unread writable folders), without `known` and the folders above it.

    is_wanted: whether a path is on such a disk. Nothing else is touched, so a hung mount does no harm.
    """
    skipped = {*known, *roots, *SERVICE_FOLDERS, sys.prefix, sys.base_prefix}
    changed, unread = set[str](), set[str]()
    for root in (root for root in set(roots) if _may_have_outputs(root, is_wanted)):
        walk = DiskWalk([root], ENTRIES_MAX)
        for entry in (entry for folder, entries in walk for entry in entries
                      if folder != root or not RUNTIME_FILE.match(entry.name)):
            path = entry.path
            if path in skipped:
                continue
            is_folder = entry.is_dir(follow_symlinks=False)
            if is_folder and not _may_have_outputs(path, is_wanted):
                continue
            if _has_changed(path, since_ns) and not (is_folder and _is_container(path, skipped)):
                changed.add(path)
            elif is_folder:
                depth = path.count(os.sep) - root.rstrip(os.sep).count(os.sep)
                if depth <= READ_ONLY_DEPTH or os.access(path, os.W_OK):
                    walk.enter(path)
        unread.update(folder for folder in walk.unread if os.access(folder, os.W_OK))
    return changed, unread


def _may_have_outputs(folder: str, is_wanted: Callable[[str], bool]) -> bool:
    inside = os.path.join(folder, "file")
    return (not SYSTEM.match(inside) and is_wanted(folder) and is_output(inside)
            and not is_of_another_job(folder))


def _is_container(folder: str, skipped: set[str]) -> bool:
    return bool(SYSTEM.match(folder)) or any(is_below(path, folder) for path in skipped)


def _has_changed(path: str, since_ns: int) -> bool:
    try:
        status = os.lstat(path)
    except UNREADABLE:
        return False
    return status.st_uid == os.geteuid() and status.st_ctime_ns >= since_ns and not stat.S_ISLNK(status.st_mode)
