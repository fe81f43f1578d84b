"""Records the witness of a savepoint while the run goes on.

The normal path:

1. start() takes the baseline at the savepoint, and follows the savepoint's loop.
2. The first NEAR_STEPS passes are recorded, and known by their count. Tracing then stops, because it slows
   Python code down. Only a loop without a position (places.py) stays traced, for steps at growing distances.
3. At growing distances in time, the timer asks the main thread to follow the running loops again. The first of
   them to pass twice has its second pass recorded, which is known by its position.
4. Each step is appended to a file beside the savepoint's undo log, and some are sent to a mirrored store.

A process that is about to end records only step 2; see end_with().

The search for the next savepoint calls suspend(), which ends step 2. Recording is put off while its processor
time exceeds a share of the run's. An error ends the witness and is logged; it never reaches the program.
"""

from __future__ import annotations

import contextlib
import math
import os
import sys
import time
from collections.abc import Callable

from reitos import _state
from reitos.analysis import parsing
from reitos.autosave import NotResumable
from reitos.autosave.checking.witness import observation, places, probes, steps
from reitos.autosave.checking.witness.follower import Follower
from reitos.autosave.checking.witness.places import Hop, Position, Route
from reitos.autosave.checking.witness.steps import Series, StepRecord
from reitos.autosave.checking.witness.training import Training
from reitos.autosave.frames import call_stack, watcher
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.context import CellContext
from reitos.patches.patching import is_from_signal_handler
from reitos.state.common.quiet_warnings import saving_quietly
from reitos.state.daemon.witness_store import TEXT_MAX, WitnessStore
from reitos.state.frames.code_map import loop_spans

NEAR_STEPS = 8
GROWTH = 0.25  # of the time or the passes so far: the distance to the next step
LATE_GROWTH = 0.05  # the same, of the interval or of a longer time
DISTANCE_MIN_S = 0.02
TICK_MAX_S = 0.25  # between two checks of what the tracing has cost
STEPS_MAX = 128
SERIES_MAX = 6
SURVEYED_STEPS = 2  # these read all probes, and show which arrays the loop changes
STATE_ARRAYS = 16  # that later steps read
TIME_SHARE = 0.004  # of the time since the savepoint, in addition to the next three
FIRST_SHARE = 0.002  # of the interval
FIRST_MIN_S = 0.05
FIRST_STEPS_S = 0.5  # until SURVEYED_STEPS are recorded
OVERHEAD_MAX = 0.02  # of the run's time, for all of our work in its thread; savepoints come first
SEND_GROWTH = 4  # the mirror gets the witness whenever the time since the savepoint has grown by this factor
SEND_FIRST_S = 1


