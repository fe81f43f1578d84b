"""Lets a plan that the user has accepted hold until the cell has its next savepoint.

The marker of `%reitos continue --apply` records the acceptance. If the cell then crashes, continuing from the
same savepoint counts as accepted too, also when it is automatic. That ends as soon as anything else has
changed: a variable, a cell's text, a module or an input file. The user is then asked about the whole plan.
"""

from __future__ import annotations

import dataclasses
import os
import sys
from collections.abc import Iterable

from reitos.autosave.command import Command
from reitos.autosave.inputs.changed import ChangedInputs
from reitos.autosave.merge import history
from reitos.autosave.savepoints import Autosave
from reitos.autosave.setup import notebook_history
from reitos.state.restoring.checkout import Checkout
from reitos.state.restoring.notebook_cells import NotebookCells


def complete(request: Command, source: str, autosave: Autosave, notebook: NotebookCells,
             checkout: Checkout) -> tuple[Command, str]:
    """Adds to a request the edits that have not run, and an earlier acceptance that still holds.

    Takes and returns the source with which the cell continues.
    """
    if request.as_saved:
        return request, source
    ask = checkout.saver.ask
    if not request.is_automatic:
        savepoint = ask("show", version=autosave.version)[0]
        unrun = notebook_history.find_unrun_edits(notebook, savepoint, ask, checkout.host)
        request = dataclasses.replace(request, unrun=unrun)
    found = None if request.apply else history.find_acceptance(ask, autosave.version)
    if found is None:
        return request, source
    marker, edits = found
    accepted = edits.source or autosave.source
    if not request.is_automatic and (source != accepted or request.unrun != edits.cells):
        return request, source
    time = notebook_history.started_at(marker)
    return dataclasses.replace(request, apply=True, unrun=edits.cells, accepted_at=time), accepted


def _changed_at(path: str) -> float:
    """Returns when a file last changed. For a missing one, that is at most when its folder did."""
    while not os.path.exists(path):
        path = os.path.dirname(path)
    return os.stat(path).st_ctime


def is_outdated(request: Command, inputs: ChangedInputs, modules: Iterable[str]) -> bool:
    """Returns whether the request relies on an earlier acceptance, and a file has changed since that."""
    if request.accepted_at is None:
        return False
    sources = [getattr(sys.modules.get(name), "__file__", None) for name in modules]
    paths = filter(None, [*inputs.files, *inputs.folders, *sources])
    return any(_changed_at(os.path.abspath(path)) > request.accepted_at for path in paths)
