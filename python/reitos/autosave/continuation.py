"""Loads a savepoint, for its cell to continue or for the user to look at, and keeps the later changes."""

from __future__ import annotations

import contextlib
import os
import sys
import textwrap
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

from reitos.autosave import NotResumable, file_guard
from reitos.autosave.clocks.downtime import Downtime
from reitos.autosave.command import Command
from reitos.autosave.constants import Constants
from reitos.autosave.continued_output import ContinuedOutput
from reitos.autosave.corrections.corrections import Corrections
from reitos.autosave.execution import key_of
from reitos.autosave.going_back import GoingBack
from reitos.autosave.merge import markers
from reitos.autosave.merge.later_changes import LaterChanges
from reitos.autosave.needs import Needs
from reitos.autosave.planning import consent, report
from reitos.autosave.planning.changes import ChangePlan
from reitos.autosave.position import Resumption, repeats_command, waits_for_command
from reitos.autosave.running_cell import VARIABLE, RunningCell
from reitos.autosave.savepoints import Autosave, quote_command
from reitos.state.common import continue_options
from reitos.state.objects import findings, generators
from reitos.state.pytorch import displaced, torch_options
from reitos.state.restoring import placement, saved_locals
from reitos.state.restoring.checkout import Checkout
from reitos.wording import losses
from reitos.wording.losses import code_of
from reitos.wording.messages import message

LOCALS_WIDTH = 200  # characters that list the variables of one function


def restore_variables(checkout: Checkout, autosave: Autosave, head: int | None,
                      opens: bool = False) -> tuple[Any, list[str]]:
    """Returns the saved description of the running cell, if any, and what the user should know."""
    namespace = checkout.host.namespace
    checkout.changes.load_all()
    present, continues = dict(namespace), not autosave.obstacle and not opens
    with continue_options.preserved():
        missing, _, notes = checkout.replace(autosave.version, head, continues=continues or opens)
    running = namespace.pop(VARIABLE, None)
    if running is None and continues:
        raise NotResumable(message("loops-not-restored", why=missing.get(VARIABLE)))
    reopened = ()
    if running and continues:
        reopened = running.get("files", ())  # see legacy/
        notes = [note for note in notes if not isinstance(note, losses.Aside)]
        if "frames" in running:
            needs = Needs(running["frames"], namespace, findings.Findings(), [])
            if name := needs.find_missing({name: missing[name] for name in missing if name != VARIABLE}):
                raise NotResumable(message("needed-variable-not-restored", name=name, why=missing[name]))
    lacking = [name for name in missing if name != VARIABLE and name not in reopened]
    # A variable that is in the savepoint must not keep its value from before the cell.
    unloaded = checkout.recovery.unloaded.reasons()
    for name in lacking:
        if name in unloaded and name in present and continues:
            raise NotResumable(message("present-variable-not-restored", name=name, why=missing[name]))
    kept = [name for name in lacking if name in present and name not in unloaded]
    namespace.update((name, present[name]) for name in kept)
    if kept:
        text = message("left-as-before", names=", ".join(kept))
        notes.insert(0, losses.note(text, losses.INEXACT, kept))
    if lost := [name for name in lacking if name not in kept]:
        text = message("not-in-savepoint", names=", ".join(f"{name} ({missing[name]})" for name in lost))
        notes.insert(0, losses.note(text, losses.LOST, lost))
    return running, [losses.with_name(note, VARIABLE, "a local variable") for note in notes]


def _restore_exactly(checkout: Checkout, autosave: Autosave, head: int) -> tuple[Any, list[str]]:
    """Some differences show only once an object is rebuilt. Between statements, they only cause a notice."""
    with findings.collecting() as found:
        running, notes = restore_variables(checkout, autosave, head)
        inexact = autosave.inexact
        if not inexact and "frames" in running and code_of(autosave.where) != "place-before-line":
            inexact = Needs(running["frames"], checkout.host.namespace, found, []).find_inexact()
    if inexact and not autosave.accepts_inexact:
        raise NotResumable(message("savepoint-inexact", why=inexact))
    if inexact:
        notes.insert(0, message("results-may-differ", why=inexact))
    return running, notes


