"""Decides what a command does if its run has written files long after the last savepoint.

The command starts from its first line. A script of one process keeps the stale savepoint in reserve until the
new attempt has one of its own, and returns to it only with --from or REITOS_CONTINUE=stale. That is safe
because every run of the same code records its changes in that savepoint's undo log. An attempt that would not,
as after an edit, gives the reserve up, and so does the loss of the log.
"""

from __future__ import annotations

import reitos.script
from reitos.autosave.files.checks import evidence, newer_work
from reitos.autosave.files.checks.evidence import Gather
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.saving.timeline.execution import Execution, key_of
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.script import Refused, report
from reitos.script.common.run_file import RunFile
from reitos.script.common.source import Script
from reitos.state.common import continue_options
from reitos.wording import losses
from reitos.wording.messages import message


def starts_plainly(found: Autosave, files: WrittenFiles, gather: Gather = evidence.alone) -> bool:
    """Returns whether the script is to run from its first line instead of continuing, and reports why.

    If a stale savepoint holds far more work than the newer files, this returns False, and loading it asks.
    """
    newer = newer_work.find_unless_waived(found.undo_log, files, gather)
    if newer is None or not newer.supersedes:
        return False
    report(newer.describe_plain_start(found.time))
    return True


def starts_with_reserve(found: Autosave, files: WrittenFiles, file: RunFile, script: Script) -> bool:
    """Returns whether the script is to run from its first line with `found` in reserve, and reports that."""
    if reitos.script.notices_file:  # a cell that repeats its command gives it another run file
        return False
    if not file.has_same_command(script) or not files.would_extend_log(script.text, found.undo_log):
        return False
    newer = newer_work.find_unless_waived(found.undo_log, files)
    if newer is None or not newer.supersedes:
        return False
    file.keep_in_reserve(key_of(found.name))
    report(newer.describe_reversible_start(found.time, found.version))
    return True


def returns_to_reserve(reserve: Autosave, files: WrittenFiles, file: RunFile, script: Script) -> bool:
    """Returns whether the user has chosen the reserve, which then becomes the current run. Raises Refused."""
    if continue_options.STALE not in continue_options.chosen():
        return False
    file.require_same(script)
    if files.find_log(reserve.undo_log) is None:
        raise Refused(message("reserve-without-log", time=reserve.time))
    file.return_to_reserve()
    return True


def report_at_exit(execution: Execution, saved_at: str, where: str | None) -> None:
    """Says where the same command continues, and qualifies that while the user can still choose.

    A diverged run has had other advice. A cell hides the notice, but learns from it that the run is unfinished.
    """
    if execution.divergence and not reitos.script.notices_file:
        return
    cause = message("run-paused") if execution.is_paused else ""
    report(losses.join([cause, message("command-continues", time=saved_at, where=where)], " "))
    if execution.unsaved.is_stale or (execution.unsaved.is_behind and execution.state_files.has_any):
        report(message("savepoint-outlived"))
