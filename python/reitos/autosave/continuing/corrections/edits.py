"""Compares two versions of a running frame's code, by what each edited line means for continuing.

A line has either *passed* (it has run, or was skipped, and will not run again), or it *repeats* in a loop that
is running, or it is *ahead*. Function bodies are not compared here, because they run when they are called.

    model = build()           # passed
    for batch in batches:     # passed, because the iterator exists already
        step(model, batch)    # repeats; the frame was saved here
    report(model)             # ahead

Regions sorts the lines of one version in this way, and compare() finds the edits within one region. A *point*
is the saved place: a kind, such as BEFORE a statement or INSIDE a call, and the number of a node. Its *path*
has the nodes from the body's root down to that node. A *header* is a statement without its blocks.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from reitos.autosave.continuing.corrections.places import Clause, Path, without_blocks
from reitos.autosave.planning.changed_lines import masked
from reitos.state.frames.syntax import BEFORE, INSIDE, Body, Point, clone, operands_before, walk_scope

FUNCTIONS = ast.FunctionDef, ast.AsyncFunctionDef
Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef
QUOTE_MAX = 60  # characters


def is_text(node: ast.AST) -> bool:
    """Returns whether a statement does nothing, as a docstring or `pass` does."""
    if isinstance(node, ast.Expr):
        return isinstance(node.value, ast.Constant)
    return isinstance(node, ast.Pass)


def outline(node: ast.AST) -> str:
    """Returns a dump of a statement without the bodies of the functions that it defines."""
    copy = clone(node)
    for inner in ast.walk(copy):
        if isinstance(inner, FUNCTIONS):
            inner.body = []
        elif isinstance(inner, ast.ClassDef):
            inner.body = [statement for statement in inner.body if not is_text(statement)]
    return ast.dump(copy)


def without_inner_functions(node: ast.AST) -> str:
    """Returns a dump of a function without the parameters and bodies of its inner functions.

    Those are corrected in place, so an edit to them is not an edit to the outer function.
    """
    copy = clone(node)
    for inner in ast.walk(copy):
        if inner is not copy and isinstance(inner, FUNCTIONS):
            inner.args = ast.arguments([], [], None, [], [], None, [])
            inner.body = []
    return ast.dump(copy)


def only_returns_inner_functions(node: ast.AST) -> bool:
    """Returns whether a function only returns its inner functions, so that its call has not run them."""
    parts = [part for child in ast.iter_child_nodes(node) for part in walk_scope(child)]
    inner = {part.name for part in parts if isinstance(part, Definition)}
    results = [part.value for part in parts if isinstance(part, ast.Return)]
    returned = {each for result in results for each in getattr(result, "elts", [result])}
    return all(part in returned for part in parts if isinstance(part, ast.Name) and part.id in inner)


def without_lambdas(node: ast.AST) -> str:
    """Returns a dump of a statement's header without its lambdas' bodies, which are corrected in place."""
    copy = clone(without_blocks(node))
    for inner in ast.walk(copy):
        if isinstance(inner, ast.Lambda):
            inner.body = ast.Constant(None)
    return ast.dump(copy)


def quote(node: ast.AST) -> str:
    """Returns a statement's name for the user, such as "line 3 (`rate = 0.1`)"."""
    node = getattr(node, "pattern", node)  # a `case` has no line number
    shown = clone(node)
    vars(shown)["decorator_list"] = []
    text = ast.unparse(shown).strip().partition("\n")[0]
    if text.startswith("get_ipython()."):  # IPython's translation of a magic
        return f"line {getattr(node, 'lineno', 0)}"
    text = masked(text)
    if len(text) > QUOTE_MAX:
        text = text[:QUOTE_MAX - 3] + "..."
    return f"line {getattr(node, 'lineno', 0)} (`{text}`)"


def names_in(nodes: Iterable[ast.AST]) -> set[str]:
    """Returns the names of all variables and attributes that occur in the nodes."""
    inner = [part for node in nodes for part in ast.walk(node)]
    return ({node.id for node in inner if isinstance(node, ast.Name)}
            | {node.attr for node in inner if isinstance(node, ast.Attribute)})


def variables_in(nodes: Iterable[ast.AST]) -> set[str]:
    """Returns the variables that occur in the nodes."""
    return {part.id for node in nodes for part in ast.walk(node) if isinstance(part, ast.Name)}


def bindings(node: ast.AST) -> list[str]:
    """Returns the variables that a statement assigns or deletes, once for each occurrence."""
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
    is_behind: bool = False  # the running iteration, or else the running call, will not come to it any more
    is_waiting: bool = False  # it repeats, and has made the running call; see FrameEdit.report_call()
    loops: int = 0  # the frame's running loops around it

    @property
    def header(self) -> ast.AST:
        if isinstance(self.node, Definition):
            return self.node
        return without_blocks(self.node)


def variables_of(lines: Iterable[Line]) -> set[str]:
    """Returns the variables that the lines assign."""
    return {name for line in lines for name in bindings(line.header)}