def _restore_stopped(checkout: Checkout, autosave: Autosave, head: int | None) -> tuple[Any, list[str]]:
    """As restore_variables(), for a cell that will not run."""
    modes = torch_options.capture_scoped()
    running, notes = restore_variables(checkout, autosave, head, opens=True)
    if "torch" in sys.modules and (failure := torch_options.restore(sys.modules["torch"], modes)):
        notes.append(failure)  # nothing will exit the cell's `with` blocks
    return running, notes


def _marker(verb: str, autosave: Autosave, command: Command) -> markers.Marker:
    accepted = None
    if command.apply and command.source and not command.dry_run:
        accepted = markers.Edits("" if command.source == autosave.source else command.source, command.unrun)
    return markers.Marker(verb, autosave.version, command.as_saved, command.rerun, key_of(autosave.name),
                          accepted)


def restore_snapshot(checkout: Checkout, autosave: Autosave, command: Command) -> tuple[list[str], bool]:
    """For a cell that cannot continue. Raises NotResumable.

    Returns notes, and whether the savepoint has local variables, which this does not restore.
    """
    later = LaterChanges(checkout, _marker(markers.CONTINUE, autosave, command), is_snapshot=True)
    with _merging(checkout, later):
        running, notes = _restore_stopped(checkout, autosave, None)
        has_locals = bool((running or {}).get("frames", {}).get("functions"))
        del running  # its tensors must not take the GPU memory of the notebook's
        later.merge(None)
    checkout.host.namespace.update(later.redefined)
    if later.has_steps:
        checkout.changes.forget()
        checkout.saver.savepoint(0)
    return later.notes + notes + placement.after_checkout(checkout.host), has_locals


def open_savepoint(checkout: Checkout, autosave: Autosave, command: Command) -> list[str]:
    """`%reitos open`. The running cell's save records the result. Raises NotResumable."""
    later = LaterChanges(checkout, _marker(markers.OPEN, autosave, command))
    with _merging(checkout, later):
        running, notes = _restore_stopped(checkout, autosave, later.head)
        later.merge((running or {}).get("frames"))
    checkout.host.namespace.update(later.redefined)
    lines: list[str] = [message("savepoint-opened", count=autosave.count, savepoint=autosave.describe())]
    if autosave.obstacle and not autosave.inexact:
        lines = [message("savepoint-opened-to-read", count=autosave.count, savepoint=autosave.describe(),
                         why=autosave.obstacle)]
    for name, holder in later.frames.holders.items():
        listed = ", ".join(vars(holder)) or "no variables"
        lines.append(f"  {name}: {textwrap.shorten(listed, LOCALS_WIDTH, placeholder=' ...')}")
    lines += saved_locals.describe_unsaved({f"{name}.{local}": value
                                            for name, holder in later.frames.holders.items()
                                            for local, value in vars(holder).items()})
    if autosave.is_earlier:
        lines += GoingBack(checkout.saver.ask, autosave.version).on_opened(key_of(autosave.name))
    return lines + later.notes + notes + placement.after_checkout(checkout.host)


@contextlib.contextmanager
def _undone_on_failure(checkout: Checkout) -> Iterator[Callable[[], None]]:
    """Yields a function that frees the saved variables. A failure then loads them from their version."""
    namespace = checkout.host.namespace
    checkout.changes.load_all()
    version, present = checkout.settled(), dict(namespace)
    names, unsaved = set(present), checkout.changes.unsaved_names()

    def free_saved() -> None:
        for name in names - unsaved:
            present.pop(name, None)

    try:
        with generators.trial_load() as loaded:
            yield free_saved
            loaded.clear()
    except BaseException:
        try:
            if version:
                with generators.trial_load():
                    checkout.replace(version)  # also for what lies outside the variables, such as settings
        finally:
            for name in namespace.keys() - names:
                del namespace[name]
            namespace.update(present)
            checkout.changes.forget()
        raise


@contextlib.contextmanager
def _merging(checkout: Checkout, later: LaterChanges) -> Iterator[Callable[[], None]]:
    """As _undone_on_failure(), around a load that keeps the later changes."""
    try:
        later.prepare()
        with _undone_on_failure(checkout) as free_saved:
            if later.runs_cells:  # they may change any of the present objects
                free_saved()
            yield free_saved
    except BaseException:
        later.abandon()
        raise
    later.commit()


