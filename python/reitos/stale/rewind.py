"""Takes overwritten values from the history, where a plan would otherwise run costly cells to rebuild them.

A *rewind* checks out the version from before those values were overwritten. It takes the whole state, because
single variables would lose the objects that they share, and would leave the random generators where they are.
The cells that have run since then count as not run, so the plan that follows comes from the ordinary analysis.
If a variable does not load, the present state stays, and the next plan runs the cells after all.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from reitos.autosave.continuing.continuation import undone_on_failure
from reitos.stale.model import Cell, Execution
from reitos.state.common.restored import abridged, counted
from reitos.state.daemon.link import Refusal
from reitos.state.restoring import placement
from reitos.state.restoring.checkout import Checkout
from reitos.wording.messages import message


@dataclass
class Rewind:
    """The plan that would follow the checkout of `version`."""

    version: int
    dropped: list[Execution]  # the runs since that version, oldest first
    predicted: list[Cell]  # the notebook's cells, as analyzed without those runs
    differences: list[str]  # from a clean run

    def find_discarded(self, cells: Sequence[Cell]) -> set[str]:
        """Returns the variables that only runs outside the notebook have changed since the version."""
        changed = set[str]().union(*(run.changed for run in self.dropped))
        return changed.difference(*(cell.outputs for cell in cells))

    def is_safe(self, cells: Sequence[Cell]) -> bool:
        """Returns whether this plan can stand in for that of `cells`, which were analyzed with all runs."""
        for run in self.dropped:
            if run.unsaved & (run.assigned | run.changed | run.removed | run.syntax.facts.reads):
                return False  # no checkout reverts what has happened to an unsaved object
        discarded = self.find_discarded(cells)
        for cell, predicted in zip(cells, self.predicted):
            if cell.syntax.facts.reads & discarded:
                return False
            if cell.must_run and cell.cause and not predicted.must_run:
                return False  # its output would stay out of date
            if predicted.must_run and not cell.must_run and cell.execution and cell.execution.has_effects:
                return False
        return True

    def select(self, cells: Sequence[Cell]) -> list[Cell]:
        """Returns those of `cells` that must run after the checkout."""
        return [cell for cell, predicted in zip(cells, self.predicted) if predicted.must_run]

    def describe(self, cells: Sequence[Cell]) -> str:
        """Returns what the checkout does, for a user who has yet to accept it."""
        text: str = message("stale-rewind", version=self.version, count=self.dropped[0].count)
        if discarded := sorted(self.find_discarded(cells)):
            text += f"\nThat discards the changes to {abridged(discarded)}, which no present cell makes."
        return text


def check_out(checkout: Checkout, version: int) -> list[str]:
    """Checks out a version entirely or not at all. Returns the lines to print. Raises Refusal or Closed."""
    with undone_on_failure(checkout) as present:
        head = present.version
        if head is None:
            raise Refusal(message("undo-unsaved"))
        missing, _, notes = checkout.replace(version)
        if names := sorted(filter(counted, missing)):
            raise Refusal(message("variable-not-in-version", name=names[0], version=version,
                                  why=missing[names[0]]))
    del present  # it holds the old variables, whose GPU memory the new ones may need
    return [message("stale-rewound", version=version, head=head), *notes,
            *placement.after_checkout(checkout.host)]
