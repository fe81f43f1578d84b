"""Lets a run that ends at a savepoint go on for a few steps first, so that its continuation can be verified.

The normal path:

1. A pause or SIGTERM calls allow(), and the cell takes its last savepoint as usual.
2. In place of ending the process, the stop calls exit_after(). That waits until the savepoint is safe, so the
   rest of the process's life is like the time before a crash: continuing undoes it.
3. start() records the witness. The process ends at the boundary after the last step that fits.

It ends sooner, in the middle of a step, before anything that continuing could not undo or that a stop must not
run: a change to a cache or to a file that is too large to copy, a connection, a program, or the code after the
loop, whether an exception leads there or not. It also ends if a step outlasts the time. No `finally` block
outside the loop runs, as at the savepoint.

An audit hook announces the acts of Python code, and the preloaded library those of
native code. A file that the steps have opened and not yet closed returns to the savepoint at once, because the
user may read it without ever continuing.

A mirrored run may continue on a host that has its files but not its undo log, unless it keeps that log beside
its run file (script/common/undo_folder.py). For such a run, any change to a file is one that cannot be undone.

Some runs take no further steps:

- A cell in a cluster or in a GPU job may continue on another host, which gets neither the log nor the witness.
- A guest kernel has no preloaded library, so nothing would stop its native code.
- A script that a cell has started shares the stop's time with that cell, whose savepoint follows its own.
- A paused notebook keeps its process, in which the steps would advance the very state that no savepoint holds.

Ranks take the steps only if all of them can. Each then ends its steps by itself, but keeps its process until
all have, so that no collective fails. One that waits in a collective for such a rank is cut off by its timer.
"""

from __future__ import annotations

import ast
import ctypes
import math
import os
import signal
import stat
import sys
import time
import traceback
from collections.abc import Callable
from typing import Any

from reitos import _state
from reitos.autosave.checking.witness.service import Witnessing
from reitos.autosave.files import events, journal, other_writers
from reitos.autosave.frames.call_stack import Level
from reitos.autosave.frames.context import CellContext
from reitos.autosave.frames.watcher import RAISE, RETURN, Exits
from reitos.autosave.records.verification import CLOSE, VERIFIED
from reitos.patches.patching import Patch
from reitos.state.common import audit_events, descriptor_origins
from reitos.state.common.event import Event
from reitos.state.common.ignored_paths import is_cached_data
from reitos.state.common.timers import timers
from reitos.state.daemon import sender

TIME_SHARE = 0.25  # of what is left of the stop's time; a step that overruns may take as much again
NATIVE_CALL_S = 0.5  # after which the timer's thread stops waiting for the main thread to end the process
SIGNAL_WAIT_S = 10  # another thread may take the signal that ends the process, and this one must not run on
# A loader forks its workers for each epoch, and connects to them for each batch.
OUTSIDE_EVENTS = {"socket.connect", "socket.sendto", *audit_events.STARTING}
FILE_EVENTS = "open", "os.", "sqlite3.connect"  # how their names start
WORKERS_MODULE = "multiprocessing.connection"
LOADERS_MODULE = "torch.utils.data.dataloader"
JOBLIB_POOL = "joblib.externals.loky.reusable_executor"  # its idle workers may be given any task

AUDIT = Patch("An audit hook", "Ends a stopping run before its further steps connect or start a program.")


