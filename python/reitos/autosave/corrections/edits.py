"""Compares two versions of a running frame's code, by what each edited line means for continuing.

A line has either *passed* (it has run, or was skipped, and will not run again), or it *repeats* in a loop that
is running, or it is *ahead*. Function bodies are not compared here, because they run when they are called.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from reitos.autosave.corrections.places import Clause, without_blocks
from reitos.state.frames.syntax import BEFORE, INSIDE, Body, Point, clone, operands_before, walk_scope

FUNCTIONS = ast.FunctionDef, ast.AsyncFunctionDef
Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef
QUOTE_MAX = 60  # characters


def is_text(node: ast.AST) -> bool:
    """A docstring, or another statement that does nothing."""
    return isinstance(node, ast.Pass) or isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)


def outline(node: ast.AST) -> str:
    """A statement without the bodies of the functions that it defines."""
    copy = clone(node)
    for inner in ast.walk(copy):
        if isinstance(inner, FUNCTIONS):
            inner.body = []
        elif isinstance(inner, ast.ClassDef):
            inner.body = [statement for statement in inner.body if not is_text(statement)]
    return ast.dump(copy)


def without_inner_functions(node: ast.AST) -> str:
    """A function, apart from the parameters and bodies of those that it defines. They change in place."""
    copy = clone(node)
    for inner in ast.walk(copy):
        if inner is not copy and isinstance(inner, FUNCTIONS):
            inner.args, inner.body = ast.arguments([], [], None, [], [], None, []), []
    return ast.dump(copy)


def only_returns_inner_functions(node: ast.AST) -> bool:
    """Whether a function does nothing else with those that it defines, so that its call has not run them."""
    parts = [part for child in ast.iter_child_nodes(node) for part in walk_scope(child)]
    inner = {part.name for part in parts if isinstance(part, Definition)}
    results = [part.value for part in parts if isinstance(part, ast.Return)]
    returned = {each for result in results for each in getattr(result, "elts", [result])}
    return all(part in returned for part in parts if isinstance(part, ast.Name) and part.id in inner)


def without_lambdas(node: ast.AST) -> str:
    """A statement's header, apart from the bodies of its lambdas. Those are corrected like other functions."""
    copy = clone(without_blocks(node))
    for inner in ast.walk(copy):
        if isinstance(inner, ast.Lambda):
            inner.body = ast.Constant(None)
    return ast.dump(copy)


def quote(node: ast.AST) -> str:
    """Names a statement for the user."""
    node = getattr(node, "pattern", node)  # a `case` has no line number
    shown = clone(node)
    vars(shown)["decorator_list"] = []
    text = ast.unparse(shown).strip().partition("\n")[0]
    if text.startswith("get_ipython()."):  # IPython's translation of a magic
        return f"line {getattr(node, 'lineno', 0)}"
    if len(text) > QUOTE_MAX:
        text = text[:QUOTE_MAX - 3] + "..."
    return f"line {getattr(node, 'lineno', 0)} (`{text}`)"


def names_in(nodes: Iterable[ast.AST]) -> set[str]:
    """Of variables and attributes."""
    inner = [part for node in nodes for part in ast.walk(node)]
    return ({node.id for node in inner if isinstance(node, ast.Name)}
            | {node.attr for node in inner if isinstance(node, ast.Attribute)})


def bindings(node: ast.AST) -> list[str]:
    """The variables that a statement assigns, once for each place."""
    found = []
    for inner in walk_scope(node):
        if isinstance(inner, ast.Name) and not isinstance(inner.ctx, ast.Load):
            found.append(inner.id)
        elif isinstance(inner, Definition):
            found.append(inner.name)
        elif isinstance(inner, ast.alias):
            found.append(inner.asname or inner.name.partition(".")[0])
    return found


@dataclass(eq=False)
class Line:
    """A simple statement, a definition, or the header of a compound statement."""

    node: ast.AST
    parts: list[ast.AST]  # those that are evaluated when it runs
    key: str  # equal for unedited lines
    is_certain: bool  # it precedes the saved place in a block that leads there, so it would have run

    @property
    def header(self) -> ast.AST:
        if isinstance(self.node, Definition):
            return self.node
        return without_blocks(self.node)


def _parts(node: ast.AST) -> list[ast.AST]:
    if isinstance(node, FUNCTIONS):
        return [*node.decorator_list, node.args]
    if isinstance(node, ast.ClassDef):
        inner = [part for statement in node.body for part in _parts(statement)]
        return [*node.decorator_list, *node.bases, *node.keywords, *inner]
    return [without_blocks(node)]


def names_evaluated(node: ast.AST) -> set[str]:
    """Without those in the bodies of functions."""
    return names_in(_parts(node))


