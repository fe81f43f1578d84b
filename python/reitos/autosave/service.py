"""Connects autosave to a host: follows its cells, keeps time, and handles `%reitos continue`."""

from __future__ import annotations

import ast
import contextlib
import dataclasses
import functools
import math
import os
import re
import sys
import types
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NoReturn, Protocol

from reitos import _state
from reitos.autosave import NotResumable
from reitos.autosave.checking.protection import LOAD_FAILURE_CODES
from reitos.autosave.continuing import file_guard, load_failures
from reitos.autosave.continuing.continued_output import (
    AUTOMATIC,
    SUSPENDED,
    ContinuedOutput,
    read_preemption_ticket,
)
from reitos.autosave.files.cell_record import FileRecorder
from reitos.autosave.files.checks import newer_work
from reitos.autosave.files.inputs.recorder import Recorder
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.frames.constants import Constants
from reitos.autosave.frames.transcript import Transcript
from reitos.autosave.records import command, ways
from reitos.autosave.records.command import Command
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.stopping import interrupt_reach, interruption, parking
from reitos.autosave.saving.timeline.execution import AutosaveRecord
from reitos.autosave.saving.timeline.savepoints import Autosave, Savepoints, describe_failure
from reitos.autosave.saving.timing.durability import WriteTerms
from reitos.ipython_api import UsageError
from reitos.patches import import_hooks
from reitos.resources import ranks, resource_requests
from reitos.resources import known_keys
from reitos.state.common import continue_options, resumable_calls
from reitos.state.common.event import Event
from reitos.state.common.event_loop import runs_on
from reitos.state.common.held_interrupts import interruptible
from reitos.state.common.host import CellInfo, CompilationHooks, Host, RunCommand
from reitos.state.common.notices import Notices
from reitos.state.common.record import text_of
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Link, Refusal
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.pytorch import loader_steps
from reitos.state.restoring.checkout import Checkout
from reitos.state.restoring.notebook_cells import NotebookCells
from reitos.state.restoring.recovery import Recovery
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver
from reitos.wording import losses, messages
from reitos.wording.messages import message, render

if TYPE_CHECKING:
    from reitos.autosave.continuing.corrections.policy import Policy
    from reitos.autosave.continuing.rebuild.notebook import CellRebuild
    from reitos.autosave.frames.run_magic import SavedScript
    from reitos.autosave.planning.report import Preview

POLLS_PER_INTERVAL = 20
NOTICE_S = 10
BATCH = "reitos_batch"  # in a request's metadata; see src/cli/runner
SHOWN_PLAN = "reitos_shown_plan"  # likewise: the ID of the only plan that `--apply` accepts
CELLS = "reitos_cells"  # likewise: the code cells of the open notebook, whose edits may be unsaved
STEP_HOOK = "reitos autosave"  # our key among PyTorch's global optimizer hooks

_active: RunningCell | None = None
installed: Autosaver | None = None  # in a kernel
child_programs: ChildPrograms | None = None  # set by the host


def note_renamed_code(copy: types.CodeType, code: types.CodeType) -> None:
    if _active is not None:
        _active.code.add_copy(copy, code)


def forget_parent_cell() -> None:
    """In a forked process that becomes a run of its own."""
    global _active
    _active = None


def _follow_call(call: resumable_calls.Call, frame: types.FrameType) -> Any:
    from reitos.autosave.saving import call_snapshots  # few programs need it
    return call_snapshots.follow(_active, call, frame)


def after_optimizer_step(optimizer: Any, args: Any, options: Any) -> None:
    compiler = getattr(sys.modules["torch"], "compiler", None)
    if getattr(compiler, "is_compiling", bool)():
        return
    if _active is not None:
        loader_steps.note_step()
        _active.witness.training.note_optimizer_step()
        if _active.witness.is_repeating:
            _active.execution.optimizer_steps[id(optimizer)] += 1
        _active.after_optimizer_step()
    ranks.pass_boundary()


def _defers_interrupt(frame: types.FrameType) -> bool:
    if _active is not None and math.isfinite(_active.schedule.interval):
        return _active.interruption.defers(frame)
    interrupt_reach.release_workers()
    return False


def _drop_gaps() -> None:
    if _active is not None:
        _active.rebuilding.drop_gaps()


def _step_hooks() -> dict[Any, Any] | None:
    return getattr(sys.modules.get("torch.optim.optimizer"), "_global_optimizer_post_hooks", None)


def observe_optimizer_steps() -> None:
    """Reports the steps of optimizers to the running cell, once PyTorch is imported. For any thread."""
    hooks = _step_hooks()
    if hooks is not None and not hooks:  # PyTorch cannot be in the middle of an empty table
        hooks[STEP_HOOK] = after_optimizer_step