class Recorder:
    """Of one savepoint. For the main thread, except _on_timer(). `folder` is that of its undo log."""

    def __init__(self, context: CellContext, folder: str, store: WitnessStore | None, training: Training,
                 is_thorough: Callable[[], bool]) -> None:
        """While is_thorough() is true, the first NEAR_STEPS are recorded whatever they cost."""
        self._context = context
        self._is_thorough = is_thorough
        self._folder = folder
        self._store = store
        self._training = training
        self._pid = os.getpid()
        self._follower = Follower(context.code, context.host, self._on_pass, self._guarded)
        self._started_at = time.time()  # to compare with the times of files
        self._started = time.monotonic()
        self._lines: list[str] = []
        self._series: list[Series] = []
        self._read: list[list[int]] = []  # by series: the indices of the probes that its steps read
        self._loss_name = ""
        self._count = 0  # of the recorded steps
        self._optimizer_steps = 0

        self._passes: int | None = None  # of the savepoint's loop, while each of them is seen
        self._next_pass = 1
        self._has_position = False  # at the last of those passes
        self._candidates: dict[Route, Position | None] = {}  # the followed loops that have passed once
        self._cost = 0.0  # in seconds of processor time
        self._traced: float | None = None  # watcher.estimate_cost() when it was last added to that
        self._without_position: set[Route] = set()
        self._due_at = 0.0  # in seconds since the savepoint, like the next
        self._send_at: float = SEND_FIRST_S

        self._until = math.inf  # likewise; no step should end later
        self._exit: Callable[[], None] | None = None  # see end_with()

        self._is_busy = False
        self._is_polled = False
        self._is_closed = False

    # ---- cost ----

    def _guarded(self, action: Callable[[], None]) -> None:
        """Runs action(), and counts its time. Does nothing if nested, or after close()."""
        if self._is_busy or self._is_closed:
            return
        self._is_busy = True
        began = time.thread_time()
        try:
            action()
        except Exception as error:
            self.close()
            if is_from_signal_handler(error.__traceback__):
                raise
            self._context.notices.log_error("cannot record a witness")
        finally:
            cost = time.thread_time() - began
            self._cost += cost
            self._context.schedule.total_cost += cost
            self._is_busy = False

    def _is_affordable(self) -> bool:
        if self._traced is not None:
            before, self._traced = self._traced, watcher.estimate_cost()
            self._cost += self._traced - before
        if self._is_thorough() and self._count < NEAR_STEPS:
            return True
        first = max(FIRST_SHARE * self._context.schedule.expected_interval(), FIRST_MIN_S)
        if self._count < SURVEYED_STEPS:
            first = max(first, FIRST_STEPS_S)
        if self._count >= NEAR_STEPS and self._context.activity.measure_overhead() >= OVERHEAD_MAX:
            return self._cost <= first
        return self._cost <= first + TIME_SHARE * (time.monotonic() - self._started)

    # ---- following loops ----

    def start(self, levels: list[Level]) -> None:
        """Begins at the savepoint's boundary."""
        self._guarded(lambda: self._begin(levels))
        timer = self._context.host.timer
        timer.call_soon(timer.call_later, DISTANCE_MIN_S, self._on_timer)

    def _begin(self, levels: list[Level]) -> None:
        self._append(steps.header_line())
        route = places.route_of(levels)
        self._add_series(route, levels)
        if self._series and places.has_countable_passes(levels) and self._follow([route], levels):
            self._passes = 0

    def _follow(self, routes: list[Route], levels: list[Level]) -> bool:
        self._candidates.clear()
        if not self._follower.start(routes, levels):
            return False
        self._traced = watcher.estimate_cost()
        return True

    def end_with(self, exits: watcher.Exits, seconds: float, exit_process: Callable[[], None]) -> bool:
        """Has the process end after the steps that fit into `seconds`, at an exit, or if the recording fails.

        Call it after start(). Returns False, and does nothing, without exits or if the loop is not followed.
        """
        if self._passes is None or not exits:
            return False
        self._until, self._exit = seconds, exit_process
        self._follower.watch_exits(exits, exit_process)
        return True

    def suspend(self) -> None:
        """Stops tracing until the next step is due. Passes cannot be counted from here on."""
        if self._exit:
            self._exit()
        self._is_affordable()
        self._traced = self._passes = None
        self._candidates.clear()
        self._follower.stop()

    def close(self) -> None:
        self.suspend()
        self._is_closed = True

    def on_optimizer_step(self) -> None:
        self._optimizer_steps += 1

    def _on_timer(self) -> None:
        """Asks the main thread for the next step, and sends the witness to the mirror."""
        if self._is_closed:
            return
        elapsed = time.monotonic() - self._started
        interval = self._context.schedule.expected_interval()
        is_due = elapsed >= self._due_at
        if is_due:
            distance = min(GROWTH * elapsed, LATE_GROWTH * max(elapsed, interval))
            self._due_at = elapsed + max(distance, DISTANCE_MIN_S)
        self._context.host.timer.call_later(min(self._due_at - elapsed, TICK_MAX_S), self._on_timer)
        if self._count and elapsed >= self._send_at:
            self._send_at = SEND_GROWTH * elapsed
            self._send()
        is_tracing = self._traced is not None
        if is_tracing:
            watcher.prevent_spinning()
        if (is_due or is_tracing) and not self._is_polled:
            self._is_polled = True
            if not _state.call_in_main_thread(self._on_poll):
                self._is_polled = False

    def _send(self) -> None:
        if self._store and (text := steps.thin(self._lines, TEXT_MAX - len(steps.mark_line(steps.STOPPED)))):
            self._store.send(os.path.basename(self._folder), text)

    def _on_poll(self) -> None:
        self._is_polled = False
        if os.getpid() == self._pid and not self._context.activity.is_engaged and not parsing.may_be_parsing():
            self._guarded(self._review)

    def _review(self) -> None:
        """Chooses the loops for the next step, unless the passes of the savepoint's loop are being counted."""
        if self._context.activity.has_stopped:
            self.close()
            return
        if not self._is_affordable() or not self._follower.is_tracing:
            self._end_counting()
        if not self._is_affordable() or (sys.gettrace() is not None and not self._follower.is_tracing):
            return
        levels = self._find_running_levels()
        running = self._find_running_loops(levels)
        routes = [route for route in running if route not in self._without_position]
        if self._passes is None and not routes:
            self._end_counting()
        elif self._passes is None and self._candidates.keys().isdisjoint(routes):
            self._follow(routes, levels)
        elif self._passes is not None and routes and self._series[0].route not in running:
            self._follower.start([self._series[0].route, *routes], levels)  # its loop may start again

    def _end_counting(self) -> None:
        """Stops tracing. Later steps of a loop without a position cannot be recorded, which is noted."""
        if self._passes and not self._has_position:
            self._append(steps.mark_line(steps.INCOMPLETE))
        self.suspend()

    def _find_running_levels(self) -> list[Level]:
        """Returns the levels of the user's code, and those of a library that lead to the savepoint."""
        own_functions = [hop.function for hop in self._series[0].route] if self._series else []
        levels: list[Level] = []
        with contextlib.suppress(NotResumable):  # the levels further out remain
            for level in call_stack.descend(sys._getframe(), self._context.code, self._context.host):
                is_on_route = own_functions[len(levels):len(levels) + 1] == [places.function_of(level)]
                if places.is_adapted(level) or (call_stack.is_toolkit(level.frame) and not is_on_route):
                    break
                levels.append(level)
        return levels

    def _find_running_loops(self, levels: list[Level]) -> list[Route]:
        """Returns the routes of the loops that the levels are in. If the savepoint's is one, it is the only."""
        routes: list[Route] = []
        for depth, level in enumerate(levels):
            spans = [span for span in loop_spans(level.frame.f_code) if level.frame.f_lasti in span]
            body = level.map.body
            for offset, point in level.map.boundaries.items():
                if any(offset in span for span in spans):
                    hop = Hop(places.function_of(level), places.label_of(body, body.loop_at(point)))
                    routes.append((*places.calls_to(levels[:depth]), hop))
        own = [series.route for series in self._series[:1] if series.route in routes]
        return own or routes

    # ---- at a boundary ----

    def _on_pass(self, route: Route, levels: list[Level]) -> None:
        if self._passes is not None and route == self._series[0].route:
            self._on_counted_pass(levels)
            return
        position = places.position_of(levels)
        if position is None:
            self._without_position.add(route)
            self._follower.drop(route)
            return
        if route not in self._candidates or self._candidates[route] == position:
            self._candidates[route] = position
            self._add_series(route, levels)
            return
        # The position has just changed, so no earlier pass has had it.
        index = self._find_series(route)
        if index is not None:
            self._record(index, levels, None, position)
        if self._passes is None:
            self._end_counting()
        else:
            self._candidates.clear()
            self._follower.start([self._series[0].route], levels)

    def _on_counted_pass(self, levels: list[Level]) -> None:
        assert self._passes is not None
        self._passes += 1
        if self._passes < self._next_pass:
            return
        passes = self._passes
        self._next_pass = passes + 1 if passes < NEAR_STEPS else math.ceil(passes * (1 + GROWTH))
        position = places.position_of(levels)
        self._has_position = position is not None
        self._record(0, levels, passes, position)
        if self._exit:  # the process may end in any step
            self._send()
        next_end = (time.monotonic() - self._started) * (passes + 1) / passes
        if self._exit and (passes >= NEAR_STEPS or next_end > self._until):
            self._exit()
        if not self._is_affordable() or (passes >= NEAR_STEPS and self._has_position):
            self._end_counting()

    def _find_series(self, route: Route) -> int | None:
        return next((index for index, series in enumerate(self._series) if series.route == route), None)

    def _await_devices(self) -> bool:
        """Waits for the GPUs, which is the program's time and not ours. Returns whether they can be read."""
        began = time.thread_time()
        is_readable = observation.await_devices()
        self._cost -= time.thread_time() - began
        return is_readable

    def _read_loss(self, levels: list[Level]) -> float | None:
        name, value = observation.read_loss(levels, self._loss_name)
        if name != self._loss_name:
            self._loss_name = name
            self._append(steps.loss_name_line(name))
        return value

    def _add_series(self, route: Route, levels: list[Level]) -> None:
        """Chooses the probes of a loop that has none yet, and takes their baseline."""
        if self._find_series(route) is not None or len(self._series) >= SERIES_MAX or not self._await_devices():
            return
        with saving_quietly():
            chosen = probes.choose(levels, self._context.namespace)
            values = observation.read_values(levels, chosen, range(len(chosen)))
            series = Series(route, chosen, list(map(values.get, range(len(chosen)))), self._read_loss(levels),
                            self._started_at)
        self._series.append(series)
        self._read.append(list(range(len(chosen))))
        self._append(steps.series_line(series))
        self._training.observe(chosen, values, series.loss)

    def _record(self, index: int, levels: list[Level], passes: int | None, position: Position | None) -> None:
        if not self._await_devices():
            return
        series = self._series[index]
        with saving_quietly():
            step = StepRecord(index, passes, position, time.monotonic() - self._started,
                              observation.read_values(levels, series.probes, self._read[index]),
                              self._read_loss(levels), observation.has_own_threads(), self._optimizer_steps)
        self._append(steps.step_line(step, series))
        self._training.observe(series.probes, step.values, step.loss)
        self._count += 1
        execution = self._context.execution
        execution.witnessed_steps = max(execution.witnessed_steps + 1, passes or 0)
        if passes is None or passes >= SURVEYED_STEPS:
            self._narrow(step)
        if self._count >= STEPS_MAX:
            self._append(steps.mark_line(steps.INCOMPLETE))
            self.close()

    def _narrow(self, step: StepRecord) -> None:
        """Reads only some of the arrays from now on, and prefers those that have changed."""
        series = self._series[step.series]
        read = self._read[step.series]
        arrays = [index for index in read if series.probes[index].role == probes.STATE]
        arrays.sort(key=lambda index: step.values.get(index) == series.baseline[index])
        self._read[step.series] = [index for index in read if index not in arrays[STATE_ARRAYS:]]

    def _append(self, line: str) -> None:
        self._lines.append(line)
        try:
            steps.append(self._context.execution.files, self._folder, line)
        except FileNotFoundError:  # the undo log has given way, or its savepoint was withdrawn
            self.close()
