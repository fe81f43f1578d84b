"""The clocks that a savepoint records, and how a reading of one moves to a later moment.

A *reading* is a value that a clock returned, such as that of time.time(). A *base* is the system clock behind
one or more such functions, and a *moment* has the values of all bases at one instant. A reading from 10 s
before the saved moment moves to 10 s before the present one.
"""

from __future__ import annotations

import datetime
import math
import time
import types
from typing import Any, NamedTuple

from reitos.state.common.reflection import class_name, is_a

Moment = dict[str, int]  # nanoseconds, by the base of a clock. Savepoints store it.

WALL = "wall"
LOCAL = "local"  # the wall clock plus the offset of the time zone
MONOTONIC = "monotonic"
PROCESS = "process"
THREAD = "thread"
SECOND = 10 ** 9
WALL_UNITS = SECOND, 10 ** 6, 10 ** 3, 1
NEAR_NS = 366 * 86400 * SECOND  # a value that is further from the savepoint is no reading of the wall clock


class Clock(NamedTuple):
    name: str
    base: str
    unit: int = SECOND  # in nanoseconds

    @property
    def tells_date(self) -> bool:
        return self.base in (WALL, LOCAL)


# On Linux, perf_counter() is the monotonic clock.
_BASES = {"time": WALL, "monotonic": MONOTONIC, "perf_counter": MONOTONIC, "process_time": PROCESS,
          "thread_time": THREAD}
_FUNCTIONS = {name + suffix: Clock(f"time.{name}{suffix}()", base, unit)
              for name, base in _BASES.items() for suffix, unit in (("", SECOND), ("_ns", 1))}
_METHODS = {name: Clock(f"datetime.{name}()", base)
            for name, base in (("now", LOCAL), ("today", LOCAL), ("utcnow", WALL))}
_DATE_PACKAGES = "arrow", "pendulum"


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
    if is_a(owner, type) and issubclass(owner, datetime.datetime):
        return _METHODS.get(attribute)
    if type(owner) is types.ModuleType and vars(owner).get("__name__") in _DATE_PACKAGES:
        return _METHODS.get(attribute)
    return None


def now() -> Moment:
    wall = time.time_ns()
    return {WALL: wall, LOCAL: wall + time.localtime(wall // SECOND).tm_gmtoff * SECOND,
            MONOTONIC: time.monotonic_ns(), PROCESS: time.process_time_ns(), THREAD: time.thread_time_ns()}


def is_date(value: object) -> bool:
    return is_a(value, datetime.datetime) or class_name(type(value)) == ("arrow.arrow", "Arrow")


def may_be_reading(value: Any) -> bool:
    """Returns whether a clock could have given the value.

    Zero and infinity do not count, because they stand for "not started" and "no limit".
    """
    if type(value) is int:
        return 0 < value.bit_length() < 80
    if is_a(value, float):
        return bool(value) and math.isfinite(value)
    return is_date(value)


def as_wall_reading(value: Any, clocks: set[Clock], moment: Moment) -> Clock | None:
    """Returns a clock among `clocks` that tells the date, if `value` is a time near `moment`.

    For a number, the result has the unit that the number's size shows. Returns None if nothing fits.
    """
    dated = sorted(clock for clock in clocks if clock.tells_date)
    if not dated:
        return None
    if is_date(value):
        if not abs(value.year - time.gmtime(moment[WALL] // SECOND).tm_year) <= 1:  # NaT's year is NaN
            return None
        return dated[0] if value.tzinfo is None else dated[0]._replace(base=WALL)
    for unit in WALL_UNITS:
        if abs(value * unit - moment[WALL]) < NEAR_NS:
            return dated[0]._replace(base=WALL, unit=unit)
    return None


def moved(value: Any, clock: Clock, saved: Moment, present: Moment) -> Any:
    """Returns the value that is as far from `present` as `value` was from `saved`."""
    shift = present[clock.base] - saved[clock.base]
    if is_date(value):
        return value + datetime.timedelta(microseconds=shift // 1000)
    if type(value) is int:
        return value + round(shift / clock.unit)
    return value + shift / clock.unit
