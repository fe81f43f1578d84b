"""Decides when consecutive cells share one save.

A large save starts a cooldown that is proportional to its duration. During the cooldown, another large
save is deferred until the kernel has been idle for a moment. If the next cell starts first, the deferred
cell is coalesced: it gets a log entry without state, and the next save includes its changes.

A slow save is deferred in the same way, without a cooldown, until too much work is unsaved.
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
    cooldown_end: float = -math.inf

    def may_defer(self) -> bool:
        return self.enabled and not self.urgent and self.clock() < self.cooldown_end

    def may_yield(self, cost: float) -> bool:
        """Whether a slow save, which takes up to `cost`, may make way for a request."""
        at_risk = self.unsaved_work
        if self.yielded_at is not None:
            at_risk += self.clock() - self.yielded_at
        limit = max(timers.cooldown_max_s, timers.blocking_factor * cost)
        return self.enabled and not self.urgent and at_risk < limit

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
            blocked = self.clock() - started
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
