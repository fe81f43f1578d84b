"""Loads a savepoint, for its cell to continue or for the user to look at, and keeps the later changes.

To continue, load() makes a plan, asks for consent and applies the plan (docs/internals/design.md). If any of
these steps raises an exception, as a stop and a dry run do, the variables from before the load are put back.
"""

from __future__ import annotations

import contextlib
import sys
import textwrap
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from reitos.autosave import NotResumable
from reitos.autosave.checking.reach.needs import Needs
from reitos.autosave.checking.witness.verifier import Verifier
from reitos.autosave.clocks.downtime import Downtime
from reitos.autosave.continuing import answers, file_guard, loader_replay
from reitos.autosave.continuing.continued_output import ContinuedOutput
from reitos.autosave.continuing.corrections.corrections import Corrections
from reitos.autosave.continuing.merge.later_changes import LaterChanges
from reitos.autosave.files.checks import evidence
from reitos.autosave.files.inputs.changed import ChangedInputs
from reitos.autosave.files.stored import Written
from reitos.autosave.frames.constants import Constants
from reitos.autosave.frames.position import Position, Resumption, repeats_command, waits_for_command
from reitos.autosave.planning import report
from reitos.autosave.planning.changes import ChangePlan
from reitos.autosave.records import markers, ways
from reitos.autosave.records.command import Command
from reitos.autosave.records.fork_point import ForkPoint
from reitos.autosave.records.savepoint import SavedCell
from reitos.autosave.saving.running_cell import VARIABLE, RunningCell
from reitos.autosave.saving.timeline.execution import GoingBack, key_of
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.state.common import continue_options
from reitos.state.objects import findings, generators, restored_threads
from reitos.state.pytorch import displaced, torch_options
from reitos.state.restoring import placement, saved_locals
from reitos.state.restoring.checkout import Checkout
from reitos.wording import losses
from reitos.wording.losses import code_of
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.continuing.forking.fork import Fork

LOCALS_WIDTH = 200  # characters that list the variables of one function


def _lineage_of(autosave: Autosave) -> str | None:
    """Returns the history that has the savepoint, if that is another run's."""
    return autosave.fork.lineage if autosave.fork else None


def restore_variables(checkout: Checkout, autosave: Autosave, head: int | None,
                      opens: bool = False) -> tuple[SavedCell | None, list[str]]:
    """Returns the saved description of the running cell, if any, and what the user should know."""
    namespace = checkout.host.namespace
    checkout.changes.load_all()
    present, continues = dict(namespace), not autosave.obstacle and not opens
    with continue_options.preserved():
        missing, _, notes = checkout.replace(autosave.version, head, _lineage_of(autosave), continues or opens)
    running = SavedCell.from_record(namespace.pop(VARIABLE)) if VARIABLE in namespace else None
    if running is None and continues:
        raise NotResumable(message("loops-not-restored", why=missing.get(VARIABLE)))
    reopened = ()
    if running and continues:
        reopened = running.legacy["files"] if running.legacy else ()
        notes = [note for note in notes if not isinstance(note, losses.Aside)]
        if running.frames:
            needs = Needs(running.frames, namespace, findings.Findings(), [])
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


def _prefers_set_up(checkout: Checkout, autosave: Autosave) -> bool:
    """Returns whether an inexact restore should fail, so that an unattended training takes its next way."""
    if not checkout.host.is_script or not autosave.trains or autosave.fork or autosave.is_earlier:
        return False
    answers_given = continue_options.APPLY, continue_options.INEXACT, continue_options.KEPT
    return ways.is_allowed(continue_options.REBUILD) and continue_options.chosen().isdisjoint(answers_given)


def _restore_exactly(checkout: Checkout, autosave: Autosave, head: int,
                     plan: ChangePlan) -> tuple[SavedCell, list[str]]:
    """Some differences show only once an object is rebuilt. Between statements, they only cause a notice."""
    with findings.collecting() as found:
        running, notes = restore_variables(checkout, autosave, head)
        assert running is not None  # the cell continues
        inexact = autosave.inexact
        if not inexact and running.frames and code_of(autosave.where) != "place-before-line":
            inexact = Needs(running.frames, checkout.host.namespace, found, []).find_inexact()
            if inexact and _prefers_set_up(checkout, autosave):
                raise NotResumable(message("loops-not-restored", why=inexact))
    file_guard.check_exactness(plan, inexact or autosave.caveat)
    return running, notes


