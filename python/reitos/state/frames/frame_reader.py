"""Reads the variables and the value stack of a frame. The source tells which stack slots are in use."""

from __future__ import annotations

import ast
import contextlib
import functools
import inspect
import sys
import types
import weakref
from collections.abc import Callable
from typing import Any, TypedDict

from reitos import _state
from reitos.analysis.names import codes
from reitos.state.common.reflection import is_a, lookup
from reitos.state.frames import NotResumable, comprehensions, definitions, liveness
from reitos.state.frames.code_map import CodeMap, slot_names
from reitos.state.frames.definitions import Definition
from reitos.state.frames.reentry import RECEIVER, Delegate, Iteration, Refill, entry_of
from reitos.state.frames.remainder import Remainder
from reitos.state.frames.syntax import NEXT_ITEM, Body, Point, block_of, is_unpacked, operands_before
from reitos.wording.messages import in_file, message, reason_of

NEWEST_PYTHON = 3, 15
ITERATOR_SLOTS = 1 + (sys.version_info >= (3, 15))  # see read_iterator()
EXIT_SLOTS = 1 + (sys.version_info >= (3, 14))  # for each item of a `with` statement
HANDLER_SLOTS = 1 + 2 * (sys.version_info < (3, 11))  # for the exception that was handled before
WRAPPERS_MAX = 16  # methods and partial objects around a function


class LeftOut(TypedDict, total=False):
    """For corrected code, which may need variables that the saved code did not. Older savepoints lack it."""

    dropped: list[str]  # they had a value
    aliases: dict[str, str]  # for some of them, a variable of the notebook with the same value


class SavedFunction(LeftOut):
    """A frame of a function, as it is stored."""

    function: types.FunctionType  # has the original code and its globals
    text: str
    point: Point
    cells: dict[str, types.CellType]
    variables: dict[str, object]
    stack: list[Any]


def read_variables(frame: types.FrameType) -> dict[str, Any]:
    """Those that are bound. A variable that closures share is given as its cell."""
    return {name: value for index, name in enumerate(slot_names(frame.f_code))
            for value in _state.frame_slot(frame, index)}


def value_of(frame: types.FrameType, name: str) -> object:
    """Refers to no other variable meanwhile, because the frame's own thread may be about to free one."""
    code = frame.f_code
    values = [value for index, slot_name in enumerate(slot_names(code)) if slot_name == name
              for value in _state.frame_slot(frame, index)]
    if not values:
        return frame.f_globals.get(name)
    value = values[-1]
    if name in code.co_cellvars + code.co_freevars and type(value) is types.CellType:
        with contextlib.suppress(ValueError):  # the cell is empty
            return value.cell_contents
    return value


def read_iterator(frame: types.FrameType, index: int) -> Any:
    """The iterator of a loop or of `yield from`, whose slots start at `index`.

    From Python 3.15, a list, tuple, str or bytes gets no iterator: the next slot holds the position in it.
    """
    [iterated] = _state.frame_slot(frame, index)
    if ITERATOR_SLOTS == 1:
        return iterated
    position = _state.frame_slot(frame, index + 1)
    if not position:
        return iterated
    iterator = iter(iterated)
    iterator.__setstate__(*position)
    return iterator


def _callable_slots(call: ast.Call) -> int:
    is_method = isinstance(call.func, ast.Attribute) and not (call.keywords or any(map(is_unpacked, call.args)))
    return 1 + (is_method or sys.version_info >= (3, 11))


