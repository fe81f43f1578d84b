"""Passes IPython's events to the parts that save and restore state, and schedules the save after a cell.

A handler that a subshell calls only leaves a note for the kernel's loop.
"""

from __future__ import annotations

import asyncio
import time
import types
from collections.abc import Callable
from typing import Any

from reitos.analysis import plain_cells
from reitos.autosave.saving.timeline.savepoints import Savepoints
from reitos.autosave.service import Autosaver
from reitos.kernel import failed_frames
from reitos.kernel.cell_outcome import CellOutcome
from reitos.kernel.final_save import FinalSave
from reitos.kernel.quiet_process import QuietProcess
from reitos.kernel.status_file import StatusFile
from reitos.resources import gate
from reitos.state.common.command_cells import ONLY_COMMAND
from reitos.state.common.event_loop import runs_on
from reitos.state.common.held_interrupts import interruptible
from reitos.state.common.host import Host
from reitos.state.common.mark import Mark
from reitos.state.common.notices import Notices
from reitos.state.common.record import Cell, Savepoint
from reitos.state.common.visibility import is_hidden
from reitos.state.objects import folder_walks, restored_threads
from reitos.state.restoring.recovery import Recovery
from reitos.state.saving.background_check import BackgroundCheck
from reitos.state.saving.cell_tracker import CellTracker
from reitos.state.saving.changes import Changes
from reitos.state.saving.coalesce import can_share_save
from reitos.state.saving.outlook import Outlook
from reitos.state.saving.saver import Saver


class SaveScheduler:
    """Decides what follows code that has run: a save of its own, or the background check."""

    def __init__(self, host: Host, loop: asyncio.AbstractEventLoop, changes: Changes, cells: CellTracker,
                 saver: Saver, background: BackgroundCheck, recovery: Recovery, savepoints: Savepoints) -> None:
        self._host, self._loop, self._changes, self._cells = host, loop, changes, cells
        self._saver, self._background = saver, background
        self._recovery, self._savepoints = recovery, savepoints
        self.is_exempt: Callable[[str], bool] = lambda source: False  # the cell needs no version
        saver.model_files.lost.subscribe(self.ran_outside_cells)

    def ran_outside_cells(self) -> None:
        """Lets the background check find what such code changes, also in restored variables."""
        saver = self._saver
        if self._recovery.deferred:
            return
        if saver.last is None and not self._cells.has_undurable_cells():  # a lost cell would count as saved
            saver.state.adopt(Savepoint(self._host.namespace["_ih"][-1], None, self._cells.count - 1,
                                        self._host))
        self._changes.foreign.clear()
        self._background.restart()

    def before_request(self, request: dict[str, Any], outlook: Outlook) -> None:
        """Saves the earlier cells, unless their save can wait for the request that is about to run."""
        with self._cells.unfinished():  # IPython 9 has counted the cell already, which would hide its loss
            self._saver.before_request(can_share_save(request), outlook)
            if outlook is Outlook.LONG:
                self._background.before_long_cell()

    def _is_probe(self, source: str) -> bool:
        """Whether the request that has ended was a tool's own. Some clients send the user's work as hidden
        requests, so one that assigns a variable is a cell. The background check finds other changes."""
        if not is_hidden(self._host.request()) or source.lstrip().startswith("%reitos"):
            return False
        namespace = self._host.namespace
        assigned = namespace.keys() & self._cells.watch.fields().get("writes", ())
        return all(name.startswith("_") or type(namespace[name]) is types.ModuleType for name in assigned)

    def ran_cell(self, result: Any) -> None:
        saver, on_loop = self._saver, runs_on(self._loop)
        if self._changes.late is not None:
            self._changes.late.passive = False
        source = result.info.raw_cell if result else self._cells.source
        if on_loop:
            self._cells.busy = False
        if not ONLY_COMMAND.fullmatch(source):
            saver.state.note_code(source)
            if self._recovery.deferred or self._is_probe(source) or self.is_exempt(source):
                if not self._changes.whole:  # there is a version to compare with
                    self._loop.call_soon_threadsafe(self.ran_outside_cells)
            elif source.strip() and not self._saver.off and not self._recovery.would_hide_state(result):
                cell = Cell(source, self._cells.began, result, self._host)
                cell.execution_key, cell.earlier_seconds = self._savepoints.identify_cell(self._cells.began)
                self._savepoints.retire_with(cell)
                saver.state.schedule(cell)
                if self._cells.began is not None:
                    saver.coalescer.note_cell(time.monotonic() - self._cells.began[1])
                    saver.forecaster.note_run(source, cell.seconds, succeeded=cell.error is None)
                gate.set_save_pending(True)
                later = self._loop.call_soon if on_loop else self._loop.call_soon_threadsafe
                later(saver.save_due, saver.defer)
        if on_loop:
            saver.stranded.watch()


