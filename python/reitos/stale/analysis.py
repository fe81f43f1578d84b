"""Compares the order in which cells ran with the order in which the notebook lists them.

Replaying the history gives every value a token, which stays the same when a variable is assigned an equal
value. A cell is fresh if it read the tokens that the fresh cells above it left. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from reitos.analysis.names import NAMESPACE_FUNCTIONS
from reitos.stale.absorbed import absorb_interludes
from reitos.stale.assignments import Assignments
from reitos.stale.constants import Constants
from reitos.stale.matching import match_executions
from reitos.stale.model import Cell, Execution, Namespace, Tokens
from reitos.stale.plan import make_plan
from reitos.stale.rebinding import Rebindings
from reitos.stale.settings import SettingHistory, affects_only_output
from reitos.stale.syntax import CellSyntax


def analyze(cells: Sequence[Cell], history: Sequence[Execution], namespace: Namespace) -> list[str]:
    """Marks the stale cells, and those that must run to refresh them. `history` is oldest first.

    Returns sentences on how the result will still differ from a clean run.
    """
    match_executions(cells, history)
    undone = _find_undone(cells, namespace)
    differences = [f"Cell {cell.label} was undone, and is not run again." for cell in undone]
    cells = [cell for cell in cells if cell not in undone]
    settings = SettingHistory(namespace.modules)
    current = _replay(cells, history, settings, namespace)
    scope = _Scope(namespace, current, settings)
    written = {name for cell in cells for name in cell.outputs}
    reads = {}
    for cell in cells:
        used = scope.add_cell(cell)
        # An edited call may leave some of its options as they were.
        reads[cell] = used - {name for name in used - written if settings.is_configured_by(name, scope.targets)}
    differences += absorb_interludes(cells, history)
    for cell in cells:
        if cell.execution is None:
            if cell.before_edit:
                cell.mark("edited", "edited since it ran")
            cell.mark("not-run", "no run is recorded in this kernel")
        elif not cell.execution.succeeded:
            cell.mark("failed", "did not finish")
        else:
            _check_inputs(cell, reads[cell], namespace)
        if cell.differs_from_fresh_run:
            differences.append(f"Cell {cell.label} {cell.reason}.")
    return differences + make_plan(cells, current, namespace.scalars)


def _find_undone(cells: Sequence[Cell], namespace: Namespace) -> list[Cell]:
    """Returns the cells that were undone, and that would replace a value which a cell below has used."""
    undone = []
    used: set[str] = set()
    for cell in reversed(cells):
        if cell.execution:
            used |= cell.syntax.facts.reads
        elif not cell.before_edit and used & cell.syntax.facts.may_assign and namespace.was_undone(cell):
            undone.append(cell)
    return undone[::-1]


def _replay(
    cells: Sequence[Cell], history: Sequence[Execution], settings: SettingHistory, namespace: Namespace
) -> Tokens:
    """Sets what the cells found and left when they ran. Returns the current tokens."""
    owners = {cell.last_run: cell for cell in cells}
    interludes = {run.interlude[0]: cell for run, cell in owners.items() if run and run.interlude}
    rebindings, assignments = Rebindings(namespace.scalars), Assignments(namespace.scalars)
    constants = Constants()
    tokens: Tokens = {}
    overwriters: dict[tuple[str, Hashable], Execution] = {}  # by a variable and the token that it has lost
    for position, execution in enumerate(history):
        findings = assignments.replay(execution, tokens)
        before = dict(tokens)
        if cell := owners.get(execution):
            cell.before = before
        if execution in interludes:
            interludes[execution].before_interlude = dict(tokens)
        mentioned = execution.assigned.union(*(step.reads for step in execution.syntax.steps))
        changed = (execution.changed - rebindings.find_untouched(execution)) | (execution.unsaved & mentioned)
        tokens.update(dict.fromkeys(execution.removed - execution.unsaved))
        constants.replay(execution, changed, position, tokens)
        configured = settings.replay(execution, position, tokens)
        overwriters.update(dict.fromkeys(before.items() - tokens.items(), execution))
        if cell:  # an edited cell is expected to use the same settings
            variables = changed | execution.assigned if cell.execution else set()
            cell.outputs = {name: tokens.get(name) for name in variables | configured.names}
            cell.continues = configured.continued
        if cell and cell.execution:
            cell.overwritten, cell.own = findings.overwritten, findings.own
    for cell in cells:
        cell.overwriters = {overwriters[output] for output in cell.outputs.items() if output in overwriters}
        known = constants.predict(cell.syntax)
        if cell.execution is None:
            cell.outputs.update({name: known.get(name, object()) for name in cell.syntax.facts.may_assign})
        cell.constants = {name for name, token in known.items() if cell.outputs.get(name) == token}
    return tokens


class _Scope:
    """What the cells above a position in the notebook define."""

    def __init__(self, namespace: Namespace, current: Tokens, settings: SettingHistory) -> None:
        self.namespace, self.current, self.settings = namespace, current, settings
        self.writers: dict[str, Cell] = {}
        self.targets: set[str] = set()  # of the statements that configure libraries
        self.function_globals: dict[str, set[str]] = {}  # of the functions that a variable may contain
        self.query_words: dict[str, set[str]] = {}  # of the queries and formulas that it may contain
        self.packages: dict[str, set[str]] = {}  # that its value may come from

    def add_cell(self, cell: Cell) -> set[str]:
        """Sets the cell's inputs. Returns the variables and settings that it certainly reads."""
        syntax = cell.syntax
        reads, carried = self.resolve_reads(syntax, cell.overwritten)
        implied = self.resolve_queries(syntax, reads)
        starred = syntax.find_star_imports(cell.execution.assigned if cell.execution else set())
        self.packages.update((name, {package}) for name, package in starred.items())
        packages = self.resolve_packages(syntax, reads | implied)
        reads |= self.settings.find_used(syntax, packages) - cell.outputs.keys() | cell.continues
        if syntax.settings:
            # A set-up cell that is merely run twice must not make all of its values stale.
            early = self.settings.find_used_before_set(syntax, self.packages) & cell.outputs.keys()
            reads |= {name for name in early if name in self.writers or affects_only_output(name)}
        if syntax.facts.reads_all or reads & NAMESPACE_FUNCTIONS:
            implied.update(filter(str.isidentifier, self.writers))
        if cell.execution:
            modified = set(filter(str.isidentifier, cell.outputs)) - cell.execution.assigned
            # Rebinding a variable also changes the saved form of its aliases in the cells below.
            for name in modified - self.writers.keys():
                del cell.outputs[name]
            for name in modified:
                self.function_globals.setdefault(name, set()).update(carried)
                self.packages.setdefault(name, set()).update(packages)
            skipped = cell.execution.assigned - cell.execution.changed - syntax.facts.assigns
            implied |= modified | (skipped - cell.overwritten.keys())
        cell.inputs = {name: self.writers[name] for name in sorted(reads | implied) if name in self.writers}
        self.targets.update(setting.target for setting in syntax.settings)
        for name, token in cell.outputs.items():
            self.writers[name] = cell
            if name in self.namespace.without_code and token == self.current.get(name):
                self.function_globals.pop(name, None)
        return reads

    def resolve_reads(self, syntax: CellSyntax, overwritten: dict[str, int]) -> tuple[set[str], set[str]]:
        """Returns the variables read, also through calls, and the globals of all functions involved."""
        reads: set[str] = set()
        all_carried: set[str] = set()
        own: dict[str, set[str]] = {}  # like function_globals, for the values that this cell assigns
        for index, step in enumerate(syntax.steps):
            indirect: set[str] = set()
            pending = list(step.reads)
            while pending:
                name = pending.pop()
                earlier = set() if step.already_assigned.get(name) else self.function_globals.get(name, set())
                found = (earlier | own.get(name, set())) - indirect
                indirect |= found
                pending += found
            used = (step.reads | indirect) - step.already_assigned.keys()
            reads |= {name for name in used if index < overwritten.get(name, len(syntax.steps))}
            carried = step.deferred_reads - step.text_reads | indirect
            all_carried |= carried
            for name in step.assigns or step.reads & step.already_assigned.keys():
                own.setdefault(name, set()).update(carried)
        for name, found in own.items():
            if name not in syntax.facts.assigns - syntax.facts.fallback_reads:  # the old value may remain
                found |= self.function_globals.get(name, set())
            self.function_globals[name] = found
        return reads, all_carried

    def resolve_queries(self, syntax: CellSyntax, reads: set[str]) -> set[str]:
        """Returns the variables that a library may look up for the cell's strings, or for those it reads."""
        found = set[str]().union(*(self.query_words.get(name, ()) for name in reads))
        for step in syntax.steps:
            found |= step.text_reads - step.already_assigned.keys()
            self.query_words.update(dict.fromkeys(step.assigns, step.text_reads))
        return found

    def resolve_packages(self, syntax: CellSyntax, reads: set[str]) -> set[str]:
        """Returns the packages that the cell's values come from."""
        found = set[str]().union(*(self.packages.get(name, ()) for name in reads))
        for step in syntax.steps:
            used = set[str]().union(*(self.packages.get(name, ()) for name in step.reads | step.deferred_reads))
            found |= used if step.reads else set()
            for name in step.assigns:
                self.packages[name] = {syntax.imported[name]} if name in syntax.imported else set(used)
        return found


def _check_inputs(cell: Cell, reads: set[str], namespace: Namespace) -> None:
    for name, writer in cell.inputs.items():
        if writer.must_run and name not in writer.constants:
            cell.mark("input", f"{name} comes from a stale cell")
        elif cell.before.get(name) != writer.outputs[name]:
            cell.mark("input", f"ran with another value of {name}")
    if not cell.cause and (path := namespace.find_changed_file(cell)):
        cell.mark("file", f"{path} was modified after it ran")
    for name in sorted(reads - cell.inputs.keys() - cell.own):
        if cell.before.get(name) is None:
            continue
        cell.has_stale_values |= not affects_only_output(name)
        if name.isidentifier():
            cell.mark("undefined", f"uses {name}, which no cell above defines", differs=True)
        else:
            cell.mark("undefined", f"uses {name} as another run left it; restart the kernel to reset it",
                      differs=True)
    for name, writer in cell.inputs.items():
        if writer.has_stale_values and name not in writer.constants:
            cell.has_stale_values = True
            cell.mark("undefined", f"{name} comes from a stale cell")
