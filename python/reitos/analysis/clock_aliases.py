"""Finds the clocks that code reaches under other names, which only their values reveal."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable, Iterator, Mapping
from datetime import date
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType

from reitos.analysis.clock import DATE, EPOCH, ClockUse, Readings
from reitos.analysis.clock_functions import DATE_METHODS

Namespace = Mapping[str, object]


def clock_kind(value: object) -> str | None:
    """EPOCH or DATE if calling `value` returns the time."""
    clocks = time.time, time.time_ns  # repeat/clock_watch.py wraps them
    if any(value is clock or value is getattr(clock, "__wrapped__", clock) for clock in clocks):
        return EPOCH
    if type(value) is BuiltinFunctionType or type(value) is MethodType:
        owner = value.__self__
        if isinstance(owner, type) and issubclass(owner, date) and value.__name__ in DATE_METHODS:
            return DATE
    return None


def _bound_in(function: FunctionType) -> Iterator[tuple[str, object]]:
    """Its defaults and closure. A dataclass keeps each default_factory in the closure of __init__."""
    code = function.__code__
    yield from zip(reversed(code.co_varnames[: code.co_argcount]), reversed(function.__defaults__ or ()))
    yield from (function.__kwdefaults__ or {}).items()
    for name, cell in zip(code.co_freevars, function.__closure__ or ()):
        with contextlib.suppress(ValueError):  # the cell is empty
            yield name, cell.cell_contents


def _find_aliases(bindings: Iterable[tuple[str, object]]) -> dict[str, str]:
    found = list(bindings)
    for _, value in found[:]:
        if issubclass(type(value), type):
            found += vars(value).items()
    for _, value in found[:]:
        if type(value) is FunctionType:
            found += _bound_in(value)
    return {name: kind for name, value in found if (kind := clock_kind(value))}


def _look_up(dotted: str, namespace: Namespace) -> object:
    first, _, attribute = dotted.partition(".")
    value = namespace.get(first)
    if attribute and type(value) is ModuleType:
        return vars(value).get(attribute)
    return value


def find_readings(use: ClockUse, names: set[str], namespaces: list[Namespace]) -> Readings:
    """For code that mentions `names`, knowing their values in its `namespaces`."""
    aliases = _find_aliases((name, space[name]) for space in namespaces for name in names if name in space)
    readings = Readings(use, aliases)
    readings.shows_time |= any(clock_kind(_look_up(name, space)) for space in namespaces for name in use.passed)
    return readings
