"""Syntax trees whose nodes are numbered, so that a position in them can be stored."""

from __future__ import annotations

import ast
import functools
from collections.abc import Iterator, Sequence
from typing import TypeVar

from reitos.state.frames import NotResumable
from reitos.wording.messages import message

Node = TypeVar("Node", bound=ast.AST)

# What a frame is about to do at a node. These values are stored.
BEFORE = "before"  # start the statement
NEXT_ITEM = "next item"  # take the next item of the `for` loop
INSIDE = "inside"  # receive the result of the call or `yield`
Point = tuple[str, int]  # one of these, and the number of the node

SCOPES = ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef, ast.Lambda
OPERANDS_MAX = 12  # the compiler builds longer argument lists and displays incrementally
# The part of a node that is evaluated with nothing else of that node on the value stack.
FIRST_PART = {ast.Expr: "value", ast.Assign: "value", ast.AnnAssign: "value", ast.Return: "value",
              ast.If: "test", ast.For: "iter", ast.Attribute: "value", ast.Subscript: "value",
              ast.NamedExpr: "value", ast.UnaryOp: "operand", ast.Compare: "left", ast.BinOp: "left",
              ast.keyword: "value", ast.Yield: "value"}


class Body:
    """The statements of a function or cell."""

    def __init__(self, statements: Sequence[ast.stmt]) -> None:
        self.root = ast.Module(list(statements), [])

    @functools.cached_property
    def paths(self) -> list[tuple[ast.AST, ...]]:
        """By number: the nodes from the root to each node."""
        paths: list[tuple[ast.AST, ...]] = [(self.root,)]
        for number, path in enumerate(paths):
            vars(path[-1])["number"] = number
            if not isinstance(path[-1], SCOPES):
                paths += [(*path, child) for child in ast.iter_child_nodes(path[-1]) if child._fields]
        return paths

    def loop_at(self, boundary: Point) -> ast.For | ast.While:
        """Returns the loop that has this boundary between two of its iterations."""
        path = self.paths[boundary[1]]
        if boundary[0] != NEXT_ITEM and len(path) > 1 and isinstance(path[-2], ast.While):
            return path[-2]
        assert isinstance(path[-1], (ast.For, ast.While))
        return path[-1]


def number_of(node: ast.AST) -> int:
    """0 for a node that is neither part of a Body nor a copy of such a part."""
    return int(vars(node).get("number", 0))


def clone(node: Node) -> Node:
    """Unlike deepcopy(), it makes two nodes of one that occurs twice.

    Only fields are followed: all trees share their operators, to which IPython's tracebacks add a `parent`.
    """
    new = replaced(node)
    for name, value in ast.iter_fields(node):
        if isinstance(value, ast.AST):
            setattr(new, name, clone(value))
        elif isinstance(value, list):
            setattr(new, name, [clone(item) if isinstance(item, ast.AST) else item for item in value])
    return new


def replaced(node: Node, **fields: object) -> Node:
    new = type(node).__new__(type(node))
    vars(new).update(vars(node), **fields)
    return new


def located(new: Node, original: ast.AST) -> Node:
    """Gives new nodes the source location of `original`, for tracebacks."""
    return ast.fix_missing_locations(ast.copy_location(new, original))


def called_name(call: ast.Call) -> str:
    """Returns the name of the called function or method, or "" if it has none."""
    return str(getattr(call.func, "attr", getattr(call.func, "id", "")))


def walk_scope(node: ast.AST) -> Iterator[ast.AST]:
    """Like ast.walk(), without the contents of nested functions and classes."""
    nodes = [node]
    for current in nodes:
        yield current
        if not isinstance(current, SCOPES):
            nodes += ast.iter_child_nodes(current)


def block_of(parent: ast.AST, statement: ast.stmt) -> str:
    """The field that holds the statement. Raises NotResumable if the rest of it cannot be re-entered."""
    if isinstance(parent, ast.ExceptHandler):  # a re-entered one handles another exception (remainder.py)
        rest = ast.Module(parent.body[parent.body.index(statement):], [])
        if any(isinstance(node, ast.Raise) and not node.exc for node in walk_scope(rest)):
            raise NotResumable(message("handling-exception", line=parent.lineno))
    if isinstance(parent, (ast.Module, ast.If, ast.For, ast.While, ast.With, ast.Try, ast.match_case,
                           ast.ExceptHandler)):
        for field in "body", "orelse":
            if statement in getattr(parent, field, ()):
                return field
    raise NotResumable(message("inside-finally", line=statement.lineno))


def operands_before(parent: ast.AST, child: ast.AST) -> list[ast.AST]:
    """The parts of `parent` whose values wait on the stack while `child` is evaluated."""
    if isinstance(parent, (ast.BoolOp, ast.IfExp)) or isinstance(child, ast.match_case):
        return []
    if getattr(parent, FIRST_PART.get(type(parent), ""), None) is child:
        return []
    parts: list[ast.AST] = []
    if isinstance(parent, ast.BinOp):
        parts = [parent.left, parent.right]
    elif isinstance(parent, ast.AugAssign) and isinstance(parent.target, ast.Name):
        parts = [parent.target, parent.value]
    elif isinstance(parent, (ast.Tuple, ast.List)):
        parts = [*parent.elts]
    elif isinstance(parent, ast.Call) and child is not parent.func:
        parts = [parent.func, *parent.args, *parent.keywords]
    if child in parts and len(parts) <= OPERANDS_MAX and not any(map(is_unpacked, parts)):
        return parts[:parts.index(child)]
    line = getattr(child, "lineno", None) or getattr(parent, "lineno", 0)
    if isinstance(child, ast.ExceptHandler):
        raise NotResumable(message("handling-exception", line=line))
    raise NotResumable(message("expression-not-reenterable", line=line))


def is_unpacked(argument: ast.AST) -> bool:
    return isinstance(argument, ast.Starred) or isinstance(argument, ast.keyword) and argument.arg is None
