"""One execution of a cell, which takes its savepoints when they are due.

A *boundary* is the moment between two iterations of a loop, and a *site* identifies one in the code. `levels`
are the user's frames there, outermost first. A *resumable* savepoint holds the variables and the position in
the code. A *snapshot* holds only variables. An *obstacle* is the reason why a savepoint is not resumable.

The normal path:

1. The host's timer calls poll(). If the Schedule says that a savepoint is due, poll() asks the main thread to
   run _on_poll() between two bytecodes.
2. _on_poll() calls watch(), which traces the running loops until one of them reaches a boundary.
   It prefers the loops around the training's step to those of a logger or a plot.
3. _on_boundary() captures the position, and _save() saves it with the variables. Tracing then stops.
   A rank first checks that the others can meet it, because a capture is costly.
   durability.py decides whether that savepoint goes to disk now.
4. The following steps are recorded as its witness (witness/).

A cell that waits for a `!command` uses save_in_call() instead, and one that moves to a GPU job save_before().
A pause (pause.py) and an interrupt (interruption.py) make a savepoint due, and raise their exception after it.
A process that ends at a savepoint may first record a few more steps (further_steps.py).
A run that is offloaded waits at a boundary (parking.py).

The cell owns the parts that these files define, and calls them at each step.
None of them holds the cell (frames/context.py).

When something fails:

- If an object cannot be saved, the cell saves again with gaps, and would continue by rebuilding (rebuild/).
- If the position cannot be captured, the obstacle is recorded, and the cell takes a snapshot if one is due. The
  site is not tried again before the next snapshot is due.
- A script saves nothing while the object that has prevented its last savepoint is there (lasting_obstacle.py).
- If the cell lacks a savepoint for too long, or a savepoint does not load, protection.py warns the user.
- An error in our own code is logged and becomes an obstacle. It never fails the cell.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import math
import sys
import threading
import time
import types
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Protocol

from reitos import _state
from reitos.analysis import parsing
from reitos.autosave import NotResumable
from reitos.autosave.checking.protection import Protection
from reitos.autosave.checking.reach.obstacle_log import ObstacleLog
from reitos.autosave.checking.reach.pending_graphs import PendingGraphs
from reitos.autosave.checking.rehearsal.rehearsals import Rehearsals
from reitos.autosave.checking.witness.service import Witnessing
from reitos.autosave.files.inputs.run_inputs import RunInputs
from reitos.autosave.frames import call_stack, displays, lightning_display, progress, watcher
from reitos.autosave.frames.boundaries import Boundaries, Lines, Site, read_lines, site_of
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.cell_code import CellCode, is_transparent_magic
from reitos.autosave.records.savepoint import SavedCell
from reitos.autosave.frames.context import Activity, CellContext
from reitos.autosave.saving.divergence import Divergence
from reitos.autosave.saving.gaps.service import Rebuilding
from reitos.autosave.saving.stopping.further_steps import FurtherSteps
from reitos.autosave.saving.stopping.interruption import Interruption
from reitos.autosave.saving.stopping.parking import Parking, PauseDelay
from reitos.autosave.saving.stopping.pause import Pause
from reitos.autosave.saving.stopping.preemption import Preemption
from reitos.autosave.saving.timeline.execution import AutosaveRecord, Execution, Ranks
from reitos.autosave.saving.timing.durability import Durability, outermost_loop
from reitos.autosave.saving.timing.long_interval import LongInterval, find_costliest
from reitos.autosave.saving.timing.schedule import Schedule
from reitos.patches.patching import is_from_signal_handler
from reitos.resources import gate
from reitos.state.common.event import Event
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.host import Host
from reitos.state.common.notices import Notices
from reitos.state.common.quiet_warnings import saving_quietly
from reitos.state.common.record import text_of
from reitos.state.common.restored import RUNNING_CELL, missing_of
from reitos.state.common.timeline import Point
from reitos.state.daemon import sender
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.frames import definitions
from reitos.state.frames.syntax import Body
from reitos.state.objects import findings
from reitos.state.objects.built_in import libraries_held
from reitos.state.objects.findings import Findings
from reitos.state.process import ambient
from reitos.state.restoring import placement, reloaded
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver
from reitos.wording.losses import code_of
from reitos.wording.messages import in_file, message, reason_of

if TYPE_CHECKING:
    from reitos.autosave.frames import position
    from reitos.autosave.frames.position import Position

VARIABLE = RUNNING_CELL  # exists only during a save, so that it shares objects with the others
PENDING_GRAPH = message("backward-pending")
LIBRARY_PATIENCE_S = 0.25  # see Boundaries.watch()
EARLY_PATIENCE_S = 0.1  # the same, while another cell waits for the GPU
STEP_RECENT_S = 10  # for this long after an optimizer's step, a savepoint waits for the loops around it
PARKED_SAVES_MAX = 4  # at one boundary; a save that cannot replace a deferred one needs a second attempt
SEARCH_SHARE = 0.0005  # of the interval: the time that each poll may spend on boundaries with pending graphs


class Resumes(Protocol):
    """Rewrites a cell so that it continues from a savepoint."""

    def is_finished(self) -> bool:
        """Returns whether the cell's body, and those of the magics that it was in, have been rewritten."""

    def remainder_of(self, body: Body) -> list[ast.stmt]:
        """Returns the statements that run in place of `body`."""


