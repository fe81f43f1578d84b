"""The cell that was cut short after a savepoint, until it is continued, run again or dismissed.

DATA/unfinished/EXECUTION makes this outlast later cells and kernels. After a crash or stop, the shim writes it
with the cells that were queued (src/kernels/shim/kernel_continue.c). After an exception, interrupt or pause,
the kernel does, and adds the cause (cell_outcome.py). Without it, as on another machine, the cell is unfinished
while the restore offers its savepoint.
"""

from __future__ import annotations

import contextlib
import json
import re
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from reitos.autosave.records.command import parse
from reitos.autosave.saving.timeline.execution import Execution, key_of
from reitos.autosave.saving.timeline.savepoints import (
    Autosave,
    Savepoints,
    belongs_to_head,
    current_names,
    find_all,
)
from reitos.state.common.notices import Notices
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Link, Refusal
from reitos.wording.messages import message

RECORD_LIFETIME_S = 90 * 86400
SOURCE_MAX = 2000  # characters; enough to find the cell in the notebook
NAMES_BYTES_MAX = 8000  # in the status file
COMMAND_LINE = re.compile(r"^[ \t]*%reitos[ \t]+continue\b", re.MULTILINE)
STATES = {"error": "raised an error", "interrupt": "was interrupted", "pause": "is paused"}


@dataclass
class Entry:
    key: str  # of the execution
    record: dict[str, Any]
    source: str
    cell_id: str
    savepoint: Autosave | None = None  # None until the daemon has been asked
    status: dict[str, Any] | None = None


