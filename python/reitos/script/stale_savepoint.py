"""Decides what a command does if its run has written files long after the last savepoint."""

from __future__ import annotations

from reitos.autosave.checks import evidence, newer_work
from reitos.autosave.checks.evidence import Gather
from reitos.autosave.execution import Execution
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.savepoints import Autosave
from reitos.script import report
from reitos.state.common.messages import message


def starts_plainly(found: Autosave, files: WrittenFiles, gather: Gather = evidence.alone) -> bool:
    """Returns whether the script is to run from its first line instead of continuing, and reports why.

    If a stale savepoint holds far more work than the newer files, this returns False, and loading it asks.
    """
    newer = newer_work.find_unless_waived(found.undo_log, files, gather)
    if newer is None or not newer.supersedes:
        return False
    report(newer.describe_plain_start(found.time))
    return True


def warn_at_exit(execution: Execution) -> None:
    """Qualifies the notice that the same command continues, while the user can still choose."""
    if execution.unsaved.is_stale:
        report(message("savepoint-outlived"))