class Observer(Protocol):
    """Follows the cells of the main thread. Implemented by reitos.demand."""

    def on_request(self, code: str, continued: Autosave | None) -> None: ...

    def on_cell_start(self, cell: RunningCell) -> None: ...

    def before_statement(self, statement: ast.stmt | None, code: types.CodeType) -> None:
        """`statement` is None where no savepoint can precede the code. An exception fails the cell."""

    def on_cell_end(self) -> None: ...


class ChildPrograms(Protocol):
    """Gives savepoints to the programs that a cell starts."""

    def run_command(self, cell: RunningCell, call: types.FrameType, line: str, plainly: RunCommand) -> int:
        """Runs a `!command`, and returns its exit code. `call` is the frame of the shell's system()."""

    def sweep(self, cell: RunningCell, savepoints: Savepoints) -> None:
        """Releases the runs of programs to which no savepoint leads any more."""


class Autosaver:
    """Runs on the main thread, except for the callbacks of the host's timer."""

    def __init__(self, host: Host, link: Link, queue: SaveQueue,
                 changes: Changes, cells: CellTracker, notices: Notices, saver: Saver, recovery: Recovery,
                 checkout: Checkout, notebook: NotebookCells) -> None:
        self._host = host
        self._loop = host.loop
        self._link, self._queue, self._changes = link, queue, changes
        self._cells, self._notices, self._saver = cells, notices, saver
        self._recovery, self._checkout, self._notebook = recovery, checkout, notebook
        self._constants = Constants()
        saver.savepoint_requested.subscribe(_drop_gaps)
        self._requested_interval = os.environ.pop("REITOS_STATE_AUTOSAVE", "")
        self.interval = 0.0  # seconds; 0: no autosaves
        self.write_terms = WriteTerms()
        queue.outcome.subscribe(AutosaveRecord.on_outcome)
        resumable_calls.follow = _follow_call
        ranks.follow_groups(self._add_step_hook)
        files = WrittenFiles(link.path, host.timer, notices)
        self._file_recorder = cells.watch.files = FileRecorder(files)
        recorder = Recorder(self._file_recorder.activity, files.data, host.is_script)
        recorder.install()
        recorder.lookups.written.subscribe(lambda path, cause: file_guard.note_state_file(_active, path, cause))
        cells.watch.data = os.path.join(files.data, "")
        self.savepoints = Savepoints(link, cells, saver, files)
        self.info: CellInfo | None = None  # of the running cell
        self._armed: Autosave | None = None  # the next cell continues from it
        self._command = Command()  # the request for that
        self._is_in_other_cell = False  # that request's cell has only the command
        self.failure: str | None = None  # why the running cell cannot continue
        self.preview: Preview | None = None  # the plan at which the present request has stopped
        self._lookup_error: Exception | None = None  # why the present request's command was not replaced
        self._dry_run: tuple[Autosave, Command] | None = None  # what the next cell is to show the plan of
        self._answer = contextlib.ExitStack()  # keeps the user's choice in the environment until the cell ends
        self._transcript: Transcript | None = None  # a script has none
        self._output: ContinuedOutput | None = None  # while a cell continues
        self._rebuild: CellRebuild | None = None  # while a notebook's cell continues in that way
        self._on_error: Callable[[BaseException | None], None] | None = None  # while it continues in any way
        self._timer_is_set = False
        self.observer: Observer | None = None
        self._polls_for_pause = False
        self.cell_started: Event[RunningCell] = Event()
        self.cell_ending: Event[BaseException | None] = Event()  # in a kernel, with the cell's error
        self.run_plainly: Callable[[str], int] = os.system  # IPython's own, after install()

    def follow_run_magic(self) -> None:
        """Lets scripts under %run take savepoints. Call it before a restore binds %matplotlib's runner."""
        from reitos.autosave.frames.run_magic import RunMagic
        RunMagic(self._host.ipython, lambda: _active is not None and runs_on(self._loop), self._next_script,
                 self._transform, self._on_compiled)

    @property
    def running(self) -> RunningCell | None:
        return _active

    def on_welcome(self, message: dict[str, Any]) -> None:
        self.savepoints.files.on_welcome(message)
        self.write_terms.bytes_per_day = message.get("write_budget", 0)
        self.interval = message["autosave_interval"]
        try:
            self.interval = max(0, float(self._requested_interval or self.interval))
        except ValueError:
            self._notices.log("ignoring REITOS_STATE_AUTOSAVE, which is not a number")

    def install(self, transcript: Transcript | None = None) -> None:
        """Starts to follow the host's cells. With a transcript, savepoints include the cell's output."""
        global installed
        self._transcript = transcript
        interruption.FILTER.install(_state.filter_interrupts, _defers_interrupt)
        self._host.observe_compilation(CompilationHooks(self._transform, self._on_compiled, note_renamed_code))
        if run_plainly := self._host.intercept_commands(self._run_command):
            self.run_plainly = run_plainly
            installed = self

    def _run_command(self, line: str) -> int:
        """A kernel that moves between GPU jobs would leave the command's runs behind."""
        is_wanted = _active and runs_on(self._loop) and not self.observer and not self._saver.off
        if child_programs is None or not is_wanted:
            return self.run_plainly(line)
        assert _active is not None
        return child_programs.run_command(_active, sys._getframe(1), line, self.run_plainly)

    @staticmethod
    def _next_script() -> SavedScript | None:
        from reitos.autosave.frames.position import Resumption
        resumption = _active and _active.resumption
        return resumption.next_script() if isinstance(resumption, Resumption) else None

    def _request_part(self, part: str) -> dict[str, Any]:
        return self._host.request().get(part) or {}

    # ---- cells ----

    def on_cell_start(self, info: CellInfo) -> None:
        global _active
        if self.info is not None or not runs_on(self._loop):
            return  # a cell that another one runs, or a subshell's
        if self._dry_run:
            found, request = self._dry_run
            self._dry_run = None
            self.preview = self.make_preview(found, request)
            return
        armed = self._armed if self._continues(info.raw_cell) else None
        self._armed = None
        if armed and self._starts_plainly(armed):
            armed = None
        if armed:
            self._cells.note_other_code()
        self._file_recorder.is_continued = armed is not None
        can_observe = self._host.can_observe(info)
        is_wanted = self.observer or self.interval and not self._saver.off
        if not armed and not (is_wanted and info.store_history and can_observe):
            return
        if not armed and self._needs_no_savepoints():
            self.savepoints.has_just_finished = False
            return
        self.info = info
        if armed and armed.cell_id and self._is_in_other_cell:
            info.cell_id = armed.cell_id  # so that later savepoints lead to the cell's next correction
        continued = armed and dataclasses.replace(armed, source=info.raw_cell)
        execution = self.savepoints.begin(continued, self._transcript, getattr(info, "cell_id", None))
        _active = RunningCell(self._host, self._queue, self._changes, self._cells, self._notices, self._saver,
                              self.interval or math.inf, execution)
        _active.durability.terms = self.write_terms
        if self._transcript:
            self._transcript.begin(str(self._request_part("header").get("msg_id", "")))
        if armed:
            with interruptible():
                self._load(armed, _active)
            self._report_load_to_runner()
        if self.observer:
            self.observer.on_cell_start(_active)
        self.cell_started.emit(_active)
        if _step_hooks():  # the timer could not add ours while another hook runs
            self._add_step_hook()
        if self.interval and not self._timer_is_set:
            self._timer_is_set = True
            self._host.timer.schedule(self._set_timer)

    def _needs_no_savepoints(self) -> bool:
        """Returns whether the cell has no place for a savepoint, and concerns no earlier run or batch."""
        if not self._cells.is_plain or self.observer or BATCH in self._request_part("metadata"):
            return False
        return not self.savepoints.has_unfinished

    def _transform(self, tree: Any) -> Any:
        if _active is None or not runs_on(self._loop):
            return tree
        try:
            if self.failure is None:
                _active.transform(tree)
        except NotResumable as error:
            self.failure = message("cannot-continue", why=error)
        except Exception as error:  # IPython would not end the cell
            self._notices.log_error("cannot prepare a cell")
            if _active.resumption is not None:
                self.failure = message("continuing-failed", why=text_of(error))
        if self.failure is not None:  # it must not run from its start unasked
            tree.body = [ast.Expr(self._constants.call(self, "fail"))]
            ast.fix_missing_locations(tree)
        return tree

    def _on_compiled(self, tree: ast.AST, code: types.CodeType) -> types.CodeType:
        code = self._constants.bind(code)
        if _active is not None:
            _active.code.add_code(tree, code)
            if self.observer and _active.code.root and _active.code.body_of(code) is _active.code.root:
                statement = vars(tree)["body"][0]  # IPython compiles each one just before it runs
                self.observer.before_statement(statement if statement in _active.unstarted else None, code)
        return code

    def fail(self) -> NoReturn:
        assert self.failure is not None
        self._recovery.report_untold()
        is_batch = BATCH in self._request_part("metadata")
        raise UsageError(render(self.failure, messages.BATCH if is_batch else messages.CELL))

    def on_cell_end(self, result: Any) -> None:
        """Ends the running cell, unless IPython's `result` is that of a cell that it has run."""
        if result is not None and self.info is not None and result.info is not self.info:
            return
        if runs_on(self._loop):
            error = getattr(result, "error_in_exec", None)
            if _active is not None and error is not None:
                _active.witness.on_error(error)
            self.cell_ending.emit(error)
        self.end_cell(succeeded=bool(result and result.success))

    def end_cell(self, succeeded: bool) -> None:
        """Stops taking savepoints of the running cell."""
        global _active
        if not runs_on(self._loop):
            return
        self._end_rebuild(None)
        self._on_error = None
        cell, _active, self.info = _active, None, None
        self.failure = None
        self._answer.close()
        if self._output is not None:
            self._output.end()
            self._output = None
        if self._transcript:
            self._transcript.end()
        if cell is not None:
            cell.close()
            cell.protection.warnings.end(has_finished=succeeded and not self.savepoints.has_stopped_early)
            if self.observer:
                self.observer.on_cell_end()
            self._constants.clear()
            if not ranks.is_in_group():
                (_step_hooks() or {}).pop(STEP_HOOK, None)
            self.savepoints.end(succeeded=succeeded)
            if child_programs and (cell.has_children or self.savepoints.has_released):
                child_programs.sweep(cell, self.savepoints)

    def request_final_save(self, exit_process: Callable[[], None]) -> RunningCell | None:
        """From any thread. Returns the running cell if it may reach a savepoint."""
        cell, hooks = _active, _step_hooks()
        if cell is None or cell.rebuilding.is_setting_up:
            return None
        if not (hooks is not None or cell.is_in_loop() or cell.waits_for_runs or cell.follows_snapshots):
            return None
        cell.request_final_save(exit_process)
        if not hooks:  # as in _on_timer()
            self._add_step_hook()
        return cell

    # ---- the timer ----

    def _set_timer(self) -> None:
        self._host.timer.call_later(max(self.interval, 0.02) / POLLS_PER_INTERVAL, self._on_timer)

    def _on_timer(self) -> None:
        self._timer_is_set = False  # first, so that a cell that starts now sets its own timer or is seen here
        cell = _active
        if cell is None or self._timer_is_set or not self.interval:
            return
        self._timer_is_set = True
        self._set_timer()
        self._saver.health.poll()
        # Another number of ranks must know which of a script's batches have reached a step.
        is_needed = cell.poll() or (self._host.is_script and loader_steps.has_pass())
        if is_needed and not _step_hooks():  # PyTorch cannot be in the middle of an empty table
            self._add_step_hook()
        file_guard.poll_unsaved_time(cell)
        cell.durability.poll()
        cell.protection.poll()
        cell.preemption.review()
        cell.review_pause_delay()
        cell.prepare_savepoint()
        if not self._polls_for_pause:
            self._poll_for_pause(cell)

    def _poll_for_pause(self, cell: RunningCell) -> None:
        if cell is not _active:
            cell.pause_delay.withdraw()  # it may have ended during the review
            cell.parking.withdraw()
        elif cell.pause_delay.poll() or cell.parking.poll():
            cell.poll()
        self._polls_for_pause = cell.pause_delay.is_requested or cell.parking.is_offered
        if self._polls_for_pause:
            self._host.timer.call_later(parking.POLL_S, self._poll_for_pause, cell)

    @staticmethod
    def _add_step_hook() -> None:
        if (hooks := _step_hooks()) is not None:
            hooks[STEP_HOOK] = after_optimizer_step

    # ---- continuing ----

    def arm(self, autosave: Autosave, request: Command) -> None:
        """The next cell continues from it, if it has its source or that of `request`, or is a batch run's."""
        assert autosave.obstacle is None
        self._armed, self._command, self._is_in_other_cell = autosave, request, False

    def make_preview(self, autosave: Autosave, request: Command) -> Preview:
        """Returns the plan for continuing with `request.source`, and changes nothing. Call it between cells."""
        from reitos.autosave.planning.report import Preview
        global _active
        assert request.dry_run and request.source is not None and _active is None
        own_source = self._cells.source
        self._cells.source = request.source
        self._command = request
        self.preview = None
        with self.savepoints.on_trial(), contextlib.redirect_stdout(sys.stderr):  # imports may print
            execution = self.savepoints.begin(autosave, None, autosave.cell_id)
            cell = RunningCell(self._host, self._queue, self._changes, self._cells, self._notices, self._saver,
                               math.inf, execution)
            _active = cell
            try:
                with interruptible():
                    self._load(autosave, cell)
                assert self.failure is not None
                return self.preview or Preview.without_plan("impossible", self.failure)
            finally:
                self.end_cell(succeeded=False)
                self._cells.source = own_source

    def _continues(self, source: str) -> bool:
        if self._armed is None:
            return False
        return source in (self._armed.source, self._command.source) or BATCH in self._request_part("metadata")

    def _starts_plainly(self, autosave: Autosave) -> bool:
        """Returns whether a batch notebook's cell runs from its first line, to keep newer work, and says so."""
        metadata = self._request_part("metadata")
        if BATCH not in metadata or read_preemption_ticket(metadata):
            return False
        if self._command.earlier_cells:  # only loading the savepoint applies their corrections
            return False
        newer = newer_work.find_unless_waived(autosave.undo_log, self.savepoints.files)
        if newer is None or not newer.supersedes:
            return False
        self._notices.show(newer.describe_plain_start(autosave.time), loud=True)
        return True

    def _report_load_to_runner(self) -> None:
        """Lets `reitos run` start a notebook's cell again if its savepoint has not loaded, and only then."""
        metadata = self._request_part("metadata")
        if BATCH not in metadata or read_preemption_ticket(metadata):
            return
        if self.failure is None:
            self._host.await_output(NOTICE_S)  # a crash before its notice counts as one of the load
        elif why := load_failures.find_cause(self.failure):
            self.failure = message("cell-savepoint-not-loaded", why=why)

    def _policy(self, request: Command, metadata: dict[str, Any]) -> Policy:
        from reitos.autosave.continuing.corrections.policy import Policy
        if read_preemption_ticket(metadata):
            return Policy.NONE
        if BATCH in metadata or self._host.is_script:
            return Policy.NOT_RUN
        if request.was_accepted:
            return Policy.ALL
        if request.as_saved or AUTOMATIC in metadata or SUSPENDED in metadata:
            return Policy.NONE
        return Policy.ALL

    def on_request(self, content: dict[str, Any], metadata: dict[str, Any]) -> None:
        if runs_on(self._loop):
            self.preview = self._dry_run = self._lookup_error = None
        self._replace_command(content, metadata)
        if self.observer and not content.get("silent") and runs_on(self._loop):
            self.observer.on_request(content.get("code", ""), self._armed)

    def _replace_command(self, content: dict[str, Any], metadata: dict[str, Any]) -> None:
        """Replaces the code `%reitos continue` with the interrupted cell. Errors are left to the magic."""
        from reitos.autosave.continuing.corrections.policy import Policy
        code = content.get("code", "")
        request = command.parse(code)
        if not request or content.get("silent") or not runs_on(self._loop):
            return
        if AUTOMATIC in metadata or SUSPENDED in metadata:
            request = dataclasses.replace(request, is_automatic=True)
        elif continue_options.AS_SAVED in continue_options.chosen() and not request.apply:
            request = dataclasses.replace(request, as_saved=True)
        if entries := _read_client_cells(metadata):
            self._notebook.on_client_cells(entries)
        if request.dry_run:
            content["code"] = command.without_source(code)
        try:
            found = self.savepoints.choose(request.version, request.inexact)
            if found and found.inexact and (request.apply or request.dry_run):
                found = dataclasses.replace(found, obstacle=None)  # it becomes a line of the plan
            if found and found.obstacle:
                self._recovery.withdraw_notice()  # it would suggest this very command
            elif found and (request.dry_run or same_request(code, found.source)):
                self._saver.flush_large_saves()  # the state is about to be replaced
                source = found.source
                if self._policy(request, metadata) is not Policy.NONE:
                    from reitos.autosave.continuing.corrections import edited_cell
                    source, note = edited_cell.find(found, request, metadata, self._notebook, self._saver.ask,
                                                    has_stopped_here=self.savepoints.has_ended_run)
                    request = dataclasses.replace(request, source_note=note)
                from reitos.autosave.continuing.setup import notebook_acceptance
                request, source = notebook_acceptance.complete(request, source, found, self._notebook,
                                                               self._checkout)
                if request.dry_run:  # the history must not get the code of a cell that does not run
                    self._dry_run = found, dataclasses.replace(request, source=source)
                    return
                content["code"] = source
                self.arm(found, dataclasses.replace(request, source=source))
                self._is_in_other_cell = request.source is None
        except (Refusal, Closed) as error:
            self._lookup_error = error

    def run_magic(self, *words: str) -> None:
        """`%reitos continue`, if on_request() did not replace it."""
        request = command.parse_words(words)
        if request is None:
            raise UsageError(command.USAGE)
        found = self.savepoints.choose(request.version, request.inexact)
        if found and found.inexact and request.dry_run and self.preview:
            found = found.accepting_inexact()
        if found and self._lookup_error:
            failure = message("continuing-failed", why=self._lookup_error)
            advice = "" if request.as_saved else message("try-saved-code")
            raise UsageError(losses.join([failure, advice], ". "))
        if request.dry_run:
            self._show_preview(found, request)
            return
        if found is None:
            self._report_no_savepoint()
            return
        if found.obstacle is None:
            raise UsageError(message("continue-needs-own-cell", count=found.count, command=found.command))
        if found.inexact:
            why = message("savepoint-inexact", why=found.inexact)
            raise UsageError(losses.join([message("cannot-continue", why=why), "."], ""))
        if found.is_opened:  # its variables are there already
            raise UsageError(losses.join([message("cannot-continue", why=found.obstacle), "."], ""))
        from reitos.autosave.continuing import continuation
        try:
            notes, has_locals = continuation.restore_snapshot(self._checkout, found, request)
        except NotResumable as error:
            raise UsageError(message("snapshot-not-restored", why=error)) from None
        self.savepoints.on_snapshot_restored(found, has_locals)
        if has_locals:
            notes.append(message("snapshot-has-locals", version=found.version))
        print(message("snapshot-restored", count=found.count, savepoint=found.describe()), *notes, sep="\n")
        start_over = f"; to start over, first run `%reitos checkout {found.parent}`" if found.parent else ""
        # An error, so that queued cells do not go on with an unfinished result.
        raise UsageError(message("snapshot-cannot-continue", why=found.obstacle, advice=start_over))

    def _show_preview(self, found: Autosave | None, request: Command) -> None:
        from reitos.autosave.planning.report import Preview
        if found is None:
            self.preview = Preview.without_plan("no-savepoint", message("dry-run-without-savepoint"))
        elif found.obstacle:
            why = message("savepoint-inexact", why=found.inexact) if found.inexact else found.obstacle
            self.preview = Preview.without_plan("impossible", message("cannot-continue", why=why))
        elif self.preview is None:
            raise UsageError(message("continue-needs-own-cell", count=found.count,
                                     command=f"{found.command} {command.DRY_RUN}"))
        print(self.preview.format(messages.CELL, request.as_json))
        has_loaded = found is not None and not found.obstacle
        if has_loaded and self._changes.whole and not self._saver.off:
            # The load has dropped what later saves compare with, and a lone command is not saved.
            self._saver.savepoint(0)

    def _report_no_savepoint(self) -> None:
        """An error stops the queued cells, which may need the work of a cell that was lost."""
        rule: str = message("first-savepoint-not-due", seconds=self.interval)
        if not self.interval or self._saver.off:
            rule = message("no-automatic-savepoints")
        elif self._queue.complaint:
            rule = describe_failure(self._queue.complaint)
        text = message("nothing-to-continue", why=self.savepoints.why_none or rule)
        is_automatic = AUTOMATIC in self._request_part("metadata")
        if self.savepoints.has_just_finished:
            print(message("previous-cell-finished"))
        elif continue_options.IF_SAVED in continue_options.chosen() and not is_automatic:
            print(text)
        else:
            raise UsageError(losses.join([text, message("run-interrupted-cell")], " "))

    def _is_restart(self) -> bool:
        """Returns whether a cell continues as saved without a request, as after a crash or a requeue."""
        if BATCH in self._request_part("metadata") and self._command.as_saved:
            return os.environ.get("SLURM_RESTART_COUNT", "0") != "0"
        return self._command.is_automatic

    def _export_answer(self) -> None:
        """Puts the command's answer to the plan into the environment, where the cell's programs find it too."""
        metadata = self._request_part("metadata")
        if BATCH in metadata and not read_preemption_ticket(metadata):  # `reitos run` has done so
            return
        if self._command.kept:
            self._answer.enter_context(continue_options.answering(continue_options.KEPT, ""))
        if self._command.was_accepted:
            self._answer.enter_context(continue_options.answering(continue_options.APPLY,
                                                                  continue_options.EARLIER_PLAN))
        elif self._command.apply:
            shown = re.sub(r"\W", "_", str(metadata.get(SHOWN_PLAN, ""))[:64], flags=re.ASCII)
            self._answer.enter_context(continue_options.answering(continue_options.APPLY, shown))
        elif self._command.as_saved or self._command.is_automatic:
            self._answer.enter_context(continue_options.answering(continue_options.AS_SAVED, ""))

    def _load(self, autosave: Autosave, cell: RunningCell) -> None:
        from reitos.autosave.continuing.corrections.policy import Policy
        from reitos.autosave.planning.consent import PlanStopped
        from reitos.autosave.planning.report import Preview
        from reitos.state.objects import generators
        self.failure = message("loading-interrupted")  # unless it gets to the end
        # The host has imported these already, if it expects to continue; see script/common/preload.py.
        from reitos.autosave.continuing import answers, continuation
        from reitos.autosave.continuing.corrections.corrections import Corrections
        from reitos.autosave.continuing.corrections.frames import PlaceGone
        from reitos.autosave.continuing.corrections.suspended import LoadAgain
        self._export_answer()
        self._recovery.withdraw_notice()
        # The first savepoint after a rebuild must already know which loop trains.
        cell.rebuilding.loaded.subscribe(observe_optimizer_steps)
        self._output = ContinuedOutput(self._host, self._notices, self._transcript,
                                       self._request_part("metadata"), self._command.source_note)
        policy = self._policy(self._command, self._request_part("metadata"))
        corrections = Corrections(self._host, self._host.transform_tree, self._constants, policy,
                                  autosave.count, autosave.source, cell.source)
        corrections.earlier_cells = self._command.earlier_cells
        load = functools.partial(continuation.load, self._checkout, self._output, self._constants, autosave,
                                 cell, self._command, corrections)
        try:
            known_keys.require(autosave.source, NotResumable)
            if why := self._command.rebuilds_because:
                from reitos.autosave.continuing.rebuild.attempt import Attempt
                kind = Attempt
                if autosave.resize:
                    from reitos.autosave.continuing.resizing.attempt import ResizeAttempt
                    kind = ResizeAttempt  # it ends a pass of its set-up at the first step
                    import_hooks.when_imported("torch.optim.optimizer", lambda _: observe_optimizer_steps())
                kind(self._checkout, self._output, self._constants, autosave, cell, self._command,
                     corrections).begin(why)
                self.failure = None
                return
            if self._rebuild_first(autosave, cell):
                return
            try:
                try:
                    work = load()
                except LoadAgain as again:
                    with generators.translating(again.places):
                        work = load()
            except NotResumable as error:
                if self._rebuild_instead(autosave, cell, messages.reason_of(error)):
                    return
                raise
            self._follow_restored(cell)
            observe_optimizer_steps()  # the result counts them
            if work and SUSPENDED not in self._request_part("metadata"):  # a move to a GPU job spares nothing
                from reitos.autosave.continuing import spared_work
                spared_work.record(cell, work, is_script=self._host.is_script)
            if self._command.was_accepted:  # the cell's programs may have newer changes
                self._answer.close()
            elif self._is_restart() and (drift := answers.describe_drift(cell)):
                self._notices.show(drift, False)  # the shim passes it to `notify-command`
            cell.protection.on_continued()
            self.failure = None
        except PlanStopped as stopped:
            self.failure = messages.reason_of(stopped)
            self.preview = Preview(self.failure, stopped.record)
        except NotResumable as error:
            if not self._command.dry_run and losses.code_of(messages.reason_of(error)) in LOAD_FAILURE_CODES:
                cell.protection.on_failed_continuation(messages.reason_of(error))
            is_edited = cell.source != autosave.source or corrections.earlier_cells
            if is_edited and BATCH in self._request_part("metadata"):  # src/cli/runner/nbrun.c acts on the code
                code = "edit-restarts-cell" if isinstance(error, PlaceGone) else "edit-refused"
                self.failure = message(code, why=error)
                return
            sentences = [message("cannot-continue", why=error)]
            if corrections.has_refused and policy is Policy.ALL:
                sentences.append(message("try-saved-code"))
            self.failure = losses.join([*sentences, autosave.previous_hint()], ". ")
        except Exception as error:
            self._notices.log_error("cannot load an autosave")
            refusal = message("savepoint-not-loaded", why=text_of(error))
            self.failure = losses.join([refusal, autosave.previous_hint()], ". ")

    # ---- rebuilding a notebook's cell (rebuild/notebook.py) ----

    def _rebuild_first(self, autosave: Autosave, cell: RunningCell) -> bool:
        """Returns False if the savepoint is to be restored. Raises what continuation.load() does."""
        from reitos.autosave.planning.consent import PlanStopped
        if self._host.is_script:
            return False
        from reitos.autosave.continuing.rebuild import notebook_way
        why = notebook_way.find_reason(autosave, cell, BATCH in self._request_part("metadata"),
                                       self._command.version)
        # A run that has failed in this process has its own cause, unless an earlier way was blamed for that.
        if self.savepoints.live_key != cell.execution.key or notebook_way.list_failures(autosave):
            self._on_error = functools.partial(notebook_way.review_error, cell)
        if not why:
            return False
        if not autosave.gaps and ways.is_allowed(continue_options.RESTORE):
            return self._try_rebuilding(autosave, cell, why)
        from reitos.autosave.continuing.rebuild.notebook import Edited
        try:
            self._rebuild_cell(autosave, cell, why)
        except PlanStopped:
            raise
        except NotResumable as error:
            sentences = [message("cannot-continue", why=error), notebook_way.describe_ways_out(autosave)]
            self.failure = losses.join(sentences, ". ")
            if isinstance(error, Edited) and BATCH in self._request_part("metadata"):
                self.failure = message("edit-restarts-cell", why=error)
        return True

    def _rebuild_instead(self, autosave: Autosave, cell: RunningCell, why: str) -> bool:
        """Returns whether a savepoint that could not be restored, because of `why`, is being rebuilt."""
        if self._host.is_script or not ways.is_allowed(continue_options.REBUILD) or autosave.inexact:
            return False
        if read_preemption_ticket(self._request_part("metadata")):  # nobody has asked to run cells again
            return False
        from reitos.autosave.continuing.rebuild import notebook_way
        if losses.code_of(why) not in LOAD_FAILURE_CODES:
            return False
        failed = {**notebook_way.list_failures(autosave),
                  continue_options.RESTORE: message("restoring-fails", why=why)}
        reason = notebook_way.list_ways(autosave, failed).rebuilds_because
        return bool(reason) and self._try_rebuilding(autosave, cell, reason)

    def _try_rebuilding(self, autosave: Autosave, cell: RunningCell, why: str) -> bool:
        """Returns False, with nothing changed, if the set-up cannot start."""
        from reitos.autosave.planning.consent import PlanStopped
        if self._command.dry_run:
            return False
        try:
            self._rebuild_cell(autosave, cell, why)
        except (NotResumable, PlanStopped) as error:
            self._notices.log(f"cell [{autosave.count}] is not rebuilt, because {error}")
            return False
        return True

    def _rebuild_cell(self, autosave: Autosave, cell: RunningCell, why: str) -> None:
        """Prepares the cell to run its set-up, and runs the earlier cells of that."""
        from reitos.autosave.continuing.rebuild.attempt import Attempt
        from reitos.autosave.continuing.rebuild.notebook import CellRebuild, RebuildFailed
        assert self._output is not None
        attempt = Attempt(self._checkout, self._output, self._constants, autosave, cell, self._command)
        rebuild = CellRebuild(self._checkout, self.savepoints, autosave, cell, self._command, attempt)
        rebuild.prepare(why)
        self._rebuild = rebuild
        try:
            rebuild.run_earlier_cells(_without_active_cell)
        except RebuildFailed as error:
            self._end_rebuild(error)
        else:
            self.failure = None

    def _follow_restored(self, cell: RunningCell) -> None:
        """Distrusts restoring after a difference. A run that has failed here has its own cause."""
        if not self._host.is_script and self.savepoints.live_key != cell.execution.key:
            from reitos.autosave.continuing.rebuild import notebook_way
            notebook_way.follow_restored(cell)

    def _end_rebuild(self, error: BaseException | None) -> bool:
        """Returns whether the cell's set-up has failed, and then sets `failure`."""
        rebuild, self._rebuild = self._rebuild, None
        failure = rebuild.end(error) if rebuild else None
        if failure:
            self.failure = failure
        return bool(failure)

    def before_cell_end(self, result: Any) -> None:
        """Turns a set-up that has not come to its loop into a refusal. `result` is IPython's."""
        error = result.error_in_exec or result.error_before_exec
        if self._on_error and self.failure is None:
            self._on_error(error)
        if not self._end_rebuild(error):
            return
        self._report_load_to_runner()
        try:
            self.fail()
        except UsageError as refusal:
            result.error_in_exec = refusal
            self._host.ipython.showtraceback()


@contextlib.contextmanager
def _without_active_cell() -> Iterator[None]:
    global _active
    cell, _active = _active, None
    try:
        yield
    finally:
        _active = cell


def _read_client_cells(metadata: dict[str, Any]) -> list[dict[str, Any]]:
    """Returns the cells that a request has brought. If they are malformed, the notebook's file is used."""
    entries = metadata.get(CELLS)
    if not isinstance(entries, list):
        return []
    for entry in entries:
        if not isinstance(entry, dict) or not all(isinstance(entry.get(key), str) for key in ("id", "source")):
            return []
    return entries


def same_request(code: str, source: str) -> bool:
    return resource_requests.request_line(code) == resource_requests.request_line(source)
