"""Recognizes, from its source, a loop that learns without a library's optimizer and without a loss.

Such a loop carries its state from step to step, as `weight = 0.9 * weight + x` and `w -= rate * g` do, or acts
in an environment. A loop that only adds up or collects its items is none of these: it maps inputs to outputs.
A moving average that only reports on those items does not change that.
"""

from __future__ import annotations

import ast
import collections
import re

STEP_RESULTS = 4, 5  # of an environment of Gym and of Gymnasium
SHARES = re.compile(r"0\.\d+ \* \w+ \+ 0\.\d+ \* |\w+ \* 0\.\d+ \+ .* \* 0\.\d+$|\(1(\.0)? - [\w.]+\)")
STATISTIC = re.compile(r"avg|average|loss|accuracy|score|elapsed|remaining")  # a running one is not learned


def _factors(expression: ast.expr) -> set[str]:
    """Returns the source of each part of each product in an expression."""
    products = [node for node in ast.walk(expression)
                if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Mult)]
    return {ast.unparse(part) for product in products for part in ast.walk(product)
            if isinstance(part, ast.expr)}


def _is_moving_average(name: str, value: ast.expr, loop: ast.stmt) -> bool:
    """Returns whether a variable mixes shares of itself and of an item, and no other assignment uses it."""
    uses = [part for node in ast.walk(loop) if isinstance(node, (ast.Assign, ast.AugAssign))
            for part in ast.walk(node.value) if getattr(part, "id", "") == name]
    return len(uses) == 1 and bool(SHARES.search(ast.unparse(value)))


def acts(loop: ast.stmt) -> bool:
    """Returns whether the loop's own code steps an environment."""
    for node in ast.walk(loop):
        match node:
            case ast.Assign([ast.Tuple(names)], ast.Call(ast.Attribute(attr="step"), [_])):
                if len(names) in STEP_RESULTS:
                    return True
    return False


def is_shown_by(loop: ast.stmt) -> bool:
    assigned = collections.Counter(ast.unparse(node) for node in ast.walk(loop)
                                   if isinstance(getattr(node, "ctx", None), ast.Store))
    for node in ast.walk(loop):
        match node:
            case ast.Assign([target], value) | ast.AugAssign(target, _, value):
                name, factors = ast.unparse(target), _factors(value)
                descends = bool(factors) and isinstance(getattr(node, "op", None), ast.Sub)
                if STATISTIC.search(name) or name in factors and _is_moving_average(name, value, loop):
                    continue
                if assigned[name] == 1 and (descends or name in factors):  # otherwise each item sets it first
                    return True
    return acts(loop)
