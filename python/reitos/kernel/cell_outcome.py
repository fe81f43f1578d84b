"""Decides whether a cell that ends in this process is unfinished, and tells its client and the shim.

A cell with a savepoint is unfinished after an exception, an interrupt (also one that it catches) or a pause.
It gets a hint, and its reply has the metadata `reitos_unfinished`. The shim answers that with the IDs of the
cells that it drops from its queue. If the cell runs from its first line again, as with Run All, a notice names
the command that continues it instead. Nothing is added to the output of any other cell.

The daemon must be asked for the savepoint. While it is away or writing a large save, the hint is made from what
the kernel knows, and the status follows later.

An `execute_reply` that reports a `UsageError` has the metadata `reitos_refusal`. It holds the `code`, `fields`
and `text` of the message, or null if the error has no code. `reitos run` acts on `edit-refused` and
`edit-restarts-cell`.

The shim sends the dropped cells as the control message `reitos_queued_request`, with `{execution, queued}`.
"""

from __future__ import annotations

import asyncio
import sys
import traceback
from typing import Any

from reitos.autosave.continuing.continued_output import AUTOMATIC
from reitos.autosave.planning import report
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline.execution import Execution
from reitos.autosave.saving.timeline.savepoints import INEXACT, Autosave, quote_command
from reitos.autosave.service import Autosaver
from reitos.kernel.status_file import StatusFile
from reitos.patches.patching import Patch
from reitos.resources import resource_requests
from reitos.state.common.notices import Notices
from reitos.state.common.visibility import cell_id_of
from reitos.state.daemon.link import Link
from reitos.state.objects import temporary_folders
from reitos.state.saving.saver import Saver
from reitos.wording import losses
from reitos.wording.losses import code_of
from reitos.wording.messages import message, message_in, to_record

MARK = "reitos_unfinished"  # as in src/kernels/shim/kernel_continue.c
REFUSAL = "reitos_refusal"  # as in src/cli/runner/nbrun.c
PLAN = "reitos_plan"  # likewise, and in the JupyterLab extension
QUEUED_REQUEST, QUEUED_REPLY = "reitos_queued_request", "reitos_queued_reply"
POLL_S = 0.25

OUTCOME = Patch("kernel.finish_metadata, kernel.control_handlers",
                "Marks the reply of a cell that can continue, and learns which cells were queued behind it.")


def _can_continue(execution: Execution) -> bool:
    """A savepoint between two statements only serves to move a cell, which may be a short one."""
    if execution.inexact:
        return True
    if execution.where is None:
        return False
    if execution.has_saved:
        return True
    return bool(execution.continued_from) and code_of(execution.where) != "place-before-line"


def _has_failed_in_magic(cell: RunningCell) -> bool:
    """%run, %%capture and older versions of %%time show an exception without failing the cell."""
    trace = getattr(getattr(sys, "last_value", None), "__traceback__", None)
    bodies = (cell.code.body_of(frame.f_code) for frame, _ in traceback.walk_tb(trace))
    return any(body not in (None, cell.code.root) for body in bodies)


def _unchanged_start(execution: Execution) -> int:
    """The version that the run continued from, if it has no savepoint of its own; otherwise 0."""
    if execution.has_progressed or execution.has_saved and execution.inexact:
        return 0
    return execution.continued_from


def _hint(execution: Execution, cause: str) -> str:
    command = "%reitos continue"
    if version := _unchanged_start(execution):
        command += f" {version}"
    savepoint = f"its savepoint from {execution.time}, {execution.where}"
    if execution.where is None:
        command += f" {INEXACT}"
        savepoint = "its last savepoint, with results that may differ"
    if request := resource_requests.request_line(execution.source):
        command = f"{request}\n{command}"
    if execution.failure:
        offer = message("offer-withdrawn", command=quote_command(command), savepoint=savepoint,
                        why=execution.failure)
        return losses.join([offer, "."], "")
    code = "cell-paused-by-user" if cause == "pause" else "cell-stopped"
    hint = message(code, command=quote_command(command), savepoint=savepoint)
    if version and cause == "error":
        return losses.join([hint, message("continuation-raised")], " ")
    return hint


