"""Copies, before a run goes back, the later results that native code or child processes may overwrite.

Such writes raise no audit event, so later_files.py cannot keep these files when the time comes. Either all of
them are copied, or going back is refused and no copy remains. A file that another process deletes meanwhile
needs no copy.
"""

from __future__ import annotations

import collections
import contextlib
import errno
import os
from collections.abc import Collection, Iterator

from reitos.autosave.files import aside
from reitos.autosave.files.nodes import FILE, Node, free_bytes, survey
from reitos.autosave.files.undo_steps import UndoSteps
from reitos.autosave.files.records import OTHER_WRITER, UNSEEN_WRITER, Changes
from reitos.autosave.files.rewind import shown
from reitos.autosave.files.without_log import NO_LOG
from reitos.state.common import continue_options, late_checks
from reitos.state.common.restored import abridged
from reitos.state.frames import NotResumable
from reitos.wording.messages import message

FREE_SHARE = 2  # the run needs the rest


def find(steps: UndoSteps, changes: Changes, seen: Collection[str]) -> dict[str, Node]:
    """Returns the files to copy. seen: those that the cell is known to open through Python."""
    paths = []
    for path, why in steps.obstacles.items():
        is_unknown = why == NO_LOG and path not in seen
        may_be_childs = why == OTHER_WRITER and changes.has_run_programs()
        if why == UNSEEN_WRITER or is_unknown or may_be_childs:
            paths.append(path)
    return {path: node for path, node in survey(paths).items() if node and node.kind == FILE and node.size}


@contextlib.contextmanager
def _unless_vanished(path: str) -> Iterator[None]:
    """Ignores the block's failure if the file no longer exists."""
    try:
        yield
    except OSError:
        try:
            os.lstat(path)
        except (FileNotFoundError, NotADirectoryError):
            return
        raise


def _check_space(files: dict[str, Node]) -> None:
    needed: collections.Counter[int] = collections.Counter()  # by device
    for path in files:
        with _unless_vanished(path):
            size = os.lstat(path).st_size
            device = os.stat(os.path.dirname(path)).st_dev
            needed[device] += size
            if needed[device] > free_bytes(path) // FREE_SHARE:
                raise OSError(errno.ENOSPC, "copies would take over half of the free disk space")


def copy_all(files: dict[str, Node]) -> list[str]:
    """Returns the names of the copies. Raises NotResumable."""
    copies = []
    try:
        _check_space(files)
        for path in files:
            with _unless_vanished(path):
                copies.append(aside.keep(path, [aside.copy], announce=lambda path, kept: None))
    except OSError as error:
        for kept in copies:
            os.unlink(kept)
            aside.remove_empty_folders(kept)
        if not late_checks.current.must_stop(continue_options.KEEP_FILES):
            return []
        largest_first = sorted(files, key=lambda path: -files[path].size)
        raise NotResumable(message("results-cannot-be-kept", paths=abridged([*map(shown, largest_first)]),
                                   why=error.strerror or error)) from error
    return copies