def _restore_stopped(checkout: Checkout, autosave: Autosave,
                     head: int | None) -> tuple[Position | None, list[str]]:
    """As restore_variables(), for a cell that will not run. Returns only its frames, if it has any."""
    modes = torch_options.capture_scoped()
    running, notes = restore_variables(checkout, autosave, head, opens=True)
    if "torch" in sys.modules and (failure := torch_options.restore(sys.modules["torch"], modes)):
        notes.append(failure)  # nothing will exit the cell's `with` blocks
    return running.frames if running else None, notes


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
    with merging(checkout, later):
        frames, notes = _restore_stopped(checkout, autosave, None)
        has_locals = bool(frames and frames["functions"])
        del frames  # its tensors must not take the GPU memory of the notebook's
        later.merge(None)
    checkout.host.namespace.update(later.redefined)
    if later.has_steps:
        checkout.changes.forget()
        checkout.saver.savepoint(0)
    return later.notes + notes + placement.after_checkout(checkout.host), has_locals


def open_savepoint(checkout: Checkout, autosave: Autosave, command: Command) -> list[str]:
    """`%reitos open`. The running cell's save records the result. Raises NotResumable."""
    later = LaterChanges(checkout, _marker(markers.OPEN, autosave, command))
    with merging(checkout, later):
        frames, notes = _restore_stopped(checkout, autosave, later.head)
        later.merge(frames)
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


class _Present:
    """The variables from before a load. `version` has them, unless they could not be saved."""

    def __init__(self, checkout: Checkout) -> None:
        self._checkout = checkout
        checkout.changes.load_all()
        self.version: int | None = checkout.settled()
        self._values = dict(checkout.host.namespace)
        self._names = set(self._values)
        self._unsaved = checkout.changes.unsaved_names()

    def free_saved(self) -> None:
        """Frees the saved variables. put_back() then loads them from their version."""
        for name in self._names - self._unsaved:
            self._values.pop(name, None)

    def put_back(self) -> None:
        namespace = self._checkout.host.namespace
        try:
            if self.version:
                with generators.trial_load():
                    self._checkout.replace(self.version)  # also for what lies outside the variables
        finally:
            for name in namespace.keys() - self._names:
                del namespace[name]
            namespace.update(self._values)
            self._checkout.changes.forget()


@contextlib.contextmanager
def undone_on_failure(checkout: Checkout) -> Iterator[_Present]:
    """Puts the present variables back if the block raises an exception."""
    present = _Present(checkout)
    try:
        with generators.trial_load() as loaded:
            yield present
            loaded.clear()
    except BaseException:
        present.put_back()
        raise


@contextlib.contextmanager
def merging(checkout: Checkout, later: LaterChanges) -> Iterator[_Present]:
    """As undone_on_failure(), around a load that keeps the later changes."""
    try:
        later.prepare()
        with undone_on_failure(checkout) as present:
            if later.runs_cells:  # they may change any of the present objects
                present.free_saved()
            yield present
    except BaseException:
        later.abandon()
        raise
    later.commit()