class RunningCell:
    """Takes the savepoints of one execution. Methods are for the main thread, except where noted."""

    def __init__(self, host: Host, queue: SaveQueue, changes: Changes, cells: CellTracker, notices: Notices,
                 saver: Saver, interval: float, execution: Execution) -> None:
        from reitos.autosave.saving.timing.rewrites import Rewrites
        self.host = host
        self.notices = notices
        self._queue = queue
        self._changes = changes
        self._cells = cells
        self._saver = saver

        # What runs.
        self.execution = execution
        self.files = execution.files
        self.source = cells.source
        self.count = cells.count
        self.namespace = host.namespace
        self._main = sys.modules["__main__"]
        self.code = CellCode()
        self.inputs = RunInputs(self.files)
        self.unstarted: list[ast.stmt] = []  # the top-level statements that run from their start
        self.resumption: Resumes | None = None  # set while a continuing cell has code left to rewrite
        self.amendments: dict[str, Any] | None = None  # to a notebook's set-up; see setup/notebook.py
        self.applied_changes: list[str] = []  # what the user has changed since the savepoint that was loaded
        self.has_edits = False  # it has continued with these, or with any other line of a plan
        self.last_calls: list[types.FrameType] = []  # see note_last_calls()

        # When to save.
        self.schedule = Schedule(interval)
        self.long_interval = LongInterval(self.schedule)
        self._rewrites = Rewrites(self.schedule, saver.streaming, changes, notices.log)
        self.durability = Durability(execution, self.schedule, queue, saver, notices.log)
        self.pause_delay = PauseDelay(self.schedule)
        self.parking = Parking(self.schedule, self._report_parking)
        self.pause = Pause(self.schedule, queue, notices, execution.files.on_paused)
        self._activity = Activity(self.code, self.schedule, self.pause)
        self.is_in_loop = self._activity.is_in_loop

        # Where to save.
        self._boundaries = Boundaries(self.code, host, self._on_boundary, self._guarded,
                                      self.pause.raise_if_stopped)
        self._stepped_at = -math.inf  # of the last step of an optimizer
        self._graphs = PendingGraphs()
        self._search_time = 0.0  # seconds spent on boundaries with pending graphs since the last poll
        self._attempt_started = 0.0  # the thread's time when _guarded() started, or a save in it ended
        self.obstacles = ObstacleLog()

        # Other processes.
        self.has_children = False  # the cell has started programs that have savepoints of their own
        self.has_unfinished_child = False  # the last savepoint is in a command that has ended early
        self.follows_snapshots = False  # it is in a native call that saves; see call_snapshots.py
        self._stop_children: Callable[[], None] | None = None  # takes the command's final savepoint

        # Progress.
        self.capturing: Event[[]] = Event()  # the cell is at a boundary; a subscriber may raise NotResumable
        self.saved: Event[[]] = Event()  # a resumable savepoint was captured, and the cell has not gone on yet
        self._is_polled = False  # a call of _on_poll() is waiting for the main thread
        self._is_preparing = False  # likewise, of _prepare_modules()
        self._is_closed = False
        self._has_final_attempt = False  # the search for the final savepoint has started
        self._exit: Callable[[], None] | None = None  # ends the process after the final save

        # The parts that decide. Each may use those before it, and gets a callback for anything else.
        context = self.context = CellContext(host, notices, self.namespace, self.code, execution, self.schedule,
                                             self._activity)
        self.rebuilding = Rebuilding(context, changes.forget)
        if not host.is_script:
            from reitos.autosave.saving.gaps.notebook_gaps import NotebookRebuilding
            self.rebuilding = NotebookRebuilding(context, changes, saver,
                                                 lambda why: self.protection.on_rebuildable(why))
        self.rehearsals = Rehearsals(context, queue, saver, self.durability)
        self.protection = Protection(context, queue, saver, self.obstacles, self.rebuilding, self.rehearsals)
        self.interruption = Interruption(context, saver, self._boundaries,
                                         lambda: self.watch(self.library_ready_at()), self.poll)
        self.interrupts = self.interruption.interrupts
        self.preemption = Preemption(context, queue, saver, self.interruption, self.rehearsals,
                                     lambda: self.resumption is not None, self.poll)
        self.witness = Witnessing(context, saver)
        self.pause.reached.subscribe(self.witness.mark_final)
        self.further_steps = FurtherSteps(context, self.witness)
        self.divergence = Divergence(context, self.witness.training)

        if execution.continued_from and isinstance(getattr(sys, "last_value", None), MemoryError):
            placement.drop_locals_of_last_error()  # otherwise they stay for %debug, in case of a refusal

    @property
    def ranks(self) -> Ranks | None:
        """The job that the cell is a rank of. A script may join one while it runs."""
        return self.execution.ranks

    @property
    def saving(self) -> bool:
        """Whether a stop of the process must wait for a save. For any thread."""
        return self._activity.is_saving

    @property
    def is_engaged(self) -> bool:
        """Whether the main thread is taking a savepoint, or has to take its last one. For any thread."""
        return self._activity.is_engaged

    # ---- starting and ending ----

    def transform(self, tree: ast.Module) -> None:
        """Records the statements that are about to be compiled. A continuing cell gets their remainder instead.

        It is called for the cell, and then for the body of each magic such as %%time. Raises NotResumable.
        """
        body = Body(tree.body)
        self._record_sources_in_magics(tree)
        if self.resumption is not None:
            self._replace_with_remainder(tree, body, self.resumption)
            return
        if self.code.root is None:
            self.unstarted = list(tree.body)
        self.code.add_body(body, tree.body)

    def _record_sources_in_magics(self, tree: ast.Module) -> None:
        """Keeps the source of functions that are defined inside magics, where it is only a string argument."""
        for statement in tree.body:
            call: Any = getattr(statement, "value", statement)
            if not is_transparent_magic(call, self.host):
                continue
            text = str(getattr(call.args[-1], "value", ""))
            if "def " in text or "lambda" in text:
                definitions.add_source(self.host.to_python(text))

    def _replace_with_remainder(self, tree: ast.Module, body: Body, resumption: Resumes) -> None:
        """Replaces the statements of `tree` with those that were left to run at the savepoint."""
        from reitos.autosave.frames import position
        definitions.add_source(self.host.to_python(self.source))  # its file name was another process's
        tree.body = resumption.remainder_of(body)
        if isinstance(resumption, position.Resumption):
            if self.code.root is None:
                self.unstarted = tree.body[1:]  # the first statement is entered in its middle
            self.code.add_body(body, tree.body)
            if resumption.is_finished():
                self._restart_displays(resumption)
        elif self.rebuilding.is_setting_up:
            self.code.add_body(body, tree.body)
        else:  # the savepoint has an older format; see autosave/continuing/legacy
            unchanged = [statement for statement in tree.body if statement in body.root.body]
            self.code.add_body(body, unchanged)
        if resumption.is_finished():
            self.resumption = None

    def _restart_displays(self, resumption: position.Resumption) -> None:
        """Shows the restored progress bars and live displays. A failure of one kind leaves the others."""
        from reitos.autosave.checking.reach.needs import Needs
        with displays.guarded(self.notices):
            lightning_display.restart(resumption.local_values())
        with displays.guarded(self.notices):
            displays.show_bars()
        with displays.guarded(self.notices):
            needs = Needs(resumption.position, self.namespace, Findings(), [])
            displays.start_live_displays(needs.reaches)

    def watch_interrupts(self) -> None:
        """Starts to notice interrupts that the cell catches. Call it once the cell has a savepoint."""
        try:
            self.interrupts.start()
        except OSError as error:
            self.notices.log(f"cell [{self.count}] counts as finished if it catches an interrupt: {error}")

    def close(self) -> None:
        """Stops taking savepoints."""
        self._is_closed = True
        self.rebuilding.drop_gaps()
        self.witness.close()
        self.interruption.close()
        self.resumption = None
        self.pause_delay.withdraw()
        self.parking.withdraw()
        self._rewrites.close()
        self.durability.close()
        self.protection.close()
        self.preemption.close()
        self._boundaries.stop()
        self.interrupts.stop()
        self.pause.close()

    def request_final_save(self, exit_process: Callable[[], None]) -> None:
        """Makes the cell take the best save that it can, and then call exit_process(). For any thread."""
        self._exit = exit_process
        self.schedule.urgent = True
        if stop := self._stop_children:
            _state.call_in_main_thread(stop)
        self.poll()

    def exit_if_stopping(self) -> None:
        """Ends the process without another savepoint, if a final save has been requested."""
        if self._exit is not None:
            self._exit()

    # ---- obstacles ----

    @property
    def last_obstacle(self) -> str:
        """Why the last attempt gave no resumable savepoint."""
        return self.execution.obstacle or self.obstacles.reported

    def _guarded(self, action: Callable[[], object]) -> None:
        """Runs action(), and turns its errors into obstacles. Does nothing if nested, or after close()."""
        if self._activity.is_busy or self._is_closed:
            return
        self._activity.is_busy = True
        self._attempt_started = time.thread_time()
        try:
            action()
        except NotResumable as error:
            self._decline(reason_of(error))
        except Exception as error:
            self._boundaries.stop()
            self.notices.log_error(f"autosave failed in cell [{self.count}]")
            self._decline(message("position-unreadable", why=text_of(error)))
            self.interruption.deliver()
        finally:
            self._activity.is_busy = False
            self.schedule.search_cost += time.thread_time() - self._attempt_started
        self.protection.on_attempt()

    def _decline(self, obstacle: str) -> None:
        """Records why an attempt gave no resumable savepoint."""
        self.obstacles.reported = obstacle
        self.execution.decline(obstacle)

    def _decline_at(self, obstacle: str, levels: list[Level]) -> None:
        """Records a failed attempt at a boundary. The obstacle of an outer loop takes precedence."""
        self.obstacles.note_in_loop(obstacle, levels)
        self.execution.decline(self.obstacles.reported)

    # ---- step 1: the timer ----

    def poll(self) -> bool:
        """Returns whether a boundary is wanted, and if so starts the search for one. For any thread."""
        if self.rebuilding.is_setting_up or not self.schedule.wants_boundary():
            return False
        watcher.prevent_spinning()
        if self._is_polled:
            return True
        self._is_polled = True
        if self.schedule.resumable_is_due():
            self.preemption.on_due()
        if not _state.call_in_main_thread(functools.partial(self._on_poll, self.library_ready_at())):
            self._is_polled = False  # the next poll tries again
        return True

    def end_search(self) -> None:
        """Has the main thread stop tracing, unless a boundary is wanted by then. For any thread."""
        _state.call_in_main_thread(functools.partial(self._guarded, self._stop_tracing_unless_due))

    def library_ready_at(self) -> float:
        """Returns the argument of watch() for a search that starts now. For any thread."""
        others_wait = self.schedule.early or self.schedule.preempting or self.schedule.parking
        patience = EARLY_PATIENCE_S if others_wait else LIBRARY_PATIENCE_S
        return time.monotonic() + min(patience, self.schedule.interval / 10)

    def prepare_savepoint(self) -> None:
        """Does some of the next savepoint's work while the cell runs. For the timer's thread."""
        if self._activity.is_busy or self._saver.off:
            return
        self._rewrites.poll(self.is_in_loop)
        if not self._is_preparing and reloaded.has_unprepared():
            self._is_preparing = True
            if not _state.call_in_main_thread(self._prepare_modules):
                self._is_preparing = False

    def _prepare_modules(self) -> None:
        """Parses some of the user's modules. No other thread may do that (analysis/parsing.py)."""
        try:
            if not self._activity.is_busy and not self._is_closed and not parsing.may_be_parsing():
                reloaded.prepare()
        except Exception as error:
            if is_from_signal_handler(error.__traceback__):
                raise
            self.notices.log_error("cannot parse a module ahead of the savepoint")
        finally:
            self._is_preparing = False

    def review_pause_delay(self) -> None:
        """Decides whether the cell wants a boundary before it loses its GPU. For the timer's thread."""
        if not self._activity.is_busy:
            self.pause_delay.review(self.pause_delay.is_worthwhile() and self.is_in_loop())
            can_park = self.parking.is_possible() and not self.ranks and not self.rebuilding.is_setting_up
            self.parking.review(can_park and self.is_in_loop())

    # ---- step 2: finding a boundary ----

    def _on_poll(self, library_ready_at: float) -> None:
        """Starts tracing if a savepoint is still due, and stops again if no loop can offer one."""
        self._is_polled = False
        if self._activity.is_busy or self.code.root is None or self.pause.error is not None:
            return
        # A new search would drop the line at which the interrupt is to be raised. The loop would then enter
        # its next CUDA call, and wait there for the GPU.
        if self.parking.interrupt is not None or not self.schedule.wants_boundary():
            return
        self.watch(library_ready_at, self._choose_lines())
        if self.interruption.is_waiting:
            return  # it has its own deadline
        if self._boundaries.is_futile() and not self.schedule.urgent:
            self._abandon_search()
        self.pause.explain_delay(self.execution.obstacle)

    def _is_pressing(self) -> bool:
        """Returns whether the savepoint cannot wait for a better loop."""
        return self.schedule.is_forced() or self.schedule.parking or self.schedule.is_due_before_limit()

    def _choose_lines(self) -> Lines | None:
        """Returns the lines whose enclosing loops are to take the savepoint, or None if any loop may.

        A loop that only starts during the search is usually a short one beside the work. Its passes are few, so
        the witness has little to compare, and a library may be in the middle of a request or a drawing.
        """
        if self._is_pressing() or self._may_retry_sites():
            return None
        is_training = time.monotonic() - self._stepped_at < STEP_RECENT_S
        return self.rebuilding.step_lines if is_training else read_lines()

    def _abandon_search(self) -> None:
        """Stops tracing, which slows Python code down, and refuses any request to pause or step aside."""
        self._boundaries.stop()
        self._stepped_at = -math.inf  # the training's loop may have ended
        if self.schedule.parking:
            self.parking.withdraw()
            if not self.schedule.resumable_is_due():
                return
        has_savepoint_in_command = self._activity.command_obstacle == ""
        if not has_savepoint_in_command:
            self.execution.decline(self.obstacles.reported)
        self.preemption.on_search_abandoned(self.obstacles.reported)
        if self.pause.is_pending:
            self.pause.refuse(self.obstacles.reported)
            self._saver.status_changed.emit()

    def watch(self, library_ready_at: float, around: Lines | None = None) -> None:
        """Traces the running loops. Those of libraries count once time.monotonic() is `library_ready_at`."""
        self._search_time = 0.0
        if not self.rebuilding.is_setting_up:
            self._guarded(functools.partial(self._start_tracing, library_ready_at, around))

    def _start_tracing(self, library_ready_at: float, around: Lines | None = None) -> None:
        self.witness.suspend()
        if self.schedule.urgent and not self._has_final_attempt:
            self._has_final_attempt = True
            self.obstacles.forget_inexact()  # an inexact savepoint is better than none
        avoided = set(self.obstacles.by_site)
        if self._may_retry_sites():
            avoided.clear()
        obstacle = self._boundaries.watch(library_ready_at, avoided, around)
        if self.rebuilding.on_search(obstacle):  # loops that only rebuilding can reach count from now on
            obstacle = self._boundaries.watch(library_ready_at, avoided, around)
        if obstacle and self.obstacles.is_empty():
            self.obstacles.reported = self._activity.command_obstacle or obstacle

    def _may_retry_sites(self) -> bool:
        """Returns whether to try failed sites again, which costs nothing extra once a snapshot is due."""
        return self.schedule.snapshot_is_due(True)

    # ---- step 3: at a boundary ----

    def _on_boundary(self, levels: list[Level]) -> None:
        """Does what the boundary was wanted for. Runs inside _guarded()."""
        self.pause.raise_if_stopped()
        self.parking.raise_interrupt()
        if self.parking.poll() and not self.interruption.is_waiting:
            self._park(levels)
        elif self.schedule.resumable_is_due() or self.interruption.is_waiting or not self.parking.is_offered:
            self._take_savepoint(levels)
        else:  # the shim has withdrawn its request
            self._boundaries.stop()

    def _park(self, levels: list[Level]) -> None:
        """Waits for the GPU. It saves once when that is due, and again if the cell is asked to stop."""
        if not self.schedule.resumable_is_due():
            self._boundaries.stop()
        with self.parking.parked():
            is_due = self.schedule.resumable_is_due
            for _ in range(PARKED_SAVES_MAX):
                if self.pause.error is not None or not self.parking.wait_for(is_due):
                    break
                self._start_tracing(0.0)
                self._take_savepoint(levels)
                if self.schedule.is_forced() and self.execution.obstacle:
                    break  # only a later boundary can do better
                is_due = self.schedule.is_forced
        if self.parking.interrupt is not None:
            self.interruption.save_while_parked(lambda: self._save_at_boundary(levels))
            self.witness.suspend()
            self._boundaries.watch(0.0, set())
            if self._boundaries.prepare_to_raise(levels):
                self._boundaries.stop()
                self.parking.raise_interrupt()

    def _report_parking(self) -> None:
        if self.host.is_script:  # the shim shows a cell's wait
            self.notices.show(message("script-offloaded"), loud=False)

    def _take_savepoint(self, levels: list[Level]) -> None:
        """Saves, unless an interrupt or a missed pause has removed the reason to."""
        is_interrupted = self.interrupts.check() and not self.interruption.is_waiting
        if is_interrupted:
            self.schedule.postpone()
        with self.pause_delay.boundary(), self.parking.saving():
            has_schedule_changed = is_interrupted or self.pause_delay.was_missed()
            if has_schedule_changed and not self.schedule.resumable_is_due():
                self._stop_tracing_unless_due()
            elif not self.interruption.forbids_save():
                self._save_at_boundary(levels)
        self.interruption.after_boundary(levels)

    def _save_at_boundary(self, levels: list[Level]) -> None:
        """Captures the position and saves it. If it cannot be captured, takes a snapshot instead."""
        from reitos.autosave.frames import position
        # One save may be waiting, because after a snapshot the next iteration may be an epoch away.
        self._activity.is_held_up_by_store = not self._can_save(waiting_max=1)
        if self._activity.is_held_up_by_store:
            if not self.interruption.is_waiting:
                self._boundaries.stop()
            return
        site = site_of(levels)
        frame = levels[-1].frame
        if self.ranks and not self.ranks.may_meet():
            self._pass_without_ranks(self.ranks, frame)
            return
        if not self._is_pressing() and self.rebuilding.is_beside_step(levels):
            self._boundaries.skip(frame)
            return
        where = f"in the loop on line {in_file(frame.f_lineno, frame.f_code.co_filename)}"
        try:
            where = (call_stack.describe_launch(levels) or progress.describe_place(levels)
                     or call_stack.describe(levels))
            if site in self.obstacles.by_site and not self._may_retry_sites():
                self._decline_at(self.obstacles.by_site[site], levels)
                self._boundaries.skip(frame)
                return
            self.rebuilding.require_no_clean_up(levels)
            if self._awaits_backward(levels):
                return
            self.capturing.emit()
            with saving_quietly():
                self.execution.note_boundary(levels, self.notices.log)
                frames = position.capture(levels, self.namespace)
        except NotResumable as error:
            self.obstacles.by_site[site] = reason_of(error)
            self._decline_at(reason_of(error), levels)
            self._save_snapshot(where)
            self._leave_boundary(frame)
            return
        if self._is_known_to_fail(site, frames):
            self.schedule.skip_attempt()
            self._decline_at(self.obstacles.by_site[site], levels)
            self._leave_boundary(frame)
            return
        self._save_position(frames, levels, where)

    def _pass_without_ranks(self, ranks: Ranks, frame: types.FrameType) -> None:
        """Leaves a boundary at which the ranks cannot meet.

        A loop that issues collectives stays traced, because this rank may have caught up at its next boundary.
        So does any loop while an interrupt waits: its round may not have opened, and it has only this search.
        """
        if ranks.works_alone() and not self.interruption.is_waiting:
            self._boundaries.skip(frame)
        self._stop_tracing_unless_due()

    def _is_known_to_fail(self, site: Site, frames: Position) -> bool:
        """Returns whether the objects that have prevented the last savepoint at this boundary still would."""
        known = self.obstacles.lasting.pop(site, None)
        if known is None or self.schedule.is_forced() or self.schedule.is_due_before_limit():
            return False  # the last variables of a run that stops are worth having
        with shielded(in_cell=True), self._changes.watchdog.watching():
            if not known.is_still_there(frames):
                return False
        self.obstacles.lasting[site] = known
        return True

    def _note_lasting_obstacle(self, site: Site, variable: str, frames: Position, found: Findings) -> None:
        """Remembers the objects for which a variable was not saved, so that the next attempts can be skipped.

        A notebook repeats them, because `%reitos continue` restores their variables. So does a rank, because
        the others would wait for it.
        """
        from reitos.autosave.checking.reach.lasting_obstacle import LastingObstacle
        if not self.host.is_script or self.ranks:
            return
        obstacle = LastingObstacle(variable, self.namespace, self._saver.variables)
        if obstacle.locate(found, frames):
            self.obstacles.lasting[site] = obstacle

    def _awaits_backward(self, levels: list[Level]) -> bool:
        """Returns whether an autograd graph rules this boundary out. Skips the loop once checks get costly."""
        started = time.monotonic()
        self.rebuilding.lacks_graph = False
        if not self._graphs.exist(levels, site_of(levels)):
            return False
        if self.rebuilding.gives_up_graph(levels, self._stepped_at):
            return False
        self._decline_at(PENDING_GRAPH, levels)
        self._search_time += time.monotonic() - started
        if self._search_time > SEARCH_SHARE * self.schedule.interval and not self.schedule.urgent:
            self._boundaries.skip(levels[-1].frame)
        return True

    def _save_position(self, frames: Position, levels: list[Level], where: str) -> None:
        """Saves at a boundary if all ranks are ready, and then stops the cell if the user has paused it."""
        self.durability.approach(outermost_loop(levels), site_of(levels) in self.obstacles.by_site)
        if self.ranks and not self.ranks.meet():
            self._pass_without_ranks(self.ranks, levels[-1].frame)
            return
        self.interruption.before_save()
        self.divergence.before_savepoint()
        self.witness.approach(levels)
        self.further_steps.approach()
        self.execution.note_training(levels, self.rebuilding.is_in_training, self.notices.log)
        lines = self.rebuilding.step_lines
        self.execution.step_lines = [lines.get(id(level.frame.f_code), 0) for level in levels]
        self.inputs.note_loops((level.frame.f_code, level.path) for level in levels)
        is_resumable = self._save_at_loop(frames, levels, where)
        self.pause.after_save(where, is_resumable)
        if self.further_steps.exit:
            self._take_further_steps(levels)
            return
        self.further_steps.is_planned = False
        self._saver.status_changed.emit()  # the status includes the cost of the save
        if self.pause.error is not None:
            if self._boundaries.prepare_to_raise(levels):
                raise self.pause.error
            return
        is_in_call = len(levels) > 1
        if is_in_call and site_of(levels) in self.obstacles.by_site:
            self.schedule.allow_retry()  # the obstacle may end with this call
        self._leave_boundary(levels[-1].frame)
        if is_resumable and not self.interruption.is_waiting:
            self.witness.after_savepoint(levels)

    def _take_further_steps(self, levels: list[Level]) -> None:
        """Lets the loop go on without any savepoint. Another stop waits for its end, as it does for a save."""
        self._is_closed = self._activity.is_saving = True
        self._boundaries.stop()
        self.interruption.close()
        self.further_steps.start(levels)

    def _save_at_loop(self, frames: Position, levels: list[Level], where: str) -> bool:
        """Saves, and does so again with gaps if that helps."""
        find_obstacle = functools.partial(self._find_obstacle, frames, levels)
        is_resumable = self._save(frames, where, find_obstacle)
        self.rebuilding.after_save(levels)
        while self.rebuilding.wants_repeat:
            self.rebuilding.prepare_repeat()
            if self.ranks:
                self.ranks.prepare_repeat()
            self.execution.note_boundary(levels, self.notices.log)
            self.durability.approach(outermost_loop(levels), False)
            is_resumable = self._save(frames, where, find_obstacle)
        return is_resumable

    def stop_at_boundary(self, error: BaseException, levels: list[Level]) -> None:
        """Ends the cell as a pause does, but without a savepoint. Raises `error`, here or at the next line."""
        self.pause.stop(error)
        self._boundaries.watch(0.0, set())
        if self._boundaries.prepare_to_raise(levels):
            raise error

    def _find_obstacle(self, frames: Position, levels: list[Level], found: Findings) -> str | None:
        """Returns why the cell cannot continue from what was saved at a boundary, and records that."""
        from reitos.autosave.checking.reach.needs import Needs, obstacle_for
        needs = Needs(frames, self.namespace, found, levels)
        caveat = needs.find_caveat()
        obstacle = self.rebuilding.review(needs, self._missing(), site_of(levels), frames)
        if self.rebuilding.wants_repeat:
            return obstacle  # it is not held against the site
        obstacle = obstacle or obstacle_for(caveat, self.host)
        if obstacle is not None:
            self.obstacles.by_site[site_of(levels)] = obstacle
            self.obstacles.note_in_loop(obstacle, levels)
            if needs.blamed is not None:
                self._note_lasting_obstacle(site_of(levels), needs.blamed, frames, found)
            return obstacle
        if self.ranks and (temporary := self.ranks.find_obstacle()):
            return temporary  # it is not held against the site
        self.execution.caveat = caveat
        self.obstacles.note_success(site_of(levels))
        return None

    def _leave_boundary(self, frame: types.FrameType) -> None:
        """Ends the attempt in this frame. Other loops stay traced if a savepoint is still due."""
        self.execution.counters = None
        self._boundaries.skip(frame)
        self._stop_tracing_unless_due()

    def _stop_tracing_unless_due(self) -> None:
        if not (self.schedule.wants_boundary() or self.interruption.is_waiting or self.parking.interrupt):
            self._boundaries.stop()

    # ---- waiting for a command ----

    @property
    def waits_for_runs(self) -> bool:
        """Whether the cell is in a command whose programs can take savepoints."""
        return self._stop_children is not None

    @contextlib.contextmanager
    def waiting(self, obstacle: str, stop: Callable[[], None] | None = None) -> Iterator[None]:
        """Marks the cell as waiting for a command.

        `obstacle` is why it has no savepoint in the command, or "" if it has one. stop() takes the final one.
        """
        self._activity.command_obstacle = obstacle
        self._stop_children = stop
        try:
            with self.execution.work.stopped():
                yield
        finally:
            self._activity.command_obstacle = None
            self._stop_children = None

    @contextlib.contextmanager
    def awaiting_children(self) -> Iterator[None]:
        """Makes a stop of the kernel wait for the children's savepoints, as it does for the cell's own."""
        self._activity.is_saving = True
        try:
            yield
        finally:
            self._activity.is_saving = False

    def on_unfinished_child(self) -> None:
        """Records that a command has ended early, and postpones the savepoint that would move past it."""
        self.has_unfinished_child = True
        self.schedule.postpone()

    def save_in_call(self, call: types.FrameType, callee: object, where: str) -> bool:
        """Takes a savepoint that continues by calling callee() in place of `call`. Returns whether it did."""
        from reitos.autosave.checking.reach.needs import Needs
        from reitos.autosave.frames import position

        def save() -> None:
            levels = call_stack.levels_above(call, self.code, self.host)
            if self._graphs.exist(levels):
                raise NotResumable(PENDING_GRAPH)
            frames = position.capture(levels, self.namespace, callee)

            def find_obstacle(found: Findings) -> str | None:
                return Needs(frames, self.namespace, found, levels).find_obstacle(self._missing())

            self.durability.approach(None)
            self._save(frames, where, find_obstacle)

        previous_savepoint = self.execution.last_name
        if not self._can_save(waiting_max=math.inf):
            return False
        self._guarded(save)
        self._saver.status_changed.emit()
        is_saved = self.execution.last_name != previous_savepoint
        if self._activity.command_obstacle is not None:
            self._activity.command_obstacle = "" if is_saved else self.execution.obstacle
        return is_saved

    # ---- other moments to save at ----

    def save_before(self, statement: ast.stmt, compares_all: bool = False) -> bool:
        """Takes a savepoint before `statement`, the next one of `unstarted`. Returns whether it is resumable.

        The savepoint is provisional: a cell that ends in this process does not offer it. With `compares_all`,
        every variable is checked for changes, and not only those that the code mentions.
        """
        from reitos.autosave.checking.reach.needs import Needs
        from reitos.autosave.frames import position

        def save() -> None:
            assert self.code.root is not None
            if names := self._graphs.find_at_top_level(self.code.root, statement, self.namespace):
                raise NotResumable(message("variable-has-graph", name=names[0]))
            frames = position.before_statement(self.code.root, statement, self.namespace)
            if compares_all:
                self._saver.state.note_code(None)
            ahead = [node for node in self.code.root.root.body if node.lineno >= statement.lineno]

            def find_obstacle(found: Findings) -> str | None:
                return Needs(frames, self.namespace, found, [], ahead).find_obstacle(self._missing())

            self.durability.approach(None)
            line = in_file(statement.lineno, self.namespace.get("__file__") or "")
            self._save(frames, message("place-before-line", line=line), find_obstacle)

        previous_savepoint = self.execution.last_name
        had_saved = self.execution.has_saved
        if self._saver.can_autosave(math.inf) and not self.rebuilding.is_setting_up:
            self._guarded(save)
            self.execution.has_saved = had_saved
            self.execution.has_provisional = True
        return self.execution.last_name != previous_savepoint

    def note_last_calls(self) -> None:
        """Holds the frames of the functions with which a script ends, for save_final_state()."""
        self.last_calls = list(call_stack.find_last_calls(self.code))

    def save_final_state(self, ranks: dict[str, Any] | None) -> None:
        """Takes a snapshot of a script that has succeeded, so that it can be exported. Call it after close().

        It expires with the rest of the run's timeline. Each rank takes it alone, and labels it with `ranks`.
        A failure is only logged, because the script has done its work.
        """
        record = AutosaveRecord(self.execution, self.host, "at the end", lambda: message("script-had-finished"))
        # Where space is short, the points whose ordinals have the most factors of two stay. This gets 2 ** 30.
        self.execution.timeline.extend(Point(f"{record.execution_key}-end", 0x3FFFFFFF), is_exact=False)
        record.progress.update(counters="end", ranks=ranks)
        returned = {frame.f_code.co_name: dict(frame.f_locals) for frame in self.last_calls}
        self.namespace[VARIABLE] = {"returned": returned}
        self._saver.state.note_code(None)
        try:
            with shielded(in_cell=True), saving_quietly(), libraries_held(), self.rebuilding.encoding():
                if self._saver.can_autosave(math.inf):
                    self._saver.save(record)
        except BaseException:  # a reducer of the script may raise anything
            self.notices.log_error("cannot save the final state")
        del self.namespace[VARIABLE]

    def after_optimizer_step(self) -> None:
        """Notes the place, and takes a snapshot if one is due, for training that reaches no boundary.

        It ignores other threads.
        """
        if threading.current_thread() is not threading.main_thread():
            return
        self.witness.on_optimizer_step()
        if not self.rebuilding.step_lines and not self.rebuilding.has_saved_training:
            self.schedule.forget_costs()
        self.rebuilding.step_lines, self._stepped_at = read_lines(), time.monotonic()
        if self.schedule.snapshot_is_due(False):
            self._guarded(lambda: self._save_snapshot("after an optimizer step"))

    def _save_snapshot(self, where: str) -> None:
        """Saves the variables without a position, if a snapshot is due."""
        if self.execution.inexact:
            return  # an inexact savepoint is worth more
        if self.durability.holds_exact:
            return  # so is an exact one, which would have to be written first
        if self.interruption.is_waiting:
            return  # it waits only for a savepoint that the cell can continue from
        if self.ranks:
            return  # ranks only save together
        if self.obstacles.has_lasting() and not self.schedule.urgent:
            return  # a script cannot continue from a snapshot
        if self.schedule.snapshot_is_due(self.is_in_loop()) and self._can_save(waiting_max=0):
            self._save(None, where, lambda _: self.obstacles.reported)

    # ---- saving ----

    def _can_save(self, waiting_max: float) -> bool:
        """Returns whether a save may start. `waiting_max` limits the earlier saves that are not durable yet."""
        if self._activity.is_saving or self.pause.error is not None or self.rebuilding.is_setting_up:
            return False
        if self.schedule.urgent or self.schedule.may_stop_cell():
            waiting_max = math.inf
        if sender.is_busy() and self.schedule.can_wait():
            return False  # the cell would stall until the disk has taken the previous save
        return self._saver.can_autosave(waiting_max)

    def _save(self, frames: Position | None, where: str,
              find_obstacle: Callable[[Findings], str | None]) -> bool:
        """Saves the variables, and `frames` unless this is a snapshot. Returns whether the save is resumable.

        `where` describes the place to the user. find_obstacle() runs once the variables are encoded, and gets
        what the encoder has found in them.
        """
        from reitos.autosave.frames import run_magic
        from reitos.state.objects import service_threads
        started = time.monotonic()
        waited_before = gate.waited_seconds()
        was_writing = bool(self._queue.waiting)
        is_preempted = self.schedule.preempting  # another thread may set it during the save
        # `found` is bound below, and `find_obstacle` is deleted only after the record has called it.
        record = AutosaveRecord(self.execution, self.host, where, lambda: find_obstacle(found))  # noqa: F821
        self._activity.is_saving = True
        self.witness.suspend()
        if self._exit is not None:
            with contextlib.suppress(OSError, ValueError, AttributeError):  # the cell has closed or replaced it
                sys.stdout.flush()
        # The record calls find_obstacle() from within the saver, once the variables are encoded. So `resumable`
        # is known only after the save, and stays false if that raises.
        with (self._cells.unfinished(self.count), shielded(in_cell=True), self.execution.saving(),
              saving_quietly(), service_threads.parked()):
            try:
                self.durability.before_save(record)
                if frames is not None:
                    self.namespace[VARIABLE] = self._capture_progress(frames, where).to_record()
                self._choose_variables_to_compare(is_preempted)
                may_stop = self.schedule.may_stop_cell() or is_preempted
                loop_goes_on = not may_stop and code_of(where) != "place-before-line"
                with (libraries_held(), run_magic.as_outside_scripts(self._main), self.rebuilding.encoding(),
                      findings.collecting() as found):
                    self._rewrites.save(functools.partial(self._saver.save, record), loop_goes_on)
            except BaseException as error:  # a reducer of the notebook may raise anything
                self._report_failed_save(record, error)
            finally:
                del find_obstacle  # it holds the frames, and the record lives until the save is on disk
                self._end_save(record, started)
            # The loop would have waited for its GPU too. As a cost, the wait would make savepoints rare.
            # Another thread's wait may have started before the save did.
            started = min(started + gate.waited_seconds() - waited_before, time.monotonic())
            self._plan_next_save(started, record.resumable)
        if frames is not None and record.resumable:
            self.witness.on_savepoint()
            if self.further_steps.exit:
                return True
            self._review_interval(frames, was_writing)
            if code_of(where) != "place-before-line":  # that one only serves to move the cell
                self.rehearsals.on_savepoint(frames, found.kinds, list(self._missing()))
            self.protection.on_savepoint()
            self.preemption.on_savepoint(frames, started, is_preempted)
            self.saved.emit()
        return record.resumable

    def _capture_progress(self, frames: Position, where: str) -> SavedCell:
        """Returns what continuation.py needs besides the variables."""
        from reitos.autosave.clocks import moments
        written = self.execution.capture_files()
        written.final &= not self.further_steps.is_planned
        return SavedCell(
            frames=frames,
            where=str(where),
            clocks=moments.now(),
            includes=list(self._saver.coalescer.cells),
            inputs=self.inputs.capture(),
            amendments=self.amendments,
            checked_classes=self.rehearsals.list_checked_classes(),
            transcript=self.execution.capture_output(),
            witnessed=self.witness.is_expected(),
            work=self.execution.work.capture(),
            workers=self.rebuilding.capture_workers(),
            written=written)

    def _choose_variables_to_compare(self, is_preempted: bool) -> None:
        """Makes the save check what the cell's code can reach, or everything if the cell is about to stop."""
        self._saver.state.note_code(self.source)
        if self.schedule.requested or self.schedule.may_stop_cell() or is_preempted:
            self._saver.state.note_code(None)  # no later comparison finds what the code does not show

    def _report_failed_save(self, record: AutosaveRecord, error: BaseException) -> None:
        """Turns the error that is being handled into an obstacle. A repeated error is logged only once."""
        obstacle = message("state-unsaved", why=text_of(error))
        if obstacle != self.execution.obstacle:
            self.notices.log_error(f"cannot autosave cell [{self.count}]")
        self._decline(obstacle)
        self._queue.record_failure(record, text_of(error))

    def _end_save(self, record: AutosaveRecord, started: float) -> None:
        """Cleans up after any save. A stopping process exits here, unless a later iteration may do better."""
        self.namespace.pop(VARIABLE, None)
        self.durability.review_successor(record)
        is_complete = False
        try:
            if self.ranks is None:
                is_complete = True
            elif not self.rebuilding.wants_repeat:
                is_complete = self.ranks.part(record.resumable)
        finally:
            self.durability.after_save(record, started, is_complete)
        if record.resumable and (self.schedule.urgent or self.schedule.may_stop_cell()):
            self.witness.mark_final()
        if self._exit is not None and (record.resumable or not self.is_in_loop()):
            self.preemption.confirm_return()
            self.further_steps.is_planned &= record.resumable
            self.further_steps.exit_after(self._exit)
        self._activity.is_saving = self.further_steps.exit is not None

    def _plan_next_save(self, started: float, is_resumable: bool) -> None:
        """Gives the schedule the cost of the save that has just ended, and starts the next interval."""
        self._cells.watch_libraries()
        self.schedule.record_save(started, is_resumable)
        self._attempt_started = time.thread_time()
        self._saver.state.note_savepoint_cost(self.schedule.expected_cost)
        self.pause_delay.on_save(is_resumable)
        if is_resumable:  # the cell has moved past any interrupt or failed command
            self.has_unfinished_child = False
            self.interruption.on_savepoint()

    def _review_interval(self, frames: Position, was_writing: bool) -> None:
        """Updates the explanation of why savepoints are further apart than the user has asked."""
        def find_variable() -> str | None:
            changes = self._changes
            return find_costliest(changes.costs.by_variable(), changes.sizes, frames, self.namespace)

        before = self.long_interval.text
        self.long_interval.on_savepoint(was_writing, find_variable)
        if self.long_interval.text != before:
            self._saver.status_changed.emit()

    def _missing(self) -> dict[str, str]:
        """Returns why each variable that the last save lacks is not saved."""
        return {**dict.fromkeys(ambient.excluded, "excluded"), **missing_of(self._changes.report)}
