"""Connects a cell's Preemption (autosave/saving/stopping) to the shim (src/kernels/shim/kernel_preempt.c).

The kernel reports each change of the cell's offer. When the shim asks, the cell takes a savepoint, sends a
ticket after its last output, and waits to be killed. The next process gets the same request with that ticket,
continues under the same execution count, and reports when the cell's code runs again.

A request that the cell declines is reported too. A bar on stepping aside is stored from the load until the next
savepoint, so it stays if the return fails or crashes.

The shim forwards none of these messages to clients. `request` is the ID of the cell's `execute_request`.
  reitos_preemption
                    IOPub: `request`; `offer`, which is `{save_s, restart_s}` or null; and optionally `declined`
                    or `returned`
  reitos_preempt_request
                    Control, without a reply: `request`; `until`, a deadline in monotonic seconds, or 0 to
                    withdraw
  reitos_suspend    IOPub: the ticket, which becomes the request's metadata `reitos_suspended`. `preemptions`
                    counts from 1, and distinguishes it from a GPU job's ticket.

The ticket also carries the `warnings` and `logged` messages that must not repeat, and the starts of `timed`
code. With `reads_natively`, the cell stays on its node. The new process has REITOS_STEPPED_ASIDE set.
"""

from __future__ import annotations

import functools
import os
import time
from dataclasses import replace
from typing import Any

from reitos.autosave.continuing.continued_output import read_preemption_ticket
from reitos.autosave.frames.transcript import Transcript
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.stopping import preemption, shown_warnings
from reitos.autosave.service import Autosaver
from reitos.kernel import timed_cells
from reitos.kernel.status_file import StatusFile
from reitos.state.common import held_files
from reitos.state.common.event_loop import runs_on
from reitos.state.common.host import Host
from reitos.state.common.notices import Notices
from reitos.state.idling import packing
from reitos.state.idling.idle import Idle
from reitos.state.saving.cell_tracker import CellTracker
from reitos.wording.messages import message

REQUEST = "reitos_preempt_request"
REPORT = "reitos_preemption"
POLL_S = 0.05
ENTRY_S = 1  # after which a continued cell counts as running although it is in no loop


def adopt_held_files(notices: Notices) -> None:
    """Takes what the shim has held for a cell that has stepped aside. Call it before anything is restored."""
    paths = os.environ.pop("REITOS_HELD_FILES", "")
    if not paths:
        return
    try:
        held_files.adopt(paths.split(":"))
    except OSError as error:
        notices.log(f"the cell continues with its files as they are now: {error}")


class _KernelRule:
    """The rule for moves, as a preemption.LossRule."""

    def __init__(self, idle: Idle) -> None:
        self._idle = idle

    def obstacles(self) -> list[str]:
        return list(self._idle.moves.obstacles(can_stay=True))

    def prepare(self) -> list[str]:
        return list(self._idle.moves.prepare(is_quiet=True))


