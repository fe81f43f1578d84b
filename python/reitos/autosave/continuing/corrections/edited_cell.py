"""Finds the present text of the cell that a request continues.

A user may fix a typo in the failed cell, and then run `%reitos continue` in another cell. The fixed text comes
from the request if the request has it, and otherwise from the notebook file. If neither has it, the saved text
applies. An *entry* is a cell of the notebook file, and `autosave` describes the saved cell.
"""

from __future__ import annotations

import contextlib
import re
from typing import Any

from reitos.autosave.records import command
from reitos.autosave.records.command import Command
from reitos.autosave.records.history import started_at
from reitos.autosave.saving.timeline.savepoints import Ask, Autosave
from reitos.state.daemon.link import Refusal
from reitos.state.restoring.notebook_cells import Entry, NotebookCells, source_of
from reitos.wording.messages import message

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
    started = started_at(ask("show", version=autosave.version)[0])
    with contextlib.suppress(Refusal):  # there is no notebook file
        entries = notebook.read_if_newer(started)
        entry = _identify(autosave, entries)
        if entry:
            return str(entry["source"])
    return None


def _is_edit(source: str, autosave: Autosave) -> bool:
    return bool(source) and source_of({"source": source}) != source_of({"source": autosave.source})


def _without_command(source: str) -> str:
    inner = command.parse(source)
    if inner is None:
        return source
    return inner.source or ""


def find(autosave: Autosave, request: Command, metadata: dict[str, Any], notebook: NotebookCells,
         ask: Ask, has_stopped_here: bool) -> tuple[str, str]:
    """Returns the text with which the cell continues. That is the saved text unless an edit is found.

    Also returns a note that says which text this is, or "" if the request has brought the text. The saved text
    gets a note only if the cell has stopped in this process, since that is when users edit it.
    """
    sent = request.source or metadata.get(SOURCE)
    if isinstance(sent, str):
        source = _without_command(sent)
        return (source if _is_edit(source, autosave) else autosave.source), ""
    source = _without_command(_from_notebook(autosave, notebook, ask) or "")
    if _is_edit(source, autosave):
        return source, message("text-from-notebook", origin=notebook.describe_origin())
    if has_stopped_here:
        return autosave.source, message("text-from-savepoint")
    return autosave.source, ""
