"""Tells which edited functions have run, and which will not run again. It judges by the names in the code."""

from __future__ import annotations

import ast
import types

from reitos.analysis.names import codes
from reitos.autosave.call_stack import SUSPENDS
from reitos.autosave.corrections import edits
from reitos.autosave.corrections.plan import Plan


def _names_of(code: types.CodeType) -> set[str]:
    return {name for inner in codes(code) for name in (*inner.co_names, *inner.co_freevars)}


def _names_that_ran(plan: Plan, running: set[str]) -> set[str]:
    """Errs towards more: a library may call any method of a class in use, and any decorated function."""
    names = edits.names_in(part for line in plan.lines_that_ran for part in line.parts)
    names |= {line.node.name for line in plan.lines_that_ran
              if isinstance(line.node, edits.Definition) and line.node.decorator_list} - running
    functions = [pair for revision in plan.revisions if revision.old for pair in revision.old.functions.items()]
    size = 0
    while size != len(names):
        size = len(names)
        names.update(*(_names_of(code) for name, alike in functions if not names.isdisjoint(name)
                       for code in alike))
    return names


def find_edit_that_ran(plan: Plan, running: set[str]) -> str | None:
    """running: the names of the running functions."""
    names = _names_that_ran(plan, running)
    found = plan.edits_that_ran + [text for name, text in plan.edited_names.items() if name in names]
    found += [f"{'.'.join(name)}()" for revision in plan.revisions for name, _ in revision.edited_functions()
              if not names.isdisjoint(name)]
    return next(iter(found), None)


def has_finished(function: types.CodeType, plan: Plan, others: list[types.CodeType]) -> bool:
    """Whether only lines that have passed call the function. others: the user's code that is not running."""
    if function.co_flags & SUSPENDS:
        return False
    name = function.co_name
    nodes = [node for line in plan.lines_that_ran for part in line.parts for node in ast.walk(part)]
    uses = sum(isinstance(node, ast.Name) and node.id == name for node in nodes)
    calls = sum(isinstance(node, ast.Call) and getattr(node.func, "id", "") == name for node in nodes)
    if not calls or calls != uses or name in edits.names_in(line.node for line in plan.lines_to_run):
        return False
    return not any(name in _names_of(code) for code in others)