class Stack:
    """`values`: the iterators, exit methods and operands of a frame that is at `point`."""

    def __init__(self, frame: types.FrameType, body: Body, point: Point,
                 comprehension: types.FrameType | None = None) -> None:
        self._frame, self._next = frame, len(slot_names(frame.f_code))
        self.values: list[Any] = []
        self.iterators: dict[ast.AST, object] = {}  # by loop
        self.slots: dict[int, int] = {}  # of the `for` loops' iterators and the operands, by index in `values`
        self.updated: dict[str, int] = {}  # the slot that has a copy of the variable in `total += call()`
        path = body.paths[point[1]]
        try:
            for parent, child in zip(path, path[1:], strict=False):
                if isinstance(parent, comprehensions.Comprehension):
                    comprehensions.require_simple(parent, child)
                    self._read_comprehension(parent, comprehension)
                elif isinstance(parent, ast.Try) and isinstance(child, ast.ExceptHandler):
                    for _ in range(HANDLER_SLOTS):
                        self._read_slot()
                elif not isinstance(child, ast.stmt):
                    self._read_operands(parent, child)
                elif block_of(parent, child) == "body":
                    self._read_block(parent)
        except NotResumable as error:  # the syntax tree has given it a line, and only the frame has the file
            obstacle: Any = reason_of(error)
            line = in_file(obstacle.fields["line"], frame.f_code.co_filename)
            raise NotResumable(message(obstacle.code, **obstacle.fields | {"line": line})) from None
        if point[0] == NEXT_ITEM or isinstance(path[-1], ast.YieldFrom):
            self._read_iterator(path[-1])

    def _read_slot(self) -> tuple[Any, ...]:
        """Skips the `for` loops that stand for the interrupted iterations of `while` loops."""
        while True:
            slot: tuple[Any, ...] = _state.frame_slot(self._frame, self._next)
            if not slot or type(slot[0]) is not Iteration or slot[0].iterator is not None:
                self._next += 1
                return slot
            self._next += ITERATOR_SLOTS

    def _read_callable(self, slots: int) -> None:
        function, *receiver = (value for _ in range(slots) for value in self._read_slot())
        if receiver and type(function) is types.MethodDescriptorType:
            function = function.__get__(*receiver)
        elif receiver:
            function = types.MethodType(function, *receiver)
        self.values.append(function)

    def _read_iterator(self, node: ast.AST) -> None:
        self._read_slot()
        iterator = read_iterator(self._frame, self._next - 1)
        if isinstance(node, ast.For):
            self.slots[len(self.values)] = self._next - 1
        self._next += ITERATOR_SLOTS - 1
        if type(iterator) in (Iteration, Delegate, Refill):
            iterator = iterator.iterator
        self.iterators[node] = iterator
        self.values.append(iterator)

    def _read_comprehension(self, node: comprehensions.Comprehension, frame: types.FrameType | None) -> None:
        assert comprehensions.ARE_INLINED == (frame is None)
        if frame is not None:
            self._frame, self._next = frame, len(slot_names(frame.f_code))
        names, code = comprehensions.variables_of(node), self._frame.f_code
        variables = read_variables(self._frame)
        hides_variable = frame is None and any(self._read_slot() for _ in names)
        if hides_variable or not names <= variables.keys() - {*code.co_cellvars, *code.co_freevars}:
            raise comprehensions.refusal(node)
        [result] = self._read_slot()
        assert type(result) in (list, dict)
        self.values += result, comprehensions.item_of(node.generators[0].target, variables)
        self._read_iterator(node)
        if isinstance(node, ast.DictComp):
            self.values += self._read_slot()  # the key

    def _read_block(self, node: ast.AST) -> None:
        if isinstance(node, ast.For):
            self._read_iterator(node)
        elif isinstance(node, ast.With):
            for _ in node.items:
                self._read_callable(EXIT_SLOTS)

    def _read_operands(self, parent: ast.AST, child: ast.AST) -> None:
        if isinstance(parent, ast.BinOp) and isinstance(parent.op, ast.Mod) and isinstance(child, ast.Tuple):
            raise NotResumable(message("inside-formatting", line=parent.lineno))  # compiled like an f-string
        for operand in operands_before(parent, child):
            if isinstance(parent, ast.Call) and operand is parent.func:
                if isinstance(operand, ast.Name) and operand.id == "super":  # may be compiled without a call
                    raise NotResumable(message("inside-super-arguments", line=parent.lineno))
                self._read_callable(_callable_slots(parent))
            elif isinstance(parent, ast.AugAssign):
                assert isinstance(operand, ast.Name)
                if self._read_slot()[0] is not value_of(self._frame, operand.id):
                    raise NotResumable(message("operand-changed", name=operand.id, line=operand.lineno))
                self.updated[operand.id] = self._next - 1
            else:
                self.values += self._read_slot()
                self.slots[len(self.values) - 1] = self._next - 1

    def calls_directly(self, callee: types.FrameType) -> bool:
        """Whether the result of `callee` is that of the running call, with no native code left to run."""
        code = callee.f_code
        entry = entry_of(code)
        if _state.frame_is_inlined(callee) or (entry and entry.is_called_directly):
            return True
        if entry and entry.copy:  # its function has got its own code back
            code = entry.copy.definition.code
        if code.co_name in ("__init__", "__new__", "__del__"):  # the slot may have been released
            return False
        [called] = self._read_slot() or self._read_slot()
        if _code_of(called) == code:  # a definition may have an equal code object from a savepoint
            return True
        if not is_a(called, type) and type(lookup(type(called), "__call__")) is types.WrapperDescriptorType:
            return False  # native code has called a method of this object, as Numba's does to compile
        # While a bound method runs, the interpreter may put the receiver in its slot.
        return any(called is value for value in _first_argument(callee))

    def calls_wrapper(self, entered: types.FrameType) -> bool:
        """Returns whether the running call, which must be a native one, is of a decorator's object.

        Such an object has `__wrapped__`, like those of wrapt and lru_cache(). The frame that it has `entered`
        is the wrapped function's, or gets that function as an argument. A JIT's object, as Numba's, enters its
        compiler instead, whose loops must take no savepoint.
        """
        [called] = self._read_slot() or self._read_slot()
        while type(called) in (types.MethodType, functools.partial):
            called = called.func if type(called) is functools.partial else called.__func__
        if inspect.getattr_static(called, "__wrapped__", None) is None:
            return False
        wrapped, code = called.__wrapped__, entered.f_code
        arguments = (value_of(entered, name) for name in code.co_varnames[:code.co_argcount])
        return _code_of(wrapped) is code or any(argument is wrapped for argument in arguments)


