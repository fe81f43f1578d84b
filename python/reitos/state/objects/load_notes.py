"""Collects the notes on objects that a load did not restore exactly."""

import sys

from reitos.state.common.errors import restore_notes
from reitos.state.objects import substitutes
from reitos.state.process import secret_values
from reitos.state.pytorch import autograd, displaced
from reitos.wording import losses

inexact_variables: set[str] = set()  # that any load in this process has not restored exactly


def take_notes(namespace: dict[str, object] | None = None) -> list[str]:
    """Sentences on what was restored otherwise than it was. `namespace`: by default the notebook's."""
    from reitos.state.objects import round_trip
    namespace = vars(sys.modules["__main__"]) if namespace is None else namespace
    notes = sorted(restore_notes) + substitutes.take_notes(namespace) + round_trip.take_notes(namespace)
    for note in notes:
        inexact_variables.update(losses.variables_of(note).get(losses.INEXACT, ()))
    notes += secret_values.take_notes()
    restore_notes.clear()
    return [*displaced.take_notes(), *autograd.take_notes(namespace), *notes]
