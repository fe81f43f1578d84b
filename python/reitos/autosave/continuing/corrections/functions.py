"""Gives existing functions their corrected code, in place, so that every object that holds one sees it.

If the user edits `def schedule(step, warmup=100)`, a scheduler that holds the old function must call the new
code. update() therefore replaces the function's __code__ and defaults. A *revision* pairs the old code
with the new (revision.py).

A function is *stuck* if it cannot take the new code, for example because that needs another closure. update()
raises NotResumable only if the cell can still reach a stuck function.
"""

from __future__ import annotations

import ast
import gc
import types
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from reitos.autosave.continuing.corrections import default_scope
from reitos.autosave.continuing.corrections.draft import ABSENT, Draft
from reitos.autosave.continuing.corrections.revision import (
    Ambiguous,
    Function,
    Revision,
    differs,
    parameter_names,
)
from reitos.state.common import reach
from reitos.state.common.record import text_of
from reitos.state.frames import NotResumable
from reitos.wording.messages import in_file, message, reason_of

SCALARS = type(None), bool, int, float, complex, str, bytes
# The syntax of an expression that only reads values and computes with them.
READING = (ast.Constant, ast.Name, ast.Attribute, ast.Subscript, ast.Tuple, ast.UnaryOp, ast.BinOp,
           ast.operator, ast.unaryop, ast.expr_context)


@dataclass
class RunningCall:
    """A function that has a saved frame, and the variables of that frame."""

    function: types.FunctionType
    variables: dict[str, Any]


Running = list[RunningCall]  # from the outermost


@dataclass
class Defaults:
    """The defaults that a corrected function gets."""

    values: dict[str, Any]  # by parameter
    reads_loop_variable: bool = False  # an edited default reads a variable of a loop around the `def`


def is_plain(value: object) -> bool:
    """Returns whether the value is a scalar or a tuple of plain values, and so cannot have state."""
    if type(value) is tuple:
        return all(map(is_plain, value))
    return type(value) in SCALARS


def default_values(function: types.FunctionType) -> dict[str, Any]:
    """Returns a function's defaults by parameter."""
    positional = function.__code__.co_varnames[:function.__code__.co_argcount]
    values = dict(zip(reversed(positional), reversed(function.__defaults__ or ()), strict=False))
    return values | (function.__kwdefaults__ or {})


def default_expressions(node: Function) -> dict[str, ast.expr]:
    """Returns the expressions of a definition's defaults by parameter."""
    arguments = node.args
    positional = [*arguments.posonlyargs, *arguments.args]
    pairs = [*zip(reversed(positional), reversed(arguments.defaults), strict=False),
             *zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)]
    return {argument.arg: expression for argument, expression in pairs if expression}


def evaluate_default(name: str, expression: ast.expr, code: types.CodeType, revision: Revision,
                     running: Running) -> object:
    """Evaluates the default of the parameter `name` in the scope around the corrected function `code`.

    Raises default_scope.Gone if a variable of that scope is gone, and NotResumable if the expression fails.
    """
    node = revision.new.node_of(code)
    around = revision.new.around(node) if node else []
    if node and revision.new.tree:
        outer: list[ast.AST] = [each for each in around if isinstance(each, ast.FunctionDef)]
        for scope in outer or [revision.new.tree]:
            default_scope.require_same_values(expression, node, scope)
    variables = dict(revision.class_variables)
    if around:
        variables = default_scope.local_variables(expression, around, _running_in(revision, running))
    try:
        compiled = compile(ast.Expression(expression), "<default>", "eval")
        return eval(compiled, revision.namespace, variables)  # noqa: S307
    except Exception as error:
        line = in_file(expression.lineno, revision.namespace.get("__file__", ""))
        raise NotResumable(message("default-raised", name=name, line=line, error=text_of(error))) from error


def literal(expression: ast.expr) -> object:
    """Returns the value of a literal, or ABSENT for any other expression."""
    try:
        return ast.literal_eval(expression)
    except (ValueError, TypeError):
        return ABSENT


def _running_in(revision: Revision, running: Running) -> dict[ast.AST, dict[str, Any]]:
    """Returns the variables of each running function, by its `def` in the revision's new source."""
    found: dict[ast.AST, dict[str, Any]] = {}
    for call in running:
        if call.function.__globals__ is not revision.namespace:
            continue
        node = revision.new.node_of(call.function.__code__)
        if node is not None:
            found[node] = call.variables
    return found


def _is_unedited(name: str, expression: ast.expr, old_node: Function | None) -> bool:
    """Returns whether the old `def` has the same default. If its text is not known, that is assumed."""
    if old_node is None:
        return True
    old = default_expressions(old_node)
    return name in old and ast.dump(old[name]) == ast.dump(expression)


def _defaults_without_source(saved: dict[str, Any], present: types.FunctionType | None) -> Defaults:
    """Returns the defaults of `present`, but with the saved object for each that may have state."""
    if present is None:
        return Defaults(saved)
    values = default_values(present)
    for name, value in values.items():
        if not is_plain(value):
            values[name] = saved.get(name, value)
    return Defaults(values)


