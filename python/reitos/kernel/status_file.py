"""Publishes a kernel's save status in a file that the daemon reads (docs/internals/formats.md).

A file can be read while the kernel is busy or asleep. It is preallocated and mapped, so an update
needs no system call and works on a full disk.

Each new process resets it. Its fields are:
  version           The last version that the kernel knows to be durable
  capturing         A finished cell has not been sent to the daemon yet.
  coalesced_cells   `[first, last]` of the finished cells that wait to share a save, if there are any. The shim
                    names them after a crash.
  durable           `version` has all that was captured, and no later save has failed. `%reitos status` then
                    prints `(durable)`.
  compared          All variables were compared with the last capture, by that capture or by the background
                    check.
  request           The `msg_id` of the last execute request that this process has started, or null. It is
                    written at the latest when a cell ends, before the reply.
  off, failure      Saving is disabled; why the last save failed, or null
  unsaved, unrestored
                    Up to 20 variables that the last save omitted (with reasons), and 20 that are missing since
                    a restore
  gpu_bytes         What PyTorch's allocator holds on all GPUs; absent while a cell runs, and under the gate
  recovery          After a crash: `{id, version, error, lost_cells: [first, last]}`. `deferred` is true until a
                    resumed state is loaded. `recomputable` lists the variables whose cells are safe to repeat.
  unfinished        Until an interrupted cell is continued, run again or dismissed by the shell message
                    `reitos_dismiss_request`: the fields of `autosave` and `{count, version, time, inexact,
                    queued, changes}`, with the IDs of the queued cells and the variables that it changes.
                    `cause` is "error", "interrupt" or "pause", and absent after a crash or stop. `failure` says
                    why the savepoint is not offered, if it has failed. `set_up` says what runs again first, if
                    the savepoint has gaps.
  verification      As in the run's status, for the last cell that has continued in this process, until another
                    cell takes a savepoint
  running.savepoint
                    `{execution, time, command, continued_from, is_new, is_last_job, monotonic, worked, cost}`,
                    which the shim reads after a crash. The last three are in seconds: the savepoint's time, the
                    work of this run before it, and the expected pause of the next save. A kernel that kills
                    itself for a drill adds `drill`.
  autosave          While the interrupted cell has one: `{command, source, where, resumable, cell_id,
                    earlier_run}`
  running           Once a savepoint of the running cell has been due: `{can_continue, pausing, detail}`,
                    `protection: {state, where, code}` once there is a verdict, and `long_interval: {minutes,
                    detail}` if savepoints are over five minutes apart. In `savepoint`, `time` is that of the
                    last savepoint, and `durable_time` that of the last one that was sent to the disk.
"""

from __future__ import annotations

import itertools
import json
import mmap
import os
from typing import Any

from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline.execution import Execution
from reitos.autosave.saving.timeline.savepoints import describe_failure
from reitos.autosave.service import Autosaver
from reitos.kernel.unfinished import Unfinished
from reitos.resources import gate, resource_requests
from reitos.state.common.mark import Mark
from reitos.state.common.notices import Notices
from reitos.state.common.restored import missing_of
from reitos.state.daemon.link import Link
from reitos.state.daemon.save_queue import SaveQueue
from reitos.state.pytorch import device_barrier
from reitos.state.restoring.recovery import Recovery
from reitos.state.saving.changes import Changes
from reitos.state.saving.saver import Saver
from reitos.wording.losses import code_of

FILE_BYTES = 65536  # as in src/server/gateway/dashboard/kernel_status.c
MAX_VARIABLES = 20
MAX_CHARACTERS = 200
MAX_SOURCE_CHARACTERS = 2000  # enough to find the cell in the notebook


def _abridge(missing: dict[str, str]) -> dict[str, str]:
    return {name[:MAX_CHARACTERS]: why[:MAX_CHARACTERS]
            for name, why in itertools.islice(missing.items(), MAX_VARIABLES)}


