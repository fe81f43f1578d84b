"""Starts one rehearsal (loading.py) as a scratch process, and reads its verdict. This is the run's side."""

from __future__ import annotations

import contextlib
import fcntl
import os
import sys

from reitos.autosave.checking.rehearsal.job import Job
from reitos.autosave.frames.context import CellContext
from reitos.autosave.records.verdict import UNCHECKED, Verdict
from reitos.scratch.process import ScratchProcess, has_gpu_driver
from reitos.scratch.supervisor import Ending, Limits
from reitos.state.common import host_memory
from reitos.state.daemon import sender
from reitos.state.daemon.channel import close_all
from reitos.state.process import environment
from reitos.state.saving.saver import Saver
from reitos.wording.messages import from_record, message

IMPORTS_MIB = 1024  # allowed for a framework's modules
COPIED_SHARE = 0.1  # of the run's memory, allowed for the objects that are not mapped
STALL_S = 120  # as when it waits for a lock that the run holds
CPU_S_MAX = 900
FAILURES = {Ending.DIED: message("check-died"), Ending.STALLED: message("check-stalled"),
            Ending.LACKED_MEMORY: message("check-lacks-memory")}


class Postponed(Exception):
    """A rehearsal cannot start now. Its message completes "not checked, because"."""


class Rehearsal:
    """A rehearsal that has been started. For any thread."""

    def __init__(self, process: ScratchProcess, where: str, version: int) -> None:
        self._process = process
        self._where = where
        self._version = version
        self.cost = "its cost is unknown"
        self.cpu_s = 0.0
        self.classes: list[str] = []  # of the objects that it has loaded
        self.was_cut_short = True  # another attempt may get further

    def poll(self) -> Verdict | None:
        """Returns the outcome, once the rehearsal has ended."""
        if self._process.is_running():
            return None
        report, result = self._process.finish()
        self.cost = f"{report.cpu_s:.2f} CPU-seconds, {report.peak_bytes >> 20} MiB"
        self.cpu_s = report.cpu_s
        if report.ending is not Ending.FINISHED:
            return Verdict(UNCHECKED, FAILURES[report.ending], self._where, self._version)
        self.classes = result["classes"]
        self.was_cut_short = False
        return Verdict(result["state"], from_record(result["why"]), self._where, self._version)

    def close(self) -> None:
        self._process.close(wait_s=0)


def _require_spare_memory() -> None:
    """The supervisor lets a rehearsal have half of the spare memory."""
    own_mib = host_memory.own_mib()
    expected_mib = min(own_mib, IMPORTS_MIB + COPIED_SHARE * own_mib)
    if host_memory.available(all_cache=True) >> 20 < 2 * expected_mib:
        raise Postponed(message("check-lacks-memory"))


def start(context: CellContext, saver: Saver, is_deferred: bool, unsaved: list[str],
          local_classes: dict[str, str], began: float) -> Rehearsal:
    """Starts to rehearse the last savepoint. Raises Postponed, Refusal, Closed or OSError.

    `is_deferred` says that the savepoint is still only in memory. Job describes the last three arguments.
    """
    execution, host = context.execution, context.host
    folder = os.path.realpath(os.path.join(execution.files.data, "run", "rehearsal"))
    _require_spare_memory()
    with contextlib.ExitStack() as cleanup:
        with execution.files.unobserved():
            lock = os.open(f"{folder}.lock", os.O_RDWR | os.O_CREAT, 0o600)
        cleanup.callback(os.close, lock)
        try:  # a data folder has one rehearsal at a time, whose process takes over this lock
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Postponed(message("check-awaits-turn")) from None
        if is_deferred:  # a question to the store would stall the loop until it is written
            sender.write_deferred()
            raise Postponed(message("check-pending"))
        version = saver.ask("log", limit=0)[0]["autosaves"][execution.last_name]
        image = saver.ask("checkout", version=version)[1]
        cleanup.callback(close_all, image)
        job = Job(image=image, folder=folder, path=environment.start["path"],
                  script=execution.source if host.is_script else None,
                  file=str(context.namespace.get("__file__")), argv=list(map(str, sys.argv)), began=began,
                  unsaved=unsaved, local_classes=local_classes, writable=execution.writable_files,
                  lacks_surroundings=has_gpu_driver() or execution.ranks is not None or host.is_guest)
        limits = Limits(STALL_S, CPU_S_MAX, is_background=True, held_bytes=os.fstat(image[0]).st_blocks * 512)
        with execution.files.unobserved():
            process = ScratchProcess("reitos.autosave.checking.rehearsal.loading", job, folder, limits,
                                     files=image, lock=lock)
        return Rehearsal(process, execution.where or "", version)
