"""Observes what a cell does with the time, so that only durations are reused.

time.time() and time.time_ns() give the user's code marked numbers. The difference of two is an ordinary number;
any other operation makes the cell volatile. Libraries get ordinary numbers, and so does a cell that is already
known to be volatile, because some C code refuses a subclass. When the cell ends, the marks are removed from
variables and their attributes; one that remains anywhere else makes it volatile too.

A date cannot be marked without changing how it prints, so its uses are left to analysis/clock.py. Only a call
of datetime.now() that the code does not show is observed.
"""

from __future__ import annotations

import contextlib
import ctypes
import functools
import gc
import os
import sys
import time
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta, tzinfo
from types import CodeType, FrameType
from typing import Any

from reitos.analysis.clock import DATE, EPOCH, Readings
from reitos.analysis.clock_functions import EPOCH_FUNCTIONS
from reitos.patches.patching import Patch

OPERATORS = "add sub mul truediv floordiv mod divmod pow and or xor lshift rshift".split()
METHODS = (
    "eq ne lt le gt ge hash neg pos abs invert int float index round trunc floor ceil repr str format".split()
)
PLAIN_NOW = vars(datetime)["now"]
Namespaces = dict[str, dict[str, Any]]  # by the prefix of their variables: "" or "module."

_watch: ClockWatch | None = None  # while a cell runs. Not in the clocks, which the state of libraries holds.
_marked: set[int] = set()  # the ids of the marked numbers that exist

CLOCKS = Patch("time's clocks, datetime.now, os.register_at_fork",
               "Under reitos repeat, notes the cells that read a clock.")


class Mark:
    __slots__ = ()
    plain: type

    def __del__(self, forget: Callable[[int], None] = _marked.discard) -> None:
        forget(id(self))

    def __sub__(self, other: object) -> Any:
        if id(self) in _marked and id(other) in _marked and type(other) is type(self):
            return unmark(self) - unmark(other)
        return _use(self) - other

    def __reduce_ex__(self, protocol: object) -> tuple[type, tuple[object]]:
        return self.plain, (_use(self),)


def unmark(number: Any) -> Any:
    return number.plain.conjugate(number)


def _use(number: Mark) -> Any:
    if _watch:
        _watch.shows_time = True
    return unmark(number)


def _define_marked(plain: type) -> type:
    def observe(name: str) -> Callable[..., Any]:
        return lambda self, *args: getattr(_use(self), name)(*args)

    names = [f"__{name}__" for name in (*METHODS, *OPERATORS, *(f"r{name}" for name in OPERATORS))]
    methods = {name: observe(name) for name in names if hasattr(plain, name) and name != "__sub__"}
    return type(plain.__name__, (Mark, plain), {"__slots__": (), "plain": plain, **methods})


MARKED = {plain: _define_marked(plain) for plain in (float, int)}


class Clock:
    """Replaces a function of `time`. Like that, it is pickled by name and does not become a method."""

    __wrapped__: Callable[[], float]
    __name__: str

    def __init__(self, plain: Callable[[], float]) -> None:
        functools.update_wrapper(self, plain)

    def __call__(self) -> float:
        reading, watch = self.__wrapped__(), _watch
        if watch and (caller := sys._getframe().f_back) and watch.note_reading(caller, EPOCH):
            reading = MARKED[type(reading)](reading)
            _marked.add(id(reading))
        return reading

    def __reduce__(self) -> str:
        return self.__name__

    def __repr__(self) -> str:
        return repr(self.__wrapped__)


def now(cls: type[datetime], tz: tzinfo | None = None) -> object:
    """Replaces datetime.now(). Cached values refer to it by this name."""
    if (watch := _watch) and (caller := sys._getframe().f_back):
        watch.note_reading(caller, DATE)
    return PLAIN_NOW(cls, tz)


def _set_watch(watch: ClockWatch | None) -> None:
    global _watch
    _watch = watch


