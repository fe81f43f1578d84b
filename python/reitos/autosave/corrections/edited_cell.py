"""Finds the present text of the cell that a request continues.

A user may fix a typo in the failed cell, and then run `%reitos continue` in another cell. The fixed text comes
from the request if the request has it, and otherwise from the notebook file. If neither has it, the saved text
applies. An *entry* is a cell of the notebook file, and `autosave` describes the saved cell.
"""

from __future__ import annotations

import contextlib
import datetime
import re
from typing import Any

from reitos.autosave import command
from reitos.autosave.command import Command
from reitos.autosave.savepoints import Ask, Autosave
from reitos.state.daemon.link import Refusal
from reitos.state.restoring.notebook_cells import Entry, NotebookCells, source_of

SOURCE = "reitos_source"  # in a request's metadata
SIMILARITY_MIN = 0.8
WORD = re.compile(r"\w+|\S")


def _identify(autosave: Autosave, entries: list[Entry]) -> Entry | None:
    """Returns the entry of the saved cell, or None if no edited cell can be identified.

    The cell's ID decides. Some clients send no ID or their own; the entry is then the only one that is nearly
    the same as the saved text.
    """
    for entry in entries:
        if autosave.cell_id and entry["id"] == autosave.cell_id:
            return entry
    import difflib  # a plain kernel starts without it
    saved = source_of({"source": autosave.source})
    if saved in map(source_of, entries):
        return None
    matcher = difflib.SequenceMatcher(None, b=WORD.findall(saved))
    similar = []
    for entry in entries:
        matcher.set_seq1(WORD.findall(entry["source"]))
        if entry.get("execution_count") in (None, autosave.count) and matcher.ratio() >= SIMILARITY_MIN:
            similar.append(entry)
    return similar[0] if len(similar) == 1 else None


def _from_notebook(autosave: Autosave, notebook: NotebookCells, ask: Ask) -> str | None:
    """Returns the cell's text in the notebook file, or None.

    A file that is older than the run is ignored, because it may have an older text of the cell.
    """
    started = ask("show", version=autosave.version)[0]["started"].replace("Z", "+00:00")
    with contextlib.suppress(Refusal):  # there is no notebook file
        entries = notebook.read_if_newer(datetime.datetime.fromisoformat(started).timestamp())
        entry = _identify(autosave, entries)
        if entry:
            return str(entry["source"])
    return None


def find(autosave: Autosave, request: Command, metadata: dict[str, Any], notebook: NotebookCells,
         ask: Ask) -> str:
    """Returns the text with which the cell continues. That is the saved text unless an edit is found."""
    source = request.source or metadata.get(SOURCE)
    if not isinstance(source, str):
        source = _from_notebook(autosave, notebook, ask)
    if source and (inner := command.parse(source)):
        source = inner.source
    if not source or source_of({"source": source}) == source_of({"source": autosave.source}):
        return autosave.source
    return str(source)
