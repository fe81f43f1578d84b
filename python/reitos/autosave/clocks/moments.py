"""The clocks that a savepoint records, and how a reading of one moves to a later moment.

A *reading* is a value that a clock returned, such as that of time.time(). A *base* is the system clock behind
one or more such functions (analysis/clock_functions.py), and a *moment* has the values of all bases at one
instant. A reading from 10 s before the saved moment moves to 10 s before the present one.
"""

from __future__ import annotations

import datetime
import math
import time
from typing import Any

from reitos.analysis.clock_functions import LOCAL, MONOTONIC, PROCESS, SECOND, THREAD, WALL, Clock
from reitos.state.common.reflection import class_name, is_a

Moment = dict[str, int]  # nanoseconds, by the base of a clock. Savepoints store it.

WALL_UNITS = SECOND, 10 ** 6, 10 ** 3, 1
NEAR_NS = 366 * 86400 * SECOND  # a value that is further from the savepoint is no reading of the wall clock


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


def is_scaled_date(value: float, moment: Moment) -> bool:
    """Returns whether a number is a time near `moment` in minutes, hours or days, as `time.time() / 60` is."""
    return any(abs(value * seconds * SECOND - moment[WALL]) < NEAR_NS for seconds in (60, 3600, 86400))


def moved(value: Any, clock: Clock, saved: Moment, present: Moment) -> Any:
    """Returns the value that is as far from `present` as `value` was from `saved`."""
    shift = present[clock.base] - saved[clock.base]
    if is_date(value):
        return value + datetime.timedelta(microseconds=shift // 1000)
    if type(value) is int:
        return value + round(shift / clock.unit)
    return value + shift / clock.unit
