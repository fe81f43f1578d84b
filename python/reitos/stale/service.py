"""Answers `%reitos stale` and the `reitos_stale_request` shell message.

Runs on the kernel's loop. Only rewind() changes the kernel's state.

The request's `cells` lists the code cells in notebook order, each with `id`, `source` and `execution_count`.
`reitos_stale_reply` is a standard error reply, or has:
  stale        For each stale cell: `id`, a `reason` for display, and `cause` (`edited`, `not-run`, `failed`,
               `input`, `file` or `undefined`)
  run          The IDs of the cells to run, in order. Run the first and ask again, since its result can change
               the rest.
  rewind       Null, or a `version` and a `text` for the user. Execute `%reitos stale --rewind VERSION` before
               the first cell, and ask again if that fails. A client that runs the cell without it gets plans
               without a rewind from then on.
  plan         A line of text for each cell in `run`
  duration     A sentence on how long those cells took when they last ran. Empty if none of them has a recorded
               run.
  differences  Sentences on how the result will differ from a clean run
  undo         The cell that `%reitos undo --last-change` would revert: its `count` and an `excerpt`, and the
               kernel's `version` for which that holds. Null if there is none.
  pending      If true, a large save is in progress and the lists are empty. Ask again later.

A request with the metadata `reitos_no_wake: true` never wakes a kernel. While the kernel sleeps or is about to,
the shim answers with the error `KernelAsleep`. JupyterLab's extension sets this field when it updates its
marks, and the reply then never has a `rewind`. A request without the field makes a deferred save urgent, so
that further requests cannot interrupt that save.
"""

from __future__ import annotations

import functools
import math
import os
import stat
import time
import types
from pathlib import PurePath
from typing import Any

from reitos.autosave.records import command, markers
from reitos.autosave.records.history import started_at
from reitos.resources.resource_requests import without_request
from reitos.stale.analysis import analyze
from reitos.stale.continued import Run, add_interludes, join_continued
from reitos.stale.model import Cell, Execution, Namespace
from reitos.stale.plan import find_rewind_versions, sum_seconds
from reitos.stale.rewind import Rewind, check_out
from reitos.stale.settings import LIBRARY_STATE
from reitos.stale.syntax import CellSyntax, parse_cell
from reitos.state.common.command_cells import ONLY_COMMAND
from reitos.state.common.restored import describe_duration
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.process import ambient
from reitos.state.restoring import recompute, undo
from reitos.state.saving.effects import ours
from reitos.tables import table

FIRST_PAGE = 4  # versions; usually only the last cell is new
PARSED_CELLS_MAX = 10_000
LOG_VERSIONS_MAX = 1000  # that are searched for the run of an undone cell
SCALAR_TYPES = {"NoneType", "bool", "int", "float", "str", "device", "dtype"}  # the last two are PyTorch's


def describe_seconds(seconds: float) -> str:
    """Returns a rounded duration, which is never "0 s"."""
    return describe_duration(seconds) if seconds >= 1 else "under 1 s"


def describe(cell: Cell) -> tuple[str, str, str, str]:
    """Returns the cell's number, first line and reason, and how long its last run took, or "" without one."""
    last = cell.last_run
    excerpt = cell.source.strip().splitlines()[0][:40]
    took = describe_seconds(last.seconds) if last else ""
    return cell.label, excerpt, cell.reason or "follows a cell that must run", took


def describe_step(cell: Cell) -> str:
    """Returns the cell's line in a plan."""
    *parts, took = describe(cell)
    return "  ".join([*parts, f"({took})"] if took else parts)


def describe_total(plan: list[Cell]) -> str:
    """Returns a sentence on how long these cells took when they last ran, or "" if none has run."""
    runs = [cell.last_run for cell in plan if cell.last_run]
    if not runs:
        return ""
    took = describe_seconds(sum_seconds(plan))
    subject = "The cell to run" if len(plan) == 1 else f"The {len(plan)} cells to run"
    untimed = f", not counting {len(plan) - len(runs)} without a recorded run" if len(runs) < len(plan) else ""
    unfinished = "" if all(run.succeeded for run in runs) else " A run that did not finish may take longer."
    return f"{subject} took {took} last time{untimed}.{unfinished}"


