"""Explains why a running cell's savepoints are more than five minutes apart, and which variable costs most.

The encoder measures each global variable. The local variables of the running functions are encoded as one, so
they are ranked by an estimate. It reads samples of large containers, and runs none of the user's code.
"""

from __future__ import annotations

import gc
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING

from reitos.autosave.checking.reach.obstacles import name_locals
from reitos.autosave.saving.timing.schedule import RESUMABLE_SHARE, Schedule
from reitos.state.common.reach import CODE
from reitos.state.common.restored import RUNNING_CELL, counted
from reitos.state.common.timers import timers
from reitos.wording.messages import message

if TYPE_CHECKING:
    from reitos.autosave.frames.position import Position

# Rough rates, which only weigh many small objects against few large ones.
OBJECT_S = 1e-6
BYTE_S = 2e-10
BLAMED_SHARE = 0.1  # of the shortest pause that makes the interval long; a busy machine can cause less
SAMPLE_MAX = 200  # parts of one object
VISITS_MAX = 50_000  # objects of one variable


def _buffer_bytes(value: object) -> int:
    kind, torch, numpy = type(value), sys.modules.get("torch"), sys.modules.get("numpy")
    if kind in (bytes, bytearray, str):
        return sys.getsizeof(value)
    if numpy and issubclass(kind, numpy.ndarray):
        return int(numpy.ndarray.nbytes.__get__(value))
    if torch and kind in (torch.Tensor, torch.nn.Parameter):
        return int(torch.Tensor.numel(value) * torch.Tensor.element_size(value))
    return 0


def estimate_seconds(value: object, saved_elsewhere: set[int]) -> float:
    """To save `value`, without the objects that have these IDs. Code is saved by its name.

    It needs a weight for each reference, which reach.Traversal does not keep.
    """
    seen: set[int] = set()
    seconds, pending = 0.0, [(value, 1.0)]  # each object stands for so many
    while pending and len(seen) < VISITS_MAX:
        value, weight = pending.pop()
        if id(value) in seen or id(value) in saved_elsewhere or issubclass(type(value), CODE):
            continue
        seen.add(id(value))
        seconds += weight * (OBJECT_S + BYTE_S * _buffer_bytes(value))
        parts = gc.get_referents(value)
        sample = parts[::1 + len(parts) // SAMPLE_MAX]
        pending += [(part, weight * len(parts) / len(sample)) for part in sample]
    return seconds


def _local_variables(frames: Position, namespace: dict[str, object]) -> Iterator[tuple[str, object]]:
    for call, names in zip(frames["functions"], name_locals(frames, namespace), strict=True):
        for name, value in {**call["variables"], **call["cells"]}.items():
            if name.isidentifier():
                yield names[name], value


def find_costliest(seconds: Mapping[str, float], sizes: Mapping[str, int], frames: Position,
                   namespace: dict[str, object]) -> str | None:
    """Returns the variable that costs most, or None if none stands out.

    `seconds` and `sizes` are what the encoder has measured. An array counts by its size alone, because its
    seconds may be those of a library's first use, or of waiting for the GPU.
    """
    least = BLAMED_SHARE * RESUMABLE_SHARE * timers.long_interval_s
    seconds = {name: each for name, each in seconds.items()
               if each >= least and not _buffer_bytes(namespace.get(name))}
    costs = {name: seconds.get(name, 0) + BYTE_S * sizes.get(name, 0) for name in {*seconds, *sizes}
             if name == RUNNING_CELL or counted(name)}
    name = max(sorted(costs), key=costs.__getitem__, default=None)
    if name != RUNNING_CELL:
        return name
    globals_ids = {id(namespace), *map(id, namespace.values())}
    estimates: dict[str, float] = {}
    for name, value in _local_variables(frames, namespace):  # a helper object shares the name of its owner
        estimates[name] = max(estimates.get(name, 0), estimate_seconds(value, globals_ids))
    # Functions pass large objects on, and the outermost one that has it is the user's.
    most = max(estimates.values(), default=0)
    return next((name for name, estimate in estimates.items() if estimate >= 0.9 * most), None)


class LongInterval:
    """Of one running cell. Other threads may read `text`."""

    def __init__(self, schedule: Schedule, clock: Callable[[], float] = time.monotonic) -> None:
        self._schedule, self._clock = schedule, clock
        self._last: float | None = None  # when the last resumable savepoint was taken
        self._costliest: str | None = None
        self.text: str | None = None  # None while the interval is short, or as the user has set it
        self.minutes = 0

    def on_savepoint(self, was_writing: bool, find_variable: Callable[[], str | None]) -> None:
        """was_writing: an earlier savepoint was not on disk yet when this one was taken."""
        now, schedule = self._clock(), self._schedule
        gap = 0 if self._last is None else now - self._last
        self._last = now
        limit = max(timers.long_interval_s, schedule.interval)
        if schedule.write_interval > max(limit, schedule.expected_interval()):
            seconds = schedule.write_interval
            why = message("write-budget-is-used")
        elif schedule.expected_interval() > limit:
            seconds = schedule.expected_interval()
            why = message("savepoint-is-slow", seconds=schedule.expected_cost)
        elif schedule.planned_wait > limit:  # one slow save has used up the budget
            seconds = schedule.planned_wait
            why = message("savepoint-is-slow", seconds=schedule.last_cost)
        elif was_writing and gap > max(limit, 2 * schedule.interval):
            seconds = gap
            why = message("disk-is-slow")
        else:
            self.text = self._costliest = None
            return
        self._costliest = self._costliest or find_variable()
        self.minutes = round(seconds / 60)
        advice = f" The variable that costs most is {self._costliest}." if self._costliest else ""
        self.text = message("savepoints-rare", minutes=self.minutes, why=why, advice=advice)
