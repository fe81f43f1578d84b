"""The parts of a savepoint that describe its run's files and inputs. See records/savepoint.py for the whole.

The names of the fields are the stored keys, so none may be renamed. A field's default is what the savepoints of
releases without that key get.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, fields
from typing import Any


def select_fields(kind: Any, record: dict[str, Any]) -> dict[str, Any]:
    """Returns the entries for which the dataclass `kind` has a field. A later release may store more."""
    return {each.name: record[each.name] for each in fields(kind) if each.name in record}


@dataclass
class Written:
    """The files that a run had written when it took a savepoint, and how much work they stand for."""

    log: str  # the name of the undo log, which records the later changes
    time_ns: int
    final: bool  # the process exited there, so it wrote nothing later
    signatures: dict[str, list[int]]  # of the files that the cell wrote last; see without_log.signature()
    first: dict[str, Any] | None = None  # what each path held before the run; see first_states.py
    removed: list[str] = field(default_factory=list)  # see removed_paths.py
    later: dict[str, Any] | None = None  # see Gaps.capture(); only a run that has been continued has it
    revised: list[str] | None = None  # see WrittenPaths.revised

    # WrittenFiles.capture() leaves these to Execution.capture_files().
    outputs: dict[str, list[Any]] = field(default_factory=dict)  # by path, the fields of checks.outputs.Output
    host: str = ""
    delays: Sequence[float] = (0, 0)  # see UnsavedTime.capture()
    seconds: float = 0  # of work, over all attempts
    loss_name: str = ""
    attempts: Any = None  # of a script; see status/attempts.py

    @classmethod
    def from_record(cls, record: dict[str, Any]) -> Written:
        """An older savepoint has no `outputs`. Its signatures are such entries without a checksum."""
        return cls(**select_fields(cls, {"outputs": record["signatures"], **record}))

    def to_record(self) -> dict[str, Any]:
        return {key: value for key, value in vars(self).items() if value or key != "later"}


@dataclass
class SavedInputs:
    """What a run had read when it took a savepoint."""

    record: str = ""  # see Record.encode(); empty in a savepoint from before inputs were recorded
    contents: dict[str, bytes] = field(default_factory=dict)  # of the small files, by path
    arguments: list[str] = field(default_factory=list)  # of a script, without secrets
    job: dict[str, str] = field(default_factory=dict)  # see job_values.Values
    packages: tuple[str, str] | None = None  # see packages.capture_imported()
    scratch: list[dict[str, Any]] = field(default_factory=list)  # see ScratchFiles.capture()
    # Only without `record`, and never stored: see older_savepoints.py.
    configuration: dict[str, int | None] = field(default_factory=dict)

    def to_record(self) -> dict[str, Any]:
        return {key: value for key, value in vars(self).items() if key != "configuration"}