def _clauses(parent: ast.AST, context: str) -> Iterator[tuple[ast.AST, ast.AST, str, str]]:
    """(clause, parent, field, the statements around it), in the order of the source."""
    for field, value in ast.iter_fields(parent):
        for node in value if isinstance(value, list) else ():
            if not isinstance(node, Clause):
                continue
            inner = context
            if not (isinstance(parent, ast.Try) and field == "body"):
                inner += f"{type(parent).__name__}.{field} "
            yield node, parent, field, inner
            if not isinstance(node, Definition):
                yield from _clauses(node, inner)


class Regions:
    """The lines of a body, as seen from a point in it.

    repeats_call: the point is a magic's call, whose arguments are its body, and are compared separately.
    """

    def __init__(self, body: Body, point: Point, repeats_call: bool = False) -> None:
        self.passed: list[Line] = []
        self.repeating: list[Line] = []
        self.ahead: list[Line] = []
        path = body.paths[point[1]]
        last = [node for node in path if isinstance(node, Clause)][-1]
        loops = [node for node, inner in zip(path, (*path[1:], None), strict=True)
                 if isinstance(node, (ast.For, ast.While)) and _is_iterating(node, inner, point)]
        self.is_in_loop = bool(loops)
        repeated = set(loops[0].body if loops else ())
        if loops and isinstance(loops[0], ast.While):
            repeated.add(loops[0])
        is_ahead = False
        for node, parent, field, context in _clauses(body.root, ""):
            if parent in repeated and (parent is not loops[0] or field == "body"):
                repeated.add(node)  # type: ignore[arg-type]
            is_ahead = is_ahead or node is last and point[0] == BEFORE
            is_beside_path = parent in path and not set(getattr(parent, field)).isdisjoint(path)
            line = _line(node, context, is_beside_path and not is_ahead and node not in path)
            if node is last and point[0] == INSIDE:
                if not repeats_call:
                    self.ahead.append(replace(line, key=line.key.replace(ast.dump(path[-1]), "")))
                if node not in repeated:
                    line = _evaluated_part(path[path.index(last):], context, repeats_call)
            if is_text(node) or isinstance(node, ast.Try):
                pass
            elif node in repeated:
                self.repeating.append(line)
            elif is_ahead:
                self.ahead.append(line)
            else:
                self.passed.append(line)
            is_ahead = is_ahead or node is last


def _is_iterating(loop: ast.For | ast.While, inner: ast.AST | None, point: Point) -> bool:
    if inner is None:
        return point[0] != BEFORE or isinstance(loop, ast.While)
    return inner in loop.body


def _line(node: ast.AST, context: str, is_certain: bool) -> Line:
    if isinstance(node, Definition):
        return Line(node, _parts(node), context + outline(node), is_certain)
    return Line(node, _parts(node), context + ast.dump(without_blocks(node)), is_certain)


def _evaluated_part(path: tuple[ast.AST, ...], context: str, repeats_call: bool) -> Line:
    """Of a statement that is waiting for a call or `yield`."""
    parts: list[ast.AST] = []
    for parent, child in zip(path, path[1:], strict=False):
        if isinstance(parent, (ast.ListComp, ast.DictComp)):
            parts += parent.generators
        elif isinstance(parent, ast.BoolOp):
            parts += parent.values[:parent.values.index(child)]  # type: ignore[arg-type]
        elif isinstance(parent, ast.IfExp) and child is not parent.test:
            parts.append(parent.test)
        else:
            parts += operands_before(parent, child)
    call = path[-1]
    if isinstance(call, ast.Call) and not repeats_call:
        parts += *call.args, *call.keywords
    elif isinstance(call, (ast.Yield, ast.YieldFrom)):
        parts.append(call)
    return Line(path[0], parts, context + " ".join(map(ast.dump, parts)), False)


@dataclass
class Difference:
    written: list[Line]  # new or edited
    removed: list[Line]  # with nothing in their place

    @property
    def lines(self) -> list[Line]:
        return self.written + self.removed


def compare(old: list[Line], new: list[Line]) -> Difference:
    import difflib  # a plain kernel starts without it
    result = Difference([], [])
    matcher = difflib.SequenceMatcher(None, [line.key for line in old], [line.key for line in new], False)
    for action, old_start, old_end, start, end in matcher.get_opcodes():
        if action == "equal":
            continue
        result.written += new[start:end]
        assigned = {name for line in new[start:end] for name in bindings(line.header)}
        unmatched = [line for line in old[old_start:old_end] if assigned.isdisjoint(bindings(line.header))]
        others = [line for line in new[start:end] if not bindings(line.header)]
        result.removed += unmatched[len(others):]
    return result