def _describe_savepoint(execution: Execution, cell: RunningCell | None) -> dict[str, Any] | None:
    """For the shim, should this process end."""
    if execution.where is None or execution.failure:
        return None
    lines = resource_requests.request_line(execution.source), "%reitos continue"
    return {"execution": execution.key, "time": execution.time, "command": "\n".join(filter(None, lines)),
            "continued_from": execution.continued_from, "is_new": execution.has_progressed,
            "is_last_job": execution.is_last_job, "durable_time": execution.durable_time or execution.time,
            **(cell.schedule.describe_progress() if cell else {})}


def _count_gpu_bytes() -> int:
    """Returns what PyTorch's allocator holds on all GPUs. It makes no context, and waits for no GPU."""
    return sum(module.memory_reserved(index) for module in device_barrier.accelerators()
               if module.__name__ == "torch.cuda" for index in range(module.device_count()))


def _read_running(memory: mmap.mmap) -> tuple[str, str]:
    """Of the cell that the previous process was running: its execution's key, or why it had no savepoint."""
    try:
        status = json.loads(memory[:memory.find(b"\0")])
    except ValueError:  # there was no such process, or it died while it wrote
        return "", ""
    running = status.get("running")
    failure = describe_failure(status["failure"]) if status.get("failure") else ""
    if not running:
        return "", failure
    if running["can_continue"]:
        return str((running.get("savepoint") or {}).get("execution", "")), failure
    return "", failure or str(running["detail"])


