"""Keeps the files of a job's unfinished attempts from the command's own lines, such as `rm -rf out`.

The command's processes record their changes in a journal (autosave/files/journal.py), and the observing library
keeps each file of the unfinished attempts just before they destroy it. When a step starts and when the command
ends, settle() gives those files their kept names and says where they are. A step that continues first gets back
the files that its run has written.

The journal and the list of kept files are in the job's folder, so after a kill the next attempt settles them.
Functions raise OSError, and each file is then in its place or kept.
"""

from __future__ import annotations

import contextlib
import fcntl
import filecmp
import os
import shutil
import time
from collections.abc import Collection
from typing import Any, NamedTuple

from reitos.autosave.files import aside, kept_copies, other_writers
from reitos.autosave.files.journal import Journal, Keeping, Observed, drop_precious
from reitos.autosave.files.nodes import node_at
from reitos.autosave.files.rewind import shown
from reitos.script import report
from reitos.script.common import earlier_attempts, job
from reitos.script.common.earlier_attempts import Period
from reitos.script.common.job import Attempt
from reitos.script.steps import step_files
from reitos.state.common.ignored_paths import is_followed
from reitos.state.common.restored import abridged
from reitos.wording.messages import message


class Kept(NamedTuple):
    path: str
    name: str
    inode: str  # of the original; see nodes.py
    mtime_ns: int


def journal_of(attempt: Attempt) -> Journal:
    journal = Journal(f"{attempt.folder}/{job.WRITES}", attempt.settings["data"])
    if earlier := earlier_attempts.of_job(attempt.path):
        journal.keeping = Keeping(False, *earlier, results_from_ns=earlier.start_ns)
    return journal


def _take(observed: Observed) -> Kept | None:
    """Moves a file that the library has kept to its kept name, unless it is no output or has not changed."""
    path, was = observed.change.path, observed.was
    kept = None
    if observed.is_refused:
        report(message("change-refused", path=shown(path)))
    if was and os.path.exists(observed.kept) and is_followed(path) and node_at(path) != was:
        if not observed.keeps_nothing():
            kept = Kept(path, kept_copies.move_aside(observed.kept, path), was.inode, was.mtime_ns)
    drop_precious(observed)
    return kept


def _put_back(kept: Kept) -> None:
    """Keeps the inode, by which the run's undo log knows the file."""
    present = node_at(kept.path)
    if present and present.size and not filecmp.cmp(kept.name, kept.path, shallow=False):
        aside.keep_copy(kept.path)  # what the command's lines have written
    if present and present.inode == kept.inode:
        shutil.copy2(kept.name, kept.path)
        os.unlink(kept.name)
    else:
        os.makedirs(os.path.dirname(kept.path), exist_ok=True)
        shutil.move(kept.name, kept.path)
    aside.remove_empty_folders(kept.name)


def _return_files(files: list[Kept], prepared: Period, streams: Collection[str]) -> None:
    """Puts back the oldest version of each path, given the files that are newer than a run's start.

    What the command's lines have `prepared` for the step, such as its settings, does not return, because the
    user may have edited those lines. Neither does a log that a process of this attempt has open.
    """
    in_use = {*streams, *other_writers.held_by_others({each.path for each in files})}
    returned: set[str] = set()
    for each in files:
        if prepared.start_ns <= each.mtime_ns <= prepared.end_ns or not os.path.exists(each.name):
            continue
        if each.path not in in_use and each.path not in returned:
            _put_back(each)
            returned.add(each.path)
    if returned:
        report(message("command-files-returned", files=abridged(sorted(map(shown, returned)))))


def settle(attempt: Attempt, run: dict[str, Any] | None = None, streams: Collection[str] = (),
           step: str = "") -> None:
    """run: the run file's record of a step that is about to load its savepoint.

    streams: where that step's standard output and error go.
    step: the start of the paths of its files. An input that the command has prepared again stays, since the
    kept version may be the next setting of a sweep.
    """
    journal = journal_of(attempt)
    journal.open()
    path = f"{journal.folder}/kept"
    with open(f"{journal.folder}/lock", "ab") as lock:
        with contextlib.suppress(OSError):  # a file system without locks
            fcntl.flock(lock, fcntl.LOCK_EX)
        index = job.read_json(path) or {"files": []}  # it also has each run's last period of preparation
        with journal.drain() as calls:
            new = list(filter(None, map(_take, calls)))
            index["files"] += new
            job.write_json(path, index)
        if run:
            files = [Kept(*fields) for fields in index["files"]]
            key, started_ns = run["reitos_run"], run.get("started_ns", 0)
            facts = step_files.read_facts(step, takes_last=True)
            newer = [each for each in files
                     if each.mtime_ns > started_ns and not step_files.is_intact_input(each.path, facts)]
            _return_files(newer, Period(*index.get(key, (0, 0))), streams)
            index["files"] = [each for each in files if each.mtime_ns <= started_ns]
            index[key] = attempt.started_ns, time.time_ns()
            job.write_json(path, index)
        if run or calls:  # copies may have been dropped or put back
            journal.configure(journal.keeping, forgets_results=True)
    if first := next((each for each in new if os.path.exists(each.name)), None):
        report(message("later-file-kept", path=shown(first.path), kept=shown(first.name)))
