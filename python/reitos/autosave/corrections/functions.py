"""Gives existing functions their corrected code, in place, so that every object that holds one sees it."""

from __future__ import annotations

import ast
import gc
import types
from collections.abc import Iterable
from typing import Any

from reitos.autosave.corrections import default_scope
from reitos.autosave.corrections.plan import ABSENT, Plan
from reitos.autosave.corrections.revision import Ambiguous, Function, Revision, differs, parameter_names
from reitos.state.common.record import text_of
from reitos.state.frames import NotResumable

Running = list[tuple[types.FunctionType, dict[str, Any]]]  # with their variables, from the outermost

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


def evaluate_default(name: str, expression: ast.expr, code: types.CodeType, revision: Revision,
                     running: Running) -> object:
    """code: the corrected function. Raises default_scope.Gone and NotResumable."""
    node = revision.new.node_of(code)
    around = revision.new.around(node) if node else []
    variables = dict(revision.class_variables)
    if around:
        variables = default_scope.local_variables(expression, around, _running_in(revision, running))
    try:
        compiled = compile(ast.Expression(expression), "<default>", "eval")
        return eval(compiled, revision.namespace, variables)  # noqa: S307
    except Exception as error:
        raise NotResumable(f"the default of {name} on line {expression.lineno} raised "
                           f"{text_of(error)}") from error


def literal(expression: ast.expr) -> object:
    try:
        return ast.literal_eval(expression)
    except (ValueError, TypeError):
        return ABSENT


def _running_in(revision: Revision, running: Running) -> dict[ast.AST, dict[str, Any]]:
    nodes = [(revision.new.node_of(function.__code__), variables) for function, variables in running
             if function.__globals__ is revision.namespace]
    return {node: variables for node, variables in nodes if node}


def _new_defaults(function: types.FunctionType, code: types.CodeType, revision: Revision,
                  present: types.FunctionType | None, running: Running,
                  from_loops: list[types.FunctionType]) -> dict[str, Any]:
    """An unedited default keeps its object, which may have state. Raises default_scope.Gone.

    Adds the function to `from_loops` if an edited default reads a variable of a loop around its `def`.
    """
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
            values[name] = evaluate_default(name, expression, code, revision, running)
            if default_scope.reads_loop_variable(expression, revision.new.around(node)):
                from_loops.append(function)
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


def _refusal(function: types.FunctionType, reason: str) -> NotResumable:
    code = function.__code__
    return NotResumable(f"{code.co_name}() on line {code.co_firstlineno} is in use, and cannot take its "
                        f"correction: {reason}")


def update(plan: Plan, functions: list[types.FunctionType], running: Running, roots: list[object]) -> None:
    """functions: all that exist. roots: the objects from which the cell's own can be reached."""
    stuck: dict[types.FunctionType, str] = {}  # why they cannot take the corrected code
    from_loops: list[types.FunctionType] = []
    for function in functions:
        old = function.__code__
        revision = plan.revision_of(function.__globals__, old)
        if revision is None:
            continue
        try:
            new = revision.successor(old)
        except Ambiguous:
            stuck[function] = "it has no clear counterpart"
            continue
        if new is None or new is old:
            continue
        if new.co_freevars != old.co_freevars:
            stuck[function] = "it reads other variables of the function around it"
            continue
        present = plan.present.get(id(function))
        if revision.old is None and not differs(old, new):
            defaults = default_values(function)  # they may have been restored, with their state
        else:
            try:
                defaults = _new_defaults(function, new, revision, present, running, from_loops)
            except default_scope.Gone as gone:
                stuck[function] = str(gone)
                continue
        if present and not _are_same(defaults, default_values(function)):
            plan.changed.append(f"{function.__qualname__}()")
        if differs(old, new):
            plan.edited_functions.add(id(function))
        plan.defer(_replace_code, function, new, defaults)
    in_use = reachable(roots, [*stuck, *from_loops], plan.superseded) if stuck or from_loops else []
    for function in in_use:
        if function in stuck:
            raise _refusal(function, stuck[function])
        if any(other is not function and other.__code__ == function.__code__ for other in in_use):
            raise _refusal(function, "a loop has made several, and a default reads a variable of that loop")
