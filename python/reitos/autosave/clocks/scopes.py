"""Resolves the names in source code: to the variables that they mean, or to the objects that they have now.

After `import time as t`, Scope.object_of() resolves `t.time` to the function itself, without running any code.
A scope's *key* is the same whether it is computed from source or from a code object, which is how a saved
variable is matched with its uses.
"""

from __future__ import annotations

import ast
import sys
import types
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

Namespace = dict[str, Any]
FUNCTIONS = ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda
AnyFunction = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda


def function_scope(namespace: Namespace, name: str, parameters: Iterable[str]) -> Hashable:
    """Returns the key of a function's scope, from its name and positional parameters.

    Line numbers and file names change with the process, so equal signatures share their variables.
    """
    return id(namespace), name, tuple(parameters)


def scope_of(code: types.CodeType, namespace: Namespace) -> Hashable:
    return function_scope(namespace, code.co_name, code.co_varnames[:code.co_argcount])


def _walk(nodes: Iterable[ast.AST]) -> Iterator[ast.AST]:
    """Yields functions and classes, but not what is in them."""
    waiting = list(nodes)
    while waiting:
        node = waiting.pop()
        yield node
        if not isinstance(node, (*FUNCTIONS, ast.ClassDef)):
            waiting += ast.iter_child_nodes(node)


def assigned_in(nodes: Iterable[ast.AST]) -> set[str]:
    """Returns the variables that the statements assign, except those declared global or nonlocal."""
    assigned = set()
    declared = set()
    for node in _walk(nodes):
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            assigned.add(node.id)
        elif isinstance(node, (ast.Global, ast.Nonlocal)):
            declared.update(node.names)
    return assigned - declared


def member(owner: object, name: str) -> object:
    """Returns an attribute of a module without running its __getattr__(). Otherwise returns None."""
    return vars(owner).get(name) if type(owner) is types.ModuleType else None


@dataclass
class Scope:
    """The local variables and imports of a function, or of top-level code."""

    key: Hashable
    variables: set[str]
    outer: Scope | None = None
    owner: str = ""  # the class of the method that it is, or is in
    receiver: str = ""  # that method's `self`
    imported: dict[str, object] = field(default_factory=dict)

    def chain(self) -> Iterator[Scope]:
        """Yields this scope, and then those around it."""
        scope: Scope | None = self
        while scope is not None:
            yield scope
            scope = scope.outer

    def add_import(self, statement: ast.Import | ast.ImportFrom) -> None:
        """Records the objects that an import binds. It only looks at modules that are already loaded."""
        for alias in statement.names:
            if isinstance(statement, ast.ImportFrom):
                value = member(sys.modules.get(statement.module or ""), alias.name)
                self.imported[alias.asname or alias.name] = value
            else:
                name = alias.name if alias.asname else alias.name.partition(".")[0]
                self.imported[alias.asname or name] = sys.modules.get(name)

    def object_of(self, node: ast.AST, namespace: Namespace) -> object:
        """Returns the value of a global variable, an imported name or a module's attribute, or else None."""
        if isinstance(node, ast.Attribute):
            return member(self.object_of(node.value, namespace), node.attr)
        if not isinstance(node, ast.Name):
            return None
        for scope in self.chain():
            if scope.imported.get(node.id) is not None:
                return scope.imported[node.id]
            if node.id in scope.variables:
                return None
        return namespace.get(node.id)
