"""Embeds live objects in a cell's code as constants.

Instrumented code therefore needs no variable: nothing appears in the notebook's namespace, and `%reset` cannot
break a running loop. A syntax tree holds a placeholder string, which is replaced after compilation.
"""

from __future__ import annotations

import ast
import types
from typing import Any

PREFIX = "\0reitos constant "


class Constants:
    """Those of the running cell."""

    def __init__(self) -> None:
        self._objects: dict[str, Any] = {}

    def clear(self) -> None:
        self._objects.clear()

    def attribute(self, value: Any, name: str, context: ast.expr_context | None = None) -> ast.Attribute:
        """The expression `value.name`. `value` must be hashable."""
        placeholder = f"{PREFIX}{id(value)}"
        self._objects[placeholder] = value
        return ast.Attribute(ast.Constant(placeholder), name, context or ast.Load())

    def call(self, value: Any, method: str, *arguments: ast.expr) -> ast.Call:
        return ast.Call(self.attribute(value, method), list(arguments), [])

    def bind(self, code: types.CodeType) -> types.CodeType:
        if not self._objects:
            return code
        bound = [self._objects.get(value, value) if type(value) is str else value for value in code.co_consts]
        return code.replace(co_consts=tuple(bound))

    def install(self, compiler: Any) -> None:
        """Makes IPython's compiler bind the code that it returns."""
        base = type(compiler)

        def compile_and_bind(this: Any, *args: Any, **options: Any) -> Any:
            return self.bind(base.__call__(this, *args, **options))

        compiler.__class__ = type(base.__name__, (base,), {"__call__": compile_and_bind})
