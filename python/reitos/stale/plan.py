"""Extends the stale cells to a plan that ends with the variables and settings of a clean run."""

from __future__ import annotations

from collections.abc import Sequence

from reitos.stale.model import Cell, Tokens

RESTORE_SECONDS_MAX = 10.0  # that fresh cells may take only to rebuild a value


def make_plan(cells: Sequence[Cell], current: Tokens, scalars: set[str]) -> list[str]:
    """Sets `must_run` and `reason`. Returns sentences on the final values that the plan does not restore."""
    final = _complete(cells, current, scalars)
    last_writers = {name: cell for cell in cells for name in cell.outputs}
    differences: dict[str, Cell] = {}

    def find_displaced() -> str | None:
        for name, writer in last_writers.items():
            is_fresh = not (writer.must_run or writer.cause)
            if is_fresh and name not in differences and final.get(name) != writer.outputs[name]:
                return name
        return None

    while name := find_displaced():
        writer, others = last_writers[name], {cell: cell.reason for cell in cells if not cell.must_run}
        writer.must_run, writer.reason = True, f"must restore the final value of {name}"
        extended = _complete(cells, current, scalars)
        if _is_loop_variable(writer, name) or not _are_cheap([cell for cell in others if cell.must_run]):
            differences[name] = writer
            for cell, reason in others.items():
                cell.must_run, cell.reason = False, reason
        else:
            final = extended
    by_writer: dict[Cell, list[str]] = {}
    for name, writer in sorted(differences.items()):
        if not writer.must_run:
            by_writer.setdefault(writer, []).append(name)
    return [f"Cell {cell.label} is not run to restore {', '.join(names)}." for cell, names in by_writer.items()]


def find_rewind_versions(cells: Sequence[Cell]) -> set[int]:
    """Returns the versions that hold values for which the plan runs fresh cells, unless those are cheap."""
    fresh = [cell for cell in cells if cell.must_run and not cell.cause]
    if _are_cheap(fresh):
        return set()
    return {run.parent for cell in fresh for run in cell.overwriters if run.parent}


def sum_seconds(cells: Sequence[Cell]) -> float:
    """Returns how long these cells took when they last ran."""
    return sum(cell.last_run.seconds for cell in cells if cell.last_run)


def _is_loop_variable(cell: Cell, name: str) -> bool:
    return any(step.is_loop_header and name in step.assigns for step in cell.syntax.steps)


def _are_cheap(cells: list[Cell]) -> bool:
    has_effects = any(cell.execution.has_effects for cell in cells if cell.execution)
    return sum_seconds(cells) <= RESTORE_SECONDS_MAX and not has_effects


def _leaves_same_token(cell: Cell, name: str, is_repeat: bool, has_scalar: bool) -> bool:
    """Returns whether running a cell leaves the users of one of its outputs fresh.

    `is_repeat` says that its code and inputs are as before, and `has_scalar` that the variable still has the
    cell's value, which refers to no other object.
    """
    if name in cell.constants:
        return True
    if not is_repeat:
        return False
    return has_scalar or not name.isidentifier()  # a setting is identified by its value


def _complete(cells: Sequence[Cell], current: Tokens, scalars: set[str]) -> Tokens:
    """Simulates the plan, adding the cells that it needs or makes stale. Returns the tokens at its end."""
    while True:
        tokens, planned = dict(current), sum(cell.must_run for cell in cells)
        differs: set[Cell] = set()  # cells that may produce other values than before
        replaced: set[tuple[Cell, str]] = set()  # the outputs whose users must run again
        for cell in cells:
            for name, writer in cell.inputs.items():
                if (writer, name) in replaced:
                    cell.must_run = True
                    if writer in differs:
                        differs.add(cell)
            if not cell.must_run:
                continue
            if cell.cause:
                differs.add(cell)
            for name, writer in cell.inputs.items():
                if not writer.must_run and tokens.get(name) != writer.outputs[name]:
                    writer.must_run, writer.reason = True, writer.reason or f"must rebuild {name}"
            for name, token in cell.outputs.items():
                has_scalar = name in scalars and current.get(name) == token == tokens.get(name)
                if _leaves_same_token(cell, name, cell not in differs, has_scalar):
                    tokens[name] = token
                else:
                    tokens[name] = object()
                    replaced.add((cell, name))
        if planned == sum(cell.must_run for cell in cells):
            return tokens