def _code_of(called: Any) -> types.CodeType | None:
    for _ in range(WRAPPERS_MAX):
        if type(called) is types.FunctionType:
            return called.__code__
        if type(called) is types.MethodType:
            called = called.__func__
        elif type(called) is functools.partial:
            called = called.func
        else:
            called = lookup(type(called), "__call__")
    return None


def _first_argument(frame: types.FrameType) -> tuple[object, ...]:
    code = frame.f_code
    if code.co_argcount:
        return (value_of(frame, code.co_varnames[0]),)
    if code.co_flags & inspect.CO_VARARGS:
        arguments = value_of(frame, code.co_varnames[code.co_kwonlyargcount])
        if type(arguments) is tuple:
            return arguments[:1]
    return ()


def source_of(code: types.CodeType) -> tuple[Definition, CodeMap]:
    """For the code of a function, or of a copy that has re-entered it."""
    entry = entry_of(code)
    if entry is not None and entry.copy is not None:
        return entry.copy.definition, entry.copy.map
    definition = definitions.find(code)
    return definition, definition.map


@functools.lru_cache(definitions.CACHED)
def live_at(body: Body, point: Point) -> set[str]:
    return liveness.live_variables(Remainder(body, point).statements)


def _has_observable_lifetime(value: object) -> bool:
    return lookup(type(value), "__del__") is not None or weakref.getweakrefcount(value) > 0


def _global_names(code: types.CodeType) -> set[str]:
    return {name for inner in codes(code) for name in inner.co_names}


def read_function(frame: types.FrameType, definition: Definition, point: Point,
                  select_spare: Callable[[types.FrameType, dict[str, Any], set[str]], set[str]],
                  comprehension: types.FrameType | None = None) -> SavedFunction:
    """Leaves out the variables that the function no longer needs, which may be large or unsaveable.

    select_spare(frame, those variables, the globals that it may read) returns the ones to keep all the same.
    """
    code, stack = definition.code, Stack(frame, definition.body, point, comprehension).values
    variables, live = read_variables(frame), live_at(definition.body, point)
    own = *definition.variables, *code.co_freevars
    cells = {name: variables.pop(name) for name in code.co_cellvars + code.co_freevars if name in own}
    keeps_all = not live.isdisjoint({"super", *liveness.INTROSPECTION})
    dead = {name: value for name, value in variables.items() if name in own
            and not (keeps_all or name in live or "__" in name or _has_observable_lifetime(value))}
    dropped = dead.keys() - select_spare(frame, dead, live.intersection(_global_names(code)))
    variables = {name: value for name, value in variables.items() if name in own and name not in dropped}
    if "super" in live and code.co_argcount and code.co_varnames[0] in cells:
        variables[RECEIVER] = value_of(frame, code.co_varnames[0])
    closure = tuple(cells[name] for name in code.co_freevars)
    return {"function": types.FunctionType(code, frame.f_globals, None, None, closure), "text": definition.text,
            "point": point, "cells": cells, "variables": variables, "stack": stack,
            "dropped": sorted(dropped)}


# A string, because an upgrade may replace this file while a kernel runs.
SAMPLE = """def sample(manager, items):
    with manager:
        for item in items:
            yield lambda item=item: manager
"""


@functools.cache
def _passes_self_test() -> bool:
    if sys.implementation.name != "cpython" or sys.version_info[:2] > NEWEST_PYTHON:
        return False
    manager, items = contextlib.nullcontext(), iter([1, 2])
    namespace: dict[str, Any] = {}
    exec(SAMPLE, namespace)
    generator = namespace["sample"](manager, items)
    next(generator)
    frame = generator.gi_frame
    definition = Definition(frame.f_code, SAMPLE)
    if not definition.matches_code() or frame.f_lasti not in definition.map.yields:
        return False
    stack = Stack(frame, definition.body, definition.map.yields[frame.f_lasti])
    return stack.values == [manager.__exit__, items] and value_of(frame, "manager") is manager


def require_supported_interpreter() -> None:
    if not _passes_self_test():
        raise NotResumable(message("frames-unreadable", version=sys.version.split()[0]))