class StatusFile:
    """The status of one kernel. Does nothing if the kernel has no folder."""

    def __init__(self, shell: Any, link: Link, queue: SaveQueue, changes: Changes, mark: Mark, notices: Notices,
                 saver: Saver, recovery: Recovery, autosave: Autosaver, process: str) -> None:
        self._shell, self._link, self._queue = shell, link, queue
        self._changes, self._saver, self._recovery = changes, saver, recovery
        self._autosave = autosave
        self.unfinished = Unfinished(shell, link, notices, autosave.savepoints)
        self._memory: mmap.mmap | None = None
        self._unsaved: dict[str, str] = {}
        self._unrestored: dict[str, str] = {}
        self._outcome: dict[str, Any] | None = None
        self._process = process
        self._request: str | None = None
        # A cell has stepped aside, so clients must not hear that it is lost or unfinished.
        self.expects_return = bool(os.environ.pop("REITOS_STEPPED_ASIDE", ""))
        self.drill: dict[str, Any] | None = None  # the ticket of a drill that is about to kill this process
        saver.version_captured.subscribe(self.record_capture)
        saver.status_changed.subscribe(self.publish)
        if not mark.path:
            return
        try:
            path = os.path.join(os.path.dirname(mark.path), "status")
            fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                os.posix_fallocate(fd, 0, FILE_BYTES)
                self._memory = mmap.mmap(fd, FILE_BYTES)
                if recovery.state.pending:
                    autosave.savepoints.lost_key, autosave.savepoints.why_none = _read_running(self._memory)
                self._memory[0] = 0  # discard the status of the previous process
            finally:
                os.close(fd)
        except OSError as error:
            notices.log(f"cannot create the status file: {error}")

    def record_restore(self, starts_clean: bool = False) -> None:
        """Records the outcome of a restore. Waking from sleep with nothing lost is not a recovery."""
        restored = self._recovery.restored
        offered = self._autosave.savepoints.offered
        self.unfinished.find(reads_record=self._link.welcomed and not starts_clean)
        was_announced, self._outcome = self._outcome is not None, None
        if self._recovery.deferred:
            self._outcome = {"id": self._process, "version": self._queue.version, "deferred": True,
                             "saved": self._recovery.last_run.get("saved"),
                             "cause": self._recovery.last_run.get("cause"), "error": None, "lost_cells": None}
            return
        if restored is None:
            if offered:  # the first cell crashed
                self._outcome = {"id": self._process, "version": None, "error": None, "lost_cells": None}
            return
        self._unrestored = _abridge(restored.missing())
        if self._recovery.slept is None or restored.error or restored.lost:
            self._outcome = {"id": self._process, "version": restored.version, "cause": restored.cause,
                             "error": restored.error and restored.error[:MAX_CHARACTERS],
                             "lost_cells": restored.lost and restored.lost[:2]}
            if self._recovery.advisor and (names := self._recovery.advisor.safe_names()):
                self._outcome["recomputable"] = names[:MAX_VARIABLES]
            if was_announced and (restored.error or self._unrestored):  # clients show each ID once
                self._outcome["id"] += "-loaded"

    def forget_recovery(self) -> None:
        """Drops the outcome of the restore, which would report a cell that has stepped aside as lost."""
        self._outcome = None

    def dismiss_unfinished(self) -> None:
        if self._outcome and self.unfinished.status:  # a tab that opens later must not report the cell as lost
            self._outcome["lost_cells"] = None
        self.unfinished.dismiss()
        self.publish()

    def record_request(self, request_id: object) -> None:
        """Lets a client tell this process's status since its request from an older or foreign one."""
        self._request = str(request_id)[:MAX_CHARACTERS]

    def record_capture(self) -> None:
        """Records which variables the last save had to omit."""
        self._unsaved = _abridge(missing_of(self._changes.missing))

    def publish(self) -> None:
        """Writes the current status. Its cost does not depend on the number of variables."""
        if self._memory is None or not self._link.mine():
            return
        self._unrestored = {name: why for name, why in self._unrestored.items()
                            if name not in self._shell.user_ns}
        status: dict[str, Any]
        status = {"version": self._queue.version, "off": self._saver.off,
                  "capturing": self._saver.due is not None or self._saver.deferred,
                  "durable": self._queue.is_durable(), "compared": self._saver.covered,
                  "request": self._request,
                  "failure": self._queue.complaint and self._queue.complaint[:MAX_CHARACTERS],
                  "unsaved": self._unsaved, "unrestored": list(self._unrestored), "recovery": self._outcome}
        if not self._autosave.running and not gate.is_loaded():
            status["gpu_bytes"] = _count_gpu_bytes()
        if coalesced := self._saver.coalescer.cells:
            status["coalesced_cells"] = coalesced[0], coalesced[-1]
        offered, running = self._autosave.savepoints.offered, self._autosave.savepoints.running
        cell = self._autosave.running
        if stopped := self.unfinished.stopped_here():
            offered = stopped
        is_withdrawn = "failure" in (self.unfinished.status or {})
        if offered and not is_withdrawn and not (running and running.where):
            status["autosave"] = {"command": offered.command[:MAX_CHARACTERS], "where": offered.where,
                                  "resumable": offered.obstacle is None, "cell_id": offered.cell_id,
                                  "earlier_run": offered.needs_number and not stopped,
                                  "source": offered.source[:MAX_SOURCE_CHARACTERS]}
        is_pausing = cell is not None and (cell.pause.is_pending or cell.pause.error is not None)
        if running and (running.has_status or is_pausing):
            savepoint = _describe_savepoint(running, cell)
            if savepoint and self.drill:
                savepoint["drill"] = self.drill
            status["running"] = {"can_continue": savepoint is not None, "pausing": is_pausing,
                                 "savepoint": savepoint,
                                 "detail": running.describe()[:MAX_SOURCE_CHARACTERS]}
            if verdict := running.verdict:
                status["running"]["protection"] = {"state": verdict.state, "code": code_of(verdict.why),
                                                   "where": verdict.where[:MAX_CHARACTERS]}
            if cell and cell.long_interval.text:
                status["running"]["long_interval"] = {"minutes": cell.long_interval.minutes,
                                                      "detail": cell.long_interval.text[:MAX_SOURCE_CHARACTERS]}
        continued = self._autosave.savepoints.find_continued()
        if continued and (verification := continued.verification):
            text = verification.text[:MAX_SOURCE_CHARACTERS]
            status["verification"] = {**verification.to_record(), "text": text}
        if self.unfinished.status:
            status["unfinished"] = self.unfinished.status
        if self.expects_return:
            status["recovery"] = None
            status.pop("autosave", None)
            status.pop("unfinished", None)
        data = json.dumps(status, ensure_ascii=False).encode("utf-8", "replace")[:FILE_BYTES - 1] + b"\0"
        self._memory[:len(data)] = data
