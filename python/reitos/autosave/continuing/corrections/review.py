"""Tells which edited functions have run, and which will not run again. It judges by the names in the code.

    data = load()
    for batch in data:  # the cell was saved in this loop
        step(batch)
    report()

Here load() and step() may have run, so find_edits_that_ran() reports an edit to either, but none to report().
Only load() has *finished*: nothing will call it again, so only the set-up can give its edit an effect.

A set of names has each attribute with its dot, so that `model.train()` is no call of a function train().
"""

from __future__ import annotations

import ast
import re
import types
from collections.abc import Iterable, Sequence

from reitos.analysis.names import codes, instructions
from reitos.analysis.source import parse_cell
from reitos.autosave.continuing.corrections import edits, running_loops
from reitos.autosave.continuing.corrections.draft import Draft
from reitos.autosave.continuing.corrections.revision import Name, Revision
from reitos.autosave.continuing.corrections.running_loops import SavedFrame
from reitos.autosave.frames.call_stack import SUSPENDS
from reitos.state.common.user_code import MAIN_MODULES

# Methods that Python, Lightning, Trainer or Keras call in a set-up, although no line of the user names them.
BUILDERS = re.compile(r"__(init|post_init|new|len)__|setup|prepare_data|build|configure_\w+|\w+_dataloader"
                      r"|create_(optimizer|scheduler)\w*|on_(fit|train)_(start|begin)")


def _names_of(code: types.CodeType) -> set[str]:
    """Returns the globals, attributes and free variables that code and its inner functions name."""
    names: set[str] = set()
    for inner in codes(code):
        names.update(inner.co_freevars)
        for operation, name in instructions(inner):
            if isinstance(name, str) and name in inner.co_names:
                names.add(name if operation.endswith(("GLOBAL", "NAME")) else f".{name}")
    return names


def _names_in(nodes: Iterable[ast.AST]) -> set[str]:
    parts = [part for node in nodes for part in ast.walk(node)]
    variables = {part.id for part in parts if isinstance(part, ast.Name)}
    return variables | {f".{part.attr}" for part in parts if isinstance(part, ast.Attribute)}


def _spellings(function: Name, revision: Revision) -> set[str]:
    """Returns the names by which code can reach a function. The main module's globals are no attributes."""
    attributes = function[1:] if revision.namespace.get("__name__") in MAIN_MODULES else function
    return {*function, *(f".{name}" for name in attributes)}


def _names_used_by(names: set[str], draft: Draft) -> set[str]:
    """Returns the names in those old functions that have one of `names` in their qualified name."""
    used = set()
    for revision in draft.revisions:
        if revision.old is None:
            continue
        for qualified_name, functions in revision.old.functions.items():
            if names.isdisjoint(_spellings(qualified_name, revision)):
                continue
            for code in functions:
                used |= _names_of(code)
    return used


def _names_that_ran(draft: Draft, running: set[str]) -> set[str]:
    """Returns the names that the lines which have run may have used, directly or through calls.

    It errs towards more: a library may call any method of a class in use, and any decorated function.
    """
    names = _names_in(part for line in draft.lines_that_ran for part in line.parts)
    for line in draft.lines_that_ran:
        if not isinstance(line.node, edits.Definition):
            continue
        if line.node.decorator_list and line.node.name not in running:
            names.add(line.node.name)
    while new := _names_used_by(names, draft) - names:
        names |= new
    return names


def find_edits_that_ran(draft: Draft, running: set[str]) -> list[str]:
    """Returns a description of each edit to code that may have run.

    `running` has the names of the running functions.
    """
    names = _names_that_ran(draft, running)
    found = draft.edits_that_ran + [text for name, text in draft.edited_names.items() if name in names]
    for revision in draft.revisions:
        for name, _ in revision.edited_functions():
            if not names.isdisjoint(_spellings(name, revision)):
                found.append(f"{'.'.join(name)}()")
    return found


def _ran_in_earlier_cells(sources: Sequence[str]) -> list[ast.AST]:
    return [node for source in sources for node in parse_cell(source).body
            if not isinstance(node, edits.Definition)]


class Callers:
    """Knows which code calls the user's functions.

    `earlier` has the sources of the cells before the running one, and `others` the code of the user's functions
    that are not running.
    """

    def __init__(self, frames: list[SavedFrame], earlier: Sequence[str], others: list[types.CodeType]) -> None:
        self._others = [(code.co_name, _names_of(code)) for code in others]
        self.set_up_depth = len(running_loops.outer_progress(frames))
        self._finished = _ran_in_earlier_cells(earlier)
        set_up = list(self._finished)
        to_run: list[ast.AST] = []
        for line, depth in running_loops.lines_behind(frames):
            if depth <= self.set_up_depth:
                set_up += line.parts
            if depth:
                to_run += line.parts
            else:
                self._finished += line.parts
        for frame in frames:
            if not frame.is_library:
                regions = edits.Regions(frame.body, frame.point)
                to_run += [line.node for line in regions.repeating + regions.ahead]
        self._names_to_run = _names_in(to_run)
        self._set_up_names = self._with_callees(edits.names_in(set_up))

    def _with_callees(self, names: set[str]) -> set[str]:
        names = names | {name for name, _ in self._others if BUILDERS.fullmatch(name)}
        while new := {each.lstrip(".") for key, used in self._others if key in names for each in used} - names:
            names |= new
        return names

    def is_in_set_up(self, name: str) -> bool:
        """Returns whether the set-up may call the functions or classes of this name."""
        return name in self._set_up_names or bool(BUILDERS.fullmatch(name))

    def has_finished(self, function: types.CodeType, revision: Revision) -> bool:
        """Returns whether only lines that will not run again call the function."""
        if function.co_flags & SUSPENDS:
            return False
        name = function.co_name
        nodes = [node for part in self._finished for node in ast.walk(part)]
        uses = sum(isinstance(node, ast.Name) and node.id == name for node in nodes)
        calls = sum(isinstance(node, ast.Call) and getattr(node.func, "id", "") == name for node in nodes)
        if not calls:
            return False
        if calls != uses:
            return False  # it was also passed on or stored, so anything may call it
        names = self._names_to_run.union(*(used for _, used in self._others))
        return names.isdisjoint(_spellings((name,), revision))