class SteppingAside:
    """Methods are for the kernel's loop, except where noted."""

    def __init__(self, host: Host, autosave: Autosaver, idle: Idle, cells: CellTracker, transcript: Transcript,
                 status_file: StatusFile) -> None:
        self._host = host
        self._kernel = host.ipython.kernel
        self._autosave = autosave
        self._idle = idle
        self._cells = cells
        self._transcript = transcript
        self._status_file = status_file
        self._request_id = ""
        self._ticket: dict[str, Any] = {}  # of that request, if it continues a cell that has stepped aside
        self._cell: RunningCell | None = None
        self._is_in_cluster = False
        self._clears = 0  # of the cell's output, when it returned
        self._starts: timed_cells.EarlierStarts | None = None

    def _report(self, request_id: str, **fields: object) -> None:
        """Sends a message to the shim. For any thread."""
        self._kernel.session.send(self._kernel.iopub_socket, REPORT, {"request": request_id, **fields})

    # ---- following cells ----

    def on_request(self, request: dict[str, Any]) -> None:
        """Prepares for an execute request, before it gets its execution count."""
        if self._ticket:
            self._autosave.savepoints.files.may_have_run_on = True
        self._clears = 0
        self._request_id = str(request["header"].get("msg_id", ""))
        self._ticket = read_preemption_ticket(request.get("metadata") or {})
        if self._status_file.expects_return:
            self._status_file.forget_recovery()
        if not self._ticket:
            self._status_file.expects_return = False
            held_files.finish()
            return
        self._autosave.savepoints.files.may_have_run_on = False
        self._reuse_count(self._ticket["count"])
        shown_warnings.omit(self._ticket.get("warnings", []))
        try:
            with self._autosave.savepoints.files.unobserved():
                preemption.bar(self._ticket["execution"])
        except OSError as error:
            self._idle.notices.log(f"the cell may step aside again even if it fails to continue: {error}")

    def _reuse_count(self, count: int) -> None:
        """Takes back the execution count that the restore has set aside for the cell."""
        shell = self._host.ipython
        if shell.execution_count != count + 1:
            return
        shell.execution_count = self._cells.count = count
        del shell.history_manager.input_hist_parsed[count:]
        del shell.history_manager.input_hist_raw[count:]

    def on_pre_run_cell(self, info: Any) -> None:
        """Follows the cell that starts. A continued one has loaded its savepoint by now."""
        cell = self._autosave.running
        if not runs_on(self._host.loop) or cell is self._cell:
            return
        if cell is None or self._autosave.failure is not None:
            return
        if self._autosave.observer is not None:  # reitos.demand moves this kernel between jobs
            return
        self._cell = cell
        request_id = self._request_id
        cell.preemption.rule = _KernelRule(self._idle)
        cell.preemption.changed.subscribe(lambda: self._report_offer(cell, request_id))
        cell.preemption.declined.subscribe(lambda why: self._report_offer(cell, request_id, declined=True))
        cell.saved.subscribe(functools.partial(self._on_savepoint, cell))
        if self._ticket:
            self._status_file.expects_return = False
            cell.preemption.on_return(time.process_time())  # the shim replaces it with the elapsed time
            if changes := packing.describe_changes():
                self._idle.notices.show(changes, loud=True)
            shown_warnings.mark_logged(self._ticket.get("logged", []))
            if starts := self._ticket.get("timed"):
                self._starts = timed_cells.EarlierStarts(starts)
            cell.schedule.restart(self._ticket["cost"])
            self._clears = self._transcript.count_clears()
            self._host.timer.schedule(functools.partial(self._await_entry, cell, request_id, ENTRY_S))

    def on_post_run_cell(self, result: Any) -> None:
        if not runs_on(self._host.loop) or self._autosave.running is not None:
            return
        cell = self._cell
        self._cell = None
        if self._starts:
            self._starts.close()
            self._starts = None
        if self._status_file.expects_return:  # the cell has not continued
            self._status_file.expects_return = False
            self._status_file.publish()
        if cell is None or result is None or not self._ticket:
            return
        if not isinstance(result.error_in_exec, Exception):
            cell.preemption.confirm_return()

    def _await_entry(self, cell: RunningCell, request_id: str, remaining_s: float) -> None:
        """Reports the return once the cell's frames can handle an interrupt. For the timer's thread."""
        if cell is not self._cell:
            return
        if remaining_s <= 0:
            self._report_offer(cell, request_id, returned=True, has_cleared=self._clears > 0)
            return
        if cell.resumption is None:
            remaining_s = 0 if cell.is_in_loop() else remaining_s - POLL_S
        self._host.timer.call_later(POLL_S, self._await_entry, cell, request_id, remaining_s)

    def _report_offer(self, cell: RunningCell, request_id: str, **events: bool) -> None:
        offer = cell.preemption.announce()
        obstacle = cell.preemption.find_obstacle()
        self._report(request_id, offer=offer._asdict() if offer else None, obstacle=obstacle, **events)

    # ---- stepping aside ----

    async def on_preempt_request(self, stream: Any, ident: Any, request: dict[str, Any]) -> None:
        """Passes the shim's request to the cell. For the control thread."""
        content = request["content"]
        cell = self._cell
        if cell is None or content["request"] != self._request_id:
            self._report(content["request"], offer=None, declined=True)
        elif "until" not in content:  # a drain asks why the cell stays
            self._report_offer(cell, self._request_id)
        elif content["until"]:
            self._is_in_cluster = content.get("in_cluster", False)
            cell.preemption.request(content["until"])
        else:
            cell.preemption.withdraw()

    def _describe_files(self, cell: RunningCell) -> dict[str, object]:
        """Returns the ticket's `paths`, which another node must have. Without them, the cell stays here."""
        if not self._is_in_cluster:
            return {}
        if self._ticket.get("reads_natively"):
            return {"reads_natively": True}
        from reitos.kernel import native_readers, used_paths
        try:
            if name := native_readers.find(cell):
                self._idle.notices.log(f"the cell stays on this node, because {name} may read files unseen")
                return {"reads_natively": True}
            return {"paths": used_paths.find(cell, self._ticket.get("paths") or ())}
        except Exception:
            self._idle.notices.log_error("cannot list the cell's files")
            return {}

    def _on_savepoint(self, cell: RunningCell) -> None:
        if not cell.preemption.is_requested:
            return
        from reitos.demand.suspension import send_ticket
        savepoint = cell.preemption.secure()
        if savepoint is None or not cell.preemption.depart():
            return
        try:
            with cell.files.unobserved():
                held = packing.pack()
        except OSError as error:
            cell.preemption.decline(message("stay-after-error", why=error))
            return
        savepoint = replace(savepoint, needs_number=True)
        offer = message("cell-left-aside", savepoint=savepoint.describe(), command=savepoint.quoted_command())
        has_cleared = self._transcript.count_clears() > self._clears  # this also flushes the cell's output
        send_ticket(self._kernel, {
            "preemptions": self._ticket.get("preemptions", 0) + 1, "command": savepoint.command,
            "offer": str(offer), "execution": cell.execution.key, "count": cell.count,
            "cost": cell.schedule.expected_cost, "has_cleared": has_cleared, "has_just_stopped": True,
            "warnings": shown_warnings.list_shown(), "logged": shown_warnings.list_logged(),
            "timed": timed_cells.capture(), "held": held, **self._describe_files(cell)})
