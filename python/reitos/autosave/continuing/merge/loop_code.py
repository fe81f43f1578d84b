"""What the source of a saved cell tells about the variables that it assigns and reads."""

from __future__ import annotations

import ast
import contextlib
import textwrap
import types
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from reitos.analysis.names import GLOBAL_STORES, codes, instructions
from reitos.autosave.continuing.comparing import kinds, traces
from reitos.state.common import user_code
from reitos.state.common.host import Host
from reitos.state.common.reflection import DICT, is_a
from reitos.state.frames import definitions
from reitos.state.frames.syntax import SCOPES, Body, Point, walk_scope

LOOPS = ast.For, ast.While
AS_WRITTEN = "_reitos_text"  # an attribute of a node

Position = Mapping[str, Any]  # see autosave/frames/position.py


@dataclass
class Scope:
    """A frame of the savepoint. `path` leads from its body to the node at which it stands."""

    path: tuple[ast.AST, ...]
    function: int | None = None  # its index among the saved functions; None at the top level

    def finished(self) -> Iterator[ast.AST]:
        """Yields the statements that have run and that no running loop repeats."""
        for parent, child in zip(self.path, self.path[1:], strict=False):
            if isinstance(parent, LOOPS):
                return
            for node in ast.iter_child_nodes(parent):
                if node is child:
                    break
                yield node

    def loops(self) -> list[ast.For | ast.While]:
        """Returns the running loops, from the outermost."""
        return [node for node in self.path if isinstance(node, LOOPS)]


def parse(source: str, host: Host) -> list[ast.stmt]:
    """Returns the statements of a cell, or none if its text is not Python."""
    try:
        text = host.to_python(source)
        body = ast.parse(text).body
    except (SyntaxError, ValueError):
        return []
    lines = text.split("\n")
    for node in body:
        if hasattr(node, "body"):  # it shares no line with another statement
            start = min(each.lineno for each in [node, *getattr(node, "decorator_list", ())])
            setattr(node, AS_WRITTEN, "\n".join(lines[start - 1:node.end_lineno]))
    return body


def source_of(node: ast.AST) -> str:
    """Returns code for a node. A block from parse() keeps its text, by which its functions are recognized."""
    return getattr(node, AS_WRITTEN, "") or ast.unparse(node)


def stored_by(nodes: Iterable[ast.AST]) -> set[str]:
    """Returns the variables that the nodes assign or delete in their own scope."""
    names: set[str] = set()
    for root in nodes:
        own = {id(target) for node in walk_scope(root) if isinstance(node, ast.comprehension)
               for target in ast.walk(node.target)}
        for node in walk_scope(root):
            if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load) and id(node) not in own:
                names.add(node.id)
            elif isinstance(node, ast.alias):
                names.add(node.asname or node.name.partition(".")[0])
            elif isinstance(node, SCOPES) and not isinstance(node, ast.Lambda):
                names.add(node.name)
    return names


def find_scratch(statements: list[ast.stmt]) -> set[str]:
    """Returns the variables that the statements assign only as those of a `for` loop."""
    nodes = [node for statement in statements for node in walk_scope(statement)]
    targets = {id(part) for node in nodes if isinstance(node, ast.For) for part in ast.walk(node.target)}
    stored = [node for node in nodes if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load)]
    return {node.id for node in stored} - {node.id for node in stored if id(node) not in targets}


def _functions_in(value: Any) -> Iterator[types.FunctionType]:
    """Yields a function of the notebook or the methods of its class, and the functions that they wrap."""
    for each in DICT(value).values() if is_a(value, type) else [value]:
        if type(each) is types.FunctionType and each.__module__ == "__main__":
            yield each
            wrapped = vars(each).get("__wrapped__")
            if type(wrapped) is types.FunctionType:
                yield wrapped


def _path_at(body: Body, point: Point) -> tuple[ast.AST, ...]:
    return body.paths[point[1]] if point[1] < len(body.paths) else (body.root,)


def _top_levels(source: str, position: Position, host: Host) -> Iterator[Scope]:
    """Yields the frames of the cell, and of the magics' bodies in which it stands."""
    for saved in position["top_levels"]:
        path = _path_at(Body(parse(source, host)), saved["point"])
        yield Scope(path)
        call: Any = getattr(path[-1], "value", path[-1])
        if not isinstance(call, ast.Call) or not call.args or getattr(call.args[0], "value", None) == "run":
            return  # the next one is the body of a magic such as %%time, unless it is a script
        source = textwrap.dedent(str(getattr(call.args[-1], "value", "")))