class ClockWatch:
    """One per kernel. Create it before the audit, so that its hooks do not count as the notebook's.

    `analyze` returns what the running cell's code, together with the given code, does with readings.
    """

    def __init__(
        self, is_user_frame: Callable[[FrameType], bool], analyze: Callable[[CodeType], Readings]
    ) -> None:
        self._is_user_frame, self._analyze = is_user_frame, analyze
        self._callers: set[tuple[CodeType, str]] = set()
        self.shows_time = self._has_forked = False
        for name in EPOCH_FUNCTIONS:
            CLOCKS.replace(time, name, Clock(getattr(time, name)))
        members = gc.get_referents(vars(datetime))[0]  # a built-in type refuses setattr()
        CLOCKS.replace(members, "now", classmethod(now))
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(datetime))
        CLOCKS.install(os.register_at_fork, before=self._note_fork, after_in_child=lambda: _set_watch(None))

    def _note_fork(self) -> None:
        self._has_forked = True

    def begin_cell(self) -> None:
        self._callers.clear()
        _marked.clear()
        self.shows_time = self._has_forked = False
        _set_watch(self)

    def stop(self) -> None:
        """Call as soon as the cell has ended."""
        _set_watch(None)

    def note_reading(self, caller: FrameType, kind: str) -> bool:
        """Returns whether it is the user's, in a cell that may still turn out to measure only durations."""
        if self.shows_time or not self._is_user_frame(caller):
            return False
        if (key := (caller.f_code, kind)) not in self._callers:
            self._callers.add(key)
            readings = self._analyze(caller.f_code)
            self.shows_time |= readings.shows_time or kind not in readings.kinds  # such as clocks[0]()
        return not self.shows_time

    def remove_marks(self, find_namespaces: Callable[[], Namespaces]) -> set[str]:
        """Returns the variables that held one. Call before their values are saved."""
        namespaces = find_namespaces() if _marked else {}
        holders = {
            prefix + name
            for prefix, namespace in namespaces.items()
            for name in list(namespace)
            if _unmark_item(namespace, name) or _unmark_attributes(namespace[name], namespaces)
        }
        if _marked:
            gc.collect()
        self.shows_time |= bool(_marked)
        return holders

    def has_used_time(self, readings: Readings, spawned: bool) -> bool:
        processes = sys.modules.get("multiprocessing")
        has_workers = spawned or self._has_forked or bool(processes and processes.active_children())
        return self.shows_time or readings.shows_time or (readings.needs_marks and has_workers)


def _unmark_item(items: dict[str, Any], name: str) -> bool:
    if is_marked := issubclass(type(items[name]), Mark):
        items[name] = unmark(items[name])
    return is_marked


def _unmark_attributes(value: object, namespaces: Namespaces) -> bool:
    """Of an instance of one of the user's classes."""
    kind = type(value)
    is_users = kind.__module__ == "__main__" or f"{kind.__module__}." in namespaces
    if not is_users or not kind.__dictoffset__ or issubclass(kind, type):
        return False
    attributes = object.__getattribute__(value, "__dict__")
    return sum(_unmark_item(attributes, name) for name in list(attributes)) > 0


@contextlib.contextmanager
def unmarked_readings(namespace: dict[str, Any]) -> Iterator[dict[str, float] | None]:
    """Makes the variables that hold a reading plain for a while, so that saving them is no use of the time.

    Yields their ages, each in its clock's unit, or None if another object holds a reading too.
    """
    marked = {name: value for name, value in namespace.items() if issubclass(type(value), Mark)}
    if not _marked <= set(map(id, marked.values())):
        yield None
        return
    namespace.update((name, unmark(value)) for name, value in marked.items())
    try:
        yield {name: _read_clock(value.plain) - unmark(value) for name, value in marked.items()}
    finally:
        namespace.update(marked)


def restore_readings(namespace: dict[str, Any], ages: dict[str, float]) -> None:
    """Gives these variables readings of the same ages, so that durations omit the time between two runs."""
    for name, age in ages.items():
        namespace[name] = MARKED[type(age)](_read_clock(type(age)) - age)
        _marked.add(id(namespace[name]))


def _read_clock(kind: type) -> float:
    return time.time_ns() if kind is int else time.time()


def find_date_holders(readings: Readings, namespaces: Namespaces) -> set[str]:
    return {
        prefix + name
        for prefix, namespace in namespaces.items()
        for name in readings.dates & namespace.keys()
        if not issubclass(type(namespace[name]), timedelta)
    }
