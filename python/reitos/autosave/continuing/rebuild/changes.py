"""Lets a script continue with edited code and other inputs if its savepoint has gaps, or on the floor.

Such a savepoint loads only into the objects of a running set-up, so the user is asked before its values can be
compared. The edited set-up then runs, along the saved route as relocate() finds it in the new code. Loading the
savepoint brings the old values and functions back, and apply() corrects them as it would after a restore.
"""

from __future__ import annotations

import ast
import linecache
import types
from collections.abc import Iterator
from dataclasses import replace

from reitos.autosave import NotResumable
from reitos.autosave.continuing.corrections import frames
from reitos.autosave.continuing.corrections.corrections import Corrections
from reitos.autosave.continuing.corrections.revision import qualified_name
from reitos.autosave.continuing.corrections.suspended import LoadAgain
from reitos.autosave.continuing.following.route import RouteStep
from reitos.autosave.files.inputs.changed import ChangedInputs
from reitos.autosave.frames.call_stack import is_library
from reitos.autosave.frames.position import Position
from reitos.autosave.planning import report
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.records.savepoint import SavedCell
from reitos.autosave.saving.running_cell import RunningCell
from reitos.state.frames import definitions
from reitos.state.frames.syntax import Body
from reitos.state.restoring.checkout import Checkout
from reitos.wording.messages import message


def _functions_in(code: types.CodeType) -> Iterator[types.CodeType]:
    for inner in code.co_consts:
        if isinstance(inner, types.CodeType):
            yield inner
            yield from _functions_in(inner)


def _relocate_function(step: RouteStep) -> RouteStep:
    """Returns the step in its function's present code. Raises NotResumable."""
    old = step.code
    assert old is not None
    if is_library(old) or not old.co_name.isidentifier():
        return step
    text = "".join(linecache.getlines(old.co_filename))
    try:
        module = compile(text, old.co_filename, "exec", dont_inherit=True)
    except SyntaxError:  # the set-up reports it at the import
        return step
    namesakes = [code for code in _functions_in(module) if qualified_name(code) == qualified_name(old)]
    if len(namesakes) != 1:  # the follower finds it only if it is unedited
        return step
    new = definitions.find(namesakes[0])
    if new.text.strip() == step.text.strip():  # an edit above it may have moved its lines
        return replace(step, code=namesakes[0], body=new.body)
    point = frames.relocate(step.body, step.point, new.body, f" of {old.co_name}()")
    return replace(step, code=namesakes[0], text=new.text, body=new.body, point=point)


class Changes:
    """For one attempt. `running` has only its PLAIN_FIELDS."""

    def __init__(self, checkout: Checkout, cell: RunningCell, corrections: Corrections,
                 running: SavedCell, inputs: ChangedInputs) -> None:
        self._checkout = checkout
        self._cell = cell
        self._corrections = corrections
        self._running = running
        self._inputs = inputs
        self.new_paths: set[str] = set()  # set by apply(): those that only the edited set-up uses

    def draft(self, plan: ChangePlan, is_floor: bool) -> None:
        """Adds the lines that ask for consent."""
        plan.add(Change(Kind.SETTING, "the set-up", Verdict.CONFIRM, note=message("rebuild-takes-changes")))
        if is_floor:
            plan.add(Change(Kind.SETTING, "loops", Verdict.CONFIRM, note=message("floor-keeps-steps")))
        if self._running.workers and any(self._running.workers["states"].values()):
            note = message("workers-keep-values")
            plan.add(Change(Kind.SETTING, "workers", Verdict.CONFIRM, note=note, notice=note))

    def relocate(self, steps: list[RouteStep]) -> list[RouteStep]:
        """Returns the savepoint's route through the present code. Raises NotResumable."""
        top, *functions = steps
        old = Body(ast.parse(self._corrections.saved_source).body)
        new = Body(ast.parse(self._corrections.source).body)
        point = top.point
        if self._corrections.source != self._corrections.saved_source:
            point = frames.relocate(old, point, new, "")
        return [replace(top, point=point, body=new), *map(_relocate_function, functions)]

    def apply(self, position: Position, plan: ChangePlan) -> tuple[Position, list[str]]:
        """Corrects the loaded savepoint. Returns its position, with linked calls, and notices.

        `plan` is empty. Raises NotResumable.
        """
        from reitos.autosave.continuing.setup.rerun import SetUp  # most rebuilds need none of its imports
        corrections = self._corrections
        try:
            corrections.resume(position, {})
        except LoadAgain:
            raise NotResumable(message("rebuild-changed", what="a running generator")) from None
        set_up = SetUp(self._checkout, corrections, self._inputs, plan, self._running.written, self._cell.files)
        set_up.draft_script()
        corrections.draft(plan)
        plan.require_applicable()
        with plan.completing():
            notes = corrections.finish(plan)
        self.new_paths = set_up.new_paths
        self._cell.applied_changes = list(corrections.applied)
        self._cell.has_edits = True
        if plan.changes:  # the user has not seen these lines yet
            notes.insert(0, report.as_text(plan))
        return corrections.position, notes
