"""Decides which functions read a clock. Every analysis of times starts from this answer.

There are two ways to ask. clock_of() and clock_in() take an object, so they see through any alias and are never
wrong. NAMES is for code that has only source text. It also matches a function that merely shares a name, so
use it only where a value that is wrongly taken for a time does no harm.

The analyses differ in what they do with a reading. `autosave/clocks` moves it past a pause, and must be exact.
`witness/volatile.py` excuses it from a comparison, and may find too many. `clock.py` proves from bytecode that
a cell only measures durations.
"""

from __future__ import annotations

import datetime
import time
import types
from typing import Any, NamedTuple

# A *base* is the system clock behind one or more functions. Savepoints store these names.
WALL = "wall"
LOCAL = "local"  # the wall clock plus the offset of the time zone
MONOTONIC = "monotonic"
PROCESS = "process"
THREAD = "thread"
SECOND = 10 ** 9


class Clock(NamedTuple):
    name: str
    base: str
    unit: int = SECOND  # in nanoseconds

    @property
    def tells_date(self) -> bool:
        return self.base in (WALL, LOCAL)


# The functions of `time`, each of which has a twin that ends in "_ns". On Linux, perf_counter() is monotonic().
BASES = {"time": WALL, "monotonic": MONOTONIC, "perf_counter": MONOTONIC, "process_time": PROCESS,
         "thread_time": THREAD}
_FUNCTIONS = {name + suffix: Clock(f"time.{name}{suffix}()", base, unit)
              for name, base in BASES.items() for suffix, unit in (("", SECOND), ("_ns", 1))}
EPOCH_FUNCTIONS = {"time", "time_ns"}
DATE_METHODS = {name: Clock(f"datetime.{name}()", base)
                for name, base in (("now", LOCAL), ("today", LOCAL), ("utcnow", WALL))}
_DATE_PACKAGES = "arrow", "pendulum"
# default_timer() is timeit's name for perf_counter(). The base of clock_gettime() depends on its argument.
NAMES = {*_FUNCTIONS, *DATE_METHODS, "default_timer", "clock_gettime", "clock_gettime_ns"}


def clock_of(function: object) -> Clock | None:
    """Returns the clock that a function such as time.time reads, or None for any other object."""
    if type(function) is not types.BuiltinFunctionType and type(function) is not types.MethodType:
        return None
    if function.__self__ is time:
        return _FUNCTIONS.get(function.__name__)
    return clock_in(function.__self__, getattr(function, "__name__", ""))


def clock_in(owner: Any, attribute: str) -> Clock | None:
    """Returns the clock that is this attribute of a class or module, or None."""
    if owner is time:
        return _FUNCTIONS.get(attribute)
    if issubclass(type(owner), type) and issubclass(owner, datetime.datetime):
        return DATE_METHODS.get(attribute)
    if type(owner) is types.ModuleType and vars(owner).get("__name__") in _DATE_PACKAGES:
        return DATE_METHODS.get(attribute)
    return None
