"""Runs later cells again on a loaded savepoint, or those of their statements that edit it directly."""

from __future__ import annotations

import ast
import builtins
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from reitos.autosave.continuing.comparing import kinds, paths
from reitos.autosave.continuing.comparing.live import LiveComparer
from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.autosave.continuing.merge import definitions, statements
from reitos.autosave.continuing.merge.loop_code import LoopCode
from reitos.autosave.continuing.merge.outcome import Kept, Outcome
from reitos.autosave.continuing.merge.statements import Statement, overlap
from reitos.autosave.continuing.merge.stored import Stored
from reitos.autosave.records.history import Cells, Version
from reitos.resources import known_keys
from reitos.state.common.host import Host
from reitos.state.common.record import text_of
from reitos.state.common.reflection import ABSENT
from reitos.state.common.restored import counted
from reitos.state.frames import NotResumable
from reitos.state.frames.syntax import called_name
from reitos.wording.messages import message

# All that a direct edit can call, so that trying it has no effect outside its variable.
PURE_BUILTINS = {name: getattr(builtins, name) for name in ("float", "int", "min", "max", "round", "len")}


def _execute(source: str, count: int, host: Host) -> None:
    """Runs code of cell [count] in the notebook's namespace. Raises NotResumable if it fails."""
    try:
        source = known_keys.require(source)
        exec(compile(host.to_python(source), f"<cell [{count}]>", "exec", dont_inherit=True), host.namespace)
    except Exception as error:
        raise NotResumable(message("later-cell-failed", count=count, why=text_of(error))) from None


def _statements_of(step: Cells, host: Host) -> list[Statement]:
    return [statement for cell in step.executed() if cell["status"] == "ok"
            for statement in statements.of_cell(cell["cell"]["source"], host)]


def may_run_unasked(step: Cells, host: Host) -> bool:
    """Returns whether the cells set an attribute or an item, and have written no files."""
    if any(cell.get("effects", {}).get("files") for cell in step.executed()):
        return False
    return any(len(path) > 1 for statement in _statements_of(step, host) for path in statement.stores)


def require_no_rebinding(step: Cells, host: Host, is_trained: Callable[[str], bool]) -> None:
    """Raises NotResumable if a cell replaces what the loop has trained. `model = model.to(device)` does not."""
    for cell in step.executed():
        rebound = set(cell.get("writes", ()))
        replaced: set[str] = set()
        for statement in statements.of_cell(cell["cell"]["source"], host):
            rebound -= statement.binds  # the others were assigned by a function
            if not statement.is_code:
                replaced |= statement.binds - statement.names
        if names := sorted(filter(is_trained, rebound | replaced)):
            raise NotResumable(message("rerun-discards-training", count=cell["execution_count"],
                                       names=", ".join(names)))


def run(step: Cells, host: Host, outcome: Outcome, code: LoopCode) -> list[Version]:
    """Runs the cells, and returns them. They see the corrected functions, and cannot move the running loops."""
    namespace = host.namespace
    before = dict(namespace)
    namespace.update(outcome.redefined)
    cells = [cell for cell in step.executed() if cell["status"] == "ok" or step.must_rerun]
    for cell in cells:
        _execute(cell["cell"]["source"], cell["execution_count"], host)
    for name, saved in before.items():
        new = namespace.get(name, ABSENT)
        if new is not saved and definitions.is_redefinition(name, saved, new):
            outcome.redefined[name] = new
            namespace[name] = saved
        elif name in code.targets:
            namespace[name] = saved
        elif new is not saved and counted(name):
            old = saved if kinds.is_immutable(saved) else ABSENT  # the user wants it replaced, so no line asks
            outcome.kept.append(Kept(FieldPath(name), old, new, is_on_savepoint=True))
    return cells


@dataclass
class DirectEdit:
    """Statements such as `patience = 0`, which need only their `variable` and some plain `inputs`."""

    variable: str
    source: str
    inputs: dict[str, Any]

    def run(self, variables: dict[str, Any]) -> None:
        """Edits the variable. No other one changes, because the loop may use the same names."""
        scope = {**self.inputs, "__builtins__": PURE_BUILTINS}
        if self.variable in variables:
            scope[self.variable] = variables[self.variable]
        exec(known_keys.require(self.source, NotResumable), scope)  # noqa: S102
        variables[self.variable] = scope[self.variable]


def _calls_only_builtins(statement: Statement, namespace: dict[str, Any]) -> bool:
    for call in statement.calls:
        if isinstance(call.func, ast.Attribute):
            receiver = paths.from_target(call.func.value)
            if receiver is None or type(receiver.read(namespace)) not in (list, dict, set):
                return False
        elif called_name(call) not in PURE_BUILTINS:
            return False
    return True


def find_direct_edit(path: FieldPath, step: Cells, host: Host, stored: Stored) -> DirectEdit | None:
    """Returns the statements that have made all of a step's change to a path, or None.

    They are tried on a copy, and must give the value that the step has left. The `total = 0` at the top of an
    evaluation does not, because the evaluation has gone on to count.
    """
    name = path.variable
    chosen = [each for each in _statements_of(step, host)
              if overlap(each.stores | each.receivers, {statements.path_of_field(path)})
              and _calls_only_builtins(each, host.namespace)]
    if not chosen:
        return None
    others = {other for each in chosen for other in each.names if kinds.is_plain(host.namespace.get(other))}
    edit = DirectEdit(name, "\n".join(each.text for each in chosen), stored.values(step.end, others - {name}))
    trial = stored.values(step.base, {name})
    try:
        edit.run(trial)
    except Exception:  # noqa: BLE001 - the statements need more than a direct edit gets
        return None
    left = path.read(stored.values(step.end, {name}))
    comparison = LiveComparer(host.namespace, lambda value: value)
    return edit if comparison.are_equal(path.read(trial), left, ignores_use=True) else None


def find_group_edit(path: FieldPath, step: Cells, host: Host, stored: Stored) -> DirectEdit | None:
    """Returns assignments for a step that has changed only plain options of a PyTorch optimizer, or None.

    A scheduler makes the rate part of the loop's progress, but no evaluation changes it.
    """
    name = path.variable
    if not kinds.is_a(path.read(host.namespace), "torch.Optimizer"):
        return None
    old, new = (path.read(stored.values(version, {name})) for version in (step.base, step.end))
    assignments = []
    for field, _, value in LiveComparer(host.namespace, lambda value: value).changed_fields(path, old, new):
        if not field.is_source or not kinds.is_literal(value):
            return None
        assignments.append(f"{field} = {value!r}")
    return DirectEdit(name, "\n".join(assignments), {}) if assignments else None