class Unfinished:
    """For the main thread. `status` describes the cell to clients (status_file.py), or is None."""

    def __init__(self, shell: Any, link: Link, notices: Notices, savepoints: Savepoints) -> None:
        self._shell, self._link, self._notices, self._savepoints = shell, link, notices, savepoints
        self._folder = Path(link.path).parent.parent / "unfinished"
        self._entry: Entry | None = None
        self._dismissed: Entry | None = None  # by the running cell, which may yet be refused
        self._set_aside: Autosave | None = None  # of a run that a restart or a new start has left unfinished

    @property
    def status(self) -> dict[str, Any] | None:
        """From any thread."""
        entry = self._entry
        return entry.status if entry else None

    def stopped_here(self) -> Autosave | None:
        """From any thread. The savepoint, if the cell ended with an exception, an interrupt or a pause."""
        entry = self._entry
        if entry is None or entry.savepoint is None or "cause" not in entry.record:
            return None
        return replace(entry.savepoint, needs_number=True)

    def describe(self) -> str | None:
        """Returns the lines of `%reitos status` about the unfinished cell, if there is one."""
        text = self._describe_offer()
        continued = self._savepoints.find_continued()
        return f"{text}\n  {continued.describe_verification()}" if text and continued else text

    def _describe_offer(self) -> str | None:
        entry = self._entry
        if entry is None or entry.savepoint is None:
            return None
        savepoint, cause = entry.savepoint, entry.record.get("cause", "")
        offer = savepoint.offer()
        if savepoint.find_failure():
            return f"Cell [{savepoint.count}] did not finish. {offer}."
        if cause and not savepoint.obstacle and not savepoint.later:  # later cells may be long ones
            command = replace(savepoint, needs_number=True).quoted_command()
            offer = message("offer-continue", command=command, savepoint=savepoint.describe())
        text = f"Cell [{savepoint.count}] {STATES.get(cause, 'did not finish')}. {offer}."
        verdict = savepoint.find_verdict()
        return f"{text}\n  {verdict.describe()}" if verdict and verdict.is_protected else text

    def _read(self, key: str) -> dict[str, Any]:
        try:
            return dict(json.loads((self._folder / key).read_bytes()))
        except (OSError, ValueError, TypeError):
            return {}

    def _write(self, key: str, record: dict[str, Any]) -> None:
        if not key:  # its savepoint has been released
            return
        try:
            with self._savepoints.files.unobserved():
                self._folder.mkdir(mode=0o700, exist_ok=True)
                (self._folder / key).write_text(json.dumps(record))
                self._remove_old_records()
        except OSError as error:
            self._notices.log(f"the next kernel may be wrong about an unfinished cell: {error}")

    # ---- in a new process ----

    def find(self, reads_record: bool) -> None:
        """When the process starts, and once a reopened notebook has resumed or started clean."""
        found, self._entry = self._savepoints.offered, None
        try:
            if found is None or found.needs_number:
                self._set_aside = self._find_recorded()
                found = None
                if self._set_aside and reads_record and belongs_to_head(self._link.ask, self._set_aside):
                    found = self._set_aside
            if found is None:
                return
            key = key_of(found.name)
            record = self._read(key)
            if record.get("dismissed") == found.version:
                return
            entry = Entry(key, record, found.source, record.get("cell_id", found.cell_id))
            self._complete(entry, self._continued_from(record) or found)
            self._entry = entry
            self._set_aside = None
        except (Refusal, Closed) as error:
            if not (isinstance(error, Refusal) and error.is_absence):  # a new notebook has no history
                self._notices.log(f"cannot look for an unfinished cell: {error}")

    def _find_recorded(self) -> Autosave | None:
        latest = find_all(self._link.ask, set())[:1] if self._folder.exists() else []
        return next((each for each in latest if "queued" in self._read(key_of(each.name))), None)

    def _continued_from(self, record: dict[str, Any]) -> Autosave | None:
        """The savepoint of a continued run that took none of its own. It need not be the execution's last."""
        if not record.get("version"):
            return None
        try:
            return replace(Autosave.read(self._link.ask, record["version"]), needs_number=True)
        except Refusal as error:
            if error.is_absence:
                return None
            raise

    # ---- a cell that has ended in this process ----

    def expect(self, execution: Execution, version: int, cause: str, cell_id: str) -> None:
        """version: the savepoint to offer, or 0 for the execution's last. find_expected() must follow."""
        record = {"cause": cause, "queued": [], "version": version}
        if version and self._dismissed and self._dismissed.cell_id:  # the command may have run in another cell
            cell_id = record["cell_id"] = self._dismissed.cell_id
        self._entry = Entry(execution.key, record, execution.source, cell_id)
        self._write(execution.key, record)

    def offer_opened(self, savepoint: Autosave) -> None:
        """After `%reitos open`, the cell continues from there, and not from its last savepoint."""
        earlier = self._entry.record if self._entry and self._entry.source == savepoint.source else {}
        record = {"queued": [], **earlier, "cause": "pause", "version": savepoint.version}
        self._entry = Entry(key_of(savepoint.name), record, savepoint.source, savepoint.cell_id)
        self._complete(self._entry, replace(savepoint, needs_number=True))
        self._write(self._entry.key, record)

    def is_expecting(self) -> bool:
        return self._entry is not None and self._entry.savepoint is None

    def is_about(self, execution: Execution) -> bool:
        return self._entry is not None and self._entry.key == execution.key

    def find_expected(self) -> None:
        entry, ask = self._entry, self._link.ask
        assert entry is not None
        try:
            found = self._continued_from(entry.record)
            if found is None:
                others = set(map(key_of, current_names(ask))) - {entry.key}
                found = next(iter(find_all(ask, others)), None)
            if found is not None and (found.inexact or not found.obstacle):
                entry.cell_id = entry.record.get("cell_id", found.cell_id)
                self._complete(entry, found)
                return
        except (Refusal, Closed) as error:
            self._notices.log(f"cannot look for the savepoint of an unfinished cell: {error}")
        self._entry = None

    def record_queue(self, key: str, queued: list[str]) -> None:
        entry = self._entry
        if entry is None or entry.key != key:
            return
        entry.record["queued"] = queued
        if entry.status is not None:
            entry.status["queued"] = queued
        self._write(key, entry.record)

    # ---- describing it ----

    def _complete(self, entry: Entry, savepoint: Autosave) -> None:
        offer = savepoint.accepting_inexact() if savepoint.inexact else savepoint
        status = {"count": offer.count, "cell_id": entry.cell_id, "source": offer.source[:SOURCE_MAX],
                  "version": offer.version, "time": offer.time, "where": offer.where,
                  "resumable": offer.obstacle is None, "command": replace(offer, needs_number=True).command,
                  "queued": entry.record.get("queued", []),
                  "inexact": offer.inexact and offer.inexact[:SOURCE_MAX], "changes": self._find_changes(offer)}
        if "cause" in entry.record:
            status["cause"] = entry.record["cause"]
        if set_up := offer.describe_set_up(is_live=self._savepoints.live_key == entry.key):
            status["set_up"] = set_up[:SOURCE_MAX]
        entry.savepoint, entry.status = savepoint, status
        self.note_failure()

    def note_failure(self) -> None:
        """Adds to the status why the savepoint is not offered, if it has failed."""
        entry = self._entry
        if entry is None or entry.savepoint is None or entry.status is None:
            return
        if failure := entry.savepoint.find_failure():
            entry.status = {**entry.status, "failure": failure[:SOURCE_MAX]}

    def _find_changes(self, savepoint: Autosave) -> list[str] | None:
        """What the cell had changed or would have assigned. None: unknown, or too many to list."""
        from reitos.analysis.cell import analyze_cell
        transform = self._shell.input_transformer_manager.transform_cell
        names = analyze_cell(savepoint.source, transform).facts.may_assign
        if savepoint.parent:
            try:
                diff = self._link.ask("diff", **{"from": savepoint.parent, "to": savepoint.version})[0]
            except (Refusal, Closed):
                return None
            names.update(entry["name"] for kind in ("added", "changed", "removed") for entry in diff[kind])
        variables = sorted(name for name in names - {"_"} if name.isidentifier() and name[:2] != "__")
        return variables if len(json.dumps(variables)) <= NAMES_BYTES_MAX else None

    # ---- starting it over ----

    def set_aside(self, source: str, cell_id: str) -> Autosave | None:
        """Returns the savepoint that a cell passes over by running from its first line, and remembers it."""
        if COMMAND_LINE.search(source):
            return None
        offered = self._entry.savepoint if self._entry else None
        for savepoint in offered, self._set_aside:
            if savepoint and not savepoint.obstacle and savepoint.is_repeated_by(source, cell_id):
                self._set_aside = replace(savepoint, needs_number=True)
                return self._set_aside
        return None

    def forget_set_aside(self) -> None:
        """Call it when that run has continued, or its cell has finished."""
        self._set_aside = None

    # ---- dismissing it ----

    def is_run_by(self, source: str, cell_id: str, execution: Execution | None) -> bool:
        entry = self._entry
        if entry is None:
            return False
        if execution is not None and execution.key == entry.key:
            return True
        savepoint = entry.savepoint
        if savepoint and savepoint.obstacle and not savepoint.inexact and (command := parse(source)):
            return not command.dry_run  # it only restores the variables
        if COMMAND_LINE.search(source):  # the kernel has not replaced it with the cell, and will refuse it
            return False
        return source == entry.source or "" != cell_id == entry.cell_id

    def dismiss(self) -> None:
        """The savepoint stays. If the cell continues and is cut short again, the record is replaced."""
        entry = self._dismissed = self._entry
        self._entry = None
        if entry is not None:
            self._write(entry.key, {"dismissed": entry.savepoint and entry.savepoint.version})

    def forget_dismissal(self) -> None:
        """Before a cell starts."""
        self._dismissed = None

    def undo_dismissal(self) -> None:
        """None of the cell's code has run."""
        entry, self._dismissed = self._dismissed, None
        if entry is not None:
            self._entry = entry
            self._write(entry.key, {"queued": [], **entry.record})

    def _remove_old_records(self) -> None:
        for file in self._folder.iterdir():
            with contextlib.suppress(FileNotFoundError):  # another kernel was faster
                if file.stat().st_mtime < time.time() - RECORD_LIFETIME_S:
                    file.unlink()
