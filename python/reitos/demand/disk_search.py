"""Searches a job's or pod's own disks for what its user has written, by any means.

The search is breadth-first from each mount point and temporary folder, and reports the outermost entries that
have changed. It passes through a few levels of folders that the user cannot write to, as above
/scratch/local/USER. It stops at a bound, and then names the writable folders that it has not read.
"""

from __future__ import annotations

import collections
import contextlib
import os
import re
import stat
import sys
from collections.abc import Callable, Iterable
from typing import NamedTuple

from reitos.autosave.files import events
from reitos.demand.file_search import SYSTEM
from reitos.demand.mounts import is_below

ENTRIES_MAX = 20_000  # below one root; the search follows each cell
READ_ONLY_DEPTH = 3
SERVICE_FOLDERS = "/var/spool", "/var/log", "/var/lib", "/var/cache"
# In a root. These mean something only to running processes.
RUNTIME_FILE = re.compile(r"\.|reitos|sem\.|torch_\d|psm_|nccl-|cuda\.|krb5cc|__KMP|nvidia-mps|ray$|dask-")
UNREADABLE = FileNotFoundError, NotADirectoryError, PermissionError


class Findings(NamedTuple):
    changed: set[str]
    unread: set[str]


def is_of_another_job(folder: str) -> bool:
    """A daemon's data folder, or /scratch/job-12 beside this job's /scratch/job-13."""
    parent, name = os.path.split(folder)
    if job := os.environ.get("SLURM_JOB_ID"):
        own = re.sub(rf"(?<!\d)\d{{{len(job)}}}(?!\d)", job, name, count=1)
        # With a shorter ID, the folders might be checkpoint-500 and checkpoint-600.
        if len(job) > 4 and own != name and os.path.isdir(os.path.join(parent, own)):
            return True
    return os.path.exists(os.path.join(folder, "run/reitosd.lock"))


class DiskSearch:
    """is_wanted: whether a path is on such a disk. Nothing else is touched, so a hung mount does no harm."""

    def __init__(self, roots: Iterable[str], is_wanted: Callable[[str], bool]) -> None:
        self._roots, self._is_wanted = set(roots), is_wanted
        self._skipped = {*self._roots, *SERVICE_FOLDERS, sys.prefix, sys.base_prefix}

    def changed_since(self, since_ns: int, known: set[str]) -> Findings:
        """Leaves out the paths in `known`, and reports no folder above them."""
        findings = Findings(set(), set())
        for root in filter(self._may_have_outputs, self._roots):
            self._search(root, since_ns, known, findings)
        return findings

    def _may_have_outputs(self, folder: str) -> bool:
        inside = os.path.join(folder, "file")
        return (not SYSTEM.match(inside) and self._is_wanted(folder) and events.is_output(inside)
                and not is_of_another_job(folder))

    def _search(self, root: str, since_ns: int, known: set[str], findings: Findings) -> None:
        pending, budget = collections.deque([(root, 0)]), ENTRIES_MAX
        while pending:
            folder, depth = pending.popleft()
            is_writable = os.access(folder, os.W_OK)
            if not is_writable and depth > READ_ONLY_DEPTH:
                continue
            with contextlib.suppress(*UNREADABLE), os.scandir(folder) as entries:
                for entry in entries:
                    if (budget := budget - 1) < 0:
                        if is_writable:
                            findings.unread.add(folder)
                        break
                    path = entry.path
                    if path in known or path in self._skipped or (not depth and RUNTIME_FILE.match(entry.name)):
                        continue
                    is_folder = entry.is_dir(follow_symlinks=False)
                    if is_folder and not self._may_have_outputs(path):
                        continue
                    if _has_changed(path, since_ns) and not (is_folder and self._is_container(path, known)):
                        findings.changed.add(path)
                    elif is_folder:
                        pending.append((path, depth + 1))

    def _is_container(self, folder: str, known: set[str]) -> bool:
        return bool(SYSTEM.match(folder)) or any(is_below(path, folder) for path in (*self._skipped, *known))


def _has_changed(path: str, since_ns: int) -> bool:
    try:
        status = os.lstat(path)
    except UNREADABLE:
        return False
    return status.st_uid == os.geteuid() and status.st_ctime_ns >= since_ns and not stat.S_ISLNK(status.st_mode)
