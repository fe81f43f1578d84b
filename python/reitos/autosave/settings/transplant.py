"""Drafts the changes with which a savepoint gets the effect of an edit to its set-up.

A field that still has the old set-up's value gets the new one. The rules then deal, in the order below, with
what the loop has changed or derived. Whatever they cannot decide becomes a line that needs consent, or a
refusal. Nothing changes before the plan is applied.
"""

from __future__ import annotations

from reitos.autosave.planning.changes import ChangePlan
from reitos.autosave.settings import (
    conflicts,
    keras_fit,
    lightning_trainer,
    lines,
    loops,
    matching,
    passes,
    samples,
    schedules,
    splits,
    transformers_trainer,
    without_control,
)
from reitos.autosave.settings.differences import Differences
from reitos.autosave.settings.edit import State
from reitos.autosave.settings.scopes import Scopes

TRAINERS = transformers_trainer, lightning_trainer, keras_fit


def draft(differences: Differences, saved: Scopes, plan: ChangePlan) -> None:
    """Adds to the plan what the differences mean for the loaded savepoint."""
    if not differences.found and not differences.unread:
        return
    edit = matching.match(differences, saved)
    if differences.reference.is_savepoint:
        without_control.restrict(edit)
    samples.trace(edit)
    splits.guard(edit)
    schedules.scale_rates(edit)
    for trainer in TRAINERS:
        trainer.prepare(edit)
    conflicts.settle(edit)
    if not edit.having(State.REFUSE):
        running = passes.draft(edit)
        loops.follow(edit)
        for trainer in TRAINERS:
            trainer.follow(edit, running)
        schedules.follow(edit)
        conflicts.refuse_unwritable(edit)
        conflicts.place_tensors(edit)
    for change in lines.changes(edit):
        plan.add(change)
