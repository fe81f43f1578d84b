"""Joins a continued cell with the run that took its savepoint, and finds the runs in between.

That run's changes after the savepoint were discarded, so they must not count as the continued cell's input.
"""

from __future__ import annotations

import ast
import dataclasses
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.records import history, markers
from reitos.stale.model import Execution
from reitos.stale.syntax import CellSyntax
from reitos.state.restoring.recompute import Cell


@dataclass(eq=False)
class Run:
    """A cell with all of its attempts."""

    cell: Cell
    spans: list[range]  # the numbers that its savepoints can have
    commands: list[markers.Marker] = field(default_factory=list)  # that have continued it, oldest first


def join_continued(cells: list[Cell], versions: dict[int, dict[str, Any]]) -> list[Run]:
    """Returns one run for all attempts of a cell. `cells` are oldest first, and `versions` are by number."""
    def is_same_cell(first: Cell, second: Cell) -> bool:
        cell_id = versions[first.version].get("cell_id")
        if cell_id and cell_id == versions[second.version].get("cell_id"):
            return True
        return bool(first.source == second.source)

    joined: list[Run] = []
    latest: dict[str, Run] = {}  # the last attempt that has left a version, by the key of its run
    commands: dict[str, list[markers.Marker]] = {}  # by the key of their run, including killed attempts
    for cell in cells:
        if history.was_refused(versions[cell.version].get("cell", {})):
            continue  # none of its code has run
        run = Run(cell, [range((cell.parent or 0) + 1, cell.version)])
        own = markers.read(versions[cell.version])
        if own and own.verb == markers.CONTINUE and own.run:
            commands.setdefault(own.run, []).append(own)
        marker = markers.read(versions[joined[-1].cell.version]) if joined else None
        key = None if own else versions[cell.version].get("execution")
        first = None
        if key:
            # An attempt that continues after a kill may have no marker of its own.
            run.commands = list(commands.get(key, ()))
            first = latest.get(key)
            latest[key] = run
        # Earlier releases did not store the key.
        if not first and marker and marker.verb == markers.CONTINUE and joined[-1].cell.count == cell.count:
            run.commands = list(commands.get(marker.run, [marker]))
            first = next((each for each in joined
                          if any(marker.savepoint in span for span in each.spans)), None)
            # A run that was killed has no version, and its span is then that of an unrelated cell.
            if first and first.cell.status != "error" and not is_same_cell(first.cell, cell):
                first = None
        if first and first in joined:
            joined.remove(first)
            run.spans += first.spans
            cell.writes, cell.changed = cell.writes | first.cell.writes, cell.changed | first.cell.changed
        joined.append(run)
    return joined


def add_interludes(runs: list[tuple[Run, Execution]], parse: Callable[[str], CellSyntax]) -> list[Execution]:
    """Sets `interlude` of the continued cells, and returns the history.

    A plan may accept the edit of a cell that has not run since. The history then gets a run for that edit.
    """
    result: list[Execution] = []
    by_version: dict[int, Execution] = {}
    for run, execution in runs:
        if run.commands and not run.commands[-1].as_saved:
            first = min(command.savepoint for command in run.commands)
            execution.interlude = [each for version, each in by_version.items() if version > first]
            execution.has_consent = any(command.accepted or command.rerun for command in run.commands)
            for version, source in _find_accepted_edits(run.commands).items():
                if version in by_version:
                    edit = _apply_edit(by_version[version], parse(source), execution)
                    execution.interlude.append(edit)
                    result.append(edit)
        by_version[run.cell.version] = execution
        result.append(execution)
    return result


def _find_accepted_edits(commands: list[markers.Marker]) -> dict[int, str]:
    """Returns the source of the edited cells, by the version in which they last ran."""
    edits: dict[int, str] = {}
    for command in commands:
        if command.as_saved:
            edits.clear()
        elif command.accepted:
            edits.update((int(version), source) for version, source in command.accepted.cells.items())
    return edits


def _apply_edit(original: Execution, edited: CellSyntax, continued: Execution) -> Execution:
    """Returns a run of the edited code, and takes the changes that belong to it out of `continued`."""
    changed: set[str] = set()
    for step in edited.steps:
        if ast.dump(step.node) not in original.syntax.statements or step.reads & changed:
            changed |= step.assigns
    continued.changed -= (changed & edited.constants.keys()) - continued.syntax.facts.may_assign
    return dataclasses.replace(original, syntax=edited, assigned=original.assigned | changed, rebound=None,
                               changed=changed | (original.changed - original.assigned), removed=set(),
                               interlude=[])
