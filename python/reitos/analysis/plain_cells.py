"""Recognizes a *plain* cell, which only computes with built-in data and therefore runs no other code.

Such a cell has no attribute, import, loop or definition, and calls only a few built-in functions. Every value
that it reads or replaces consists of exact built-in types, which have no operator, finalizer or weak reference
of the notebook. It changes no existing object, because a library may hold that object too.
"""

from __future__ import annotations

import ast
import builtins
import itertools
import types
from collections.abc import Iterable
from typing import Any

from reitos.analysis.source import parse_cell

SOURCE_MAX = 10_000  # characters
ITEMS_MAX = 1000  # in all values; looking at more would cost more than it saves
SCALARS = {type(None), bool, int, float, complex, str, bytes}
IMMUTABLE = {*SCALARS, tuple, frozenset}
TYPES = {*IMMUTABLE, list, set, dict}
TYPE_IDS = set(map(id, TYPES))  # hashing a class may call its metaclass
FUNCTIONS = {name: function for name, function in vars(builtins).items()
             if name in {"abs", "bin", "divmod", "hex", "len", "max", "min", "print", "repr", "round", "sum"}
             and type(function) is types.BuiltinFunctionType}
NODES = {ast.Module, ast.Assign, ast.AugAssign, ast.Delete, ast.Expr, ast.Pass, ast.If,
         ast.BinOp, ast.BoolOp, ast.Compare, ast.UnaryOp, ast.IfExp, ast.Constant, ast.JoinedStr,
         ast.FormattedValue, ast.Dict, ast.List, ast.Set, ast.Tuple, ast.Slice, ast.keyword,
         *itertools.chain.from_iterable(kind.__subclasses__() for kind in
                                        (ast.operator, ast.boolop, ast.cmpop, ast.unaryop, ast.expr_context))}


def consists_of(values: Iterable[object], allowed: set[type]) -> bool:
    """Returns whether the values and all that they contain have exactly these of the TYPES."""
    found: list[Any] = list(values)
    for value in found:
        kind = type(value)
        if id(kind) not in TYPE_IDS or kind not in allowed:
            return False
        if kind in SCALARS:
            continue
        if len(found) + len(value) > ITEMS_MAX:
            return False
        found += value
        if kind is dict:
            found += value.values()
    return True


def _find_variables(tree: ast.Module) -> tuple[set[str], set[str], set[str], bool] | None:
    """Returns the names that are read, bound and called, and whether an operator works in place.

    Returns None if the cell has any other syntax.
    """
    read: set[str] = set()
    bound: set[str] = set()
    called: set[str] = set()
    is_in_place = False
    nodes: list[ast.AST] = [tree]
    for node in nodes:
        if isinstance(node, ast.Name):
            (read if isinstance(node.ctx, ast.Load) else bound).add(node.id)
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in FUNCTIONS:
            called.add(node.func.id)
            nodes += *node.args, *node.keywords
        elif type(node) in NODES or (isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Load)):
            is_in_place |= isinstance(node, ast.AugAssign)
            nodes += ast.iter_child_nodes(node)
        else:
            return None
    return read, bound, called, is_in_place


def is_plain(source: str, namespace: dict[str, Any]) -> bool:
    """Returns whether the cell is plain, if it starts with this namespace and raises no exception."""
    if len(source) > SOURCE_MAX:
        return False
    tree = parse_cell(source)
    variables = _find_variables(tree) if tree.body else None  # a magic is not valid Python
    if variables is None:
        return False
    read, bound, called, is_in_place = variables
    built_in = vars(builtins)
    if any(name in namespace or name in bound or built_in.get(name) is not FUNCTIONS[name] for name in called):
        return False
    if any(name.startswith("_") for name in bound):  # Python and IPython give these a meaning
        return False
    if any(name in built_in or name not in bound for name in read if name not in namespace):
        return False
    values = [namespace[name] for name in read | bound if name in namespace]
    return consists_of(values, IMMUTABLE if is_in_place else TYPES)


def may_show(source: str) -> bool:
    """Returns whether a plain cell has an expression as a statement, whose value IPython may show."""
    return any(isinstance(statement, (ast.Expr, ast.If)) for statement in parse_cell(source).body)