class StaleCells:
    """The analysis for one kernel. Methods raise Refusal or Closed if the history is unavailable."""

    def __init__(self, keeper: Any) -> None:
        self.keeper, self.shell = keeper, keeper.shell
        self.versions: dict[int, dict[str, Any]] = {}
        self.undone: dict[tuple[int, str], bool] = {}  # by a cell's count and key
        self._failed_rewinds: set[int] = set()  # versions
        self._offered_at: int | None = None  # the version at which a client was told to rewind, until it does
        self.parse = functools.lru_cache(PARSED_CELLS_MAX)(self.parse_source)

    def parse_source(self, source: str) -> CellSyntax:
        if ONLY_COMMAND.fullmatch(source):
            return CellSyntax("")
        if (continuing := command.parse(source)) and continuing.source:  # the history has only the code below
            source = continuing.source
        return parse_cell(without_request(source), self.shell.input_transformer_manager.transform_cell)

    def fetch_versions(self) -> list[dict[str, Any]]:
        """Returns the current version and its ancestors, oldest first."""
        number = self.keeper.ask("log", limit=0)[0]["head"]
        if self.keeper.saver.off or self.keeper.queue.complaint:
            raise Refusal(f"cannot find stale cells: {self.keeper.queue.complaint or 'saving is off'}")
        line: dict[int, dict[str, Any]] = {}
        while number:
            if number not in self.versions:
                limit = recompute.PAGE if line else FIRST_PAGE
                for version in self.keeper.ask("history", version=number, limit=limit)[0]["versions"]:
                    version["changed"] = set(version["changed"]).difference(version.get("restored", ()))
                    self.versions.setdefault(version["version"], version)
            line[number] = self.versions[number]
            number = line[number]["parent"]
        self.versions = line
        return list(reversed(line.values()))

    def find_state(self, number: int | None) -> int:
        """Returns this version, or else its nearest ancestor that has a state. Returns 0 if none has."""
        while number and self.versions[number].get("coalesced"):
            number = self.versions[number]["parent"]
        return number or 0

    def fetch_history(self, until: float = math.inf) -> list[Execution]:
        """Returns the runs up to the version `until`, oldest first."""
        def variables(names: set[str]) -> set[str]:
            return {name for name in names if name.isidentifier() and ours(name) and not name.endswith("__")}

        changes = self.keeper.changes
        history: list[tuple[Run, Execution]] = []
        partial = set(filter(changes.has_vital_loss, changes.lost))  # no version shows what happens in those
        runs = recompute.cells_of([each for each in self.fetch_versions() if each["version"] <= until])
        for joined in join_continued(runs, self.versions):
            run = joined.cell
            version = self.versions[run.version]
            # Cells that share a save are each credited with all of its changes.
            changed = self.reachable_changes(run) if run.shares_save else run.changed
            is_observed = "rebound" in version and not joined.commands
            execution = Execution(
                self.parse(run.source),
                run.count,
                "" if markers.read(version) else version.get("cell_id") or "",  # a marker has another cell's
                run.status == "ok",
                variables(run.writes),
                variables(version["rebound"]) if is_observed else None,
                variables(changed),
                variables(run.removed),
                run.missing | ambient.excluded | partial,
                version.get("settings") or {},
                {name for name in changed | run.removed if name.startswith(LIBRARY_STATE)},
                bool(run.effects),
                started_at(version),
                started_at(version) + run.seconds,
                run.seconds + version.get("earlier_seconds", 0),
                self.find_state(run.parent),
            )
            history.append((joined, execution))
        return add_interludes(history, self.parse)

    def was_undone(self, cell: Cell) -> bool:
        """Returns whether a cell without a run in the history has run on a branch that the kernel has left."""
        if cell.count is None:
            return False
        key = cell.count, cell.syntax.key
        if key not in self.undone:
            descendants = set(self.versions)  # a kernel that started afresh has none of the older versions
            sources = []
            log = self.keeper.ask("log", limit=LOG_VERSIONS_MAX)[0]["versions"]
            for entry in reversed(log):
                if entry["parent"] not in descendants or entry["version"] in self.versions:
                    continue
                descendants.add(entry["version"])
                if entry.get("execution_count") == cell.count and entry.get("kind") == "cell":
                    [version] = self.keeper.ask("history", version=entry["version"], limit=1)[0]["versions"]
                    sources.append(version["cell"]["source"])
            self.undone[key] = any(self.parse(source).key == cell.syntax.key for source in sources)
        return self.undone[key]

    def reachable_changes(self, run: recompute.Cell) -> set[str]:
        """Narrows the changes of a shared save to the variables that one of its cells could reach."""
        reached = self.referenced_by(run.reads)
        return run.writes | {name for name in run.changed if self.referenced_by({name}) & reached}

    def referenced_by(self, names: set[str]) -> set[str]:
        """Returns `names` and the variables whose objects they refer to."""
        found, pending = set(names), list(names)
        while pending:
            if known := self.keeper.changes.names.get(pending.pop()):
                pending += set(known.imports) - found
                found.update(known.imports)
        return found

    def find_changed_file(self, cells: list[Cell], cell: Cell) -> str | None:
        """Checks the files that the cell names in a literal or through a variable."""
        assert cell.execution is not None
        values = map(self.shell.user_ns.get, cell.inputs)
        paths = {str(value) for value in values if issubclass(type(value), (str, PurePath))}
        for path in sorted(paths | cell.syntax.strings):
            try:
                status = os.stat(path)
            except (OSError, ValueError):
                continue  # most strings are not paths
            if stat.S_ISREG(status.st_mode) and cell.execution.ended < status.st_mtime <= time.time():
                below = cells[[other is cell for other in cells].index(True) :]
                # Ignore what later cells wrote. The file system's clock lags by up to one timer tick.
                if not any(
                    c.execution and c.execution.started - 0.01 <= status.st_mtime <= c.execution.ended
                    for c in below
                ):
                    return path
        return None

    def parse_cells(self, entries: Any) -> list[Cell]:
        """Returns the nonempty ones of these cells in notebook format."""
        try:
            sources = ["".join(entry["source"]) for entry in entries]
            cells = [
                Cell(
                    str(entry["id"]), source, self.parse(source), int(entry.get("execution_count") or 0) or None
                )
                for entry, source in zip(entries, sources)
            ]
        except (KeyError, TypeError, ValueError):
            raise Refusal("each cell needs an id, a source and an execution count or null") from None
        return [cell for cell in cells if cell.syntax.key]

    def check(self, cells: list[Cell], history: list[Execution]) -> list[str]:
        """See analyze()."""
        plain = {name for name, known in self.keeper.changes.names.items() if known.digest and not known.codes}
        return analyze(
            cells,
            history,
            Namespace(
                {name for name, v in list(self.shell.user_ns.items()) if issubclass(type(v), types.ModuleType)},
                {name for name in plain if self.referenced_by({name}) <= plain},
                {name for name, v in list(self.shell.user_ns.items()) if type(v).__name__ in SCALAR_TYPES},
                functools.partial(self.find_changed_file, cells),
                self.was_undone,
            ),
        )

    def make_plan(self, cells: list[Cell], may_rewind: bool) -> tuple[Rewind | None, list[str]]:
        """Marks the cells. Returns the rewind that must precede them, and the differences from a clean run."""
        if self.keeper.recovery.deferred:
            raise Refusal("the saved state is not loaded yet; run a cell first")
        history = self.fetch_history()
        differences = self.check(cells, history)
        best, plan = None, [cell for cell in cells if cell.must_run]
        versions = find_rewind_versions(cells) - self._failed_rewinds if may_rewind else set()
        for version in sorted(versions, reverse=True):
            predicted = [Cell(cell.id, cell.source, cell.syntax, cell.count) for cell in cells]
            rewind = Rewind(version, [run for run in history if run.parent >= version], predicted,
                            self.check(predicted, self.fetch_history(version)))
            if rewind.is_safe(cells) and sum_seconds(rewind.select(cells)) < sum_seconds(plan):
                best, plan, differences = rewind, rewind.select(cells), rewind.differences
        for cell in cells:
            if best and cell in plan and not cell.must_run:
                cell.reason = f"ran after version {best.version}"
            cell.must_run = cell in plan
        return best, differences

    def rewind(self, version: int) -> None:
        """Runs `%reitos stale --rewind`. If that fails, later plans do without this version."""
        self._offered_at = None
        self._failed_rewinds.add(version)
        print(*check_out(self.keeper.checkout, version), sep="\n")
        self._failed_rewinds.remove(version)

    def describe_undo(self) -> dict[str, Any] | None:
        """Returns the cell that *Undo Cell* would revert, from the versions that make_plan() has fetched."""
        step = undo.find_last_change(self.versions.values())
        if step is None:
            return None
        return {"version": max(self.versions), "count": step.count, "excerpt": step.excerpt}

    def answer(self, content: dict[str, Any], is_awaited: bool) -> dict[str, Any]:
        """Returns the content of the reply. Never waits for a large save, which would delay the next cell.

        `is_awaited` says that a user wants to run the plan. Otherwise the client only updates its marks.
        """
        saver = self.keeper.saver
        if saver.due is not None and not saver.deferred and self.keeper.on_loop():
            saver.save_due(saver.defer)
        if is_awaited:  # a deferred save yields to each request, and so would never end while the client asks
            saver.on_flush_request()
        else:
            self._offered_at = None
        if saver.deferred or saver.writing_large():
            return {"status": "ok", "pending": True, "stale": [], "run": [], "plan": [], "differences": []}
        try:
            cells = self.parse_cells(content.get("cells"))
            self.keeper.notebook.on_client_cells(content["cells"])
            # A client that has run a cell instead of rewinding ignores that field, and would never finish.
            head = self.keeper.ask("log", limit=0)[0]["head"]
            rewind, differences = self.make_plan(cells, is_awaited and self._offered_at in (None, head))
        except (Refusal, Closed) as error:
            return {"status": "error", "ename": type(error).__name__, "evalue": str(error), "traceback": []}
        if rewind:
            self._offered_at = head
        plan = [cell for cell in cells if cell.must_run]
        return {
            "status": "ok",
            "pending": False,
            "run": [cell.id for cell in plan],
            "rewind": rewind and {"version": rewind.version, "text": rewind.describe(cells)},
            "plan": list(map(describe_step, plan)),
            "duration": describe_total(plan),
            "differences": differences,
            "undo": self.describe_undo(),
            "stale": [{"id": c.id, "cause": c.cause, "reason": c.reason} for c in cells if c.cause],
        }

    def print_report(self, notebook: str | None) -> None:
        entries, origin = self.keeper.notebook.read(notebook)
        cells = self.parse_cells(entries)
        rewind, differences = self.make_plan(cells, may_rewind=True)
        print(f"Stale cells in {origin}: {sum(bool(cell.cause) for cell in cells)} of {len(cells)}.")
        if rows := [describe(cell) for cell in cells if cell.cause or cell.must_run]:
            table(rows, ("CELL", "SOURCE", "REASON", "LAST RUN"), right={"LAST RUN"})
        if rewind:
            print(rewind.describe(cells))
            print(f"To do that, run `%reitos stale --rewind {rewind.version}`.")
        if total := describe_total([cell for cell in cells if cell.must_run]):
            print(total)
        if differences:
            print("Running these cells will not give the state of a clean run:", *differences, sep="\n  ")


@functools.cache
def for_kernel(keeper: Any) -> StaleCells:
    return StaleCells(keeper)
