"""Finds the global variables that the code inside an object reads, without running it."""

from __future__ import annotations

import types
from collections.abc import Callable
from typing import Any

from reitos.analysis import names
from reitos.state.common.reach import Traversal


class GlobalReads:
    """Considers the functions and generators whose globals are `namespace`. `on_object` sees each object."""

    def __init__(self, namespace: dict[str, Any], on_object: Callable[[Any], None] | None = None) -> None:
        self._namespace, self._on_object = namespace, on_object
        self._codes: set[types.CodeType] = set()
        self.traversal = Traversal()
        self.names: set[str] = set()
        self.paths: set[tuple[str, ...]] = set()  # such as ("scipy", "signal", "butter")
        self.reads_any = False  # as with globals() or eval()

    def add(self, value: object) -> list[str]:
        """Returns the names that no earlier value reads."""
        known = set(self.names)
        for found in self.traversal.visit(value):
            if self._on_object:
                self._on_object(found)
            if type(found) is types.FunctionType and found.__globals__ is self._namespace:
                self._add_code(found.__code__)
            elif type(found) is types.GeneratorType and found.gi_frame is not None:
                if found.gi_frame.f_globals is self._namespace:
                    self._add_code(found.gi_code)
        return sorted(self.names - known)

    def _add_code(self, outer: types.CodeType) -> None:
        for code in set(names.codes(outer)) - self._codes:
            self._codes.add(code)
            if names.reads_namespace(code):
                self.reads_any = True
            steps = names.instructions(code)
            self.names |= names.names_in_expressions(steps)
            path: tuple[str, ...] = ()
            for operation, argument in steps:
                if operation in names.GLOBAL_LOADS:
                    path = (str(argument),)
                    self.names.add(path[0])
                elif path and operation in names.ATTRIBUTE_LOADS:
                    path = (*path, str(argument))
                    self.paths.add(path)
                else:
                    path = ()
                if operation == "LOAD_CONST" and isinstance(argument, str):
                    self.names |= names.names_in_text(argument)


def read_by(values: list[object], namespace: dict[str, Any]) -> set[str]:
    """The names that the values read in a live namespace, also through its functions and objects."""
    reads, todo = GlobalReads(namespace), list(values)
    for value in todo:
        todo += [namespace[name] for name in reads.add(value) if name in namespace]
    return reads.names
