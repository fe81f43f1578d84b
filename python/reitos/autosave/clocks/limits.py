"""Tells the comparisons that may decide how much work is done from those that only pace or format output.

    if time() - start > 3600: break          # limits the work
    if time() - start > 3600: print("slow")  # only affects output

The judgement rests on syntax and names alone. Start with may_limit_work().
"""

from __future__ import annotations

import ast
import re

OUTPUT = re.compile(r"print|display|write|info|debug|warn(ing)?|log|set_(description|postfix)\w*")
STOPPING = re.compile(r"stop|exit|kill|prune|abort|terminat|done|finish", re.I)


def last_name(node: ast.AST) -> str:
    """Returns "x" for `x`, `a.x` and `a["x"]`, and an empty string for any other node."""
    if isinstance(node, ast.Name):
        return node.id
    if isinstance(node, ast.Attribute):
        return node.attr
    if isinstance(node, ast.Subscript) and isinstance(node.slice, ast.Constant):
        return node.slice.value if isinstance(node.slice.value, str) else ""
    return ""


def is_zero(node: ast.AST) -> bool:
    """Returns whether the node is a false constant, such as 0 or None."""
    return isinstance(node, ast.Constant) and not node.value


def _is_text(node: ast.AST | None) -> bool:
    """Returns whether an expression visibly builds a string."""
    if isinstance(node, ast.BinOp):
        return _is_text(node.left) or _is_text(node.right)
    if isinstance(node, ast.Call):
        return last_name(node.func) in ("format", "str", "join", "strftime")
    if isinstance(node, ast.Constant):
        return isinstance(node.value, str)
    return isinstance(node, ast.JoinedStr)


def _is_output(statement: ast.stmt) -> bool:
    """Returns whether a statement only prints, logs or builds text."""
    if isinstance(statement, ast.If):
        return all(map(_is_output, statement.body + statement.orelse))
    value = getattr(statement, "value", None)
    if isinstance(statement, ast.Expr) and isinstance(value, ast.Call):
        return bool(OUTPUT.fullmatch(last_name(value.func))) or any(map(_is_text, value.args))
    return _is_text(value)


def _stops(node: ast.AST) -> bool:
    """Returns whether a node may stop work: it leaves a block, sets a flag, or has a name like `stop`."""
    if isinstance(node, ast.Return):
        return not _is_text(node.value)
    if isinstance(node, ast.Assign) and isinstance(node.value, ast.Constant):
        return isinstance(node.value.value, bool)
    if isinstance(node, (ast.Break, ast.Raise)):
        return True
    return bool(STOPPING.search(last_name(node)))


def may_limit_work(statement: ast.If) -> bool:
    """Returns whether the test of an `if` may decide how much work is done."""
    inside = [node for each in statement.body + statement.orelse for node in ast.walk(each)]
    if any(map(_stops, inside)):
        return True
    if isinstance(statement.test, ast.Compare) and is_zero(statement.test.comparators[0]):
        return False  # it guards a division
    assigned = {last_name(node) for node in inside if isinstance(getattr(node, "ctx", None), ast.Store)}
    if not (assigned - {""}).isdisjoint(map(last_name, ast.walk(statement.test))):
        return False  # it resets its own timer, so it repeats at an interval, and one long interval is harmless
    return not _is_output(statement)