class RequestEvents:
    """Handles the events that IPython fires for every execution, including silent ones and comm messages."""

    def __init__(self, kernel: Any, loop: asyncio.AbstractEventLoop, cells: CellTracker, mark: Mark,
                 saver: Saver, status_file: StatusFile, scheduler: SaveScheduler) -> None:
        self._kernel, self._loop, self._cells, self._mark = kernel, loop, cells, mark
        self._saver, self._status_file, self._scheduler = saver, status_file, scheduler

    async def on_dismiss_request(self, stream: Any, ident: Any, request: dict[str, Any]) -> None:
        self._status_file.dismiss_unfinished()
        self._kernel.session.send(stream, "reitos_dismiss_reply", {"status": "ok"}, request, ident)

    def on_pre_execute(self) -> None:
        if not runs_on(self._loop):
            return
        if self._cells.silent:
            self._saver.state.note_code(None)
        self._cells.busy = self._cells.silent = True
        request = self._kernel.get_parent("shell")
        request_id = (request.get("header") or {}).get("msg_id", "-")
        outlook = self._saver.predict(str((request.get("content") or {}).get("code", "")))
        if outlook is Outlook.LONG:  # after a crash in this save, the cell must not run on older variables
            self._mark.set_request(request_id)
        self._scheduler.before_request(request, outlook)
        self._cells.is_plain = False
        if (request.get("content") or {}).get("silent"):
            self._cells.note_other_code()
        self._mark.set_request(request_id)
        self._status_file.record_request(request_id)

    def on_post_execute(self) -> None:
        if self._cells.silent or not runs_on(self._loop):
            self._cells.note_other_code()
        if self._cells.silent and runs_on(self._loop):
            self._cells.busy = False
            self._saver.stranded.watch()
            self._scheduler.ran_outside_cells()


class CellStart:
    def __init__(self, shell: Any, loop: asyncio.AbstractEventLoop, changes: Changes, cells: CellTracker,
                 notices: Notices, recovery: Recovery, autosave: Autosaver, final_save: FinalSave,
                 outcome: CellOutcome) -> None:
        self._shell = shell
        self._loop, self._changes, self._cells, self._notices = loop, changes, cells, notices
        self._recovery, self._autosave = recovery, autosave
        self._final_save, self._outcome = final_save, outcome
        self._process = QuietProcess(shell, loop)
        cells.surroundings.is_quiet = self._is_quiet

    def _is_quiet(self) -> bool:
        """Returns whether only the kernel's own code can run until the next cell's first statement."""
        if self._changes.late is not None or self._recovery.deferred or self._recovery.unloaded.capture():
            return False  # loading a variable may run any code
        if restored_threads.are_pending() or failed_frames.are_held():
            return False
        return runs_on(self._loop) and self._process.is_quiet()

    def _is_plain(self, info: Any) -> bool:
        """Returns whether the surroundings are known, and stay as they are during this request."""
        if not info.store_history or not runs_on(self._loop) or self._cells.watch.active:
            return False
        if self._cells.surroundings.find_current() is None:
            return False
        if (self._shell.kernel.get_parent("shell").get("content") or {}).get("user_expressions"):
            return False
        source = getattr(info, "transformed_cell", None) or info.raw_cell
        if not plain_cells.is_plain(source, self._shell.user_ns):
            return False
        return not plain_cells.may_show(source) or self._process.shows_quietly()

    def on_pre_run_cell(self, info: Any) -> None:
        only_reads = bool(ONLY_COMMAND.fullmatch(info.raw_cell))
        self._cells.source, self._cells.began = info.raw_cell, (time.time(), time.monotonic())
        folder_walks.unchanged_since = time.time()
        self._cells.silent = False
        self._cells.is_plain = self._is_plain(info)
        if not self._cells.is_plain:
            self._cells.note_other_code()
        self._final_save.catch_sigterm()
        if info.store_history and not only_reads and runs_on(self._loop):
            failed_frames.release(self._shell, info.raw_cell)
        self._autosave.on_cell_start(info)  # first, because it may replace the state
        restored_threads.start()
        if runs_on(self._loop):
            self._outcome.on_cell_start(info)
        if self._changes.late is not None:
            self._changes.late.passive = only_reads
        if info.store_history and runs_on(self._loop):
            self._cells.record_start(changes_state=not only_reads)
        if runs_on(self._loop):
            with interruptible():
                self._recovery.load_kept(info.raw_cell)
        if info.store_history:  # VS Code hides the output of its own requests
            self._notices.show_pending()
        self._cells.start_watching(info)


class CellEnd:
    def __init__(self, shell: Any, loop: asyncio.AbstractEventLoop, cells: CellTracker, notices: Notices,
                 recovery: Recovery, status_file: StatusFile, outcome: CellOutcome,
                 scheduler: SaveScheduler) -> None:
        self._shell, self._loop, self._cells, self._notices = shell, loop, cells, notices
        self._recovery, self._status_file = recovery, status_file
        self._outcome, self._scheduler = outcome, scheduler

    def on_post_run_cell(self, result: Any) -> None:
        self._cells.stop_watching(result)
        self._outcome.end_cell(result)
        if result is not None and result.info.store_history:
            self._notices.show_patch_notices()
        try:
            self._scheduler.ran_cell(result)
            self._cells.count = self._shell.execution_count
            self._status_file.publish()
            if result is not None and isinstance(result.error_in_exec, NameError) and runs_on(self._loop):
                self._recovery.explain_name_error(getattr(result.error_in_exec, "name", None))
        except Exception:
            self._notices.log_error("a cell is not saved")
