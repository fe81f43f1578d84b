"""Chooses the cells that a scratch process must run to give a notebook's change its effect.

The process starts from the last stored version before the unfinished cell, so most variables are there
already. It runs the affected cells in their original order, each with the random generators' states that it
first had. It also runs the cells that make what those read, if that has changed since, and the cells that go on
to change what they make. An earlier training never runs again, and its results stay as stored.
"""

from __future__ import annotations

import ast
from typing import Any

from reitos import random_generators
from reitos.autosave.merge import statements
from reitos.autosave.merge.history import Version
from reitos.autosave.merge.loop_code import LOOPS, LoopCode
from reitos.autosave.merge.statements import variables_in
from reitos.autosave.merge.stored import Stored
from reitos.autosave.setup.notebook_flow import Flow
from reitos.autosave.setup.notebook_program import SetUpCell
from reitos.autosave.setup.program import Cell, CellProgram
from reitos.state.common.restored import counted

TRAINING_MIN_S = 2  # a quicker cell may run again, whatever it does
SIDE_CELL_MAX_S = 60  # for a cell whose results the loop does not use


class Replay:
    """`line` has the versions before the unfinished cell. The `relevant` variables lead to its loop."""

    def __init__(self, flow: Flow, line: list[Version], code: LoopCode, relevant: set[str]) -> None:
        self._flow = flow
        self._cells = flow.cells
        self._code = code
        self._relevant = relevant
        self._with_state = [version for version in line if not version.get("coalesced")]
        self.start = 0
        self._unsaved: set[str] = set()
        if self._with_state:
            self.start = self._with_state[-1]["version"]
            self._unsaved = set(self._with_state[-1].get("missing") or ())
        self._inputs = list(map(self._find_inputs, self._cells))
        self._outputs = list(map(self._find_outputs, self._cells))

    def _find_inputs(self, cell: SetUpCell) -> set[str]:
        """Returns the variables that a cell uses before it assigns them."""
        inputs: set[str] = set()
        bound: set[str] = set()
        for statement in cell.statements:
            if hasattr(statement.node, "body"):
                recorded = (cell.version or {}).get("reads", ())
                bound |= statement.binds.difference(recorded)
            inputs |= variables_in(self._flow.reads(statement) | statement.edits) - bound
            bound |= statement.binds
        return inputs

    def _find_outputs(self, cell: SetUpCell) -> set[str]:
        """Returns the variables that a cell assigns or changes in place, other than by importing."""
        version = cell.version or {}
        outputs = set(version.get("changed", ())).intersection(version.get("reads", ()))
        outputs.update(version.get("writes", ()))
        for statement in cell.statements:
            outputs |= variables_in(self._flow.targets(statement) & statement.edits) | statement.binds
            if isinstance(statement.node, (ast.Import, ast.ImportFrom)):
                outputs -= statement.binds
        return set(filter(counted, outputs))

    def is_training(self, index: int) -> bool:
        """Returns whether a cell took long, and either trains or loops over what the unfinished one changes."""
        cell = self._cells[index]
        if cell.version is None or (cell.version.get("seconds") or 0) < TRAINING_MIN_S:
            return False
        for statement in cell.statements:
            nodes = list(self._flow.nodes_run_by(statement))
            calls = [node for node in nodes if isinstance(node, ast.Call)]
            if any(self._is_training_call(call, cell.version) for call in calls):
                return True
            has_loop = any(isinstance(node, LOOPS) for node in nodes)
            changed = self._inputs[index] & self._outputs[index]
            if has_loop and changed & (self._code.operated_on | self._code.assigned):
                return True
        return False

    @staticmethod
    def _is_training_call(call: ast.Call, version: Version) -> bool:
        name = statements.called_name(call)
        if not statements.is_training(call):
            return False
        if name in ("train", "fit") and not call.keywords and "trainer" not in ast.unparse(call.func).lower():
            # `model.train()` and `scaler.fit(x)` are part of many set-ups, which imports alone can make slow.
            return isinstance(call.func, ast.Name) or version["seconds"] > SIDE_CELL_MAX_S
        return True

    def leads_to_loop(self, index: int) -> bool:
        """Returns whether the loop depends on what a cell makes."""
        return not self._outputs[index].isdisjoint(self._relevant - self._code.targets)

    def _is_wanted(self, index: int) -> bool:
        """Returns whether an affected cell makes something of use, unlike one that shows a sample batch."""
        cell = self._cells[index]
        if cell.version is None or cell.additions or self.leads_to_loop(index):
            return True
        if any(statement.is_code and statement.binds & self._relevant for statement in cell.statements):
            return True
        if cell.source != cell.version["cell"]["source"] and self._outputs[index] - self._code.assigned:
            return True
        if all(statement.is_code for statement in cell.statements):
            return True
        if not self._outputs[index] or self._outputs[index] & self._code.assigned:
            return False
        called = {statements.called_name(call) for statement in cell.statements for call in statement.calls}
        if called & {"next", "take", "show", "imshow", "subplots", "figure"}:
            return False
        return bool((cell.version.get("seconds") or 0) < SIDE_CELL_MAX_S)

    def _setters_of(self, options: set[str]) -> list[int]:
        """Returns the indices of the cells that set any of these library-wide options."""
        if not options:
            return []
        return [index for index, cell in enumerate(self._cells) for statement in cell.statements
                if any(each.option in options for each in self._flow.options_set_by(statement))]

    def choose(self, affected: set[int], read_by_loop: set[str], options: set[str]) -> list[int]:
        """Returns the indices of the cells to run, in order. The last is the unfinished cell's.

        All cells that set one of the library-wide `options` run, because the last of them decides its value.
        """
        own = len(self._cells) - 1
        self._inputs[own] |= read_by_loop - self._outputs[own]
        todo = [own, *filter(self._is_wanted, affected), *self._setters_of(options)]
        todo += (index for index, cell in enumerate(self._cells)
                 if cell.version and cell.version["version"] > self.start)
        chosen: set[int] = set()
        while todo:
            index = todo.pop()
            if index in chosen or self.is_training(index):
                continue
            chosen.add(index)
            outdated = self._unsaved.union(*self._outputs[index:own])
            for name in self._inputs[index] & outdated:
                todo += [each for each in range(index) if name in self._outputs[each]][-1:]
            made = self._outputs[index] & self._relevant
            todo += (each for each in range(index + 1, own) if made & self._outputs[each])
        return sorted(chosen)

    def _generators(self, cell: SetUpCell, stored: Stored) -> dict[str, Any]:
        """Returns the states that the cell first started with, or none if no version has them."""
        number = self.start
        if cell.version:
            number = cell.version["parent"]
        elif any(each.version and each.version["version"] > self.start for each in self._cells):
            return {}
        if not any(version["version"] == number for version in self._with_state):
            return {}
        state = stored.process(number)
        return {module: state[generator.image_key] for module, generator in random_generators.GENERATORS.items()
                if state.get(generator.image_key) is not None}

    def program(self, cells: list[SetUpCell], chosen: list[int], own_source: str,
                stored: Stored) -> CellProgram:
        """Returns the chosen cells of either form of the set-up."""
        found = []
        for index in chosen[:-1]:
            cell = cells[index]
            assert cell.version is not None
            may_fail = cell.version["status"] != "ok" or not self.leads_to_loop(index)
            found.append(Cell(cell.runnable(), self._generators(cell, stored), may_fail))
        found.append(Cell(own_source, self._generators(cells[-1], stored)))
        return CellProgram(self.start or None, found)
