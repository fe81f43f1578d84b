"""The cell that a crash or a stop cut short after a savepoint, until it is continued, run again or dismissed.

DATA/unfinished/EXECUTION makes this outlast later cells and kernels. The shim writes it with the cells that
were queued (src/kernels/shim/kernel_continue.c). Without it, as on another machine, the cell is unfinished
while the restore offers its savepoint.
"""

from __future__ import annotations

import contextlib
import json
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from reitos.autosave.command import is_command
from reitos.autosave.execution import key_of
from reitos.autosave.savepoints import Autosave, Savepoints, belongs_to_head, find_all
from reitos.state.common.notices import Notices
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Link, Refusal

RECORD_LIFETIME_S = 90 * 86400
SOURCE_MAX = 2000  # characters; enough to find the cell in the notebook
NAMES_BYTES_MAX = 8000  # in the status file


class Unfinished:
    """For the main thread. `status` describes the cell to clients (docs/internals/protocol.md), or is None."""

    def __init__(self, shell: Any, link: Link, notices: Notices, savepoints: Savepoints) -> None:
        self._shell, self._link, self._notices, self._savepoints = shell, link, notices, savepoints
        self._folder = Path(link.path).parent.parent / "unfinished"
        self._savepoint: Autosave | None = None
        self.status: dict[str, Any] | None = None

    def _read(self, savepoint: Autosave) -> dict[str, Any]:
        try:
            return dict(json.loads((self._folder / key_of(savepoint.name)).read_bytes()))
        except (OSError, ValueError, TypeError):
            return {}

    def find(self, has_state: bool) -> None:
        """After a restore, or the decision to start clean."""
        found, self._savepoint, self.status = self._savepoints.offered, None, None
        try:
            if found is None or found.needs_number:
                found = self._find_recorded() if has_state else None
            if found and (record := self._read(found)).get("dismissed") != found.version:
                self.status, self._savepoint = self._describe(found, record.get("queued", [])), found
        except (Refusal, Closed) as error:
            self._notices.log(f"cannot look for an unfinished cell: {error}")

    def _find_recorded(self) -> Autosave | None:
        latest = find_all(self._link.ask, set())[:1] if self._folder.exists() else []
        return next((each for each in latest if "queued" in self._read(each)
                     and belongs_to_head(self._link.ask, each)), None)

    def _describe(self, savepoint: Autosave, queued: list[str]) -> dict[str, Any]:
        if savepoint.inexact:
            savepoint = savepoint.accepting_inexact()
        command = replace(savepoint, needs_number=True).command
        return {"count": savepoint.count, "cell_id": savepoint.cell_id, "source": savepoint.source[:SOURCE_MAX],
                "version": savepoint.version, "time": savepoint.time, "where": savepoint.where,
                "resumable": savepoint.obstacle is None, "command": command, "queued": queued,
                "inexact": savepoint.inexact and savepoint.inexact[:SOURCE_MAX],
                "changes": self._find_changes(savepoint)}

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

    def is_run_by(self, source: str, cell_id: str) -> bool:
        savepoint = self._savepoint
        if savepoint and savepoint.obstacle and not savepoint.inexact and is_command(source):
            return True  # which only restores its variables
        return savepoint is not None and (source == savepoint.source or "" != cell_id == savepoint.cell_id)

    def dismiss(self) -> None:
        """The savepoint stays. If the cell continues and is cut short again, the shim replaces the record."""
        savepoint, self._savepoint, self.status = self._savepoint, None, None
        if savepoint is None:
            return
        try:
            with self._savepoints.files.unobserved():
                self._folder.mkdir(mode=0o700, exist_ok=True)
                (self._folder / key_of(savepoint.name)).write_text(json.dumps({"dismissed": savepoint.version}))
                self._remove_old_records()
        except OSError as error:
            self._notices.log(f"the next kernel may show cell [{savepoint.count}] as unfinished: {error}")

    def _remove_old_records(self) -> None:
        for file in self._folder.iterdir():
            with contextlib.suppress(FileNotFoundError):  # another kernel was faster
                if file.stat().st_mtime < time.time() - RECORD_LIFETIME_S:
                    file.unlink()
