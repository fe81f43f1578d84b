"""Finds the user's answer to the plan of a cell or script, and stops the run unless that answer suffices.

This file collects the answer, and planning/consent.py judges it. An answer has these sources:

- The words of REITOS_CONTINUE (state/common/continue_options.py). `--apply` arrives as one of them.
- The option that accepts an inexact savepoint.
- What the user accepted for this savepoint before the run was killed (acceptance.py).

A new word that accepts a line of the plan needs no code here. Add it to continue_options.WORDS, to the `words`
of that Change, and to the table in docs/reference/continuing.md.
"""

from __future__ import annotations

import os
import sys
from dataclasses import replace

from reitos.autosave.continuing import acceptance
from reitos.autosave.files.rewind import shown
from reitos.autosave.planning import consent, report
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.records import markers
from reitos.autosave.records.command import Command
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline.savepoints import Autosave, quote_command
from reitos.state.common import continue_options, late_checks
from reitos.state.common.restored import abridged
from reitos.state.process import modules
from reitos.wording.messages import message


def _add_late_checks(plan: ChangePlan, cell: RunningCell, autosave: Autosave) -> None:
    """Adds a line for each check that has stopped an earlier attempt of any rank after its plan.

    The lines need no consent, because the checks run again. A new `--apply` overrules the checks, but one that
    was carried over a kill does not. Each word of late_checks.WORDS needs its own note here.
    """
    log = cell.files.find_log(autosave.undo_log)
    checks = late_checks.current = late_checks.LateChecks(log, autosave.trains)
    for word in sorted(set(cell.execution.gather("late checks", checks.list_failed()))):
        note = message("batches-differed")
        plan.add(Change(Kind.FILE, "the last attempt", Verdict.CERTAIN, note=note, is_unavoidable=True))
        if continue_options.has_just_accepted():
            checks.accepted.append(word)


def require(plan: ChangePlan, cell: RunningCell, autosave: Autosave, command: Command) -> None:
    """Raises PlanStopped unless the run may continue with the plan. All ranks of a job must call it."""
    def quote(option: str) -> str:
        """Returns the command that continues this savepoint with the option, for a message."""
        parts = [replace(autosave, needs_number=True).command, option]
        if command.rerun and option != markers.AS_SAVED:
            parts += markers.RERUN, ",".join(map(str, command.rerun))
        return quote_command(" ".join(parts))

    words = continue_options.chosen()
    if autosave.accepts_inexact:
        words.add(continue_options.INEXACT)
    accepts = continue_options.APPLY in words
    shown_id = os.environ.get(continue_options.SHOWN_PLAN, "")
    if shown_id == continue_options.EARLIER_PLAN:
        # APPLY was carried over a kill, so it accepts only the lines that the user accepted then.
        shown_id = ""
        earlier = acceptance.read(cell.files, autosave)
        is_outdated = bool(earlier.command) and not earlier.holds(cell.source)
        accepts = earlier.covers(plan) and not is_outdated
        # `command` is empty if there is no record. Continuing with edited code would have left one.
        has_new_code = not earlier.command and any(change.kind is Kind.CODE for change in plan.changes)
        # A cell takes edits without a question, so the plan may have no line that needs consent. Nobody has
        # asked for an automatic attempt, so this line stops it.
        if command.is_automatic and (is_outdated or has_new_code):
            plan.add(Change(Kind.FILE, "files", Verdict.CONFIRM, note=message("changed-since-accepted")))
            accepts = False
    _add_late_checks(plan, cell, autosave)
    seen = None
    if continue_options.has_just_accepted() and not shown_id and continue_options.CHANGED_PLAN not in words:
        seen = acceptance.update_shown(cell, autosave)
    answer = consent.Answer(accepts, shown_id, is_shared=plan.has_programs or cell.host.is_script,
                            is_dry_run=command.dry_run, words=words, seen=seen)
    try:
        consent.require(plan, answer, cell.execution.gather, quote)
    except consent.PlanStopped as stopped:
        acceptance.update_shown(cell, autosave, stopped.digests)
        raise
    # The run continues, so record what was accepted. The callback below outlives the plan, and these copies
    # keep none of the program's objects alive.
    copies = [report.read_change(report.record_change(each)) for each in plan.changes]
    plan_copy = ChangePlan(plan.version, plan.place, copies)
    acceptance.store(plan_copy, cell, autosave, accepts)
    # Record it again once the files are rewound. By then a new host has an undo log, and a rebuilt run has
    # imported its modules.
    cell.execution.rewound.subscribe(lambda: acceptance.store(plan_copy, cell, autosave, accepts))


def describe_drift(cell: RunningCell, *edited: str) -> str:
    """Returns a notice about the changes that a run has left out by continuing as saved, or an empty string."""
    sources = [str(sys.modules[name].__file__) for name in modules.edited()]
    names = dict.fromkeys(map(shown, [*edited, *sources, *cell.inputs.list_changed()]))
    if not names:
        return ""
    return message("continued-with-drift", names=abridged(list(names)))
