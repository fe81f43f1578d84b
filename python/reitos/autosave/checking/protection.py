"""Decides whether a running cell, script or rank is protected, and warns if it is not.

The host's timer calls poll(), so this works while the main thread waits in native code or for a program. The
verdict combines three things, of which the worst counts:

- whether the run takes savepoints. After two intervals without one, each distinct cause gets one notice;
- whether one of them has been loaded, by a rehearsal or by continuing from it;
- the verdicts of the programs that the cell waits for. These give their own notices.

A verdict changes what is said and offered. It never removes a savepoint or forbids an attempt to continue.
"""

from __future__ import annotations

import math
import os
import re
import threading
import time
import traceback
import types
from collections.abc import Callable
from typing import TYPE_CHECKING

from reitos import _state
from reitos.autosave.checking.reach.obstacle_log import ObstacleLog
from reitos.autosave.checking.reach.obstacles import Inexact
from reitos.autosave.checking.rehearsal.rehearsals import Rehearsals
from reitos.autosave.checking.run_warnings import RunWarnings
from reitos.autosave.frames import call_stack
from reitos.autosave.frames.context import CellContext
from reitos.autosave.records import verdict, ways
from reitos.autosave.records.verdict import CHECKED, FAILED, UNCHECKED, UNPROTECTED, Verdict
from reitos.resources import gate
from reitos.state.common import continue_options
from reitos.state.common.restored import abridged
from reitos.state.common.timers import timers
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.saving.saver import Saver
from reitos.wording import losses, messages
from reitos.wording.losses import code_of
from reitos.wording.messages import has_code, message

if TYPE_CHECKING:
    from reitos.autosave.saving.gaps.service import Rebuilding

SWITCH = "REITOS_PROTECTION_CHECKS"
OVERDUE_INTERVALS = 2
SET_UP_MAX_S = 600  # from the run's start; after that, an import or a long call may be the program itself
# A run with these causes keeps its verdict, because its next savepoint follows the running iteration.
LONG_ITERATION_CODES = {"iteration-not-ended", "ranks-not-aligned"}
# The run is in one long step. Which of these describes it changes from moment to moment.
LONG_STEP_CODES = {"not-in-loop", "inside-package", "waiting-for-thread", "ranks-late", *LONG_ITERATION_CODES}
BUSY_CODES = LONG_STEP_CODES | call_stack.NOT_AT_BOUNDARY_CODES
WAIT_CODES = BUSY_CODES - LONG_STEP_CODES | {"waiting-for-ranks", "waiting-for-saving-ranks"}
# These obstacles do not pass. A script has no status bar, so it reports them at once.
LASTING_CODES = {"value-unsaved", "state-unsaved", "reading-standard-input", "distributed-without-launcher",
                 "distributed-not-recorded"}
# After these reasons for rebuilding, later attempts are rebuilt too.
DISTRUST_CODES = {"restoring-fails", "restoring-differs", "restoring-raised", *ways.FLOOR_CODES}
LOAD_FAILURE_CODES = {"needed-variable-not-restored", "loops-not-restored"}


def is_enabled() -> bool:
    """Returns whether runs are rehearsed, and get notices when they are merely busy."""
    return os.environ.get(SWITCH) != "off"


def topic_of(why: str) -> str:
    """Returns a text that is equal for two obstacles with the same cause."""
    note = messages.render(why, messages.CELL)
    if note.code == "ranks-absent-because":
        return topic_of(str(note.fields["why"]))
    if note.code in LONG_STEP_CODES:
        return str(call_stack.NO_LOOP)
    return re.sub(r"\b\d+", "", note)


def _waits_for_user(innermost: types.FrameType) -> bool:
    """Returns whether a kernel is in input(), or at a debugger's prompt."""
    return any(frame.f_code.co_name == "_input_request" for frame, _ in traceback.walk_stack(innermost))


def _is_library_import(frame: types.FrameType) -> bool:
    """Returns whether the frame runs the top level of a library's module that is being imported."""
    if frame.f_code.co_name != "<module>" or frame.f_back is None:
        return False
    is_imported = frame.f_back.f_code.co_filename.startswith("<frozen importlib")
    return is_imported and call_stack.is_library(frame.f_code)


def _is_long_ago(moment: float, interval: float) -> bool:
    """Returns whether a savepoint should have followed since that reading of time.monotonic()."""
    return time.monotonic() - moment >= max(OVERDUE_INTERVALS * interval, timers.overdue_min_s)