def _parts(node: ast.AST) -> list[ast.AST]:
    """Returns the nodes that are evaluated when a line runs. That leaves out blocks and function bodies."""
    if isinstance(node, FUNCTIONS):
        return [*node.decorator_list, node.args]
    if isinstance(node, ast.ClassDef):
        inner = [part for statement in node.body for part in _parts(statement)]
        return [*node.decorator_list, *node.bases, *node.keywords, *inner]
    return [without_blocks(node)]


def names_evaluated(node: ast.AST) -> set[str]:
    """Returns the variables that occur in a line, except in its blocks and function bodies."""
    return variables_in(_parts(node))


@dataclass
class NestedClause:
    """A statement, `except` or `case`, and where it stands."""

    node: ast.AST
    parent: ast.AST
    field: str  # the parent's block that has it, such as "body" or "orelse"
    context: str  # all blocks around it, such as "Module.body For.body "

    def is_beside(self, path: Path) -> bool:
        """Returns whether the path leads through another clause of the same block."""
        if self.parent not in path or self.node in path:
            return False
        return not set(getattr(self.parent, self.field)).isdisjoint(path)


def _clauses(parent: ast.AST, context: str) -> Iterator[NestedClause]:
    """Yields the clauses within `parent` in the order of the source, without entering definitions."""
    for field, block in ast.iter_fields(parent):
        if not isinstance(block, list):
            continue
        if isinstance(parent, ast.Try) and field == "body":
            inner = context  # a new `try` around a line does not edit that line
        else:
            inner = f"{context}{type(parent).__name__}.{field} "
        for node in block:
            if not isinstance(node, Clause):
                continue
            yield NestedClause(node, parent, field, inner)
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
        kind, number = point
        path = body.paths[number]
        current = [node for node in path if isinstance(node, Clause)][-1]
        loops = running_loops(path, point)
        self.loops = len(loops)
        bodies = list(map(_repeated_by, loops))
        repeated = set().union(*bodies)
        is_ahead = False
        for clause in _clauses(body.root, ""):
            node = clause.node
            if node is current and kind == BEFORE:
                is_ahead = True
            is_certain = not is_ahead and clause.is_beside(path)
            line = _line(node, clause.context, is_certain)
            if node is current and kind == INSIDE:
                # This statement is half done: its operands have passed, and what follows the call is ahead.
                if not repeats_call:
                    self.ahead.append(replace(line, key=line.key.replace(ast.dump(path[-1]), "")))
                if node not in repeated:
                    line = _evaluated_part(path[path.index(current):], clause.context, repeats_call)
            line.loops = sum(node in clauses for clauses in bodies)
            is_test = isinstance(node, ast.While) and node in loops
            line.is_waiting = node is current and kind == INSIDE and node in repeated
            line.is_behind = not (is_ahead or is_test or line.is_waiting)
            if is_text(node) or isinstance(node, ast.Try):
                pass  # the line itself does nothing
            elif node in repeated:
                self.repeating.append(line)
            elif is_ahead:
                self.ahead.append(line)
            else:
                self.passed.append(line)
            if node is current:
                is_ahead = True


def running_loops(path: Path, point: Point) -> list[ast.For | ast.While]:
    """Returns the loops on the point's path that are running, from the outermost."""
    return [node for node, inner in zip(path, (*path[1:], None), strict=True)
            if isinstance(node, (ast.For, ast.While)) and _is_iterating(node, inner, point)]


def _repeated_by(loop: ast.For | ast.While) -> set[ast.AST]:
    """Returns the clauses that each iteration may run: the loop's body, and the test of a `while`."""
    repeated: set[ast.AST] = set(loop.body)
    for clause in _clauses(loop, ""):
        if clause.parent in repeated:
            repeated.add(clause.node)
    if isinstance(loop, ast.While):
        repeated.add(loop)
    return repeated


def _is_iterating(loop: ast.For | ast.While, inner: ast.AST | None, point: Point) -> bool:
    """Returns whether a loop on the point's path is running. `inner` is the path's next node, if any."""
    if inner is None:
        return point[0] != BEFORE or isinstance(loop, ast.While)
    return inner in loop.body


def _line(node: ast.AST, context: str, is_certain: bool) -> Line:
    if isinstance(node, Definition):
        return Line(node, _parts(node), context + outline(node), is_certain)
    return Line(node, _parts(node), context + ast.dump(without_blocks(node)), is_certain)


def _evaluated_part(path: tuple[ast.AST, ...], context: str, repeats_call: bool) -> Line:
    """Returns what has been evaluated of the statement path[0], which waits for a call or `yield`."""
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
    """Returns the lines that were written or removed between two versions of a region."""
    import difflib  # a plain kernel starts without it
    result = Difference([], [])
    matcher = difflib.SequenceMatcher(None, [line.key for line in old], [line.key for line in new], False)
    for action, old_start, old_end, start, end in matcher.get_opcodes():
        if action == "equal":
            continue
        result.written += new[start:end]
        # An old line was edited, not removed, if a new one assigns the same variable. Each new line that
        # assigns nothing replaces one more old line.
        assigned = variables_of(new[start:end])
        unmatched = [line for line in old[old_start:old_end] if assigned.isdisjoint(bindings(line.header))]
        others = [line for line in new[start:end] if not bindings(line.header)]
        result.removed += unmatched[len(others):]
    return result
