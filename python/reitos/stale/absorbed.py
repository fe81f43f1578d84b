"""Treats the cells whose changes a plan has applied to a savepoint as if they had run in the notebook's order.

The cells that run between a savepoint and the continuation of its cell are that cell's *interlude*. The plan
works out what they change in the set-up, which consists of the cells on which the continued one depends. It
does not update any other cell, nor one that was out of date before the interlude.
"""

from __future__ import annotations

from collections.abc import Sequence

from reitos.stale.model import Cell, Execution, Tokens


def absorb_interludes(cells: Sequence[Cell], history: Sequence[Execution]) -> list[str]:
    """Corrects `before` and `outputs` of the absorbed cells. Call it once all cells have their `inputs`.

    Returns sentences on the changes that a clean run would not make before the continued cell.
    """
    differences = []
    for index, cell in enumerate(cells):
        if cell.execution and cell.execution.interlude:
            earlier = set(history[: history.index(cell.execution)])
            interlude = {each for each in cells if each.execution in cell.execution.interlude}
            done = {each for each in cells if each.execution in earlier}
            _absorb_set_up(cell, interlude, done)
            if adjusted := _absorb_inputs(cell, interlude, done):
                _take_over(cell, adjusted, cells[index + 1 :])
                below = [each for each in cells[index + 1 :] if each in interlude]
                _absorb_adjustments(cell, [each for each in below if each.outputs.keys() & adjusted], done)
                differences.append(f"Cell {cell.label} has continued with a change to {', '.join(adjusted)} "
                                   "that no cell above it makes.")
    return differences


def _find_set_up(continued: Cell) -> set[Cell]:
    found: set[Cell] = set()
    pending = [continued]
    while pending:
        new = set(pending.pop().inputs.values()) - found
        found |= new
        pending += new
    return found


def _absorb_set_up(continued: Cell, interlude: set[Cell], done: set[Cell]) -> None:
    """Corrects the set-up of a continued cell. `done` are the cells that have not run since it continued."""
    original = continued.before_interlude
    for reader in _find_set_up(continued) & done:
        for name, writer in reader.inputs.items():
            if writer in done:
                if reader in interlude or writer in interlude:
                    reader.before[name] = writer.outputs[name]
            elif reader.before.get(name) == original.get(name):
                reader.before[name] = continued.before.get(name)


def _absorb_inputs(continued: Cell, interlude: set[Cell], done: set[Cell]) -> Tokens:
    """Corrects the continued cell. Returns the inputs that a cell outside its set-up has adjusted."""
    adjusted: Tokens = {}
    for name, writer in continued.inputs.items():
        found, expected = continued.before.get(name), writer.outputs[name]
        if writer in interlude or (writer in done and continued.before_interlude.get(name) == expected):
            continued.before[name] = expected
            if found != expected and name.isidentifier() and not _was_left_out(name, continued.execution):
                adjusted[name] = found
    return adjusted


def _was_left_out(name: str, continued: Execution | None) -> bool:
    """Returns whether a variable has returned to the savepoint, as a model does that was only evaluated.

    Without consent, a variable that the loop changes too takes only the entries that a later cell has set.
    """
    if continued is None or continued.has_consent or name not in continued.changed:
        return False
    return all(setting.owner != name for run in continued.interlude for setting in run.syntax.settings)


def _take_over(continued: Cell, adjusted: Tokens, below: Sequence[Cell]) -> None:
    """Makes the adjusted variables outputs of the continued cell, for the cells below it to read."""
    for name, token in adjusted.items():
        continued.outputs.setdefault(name, token)
        for cell in below:
            if cell.inputs.get(name) is continued.inputs[name]:
                cell.inputs[name] = continued


def _absorb_adjustments(continued: Cell, below: list[Cell], done: set[Cell]) -> None:
    """Corrects the cells below the continued one that have adjusted its inputs, such as a learning rate."""
    for cell in below:
        for name, writer in cell.inputs.items():
            if writer is continued or writer in done:
                cell.before[name] = writer.outputs[name]
        cell.outputs.update({name: continued.outputs[name] for name in cell.outputs.keys() & continued.outputs})