def _find_ties() -> list[str]:
    """Returns the places of open sockets, and the running programs. Using either raises no audit event."""
    from reitos.state.idling import activity, sockets
    from reitos.state.objects import workers
    ties = activity.ProcessActivity({}).children({*workers.find_idle().pids, *other_writers.ranks})
    if getattr(sys.modules.get(JOBLIB_POOL), "_executor", None):
        ties.append(JOBLIB_POOL)
    census = sockets.Sockets(())
    census.pooled = set()  # the next request would reuse an idle connection
    for fd, status in descriptor_origins.descriptors():
        if stat.S_ISSOCK(status.st_mode) and not descriptor_origins.is_hosts(fd, status):
            if found := census.examine(fd):
                ties.append(found.place)
    return ties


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
        self.is_planned = False  # for the savepoint that is being taken, should the process end there
        self.exit: Callable[[], object] | None = None  # from exit_after() until the process starts to end
        self._asked_at = self._deadline = -math.inf  # monotonic
        self._seconds = 0.0  # for the steps
        self._pid = os.getpid()
        self._held_files: set[str] | None = None  # open for writing at the savepoint; None before the steps
        self._guard = ctypes.CFUNCTYPE(None)(self._on_native_act)

    def allow(self, deadline: float) -> None:
        """Announces a stop that must be over when time.monotonic() is `deadline`. For any thread."""
        self._asked_at, self._deadline = time.monotonic(), deadline

    def approach(self) -> None:
        """Sets `is_planned` at a boundary. A step that has kept the stop waiting shows that none would fit."""
        self.is_planned = time.monotonic() - self._asked_at < timers.further_steps_s and self._is_eligible()

    def _is_eligible(self) -> bool:
        execution = self._context.execution
        if self._context.host.is_guest or (execution.origin or {}).get("of_cell"):
            return False
        if not execution.origin and (execution.in_gpu_job or execution.files.is_in_cluster):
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
        schedule.is_held = True
        try:
            sender.wait(self._deadline)
            self.securing.emit()  # a rank waits for the others here, but only while the stop is urgent
            schedule.urgent = schedule.pausing = False
            self._seconds = min(timers.further_steps_s, TIME_SHARE * (self._deadline - time.monotonic()))
            if not self._may_start():
                self._end()
        except BaseException:
            self._context.notices.log_error("cannot take further steps")
            self._end()
        timer = self._context.host.timer
        timer.call_soon(timer.call_later, 2 * self._seconds, self._on_overrun)

    def _may_start(self) -> bool:
        execution = self._context.execution
        ties = _find_ties()
        if self._seconds <= 0 or execution.files.has_obstacle():
            ties.append("an obstacle")
        if execution.ranks:
            return execution.ranks.agree_on_further_steps(ties, self._seconds)
        return not ties

    def start(self, levels: list[Level]) -> None:
        """Records the steps that follow this boundary."""
        AUDIT.install(sys.addaudithook, self._on_event)
        journal.set_guard(self._guard, self._context.execution.files.may_leave_logs)
        self._held_files = events.open_for_writing()
        self._witness.is_thorough = True
        recorder = self._witness.after_savepoint(levels)
        if not recorder or not recorder.end_with(_find_exits(levels), self._seconds, self._end):
            self._end()

    def _on_event(self, event: str, args: tuple[Any, ...]) -> None:
        """Precedes the call, in the thread that makes it. The undo log has already seen it."""
        if event.startswith(FILE_EVENTS) and self._context.execution.files.has_obstacle():
            self._end()
        if event != "open" or args[2] & (os.O_ACCMODE | os.O_CREAT):
            for change in events.changes_of(event, args):
                if is_cached_data(change.target or change.path):  # it may mark an item as done
                    self._end()
        if event not in OUTSIDE_EVENTS:
            return
        modules = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_stack(sys._getframe(1))]
        is_loaders = LOADERS_MODULE in modules if event == "os.fork" else modules[0] == WORKERS_MODULE
        if not is_loaders:
            self._end()

    def _on_native_act(self) -> None:
        """Precedes the call, in the thread that makes it. That thread need not have a Python frame."""
        signal.alarm(0)
        caller = sys._getframe().f_back
        if not caller or caller.f_globals.get("__name__") != WORKERS_MODULE:
            self._end()

    def _on_overrun(self) -> None:
        """Prefers the main thread, which then cannot run on while the process ends. For the timer's thread."""
        _state.call_in_main_thread(self._end)
        self._context.host.timer.call_later(NATIVE_CALL_S, lambda: self._end() if self.exit else None)

    def _wind_up(self, unfinished: set[str]) -> None:
        """Takes back the files that are being written, and waits until no rank takes a step. For any thread."""
        execution = self._context.execution
        try:
            execution.files.take_back(unfinished)
        finally:
            if execution.ranks:  # the slowest is cut off after twice the time
                execution.ranks.exchange_for_pause("last step", True, 3 * self._seconds)

    def _end(self) -> None:
        """Ends the process. Any other thread that calls it waits for that, and a nested call returns."""
        if os.getpid() != self._pid:
            return
        # Another lock could deadlock: a thread may get here while it holds this one, which _wind_up() needs.
        with self._context.execution.files.lock:
            exit_process, self.exit = self.exit, None
            if not exit_process:
                return
            _state.call_in_main_thread(self._end)  # where it waits, if this is another thread
            try:
                if self._held_files is not None:
                    self._wind_up(events.open_for_writing() - self._held_files)
            except Exception:
                self._context.notices.log_error("cannot end the further steps in order")
            exit_process()
            time.sleep(SIGNAL_WAIT_S)
