"""Keeps the fields `progress` and `stall` of a run's status, and reports each stall once.

A process looks at the other ranks only after it has been quiet for a while itself. If the run is stalled, each
rank publishes its stack, and the first one that still answers reports. Nothing here ends a run.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import NamedTuple

from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.status import progress_watch, record_file, stalls
from reitos.autosave.saving.status.progress_watch import ProgressWatch
from reitos.autosave.saving.status.record_file import Record
from reitos.autosave.saving.status.work_meter import WorkMeter
from reitos.resources import gate
from reitos.wording.messages import message

QUIET_S = 1.5  # after this, a process says where it waits
UNMETERED_SHARE = 1 / 8  # of the limit. Shorter gaps cost nothing, and an excused one does not raise it.
SEARCH_S = 30  # between two searches for the other ranks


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
