"""Compares the order in which cells ran with the order in which the notebook lists them.

Replaying the history gives every value a token, which stays the same when a variable is assigned an equal
value. A cell is fresh if it read the tokens that the fresh cells above it left. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field

from reitos.stale.syntax import CellSyntax

DYNAMIC_LOOKUPS = {"globals", "locals", "eval", "exec"}
Tokens = dict[str, Hashable]


@dataclass
class Execution:
    """One run of a cell, as its versions record it."""

    syntax: CellSyntax
    count: int | None
    succeeded: bool
    assigned: set[str]
    changed: set[str]  # by content, also in place
    removed: set[str]
    unsaved: set[str]  # their content cannot be compared
    started: float  # seconds since the epoch
    ended: float


@dataclass
class Cell:
    """A code cell of the notebook. `analyze` fills in the fields that have defaults."""

    id: str
    source: str
    syntax: CellSyntax
    count: int | None
    execution: Execution | None = None
    before: Tokens = field(default_factory=dict)
    outputs: Tokens = field(default_factory=dict)
    inputs: dict[str, Cell] = field(default_factory=dict)  # the nearest cell above that sets each one
    cause: str = ""  # empty if the cell is fresh
    reason: str = ""
    must_run: bool = False

    def mark(self, cause: str, reason: str) -> None:
        if not self.cause:
            # Running a cell again does not supply a missing definition.
            self.cause, self.reason, self.must_run = cause, reason, cause != "undefined"


@dataclass
class Namespace:
    """Facts about the kernel's current variables."""

    modules: set[str]
    without_code: set[str]  # known to contain no function of the notebook
    find_changed_file: Callable[[Cell], str | None]


def analyze(cells: Sequence[Cell], history: Sequence[Execution], namespace: Namespace) -> None:
    """Marks the stale cells, and those that must run to refresh them. `history` is oldest first."""
    _match_executions(cells, history)
    current = _replay(cells, history, namespace)
    counts = {execution.count for execution in history}
    scope = _Scope(namespace, current)
    for cell in cells:
        reads = scope.add_cell(cell)
        if cell.execution is None:
            if cell.count is not None and cell.count in counts:
                cell.mark("edited", "edited since it ran")
            cell.mark("not-run", "no run is recorded in this kernel")
        elif not cell.execution.succeeded:
            cell.mark("failed", "failed or was interrupted")
        else:
            _check_inputs(cell, reads, namespace)
    while _extend_plan(cells, current):
        pass


def _match_executions(cells: Sequence[Cell], history: Sequence[Execution]) -> None:
    """Pairs cells with runs of the same code. Execution counts tell identical cells apart."""
    runs: dict[str, list[Execution]] = {}
    twins: dict[str, list[Cell]] = {}
    for execution in history:
        runs.setdefault(execution.syntax.key, []).append(execution)
    for cell in cells:
        twins.setdefault(cell.syntax.key, []).append(cell)
    counts = {execution.count for execution in history}
    for key, group in twins.items():
        by_count = {execution.count: execution for execution in runs.get(key, ())}
        for cell in group:
            cell.execution = by_count.pop(cell.count, None)
        # A saved notebook may lag behind the kernel, or have had its outputs cleared.
        if len(group) == 1 and key in runs:
            cell, latest = group[0], runs[key][-1]
            if cell.count not in counts or (cell.count or 0) < (latest.count or 0) and not cell.execution:
                cell.execution = latest


def _replay(cells: Sequence[Cell], history: Sequence[Execution], namespace: Namespace) -> Tokens:
    """Sets `before` and `outputs` of the cells that ran. Returns the current tokens."""
    owners = {id(cell.execution): cell for cell in cells}
    tokens: Tokens = {}
    for position, execution in enumerate(history):
        if cell := owners.get(id(execution)):
            cell.before = dict(tokens)
        mentioned = execution.assigned.union(*(step.reads for step in execution.syntax.steps))
        changed = execution.changed | (execution.unsaved & mentioned)
        tokens.update(dict.fromkeys(execution.removed - execution.unsaved))
        tokens.update(dict.fromkeys(changed, position))
        for name, setting in execution.syntax.settings.items():
            if setting.owner is None or setting.owner in namespace.modules:
                tokens[name] = (setting.statement, *map(tokens.get, sorted(setting.reads)))
                changed.add(name)
        if cell:
            cell.outputs = {name: tokens.get(name) for name in changed | execution.assigned}
    return tokens