class Protection:
    """Methods are for any thread, except where noted."""

    def __init__(self, context: CellContext, queue: SaveQueue, saver: Saver, obstacles: ObstacleLog,
                 rebuilding: Rebuilding, rehearsals: Rehearsals) -> None:
        self._is_script = context.host.is_script
        self._notices = context.notices
        self._code = context.code
        self._execution = context.execution
        self._schedule = context.schedule
        self._activity = context.activity
        self._queue = queue
        self._saver = saver
        self._obstacles = obstacles
        self._rebuilding = rebuilding
        self._rehearsals = rehearsals
        self.warnings = RunWarnings(context.host)
        self.list_programs: Callable[[], list[str]] = list  # the keys of the runs in the cell's `!command`
        self._started = time.monotonic()
        self._saved_at = self._started  # of the last savepoint, or of the last poll that excused its absence
        self._outside_loops_at = -math.inf  # when a poll last found the run there, while a savepoint was due
        self._cause: str | None = None  # why a savepoint is overdue or inexact
        self._has_stopped_saving = False
        self._of_children: list[Verdict] = []  # of the programs that the cell waits for
        self._stored: Verdict | None = None  # the last one that was written to the data folder
        self._gap_topics: set[str] = set()  # of the warnings that a savepoint is missing
        self._had_gaps = False  # at the last savepoint
        self._is_closed = False

    # ---- events of the main thread ----

    def on_savepoint(self) -> None:
        self._saved_at = time.monotonic()
        caveat = self._execution.caveat
        self._cause = caveat
        self._review_way()
        self._update()
        self.warnings.withdraw(list(self._gap_topics))
        if caveat and continue_options.INEXACT not in continue_options.chosen():
            self.warnings.show("caveat", message("savepoints-need-consent", why=caveat), caveat)
        elif self._gap_topics and self._is_script and is_enabled():
            self.warnings.show("savepoint-after-all", message("savepoint-after-all"))  # it has no status bar

    def _find_lasting_reason(self) -> str:
        """Returns why this attempt was rebuilt, unless that was for the feeders of its savepoint alone."""
        why = self._rebuilding.reason
        return "" if has_code(why, {"feeders-unsaved"}) else why

    def _review_way(self) -> None:
        """Makes the verdict say that the run would be rebuilt, for as long as its savepoints have gaps."""
        execution = self._execution
        gaps, why = execution.gaps, self._find_lasting_reason()
        if gaps:
            why = why if ways.is_floor(why) else ways.describe_need(gaps)
            if len(gaps.names) > 1 and not ways.is_floor(why):
                why = message("gaps-named", why=why, names=abridged(list(gaps.names)))
            execution.loaded = Verdict(UNCHECKED, ways.name_cells(why, gaps.cells), rebuilds=True)
            if not self._rebuilding.reason:
                self.warnings.show("gaps", execution.loaded.describe())
            if gaps.losses:
                self.warnings.show("losses", message("crash-loses-results", names=abridged(list(gaps.losses))))
        elif why and code_of(why) in DISTRUST_CODES:
            why = ways.name_cells(why, self._rebuilding.cells)
            execution.loaded = Verdict(UNCHECKED, why, rebuilds=True)
        elif self._had_gaps:
            execution.loaded = None
        self._had_gaps = gaps is not None

    def _is_rehearsed(self) -> bool:
        """Returns False if a rehearsal, which restores, could not change the way that the run would take."""
        return not self._had_gaps and code_of(self._find_lasting_reason()) not in DISTRUST_CODES

    def on_attempt(self) -> None:
        """Call it after anything that may have found an obstacle."""
        obstacle = self._execution.obstacle
        if not self._is_script or not obstacle or not has_code(obstacle, LASTING_CODES):
            return
        # A parent requests a savepoint before it starts its children, and reports a failure of that itself
        # (script/children/parent.py).
        if self._execution.ranks or not self._schedule.requested:
            self.report(obstacle)

    def on_continued(self) -> None:
        """Records that this process has loaded the savepoint, which overrules an earlier failure."""
        execution = self._execution
        self._started = self._saved_at = time.monotonic()
        if self._rebuilding.reason:
            self._review_way()
        elif execution.where is not None:
            execution.loaded = Verdict(CHECKED, "", execution.where, execution.continued_from)
        self._cause = execution.inexact or execution.caveat
        self._update()

    def on_rebuildable(self, why: str) -> None:
        """Records that a notebook's cell, whose savepoint does not load, can be rebuilt instead."""
        self._execution.loaded = Verdict(UNCHECKED, why, rebuilds=True)
        self._update()
        self.warnings.show("rebuildable", self._execution.loaded.describe())

    def on_failed_continuation(self, why: str) -> None:
        """Withdraws the offer of the savepoint from which the run was to continue."""
        execution = self._execution
        if execution.going_back and not execution.going_back.is_done:
            return  # the offer is of a later one
        execution.loaded = Verdict(FAILED, why, execution.where or "", execution.continued_from)
        self._update()

    def close(self) -> None:
        self._is_closed = True
        self._rehearsals.close()

    # ---- missing savepoints ----

    @property
    def obstacle(self) -> str:
        """Why the work since the last savepoint is unsaved. A process that it waits for may save itself."""
        why = self._execution.obstacle
        return why if why and code_of(why) not in WAIT_CODES else ""

    def _is_before_training(self) -> bool:
        """Returns whether a script seems to be in its set-up. Unlike a cell, it cannot withdraw a warning."""
        if not self._is_script or self._rebuilding.has_saved_training or self._activity.is_in_loop():
            return False
        return time.monotonic() - self._started < SET_UP_MAX_S

    def report(self, why: str) -> None:
        """Records why the run lacks a savepoint that it should have, and says so once for each cause."""
        if self._has_stopped_saving:
            return
        self._cause = why
        self._update()
        # A program that the script waits for may be the training itself, so that is reported.
        if code_of(why) in LONG_STEP_CODES and self._is_before_training():
            return
        execution = self._execution
        if execution.where:
            notice = message("savepoint-overdue", time=execution.time, why=why)
        elif self._is_script:
            notice = message("no-savepoint", why=why)
        elif isinstance(why, Inexact):
            notice = message("savepoints-inexact", why=why)
        else:
            notice = message("savepoints-lacking", why=why)
        self._gap_topics.add(topic_of(why))
        self.warnings.show(topic_of(why), losses.join([notice, verdict.advise(why)], " "), why)

    def stop_saving(self, why: str) -> None:
        """Records that the run takes no more savepoints. The caller tells the user."""
        self._has_stopped_saving = True
        self._cause = why
        self._update()

    def note_reported(self, why: str) -> None:
        """Records that the caller tells the user of this obstacle, so that it gets no second notice."""
        self.warnings.mute(topic_of(why))

    def _is_overdue(self) -> bool:
        interval = self._schedule.interval
        if self._execution.where and not self._execution.obstacle:
            if self._queue.waiting and self._activity.is_held_up_by_store:
                return False  # long_interval.py reports a slow disk
            interval = max(self._schedule.expected_interval(), self._schedule.planned_wait)
        return _is_long_ago(self._saved_at, interval)

    def _is_importing(self, frame: types.FrameType) -> bool:
        """Returns whether the run is still importing libraries, for which no savepoint is expected."""
        if self._execution.where or time.monotonic() - self._started > SET_UP_MAX_S:
            return False
        return any(_is_library_import(each) for each, _ in traceback.walk_stack(frame))

    def _note_place(self) -> None:
        """Records whether the run has yet to enter a loop, once a savepoint is due."""
        if time.monotonic() - self._saved_at >= self._schedule.interval and not self._activity.is_in_loop():
            self._outside_loops_at = time.monotonic()

    def _find_cause(self, wait: str) -> str:
        """Returns why there is no savepoint. `wait` is the obstacle if the main thread waits for a process."""
        last = self._execution.obstacle
        if last and code_of(last) in WAIT_CODES:
            last = None  # that wait may have ended
        if not self._activity.is_in_loop():
            return self._activity.command_obstacle or wait or last or call_stack.NO_LOOP
        obstacle = self._activity.command_obstacle or self._obstacles.of_loop or wait or last
        if not obstacle or code_of(obstacle) in LONG_STEP_CODES:
            return message("iteration-not-ended")
        return obstacle

    def _report_overdue(self, wait: str, waits_for_thread: bool) -> None:
        why = self._find_cause(wait)
        is_loop_new = not _is_long_ago(self._outside_loops_at, self._schedule.interval)
        if is_loop_new and code_of(why) == "iteration-not-ended":
            return  # the time went into what came before the loop
        # A loop that has taken a savepoint may only be waiting for one long task.
        code = code_of(why)
        is_long_iteration = self._execution.where and code in LONG_ITERATION_CODES
        if waits_for_thread and code in LONG_STEP_CODES and not is_long_iteration:
            why = message("waiting-for-thread")
        if not is_enabled():
            if code_of(why) in BUSY_CODES:
                return
            if self._execution.where and not self._is_script:
                return
        self.report(why)

    # ---- the timer ----

    def poll(self) -> None:
        """Reports an overdue savepoint, advances the rehearsal, and updates the verdict."""
        if gate.is_waiting():  # first, because a loop that is offloaded at a boundary counts as engaged
            self._saved_at = time.monotonic()
        frame = _state.current_frames().get(threading.main_thread().ident or 0)
        if self._is_closed or self._activity.is_engaged or self._code.root is None or frame is None:
            return
        wait = call_stack.find_wait_for_children(frame)
        is_excused = self._is_importing(frame) or _waits_for_user(frame)
        waits_for_thread = frame.f_globals.get("__name__") == "threading"
        del frame  # its function may return while this thread reads files, and its variables must die then
        self._of_children = self._read_children(wait)
        self._note_place()
        # No savepoint is expected in these states, so their time does not count towards an overdue one.
        if is_excused or self._children_save(wait) or self._schedule.is_held:
            self._saved_at = time.monotonic()
        elif self._is_overdue() and not self._saver.off and not self._queue.complaint:
            self._report_overdue(wait, waits_for_thread)
        if self._has_lasted() and is_enabled() and self._is_rehearsed():
            if outcome := self._rehearsals.poll():
                self._on_rehearsed(outcome)
        self._update()

    def review_saves(self) -> None:
        """Updates the verdict if a save has failed since the last poll."""
        self._saver.health.review_saves()
        if self._queue.unread_failure and not self._is_closed:
            self._update()

    def _has_lasted(self) -> bool:
        return time.monotonic() - self._started >= timers.rehearsal_after_s

    def _read_children(self, wait: str) -> list[Verdict]:
        unknown = Verdict(UNCHECKED, message("check-left-to-programs"))
        if wait == call_stack.FOR_SAVING_RANKS:
            return [unknown]
        return [verdict.stored.read(key) or unknown for key in self.list_programs()]

    def _children_save(self, wait: str) -> bool:
        """Returns whether the next savepoint is up to other processes, which give their own notices."""
        if wait == call_stack.FOR_SAVING_RANKS:
            return True
        obstacle = self._activity.command_obstacle
        return bool(self._of_children) and (not obstacle or code_of(obstacle) in BUSY_CODES)

    def _on_rehearsed(self, outcome: Verdict) -> None:
        had_failed = self._execution.failure is not None and not self._of_children
        if outcome.state == FAILED and self._rebuilding.is_possible and self._is_script:
            why = message("restoring-fails", why=outcome.why)
            outcome = outcome._replace(state=UNCHECKED, why=why, rebuilds=True)
        self._execution.loaded = outcome
        self._update()
        if not outcome.is_protected:
            notice = message("check-failed", why=outcome.why, advice=verdict.advise(outcome.why))
            self.warnings.show(topic_of(outcome.why), notice, message("restoring-fails", why=outcome.why))
        elif had_failed or (outcome.state == UNCHECKED and self._is_script):
            self.warnings.show(outcome.state, outcome.describe())

    # ---- the verdict ----

    def _decide(self) -> Verdict | None:
        """Returns None while the run's first savepoint is not overdue."""
        has_savepoint = self._execution.where is not None
        found = [each._replace(version=0) for each in self._of_children]  # theirs are of other histories
        cause = self._cause
        if cause and not (has_savepoint and code_of(cause) in LONG_ITERATION_CODES):
            found.append(Verdict(UNPROTECTED, cause))
        complaint = self._queue.complaint or self._queue.unread_failure
        if complaint and self._execution.has_saved:
            found.append(Verdict(UNPROTECTED, message("state-unsaved", why=complaint)))
        delay = self._rehearsals.delay if is_enabled() else message("check-off")
        found.append(self._execution.loaded or Verdict(UNCHECKED, delay))
        worst = min(found, key=lambda each: verdict.WORST_FIRST.index(each.state))
        if worst.is_protected and not has_savepoint:
            return None
        return worst

    def _needs_storing(self, found: Verdict | None) -> bool:
        if found is None or found == self._stored:
            return False
        if self._rebuilding.reason:  # the file may have the failure that has led to this way
            return True
        return found.state != UNCHECKED or self._has_lasted()  # short runs are spared the file

    def _update(self) -> None:
        """Publishes the present verdict. It is decided again under the lock, which most calls do not need."""
        execution = self._execution
        found = self._decide()
        if found == execution.verdict and not self._needs_storing(found):
            return
        with execution.files.unobserved():  # its lock also keeps two threads from storing in the wrong order
            before = execution.verdict
            found = execution.verdict = self._decide()
            if found and self._needs_storing(found):
                self._stored = found
                try:
                    verdict.stored.write(execution.key, found)
                except OSError as error:
                    self._notices.log(f"cannot store whether the run is protected: {error}")
        if found != before:
            self._saver.status_changed.emit()