def _note_inexact_failure(cell: RunningCell, error: BaseException | None) -> None:
    """Withdraws an inexact savepoint if the cell has raised an error before it got to another one."""
    if error is not None and cell.execution.inexact and _unchanged_start(cell.execution):
        why = message("inexact-continuation-raised", error=type(error).__name__)
        cell.protection.on_failed_continuation(why)


def _describe_refusal(result: Any) -> dict[str, Any] | None:
    """Returns the record of the message with which a cell has failed, or None if its error is not one."""
    refusal = message_in(result.error_in_exec) if result else None
    return to_record(refusal) if refusal else None


class CellOutcome:
    """For the kernel's loop, except on_queued_request()."""

    def __init__(self, app: Any, loop: asyncio.AbstractEventLoop, link: Link, notices: Notices, saver: Saver,
                 autosave: Autosaver, status_file: StatusFile) -> None:
        self._app, self._loop, self._link, self._notices = app, loop, link, notices
        self._saver, self._autosave, self._status_file = saver, autosave, status_file
        self._unfinished = status_file.unfinished
        self._info: Any = None  # IPython's, of the running cell
        self._marked: tuple[str, str] | None = None  # the request's ID and the execution's key, until the reply
        self._passed_over: Autosave | None = None  # by the running cell, which has started over
        self._timer: asyncio.TimerHandle | None = None

    def install(self) -> None:
        kernel = self._app.kernel
        finish_metadata = kernel.finish_metadata

        def with_mark(request: dict[str, Any], metadata: dict[str, Any], reply: Any) -> dict[str, Any]:
            if self._marked and self._marked[0] == request["header"].get("msg_id"):
                metadata[MARK], self._marked = self._marked[1], None
            if reply.get("ename") == "UsageError":
                metadata[REFUSAL] = _describe_refusal(kernel.shell.last_execution_result)
            if plan := self._find_plan(reply):
                metadata[PLAN] = plan
            return dict(finish_metadata(request, metadata, reply))

        OUTCOME.replace(kernel, "finish_metadata", with_mark)
        OUTCOME.replace(getattr(kernel, "control_handlers", {}), QUEUED_REQUEST, self.on_queued_request)

    def _find_plan(self, reply: dict[str, Any]) -> dict[str, Any] | None:
        """Returns the plan at which the request, or a program of its cell, has stopped."""
        if self._autosave.preview:
            return self._autosave.preview.record
        result = self._app.shell.last_execution_result
        if reply.get("ename") != "UsageError" or result is None:
            return None
        return report.find_field(message_in(result.error_in_exec))

    def _request(self) -> dict[str, Any]:
        return dict(self._app.kernel.get_parent("shell"))

    def on_cell_start(self, info: Any) -> None:
        """After a continued cell's savepoint has been loaded."""
        cell = self._autosave.running
        if cell is not None and info is not self._autosave.info:
            return  # the running cell runs another one
        self._info = info
        self._passed_over = None
        self._unfinished.forget_dismissal()
        if self._autosave.failure:
            return
        execution = cell.execution if cell else None
        if execution and execution.continued_from:
            self._unfinished.forget_set_aside()
        elif info.store_history:
            self._offer_instead(info.raw_cell)
        if self._unfinished.is_run_by(info.raw_cell, cell_id_of(self._request()), execution):
            self._status_file.dismiss_unfinished()
        if cell is None:
            return
        cell.saved.subscribe(cell.watch_interrupts)
        if cell.execution.continued_from:
            cell.watch_interrupts()
        if ticket := (self._request().get("metadata") or {}).get(AUTOMATIC):
            cell.schedule.restart(ticket.get("cost", 0))

    def _offer_instead(self, source: str) -> None:
        """Says how to continue, if the cell starts over although it has a savepoint."""
        request = self._request()
        if (request.get("metadata") or {}).get("reitos_batch"):
            return
        savepoint = self._unfinished.set_aside(source, cell_id_of(request))
        self._passed_over = savepoint
        if savepoint:
            self._notices.show(message("cell-starts-over", savepoint=savepoint.describe(),
                                       command=savepoint.quoted_command()), False)

    def _end_new_start(self, savepoint: Autosave, result: Any, cause: str | None) -> None:
        """Repeats the offer after an interrupt, because the cell may have cleared it or scrolled it away."""
        if cause in ("interrupt", "pause") or isinstance(result.error_in_exec, KeyboardInterrupt):
            self._notices.show(message("earlier-run-kept", savepoint=savepoint.describe(),
                                       command=savepoint.quoted_command()), False)
        elif result.success and cause is None:
            self._unfinished.forget_set_aside()

    def end_cell(self, result: Any) -> None:
        """Also ends the cell for reitos.autosave."""
        if result is None or result.info is not self._info:
            self._autosave.on_cell_end(result)
            return
        self._autosave.before_cell_end(result)
        cell, is_refused = self._autosave.running, self._autosave.failure is not None
        self._info = None
        cause = None
        if cell is not None and not is_refused and _can_continue(cell.execution):
            cause = self._find_cause(cell, result)
            if cause == "error":
                _note_inexact_failure(cell, result.error_in_exec)
        if cause is not None:
            self._autosave.savepoints.has_stopped_early = True
            temporary_folders.keep_saved()
        self._autosave.on_cell_end(result)
        if is_refused or result.error_before_exec is not None:
            self._unfinished.undo_dismissal()
            self._unfinished.note_failure()
            self._look_up()
        elif cell is not None and cause is not None:
            self._leave_unfinished(cell.execution, cause, result)
        if self._passed_over:
            self._end_new_start(self._passed_over, result, cause)

    def _find_cause(self, cell: RunningCell, result: Any) -> str | None:
        paused = cell.pause.error
        if paused is not None:
            if result.success:  # its last statement has swallowed the error
                result.error_in_exec = paused
                if getattr(sys, "last_value", None) is not paused:  # %run and %%capture have shown it
                    self._app.shell.showtraceback((type(paused), paused, paused.__traceback__))
            return "pause"
        cell.interrupts.check()
        if isinstance(result.error_in_exec, KeyboardInterrupt):
            return "interrupt"
        if cell.interrupts.has_arrived:
            return "interrupt"
        if not result.success or _has_failed_in_magic(cell) or cell.has_unfinished_child:
            return "error"
        return None

    def _leave_unfinished(self, execution: Execution, cause: str, result: Any) -> None:
        if self._autosave.savepoints.interrupted_by_stop:
            return  # the shim writes the record, as after a crash
        request = self._request()
        self._unfinished.expect(execution, _unchanged_start(execution), cause, cell_id_of(request))
        self._look_up()
        if not self._unfinished.is_about(execution):  # its savepoint was not stored
            return
        self._marked = request["header"].get("msg_id"), execution.key
        if (request.get("metadata") or {}).get("reitos_batch"):  # nobody can run the command
            return
        hint, shell = _hint(execution, cause), self._app.shell
        self._notices.show(hint, False)
        if not result.success:  # nbclient's exception has only the reply's traceback
            shell._last_traceback = [*(shell._last_traceback or ()), str(hint)]

    def _look_up(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if not self._unfinished.is_expecting() or self._link.refused:
            return
        self._link.take_in()
        if self._link.welcomed and not self._saver.writing_large():
            self._unfinished.find_expected()
            self._status_file.publish()
        else:
            self._timer = self._loop.call_later(POLL_S, self._look_up)

    async def on_queued_request(self, stream: Any, ident: Any, request: dict[str, Any]) -> None:
        """On the control thread."""
        content = request["content"]
        self._loop.call_soon_threadsafe(self._record_queue, content["execution"], content["queued"])
        self._app.kernel.session.send(stream, QUEUED_REPLY, {"status": "ok"}, request, ident)

    def _record_queue(self, key: str, queued: list[str]) -> None:
        self._unfinished.record_queue(key, queued)
        self._status_file.publish()
