"""Builds the statements that run the rest of a body from a point inside it.

They take the saved values from an Entry (reentry.py), in the order of the value stack. Only the interrupted
iteration runs in rewritten form; later ones run the original loop.
"""

from __future__ import annotations

import ast
from collections.abc import Sequence

from reitos.state.frames import comprehensions
from reitos.state.frames.syntax import (
    BEFORE,
    Body,
    Point,
    block_of,
    clone,
    located,
    operands_before,
    replaced,
    walk_scope,
)

ENTRY = "\0reitos entry"  # a constant that is replaced after compilation, so that no variable is needed


class Remainder:
    """repeats_call: the call at the point is made again, as for a magic whose body continues.

    within: a statement on the way to the point. The result is then only the rest of that one.
    """

    def __init__(self, body: Body, point: Point, entry: str = ENTRY, repeats_call: bool = False,
                 within: ast.stmt | None = None) -> None:
        self._kind, self._entry, self._repeats_call = point[0], entry, repeats_call
        path = body.paths[point[1]]
        block, start = (body.root.body, 1) if within is None else ([within], path.index(within))
        root = clone(ast.Module(self._rest(block, path[start:]), []))
        for node in walk_scope(root):  # a declaration must precede every use, so it cannot be repeated
            if isinstance(node, (ast.Global, ast.Nonlocal)):
                node.__class__ = ast.Pass  # type: ignore[assignment]
        self.statements = root.body

    def call(self, method: str, *arguments: ast.expr) -> ast.Call:
        return ast.Call(ast.Attribute(ast.Constant(self._entry), method, ast.Load()), list(arguments), [])

    def _rest(self, block: list[ast.stmt], path: Sequence[ast.AST]) -> list[ast.stmt]:
        node = path[0]
        assert isinstance(node, ast.stmt)
        index = block.index(node)
        if len(path) == 1 and self._kind == BEFORE:
            return [located(ast.Expr(self.call("arrive")), node), *block[index:]]
        return [located(self._statement(node, path[1:]), node), *block[index + 1:]]

    def _statement(self, node: ast.stmt, inner: Sequence[ast.AST]) -> ast.stmt:
        if not inner:
            return replaced(node, iter=self.call("innermost_loop"))
        child = inner[0]
        if isinstance(child, ast.match_case):
            return ast.If(ast.Constant(True), self._rest(child.body, inner[1:]), [])
        if isinstance(child, ast.ExceptHandler):  # a new exception enters it, and gives the stack its layout
            handler = replaced(child, type=None, name=None, body=self._rest(child.body, inner[1:]))
            return replaced(node, body=[ast.Raise(ast.Name("Exception", ast.Load()))], handlers=[handler],
                            orelse=[])
        if not isinstance(child, ast.stmt):
            return replaced(node, **self._operands(node, inner))
        field = block_of(node, child)
        rest = self._rest(getattr(node, field), inner)
        if isinstance(node, ast.Try):
            return replaced(node, **{"body": [ast.Pass()], field: rest})
        if isinstance(node, ast.With):
            return ast.With([ast.withitem(self.call("manager")) for _ in node.items], rest)
        if isinstance(node, ast.If) or field == "orelse":
            return ast.If(ast.Constant(True), rest, [])
        # A loop of one iteration gives `break` and `continue` their meaning.
        nothing = ast.Tuple([], ast.Store())
        if isinstance(node, ast.While):
            return ast.For(nothing, self.call("while_iteration"), rest, [node])
        return ast.For(nothing, self.call("for_iteration"), rest, [replaced(node, iter=self.call("loop"))])

    def _operands(self, node: ast.AST, inner: Sequence[ast.AST]) -> dict[str, object]:
        """The fields of `node`, changed so that nothing is evaluated twice."""
        child = inner[0]
        new = {child: self._expression(child, inner[1:])}
        if isinstance(node, ast.BoolOp):
            assert isinstance(child, ast.expr)
            passed = node.values[:node.values.index(child)]
            new.update(dict.fromkeys(passed, ast.Constant(isinstance(node.op, ast.And))))
        elif isinstance(node, ast.IfExp) and child is not node.test:
            new[node.test] = ast.Constant(child is node.body)
        elif not isinstance(node, ast.AugAssign):
            new.update((operand, self._saved_operand(operand)) for operand in operands_before(node, child))
        fields: dict[str, object] = {}
        for name, value in ast.iter_fields(node):
            if isinstance(value, list):
                fields[name] = [new.get(item, item) for item in value]
            else:
                fields[name] = new.get(value, value)
        return fields

    def _saved_operand(self, operand: ast.AST) -> ast.AST:
        if isinstance(operand, ast.keyword):
            return replaced(operand, value=self.call("take"))
        if isinstance(operand, ast.Attribute):  # a method call has its own stack layout, which must stay
            return ast.Attribute(self.call("take_boxed"), "value", ast.Load())
        return self.call("take")

    def _comprehension(self, node: comprehensions.Comprehension, inner: Sequence[ast.AST]) -> ast.AST:
        def at_first(value: ast.AST, later: ast.AST) -> ast.IfExp:
            assert isinstance(value, ast.expr) and isinstance(later, ast.expr)
            return ast.IfExp(self.call("is_entering"), value, later)

        comprehensions.require_simple(node, inner[0])
        [clause] = node.generators
        tests = [at_first(ast.Constant(True), test) for test in clause.ifs]
        fields = {comprehensions.element_field(node): at_first(self._expression(inner[0], inner[1:]), inner[0])}
        if isinstance(node, ast.DictComp):
            fields["key"] = at_first(self.call("take"), node.key)
        clause = replaced(clause, iter=self.call("comprehension"), ifs=tests)
        return replaced(node, generators=[clause], **fields)

    def _expression(self, node: ast.AST, inner: Sequence[ast.AST]) -> ast.AST:
        if isinstance(node, comprehensions.Comprehension):
            return self._comprehension(node, inner)
        if inner:
            return replaced(node, **self._operands(node, inner))
        if isinstance(node, ast.Yield):
            return replaced(node, value=self.call("arrive"))
        if isinstance(node, ast.YieldFrom):
            return replaced(node, value=self.call("delegate"))
        assert isinstance(node, ast.Call)
        if self._repeats_call:
            return replaced(node, func=self.call("arrive", node.func))
        return replaced(node, func=self.call("callee"), args=[], keywords=[])
