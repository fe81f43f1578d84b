"""What a savepoint says about itself, and the stored form of that (docs/internals/state-format.md).

`Details` is the field `autosave` of a savepoint's version, so it is known without loading anything.

The store has only plain dicts. from_record() turns that of any release into the present type, so no other code
needs to know what an older savepoint lacks. It ignores the keys that it does not know. That loses nothing,
because what was read is never stored again: each savepoint is described anew.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from reitos.autosave.records.verdict import Verdict
from reitos.autosave.records.verification import Verification
from reitos.autosave.records.ways import Gaps
from reitos.wording.messages import coded, from_record, to_record


def _read_place(record: dict[str, Any]) -> str:
    if "where_message" in record:
        return from_record(record["where_message"])
    # Earlier releases stored only these words. Do not update them when a message changes.
    where: str = record["where"]
    if where.startswith("before line "):
        return coded("place-before-line", where, line=where.removeprefix("before line "))
    if where.startswith("at "):
        return coded("place-at", where, position=where.removeprefix("at "))
    return where


@dataclass
class Details:
    """Where a savepoint was taken, and how its cell can continue from it."""

    where: str
    obstacle: str | None  # why the cell cannot continue from it
    inexact: str | None  # the obstacle, if `--inexact` accepts it
    caveat: str | None  # why it is inexact although it is resumable; see needs.py
    gaps: Gaps | None  # why it can only be rebuilt
    recorded_verdict: Verdict | None  # of its run, when it was taken
    verification: Verification | None  # of the attempt that has taken it
    in_gpu_job: bool  # it was taken in one
    first_unsaved: int | None  # the first earlier cell that the version before the cell may lack
    undo_log: str  # the name of its log; empty in a snapshot and in older savepoints
    ranks: dict[str, Any] | None  # the round in which a job's ranks took it; see RankProcess.describe()
    run: dict[str, Any]  # of a script, with a copy of its run file; see describe_run() in script/back/choice.py

    @staticmethod
    def from_record(version: dict[str, Any]) -> Details | None:
        """Takes a version as the query "show" or "log" describes it. Returns None unless it is a savepoint."""
        record = version.get("autosave")
        if record is None:
            return None
        obstacle = record["obstacle"]
        if "obstacle_message" in record:  # earlier releases stored no code
            obstacle = from_record(record["obstacle_message"])
        return Details(
            where=_read_place(record),
            obstacle=obstacle,
            inexact=obstacle if record.get("inexact") else None,
            caveat=from_record(record["caveat"]) if record.get("caveat") else None,
            gaps=Gaps.from_record(record.get("gaps")),
            recorded_verdict=Verdict.from_record(record.get("protection")),
            verification=Verification.from_record(record.get("verification")),
            in_gpu_job=record.get("gpu_job", False),
            first_unsaved=record.get("first_unsaved"),
            undo_log=record.get("undo_log", ""),
            ranks=record.get("ranks"),
            run=record.get("run", {}))

    def to_record(self, progress: dict[str, Any]) -> dict[str, Any]:
        """Returns the field `autosave`. `progress` has its further entries, which are only displayed."""
        optional = {
            "obstacle_message": self.obstacle and to_record(self.obstacle),
            "inexact": bool(self.inexact),
            "caveat": self.caveat and to_record(self.caveat),
            "gaps": self.gaps and self.gaps.to_record(),
            "protection": self.recorded_verdict and self.recorded_verdict.to_record(),
            "verification": self.verification and self.verification.to_record(),
            "gpu_job": self.in_gpu_job,
            "first_unsaved": self.first_unsaved,
            "undo_log": self.undo_log,
            "ranks": self.ranks,
            "run": self.run,
            **progress}
        return {"resumable": self.obstacle is None, "obstacle": self.obstacle,
                "where": self.where, "where_message": to_record(self.where),
                **{key: value for key, value in optional.items() if value}}