class _Scope:
    """What the cells above a position in the notebook define."""

    def __init__(self, namespace: Namespace, current: Tokens) -> None:
        self.namespace, self.current = namespace, current
        self.writers: dict[str, Cell] = {}
        self.function_globals: dict[str, set[str]] = {}  # of the functions that a variable may contain
        self.setting_owners: dict[str, str | None] = {}

    def add_cell(self, cell: Cell) -> set[str]:
        """Sets the cell's inputs. Returns the variables that its code reads."""
        syntax = cell.syntax
        reads, carried = self.resolve_reads(syntax)
        implied = {name for name, owner in self.setting_owners.items() if owner is None or owner in reads}
        implied -= syntax.settings.keys()
        if reads & DYNAMIC_LOOKUPS:
            implied.update(self.writers)
        if cell.execution is None:
            cell.outputs = {name: object() for step in syntax.steps for name in step.assigns}
        else:
            modified = cell.outputs.keys() - cell.execution.assigned - syntax.settings.keys()
            # Rebinding a variable also changes the saved form of its aliases in the cells below.
            for name in modified - self.writers.keys():
                del cell.outputs[name]
            for name in modified:
                self.function_globals.setdefault(name, set()).update(carried)
            skipped = cell.execution.assigned - cell.execution.changed - syntax.always_assigns
            implied |= modified | skipped
        cell.inputs = {name: self.writers[name] for name in sorted(reads | implied) if name in self.writers}
        self.setting_owners.update({name: setting.owner for name, setting in syntax.settings.items()})
        for name, token in cell.outputs.items():
            self.writers[name] = cell
            if name in self.namespace.without_code and token == self.current.get(name):
                self.function_globals.pop(name, None)
        return reads

    def resolve_reads(self, syntax: CellSyntax) -> tuple[set[str], set[str]]:
        """Returns the variables read, also through calls, and the globals of all functions involved."""
        reads: set[str] = set()
        all_carried: set[str] = set()
        for step in syntax.steps:
            indirect: set[str] = set()
            pending = list(step.reads)
            while pending:
                found = self.function_globals.get(pending.pop(), set()) - indirect
                indirect |= found
                pending += found
            reads |= (step.reads | indirect) - step.already_assigned
            carried = step.function_globals | indirect
            all_carried |= carried
            for name in step.assigns or step.reads & step.already_assigned:
                self.function_globals.setdefault(name, set()).update(carried)
        return reads, all_carried


def _check_inputs(cell: Cell, reads: set[str], namespace: Namespace) -> None:
    for name, writer in cell.inputs.items():
        if writer.must_run:
            cell.mark("input", f"{name} comes from a stale cell")
        elif cell.before.get(name) != writer.outputs[name]:
            cell.mark("input", f"ran with another value of {name}")
    if not cell.cause and (path := namespace.find_changed_file(cell)):
        cell.mark("file", f"{path} was modified after it ran")
    for name in sorted(reads - cell.inputs.keys()):
        if cell.before.get(name) is not None:
            cell.mark("undefined", f"uses {name}, which no cell above defines")
    for name, writer in cell.inputs.items():
        if writer.cause:
            cell.mark("undefined", f"{name} comes from a stale cell")


def _extend_plan(cells: Sequence[Cell], current: Tokens) -> bool:
    """Simulates the plan and adds the cells that must rebuild an input. Returns whether it grew."""
    tokens, grew = dict(current), False
    for cell in cells:
        if not cell.must_run and any(writer.must_run for writer in cell.inputs.values()):
            cell.must_run = grew = True
        if cell.must_run:
            for name, writer in cell.inputs.items():
                if not writer.must_run and tokens.get(name) != writer.outputs[name]:
                    writer.must_run = grew = True
                    writer.reason = writer.reason or f"must rebuild {name}"
            tokens.update({name: object() for name in cell.outputs})
    return grew
