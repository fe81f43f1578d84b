"""Saves a generator as a suspended frame, and restores it as a real generator.

Its variables often lead back to it. It is therefore created from its code and empty closure cells, and gets its
values afterwards. Restoring runs none of the generator's own statements.
"""

from __future__ import annotations

import ast
import contextlib
import dis
import inspect
import sys
import types
from collections.abc import Callable, Iterator
from typing import Any

from reitos.analysis.names import codes
from reitos.state.common.errors import Unsaveable
from reitos.state.frames import NotResumable, definitions, frame_reader, reentry
from reitos.state.frames.code_map import slot_names
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.frames.syntax import BEFORE, Point
from reitos.state.objects import spare_locals
from reitos.wording.stored_reasons import stored_reason

Place = tuple[types.CodeType, str, Point]  # a function, its text and a point in it

START: Point = BEFORE, 1

_trial: list[object] | None = None
_retained: list[object] = []
_translations: dict[Place, Place] = {}


@contextlib.contextmanager
def translating(places: dict[Place, Place]) -> Iterator[None]:
    """A generator that was saved at one of the keys is restored at its value, in code with the same cells."""
    _translations.update(places)
    try:
        yield
    finally:
        _translations.clear()


@contextlib.contextmanager
def trial_load() -> Iterator[list[object]]:
    """For a load that is discarded. Freeing a generator would run its `finally` blocks, so such ones are kept.

    Clear the yielded list if the loaded values are used after all.
    """
    global _trial
    outer, _trial = _trial, []
    try:
        yield _trial
    finally:
        _retained.extend(_trial)
        _trial = outer


class Source:
    """The iterator of a restored generator expression, which is set after the generator is created."""

    iterator: Iterator[object]

    def __iter__(self) -> Source:
        return self

    def __next__(self) -> object:
        return next(self.iterator)


def read(generator: types.GeneratorType[object, object, object]) -> SavedFunction:
    frame = generator.gi_frame
    if frame is None or generator.gi_running:
        raise Unsaveable(stored_reason("unsaved-generator"))  # substitutes.py replaces a finished one
    has_started = inspect.getgeneratorstate(generator) != inspect.GEN_CREATED
    try:
        frame_reader.require_supported_interpreter()
        if frame.f_code.co_name == "<genexpr>":
            return _read_expression(frame, has_started)
        definition, code_map = frame_reader.source_of(frame.f_code)
        if has_started:
            point = code_map.yields[frame.f_lasti]
            return frame_reader.read_function(frame, definition, point, spare_locals.select)
        entry = reentry.entry_of(frame.f_code)
        saved = frame_reader.read_function(frame, definition, START, spare_locals.select)
        if entry is not None:  # it was restored, and has not taken its arguments yet
            saved["variables"] = dict(entry.variables)
        return saved
    except NotResumable as error:
        raise Unsaveable(stored_reason("unsaved-generator")) from error


def _read_expression(frame: types.FrameType, has_started: bool) -> SavedFunction:
    """With one `for` clause, its iterator is all its state."""
    code, variables = frame.f_code, frame_reader.read_variables(frame)
    iterator = variables[".0"]
    instructions = list(dis.get_instructions(code))
    inlined = sum(item.opname in ("LIST_APPEND", "SET_ADD", "MAP_ADD") and (item.arg or 0) > 1
                  for item in instructions)  # comprehensions, from Python 3.12
    if sum(item.opname == "FOR_ITER" for item in instructions) - inlined > 1:
        raise Unsaveable(stored_reason("unsaved-generator"))  # it has several `for` clauses
    if has_started and code.co_cellvars and any(inner.co_name == "<lambda>" for inner in codes(code)):
        raise Unsaveable(stored_reason("unsaved-generator"))  # it shares its variable with a lambda
    if has_started or sys.version_info >= (3, 15):  # which makes the iterator inside the new frame
        iterator = frame_reader.read_iterator(frame, len(slot_names(code)))
    if type(iterator) is Source:
        iterator = iterator.iterator
    if not hasattr(type(iterator), "__next__"):
        raise Unsaveable(stored_reason("unsaved-generator"))  # it has no iterator yet
    cells = {name: variables[name] for name in code.co_freevars}
    function = types.FunctionType(code, frame.f_globals, None, None, tuple(cells.values()))
    return {"function": function, "text": "", "point": START, "cells": cells, "variables": {},
            "stack": [iterator]}


def create(code: types.CodeType, namespace: dict[str, object], text: str, point: Point,
           cells: dict[str, types.CellType]) -> Any:
    frame_reader.require_supported_interpreter()
    if not text:
        return types.FunctionType(code, namespace, None, None, tuple(cells.values()))(Source())
    code, text, point = _translations.get((code, text, point), (code, text, point))
    copy = reentry.copy_of(definitions.from_text(code, text), point, tuple(cells))
    return copy.instantiate(namespace, cells)[0]()


def fill(generator: Any, point: Point, variables: dict[str, object], stack: list[Any]) -> None:
    entry = reentry.entry_of(generator.gi_code)
    if entry is None:
        [frame_reader.read_variables(generator.gi_frame)[".0"].iterator] = stack
        return
    assert entry.copy is not None
    own = {reentry.RECEIVER, *entry.copy.definition.variables}  # translated code may have fewer
    entry.variables = {name: value for name, value in variables.items() if name in own}
    entry.stack = list(stack)
    if point == START:
        return
    next(generator)
    path = entry.copy.definition.body.paths[entry.copy.point[1]]
    if _trial is not None and any(isinstance(node, (ast.Try, ast.With)) for node in path):
        _trial.append(generator)


def reduce_combinator(combinator: Iterator[object]) -> tuple[object, ...]:
    """For enumerate, zip, map and filter. Their constructors call __iter__(), which may reset an iterator."""
    reduced = combinator.__reduce__()
    assert isinstance(reduced, tuple)
    kind, arguments, *state = reduced
    first = int(kind in (map, filter))
    started = tuple(index for index, value in enumerate(arguments) if index >= first and type(value) is not int)
    return restore_combinator, (kind, arguments, started), *state


def restore_combinator(kind: Callable[..., object], arguments: tuple[Any, ...],
                       started: tuple[int, ...]) -> object:
    wrapped = list(arguments)
    for index in started:
        wrapped[index] = reentry.Started(arguments[index])
    return kind(*wrapped)
