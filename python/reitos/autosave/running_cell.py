"""One execution of a cell: takes its savepoints when they are due."""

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
from typing import Any, NamedTuple, Protocol

from reitos import _state
from reitos.autosave import (
    NotResumable,
    call_stack,
    displays,
    lightning_display,
    obstacles,
    position,
    progress,
    run_magic,
)
from reitos.autosave.before_pause import PauseDelay
from reitos.autosave.boundaries import Boundaries, Site, site_of
from reitos.autosave.call_stack import Level
from reitos.autosave.cell_code import CellCode, is_transparent_magic
from reitos.autosave.clocks import moments
from reitos.autosave.configuration_files import ConfigurationFiles
from reitos.autosave.execution import AutosaveRecord, Execution
from reitos.autosave.interrupts import Interrupts
from reitos.autosave.long_interval import LongInterval, find_costliest
from reitos.autosave.needs import Needs
from reitos.autosave.pause import Pause
from reitos.autosave.pending_graphs import PendingGraphs
from reitos.autosave.position import Position
from reitos.autosave.schedule import Schedule
from reitos.state.common.event import Event
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.messages import message
from reitos.state.common.notices import Notices
from reitos.state.common.record import text_of
from reitos.state.common.restored import RUNNING_CELL, missing_of
from reitos.state.daemon import sender
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.frames import definitions
from reitos.state.frames.syntax import Body
from reitos.state.objects import findings
from reitos.state.objects.built_in import libraries_held
from reitos.state.objects.findings import Findings
from reitos.state.process import ambient
from reitos.state.restoring import placement
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver

VARIABLE = RUNNING_CELL  # exists only during a save, so that it shares objects with the others
BEFORE_LINE = "before line"  # where a savepoint between two statements is
LIBRARY_PATIENCE_S = 0.25  # see Boundaries.watch()
EARLY_PATIENCE_S = 0.1  # the same, while another cell waits for the GPU
OVERDUE_INTERVALS = 2  # without a savepoint to continue from, after which a notice gives the obstacle
OVERDUE_MIN_S = 4  # with a short interval, most obstacles have passed by then
SEARCH_SHARE = 0.0005  # of the interval: the time that each poll may spend on boundaries with pending graphs


class Resumes(Protocol):
    def is_finished(self) -> bool: ...
    def remainder_of(self, body: Body) -> list[ast.stmt]: ...


class Ranks(Protocol):
    """The processes that must save together with this one; see reitos.script.ranks."""

    def meet(self) -> bool:
        """At a boundary: returns whether all save now. If so, part() must follow."""

    def find_obstacle(self) -> str | None: ...
    def part(self, is_resumable: bool) -> None: ...


class LoopObstacle(NamedTuple):
    statement: types.CodeType  # of the cell
    depth: int  # the number of loops around the boundary
    text: str


