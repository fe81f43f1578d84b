"""A notebook's set-up: the cells that ran before its unfinished one, with the user's amendments.

An edited cell takes the place of its original. A statement of a new cell is an *addition*. It goes directly
after the statement that last set its variable, so that what was made from the variable is made from the new
value. An addition that assigns a new variable goes before the first statement that reads it, if any does.
"""

from __future__ import annotations

import copy
from collections.abc import Callable
from dataclasses import dataclass, field

from reitos.autosave.merge.history import Version
from reitos.autosave.merge.statements import Statement, overlap, variables_in

Parse = Callable[[str], list[Statement]]


@dataclass
class Amendments:
    """How a set-up differs from the cells as they first ran. Savepoints store the fields, as a dict."""

    start: int  # the last version before the first attempt of the unfinished cell
    sources: dict[int, str] = field(default_factory=dict)  # of edited cells, by the original's version
    additions: list[str] = field(default_factory=list)
    reread: list[str] = field(default_factory=list)  # the statements whose files have changed since `start`


@dataclass(eq=False)
class SetUpCell:
    """A cell of a set-up. The last is the part of the unfinished cell that has run, and has no `version`."""

    version: Version | None
    source: str
    statements: list[Statement]
    additions: list[Statement] = field(default_factory=list)  # they are among the statements

    def insert(self, index: int, addition: Statement) -> None:
        self.statements.insert(index, addition)
        self.additions.append(addition)

    def runnable(self) -> str:
        """Returns the source, with the additions."""
        if not self.additions:
            return self.source
        return "\n".join(statement.text for statement in self.statements)


def _places(cells: list[SetUpCell]) -> list[tuple[SetUpCell, int, Statement]]:
    return [(cell, index, statement) for cell in cells for index, statement in enumerate(cell.statements)]


def _must_precede(statement: Statement, addition: Statement) -> bool:
    """Returns whether a statement sets what the addition sets or reads."""
    if statement.binds & variables_in(addition.targets):
        return True
    if not statement.is_code and statement.binds & addition.names:
        return True
    paths = addition.targets | addition.reads
    return any(overlap(edited, path) for edited in statement.edits for path in paths)


def _insert_after_setter(cells: list[SetUpCell], addition: Statement) -> None:
    for cell, index, statement in reversed(_places(cells)):
        if _must_precede(statement, addition):
            cell.insert(index + 1, addition)
            return


def _insert_before_reader(cells: list[SetUpCell], addition: Statement, used_later: set[str]) -> None:
    names = variables_in(addition.targets)
    for cell, index, statement in _places(cells):
        if names & statement.words:
            cell.insert(index, addition)
            return
    if names & used_later:
        cells[-1].insert(len(cells[-1].statements), addition)


def build(versions: list[Version], own: SetUpCell, amendments: Amendments, parse: Parse,
          used_later: set[str]) -> list[SetUpCell]:
    """Returns the amended cells. `used_later` has the variables of the call or header that starts the loop."""
    cells = []
    for version in versions:
        source = amendments.sources.get(version["version"], version["cell"]["source"])
        cells.append(SetUpCell(version, source, list(map(copy.copy, parse(source)))))
    cells.append(SetUpCell(None, own.source, list(own.statements)))
    known = {name for _, _, statement in _places(cells) for name in statement.binds}
    of_new_variables = []
    for text in amendments.additions:
        for addition in map(copy.copy, parse(text)):
            if known.isdisjoint(variables_in(addition.targets)):
                of_new_variables.append(addition)
            else:
                _insert_after_setter(cells, addition)
    for addition in reversed(of_new_variables):
        _insert_before_reader(cells, addition, used_later)
    return cells
