"""Decides from a function's source whether calling it again equals going on from the line at which it waits.

That holds for a *service loop*:

    def send(self):
        failures = 0                    # before the loop, it only sets local variables,
        while not self.stop.wait(1):    # it waits before or after the work of an iteration,
            ...                         # and the variables that it carries over still have their first values.

Anything else, such as a counter that has advanced or an item that was taken before the wait, is state that only
the frame has. So the answer is no, as it is for a function without source.
"""

from __future__ import annotations

import ast
import functools
import inspect
import linecache
import types
from dataclasses import dataclass

from reitos.analysis import parsing
from reitos.state.common.reflection import ABSENT
from reitos.state.frames import frame_reader, liveness
from reitos.state.frames.syntax import called_name

WAITS = {"wait", "wait_for", "get", "sleep"}
QUERIES = {"is_set", "empty", "qsize", "len", "min", "max", "time", "monotonic"}  # calls that change nothing


@dataclass
class ServiceLoop:
    waits: dict[int, ast.Call]  # by line: the calls between two pieces of work
    first_values: dict[str, ast.expr]  # of the local variables that are set before the loop

    def has_first_values(self, frame: types.FrameType) -> bool:
        for name, expression in self.first_values.items():
            if not _has_value(expression, frame_reader.value_of(frame, name), frame):
                return False
        return True


def resolve(expression: ast.expr, frame: types.FrameType) -> object:
    """Returns the value of `a.b.c` without running any code, or ABSENT."""
    if isinstance(expression, ast.Name):
        return frame_reader.value_of(frame, expression.id)
    if isinstance(expression, ast.Attribute):
        return inspect.getattr_static(resolve(expression.value, frame), expression.attr, ABSENT)
    return ABSENT


def _has_value(expression: ast.expr, value: object, frame: types.FrameType) -> bool:
    if isinstance(expression, ast.Constant):
        return type(value) is type(expression.value) and value == expression.value
    if isinstance(expression, ast.List):
        return type(value) is list and not value and not expression.elts
    if isinstance(expression, ast.Dict):
        return type(value) is dict and not value and not expression.keys
    return resolve(expression, frame) is value


def _has_effect(node: ast.AST) -> bool:
    if isinstance(node, ast.Call):
        return called_name(node) not in QUERIES
    if isinstance(node, (ast.Attribute, ast.Subscript)):
        return not isinstance(node.ctx, ast.Load)
    return isinstance(node, (ast.For, ast.AugAssign, ast.ListComp, ast.SetComp, ast.DictComp))


def _is_between_work(call: ast.Call, loop: ast.While) -> bool:
    last = loop.body[-1]
    if isinstance(last, ast.Expr) and last.value is call:
        return True
    if isinstance(last, ast.If) and last.test is call and not last.orelse:
        if isinstance(last.body[0], (ast.Break, ast.Return)):
            return True
    for node in ast.walk(loop):
        if node is call or not isinstance(node, (ast.stmt, ast.expr)) or node.lineno > call.lineno:
            continue
        is_given_result = isinstance(node, ast.Call) and call in node.args
        if _has_effect(node) and not is_given_result:
            return False
    return True


def _read_body(code: types.CodeType) -> list[ast.stmt]:
    """Returns the function's statements without its docstring, or none if its source cannot be read."""
    try:
        tree = parsing.parse("".join(linecache.getlines(code.co_filename)))
    except (SyntaxError, ValueError):
        return []
    for node in ast.walk(tree):
        if not isinstance(node, ast.FunctionDef):
            continue
        if (node.name, node.lineno) == (code.co_name, code.co_firstlineno):
            return node.body if ast.get_docstring(node) is None else node.body[1:]
    return []


def _assigned_names(statement: ast.stmt) -> set[str]:
    return {node.id for node in ast.walk(statement)
            if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load)}


def _describe(loop: ast.While, values: dict[str, ast.expr]) -> ServiceLoop | None:
    carried = liveness.live_variables([loop])
    if not carried & _assigned_names(loop) <= values.keys():  # it changes a parameter
        return None
    waits = {}
    for node in ast.walk(loop):
        if isinstance(node, ast.Call) and called_name(node) in WAITS and _is_between_work(node, loop):
            waits[node.lineno] = node
    return ServiceLoop(waits, values) if waits else None


@functools.lru_cache(256)
def find(code: types.CodeType) -> ServiceLoop | None:
    """Returns the function's service loop, if it is one."""
    values: dict[str, ast.expr] = {}
    rest = list(_read_body(code))
    while rest:
        statement = rest.pop(0)
        if isinstance(statement, ast.While):
            return _describe(statement, values)
        if isinstance(statement, ast.Try) and not statement.finalbody:
            rest[:0] = statement.body
            continue
        if not isinstance(statement, (ast.Assign, ast.AnnAssign)) or statement.value is None:
            return None
        if any(map(_has_effect, ast.walk(statement))):
            return None
        values.update(dict.fromkeys(_assigned_names(statement), statement.value))
    return None