class LoopCode:
    """The global variables of a saved cell, by what its loops do with them.

    The running `for` and `with` statements bind the `targets`. Some loop or function may assign those in
    `assigned`, and each iteration assigns those in `always_assigned`. Without a position, as in a snapshot,
    the cell may stand in any of its loops.
    """

    def __init__(self, source: str, position: Position | None, host: Host) -> None:
        self.scopes: list[Scope] = []
        self.needs = set(position["needs"]) if position else set()  # the rest of the cell may read these
        if position:
            self.scopes += _top_levels(source, position, host)
            done = [node for scope in self.scopes for node in scope.finished()]
            running = [loop for scope in self.scopes for loop in scope.loops()]
        else:
            done = [*parse(source, host)]
            running = []
        loops = [node for root in done for node in walk_scope(root) if isinstance(node, LOOPS)] + running
        self.targets = stored_by(loop.target for loop in running if isinstance(loop, ast.For))
        self.targets |= stored_by(item for scope in self.scopes for node in scope.path
                                  if isinstance(node, ast.With) for item in node.items)
        self.always_assigned = stored_by(statement for loop in running for statement in loop.body
                                          if isinstance(statement, (ast.Assign, ast.AugAssign, ast.AnnAssign)))
        self.assigned = stored_by(loops) | self._assigned_by_functions(host.namespace, position)
        augmented = {id(node.target) for loop in loops for node in walk_scope(loop)
                     if isinstance(node, ast.AugAssign)}
        replaced = stored_by(node for loop in loops for node in walk_scope(loop)
                             if isinstance(node, ast.Name) and id(node) not in augmented)
        self.augmented = stored_by(loops) - replaced  # only as in `weights -= step`, which keeps the object
        self.created = stored_by(done) - self.assigned  # once, before the loop
        self.operated_on = self._find_operands(running)
        # The attributes that later cells set, or call a method of.
        self.edited_later: frozenset[str] = frozenset()
        self._literals = {node.targets[0].id: node.value for node in done
                          if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name)}
        for index, saved in enumerate(position["functions"] if position else ()):
            definition = definitions.from_text(saved["function"].__code__, saved["text"])
            self.scopes.append(Scope(_path_at(definition.body, saved["point"]), index))

    def replaced_keys(self) -> set[object]:
        """Returns the attributes and keys that the running loops assign. `int` stands for a computed key."""
        nodes = [node for scope in self.scopes for loop in scope.loops() for node in walk_scope(loop)]
        keys: set[object] = set()
        for target in (target for node in nodes if isinstance(node, ast.Assign) for target in node.targets):
            for part in getattr(target, "elts", [target]):
                if isinstance(part, ast.Attribute):
                    keys.add(part.attr)
                elif isinstance(part, ast.Subscript):
                    keys.add(part.slice.value if isinstance(part.slice, ast.Constant) else int)
        return keys

    def note_created(self, names: set[str]) -> None:
        """Counts variables as made by the cell, because their earlier values are just as unknown."""
        self.created |= names - self.assigned

    def has_created_learner(self, name: str, value: object) -> bool:
        """Returns whether the cell has created a variable whose object its loop may train.

        No version has that object from before the loop. After an interrupt, none has it from a later step
        either, so a comparison would find that the loop leaves it alone.
        """
        if name not in self.created:
            return False
        if user_code.is_own(type(value)) and not kinds.is_settings(value):
            if name in self.operated_on or traces.find(value):
                return True
        return kinds.holds_weights(value)

    def _assigned_by_functions(self, namespace: dict[str, Any], position: Position | None) -> set[str]:
        """Returns the variables that the functions which the cell uses assign as globals."""
        functions = [function for name in (self.needs if position else list(namespace))
                     for function in _functions_in(namespace.get(name))]
        functions += (saved["function"] for saved in (position["functions"] if position else ())
                      if saved["function"].__globals__ is namespace)
        return {str(name) for function in functions for code in codes(function.__code__)
                for operation, name in instructions(code) if operation in GLOBAL_STORES}

    def _find_operands(self, running: list[ast.For | ast.While]) -> set[str]:
        """Returns the variables whose objects a loop calls or edits, or that the running call has."""
        operands: list[ast.AST] = []
        for node in (node for loop in running for node in walk_scope(loop)):
            if isinstance(node, ast.Call):
                operands.append(node.func)
            elif isinstance(node, (ast.Attribute, ast.Subscript)) and not isinstance(node.ctx, ast.Load):
                operands.append(node)
        for scope in self.scopes:
            if isinstance(call := scope.path[-1], ast.Call):
                operands += call.func, *call.args, *(keyword.value for keyword in call.keywords)
        names = set()
        for node in operands:
            while isinstance(node, (ast.Attribute, ast.Subscript)):
                node = node.value
            if isinstance(node, ast.Name):
                names.add(node.id)
        return names

    def literal_of(self, name: str) -> list[object]:
        """Returns the value that the cell gave the variable before its loop, if the source shows it."""
        if name in self._literals:
            with contextlib.suppress(ValueError, TypeError):  # it is computed
                return [ast.literal_eval(self._literals[name])]
        return []
