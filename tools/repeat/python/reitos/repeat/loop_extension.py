"""Continues a cell's loop from its recorded end, if an edit has only raised the number of iterations.

A cell with a counted loop (counted_loops.py) is rewritten to call save() when that loop has run to its end.
save() stores what the cell has changed so far, and marks the place among the cell's outputs, which only the
runner has. A later execution that differs only in a higher count (loop_ends.py) restores all that, and then
runs the remaining iterations and the statements after the loop.

The result must be that of a clean run. So nothing is saved if called code may have read the count, or if any
part of the state cannot be restored. The cell then runs from its start after an edit, as any other does.
"""

from __future__ import annotations

import ast
import functools
import json
import sys
import time
from collections.abc import Callable
from typing import Any

from reitos.analysis import clock_functions
from reitos.audit import events
from reitos.audit.cache import Json, digest
from reitos.patches.patching import Patch
from reitos.repeat import clock_watch, process_state
from reitos.repeat.counted_loops import CountedLoop, find_counted_loop, rewrite_cell
from reitos.repeat.loop_ends import FirstPart, find_first_part
from reitos.repeat.planner import Planner
from reitos.repeat.variables import Variables

MARK = "application/vnd.reitos.mark"  # RUN_STEPS_MARK in src/cli/runner/run_steps.h
SECONDS_MIN = 1.0  # a quicker loop is not worth saving
# Readings of these clocks are not marked (clock_watch.py), so a duration would include the time between runs.
UNMARKED_CLOCKS = clock_functions.NAMES - clock_functions.EPOCH_FUNCTIONS

TREES = Patch("shell.transform_ast", "Under reitos repeat, saves and continues at the end of a cell's loop.")

running: LoopExtension | None = None  # which the rewritten cell calls


class LoopExtension:
    """One per kernel; main thread only.

    `describe` returns the results of the running cell so far as the fields of a record, or None if they cannot
    be restored.
    """

    def __init__(
        self, shell: Any, planner: Planner, variables: Variables, describe: Callable[[], Json | None]
    ) -> None:
        global running
        running = self
        self.first: FirstPart | None = None  # from which the running cell continues
        self._shell, self._planner, self._variables, self._describe = shell, planner, variables, describe
        self._streams = sys.stdout, sys.stderr
        self._loop: CountedLoop | None = None
        self._key, self._count, self._started = "", 0, 0.0
        self._printed: list[int] = []  # how often each of the loop's `prints` has run
        self._end: Json | None = None
        plain = shell.transform_ast
        TREES.replace(shell, "transform_ast", lambda tree: plain(self._rewrite(tree)))

    def begin(self) -> None:
        """Chooses where the next cell starts, and restores the files. Call once its variables are loaded."""
        planner, cell = self._planner, self._planner.cells[len(self._planner.done)]
        self.first = self._end = self._loop = None
        loop = find_counted_loop(cell["source"])
        if loop is None:
            return
        count = loop.literal.value if loop.literal else self._shell.user_ns.get(loop.variable)
        if type(count) is not int or loop.header.count_iterations(count) <= 0:
            return
        self._loop, self._count, self._printed = loop, count, [0] * len(loop.prints)
        self._key = digest(sys.implementation.cache_tag, loop.describe_without_count(), planner.seeding,
                           cell["need"], cell["not_volatile"])
        if self._is_count_private(loop):
            self.first = find_first_part(planner, loop, self._key, count)
        if self.first:
            planner.restore_files(self.first.reuse)
            done, total = map(loop.header.count_iterations, (self.first.record["count"], count))
            planner.notes.append(f"Cell {len(planner.done) + 1} continues after {done} of {total} iterations.")

    def start(self) -> None:
        """Restores the rest. Call just before the cell runs. Raises RestoreError or DamagedObject."""
        self._started = time.monotonic()
        if not self.first:
            return
        record = self.first.record
        process_state.restore(record, self._planner.cache)
        self._variables.restore_changes(record["variables"], record["groups"])
        clock_watch.restore_readings(self._shell.user_ns, record["reading_ages"])
        self._printed = list(record["printed"])
        self._started -= record["seconds"]

    def finish(self, marked_outputs: list[Json] | None) -> Json | None:
        """Returns the `loop_end` of the cell that has ended, given the outputs that it had at its mark."""
        end, self._end, self._loop = self._end, None, None
        if end is None or marked_outputs is None:
            return None
        return {**end, "outputs": self._planner.cache.put(json.dumps(marked_outputs).encode())}

    def _rewrite(self, tree: ast.Module) -> ast.Module:
        loop = self._loop
        if loop is None or ast.dump(tree) != ast.dump(loop.tree):
            return tree
        return rewrite_cell(loop, self._count, self.first.record["count"] if self.first else None)

    def _is_count_private(self, loop: CountedLoop) -> bool:
        """Returns whether only the cell's own text has had access to the count so far."""
        reach = self._variables.reach
        return not reach.everything and loop.variable not in reach.indirect

    def _has_usual_callees(self, loop: CountedLoop) -> bool:
        namespace = self._shell.user_ns
        if namespace.keys() & {"range", "print"} or self._streams != (sys.stdout, sys.stderr):
            return False
        if loop.header.bar is None:
            return True
        name, *attributes = ast.unparse(loop.header.bar.func).split(".")
        bar = functools.reduce(lambda owner, key: getattr(owner, key, None), attributes, namespace.get(name))
        return str(getattr(bar, "__module__", "")).partition(".")[0] == "tqdm"

    def _try_describe(self) -> Json | None:
        try:
            return self._describe()
        except Exception as error:  # it must not fail the user's cell
            number = len(self._planner.done) + 1
            self._planner.notes.append(f"Warning: the end of cell {number}'s loop was not saved: {error!r}")
            return None

    # ---- for the rewritten cell ----

    def note_print(self, number: int) -> None:
        self._printed[number] += 1

    def show_outputs(self) -> None:
        """Sends the outputs of the first part again."""
        assert self.first is not None
        with events.paused():
            for output in self.first.outputs:
                if output["output_type"] == "stream":
                    stream = sys.stderr if output["name"] == "stderr" else sys.stdout
                    stream.write(output["text"])
                    stream.flush()
                else:
                    self._shell.display_pub.publish(output["data"], output["metadata"])

    def save(self) -> None:
        """Stores the state at the end of the loop, if a longer loop would pass through the same state."""
        loop, seconds = self._loop, time.monotonic() - self._started
        assert loop is not None
        if seconds < SECONDS_MIN or self._variables.reach.facts.words & UNMARKED_CLOCKS:
            return
        if not self._is_count_private(loop) or not self._has_usual_callees(loop):
            return
        with events.paused(), clock_watch.unmarked_readings(self._shell.user_ns) as ages:
            if ages is not None and (results := self._try_describe()):
                self._end = {**results, "key": self._key, "count": self._count, "seconds": seconds,
                             "printed": list(self._printed), "reading_ages": ages}
                self._shell.display_pub.publish({MARK: ""})
