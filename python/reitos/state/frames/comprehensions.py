"""List and dict comprehensions that are in a call, as in `[train(rate) for rate in rates]`.

Their state is the partial result, the iterator and the present item. Before Python 3.12 it is in a frame of
its own, which is saved as part of the enclosing one.
"""

from __future__ import annotations

import ast
import sys
import types
from collections.abc import Callable, Mapping

from reitos.state.frames import NotResumable
from reitos.wording.messages import message

Comprehension = ast.ListComp | ast.DictComp

ARE_INLINED = sys.version_info >= (3, 12)
CODE_NAMES = "<listcomp>", "<dictcomp>"
BINDS_VARIABLES = ast.Lambda, ast.NamedExpr, ast.comprehension


def refusal(node: Comprehension) -> NotResumable:
    return NotResumable(message("comprehension-not-reenterable", line=node.lineno))


def element_field(node: Comprehension) -> str:
    if isinstance(node, ast.DictComp):
        return "value"
    return "elt"


def require_simple(node: Comprehension, running: ast.AST) -> None:
    """It must have one `for` clause, whose variables no inner scope can share."""
    clause, *others = node.generators
    parts = [part for part in ast.iter_child_nodes(node) if part is not clause] + [*clause.ifs]
    has_scope = any(isinstance(inner, BINDS_VARIABLES) for part in parts for inner in ast.walk(part))
    is_plain = all(isinstance(part, (ast.Name, ast.Tuple, ast.Store)) for part in ast.walk(clause.target))
    is_in_element = running is getattr(node, element_field(node))
    if others or has_scope or clause.is_async or not (is_plain and is_in_element):
        raise refusal(node)


def variables_of(node: Comprehension) -> set[str]:
    return {part.id for part in ast.walk(node.generators[0].target) if isinstance(part, ast.Name)}


def item_of(target: ast.expr, variables: Mapping[str, object]) -> object:
    """A value that gives the target's variables their present values."""
    if isinstance(target, ast.Tuple):
        return tuple(item_of(part, variables) for part in target.elts)
    assert isinstance(target, ast.Name)
    return variables[target.id]


def is_code(value: object) -> bool:
    return type(value) is types.CodeType and value.co_name in CODE_NAMES


def replace_strings(code: types.CodeType, replace: Callable[[str], object]) -> types.CodeType:
    """In the constants of `code` and of its comprehensions."""
    constants = list(code.co_consts)
    for index, value in enumerate(constants):
        if type(value) is str:
            constants[index] = replace(value)
        elif is_code(value):
            constants[index] = replace_strings(value, replace)
    return code.replace(co_consts=tuple(constants))
