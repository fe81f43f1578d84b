"""Remembers the changes with which a savepoint has continued, so that they still apply after a kill.

The record is a file in the savepoint's undo log, so it says nothing about any later savepoint. It *holds* while
the code, the arguments and the changed inputs are as they were. If it is missing or damaged, as on a host
without that log, nothing counts as accepted.

A second file in that log has digests of the lines that plans have shown, which limit what `--apply` accepts.
Without the log, that file lies in the folder of the run's logs. A fork uses the folder of its original.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Collection
from dataclasses import asdict, dataclass, field
from pathlib import Path

from reitos.autosave.files.inputs import arguments, recorder
from reitos.autosave.files.written_files import WrittenFiles
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.planning.report import digest
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.resources import job_values
from reitos.state.process import modules

NAME = "accepted"
SHOWN = "shown"
READ_BYTES_MAX = 1 << 20  # a larger file is known by its size and time
EFFECTS = Kind.SETTING, Kind.VARIABLE  # such lines follow from the others, or from a notebook's later cells


def _digest_command(source: str) -> str:
    return digest([source, job_values.generalize_arguments(arguments.given.words, job_values.present())])


def _digest_input(name: str) -> str:
    """Returns a digest of the present state of a file, a folder or a "$VARIABLE"."""
    if name.startswith("$"):
        return digest(recorder.inherited().get(name[1:]))
    try:
        if os.path.isdir(name):
            return digest(sorted(os.listdir(name)))
        status = os.stat(name)
        if status.st_size > READ_BYTES_MAX:
            return digest([status.st_size, status.st_mtime_ns])
        return digest(Path(name).read_bytes())
    except OSError as error:  # a deleted file can be accepted too
        return digest(error.errno)


def _digest_line(change: Change) -> str:
    if change.is_unavoidable:  # its note names the files
        return digest(str(change.note))
    if change.kind in EFFECTS:
        return "effect"
    return digest([change.kind.value, change.name])


def _list_questions(plan: ChangePlan) -> set[str]:
    return {_digest_line(change) for change in plan.changes if change.verdict is Verdict.CONFIRM}


@dataclass
class Acceptance:
    """Has only digests, and so no secrets. An empty one stands for a missing record."""

    command: str = ""
    inputs: dict[str, str] = field(default_factory=dict)  # the changed ones, and the user's modules
    lines: list[str] = field(default_factory=list)  # those that `--apply` has accepted

    def holds(self, source: str) -> bool:
        """Returns whether nothing has changed since, as far as that is known before the savepoint is loaded."""
        if self.command != _digest_command(source):
            return False
        return all(_digest_input(name) == known for name, known in self.inputs.items())

    def covers(self, plan: ChangePlan) -> bool:
        """Returns whether each line that needs consent was accepted."""
        return _list_questions(plan).issubset(self.lines)


def read(files: WrittenFiles, autosave: Autosave) -> Acceptance:
    """Returns what was accepted for this savepoint. Going back to an earlier one is a new decision."""
    folder = files.find_log(autosave.undo_log)
    if folder is None or autosave.is_earlier:
        return Acceptance()
    try:
        with files.unobserved():
            return Acceptance(**json.loads(Path(folder, NAME).read_text()))
    except (OSError, ValueError, TypeError):
        return Acceptance()


def store(plan: ChangePlan, cell: RunningCell, autosave: Autosave, has_accepted: bool) -> None:
    """Records that the savepoint continues with this plan. A plan without edits removes the record."""
    folder = cell.files.find_log(autosave.undo_log)
    if folder is None:
        return
    lines = sorted(_list_questions(plan)) if has_accepted else []
    has_edits = any(change.kind is Kind.CODE or change.verdict is Verdict.CONFIRM
                    for change in plan.changes if not change.is_unavoidable)
    try:
        with cell.files.unobserved():
            if not lines and not has_edits:
                Path(folder, NAME).unlink(missing_ok=True)
                return
            sources = [getattr(sys.modules.get(name), "__file__", None) for name in modules.sums()]
            inputs = {name: _digest_input(name) for name in (*sources, *cell.inputs.list_changed()) if name}
            accepted = Acceptance(_digest_command(cell.source), inputs, lines)
            Path(folder, NAME).write_text(json.dumps(asdict(accepted)))
    except OSError:
        cell.notices.log_error("cannot store the accepted plan")


def _locate_shown(cell: RunningCell, autosave: Autosave) -> Path:
    if point := autosave.fork:  # it has no history of its own yet
        return Path(point.logs, f".{SHOWN}-{digest([autosave.version, point.own_name])}")
    if folder := cell.files.find_log(autosave.undo_log):
        return Path(folder, SHOWN)
    return Path(cell.files.lineage_folder(), f".{SHOWN}-{autosave.version}")


def update_shown(cell: RunningCell, autosave: Autosave, digests: Collection[str] = ()) -> set[str] | None:
    """Adds the digests of a plan that is being shown, and returns all that this savepoint has.

    Returns None if they cannot be read or written. `--apply` then accepts any plan, or no run could continue.
    """
    path = _locate_shown(cell, autosave)
    try:
        with cell.files.unobserved():
            if digests:
                os.makedirs(path.parent, 0o700, exist_ok=True)
                with path.open("a") as file:
                    file.writelines(f"{each}\n" for each in digests)
            return set(path.read_text().split())
    except FileNotFoundError:
        return set()
    except OSError:
        cell.notices.log_error("cannot record the shown plan")
        return None
