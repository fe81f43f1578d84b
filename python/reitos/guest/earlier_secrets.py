"""Finds the secrets that cells have read from Colab's or Kaggle's store before `%load_ext reitos`.

Only the cells' source tells. Each assignment that calls a store is matched with the present value of its
target, through literals and keyword arguments. No code of the notebook runs, and the store is not queried
again, because that may prompt the user. A variable in which the secret cannot be found is reported.
"""

from __future__ import annotations

import ast
import inspect
import os
import sys
from collections.abc import Iterator
from typing import Any

from reitos.state.common.names import cell_sources
from reitos.state.process import secret_stores, secret_values


def adopt(namespace: dict[str, Any]) -> list[str]:
    """Registers the secrets, and returns the targets that may hold others. Follows secret_values.begin()."""
    if secret_stores.COLAB not in sys.modules and secret_stores.KAGGLE not in sys.modules:
        return []
    search = Search(namespace)
    search.rebind_aliases()
    doubtful = set()
    for target, expression in _assignments(namespace):
        if not search.register(expression, search.value_of(target)):
            doubtful.add(ast.unparse(target))
    return sorted(doubtful)


def _assignments(namespace: dict[str, Any]) -> Iterator[tuple[ast.expr, ast.expr]]:
    """Yields the target and the expression of each assignment in the cells so far."""
    for source in cell_sources(namespace):
        try:
            tree = ast.parse(source)
        except (SyntaxError, ValueError, RecursionError):  # the cell has not run either
            continue
        for node in ast.walk(tree):
            if isinstance(node, ast.Assign):
                yield from ((target, node.value) for target in node.targets)
            elif isinstance(node, (ast.AnnAssign, ast.NamedExpr)) and node.value:
                yield node.target, node.value


def _member(holder: Any, key: object) -> object:
    """Returns an item or an attribute, or None if there is none."""
    if isinstance(holder, dict):
        return dict.get(holder, key)
    if not isinstance(key, str):
        return None
    if holder is os.environ:
        return os.environ.get(key)
    return inspect.getattr_static(holder, key, None)


class Search:
    def __init__(self, namespace: dict[str, Any]) -> None:
        self._namespace = namespace
        self._colab_get = getattr(sys.modules.get(secret_stores.COLAB), "get", None)

    def rebind_aliases(self) -> None:
        """Replaces the result of `from google.colab.userdata import get` with the watched function."""
        plain = getattr(self._colab_get, "__wrapped__", None)
        if plain is None:
            return
        for name, value in list(self._namespace.items()):
            if value is plain:
                self._namespace[name] = self._colab_get

    def value_of(self, node: ast.expr) -> object:
        """Returns what a target such as `config["key"]` holds now, or None if that is unknown."""
        if isinstance(node, ast.Name):
            return self._namespace.get(node.id)
        if isinstance(node, ast.Constant):
            return node.value
        if isinstance(node, ast.Attribute):
            return _member(self.value_of(node.value), node.attr)
        if isinstance(node, ast.Subscript) and isinstance(key := self.value_of(node.slice), (str, int)):
            return _member(self.value_of(node.value), key)
        if isinstance(node, (ast.Tuple, ast.List)):
            return [self.value_of(element) for element in node.elts]
        return None

    def _is_read(self, node: ast.AST) -> bool:
        if not isinstance(node, ast.Call):
            return False
        if isinstance(node.func, ast.Attribute) and node.func.attr == "get_secret":
            return True
        return self._colab_get is not None and self.value_of(node.func) is self._colab_get

    def _has_read(self, node: ast.AST) -> bool:
        return any(map(self._is_read, ast.walk(node)))

    def register(self, expression: ast.expr, value: Any) -> bool:
        """Registers the secrets that `expression` has put into `value`. Returns whether it found them all."""
        if value is None or not self._has_read(expression):
            return True
        is_argument = (isinstance(expression, ast.Call) and not self._is_read(expression)
                       and not self._has_read(expression.func))
        if type(value) is str and not is_argument:
            secret_values.add_from_store(value)
            return True
        found = [part is not None and self.register(node, part)
                 for node, part in self._parts(expression, value) if self._has_read(node)]
        return bool(found) and all(found)

    def _parts(self, expression: ast.expr, value: Any) -> Iterator[tuple[ast.expr, object]]:
        """Yields each operand with the part of `value` that it has become, or with None."""
        if isinstance(expression, (ast.Tuple, ast.List)) and type(value) in (tuple, list):
            yield from zip(expression.elts, value, strict=False)
        elif isinstance(expression, ast.Dict):
            for key, node in zip(expression.keys, expression.values, strict=True):
                yield node, _member(value, key.value) if isinstance(key, ast.Constant) else None
        elif isinstance(expression, ast.Call):
            yield from ((node, None) for node in expression.args)
            yield from ((keyword.value, _member(value, keyword.arg)) for keyword in expression.keywords)
