"""Gives existing functions their corrected code, in place, so that every object that holds one sees it."""

from __future__ import annotations

import ast
import gc
import types
from collections.abc import Iterable
from typing import Any

from reitos.autosave.corrections.plan import ABSENT, Plan
from reitos.autosave.corrections.revision import Ambiguous, Function, Revision, differs, parameter_names
from reitos.state.common.record import text_of
from reitos.state.frames import NotResumable

SCALARS = type(None), bool, int, float, complex, str, bytes


def is_plain(value: object) -> bool:
    """It is immutable, and refers to nothing else."""
    if type(value) is tuple:
        return all(map(is_plain, value))
    return type(value) in SCALARS


def default_values(function: types.FunctionType) -> dict[str, Any]:
    positional = function.__code__.co_varnames[:function.__code__.co_argcount]
    values = dict(zip(reversed(positional), reversed(function.__defaults__ or ()), strict=False))
    return values | (function.__kwdefaults__ or {})


def default_expressions(node: Function) -> dict[str, ast.expr]:
    arguments = node.args
    positional = [*arguments.posonlyargs, *arguments.args]
    pairs = [*zip(reversed(positional), reversed(arguments.defaults), strict=False),
             *zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)]
    return {argument.arg: expression for argument, expression in pairs if expression}


def evaluate(expression: ast.expr, namespace: dict[str, Any], variables: dict[str, Any], what: str) -> object:
    try:
        return eval(compile(ast.Expression(expression), "<default>", "eval"), namespace, variables)  # noqa: S307
    except Exception as error:
        raise NotResumable(f"{what} on line {expression.lineno} raised {text_of(error)}") from error


def literal(expression: ast.expr) -> object:
    try:
        return ast.literal_eval(expression)
    except (ValueError, TypeError):
        return ABSENT


def _new_defaults(function: types.FunctionType, code: types.CodeType, revision: Revision,
                  present: types.FunctionType | None, variables: dict[str, Any]) -> dict[str, Any]:
    """An unedited default keeps its object, which may have state. variables: of the running functions."""
    saved, node = default_values(function), revision.new.node_of(code)
    later = default_values(present) if present else {}
    if node is None:
        if not present:
            return saved
        return {name: value if is_plain(value) else saved.get(name, value) for name, value in later.items()}
    old_node = revision.old and revision.old.node_of(function.__code__)
    old = default_expressions(old_node) if old_node else {}
    values = {}
    for name, expression in default_expressions(node).items():
        if name in later and is_plain(later[name]):
            values[name] = later[name]
        elif is_plain(constant := literal(expression)):
            values[name] = constant
        elif name in saved and (not old_node or name in old and ast.dump(old[name]) == ast.dump(expression)):
            values[name] = saved[name]
        else:
            scope = variables if "<locals>" in function.__qualname__ else {}
            values[name] = evaluate(expression, function.__globals__, scope, f"the default of {name}")
    return values


def _are_same(new: dict[str, Any], old: dict[str, Any]) -> bool:
    if new.keys() != old.keys():
        return False
    pairs = [(value, old[name]) for name, value in new.items() if value is not old[name]]
    return all(is_plain(pair) and pair[0] == pair[1] for pair in pairs)


def _replace_code(function: types.FunctionType, code: types.CodeType, defaults: dict[str, Any]) -> None:
    names = parameter_names(code)
    function.__code__ = code
    positional = [defaults[name] for name in names[:code.co_argcount] if name in defaults]
    function.__defaults__ = tuple(positional) or None
    function.__kwdefaults__ = {name: defaults[name] for name in names[code.co_argcount:]
                               if name in defaults} or None


def reachable(roots: Iterable[object], wanted: list[Any], skipped: set[int]) -> list[Any]:
    """Others exist only in tracebacks and garbage. Modules, globals and the shell are not entered."""
    seen: set[int] = set()
    todo = list(roots)
    while todo:
        value = todo.pop()
        kind = type(value)
        if id(value) in seen or id(value) in skipped:
            continue
        if not gc.is_tracked(value) or kind in (types.FrameType, types.TracebackType):
            continue
        is_globals = kind is dict and "__builtins__" in value  # type: ignore[operator]
        is_shell = str(getattr(kind, "__module__", "")).startswith(("IPython.", "ipykernel."))
        if not (is_globals or is_shell or issubclass(kind, types.ModuleType)):
            seen.add(id(value))
            todo += gc.get_referents(value)
    return [value for value in wanted if id(value) in seen]


def update(plan: Plan, functions: list[types.FunctionType], variables: dict[str, Any],
           roots: list[object]) -> None:
    """functions: all that exist. roots: the objects from which the cell's own can be reached."""
    stuck: list[types.FunctionType] = []  # they cannot take the corrected code
    for function in functions:
        old = function.__code__
        revision = plan.revision_of(function.__globals__, old)
        if revision is None:
            continue
        try:
            new = revision.successor(old)
        except Ambiguous:
            stuck.append(function)
            continue
        if new is None or new is old:
            continue
        if new.co_freevars != old.co_freevars:
            stuck.append(function)
            continue
        present = plan.present.get(id(function))
        if revision.old is None and not differs(old, new):
            defaults = default_values(function)  # they may have been restored, with their state
        else:
            defaults = _new_defaults(function, new, revision, present, variables)
        if present and not _are_same(defaults, default_values(function)):
            plan.changed.append(f"{function.__qualname__}()")
        if differs(old, new):
            plan.edited_functions.add(id(function))
        plan.defer(_replace_code, function, new, defaults)
    for function in reachable(roots, stuck, plan.superseded) if stuck else ():
        code = function.__code__
        raise NotResumable(f"{code.co_name}() on line {code.co_firstlineno} is in use, and cannot take its "
                           "correction: it reads other variables of the function around it, or has no clear "
                           "counterpart")
