"""Runs a set-up with its saved and its present inputs, and adds what differs to the plan.

pair.py runs the two, autosave/settings compares them, and effects.py adds what no variable shows. If the set-up
cannot run, a new setting is refused. Corrected code then only needs consent, because it applies either way.
"""

from __future__ import annotations

import contextlib
import os
import pickle
import time
from dataclasses import replace
from typing import Any

from reitos.autosave.checks.outputs import is_result
from reitos.autosave.corrections import running_loops
from reitos.autosave.corrections.corrections import Corrections
from reitos.autosave.corrections.running_loops import TOP_LEVEL, SavedFrame
from reitos.autosave.corrections.verdicts import SetUpResult
from reitos.autosave.inputs.changed import ChangedInputs
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.settings import outline, scopes, transplant
from reitos.autosave.setup import devices, effects, last_result, pair, route
from reitos.autosave.setup.effects import NAME
from reitos.autosave.setup.job import Job, Outcome, Side
from reitos.autosave.setup.program import CellProgram, Program, ScriptProgram, SetUpFailed
from reitos.state.common import continue_options, mark
from reitos.state.common.notices import Notice
from reitos.state.common.record import text_of
from reitos.state.daemon.channel import close_all
from reitos.state.process import environment, modules, patches
from reitos.state.restoring.checkout import Checkout
from reitos.wording.messages import message

READ_BY_PYTHON = ".yaml", ".yml", ".toml", ".ini", ".cfg", ".py"


def _may_lack_input(inputs: ChangedInputs) -> bool:
    """Returns whether the control may be unable to see a file as it was."""
    if inputs.folders:
        return True
    return any(contents is None or not path.endswith(READ_BY_PYTHON) for path, contents in inputs.files.items())


def _differ_in_earlier_cells(control: Program, edited: Program) -> bool:
    if not isinstance(control, CellProgram) or not isinstance(edited, CellProgram):
        return False
    return [cell.source for cell in control.cells[:-1]] != [cell.source for cell in edited.cells[:-1]]


