"""Finds the saved place of a frame in edited code.

The place is followed from the outermost statement inwards. A statement is recognized by its header, which is
all of it except its blocks. If no statement has that header any more, one of the same form serves, provided
that the frame's saved iterators and operands fit it. Lookalikes are told apart by their order if their number
is the same, and otherwise only if the running one is unedited. Anything else raises Lost.

For example, a frame saved in `for epoch in range(10):` finds its place in `for epoch in range(20):`, which has
the same *form*, but not in `for step in range(10):`.

A *point* is a saved place: a kind, such as BEFORE a statement, and the number of a node. A *path* is a list of
nodes, each a child of the one before, that ends at the point. Start with relocate().
"""

from __future__ import annotations

import ast
from collections.abc import Sequence

from reitos.state.frames import NotResumable
from reitos.state.frames.syntax import (
    BEFORE,
    Body,
    Point,
    number_of,
    operands_before,
    replaced,
)

Path = Sequence[ast.AST]

BLOCKS = "body", "orelse", "handlers", "finalbody", "cases"
Clause = ast.stmt | ast.ExceptHandler | ast.match_case
CALLING_STATEMENTS = ast.Expr, ast.Assign, ast.AnnAssign, ast.Return  # they only differ after the call


class Lost(Exception):
    """`node`, of the old code, has no certain counterpart."""

    def __init__(self, node: ast.AST, is_ambiguous: bool = False) -> None:
        self.node = node
        self.is_ambiguous = is_ambiguous


def without_blocks(node: ast.AST) -> ast.AST:
    """Returns a statement's header: a copy whose blocks are empty."""
    return replaced(node, **{name: [] for name in BLOCKS if name in node._fields})


def _header(node: ast.AST) -> str:
    return ast.dump(without_blocks(node))


def _step(parent: ast.AST, child: ast.AST) -> tuple[str, int | None]:
    """Returns the field of `parent` that holds `child`, and the child's index if that field is a list."""
    for name, value in ast.iter_fields(parent):
        if value is child:
            return name, None
        if isinstance(value, list) and child in value:
            return name, value.index(child)
    raise AssertionError("not a child")


def _child(parent: ast.AST, name: str, index: int | None) -> object:
    """Returns what `parent` has at a field and index from _step(), or None."""
    value = getattr(parent, name, None)
    if index is None:
        return value
    if isinstance(value, list) and index < len(value):
        return value[index]
    return None


def _loop_variables(node: ast.AST) -> list[str]:
    """Returns dumps of the targets of a `for` or a comprehension.

    If they differ, so do the items that the saved iterator would have to give.
    """
    loops = getattr(node, "generators", [node])
    return [ast.dump(loop.target) for loop in loops if isinstance(loop, (ast.For, ast.comprehension))]


def _has_same_form(old: ast.AST, new: ast.AST) -> bool:
    """Returns whether the state that a frame has saved within `old` also fits `new`."""
    if isinstance(old, CALLING_STATEMENTS):
        return isinstance(new, CALLING_STATEMENTS)
    if type(old) is not type(new) or _loop_variables(old) != _loop_variables(new):
        return False
    # A `with` needs one saved context manager for each item.
    return len(getattr(old, "items", ())) == len(getattr(new, "items", ()))


def _follow_expression(old: Path, statement: ast.AST) -> ast.AST | None:
    """Returns the call or `yield` of `statement` that corresponds to the end of the path `old`, or None."""
    new = statement
    for parent, child in zip(old, old[1:], strict=False):
        found = _child(new, *_step(parent, child))
        if not isinstance(found, ast.AST) or not _has_same_form(child, found):
            return None
        if not hasattr(parent, "generators") and not _has_same_operands(parent, child, new, found):
            return None
        new = found
    if isinstance(new, ast.Call) and isinstance(old[-1], ast.Call):
        if ast.dump(new.func) != ast.dump(old[-1].func):
            return None
    return new


def _has_same_operands(old: ast.AST, old_child: ast.AST, new: ast.AST, new_child: ast.AST) -> bool:
    """Returns whether both nodes evaluate the same kinds of operand before they reach their child."""
    try:
        operands = operands_before(new, new_child)
    except NotResumable:
        return False
    return list(map(type, operands)) == list(map(type, operands_before(old, old_child)))


