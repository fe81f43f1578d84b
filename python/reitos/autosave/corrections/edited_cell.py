"""Finds the present text of the cell that a request continues."""

from __future__ import annotations

import contextlib
import datetime
from typing import Any

from reitos.autosave import command
from reitos.autosave.command import Command
from reitos.autosave.savepoints import Ask, Autosave
from reitos.state.daemon.link import Refusal
from reitos.state.restoring.notebook_cells import NotebookCells, source_of

SOURCE = "reitos_source"  # in a request's metadata


def _from_notebook(autosave: Autosave, notebook: NotebookCells, ask: Ask) -> str | None:
    """A notebook that is older than the run may have an older text of the cell."""
    if not autosave.cell_id:
        return None
    started = ask("show", version=autosave.version)[0]["started"].replace("Z", "+00:00")
    with contextlib.suppress(Refusal):  # there is no notebook file
        entries = notebook.read_if_newer(datetime.datetime.fromisoformat(started).timestamp())
        return next((entry["source"] for entry in entries if entry["id"] == autosave.cell_id), None)
    return None


def find(autosave: Autosave, request: Command, metadata: dict[str, Any], notebook: NotebookCells,
         ask: Ask) -> str:
    source = request.source or metadata.get(SOURCE)
    if not isinstance(source, str):
        source = _from_notebook(autosave, notebook, ask)
    if source and (inner := command.parse(source)):
        source = inner.source
    if not source or source_of({"source": source}) == source_of({"source": autosave.source}):
        return autosave.source
    return str(source)
