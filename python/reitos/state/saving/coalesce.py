"""Decides when consecutive cells share one save.

A large save starts a cooldown that is proportional to its duration. During the cooldown, another large
save is deferred until the kernel has been idle for a moment. If the next cell starts first, the deferred
cell is coalesced: it gets a log entry without state, and the next save includes its changes.

A slow save is deferred in the same way, without a cooldown, until too much work is unsaved.

A cell that is expected to run for long (outlook.py) shares no save. Before one whose run time is unknown, a
deferred save is captured as a *precaution*, if that fits into a small allowance of time.
"""

from __future__ import annotations

import math
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from reitos.state.common.timers import timers

# %reitos must see the state that the previous cell left, and is not always followed by a save.
LINE_MAGIC = re.compile(r"(?<!%)%reitos\b")


@dataclass
class Coalescer:
    """The policy of one kernel. Times are in seconds, and the thresholds in common/timers.py."""

    clock: Callable[[], float] = time.monotonic
    enabled: bool = False
    urgent: bool = False  # something is waiting for the next save
    cells: list[int] = field(default_factory=list)  # execution counts coalesced since the last save
    unsaved_work: float = 0.0  # run time of the cells since the last save
    yielded_at: float | None = None  # when a slow save was first deferred since then

    # The last large save.
    seq: int = 0
    size: int = 0
    started: float = 0.0
    blocked: float = 0.0  # for how long it kept the kernel waiting
    cooldown_end: float = -math.inf

    # The allowance for precautions.
    precautions_since: float = -math.inf
    precautions_took: float = 0.0

    def may_defer(self) -> bool:
        return self.enabled and not self.urgent and self.clock() < self.cooldown_end

    def may_yield(self, cost: float) -> bool:
        """Whether a slow save, which takes up to `cost`, may make way for a request."""
        at_risk = self.unsaved_work
        if self.yielded_at is not None:
            at_risk += self.clock() - self.yielded_at
        limit = max(timers.cooldown_max_s, timers.blocking_factor * cost)
        return self.enabled and not self.urgent and at_risk < limit

    def long_cell_s(self, cost: float) -> float:
        """Returns the run time that justifies a save before a cell. `cost` is that of a slow save."""
        affordable = timers.blocking_factor * max(cost, self.blocked)
        return max(timers.long_cell_s, min(affordable, timers.cooldown_max_s))

    def precaution_allowance(self) -> float:
        """Returns the time that a precaution may take now."""
        if self.clock() >= self.precautions_since + timers.cooldown_max_s:
            self.precautions_since = self.clock()
            self.precautions_took = 0.0
        return timers.precaution_s - self.precautions_took

    def note_precaution(self, started: float) -> None:
        self.precautions_took += self.clock() - started

    def note_cell(self, duration: float) -> None:
        if self.yielded_at is None:  # otherwise the clock counts it
            self.unsaved_work += duration

    def note_yielded(self) -> None:
        if self.yielded_at is None:
            self.yielded_at = self.clock()

    def note_captured(self, seq: int, size: int, started: float) -> None:
        self.cells, self.urgent = [], False
        self.unsaved_work, self.yielded_at = 0.0, None
        if size >= timers.large_save_bytes:
            self.seq, self.size, self.started = seq, size, started
            blocked = self.blocked = self.clock() - started
            self.cooldown_end = self.clock() + max(timers.cooldown_max_s, timers.blocking_factor * blocked)

    def note_continued(self, cells: list[int]) -> None:
        """A savepoint was loaded that includes these coalesced cells, and so the next save does too."""
        self.cells = list(cells)

    def note_durable(self, seq: int) -> None:
        if seq == self.seq:
            duration = self.clock() - self.started
            self.cooldown_end = min(self.cooldown_end, self.started + timers.cooldown_factor * duration)


def can_share_save(request: dict[str, Any]) -> bool:
    """Whether a shell request is an ordinary cell, whose save can include the previous cell's changes."""
    content = request.get("content") or {}
    code = content.get("code", "").strip()
    return bool(code) and not content.get("silent") and not LINE_MAGIC.search(code)


def expand_history(versions: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Prepares a line of versions, oldest first, for planning a recomputation.

    A coalesced cell is assumed to have made every change in the save that includes it. Coalesced cells that
    no save includes were lost in a crash and are left out.
    """
    result: list[dict[str, Any]] = []
    save: dict[str, Any] = {}
    for version in reversed(versions):
        if not version.get("coalesced"):
            save = dict(version)
            result.append(save)
        elif version.get("execution_count") in save.get("includes", ()):
            result.append({**version, "changed": save["changed"], "missing": save["missing"]})
        elif result:
            result[-1]["parent"] = version["parent"]
    return result[::-1]
