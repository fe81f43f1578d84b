"""Tells which edited functions have run, and which will not run again. It judges by the names in the code.

    data = load()
    for batch in data:  # the cell was saved in this loop
        step(batch)
    report()

Here load() and step() may have run, so find_edit_that_ran() reports an edit to either, but none to report().
Only load() has *finished*: nothing will call it again, so an edit to it has no effect.
"""

from __future__ import annotations

import ast
import types

from reitos.analysis.names import codes
from reitos.autosave.call_stack import SUSPENDS
from reitos.autosave.corrections import edits
from reitos.autosave.corrections.plan import Plan


def _names_of(code: types.CodeType) -> set[str]:
    """Returns the globals, attributes and free variables that code and its inner functions name."""
    return {name for inner in codes(code) for name in (*inner.co_names, *inner.co_freevars)}


def _names_used_by(names: set[str], plan: Plan) -> set[str]:
    """Returns the names in those old functions that have one of `names` in their qualified name."""
    used = set()
    for revision in plan.revisions:
        if revision.old is None:
            continue
        for qualified_name, functions in revision.old.functions.items():
            if names.isdisjoint(qualified_name):
                continue
            for code in functions:
                used |= _names_of(code)
    return used


def _names_that_ran(plan: Plan, running: set[str]) -> set[str]:
    """Returns the names that the lines which have run may have used, directly or through calls.

    It errs towards more: a library may call any method of a class in use, and any decorated function.
    """
    names = edits.names_in(part for line in plan.lines_that_ran for part in line.parts)
    for line in plan.lines_that_ran:
        if not isinstance(line.node, edits.Definition):
            continue
        if line.node.decorator_list and line.node.name not in running:
            names.add(line.node.name)
    while new := _names_used_by(names, plan) - names:
        names |= new
    return names


def find_edit_that_ran(plan: Plan, running: set[str]) -> str | None:
    """Returns a description of the first edit to code that may have run, or None.

    `running` has the names of the running functions.
    """
    names = _names_that_ran(plan, running)
    found = plan.edits_that_ran + [text for name, text in plan.edited_names.items() if name in names]
    for revision in plan.revisions:
        for name, _ in revision.edited_functions():
            if not names.isdisjoint(name):
                found.append(f"{'.'.join(name)}()")
    return next(iter(found), None)


def has_finished(function: types.CodeType, plan: Plan, others: list[types.CodeType]) -> bool:
    """Returns whether only lines that will not run again call the function.

    `others` has the code of the user's functions that are not running.
    """
    if function.co_flags & SUSPENDS:
        return False
    name = function.co_name
    nodes = [node for line in plan.lines_that_ran for part in line.parts for node in ast.walk(part)]
    uses = sum(isinstance(node, ast.Name) and node.id == name for node in nodes)
    calls = sum(isinstance(node, ast.Call) and getattr(node.func, "id", "") == name for node in nodes)
    if not calls:
        return False
    if calls != uses:
        return False  # it was also passed on or stored, so anything may call it
    if name in edits.names_in(line.node for line in plan.lines_to_run):
        return False
    return not any(name in _names_of(code) for code in others)
