"""Reads the cells that ran before an unfinished one, and recognizes edited copies of them."""

from __future__ import annotations

import contextlib
import datetime
import difflib
import itertools
from collections.abc import Iterator

from reitos.autosave.corrections.edited_cell import WORD
from reitos.autosave.merge import history, markers, statements
from reitos.autosave.merge.history import Version
from reitos.autosave.merge.statements import ANY, Path, Statement
from reitos.state.common.host import Host
from reitos.state.daemon.link import Refusal
from reitos.state.restoring.notebook_cells import Entry, NotebookCells, source_of
from reitos.state.restoring.other_histories import Ask
from reitos.state.saving.coalesce import expand_history

PAGE_VERSIONS = 100
VERSIONS_MAX = 3000  # older cells are not replayed, and their variables count as given
SIMILARITY_MIN = 0.7


def _ancestors(ask: Ask, number: int | None) -> Iterator[Version]:
    while number:
        page = ask("history", version=number, limit=PAGE_VERSIONS)[0]["versions"]
        yield from page
        number = page[-1]["parent"]


def line_up_to(ask: Ask, number: int | None) -> list[Version]:
    """Returns a version and its ancestors, oldest first."""
    return list(itertools.islice(_ancestors(ask, number), VERSIONS_MAX))[::-1]


def line_before(ask: Ask, start: int, later: list[Version]) -> list[Version]:
    """Returns the line up to `start`. If that was pruned, returns what a `later` line has left of it."""
    try:
        return line_up_to(ask, start)
    except Refusal as error:
        if not error.is_absence:
            raise
    return [version for version in later if version["version"] < start]


def started_at(version: Version) -> float:
    """Returns the time.time() at which the version's cell started."""
    return datetime.datetime.fromisoformat(version["started"].replace("Z", "+00:00")).timestamp()


def before_run(line: list[Version], run: str) -> list[Version]:
    """Returns the versions from before the first attempt of a run that may have been continued since."""
    continued = [marker.savepoint for marker in map(markers.read, line) if marker and marker.run == run]
    if not continued:
        return line
    return [version for version in line if version["version"] < min(continued)]


def executed(line: list[Version]) -> list[Version]:
    """Returns the versions of the cells that ran. A coalesced one lists the changes of its whole save."""
    unsaved = list(itertools.takewhile(lambda version: version.get("coalesced"), reversed(line)))
    versions = expand_history(line) + unsaved[::-1]
    return [each for each in versions if each["kind"] == "cell" and not history.was_refused(each["cell"])]


def are_similar(first: str, second: str) -> bool:
    """Returns whether two sources have most of their words in common."""
    return difflib.SequenceMatcher(None, WORD.findall(first), WORD.findall(second)).ratio() >= SIMILARITY_MIN


def _targets(cell: list[Statement]) -> set[Path]:
    return {path for statement in cell for path in statement.targets}


def _bound(cell: list[Statement]) -> set[str]:
    return {name for statement in cell for name in statement.binds}


def _builds_on_itself(cell: list[Statement]) -> bool:
    """Returns whether a cell changes what it finds, as `df = df.dropna()` does. A similar one adds to that."""
    bound: set[str] = set()
    for statement in cell:
        changed = {path[0] for path in statement.edits if path[-1] == ANY}
        if isinstance(statement.node, statements.ASSIGNMENTS):
            changed |= statement.binds & statement.names
        if not hasattr(statement.node, "body") and changed - bound:
            return True
        bound |= statement.binds
    return False


class Originals:
    """Finds the one of `cells` of which a source is an edited or unchanged copy. The latest run counts."""

    def __init__(self, cells: list[Version], host: Host) -> None:
        self._cells = cells[::-1]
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
        for cell in self._cells:
            if cell_id and cell.get("cell_id") == cell_id:
                old = self.parse(cell["cell"]["source"])
                is_reused = _targets(old).isdisjoint(_targets(new))  # for other code, as a scratch cell is
                return None if is_reused else cell
        for cell in self._cells:
            if cell["cell"]["source"] == source:
                return cell
        if not _targets(new) or (_builds_on_itself(new) and not is_replacement):
            return None
        return self._find_similar(source, is_replacement)

    def _find_similar(self, source: str, is_replacement: bool) -> Version | None:
        new = self.parse(source)
        for cell in self._cells:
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
