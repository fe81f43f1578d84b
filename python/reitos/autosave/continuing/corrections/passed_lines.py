"""Decides what becomes of edits above the saved place of a frame.

Imports and definitions there still run, and new variables get a value (new_variables.py). Other edits are
*late*, except that a script takes edited constants. Only running the set-up again (autosave/continuing/setup)
can give a late edit an effect before the next iteration.

    best = float("inf")     # new: runs before the frame continues
    model = build(depth=4)  # edited: late
    for batch in batches:   # the frame was saved in this loop

A line has *passed* if it will not run again, *repeats* if it is in a running loop, and otherwise is *ahead*
(edits.py). A line is *certain* if the frame could not have reached the saved place without running it.
"""

from __future__ import annotations

import ast
from dataclasses import dataclass
from typing import Any

from reitos.autosave.continuing.corrections import edits, functions, new_variables
from reitos.autosave.continuing.corrections.draft import ABSENT, Draft, EditedCall, SkippedLine
from reitos.autosave.continuing.corrections.edits import Definition, Line, Regions
from reitos.state.common.restored import abridged
from reitos.state.frames import frame_reader, liveness
from reitos.state.frames.syntax import Body, Point, walk_scope
from reitos.wording.messages import message

Import = ast.Import | ast.ImportFrom
# The syntax that a new constant may consist of. It has no calls, attributes or subscripts.
TIMELESS = (ast.Constant, ast.Name, ast.Tuple, ast.List, ast.Set, ast.Dict, ast.UnaryOp, ast.BinOp,
            ast.operator, ast.unaryop, ast.expr_context)


@dataclass
class DefinitionPair:
    """The statements that define one function or class in the old and the new code."""

    old: Definition | None  # None if the definition is new
    new: Definition


def _origins(lines: list[Line]) -> dict[str, str]:
    """Returns "module:name" for each variable that the lines import."""
    origins = {}
    for line in lines:
        if not isinstance(line.node, Import):
            continue
        module = getattr(line.node, "module", "")
        for alias in line.node.names:
            [variable] = edits.bindings(alias)
            origins[variable] = f"{module}:{alias.name}"
    return origins


def _is_literal_call(node: ast.AST) -> bool:
    """Returns whether the node is a call that serves as a literal, such as float("inf") or set()."""
    if not isinstance(node, ast.Call) or getattr(node.func, "id", "") not in ("float", "set", "list", "dict"):
        return False
    return not node.keywords and all(isinstance(argument, ast.Constant) for argument in node.args)


def _read_later(body: Body, point: Point) -> set[str]:
    """Returns the variables that a frame, or a function that it defines, may read after the point."""
    names = frame_reader.live_at(body, point)
    for node in walk_scope(body.root):
        if isinstance(node, Definition):
            parameters = {part.arg for part in ast.walk(node) if isinstance(part, ast.arg)}
            names |= liveness.live_variables([node]) - parameters
    return names