def _require_consent(plan: ChangePlan, autosave: Autosave, cell: RunningCell, command: Command) -> None:
    """Raises PlanStopped or FilesDiffer unless the cell may continue with the plan."""
    def quote(option: str) -> str:
        words = [replace(autosave, needs_number=True).command, option]
        if command.rerun and option != markers.AS_SAVED:
            words += markers.RERUN, ",".join(map(str, command.rerun))
        return quote_command(" ".join(words))

    if not command.dry_run:
        file_guard.refuse_if_only_finding(plan)
    answer = consent.Answer(accepts=continue_options.APPLY in continue_options.chosen() and not plan.is_newer,
                            shown_id=os.environ.get(continue_options.SHOWN_PLAN, ""),
                            is_shared=plan.has_programs or cell.host.is_script, is_dry_run=command.dry_run)
    consent.require(plan, answer, cell.execution.gather, quote)


def load(checkout: Checkout, output: ContinuedOutput, constants: Constants, autosave: Autosave,
         cell: RunningCell, command: Command, corrections: Corrections) -> dict[str, float] | None:
    """Prepares `cell` to continue. Until it ends, a crash still restores the state before this call.

    Returns the savepoint's reading of the execution's WorkClock, if it has one.
    """
    if unknown := continue_options.chosen().difference(continue_options.WORDS):
        raise NotResumable(message("unknown-continue-option", word=min(unknown),
                                   known=", ".join(continue_options.WORDS)))
    later = LaterChanges(checkout, _marker(markers.CONTINUE, autosave, command))
    plan = ChangePlan(autosave.version, autosave.where)
    file_guard.check_newer_work(plan, cell.execution, autosave)
    if not command.dry_run:
        file_guard.refuse_if_only_finding(plan)  # without the cost of loading
    with _merging(checkout, later) as free_saved:
        running, notes = _restore_exactly(checkout, autosave, later.head)
        if running.get("where", autosave.where) != autosave.where:
            raise NotResumable(message("position-differs", where=running["where"]))
        has_waited = "frames" in running and waits_for_command(running["frames"])
        if "frames" in running:
            plan.has_programs = repeats_command(running["frames"]) or file_guard.has_started_ranks(cell)
        notes += file_guard.check_outputs(plan, cell, running.get("written"), has_waited)
        changed_inputs = cell.inputs.draft(running, plan, cell.execution.gather)
        downtime = Downtime(checkout.host, cell.source, autosave.count, running.get("clocks"))
        if later.has_steps and "frames" in running:
            downtime.before_later_changes(running["frames"])
        notebook = None
        if "frames" in running and not checkout.host.is_script:
            from reitos.autosave.setup.notebook import NotebookChanges
            notebook = NotebookChanges(checkout, later, autosave, command, running, changed_inputs)
            notebook.merge(corrections)
        else:
            later.merge(running.get("frames"))
        if displaced.waiting():
            free_saved()
            if placement.after_checkout(checkout.host):
                raise NotResumable(message("tensors-do-not-fit"))
        if "frames" in running:
            cell.resumption = corrections.resume(running["frames"], later.redefined)
            if notebook:
                cell.amendments = notebook.draft(plan, corrections)
            if checkout.host.is_script and (changed_inputs or corrections.needs_setup):
                from reitos.autosave.setup.rerun import SetUp
                SetUp(checkout, corrections, changed_inputs, plan, running.get("written")).draft_script()
            corrections.draft(plan)
        else:
            from reitos.autosave.legacy.positions import LegacyResumption
            corrections.require_unedited()
            cell.namespace.update(later.redefined)
            cell.resumption = LegacyResumption(running, autosave.where, constants, cell.namespace)
        _require_consent(plan, autosave, cell, command)
        plan.apply()
        corrected = corrections.finish()
        notes[:0] = report.describe_applied(plan)
        notes += cell.execution.rewind_files(running.get("written"), has_waited)
        notes += cell.inputs.commit(running, checkout.saver.ask, autosave.parent)
    notes = corrected + later.notes + notes
    cell.applied_changes = list(dict.fromkeys([*corrections.applied, *later.applied]))
    if isinstance(cell.resumption, Resumption):
        notes += downtime.skip(cell.resumption.position, is_edited=cell.source != autosave.source)
    if downtime.has_moved:
        checkout.saver.state.note_code(None)  # the cell's code does not show these changes
    checkout.saver.coalescer.note_continued(running.get("includes", []))
    output.begin(autosave, running.get("transcript"), notes)
    work: dict[str, float] | None = running.get("work")
    cell.execution.resume_clocks(work, running.get("written"))
    return work