class SetUp:
    """For one attempt to continue. Use it between resume() and draft() of the corrections.

    `written` is the savepoint's record of the files that the run has written.
    """

    def __init__(self, checkout: Checkout, corrections: Corrections, inputs: ChangedInputs, plan: ChangePlan,
                 written: dict[str, Any] | None = None) -> None:
        self._checkout = checkout
        self._corrections = corrections
        self._inputs = inputs
        self._plan = plan
        self._outputs = sorted(filter(is_result, (written or {}).get("signatures", ())))

    def draft_script(self) -> None:
        """Calls draft() for this process's script, if its set-up or an input has changed."""
        corrections = self._corrections
        if not self._inputs and not corrections.needs_setup:
            return
        namespace = self._checkout.host.namespace
        module = getattr(namespace.get("__spec__"), "name", "")
        path = namespace["__file__"]
        name, *present = patches.start.argv  # loading the savepoint may have replaced sys.argv
        saved = present if self._inputs.arguments is None else self._inputs.arguments
        self.draft(ScriptProgram(path, corrections.saved_source, [name, *saved], module),
                   ScriptProgram(path, corrections.source, [name, *present], module))

    def draft(self, control: Program, edited: Program) -> bool:
        """Adds the effects of the edit to the plan, and returns True. Otherwise a line of the plan says why."""
        try:
            self.compare(control, edited)
        except SetUpFailed as failure:
            has_new_settings = self._inputs or _differ_in_earlier_cells(control, edited)
            if has_new_settings or (failure.is_caused_by_edit and not self._is_accepted()):
                note = message("set-up-failed", why=failure.why)
                self._add([Change(Kind.SETTING, NAME, Verdict.REFUSED, note=note)])
            else:
                note = message("set-up-unchecked", why=failure.why)
                self._add([Change(Kind.SETTING, NAME, Verdict.CONFIRM, note=note)])
            return False
        return True

    def compare(self, control: Program, edited: Program) -> None:
        """Does what draft() does, but raises SetUpFailed instead of adding a line about a failure."""
        corrections = self._corrections
        host = self._checkout.host
        old = running_loops.frames_of(corrections.saved_position, corrections.saved_source, host)
        new = running_loops.frames_of(corrections.position, corrections.source, host)
        outer = running_loops.outer_progress(old)
        work = Job(Side(control, route.find(old, outer), self._saved_inputs()),
                   Side(edited, route.find(new, outer)), environment.start["path"],
                   pair.choose_preload(list(self._inputs.environment)), devices.describe(), self._outputs,
                   own_modules=list(modules.sums()))
        saved = self._saved_scopes(new, len(outer))
        if _may_lack_input(self._inputs):
            work.reference = pickle.dumps(outline.record(saved, is_savepoint=True))
        before, after = self._run(work)

        changes = self._draft_settings(after, saved)
        changes += list(effects.outer_loops(running_loops.loops_of(new)[:len(outer)], changes))
        changes += effects.new_folders(before, after)
        changes += effects.new_environment(before, after)
        corrections.set_up = SetUpResult(len(outer), has_changes=bool(changes))
        unread = set(before.unread).intersection(after.unread).difference(corrections.saved_modules)
        changes += effects.unread_inputs(sorted(unread))
        changes += effects.unknown_inputs(before)
        if self._inputs and not changes:
            changes.append(Change(Kind.SETTING, NAME, Verdict.CONFIRM, note=message("set-up-unchanged")))
        self._add(changes)

    def _saved_inputs(self) -> ChangedInputs:
        """Returns the changed inputs, with the old text of each edited module, and of a script under %run."""
        texts = {path: text for path, text in self._corrections.saved_modules.items() if text is not None}
        for level in self._corrections.saved_position["top_levels"]:
            if "script" in level and "text" in level["script"]:
                texts[level["script"]["path"]] = level["script"]["text"].encode()
        return replace(self._inputs, files={**self._inputs.files, **texts})

    def _saved_scopes(self, frames: list[SavedFrame], depth: int) -> scopes.Scopes:
        corrections = self._corrections
        namespace = [frame.namespace for frame in frames if frame.name == TOP_LEVEL][-1]  # %run has its own
        saved = scopes.from_position(namespace, corrections.position, corrections.source, self._checkout.host)
        loops = running_loops.loops_of(frames)
        for frame, described in zip(frames, saved.frames, strict=True):
            if frame is loops[depth].frame:
                described.outer_loops = frame.loops().index(loops[depth].node)
                break
            described.outer_loops = len(described.loops())
        saved.iterator = loops[depth].iterator
        return saved

    def _run(self, work: Job) -> tuple[Outcome, Outcome]:
        is_applying = continue_options.APPLY in continue_options.chosen()
        kept = last_result.take(work)
        if kept and is_applying:
            return kept
        if os.environ.get("RANK", "0") == "0":
            self._checkout.host.show(Notice(message("set-up-running")))
        started_ns = time.time_ns()
        with contextlib.ExitStack() as cleanup:
            for side in work.control, work.edited:
                if isinstance(side.program, CellProgram) and side.program.version:
                    side.image = self._checkout.saver.ask("checkout", version=side.program.version)[1]
                    cleanup.callback(close_all, side.image)
            try:
                outcomes = pair.run(work, mark.script_folder or os.getcwd())
            except OSError as error:
                raise SetUpFailed(message("set-up-raised", error=text_of(error), place="its start")) from error
        if not is_applying and not self._checkout.host.is_script:
            last_result.keep(work, *outcomes, started_ns)
        return outcomes

    def _draft_settings(self, edited: Outcome, saved: scopes.Scopes) -> list[Change]:
        """Returns the changes to the savepoint's objects. Of two references, the first has priority."""
        changes: list[Change] = []
        for pickled in edited.differences:
            found = ChangePlan(self._plan.version, self._plan.place)
            with self._corrections.previewing():
                transplant.draft(pickle.loads(pickled), saved, found)  # noqa: S301
            known = {change.name for change in changes}
            changes += [change for change in found.changes if change.name not in known]
        return changes

    def _is_accepted(self) -> bool:
        return not self._inputs and self._corrections.is_accepted_by_option()

    def _add(self, changes: list[Change]) -> None:
        for change in changes:
            if change.verdict is Verdict.CONFIRM and self._is_accepted():
                change = replace(change, verdict=Verdict.CERTAIN)
            self._plan.add(change)
