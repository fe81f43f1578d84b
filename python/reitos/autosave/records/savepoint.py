"""What a savepoint says about itself, and the stored form of that (docs/internals/formats.md).

`Details` is the field `autosave` of a savepoint's version, so it is known without loading anything.
`SavedCell` is in its image. The parts of that which describe files and inputs are in files/stored.py.

The store has only plain dicts. from_record() turns that of any release into the present type, so no other code
needs to know what an older savepoint lacks. It ignores the keys that it does not know. That loses nothing,
because what was read is never stored again: each savepoint is described anew.
"""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING, Any

from reitos.autosave.files.stored import SavedInputs, Written, select_fields
from reitos.autosave.records.verdict import Verdict
from reitos.autosave.records.verification import Verification
from reitos.autosave.records.ways import Gaps
from reitos.wording.messages import coded, from_record, to_record

if TYPE_CHECKING:
    from reitos.autosave.clocks.moments import Moment
    from reitos.autosave.frames.loop_counts import Counts
    from reitos.autosave.frames.position import Position

# The fields of SavedCell that hold none of the program's objects, so that they load before its set-up has run.
PLAIN_FIELDS = "where", "clocks", "includes", "inputs", "transcript", "witnessed", "work", "workers", "written"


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
    _: KW_ONLY
    loop_counts: Counts | None = None  # only in a training; see frames/loop_counts.py
    step_lines: list[int] = field(default_factory=list)  # of each frame at the last optimizer step, or 0
    work_s: float = 0  # how long the run had worked, over all its attempts

    @property
    def trains(self) -> bool:
        """Whether its loop changes weights. Savepoints of 0.6.0 and earlier do not say."""
        return self.loop_counts is not None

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
            run=record.get("run", {}),
            loop_counts=record.get("loop_counts"),
            step_lines=record.get("step_lines", []),
            work_s=record.get("work_s", 0))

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
            "loop_counts": self.loop_counts,
            "step_lines": self.step_lines,
            "work_s": self.work_s,
            **progress}
        return {"resumable": self.obstacle is None, "obstacle": self.obstacle,
                "where": self.where, "where_message": to_record(self.where),
                **{key: value for key, value in optional.items() if value}}


@dataclass
class SavedCell:
    """What continuing needs besides the variables. The image has it as the variable RUNNING_CELL.

    The names of the fields are the stored keys, so none may be renamed. A field's default is what the
    savepoints of releases without that key get.
    """

    frames: Position | None = None  # None if `legacy` has the position, or if PLAIN_FIELDS alone were read
    where: str = ""  # as in Details, to confirm that image and version belong together
    clocks: Moment | None = None
    includes: list[int] = field(default_factory=list)  # the counts of the coalesced cells that it covers
    inputs: SavedInputs = field(default_factory=SavedInputs)
    amendments: dict[str, Any] | None = None  # to a notebook's set-up; see setup/notebook_amendments.py
    checked_classes: list[str] = field(default_factory=list)  # that are known to load
    transcript: bytes | None = None  # the cell's output so far
    witnessed: bool = False  # a witness of the next steps is expected
    work: dict[str, float] | None = None  # see WorkClock.capture()
    workers: Any = None  # a SavedWorkers, in a savepoint with gaps
    written: Written | None = None  # None only together with `legacy`
    legacy: dict[str, Any] | None = None  # the whole record of release 0.2.0, for legacy/; never stored

    @classmethod
    def from_record(cls, record: dict[str, Any]) -> SavedCell:
        """Takes the value of RUNNING_CELL. The result shares its objects."""
        if "position" in record:  # its key `workers` means something else
            return cls(legacy=record)
        saved = cls(**select_fields(cls, record))
        saved.inputs = SavedInputs(**select_fields(SavedInputs, record.get("inputs", {})))
        saved.inputs.configuration = record.get("configuration") or {}
        if "written" in record:
            saved.written = Written.from_record(record["written"])
        return saved

    def to_record(self) -> dict[str, Any]:
        assert self.frames is not None and self.written is not None
        record = {**vars(self), "inputs": self.inputs.to_record(), "written": self.written.to_record()}
        del record["legacy"]
        return record

    @property
    def position(self) -> Position:
        """The frames, for code that never gets a savepoint without them."""
        assert self.frames is not None, "the savepoint has no frames"
        return self.frames