class RunningCell:
    """Used by the main thread, except where noted."""

    def __init__(self, shell: Any, queue: SaveQueue, changes: Changes, cells: CellTracker, notices: Notices,
                 saver: Saver, interval: float, execution: Execution) -> None:
        self.execution = execution
        self._queue, self._changes, self._cells = queue, changes, cells
        self._notices, self._saver = notices, saver
        self.schedule = Schedule(interval)
        self.long_interval = LongInterval(self.schedule)
        from reitos.autosave.rewrites import Rewrites
        self._rewrites = Rewrites(self.schedule, saver.streaming, changes, notices.log)
        self.pause_delay = PauseDelay(self.schedule)
        self.pause = Pause(self.schedule, queue, notices, execution.files.on_paused)
        self.interrupts = Interrupts()  # those since its last resumable savepoint
        self.source, self.count = cells.source, cells.count
        self.shell = shell
        self.namespace: dict[str, Any] = shell.user_ns
        self.code = CellCode()
        self.configuration = ConfigurationFiles(cells.watch)
        self.resumption: Resumes | None = None
        self.applied_changes: list[str] = []  # the user's, to the savepoint that it continues from
        self.saving = False
        self.ranks: Ranks | None = None
        self.notices, self.files = notices, execution.files
        self.has_children = False  # with runs of their own, see reitos.shell_command
        self.has_unfinished_child = False  # its last savepoint is in a command that has ended early
        self._child_obstacle: str | None = None  # see waiting()
        self._stop_children: Callable[[], None] | None = None
        self.capturing: Event[[]] = Event()  # it is at a boundary; a subscriber may raise NotResumable
        self.saved: Event[[]] = Event()  # a resumable savepoint was captured, and the cell has not gone on yet
        self.unstarted: list[ast.stmt] = []  # the top-level statements that run from their start
        self._boundaries = Boundaries(self.code, shell, self._on_boundary, self._guarded,
                                      self.pause.raise_if_stopped)
        self._graphs = PendingGraphs()
        self._search_time = 0.0  # since the last poll
        self._is_busy = self._is_polled = self._is_closed = self._has_final_attempt = False
        self._exit: Callable[[], None] | None = None  # ends the process after the final save
        self._obstacles: dict[Site, str] = {}
        self._last_obstacle = call_stack.NO_LOOP
        # Of the outermost loop that has had one since the last resumable savepoint.
        self._loop_obstacle: LoopObstacle | None = None
        self._warns_at = time.monotonic() + max(OVERDUE_INTERVALS * interval, OVERDUE_MIN_S)
        if hasattr(shell, "is_script"):  # it reports its obstacles itself
            self._warns_at = math.inf
        if execution.continued_from and isinstance(getattr(sys, "last_value", None), MemoryError):
            placement.drop_locals_of_last_error()  # otherwise they stay for %debug, in case of a refusal

    def transform(self, tree: ast.Module) -> None:
        """Called before the cell, or the body of one of its magics, is compiled."""
        body = Body(tree.body)
        for statement in tree.body:
            call: Any = getattr(statement, "value", statement)
            if is_transparent_magic(call, self.shell):
                text = str(getattr(call.args[-1], "value", ""))
                if "def " in text or "lambda" in text:
                    definitions.add_source(self.shell.transform_cell(text))
        is_root = self.code.root is None
        if self.resumption is None:
            if is_root:
                self.unstarted = list(tree.body)
            self.code.add_body(body, tree.body)
            return
        definitions.add_source(self.shell.transform_cell(self.source))  # its file name was another process's
        tree.body = self.resumption.remainder_of(body)
        if isinstance(self.resumption, position.Resumption):
            if is_root:
                self.unstarted = tree.body[1:]
            self.code.add_body(body, tree.body)
            if self.resumption.is_finished():
                with displays.guarded(self._notices):
                    lightning_display.restart(self.resumption.local_values())
                with displays.guarded(self._notices):
                    displays.show_bars()
                with displays.guarded(self._notices):
                    needs = Needs(self.resumption.position, self.namespace, Findings(), [])
                    displays.start_live_displays(needs.reaches)
        else:
            self.code.add_body(body, [statement for statement in tree.body if statement in body.root.body])
        if self.resumption.is_finished():
            self.resumption = None

    def close(self) -> None:
        self._is_closed, self.resumption = True, None
        self.pause_delay.withdraw()
        self._rewrites.close()
        self._boundaries.stop()
        self.interrupts.stop()
        self.pause.close()

    def watch_interrupts(self) -> None:
        """Call it once the cell has a savepoint to return to."""
        try:
            self.interrupts.start()
        except OSError as error:
            self._notices.log(f"cell [{self.count}] counts as finished if it catches an interrupt: {error}")

    def _guarded(self, action: Callable[[], object]) -> None:
        """A failure of autosave must not fail the cell."""
        if self._is_busy or self._is_closed:
            return
        self._is_busy = True
        try:
            action()
        except NotResumable as error:
            self._decline(str(error))
        except Exception as error:
            self._boundaries.stop()
            self._notices.log_error(f"autosave failed in cell [{self.count}]")
            self._decline(f"its position could not be read ({text_of(error)})")
        finally:
            self._is_busy = False

    def _decline(self, obstacle: str) -> None:
        self._last_obstacle = obstacle
        self.execution.decline(obstacle)

    def _note_obstacle(self, obstacle: str, levels: list[Level]) -> None:
        """That of an inner loop, such as one over layers, must not hide that of the training loop."""
        depth = sum(isinstance(node, (ast.For, ast.While)) for level in levels for node in level.path)
        found, known = LoopObstacle(levels[0].frame.f_code, depth, obstacle), self._loop_obstacle
        if known is None or known.statement is not found.statement or found.depth <= known.depth:
            known = self._loop_obstacle = found
        self._last_obstacle = known.text

    def _decline_at(self, obstacle: str, levels: list[Level]) -> None:
        self._note_obstacle(obstacle, levels)
        self._decline(self._last_obstacle)

    def _lasting_obstacle(self) -> str | None:
        """From any thread. None if the cell has a savepoint, or is merely busy outside any loop."""
        if self.execution.where:
            return None
        if known := self._loop_obstacle:
            return known.text
        obstacle = self.execution.obstacle
        return None if obstacle is None or call_stack.NOT_AT_BOUNDARY in obstacle else obstacle

    def _warn_of_obstacle(self) -> None:
        why = self._lasting_obstacle()
        if why is not None and not self._is_closed:
            code = "savepoints-inexact" if isinstance(why, obstacles.Inexact) else "savepoints-lacking"
            self._notices.show(message(code, why=why), loud=True)

    # ---- finding a point to save at ----

    def poll(self) -> bool:
        """From any thread: makes the cell stop at a loop if a save is due. Returns whether one is."""
        is_overdue = time.monotonic() >= self._warns_at and not self._is_busy and self._lasting_obstacle()
        if is_overdue and _state.call_in_main_thread(self._warn_of_obstacle):
            self._warns_at = math.inf
        due = self.schedule.resumable_is_due()
        if due and not self._is_polled:
            self._is_polled = True
            patience = EARLY_PATIENCE_S if self.schedule.early else LIBRARY_PATIENCE_S
            ready_at = time.monotonic() + min(patience, self.schedule.interval / 10)
            if not _state.call_in_main_thread(functools.partial(self._on_poll, ready_at)):
                self._is_polled = False
        return due

    def _on_poll(self, library_ready_at: float) -> None:
        self._is_polled = False
        if self._is_busy or self.code.root is None or self.pause.error is not None:
            return
        if not self.schedule.resumable_is_due():
            return
        self.watch(library_ready_at)
        if self._boundaries.is_futile() and not self.schedule.urgent:
            self._boundaries.stop()  # tracing slows Python code down
            if self._child_obstacle != "":
                self.execution.decline(self._last_obstacle)
            self._refuse_pause(self._last_obstacle)
        self.pause.explain_delay(self.execution.obstacle)

    def _refuse_pause(self, obstacle: str) -> None:
        if self.pause.is_pending:
            self.pause.refuse(obstacle)
            self._saver.status_changed.emit()

    def watch(self, library_ready_at: float) -> None:
        def start() -> None:
            if self.schedule.urgent and not self._has_final_attempt:  # an inexact savepoint beats none
                self._has_final_attempt = True
                self._obstacles = {site: why for site, why in self._obstacles.items()
                                   if not isinstance(why, obstacles.Inexact)}
            avoided = set(self._obstacles)
            if self.schedule.snapshot_is_due(True):
                avoided.clear()
            obstacle = self._boundaries.watch(library_ready_at, avoided)
            if obstacle and not self._obstacles and self._loop_obstacle is None:
                self._last_obstacle = self._child_obstacle or obstacle

        self._search_time = 0.0
        self._guarded(start)

    def request_final_save(self, exit_process: Callable[[], None]) -> None:
        """From any thread. exit_process() is called after the best save that the cell can take."""
        self._exit, self.schedule.urgent = exit_process, True
        if stop := self._stop_children:
            _state.call_in_main_thread(stop)
        self.poll()

    def exit_if_stopping(self) -> None:
        """For a cell whose last savepoint is its final one."""
        if self._exit is not None:
            self._exit()

    @property
    def last_obstacle(self) -> str:
        return self.execution.obstacle or self._last_obstacle

    def prepare_savepoint(self) -> None:
        """From the timer's thread."""
        if not self._is_busy and not self._saver.off:
            self._rewrites.poll(self.is_in_loop)

    def review_pause_delay(self) -> None:
        """From the timer's thread."""
        if not self._is_busy:
            self.pause_delay.review(self.pause_delay.is_worthwhile() and self.is_in_loop())

    def is_in_loop(self) -> bool:
        """From any thread."""
        return call_stack.is_in_loop(sys._current_frames()[threading.main_thread().ident or 0], self.code)

    def after_optimizer_step(self) -> None:
        if self.schedule.snapshot_is_due(False) and threading.current_thread() is threading.main_thread():
            self._guarded(lambda: self._save_snapshot("after an optimizer step"))

    def _on_boundary(self, levels: list[Level]) -> None:
        self.pause.raise_if_stopped()
        if is_interrupted := self.interrupts.check():
            self.schedule.postpone()
        with self.pause_delay.boundary():
            if (is_interrupted or self.pause_delay.was_missed()) and not self.schedule.resumable_is_due():
                self._boundaries.stop()
            else:
                self._save_at_boundary(levels)

    def _save_at_boundary(self, levels: list[Level]) -> None:
        if not self._can_save(waiting_max=1):  # after a snapshot, the next iteration may be an epoch away
            self._boundaries.stop()
            return
        site, frame = site_of(levels), levels[-1].frame
        where = f"in the loop on line {frame.f_lineno}"
        try:
            where = (call_stack.describe_launch(levels) or progress.describe_place(levels)
                     or call_stack.describe(levels))
            # An obstacle may have passed, and trying again costs no more than the snapshot.
            if site in self._obstacles and not self.schedule.snapshot_is_due(True):
                self._decline_at(self._obstacles[site], levels)
                self._boundaries.skip(frame)
                return
            if self._awaits_backward(levels):
                return
            self.capturing.emit()
            self.execution.counters = progress.describe_counters(levels)
            frames = position.capture(levels, self.namespace)
        except NotResumable as error:
            self._obstacles[site] = str(error)
            self._decline_at(str(error), levels)
            self._save_snapshot(where)
        else:
            if self.ranks and not self.ranks.meet():
                if not self.schedule.resumable_is_due():
                    self._boundaries.stop()
                return
            is_resumable = self._save(frames, where, lambda found: self._find_obstacle(frames, levels, found))
            self.pause.after_save(where, is_resumable)
            self._saver.status_changed.emit()  # also with the cost of the save
            if self.pause.error is not None:
                if self._boundaries.prepare_to_raise(levels):
                    raise self.pause.error
                return
            if site in self._obstacles and len(levels) > 1:  # the obstacle may end with this call
                self.schedule.allow_retry()
        self.execution.counters = None
        self._boundaries.skip(frame)
        if not self.schedule.resumable_is_due():
            self._boundaries.stop()

    def _awaits_backward(self, levels: list[Level]) -> bool:
        started = time.monotonic()
        if not self._graphs.exist(levels):
            return False
        self._decline_at("an autograd graph was waiting for backward()", levels)
        self._search_time += time.monotonic() - started
        if self._search_time > SEARCH_SHARE * self.schedule.interval and not self.schedule.urgent:
            self._boundaries.skip(levels[-1].frame)
        return True

    # ---- waiting for a command ----

    @property
    def waits_for_runs(self) -> bool:
        return self._stop_children is not None

    @contextlib.contextmanager
    def waiting(self, obstacle: str, stop: Callable[[], None] | None = None) -> Iterator[None]:
        """obstacle: why it has no savepoint in the command, if so. stop() takes the final one."""
        self._child_obstacle, self._stop_children = obstacle, stop
        try:
            with self.execution.work.stopped():
                yield
        finally:
            self._child_obstacle = self._stop_children = None

    @contextlib.contextmanager
    def awaiting_children(self) -> Iterator[None]:
        """A stop of the kernel waits for their savepoints as for its own."""
        self.saving = True
        try:
            yield
        finally:
            self.saving = False

    def on_unfinished_child(self) -> None:
        self.has_unfinished_child = True
        self.schedule.postpone()

    def save_in_call(self, call: types.FrameType, callee: object, where: str) -> bool:
        """Returns whether the cell can continue by calling callee() in place of `call`."""
        def save() -> None:
            levels = call_stack.levels_above(call, self.code, self.shell)
            if self._graphs.exist(levels):
                raise NotResumable("an autograd graph was waiting for backward()")
            frames = position.capture(levels, self.namespace, callee)

            def find_obstacle(found: Findings) -> str | None:
                return Needs(frames, self.namespace, found, levels).find_obstacle(self._missing())

            self._save(frames, where, find_obstacle)

        execution, name = self.execution, self.execution.last_name
        if not self._can_save(waiting_max=math.inf):
            return False
        self._guarded(save)
        self._saver.status_changed.emit()
        is_saved = execution.last_name != name
        if self._child_obstacle is not None:
            self._child_obstacle = "" if is_saved else execution.obstacle
        return is_saved

    # ---- saving ----

    def save_before(self, statement: ast.stmt, compares_all: bool = False) -> bool:
        """Returns whether the cell can continue at `statement`, the next one of `unstarted`.

        The savepoint is provisional: a cell that ends in this process does not offer it.
        """
        def save() -> None:
            assert self.code.root is not None
            if names := self._graphs.find_at_top_level(self.code.root, statement, self.namespace):
                raise NotResumable(f"{names[0]} has an autograd graph that is waiting for backward()")
            frames = position.before_statement(self.code.root, statement, self.namespace)
            if compares_all:
                self._saver.state.note_code(None)
            ahead = [node for node in self.code.root.root.body if node.lineno >= statement.lineno]

            def find_obstacle(found: Findings) -> str | None:
                return Needs(frames, self.namespace, found, [], ahead).find_obstacle(self._missing())

            self._save(frames, f"{BEFORE_LINE} {statement.lineno}", find_obstacle)

        execution = self.execution
        name, has_saved = execution.last_name, execution.has_saved
        if self._saver.can_autosave(math.inf):
            self._guarded(save)
            execution.has_saved, execution.has_provisional = has_saved, True
        return execution.last_name != name

    def _save_snapshot(self, where: str) -> None:
        if self.execution.inexact or self.ranks:  # that savepoint is worth more; ranks only save together
            return
        if self.schedule.snapshot_is_due(self.is_in_loop()) and self._can_save(waiting_max=0):
            self._save(None, where, lambda _: self._last_obstacle)

    def _can_save(self, waiting_max: float) -> bool:
        if self.saving or self.pause.error is not None:
            return False
        must_save = self.schedule.urgent or self.schedule.pausing
        if sender.is_busy() and self.schedule.can_wait():  # otherwise the pause would include the disk's time
            return False
        return self._saver.can_autosave(math.inf if must_save else waiting_max)

    def _save(self, frames: Position | None, where: str,
              find_obstacle: Callable[[Findings], str | None]) -> bool:
        """Returns whether the cell can continue from the savepoint."""
        started, was_writing = time.monotonic(), bool(self._queue.waiting)
        record = AutosaveRecord(self.execution, self.shell, where, lambda: find_obstacle(found))
        self.saving = True
        if self._exit is not None:
            with contextlib.suppress(OSError, ValueError, AttributeError):  # the cell has closed or replaced it
                sys.stdout.flush()
        with self._cells.unfinished(self.count), shielded(in_cell=True), self.execution.saving():
            try:
                if frames is not None:
                    self.namespace[VARIABLE] = {"frames": frames, "where": where, "clocks": moments.now(),
                                                "includes": list(self._saver.coalescer.cells),
                                                "configuration": self.configuration.capture(),
                                                "transcript": self.execution.capture_output(),
                                                "work": self.execution.work.capture(),
                                                "written": self.execution.capture_files()}
                self._saver.state.note_code(self.source)
                if self.schedule.requested or self.schedule.pausing:
                    self._saver.state.note_code(None)  # no later comparison finds what the code does not show
                loop_goes_on = not self.schedule.pausing and not where.startswith(BEFORE_LINE)
                with libraries_held(), run_magic.as_outside_scripts(), findings.collecting() as found:
                    self._rewrites.save(functools.partial(self._saver.save, record), loop_goes_on)
            except BaseException as error:  # a reducer of the notebook may raise anything
                obstacle = f"its state could not be saved ({text_of(error)})"
                if obstacle != self.execution.obstacle:  # the next iteration may try again
                    self._notices.log_error(f"cannot autosave cell [{self.count}]")
                self._decline(obstacle)
                self._queue.record_failure(record, text_of(error))
            finally:
                self.namespace.pop(VARIABLE, None)
                if self.ranks:
                    self.ranks.part(record.resumable)
                if self._exit is not None and (record.resumable or not self.is_in_loop()):
                    self._exit()
                self.saving = False
            self._cells.watch_libraries()
            self.schedule.record_save(started, record.resumable)
            self._saver.state.note_savepoint_cost(self.schedule.expected_cost)
            self.pause_delay.on_save(record.resumable)
            if record.resumable:
                self.interrupts.has_arrived = self.has_unfinished_child = False  # the cell has moved on
        if frames is not None and record.resumable:
            self._review_interval(frames, was_writing)
            self.saved.emit()
        return record.resumable

    def _review_interval(self, frames: Position, was_writing: bool) -> None:
        def find_variable() -> str | None:
            changes = self._changes
            return find_costliest(changes.costs.by_variable(), changes.sizes, frames, self.namespace)

        before = self.long_interval.text
        self.long_interval.on_savepoint(was_writing, find_variable)
        if self.long_interval.text != before:
            self._saver.status_changed.emit()

    def _find_obstacle(self, frames: Position, levels: list[Level], found: Findings) -> str | None:
        obstacle = Needs(frames, self.namespace, found, levels).find_obstacle(self._missing())
        if self.ranks and obstacle is None and (passing := self.ranks.find_obstacle()):
            return passing
        if obstacle is None:
            self._obstacles.pop(site_of(levels), None)
            self._loop_obstacle = None
        else:
            self._obstacles[site_of(levels)] = obstacle
            self._note_obstacle(obstacle, levels)
        return obstacle

    def _missing(self) -> dict[str, str]:
        """Returns why each variable that the last save lacks is not saved."""
        return {**dict.fromkeys(ambient.excluded, "excluded"), **missing_of(self._changes.report)}
