"""Runs the remainder of a saved frame."""

from __future__ import annotations

import ast
import functools
import sys
import types
from collections.abc import Callable, Iterator
from typing import Any

from reitos import _state
from reitos.state.common.event import Event
from reitos.state.frames import comprehensions, definitions
from reitos.state.frames.code_map import CodeMap, slot_names
from reitos.state.frames.definitions import Definition
from reitos.state.frames.remainder import ENTRY, Remainder
from reitos.state.frames.syntax import Point, clone, located, walk_scope

RECEIVER = ".receiver"  # the first parameter, for super(), if the original one is a closure cell

arrived: Event[[]] = Event()  # a frame has been re-entered, and is on the subscriber's stack


class Started:
    """An iterable for an iterator that is under way, whose own __iter__() might reset it."""

    def __init__(self, iterator: Iterator[object]) -> None:
        self._iterator = iterator

    def __iter__(self) -> Iterator[object]:
        return self._iterator


class Iteration:
    """Yields once, for an interrupted iteration. It owns the loop's iterator, so that `break` releases it."""

    def __init__(self, entry: Entry, iterator: Iterator[object] | None) -> None:
        self._entry, self._has_started = entry, False
        self.iterator = iterator  # None in a `while` loop

    def __iter__(self) -> Iteration:
        return self

    def __next__(self) -> tuple[()]:
        if not self._has_started:
            self._has_started = True
            return ()
        if self.iterator is not None:
            self._entry.stack.append(self.iterator)
        raise StopIteration


class Delegate:
    """Suspends a generator in `yield from` without advancing the inner iterator."""

    def __init__(self, iterator: Iterator[object]) -> None:
        self.iterator, self._has_started = iterator, False

    def __iter__(self) -> Delegate:
        return self

    def __next__(self) -> object:
        if self._has_started:
            return next(self.iterator)
        self._has_started = True
        return None

    def __getattr__(self, name: str) -> object:
        return getattr(self.iterator, name)  # send(), throw() and close()


class Refill:
    """The iterator of a re-entered comprehension. It first adds the saved results, and repeats the item."""

    def __init__(self, results: Any, item: object, iterator: Iterator[object]) -> None:
        self.iterator, self._saved = iterator, [(results, item)]

    def __iter__(self) -> Refill:
        return self

    def __next__(self) -> object:
        if not self._saved:
            return next(self.iterator)
        (results, item), frame = self._saved.pop(), sys._getframe(1)
        index = len(slot_names(frame.f_code))
        while not any(value is self for value in _state.frame_slot(frame, index)):
            index += 1
        [container] = _state.frame_slot(frame, index - 1)
        assert type(container) is type(results) and not container
        if type(container) is dict:
            container.update(results)
        else:
            container.extend(results)
        return item


class Entered:
    """A context manager that was entered before the save. The frame holds the original exit method."""

    def __init__(self, leave: Callable[..., object]) -> None:
        self._leave = leave

    def __enter__(self) -> None:
        pass

    __exit__ = property(lambda self: self._leave)


class Entry:
    """Hands a frame's saved values to its Remainder. It keeps none, because code objects are not collected."""

    is_called_directly = True  # by the frame above, which is re-entered too

    def __init__(self, copy: FunctionCopy | None = None) -> None:
        self.copy = copy
        self.variables: dict[str, object] = {}
        self.stack: list[Any] = []  # from the bottom; a frame that is in a call has the callee last
        self.has_arrived = False

    def take(self) -> Any:
        return self.stack.pop(0)

    def take_boxed(self) -> types.SimpleNamespace:
        return types.SimpleNamespace(value=self.take())

    def has_variable(self, name: str) -> bool:
        return name in self.variables

    def variable(self, name: str) -> object:
        return self.variables.pop(name)

    def manager(self) -> Entered:
        return Entered(self.take())

    def for_iteration(self) -> Iteration:
        return Iteration(self, self.take())

    def while_iteration(self) -> Iteration:
        return Iteration(self, None)

    def loop(self) -> Started:
        return Started(self.take())

    def comprehension(self) -> Refill:
        return Refill(self.take(), self.take(), self.take())

    def is_entering(self) -> bool:
        return not self.has_arrived

    def arrive(self, result: object = None) -> object:
        assert not self.stack and not self.variables, "saved values do not match the code"
        self.has_arrived = True
        arrived.emit()
        return result

    def innermost_loop(self) -> object:
        return self.arrive(self.loop())

    def delegate(self) -> object:
        return self.arrive(Delegate(self.take()))

    def callee(self) -> object:
        return self.arrive(self.take())


def entry_of(code: types.CodeType) -> Entry | None:
    return next((value for value in code.co_consts if issubclass(type(value), Entry)), None)


class FunctionCopy:
    """A function's remainder from `point`. All closure cells of the original are free variables of it.

    preamble: the numbers of statements that run first, such as an import that a correction has added.
    """

    def __init__(self, definition: Definition, point: Point, cells: tuple[str, ...],
                 preamble: tuple[int, ...] = ()) -> None:
        self.definition, self.point, self._cells = definition, point, cells
        original, remainder = definition.code, Remainder(definition.body, point)
        self._parameters: list[str] = []
        if original.co_argcount and original.co_varnames[0] not in cells:
            self._parameters.append(original.co_varnames[0])
        elif "__class__" in cells:
            self._parameters.append(RECEIVER)
        self._statements = [located(node, definition.node) for node in self._prologue(remainder)]
        self._statements += [clone(definition.body.paths[number][-1]) for number in preamble]  # type: ignore[misc]
        self._statements += remainder.statements
        for node in walk_scope(ast.Module(self._statements, [])):
            if isinstance(node, ast.AnnAssign):
                node.simple = 0  # a nonlocal variable cannot be annotated
        self._code = self._compile(self._statements)

    def _prologue(self, remainder: Remainder) -> Iterator[ast.stmt]:
        yield from (ast.Global(node.names) for node in walk_scope(self.definition.body.root)
                    if isinstance(node, ast.Global))
        if self._cells:
            yield ast.Nonlocal(list(self._cells))
        for name in dict.fromkeys([*self._parameters, *self.definition.variables]):
            if name not in self._cells:
                key = ast.Constant(name)
                bind = ast.Assign([ast.Name(name, ast.Store())], remainder.call("variable", key))
                yield ast.If(remainder.call("has_variable", key), [bind], [])

    def _compile(self, statements: list[ast.stmt]) -> types.CodeType:
        return self.definition.compile(definitions.parameters(self._parameters), self._cells, statements)

    @functools.cached_property
    def map(self) -> CodeMap:
        return CodeMap(self._code, self.definition.body, self._statements, self._compile)

    def instantiate(self, namespace: dict[str, object],
                    cells: dict[str, types.CellType]) -> tuple[types.FunctionType, Entry]:
        """The function takes no arguments, and can be called once. Fill the entry before its code runs."""
        entry = Entry(self)
        code = comprehensions.replace_strings(self._code, lambda text: {ENTRY: entry}.get(text, text))
        closure = tuple(cells[name] for name in code.co_freevars)
        return types.FunctionType(code, namespace, None, (None,) * code.co_argcount, closure), entry


copy_of = functools.lru_cache(definitions.CACHED)(FunctionCopy)
