"""Reads the cells that ran before an unfinished one, and recognizes edited copies of them."""

from __future__ import annotations

import contextlib
import difflib
import itertools

from reitos.autosave.continuing.comparing import kinds
from reitos.autosave.continuing.corrections.edited_cell import WORD
from reitos.autosave.continuing.merge import statements
from reitos.autosave.continuing.merge.statements import Path, Statement, variables_in
from reitos.autosave.records import history
from reitos.autosave.records.history import Version, line_up_to, started_at
from reitos.state.common.host import Host
from reitos.state.daemon.link import Refusal
from reitos.state.restoring.notebook_cells import Entry, NotebookCells, source_of
from reitos.state.restoring.other_histories import Ask
from reitos.state.saving.coalesce import expand_history

SIMILARITY_MIN = 0.7


def line_before(ask: Ask, start: int, later: list[Version]) -> list[Version]:
    """Returns the line up to `start`. If that was pruned, returns what a `later` line has left of it."""
    try:
        return line_up_to(ask, start)
    except Refusal as error:
        if not error.is_absence:
            raise
    return [version for version in later if version["version"] < start]


def executed(line: list[Version]) -> list[Version]:
    """Returns the versions of the cells that ran. A coalesced one lists the changes of its whole save."""
    unsaved = list(itertools.takewhile(lambda version: version.get("coalesced"), reversed(line)))
    versions = expand_history(line) + unsaved[::-1]
    return [each for each in versions if each["kind"] == "cell" and not history.was_refused(each["cell"])]


def are_similar(first: str, second: str) -> bool:
    """Returns whether two sources have most of their words in common."""
    return difflib.SequenceMatcher(None, WORD.findall(first), WORD.findall(second)).ratio() >= SIMILARITY_MIN


def _targets(cell: list[Statement]) -> set[Path]:
    return {path for statement in cell for path in statement.stores | statement.receivers}


def _bound(cell: list[Statement]) -> set[str]:
    return {name for statement in cell for name in statement.binds}


def _builds_on_itself(cell: list[Statement], host: Host) -> bool:
    """Returns whether a cell changes what it finds, as `df = df.dropna()` does. A similar one adds to that."""
    bound: set[str] = set()
    for statement in cell:
        changed = statement.binds & statement.names
        changed.update(name for name in variables_in(statement.receivers)
                       if not kinds.is_immutable(host.namespace.get(name)))
        if not hasattr(statement.node, "body") and changed - bound:
            return True
        bound |= statement.binds
    return False


class Originals:
    """Finds the one of `cells` of which a source is an edited or unchanged copy. The latest run counts."""

    def __init__(self, cells: list[Version], host: Host) -> None:
        self.cells = cells
        self._host = host
        self._statements: dict[str, list[Statement]] = {}

    def parse(self, source: str) -> list[Statement]:
        """Returns the statements of a source, the same objects each time."""
        if source not in self._statements:
            self._statements[source] = statements.of_cell(source, self._host)
        return self._statements[source]

    def find(self, source: str, cell_id: str, is_replacement: bool = False) -> Version | None:
        """Returns the original, or None for a new cell. `is_replacement` says that the originals are gone."""
        new = self.parse(source)
        for cell in reversed(self.cells):
            if cell_id and cell.get("cell_id") == cell_id:
                old = self.parse(cell["cell"]["source"])
                is_reused = _targets(old).isdisjoint(_targets(new))  # for other code, as a scratch cell is
                return None if is_reused and old is not new else cell
        for cell in reversed(self.cells):
            if cell["cell"]["source"] == source:
                return cell
        if not _targets(new) or (_builds_on_itself(new, self._host) and not is_replacement):
            return None
        return self._find_similar(source, is_replacement)

    def _find_similar(self, source: str, is_replacement: bool) -> Version | None:
        new = self.parse(source)
        for cell in reversed(self.cells):
            old = self.parse(cell["cell"]["source"])
            if not _targets(old) or not _bound(old) <= _bound(new):
                continue
            if not _bound(old) and _targets(old) != _targets(new):
                continue
            if is_replacement and _targets(old) == _targets(new):
                return cell
            if are_similar(cell["cell"]["source"], source):
                return cell
        return None


def find_unrun_edits(notebook: NotebookCells, savepoint: Version, ask: Ask, host: Host) -> dict[str, str]:
    """Returns the cells that the notebook file has with other text, by the version in which they last ran."""
    entries: list[Entry] = []
    with contextlib.suppress(Refusal):  # there is no notebook file
        entries = notebook.read_if_newer(started_at(savepoint))
    if not entries:
        return {}
    lines = line_up_to(ask, savepoint["parent"]) + line_up_to(ask, ask("log", limit=0)[0]["head"])
    cells = [cell for cell in {each["version"]: each for each in lines}.values() if cell["kind"] == "cell"]
    have_run = {source_of(cell["cell"]) for cell in (*cells, savepoint)}
    in_file = set(map(source_of, entries))
    ids = {entry["id"] for entry in entries}
    by_id = {cell["cell_id"]: cell for cell in cells if cell.get("cell_id") in ids}
    gone = Originals([cell for cell in cells
                      if cell.get("cell_id") not in ids and source_of(cell["cell"]) not in in_file], host)
    edits = {}
    for entry in entries:
        if source_of(entry) == source_of(savepoint["cell"]):
            break  # a cell below the unfinished one is no part of its set-up
        original = by_id.get(entry["id"])
        if original is None and source_of(entry) not in have_run:
            original = gone.find(entry["source"], "", is_replacement=True)
        if original is None or source_of(original["cell"]) == source_of(entry):
            continue
        if notebook.read_if_newer(started_at(original)):  # otherwise the file lags behind the editor
            edits[str(original["version"])] = entry["source"]
    return edits