class FrameEdit:
    """The edit of one frame's code. `where` completes a variable's name, as " of train()" does.

    `line_where` completes "line 3", and also names the file if there is one.

    `values` has the frame's variables, with ABSENT for those that the savepoint has left out.
    """

    def __init__(self, old: Body, old_point: Point, new: Body, point: Point, where: str, line_where: str,
                 values: dict[str, Any], repeats_call: bool = False) -> None:
        self.old = Regions(old, old_point, repeats_call)
        self.new = Regions(new, point, repeats_call)
        self.where = where
        self._line_where = line_where
        self._body = new
        self._point = point
        self._old_node = old.paths[old_point[1]][-1]
        self._values = values
        self.read_later = _read_later(new, point)
        self._no_longer_read = _read_later(old, old_point) - self.read_later
        self.inherited: dict[str, Any] = {}  # select() adds the values of the heirs
        self.new_lines: list[ast.stmt] = []  # and the assignments of the other new variables
        self._passed = edits.compare(self.old.passed, self.new.passed)
        self._repeating = edits.compare(self.old.repeating, self.new.repeating)

    def _quote(self, node: ast.AST) -> str:
        return edits.quote(node) + self._line_where

    def changes_the_rest(self) -> bool:
        """Returns whether a line that is still to run was edited."""
        if self._repeating.lines:
            return True
        return bool(edits.compare(self.old.ahead, self.new.ahead).lines)

    def for_loops(self) -> list[ast.For]:
        """Returns the running `for` loops of the new code, from the outermost."""
        loops = edits.running_loops(self._body.paths[self._point[1]], self._point)
        return [loop for loop in loops if isinstance(loop, ast.For)]

    def report_call(self, draft: Draft, callee: int) -> None:
        """Adds the running call to `draft` if it was edited. Call it after select().

        `callee` is the index of the called frame.
        """
        path = self._body.paths[self._point[1]]
        old = self._old_node
        new = path[-1]
        if not isinstance(old, ast.Call) or not isinstance(new, ast.Call):
            return
        if ast.dump(old) != ast.dump(new):
            statement = [node for node in path if isinstance(node, ast.stmt)][-1]
            text = self._quote(statement)
            draft.calls.append(EditedCall(old, new, callee, text))
            if edits.without_lambdas(old) != edits.without_lambdas(new):
                draft.late[text] = draft.depth

    def definitions(self) -> list[DefinitionPair]:
        """Returns the definitions above the saved place whose variables still hold them."""
        old = {line.node.name: line.node for line in self.old.passed + self.old.repeating
               if isinstance(line.node, Definition)}
        lines = self.new.passed + [line for line in self.new.repeating if line.is_certain]
        found = []
        for index, line in enumerate(lines):
            if not isinstance(line.node, Definition) or not line.is_certain:
                continue
            if line.node.name not in edits.variables_of(lines[index + 1:]):
                found.append(DefinitionPair(old.get(line.node.name), line.node))
        return found

    def _added_by(self, line: Line) -> set[str]:
        """Returns the variables of a certain assignment if all of them are new, and otherwise none."""
        names = set(new_variables.assigned_values(line.node))
        if line.is_certain and names.isdisjoint(self._values):
            return names
        return set()

    def is_constant(self, statement: ast.AST) -> bool:
        """Returns whether an assignment's value does not depend on when it runs."""
        values = new_variables.assigned_values(statement).values()
        parts = [part for value in values for part in ast.walk(value)]
        if not all(isinstance(part, TIMELESS) or _is_literal_call(part) for part in parts):
            return False
        assigned = edits.bindings(self._body.root)
        in_loop = edits.variables_of(self.new.repeating)
        return all(assigned.count(name) <= 1 and name not in in_loop for name in edits.variables_in(values))

    def _is_edited_constant(self, line: Line) -> bool:
        """Returns whether a passed line such as `BATCH = 64` can still take effect.

        That requires that nothing else assigns the variable, and that no passed line has read it.
        """
        node = line.node
        if not isinstance(node, (ast.Assign, ast.AnnAssign)) or node.value is None:
            return False
        targets = node.targets if isinstance(node, ast.Assign) else [node.target]
        if not line.is_certain or line not in self.new.passed:
            return False
        if list(map(type, targets)) != [ast.Name]:
            return False
        [name] = edits.bindings(targets[0])  # the value may bind names too, as a comprehension does
        declared = [part.names for part in ast.walk(self._body.root)
                    if isinstance(part, (ast.Global, ast.Nonlocal))]
        if edits.bindings(self._body.root).count(name) != 1 or any(name in names for names in declared):
            return False
        others = [other for other in self.new.passed if other is not line]
        read = edits.variables_in(part for other in others for part in other.parts)
        return name not in read and functions.is_plain(functions.literal(node.value))

    def _old_variables(self) -> set[str]:
        """Returns the variables that the old code may have assigned before the savepoint."""
        return edits.variables_of(self.old.passed + self.old.repeating)

    def _may_hold_progress(self, name: str) -> bool:
        """Returns whether the loop may have changed a variable of the old code, unlike a plain setting."""
        lines = [line for line in self.old.passed + self.old.repeating if not isinstance(line.node, Import)]
        stores = sum(isinstance(part, ast.Name) and part.id == name and isinstance(part.ctx, ast.Store)
                     for line in lines for part in ast.walk(line.header))
        if functions.is_plain(self._values[name]):
            return stores > 1 or name in edits.variables_of(self.old.repeating)
        return stores > 0 and self._values[name] is not ABSENT

    def _hand_over(self, draft: Draft) -> None:
        """Gives each abandoned variable's value to its heir, or reports that it is left behind."""
        lines = {name: line for line in self._passed.written + self._repeating.written
                 for name in self._added_by(line)}
        if not lines:
            return
        abandoned = self._no_longer_read & self._values.keys()
        for name in sorted(filter(self._may_hold_progress, abandoned)):
            heir = new_variables.find_heir(name, self.old, self.new, abandoned, set(lines))
            if heir is None or heir in self.inherited:
                note = message("variable-left-behind", names=abridged(sorted(lines)))
            else:
                self.inherited[heir] = self._values[name]
                note = message("variable-renamed", statement=self._quote(lines[heir].node), name=name)
            draft.doubts[name + self.where] = note

    def select(self, draft: Draft, namespace: dict[str, Any]) -> list[ast.stmt]:
        """Returns the edited statements to run before continuing, and reports the others to `draft`.

        `namespace` has the frame's globals.
        """
        self._hand_over(draft)
        definitions = [pair.new for pair in self.definitions()]
        old_origins = _origins(self.old.passed + self.old.repeating)
        selected: list[ast.stmt] = []
        for line in self._passed.written + self._repeating.written:
            node = line.node
            text = self._quote(node)
            added = self._added_by(line)
            if added and added <= self.inherited.keys():
                continue
            if isinstance(node, Import) and line.is_certain:
                selected.append(node)
                draft.has_imported = True
                for name, origin in _origins([line]).items():
                    if name in self._values and old_origins.get(name) != origin:
                        draft.edited_names[name] = text
            elif isinstance(node, Definition) and node in definitions:
                selected.append(node)
                draft.edited_names[node.name] = text
            elif added and self.is_constant(node):
                assert isinstance(node, ast.stmt)
                self.new_lines.append(node)
                draft.notes.append(message("new-line-runs-now", statement=text))
            elif draft.takes_constants and self._is_edited_constant(line):
                assert isinstance(node, ast.stmt)
                selected.append(node)
                draft.edits_that_ran.append(text)
                draft.constants.append(text)
            else:
                self._skip(line, draft)
                if line.is_certain and not draft.depth + line.loops:
                    draft.skipped.append(SkippedLine(text, node, namespace))
        self._report_removed(draft)
        draft.depth += self.new.loops
        draft.lines_that_ran += self.old.passed + self.old.repeating
        return selected

    def _report_removed(self, draft: Draft) -> None:
        """Reports the removed lines that may have run, other than imports and definitions."""
        for line in self._passed.removed + self._repeating.removed:
            if isinstance(line.node, Import | Definition):
                continue
            text = f"the removed {self._quote(line.node)}"
            draft.edits_that_ran.append(text)
            if line.is_behind:
                draft.late[text] = draft.depth + line.loops

    def _old_forms(self) -> set[str]:
        """Returns a dump of each old passed line that has lambdas, without the bodies of those."""
        return {edits.without_lambdas(line.node) for line in self.old.passed
                if any(isinstance(node, ast.Lambda) for node in ast.walk(line.header))}

    def _skip(self, line: Line, draft: Draft) -> None:
        """Reports an edited line that does not run now, and those of its variables that are needed."""
        text = self._quote(line.node)
        has_passed = line in self.new.passed
        draft.edits_that_ran.append(text)
        is_in_lambda = edits.without_lambdas(line.node) in self._old_forms()
        if is_in_lambda:
            draft.changed.append(f"the lambda on {text}")
        elif line.is_behind:
            draft.late[text] = draft.depth + line.loops
        if not has_passed and not line.is_certain:
            return
        needed = set(edits.bindings(line.header)) & frame_reader.live_at(self._body, self._point)
        needed -= self._old_variables() | self._values.keys()
        is_portable = not any(isinstance(part, new_variables.BOUND_TO_FRAME) for part in ast.walk(line.header))
        if needed and draft.depth + line.loops and self._added_by(line) and is_portable:
            assert isinstance(line.node, ast.stmt)
            self.new_lines.append(line.node)  # the running iteration cannot do without it
            draft.doubts[text] = message("new-line-runs-now", statement=text)
        else:
            draft.unbound |= dict.fromkeys(sorted(needed), text)
