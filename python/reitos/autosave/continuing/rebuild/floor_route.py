"""Brings the program's own loops to the savepoint's place, for the floor.

No saved frame is re-entered, and no saved iterator is used. The set-up instead runs down to the savepoint's own
loop, and each outer loop gives it the item that was running. Fresh iterators are advanced by taking their
items, until they have the savepoint's counts (frames/loop_counts.py). So each loop has as many steps left as it
had.

The way to an inner loop may depend on values that are not loaded yet, as in `if step % 100 == 0: validate()`.
If the program misses that loop, the set-up ends with the running iteration of the loop around it.
"""

from __future__ import annotations

import ast
import itertools
import time
import types
from collections.abc import Callable, Iterable
from typing import Any

from reitos import _state
from reitos.autosave.continuing.corrections.running_loops import progress_of
from reitos.autosave.continuing.following.follower import Destination, Follower, Visit
from reitos.autosave.continuing.following.route import RouteStep
from reitos.autosave.frames import loop_counts
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.cell_code import CellCode
from reitos.autosave.walk.graph import Gap, children_of
from reitos.state.common import deviations
from reitos.state.common.reach import Traversal
from reitos.state.common.timers import timers
from reitos.state.frames import frame_reader, reentry
from reitos.state.frames.syntax import NEXT_ITEM
from reitos.wording.messages import message

ITEMS_AT_ONCE = 256  # between two readings of the count and the clock


def advance(iterator: Any, saved: list[int], seconds: float) -> list[Any]:
    """Takes items until the iterator has the saved count, ends, or the time is up. Returns the last, if any."""
    deadline = time.monotonic() + seconds
    last: list[Any] = []
    present, items = loop_counts.count(iterator), 1
    while present < saved and time.monotonic() < deadline:
        taken = list(itertools.islice(reentry.Started(iterator), items - 1, items))
        if not taken:
            break
        last, before, present = taken, present, loop_counts.count(iterator)
        # A count costs more than many an item, so take half of those that seem to be left.
        gain = present[0] - before[0] if before and present else 0
        items = min(ITEMS_AT_ONCE, max(1, (saved[0] - present[0]) * items // gain // 2)) if gain > 0 else 1
    return last


def advance_feeder(level: Level, saved_stack: list[Any], counts: dict[str, list[int]]) -> None:
    """Brings the savepoint's own loop to its place in an ordinary rebuild, if its iterator leads to a gap.

    A fresh feeder would otherwise give a whole pass. The load then replaces whatever else the iterator has.
    """
    if level.point[0] != NEXT_ITEM or Gap not in map(type, Traversal(children_of).visit(saved_stack[-1])):
        return
    iterator, saved = level.stack().values[-1], counts.get(str(len(saved_stack) - 1), [])
    advance(iterator, saved, timers.replay_max_s)
    if not saved or loop_counts.count(iterator) < saved:
        deviations.report(message("pass-starts-again"))


def _set_iterator(frame: types.FrameType, slot: int, iterator: Any) -> None:
    _state.set_frame_slot(frame, slot, iterator)
    if frame_reader.ITERATOR_SLOTS == 2:
        _state.set_frame_slot(frame, slot + 1)


class Loops:
    """The running loops of one attempt. Each iterator may take `seconds` to come to its place.

    find_progress(depth, index) gives the saved progress of an iterator on a stack, if its length may differ.
    """

    def __init__(self, counts: loop_counts.Counts, seconds: float,
                 find_progress: Callable[[int, int], int | None]) -> None:
        self._find_progress = find_progress
        self._counts = counts
        self._seconds = seconds
        self._held: list[tuple[types.FrameType, int, Any]] = []  # outer iterators, out of their slots

    def _find_count(self, depth: int, key: str, iterator: Any) -> list[int]:
        """Returns the count at which the iterator is in its place. A saved count may be of the items left."""
        progress = progress_of(iterator)
        if progress is not None and key.isdecimal() and (saved := self._find_progress(depth, int(key))):
            return [count + saved - progress for count in loop_counts.count(iterator)]
        return self._counts[depth].get(key, [])

    def pass_outer(self, depth: int, level: Level) -> None:
        """Makes the `for` loop that is about to start give the item that was running."""
        stack = level.stack()
        index = len(stack.values) - 1
        saved = self._find_count(depth, str(index), stack.values[index])
        if last := advance(stack.values[index], saved, self._seconds):
            self._held.append((level.frame, stack.slots[index], stack.values[index]))
            _set_iterator(level.frame, stack.slots[index], iter(last))

    def advance_all(self, levels: list[Level], settled: Iterable[object] = ()) -> None:
        """Brings the iterators that are not settled to their place, and reports if a loop repeats steps."""
        while self._held:
            _set_iterator(*self._held.pop())
        for depth, level in enumerate(levels[:len(self._counts)]):
            for key, iterator in loop_counts.list_iterators(level).items():
                if id(iterator) in map(id, settled):
                    continue
                saved = self._find_count(depth, key, iterator)
                advance(iterator, saved, self._seconds)
                if not key.isdecimal():
                    continue
                _set_iterator(level.frame, level.stack().slots[int(key)], iterator)  # it may be a copy
                if not saved or loop_counts.count(iterator) < saved:
                    deviations.report(message("pass-starts-again"))


class FloorFollower(Follower):
    def __init__(self, steps: list[RouteStep], code: CellCode, destination: Destination, loops: Loops) -> None:
        for step in steps:
            step.may_reenter = False
        super().__init__(steps, code, destination)
        self._loops = loops
        self._entered: tuple[Visit, ast.stmt] | None = None  # the innermost loop that the set-up is passing

    def _enter_loop(self, visit: Visit, loop: ast.stmt) -> None:
        super()._enter_loop(visit, loop)
        if loop in visit.passed:
            self._entered = visit, loop
            if isinstance(loop, ast.For):
                self._loops.pass_outer(len(self._visits) - 1, visit.level)

    def _leave_route(self, frame: types.FrameType) -> None:
        if self._entered is None or self._entered[0] not in self._visits:
            super()._leave_route(frame)
            return
        visit, loop = self._entered
        holder = visit.level.frame
        boundary = visit.level.map.boundaries.get(holder.f_lasti)
        if not loop.lineno <= holder.f_lineno <= (loop.end_lineno or 0):
            super()._leave_route(frame)
        elif frame is holder and boundary and visit.step.is_stop(boundary, loop):
            deviations.report(message("iteration-cut-short"))
            del self._visits[self._visits.index(visit) + 1:]
            visit.ahead = [loop]
            self._offer(None)
            visit.ahead = []
