"""Keeps the fields `progress` and `stall` of a run's status, and reports each stall once.

A process looks at the other ranks only after it has been quiet for a while itself. If the run is stalled, each
rank publishes its stack, and the first one that still answers reports. Nothing here ends a run.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import NamedTuple

from reitos import _state
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.status import progress_watch, record_file, stalls
from reitos.autosave.saving.status.progress_watch import ProgressWatch
from reitos.autosave.saving.status.record_file import Record
from reitos.resources import gate
from reitos.scratch import session
from reitos.wording.messages import message

QUIET_S = 1.5  # after this, a process says where it waits
UNMETERED_SHARE = 1 / 8  # of the limit. Shorter gaps cost nothing, and an excused one does not raise it.
SEARCH_S = 30  # between two searches for the other ranks
CPU_SHARE_MIN = 0.05  # of one core
BYTES_PER_S_MIN = 4096
# A thread in these modules sleeps until data, a task or a result arrives.
WAITING_MODULES = {"socket", "ssl", "multiprocessing.pool", "concurrent.futures._base",
                   "concurrent.futures.thread", "concurrent.futures.process"}
COMMAND_MODULES = {"subprocess", "multiprocessing.popen_fork", "reitos.script.front_ends.calls"}  # os.system()


def _count_bytes(task: int | str) -> int:
    """Returns what a task has written anywhere or read from a disk, or 0 if Linux does not say."""
    with contextlib.suppress(OSError), open(f"/proc/{task}/io", "rb") as file:
        return sum(int(line.split()[1]) for line in file if line.startswith((b"wchar", b"read_bytes")))
    return 0


def _thread_seconds(thread: threading.Thread) -> float:
    """Returns its processor time. pthread_getcpuclockid() could crash if the thread has just ended."""
    with contextlib.suppress(OSError):
        return time.clock_gettime(~(thread.native_id or 0) << 3 | 6)  # Linux's ID of a thread's clock
    return 0


def _modules_of(thread: threading.Thread) -> set[object]:
    innermost = _state.current_frames().get(thread.ident or 0)
    stack = traceback.walk_stack(innermost) if innermost else ()
    return {frame.f_globals.get("__name__") for frame, _ in stack}


class WorkMeter:
    """Notices work that is done for a main thread which does not move: a download, a child or a pool.

    A hung run is not idle either. Its main thread may spin, NCCL's native threads always do, and trackers
    write a few lines now and then. So the processor time of the first two never counts, and other work must
    reach a rate. Only what the main thread visibly waits for counts however small it is.

    One meter serves one gap in the main thread's progress. For the timer's thread.
    """

    def __init__(self) -> None:
        self._last: tuple[float, float, float] | None = None  # the time, the work and the awaited part

    def has_worked(self) -> bool:
        """Returns whether there was work since the first call, or since the last that has returned True."""
        main = threading.main_thread()
        threads = [each for each in threading.enumerate() if each.ident != threading.get_ident()]
        children = list(session.children_of(os.getpid()))
        for pid in children:
            children += session.children_of(pid)
        children_bytes = sum(map(_count_bytes, children))
        written = children_bytes + _count_bytes("self") - _count_bytes("thread-self")
        cpu_s = sum(map(session.cpu_seconds, children)) + os.times().children_user
        cpu_s += sum(_thread_seconds(each) for each in threads if each is not main)
        work = cpu_s / CPU_SHARE_MIN + written / BYTES_PER_S_MIN  # the seconds that it excuses

        modules = _modules_of(main)
        awaited: float = children_bytes if modules & COMMAND_MODULES else 0
        if modules & WAITING_MODULES:
            awaited = sum(_thread_seconds(each) for each in threads if _modules_of(each) & WAITING_MODULES)

        now = time.monotonic()
        self._last = self._last or (now, work, awaited)
        since, earlier_work, earlier_awaited = self._last
        if awaited == earlier_awaited and abs(work - earlier_work) <= now - since:  # a thread's end lowers it
            return False
        self._last = now, work, awaited
        return True


class Membership(NamedTuple):
    job: str = ""  # the same for all ranks of a job, and empty for a process that runs alone
    rank: int = 0
    is_parent: bool = False  # it only waits for ranks that it has started


class StallReport:
    """For the timer's thread. The host may replace the public fields."""

    def __init__(self, folder: str, unobserved: Callable[[], AbstractContextManager[None]],
                 on_stall: Callable[[str], None]) -> None:
        self.watch = ProgressWatch()
        self.find_membership: Callable[[], Membership] = Membership
        self._on_stall = on_stall
        self._folder = folder
        self._unobserved = unobserved
        self._peers: list[str] = []  # their status files
        self._searched_at = -float(SEARCH_S)
        self._has_reported = False
        self._meter = WorkMeter()

    def update(self, cell: RunningCell | None, record: Record, position: str) -> bool:
        """Sets the two fields of `record`. Returns whether the run has made progress since the last call."""
        membership = self.find_membership()
        if cell is None or membership.is_parent or cell.waits_for_runs:
            self.watch.excuse()
            record.update(progress=None, stall=None)
            return True
        has_moved = False
        if cell.saving or gate.is_waiting():
            self.watch.excuse()
        else:
            sample = progress_watch.take_sample(cell.code, position, record.get("last_line") or "")
            has_moved = self.watch.observe(sample, record.get("position") or "", record.get("saved_at"))
        if has_moved:
            self._meter = WorkMeter()
        if self.watch.quiet_seconds and (progress_watch.waits_for_person() or self._waits_for_work()):
            self.watch.excuse()
        progress = {**self.watch.describe(), "job": membership.job, "rank": membership.rank}
        if self.watch.quiet_seconds >= QUIET_S:
            progress["in_collective"] = progress_watch.is_in_collective()
        record["progress"] = progress
        record["stall"] = self._find_stall(cell, record)
        return has_moved

    def _waits_for_work(self) -> bool:
        if self.watch.quiet_seconds < UNMETERED_SHARE * (self.watch.limit() or progress_watch.LIMIT_MIN_S):
            return False
        with self._unobserved():
            return not progress_watch.is_in_collective() and self._meter.has_worked()

    def _read_ranks(self, own: Record) -> list[Record]:
        job = own["progress"]["job"]
        if not job:
            return [own]

        def is_peer(record: Record) -> bool:
            is_of_job = (record.get("progress") or {}).get("job") == job
            return is_of_job and record["boot"] == own["boot"] and record["pid"] != own["pid"]

        if time.monotonic() - self._searched_at >= SEARCH_S:
            self._searched_at = time.monotonic()
            paths = (f"{self._folder}/{name}" for name in os.listdir(self._folder))
            self._peers = [path for path in paths if is_peer(record_file.read(path))]
        return stalls.group([own, *filter(is_peer, map(record_file.read, self._peers))])[0]

    def _find_stall(self, cell: RunningCell, own: Record) -> Record | None:
        if self.watch.quiet_seconds <= (own["progress"]["limit"] or progress_watch.LIMIT_MIN_S):
            self._has_reported = False
            return None
        now = time.time()
        with self._unobserved():
            ranks = self._read_ranks(own)
            stall = stalls.judge(ranks, now)
        if stall is None:
            return None
        answering = [each for each in ranks if "in_collective" in each["progress"]]
        if not self._has_reported and answering[:1] == [own]:
            self._on_stall(message("run-stalled", cause=stall.describe(now, own.get("position"))))
        self._has_reported = True
        stack = progress_watch.describe_stack(cell.code)
        return {"since": stall.since, "lagging": stall.lagging, "stack": stack}