def _new_defaults(function: types.FunctionType, code: types.CodeType, revision: Revision,
                  present: types.FunctionType | None, running: Running) -> Defaults:
    """Returns the defaults that `function` gets with its corrected `code`. Raises default_scope.Gone.

    An unedited default keeps its object, which may have state. `present` is the version of the function that a
    later cell has defined, if there is one.
    """
    saved = default_values(function)
    if revision.old is None and not differs(function.__code__, code):
        return Defaults(saved)  # they may have been restored, with their state
    node = revision.new.node_of(code)
    if node is None:
        return _defaults_without_source(saved, present)
    later = default_values(present) if present else {}
    old_node = revision.old.node_of(function.__code__) if revision.old else None
    defaults = Defaults({})
    for name, expression in default_expressions(node).items():
        if name in later and is_plain(later[name]):
            value = later[name]
        elif is_plain(constant := literal(expression)):
            value = constant
        elif name in saved and _is_unedited(name, expression, old_node):
            value = saved[name]
        else:
            value = evaluate_default(name, expression, code, revision, running)
            if default_scope.reads_loop_variable(expression, revision.new.around(node)):
                defaults.reads_loop_variable = True
        defaults.values[name] = value
    return defaults


def _are_same(new: dict[str, Any], old: dict[str, Any]) -> bool:
    """Returns whether two sets of defaults have the same objects, or equal plain values."""
    if new.keys() != old.keys():
        return False
    pairs = [(value, old[name]) for name, value in new.items() if value is not old[name]]
    return all(is_plain(pair) and pair[0] == pair[1] for pair in pairs)


def _replace_code(function: types.FunctionType, code: types.CodeType, defaults: dict[str, Any]) -> None:
    names = parameter_names(code)
    function.__code__ = code
    positional = [defaults[name] for name in names[:code.co_argcount] if name in defaults]
    function.__defaults__ = tuple(positional) or None
    keyword_only = {name: defaults[name] for name in names[code.co_argcount:] if name in defaults}
    function.__kwdefaults__ = keyword_only or None


def refresh_defaults(function: types.FunctionType, node: Function, edited: list[ast.expr],
                     class_variables: dict[str, Any]) -> None:
    """Evaluates the `edited` defaults of a top-level function or method again, if they create no object."""
    values = default_values(function)
    for name, expression in default_expressions(node).items():
        if expression not in edited or not all(isinstance(part, READING) for part in ast.walk(expression)):
            continue
        code = compile(ast.Expression(expression), "<default>", "eval")
        fresh = values | {name: eval(code, function.__globals__, class_variables)}  # noqa: S307
        if not _are_same(fresh, values):
            values = fresh
    _replace_code(function, function.__code__, values)


def reachable(roots: Iterable[object], wanted: list[Any], skipped: set[int]) -> list[Any]:
    """Returns those of the `wanted` objects that the roots lead to.

    The others exist only in tracebacks and garbage. The search does not enter modules, globals, the shell, or
    the objects whose id() is in `skipped`.
    """
    def may_enter(value: Any) -> bool:
        kind = type(value)
        if not gc.is_tracked(value) or id(value) in skipped:
            return False
        if issubclass(kind, (types.ModuleType, types.FrameType, types.TracebackType)):
            return False
        if kind is dict:
            return "__builtins__" not in value
        return not str(getattr(kind, "__module__", "")).startswith(("IPython.", "ipykernel."))

    traversal = reach.Traversal(lambda value: filter(may_enter, gc.get_referents(value)))
    reached = set(map(id, traversal.visit(*filter(may_enter, roots))))
    return [value for value in wanted if id(value) in reached]


def _refusal(function: types.FunctionType, reason: str) -> NotResumable:
    code = function.__code__
    return NotResumable(message("function-not-corrected", function=code.co_name, why=reason,
                                line=in_file(code.co_firstlineno, code.co_filename)))


def _require_correctable(in_use: list[types.FunctionType], stuck: dict[types.FunctionType, str]) -> None:
    """Raises NotResumable if a function is stuck, or is one of several that a loop has made.

    `in_use` has the reachable functions that are stuck, or whose edited default reads a loop's variable.
    """
    for function in in_use:
        if function in stuck:
            raise _refusal(function, stuck[function])
        if any(other is not function and other.__code__ == function.__code__ for other in in_use):
            raise _refusal(function, message("default-reads-loop-variable"))


def update(draft: Draft, functions: list[types.FunctionType], running: Running, roots: list[object]) -> None:
    """Prepares to give each function its corrected code and defaults. Raises NotResumable.

    `functions` are all that exist. `roots` are the objects from which the cell's own can be reached.
    """
    stuck: dict[types.FunctionType, str] = {}  # why they cannot take the corrected code
    from_loops: list[types.FunctionType] = []
    for function in functions:
        old = function.__code__
        revision = draft.revision_of(function.__globals__, old)
        if revision is None:
            continue
        try:
            new = revision.successor(old)
        except Ambiguous:
            stuck[function] = message("no-counterpart")
            continue
        if new is None or new is old:
            continue
        if new.co_freevars != old.co_freevars:
            stuck[function] = message("closure-differs")
            continue
        present = draft.present.get(id(function))
        try:
            defaults = _new_defaults(function, new, revision, present, running)
        except default_scope.Gone as gone:
            stuck[function] = reason_of(gone)
            continue
        if defaults.reads_loop_variable:
            from_loops.append(function)
        if present and not _are_same(defaults.values, default_values(function)):
            draft.changed.append(f"{function.__qualname__}()")
        if differs(old, new):
            draft.edited_functions.add(id(function))
            draft.new_code[function] = new
        draft.defer(_replace_code, function, new, defaults.values)
    doubtful = [*stuck, *from_loops]
    if doubtful:
        _require_correctable(reachable(roots, doubtful, draft.superseded), stuck)
