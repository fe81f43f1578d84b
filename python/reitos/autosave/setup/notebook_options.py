"""Finds the statements of a notebook's set-up that have given a library a value which has changed since."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Any

from reitos.autosave.merge.statements import Statement, variables_in
from reitos.autosave.setup import option_statements
from reitos.autosave.setup.notebook_edits import LaterEdits
from reitos.autosave.setup.notebook_flow import Effect, Flow
from reitos.autosave.setup.option_statements import OptionStatement


def _is_up_to_date(statement: Statement, flow: Flow, edits: LaterEdits, changed: set[str]) -> bool:
    """Returns whether the user has run a statement again after the last change to what it depends on."""
    sources = flow.sources_of(variables_in(flow.reads(statement))) & changed
    if any(sources & variables_in(each.targets) for each in edits.unrun_statements()):
        return False
    for later in reversed(edits.executed):
        if later.text == statement.text:
            return True
        if sources & variables_in(later.targets):
            return False
    return False


def find_outdated(flow: Flow, effect: Effect, edits: LaterEdits, nested: list[Statement],
                  namespace: dict[str, Any]) -> Iterator[OptionStatement]:
    """Yields those statements. `nested` has the ones above the loop inside the unfinished cell's blocks."""
    data = {path for path in effect.changed if not inspect.ismodule(namespace.get(path[0]))}
    words = {word for path in data for word in path}
    unrun = {each.text for each in edits.unrun_statements()}
    for statement in effect.statements + nested:
        if statement.is_code:
            continue
        if statement.text in unrun:
            yield from option_statements.find([statement.node], namespace)
        elif not flow.sees(statement, data):
            continue
        found = flow.options_set_by(statement)
        if not found or _is_up_to_date(statement, flow, edits, variables_in(data)):
            continue
        for each in found:
            if each.reads_any(words):
                yield each
            elif each.reads and not statement.binds:  # `configure(n)` may pass it on under another name
                yield each
