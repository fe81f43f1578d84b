"""Decides from the status of its ranks whether a run is stalled.

A run is stalled if none of its ranks has made progress for the longest of their limits. So a rank may wait in a
barrier while another evaluates. Only rank 0's host judges, because it cannot see the ranks of other hosts, and
long work is usually rank 0's. A rank that is stopped or holds the GIL publishes nothing, and its last status
counts. The ranks and the supervisor of `--retry` all use these functions.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from reitos.autosave.saving.status.record_file import Record
from reitos.scratch.session import birth_of
from reitos.wording.messages import message

ACTIVE_STATES = "running", "pausing"


class Stall(NamedTuple):
    since: float  # the last progress of any rank, in seconds since the epoch
    lagging: int | None  # the rank that the others seem to wait for

    def describe(self, now: float, position: str | None) -> str:
        """Returns the cause, as a clause."""
        seconds = round(now - self.since)
        duration = f"{seconds} s" if seconds < 120 else f"{seconds // 60} min"
        place = f" at {position}" if position else ""
        if self.lagging is None:
            return message("stall-cause", duration=duration, place=place)
        return message("stall-cause-rank", duration=duration, place=place, rank=self.lagging)


def is_alive(record: Record) -> bool:
    """Returns whether the process of a status from this host still exists."""
    return int(birth_of(record["pid"]) or -1) == int(record["birth"])


def _is_debugged(record: Record) -> bool:
    try:
        with open(f"/proc/{record['pid']}/status", "rb") as file:
            return b"\nState:\tt" in file.read()
    except OSError:  # it has just ended
        return False


def _find_lagging(ranks: list[Record]) -> int | None:
    """Prefers a rank that is silent, then one outside a collective, then one with lower counters."""
    def order(record: Record) -> tuple[bool, bool, list[int]]:
        waits = record["progress"].get("in_collective")
        counters = list(map(int, re.findall(r"=(\d+)", record.get("position") or "")))
        return waits is not None, bool(waits), counters

    first = min(ranks, key=order)
    return None if order(first) == max(map(order, ranks)) else int(first["progress"]["rank"])


def judge(ranks: list[Record], now: float) -> Stall | None:
    """Returns the stall of one run, if it has one. `ranks` has the status of its living processes here."""
    if not all(record.get("progress") and record["state"] in ACTIVE_STATES for record in ranks):
        return None
    progress = [record["progress"] for record in ranks]
    limits = [each["limit"] for each in progress if each["limit"]]
    if not limits or all(each["rank"] for each in progress):
        return None
    since = max(each["at"] for each in progress)
    if now - since <= max(limits) or any(map(_is_debugged, ranks)):
        return None
    return Stall(since, _find_lagging(ranks))


def group(records: Iterable[Record]) -> list[list[Record]]:
    """Returns the living processes of each run that reports its progress, rank 0 first."""
    runs: dict[object, list[Record]] = {}
    for record in records:
        progress = record.get("progress")
        if progress and is_alive(record):
            runs.setdefault(progress["job"] or record["pid"], []).append(record)
    return [sorted(ranks, key=lambda record: int(record["progress"]["rank"])) for ranks in runs.values()]
