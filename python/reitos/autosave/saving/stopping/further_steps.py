"""Lets a run that ends at a savepoint go on for a few steps first, so that its continuation can be verified.

The normal path:

1. A pause or SIGTERM calls allow(), and the cell takes its last savepoint as usual.
2. In place of ending the process, the stop calls exit_after(). That waits until the savepoint is safe, so the
   rest of the process's life is like the time before a crash: continuing undoes it.
3. start() records the witness. The process ends at the boundary after the last step that fits.

It ends sooner, in the middle of a step, before anything that continuing could not undo or that a stop must not
run: a change to a file that is too large to copy, a connection, a program, or the code after the loop, whether
an exception leads there or not. It also ends if a step outlasts the time. No `finally` block outside the loop
runs, as at the savepoint.

Some runs take no further steps:

- A notebook on a server may continue on a host that has its files but not its undo log. So may a mirrored run,
  unless it keeps that log beside its run file (script/common/undo_folder.py).
- A paused notebook keeps its process, in which the steps would advance the very state that no savepoint holds.
- A rank that ended early would fail the others in a collective.
"""

from __future__ import annotations

import ast
import math
import os
import stat
import sys
import threading
import time
import traceback
from collections.abc import Callable

from reitos import _state
from reitos.autosave.checking.witness.service import Witnessing
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.context import CellContext
from reitos.autosave.frames.watcher import RAISE, RETURN, Exits
from reitos.autosave.records.verification import CLOSE, VERIFIED
from reitos.patches.patching import Patch
from reitos.state.common import audit_events, descriptor_origins
from reitos.state.common.event import Event
from reitos.state.common.timers import timers
from reitos.state.daemon import sender

TIME_SHARE = 0.25  # of what is left of the stop's time; a step that overruns may take as much again
NATIVE_CALL_S = 0.5  # after which the timer's thread stops waiting for the main thread to end the process
SIGNAL_WAIT_S = 10  # another thread may take the signal that ends the process, and this one must not run on
# A loader forks its workers for each epoch, and connects to them for each batch.
OUTSIDE_EVENTS = {"socket.connect", "socket.sendto", *audit_events.STARTING}
WORKERS_MODULE = "multiprocessing.connection"
LOADERS_MODULE = "torch.utils.data.dataloader"
JOBLIB_POOL = "joblib.externals.loky.reusable_executor"  # its idle workers may be given any task

AUDIT = Patch("An audit hook", "Ends a stopping run before its further steps connect or start a program.")


def _has_outside_ties() -> bool:
    """Returns whether a connection is open or a program is running. Using either raises no audit event."""
    from reitos.state.idling import activity, sockets
    from reitos.state.objects import workers
    if getattr(sys.modules.get(JOBLIB_POOL), "_executor", None):
        return True
    census = sockets.Sockets(())
    census.pooled = set()  # the next request would reuse an idle connection
    for fd, status in descriptor_origins.descriptors():
        if stat.S_ISSOCK(status.st_mode) and not descriptor_origins.is_hosts(fd, status) and census.examine(fd):
            return True
    return bool(activity.ProcessActivity({}).children(workers.find_idle().pids))


def _find_exits(levels: list[Level]) -> Exits:
    """Returns every place outside the outermost running loop, in its frame. A comprehension has none."""
    for level in levels:
        for node in level.path:
            if isinstance(node, (ast.For, ast.While)):
                lines = range(node.lineno, (node.body[-1].end_lineno or 0) + 1)
                offsets = [offset for start, end, line in level.frame.f_code.co_lines() if line not in lines
                           for offset in range(start, end)]
                return {level.frame: {RETURN, RAISE, *offsets}}
    return {}


class FurtherSteps:
    """Of one cell. For the main thread, except where noted."""

    def __init__(self, context: CellContext, witness: Witnessing) -> None:
        self._context = context
        self._witness = witness
        self.securing: Event[[]] = Event()  # a script waits for its store and its mirror
        self.has_shared_logs = False  # any host that has the run's files has its undo logs too
        self.is_planned = False  # for the savepoint that is being taken, should the process end there
        self.exit: Callable[[], object] | None = None  # from exit_after() until the process starts to end
        self._asked_at = self._deadline = -math.inf  # monotonic
        self._seconds = 0.0  # for the steps
        self._pid = os.getpid()
        self._ending = threading.RLock()

    def allow(self, deadline: float) -> None:
        """Announces a stop that must be over when time.monotonic() is `deadline`. For any thread."""
        self._asked_at, self._deadline = time.monotonic(), deadline

    def approach(self) -> None:
        """Sets `is_planned` at a boundary. A step that has kept the stop waiting shows that none would fit."""
        self.is_planned = time.monotonic() - self._asked_at < timers.further_steps_s and self._is_eligible()

    def _is_eligible(self) -> bool:
        execution = self._context.execution
        if not execution.origin or execution.origin.get("of_cell") or execution.ranks:
            return False
        if execution.files.is_mirrored and not self.has_shared_logs:
            return False
        if self._context.schedule.parking:  # it has lost its GPU
            return False
        return not execution.verification or execution.verification.state not in (VERIFIED, CLOSE)

    def exit_after(self, exit_process: Callable[[], object]) -> None:
        """Calls exit_process() now, or from any thread after the steps. If it returns, start() must follow."""
        if not self.is_planned:
            exit_process()
            return
        self.exit = exit_process
        schedule = self._context.schedule
        schedule.urgent = schedule.pausing = False
        schedule.is_held = True
        try:
            sender.wait(self._deadline)
            self.securing.emit()
            self._seconds = min(timers.further_steps_s, TIME_SHARE * (self._deadline - time.monotonic()))
            if self._seconds <= 0 or self._context.execution.files.has_obstacle() or _has_outside_ties():
                self._end()
        except BaseException:
            self._context.notices.log_error("cannot take further steps")
            self._end()
        timer = self._context.host.timer
        timer.call_soon(timer.call_later, 2 * self._seconds, self._on_overrun)

    def start(self, levels: list[Level]) -> None:
        """Records the steps that follow this boundary."""
        AUDIT.install(sys.addaudithook, self._on_event)
        self._witness.is_thorough = True
        recorder = self._witness.after_savepoint(levels)
        if not recorder or not recorder.end_with(_find_exits(levels), self._seconds, self._end):
            self._end()

    def _on_event(self, event: str, args: object) -> None:
        """Precedes the call, in the thread that makes it. The undo log has already seen it."""
        if event in ("open", "sqlite3.connect") and self._context.execution.files.has_obstacle():
            self._end()
        if event not in OUTSIDE_EVENTS:
            return
        modules = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_stack(sys._getframe(1))]
        is_loaders = LOADERS_MODULE in modules if event == "os.fork" else modules[0] == WORKERS_MODULE
        if not is_loaders:
            self._end()

    def _on_overrun(self) -> None:
        """Prefers the main thread, which then cannot run on while the process ends. For the timer's thread."""
        _state.call_in_main_thread(self._end)
        self._context.host.timer.call_later(NATIVE_CALL_S, lambda: self._end() if self.exit else None)

    def _end(self) -> None:
        """Ends the process. Any other thread that calls it waits for that, and a nested call returns."""
        if os.getpid() != self._pid:
            return
        with self._ending:
            exit_process, self.exit = self.exit, None
            if exit_process:
                exit_process()
                time.sleep(SIGNAL_WAIT_S)