class _Attempt:
    """One attempt to continue a cell. make_plan() and apply() run within merging(), which undoes a failure."""

    def __init__(self, checkout: Checkout, constants: Constants, autosave: Autosave, cell: RunningCell,
                 command: Command, corrections: Corrections) -> None:
        self._checkout = checkout
        self._constants = constants
        self._autosave = autosave
        self._cell = cell
        self._command = command
        self._corrections = corrections
        self.later = LaterChanges(checkout, _marker(markers.CONTINUE, autosave, command),
                                  lineage=_lineage_of(autosave))
        self._plan = ChangePlan(autosave.version, autosave.where, is_fork=autosave.fork is not None)

        # Set by make_plan().
        self._running: SavedCell
        self._notes: list[str] = []
        self._has_waited = False  # the savepoint was taken while a command ran
        self._downtime: Downtime
        self._fork: Fork | None = None

        self._verifier: Verifier  # set by read_witness()
        self._code_notes: list[str] = []  # set by apply()

    def make_plan(self, present: _Present) -> None:
        """Loads the savepoint on trial, and compares it with the present. Raises NotResumable."""
        cell = self._cell
        if self._autosave.fork:
            self._make_fork_plan(present, self._autosave.fork)
            return
        file_guard.check_newer_work(self._plan, cell, self._autosave)
        self._load()
        written = self._running.written
        if written and not self._command.dry_run:
            self._recover_files(written)
        file_guard.check_outputs(self._plan, cell, self._autosave, written, self._has_waited)
        inputs = cell.inputs.draft(self._running.inputs, written, self._plan, cell.execution.gather)
        if self._running.legacy:
            self._resume_legacy(self._running.legacy, present)
            return
        if self._checkout.host.is_script:
            self._compare_script(inputs, present)
        else:
            self._compare_notebook(inputs, present)
        self._corrections.draft(self._plan)

    def _make_fork_plan(self, present: _Present, point: ForkPoint) -> None:
        """Does the same for another run's savepoint, whose files are copied instead of checked and returned."""
        from reitos.autosave.continuing.forking.fork import Fork
        from reitos.autosave.continuing.forking.set_up import ForkSetUp
        cell = self._cell
        fork = self._fork = Fork(self._checkout, cell, point, self._autosave.version)
        with fork.loading():
            self._load()
        inputs = cell.inputs.draft(self._running.inputs, fork.with_later_outputs(), self._plan,
                                   cell.execution.gather)
        self._resume_frames(present)
        set_up = ForkSetUp(self._checkout, self._corrections, inputs, self._plan, fork.describe_written(),
                           cell.files)
        set_up.draft_script()
        self._corrections.draft(self._plan)
        fork.draft(self._plan, set_up.outcomes, inputs.arguments)

    def _recover_files(self, written: Written) -> None:
        """Repairs what a set-up has left behind if it was killed outside the sandbox."""
        if self._cell.files.has_scratch_files(written.log):
            from reitos.autosave.continuing.first_start.outputs import FirstStart
            first = FirstStart(self._cell.files, written)
            first.recover()
            self._notes += first.notices

    def read_witness(self) -> None:
        """Reads the record of the steps that the first attempt took after the savepoint."""
        cell = self._cell
        self._verifier = Verifier(cell.context, self._autosave, cell.witness.store, cell.witness.report,
                                  cell.stop_at_boundary)

    def _load(self) -> None:
        autosave = self._autosave
        running, self._notes = _restore_exactly(self._checkout, autosave, self.later.head, self._plan)
        if running.where and running.where != autosave.where:
            raise NotResumable(message("position-differs", where=running.where))
        self._running = running
        self._downtime = Downtime(self._checkout.host, self._cell.source, autosave.count, running.clocks)
        if running.frames is None:
            return
        self._has_waited = waits_for_command(running.frames)
        self._plan.has_programs = repeats_command(running.frames) or file_guard.has_started_ranks(self._cell)
        if self.later.has_steps:
            self._downtime.before_later_changes(running.frames)

    def _compare_script(self, inputs: ChangedInputs, present: _Present) -> None:
        self.later.merge(self._running.position)
        self._resume_frames(present)
        if inputs or self._corrections.needs_setup:
            from reitos.autosave.continuing.setup.rerun import SetUp
            written = self._running.written
            set_up = SetUp(self._checkout, self._corrections, inputs, self._plan, written, self._cell.files)
            set_up.draft_script()

    def _compare_notebook(self, inputs: ChangedInputs, present: _Present) -> None:
        from reitos.autosave.continuing.setup.notebook import NotebookChanges
        changes = NotebookChanges(self._checkout, self.later, self._autosave, self._command, self._running,
                                  inputs, self._cell.files)
        changes.merge(self._plan, self._corrections)
        self._resume_frames(present)
        self._cell.amendments = changes.draft(self._plan, self._corrections)

    def _resume_frames(self, present: _Present) -> None:
        self._place_tensors(present)
        self._cell.resumption = self._corrections.resume(self._running.position, self.later.redefined)

    def _resume_legacy(self, record: dict[str, Any], present: _Present) -> None:
        from reitos.autosave.continuing.legacy.positions import LegacyResumption
        cell = self._cell
        self.later.merge(None)
        self._place_tensors(present)
        self._corrections.require_unedited()
        cell.namespace.update(self.later.redefined)
        cell.resumption = LegacyResumption(record, self._autosave.where, self._constants, cell.namespace)

    def _place_tensors(self, present: _Present) -> None:
        """Gives the GPU memory of the present variables to those saved tensors that have not fitted yet."""
        if not displaced.waiting():
            return
        present.free_saved()
        if placement.after_checkout(self._checkout.host):
            raise NotResumable(message("tensors-do-not-fit"))

    def require_consent(self) -> None:
        """Raises PlanStopped unless the cell may continue with the plan."""
        answers.require(self._plan, self._cell, self._autosave, self._command)
        self._notes[:0] = self._plan.notices()

    def apply(self, present: _Present) -> None:
        """Makes the plan's changes, reads them back, and returns the run's files. Raises NotResumable."""
        with self._plan.completing():
            if present.version and any(change.apply for change in self._plan.changes):
                present.free_saved()  # the changes may reach objects that the savepoint shares with them
            self._code_notes = self._corrections.finish(self._plan)
        with contextlib.ExitStack() as forking:
            if self._fork:
                forking.enter_context(self._fork.creating(self._running, self._corrections.position))
            self._notes += self._cell.execution.rewind_files(self._running.written, self._has_waited)
        self._notes += self._cell.inputs.commit(self._checkout.saver.ask, self._autosave.parent)

    def begin(self, output: ContinuedOutput) -> dict[str, float] | None:
        """Starts the cell's clocks and output, once nothing can be refused. Returns what load() does."""
        cell = self._cell
        running = self._running
        saver = self._checkout.saver
        cell.applied_changes = list(dict.fromkeys([*self._corrections.applied, *self.later.applied]))
        self._notes[:0] = self._code_notes + self.later.notes
        if isinstance(cell.resumption, Resumption):
            is_edited = cell.source != self._autosave.source
            self._notes += self._downtime.skip(cell.resumption.position, is_edited=is_edited)
        if self._downtime.has_moved:
            saver.state.note_code(None)  # the cell's code does not show these changes
        cell.rehearsals.on_continued(running.checked_classes)
        saver.coalescer.note_continued(running.includes)
        self._notes += report.describe_applied(self._plan)  # last, so it hides no warning
        output.begin(self._autosave, running.transcript, self._notes)
        cell.execution.resume_clocks(running.work, running.written)
        edits = [change for change in self._plan.changes if not change.is_unavoidable]
        cell.has_edits = bool(edits or cell.applied_changes)
        has_changes = cell.has_edits or bool(cell.execution.inexact)
        self._verifier.note_changes(edits, cell.applied_changes,
                                    self._corrections.are_ahead and not self.later.applied)
        if not self._fork:  # it repeats no step of its own
            cell.witness.verify(self._verifier, output, running.witnessed, has_changes)
        return running.work


@restored_threads.deferred()
def load(checkout: Checkout, output: ContinuedOutput, constants: Constants, autosave: Autosave,
         cell: RunningCell, command: Command, corrections: Corrections) -> dict[str, float] | None:
    """Prepares `cell` to continue. Until it ends, a crash still restores the state before this call.

    Returns the savepoint's reading of the execution's WorkClock, if it has one.
    """
    if unknown := continue_options.chosen().difference(continue_options.WORDS):
        raise NotResumable(message("unknown-continue-option", word=min(unknown),
                                   known=", ".join(continue_options.WORDS)))
    if autosave.gaps:
        raise NotResumable(message("loops-not-restored", why=autosave.gaps.why))
    attempt = _Attempt(checkout, constants, autosave, cell, command, corrections)
    with merging(checkout, attempt.later) as present:
        attempt.make_plan(present)
        attempt.require_consent()
        attempt.read_witness()
        attempt.apply(present)
    if cell.execution.gather is not evidence.alone:
        assert isinstance(cell.resumption, Resumption)
        loader_replay.replay_and_meet(cell, cell.resumption.position)
    return attempt.begin(output)
