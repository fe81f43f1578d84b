"""Pairs the code objects of old functions with those of their corrected source."""

from __future__ import annotations

import ast
import contextlib
import inspect
import types
from collections.abc import Iterator
from typing import Any

from reitos.autosave.corrections import edits
from reitos.autosave.corrections.places import without_blocks
from reitos.state.frames import NotResumable, definitions

Name = tuple[str, ...]  # a qualified name, without "<locals>"
Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda

COMPREHENSIONS = "<listcomp>", "<dictcomp>", "<setcomp>", "<genexpr>"
SIGNATURE_FLAGS = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS | inspect.CO_GENERATOR | inspect.CO_COROUTINE


class Ambiguous(Exception):
    """Several functions of the new source could be the successor."""


def _walk(code: types.CodeType, outer: Name) -> Iterator[tuple[Name, types.CodeType]]:
    name = outer
    if code.co_name != "<module>" and not code.co_name.startswith("<generic parameters"):
        name = *outer, code.co_name
        if code.co_flags & inspect.CO_NEWLOCALS and code.co_name not in COMPREHENSIONS:
            yield name, code
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield from _walk(constant, name)


def qualified_name(code: types.CodeType) -> Name:
    """Python 3.10 records only the last part."""
    return tuple(part for part in getattr(code, "co_qualname", code.co_name).split(".") if part != "<locals>")


def parameter_names(code: types.CodeType) -> tuple[str, ...]:
    return code.co_varnames[:code.co_argcount + code.co_kwonlyargcount]


def differs(old: types.CodeType, new: types.CodeType) -> bool:
    """Apart from line numbers, and from the named functions that they define."""
    if parameter_names(old) != parameter_names(new) or (old.co_flags ^ new.co_flags) & SIGNATURE_FLAGS:
        return True
    return definitions.behaviour(old, with_inner=False) != definitions.behaviour(new, with_inner=False)


class Source:
    """The functions of a cell, a file or a single function. `tree` is None if the text is not known."""

    def __init__(self, code: types.CodeType, tree: ast.AST | None, outer: Name = ()) -> None:
        self._tree = tree
        self.functions: dict[Name, list[types.CodeType]] = {}
        for name, inner in _walk(code, outer):
            self.functions.setdefault(name, []).append(inner)

    @classmethod
    def of_function(cls, code: types.CodeType, outer: Name, statement: ast.AST | None = None) -> Source:
        """statement: one that may contain it. Its file may have another signature by now."""
        if node := cls(code, statement, outer).node_of(code):
            return cls(code, node, outer)
        with contextlib.suppress(NotResumable):
            return cls(code, definitions.find(code).node, outer)
        return cls(code, None, outer)

    def named(self, name: str) -> list[types.CodeType]:
        return [code for path, alike in self.functions.items() if path[-1] == name for code in alike]

    def statement_of(self, code: types.CodeType) -> str | None:
        """For a lambda: the form of the statement that creates it."""
        statements = [node for node in ast.walk(self._tree) if isinstance(node, ast.stmt)] if self._tree else []
        for statement in statements:
            if any(isinstance(node, ast.Lambda) and node.lineno == code.co_firstlineno
                   for node in ast.walk(without_blocks(statement))):
                return edits.without_lambdas(statement)
        return None

    def node_of(self, code: types.CodeType) -> Function | None:
        found = []
        for node in ast.walk(self._tree) if self._tree else ():
            if isinstance(node, Function) and getattr(node, "name", "<lambda>") == code.co_name:
                first = [*getattr(node, "decorator_list", ()), node][0]
                if first.lineno == code.co_firstlineno:
                    found.append(node)
        return found[0] if len(found) == 1 else None

    def around(self, node: ast.AST) -> list[ast.AST]:
        """The nodes that contain one of this source, from the innermost."""
        assert self._tree is not None
        parents = {child: parent for parent in ast.walk(self._tree) for child in ast.iter_child_nodes(parent)}
        found = []
        while node in parents:
            node = parents[node]
            found.append(node)
        return found


class Revision:
    """Applies to the functions whose globals are `namespace`.

    With `old`, they are those of that source. Without it, they are all that came from the file `path`.
    If the sources are those of one method, `class_variables` are what its `def` can read of its class.
    """

    def __init__(self, namespace: dict[str, Any], old: Source | None, new: Source, path: str = "",
                 class_variables: dict[str, Any] | None = None) -> None:
        assert bool(path) != bool(old)
        self.class_variables = class_variables or {}
        self.namespace, self.old, self.new, self._path = namespace, old, new, path

    def _place_of(self, code: types.CodeType) -> tuple[Name, list[types.CodeType], int] | None:
        """In the old source: its name, all functions of that name, and its index among them."""
        assert self.old is not None
        for name, alike in self.old.functions.items():
            for index, known in enumerate(alike if name[-1] == code.co_name else ()):
                if known.co_firstlineno == code.co_firstlineno and not differs(known, code):
                    return name, alike, index
        return None

    def covers(self, code: types.CodeType) -> bool:
        if self.old is None:
            return code.co_filename == self._path
        return self._place_of(code) is not None

    def successor(self, code: types.CodeType) -> types.CodeType | None:
        """For code that it covers. Returns None if the function was removed. Raises Ambiguous."""
        place = self._place_of(code) if self.old else None
        if place:
            name, alike, index = place
            candidates = self.new.functions.get(name, [])
            if self.old and code.co_name == "<lambda>":  # it has no name, so its statement must be the same
                form, known = self.old.statement_of(alike[index]), alike[index]
                alike = [each for each in alike if self.old.statement_of(each) == form]
                candidates = [each for each in candidates if self.new.statement_of(each) == form]
                index = next(number for number, each in enumerate(alike) if each is known)
            if len(candidates) == len(alike):
                return candidates[index]
        elif hasattr(code, "co_qualname"):
            candidates = self.new.functions.get(qualified_name(code), [])
        else:
            candidates = self.new.named(code.co_name)
        unedited = [new for new in candidates if not differs(code, new)]
        if unedited:
            return min(unedited, key=lambda new: abs(new.co_firstlineno - code.co_firstlineno))
        if len(candidates) > 1 or candidates and place:
            raise Ambiguous
        return next(iter(candidates), None)

    def edits_only_inner_functions(self, code: types.CodeType) -> bool:
        """For an edited function. Its own code differs if it defines a function whose default was edited."""
        with contextlib.suppress(Ambiguous):
            successor = self.successor(code)
            old, new = self.old and self.old.node_of(code), successor and self.new.node_of(successor)
            if old and new and edits.only_returns_inner_functions(new):
                return edits.without_inner_functions(old) == edits.without_inner_functions(new)
        return False

    def edited_functions(self) -> Iterator[tuple[Name, types.CodeType]]:
        """Of the old source. A lambda counts as part of the code around it."""
        for name, alike in self.old.functions.items() if self.old else ():
            for code in alike if name[-1] != "<lambda>" else ():
                with contextlib.suppress(Ambiguous):
                    new = self.successor(code)
                    if new is None or not differs(code, new):
                        continue
                yield name, code