def _with_try_bodies(block: Sequence[ast.AST]) -> list[ast.AST]:
    """Returns the statements of a block, and those in the bodies of its `try` statements, in order.

    A `try` holds no state, so one may be added around a running statement.
    """
    found = list(block)
    for node in block:
        if isinstance(node, ast.Try):
            found += _with_try_bodies(node.body)
    return sorted(found, key=lambda node: getattr(node, "lineno", 0))


def _fits(old: Path, candidate: ast.AST) -> bool:
    """Returns whether the path `old` can be followed from `candidate`, even if in several ways."""
    if not _has_same_form(old[0], candidate):
        return False
    try:
        _follow(old, candidate)
    except Lost as lost:
        return lost.is_ambiguous
    return True


def _choose(node: ast.AST, olds: list[ast.AST], news: list[ast.AST]) -> ast.AST:
    """Returns the one of `news` that corresponds to `node`, or raises Lost.

    `olds`, which include `node`, and `news` all look alike.
    """
    text = ast.dump(node)
    unedited = [new for new in news if ast.dump(new) == text]
    if len(unedited) == 1 and sum(ast.dump(old) == text for old in olds) == 1:
        if len(olds) != len(news) or news.index(unedited[0]) == olds.index(node):
            return unedited[0]
        raise Lost(node, is_ambiguous=True)  # they were reordered, so one would run twice
    if len(olds) == len(news):
        return news[olds.index(node)]
    raise Lost(node, is_ambiguous=bool(news))


def _counterpart(old: Path, old_block: Sequence[ast.AST], new_block: Sequence[ast.AST]) -> ast.AST:
    """Returns the statement of `new_block` that corresponds to old[0] of `old_block`, or raises Lost."""
    node = old[0]
    header = _header(node)
    olds = _with_try_bodies(old_block)
    news = _with_try_bodies(new_block)
    candidates = [new for new in news if _header(new) == header]
    is_header_edited = not candidates
    if is_header_edited:  # any statement with an edited header may be the one
        kept = set(map(_header, olds)) & set(map(_header, news))
        candidates = [new for new in news if _header(new) not in kept]
        lookalikes = [other for other in olds if _header(other) not in kept]
    else:
        lookalikes = [other for other in olds if _header(other) == header]
    if is_header_edited or len(candidates) != len(lookalikes):
        candidates = [new for new in candidates if _fits(old, new)]
        lookalikes = [other for other in lookalikes if _fits(old, other)]
    return _choose(node, lookalikes, candidates)


def _follow(old: Path, new: ast.AST) -> ast.AST:
    """Returns the node that corresponds to old[-1], given that `new` corresponds to old[0]. Raises Lost."""
    if len(old) == 1:
        return new
    if not isinstance(old[1], Clause):
        found = _follow_expression(old, new)
        if found is None:
            raise Lost(old[0])
        return found
    field, _ = _step(old[0], old[1])
    return _follow(old[1:], _counterpart(old[1:], getattr(old[0], field), getattr(new, field)))


def _follow_start(old: Path, new: ast.Module) -> ast.AST:
    """Returns the counterpart of a statement that has not started, and so may itself be edited.

    If the statements before it in its block are unedited, that is whichever statement follows them now.
    """
    field, index = _step(old[-2], old[-1])
    assert index is not None
    olds = getattr(old[-2], field)
    news = getattr(_follow(old[:-1], new), field)
    if list(map(ast.dump, olds[:index])) == list(map(ast.dump, news[:index])):
        following: list[ast.AST] = [node for node in news[index:] if not isinstance(node, ast.Pass)]
        if following and number_of(following[0]):  # `break` and `continue` have none
            return following[0]
    return _counterpart(old[-1:], olds, news)


def relocate(old: Body, point: Point, new: Body) -> Point:
    """Returns the point of `new` that corresponds to `point` of `old`, or raises Lost."""
    kind, number = point
    path = old.paths[number]
    assert new.paths, "the nodes are numbered now"
    if kind == BEFORE:
        return BEFORE, number_of(_follow_start(path, new.root))
    return kind, number_of(_follow(path, new.root))
