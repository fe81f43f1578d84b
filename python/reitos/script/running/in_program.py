"""The part of a drill that runs in each script or rank. It publishes the field `drill` of the run's status."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.status.publisher import Publisher
from reitos.drill import comeback, report
from reitos.drill.savepoint import IMPOSSIBLE, DrillSavepoint
from reitos.kernel.keeper import Keeper
from reitos.wording.messages import message, to_record

if TYPE_CHECKING:
    from reitos.script.running.run import Run

BEFORE_KILL = "before-kill"  # starts the ID of a drill's first attempt
SHELLS = "sh", "bash", "dash", "zsh"


def _is_shell_command(origin: dict[str, Any]) -> bool:
    """Returns whether the command may have several steps, of which this one only prepares the training."""
    program = (origin.get("command") or {}).get("operands", [""])[0]
    return program.endswith(".sh") or os.path.basename(program) in SHELLS


def _find_report_file(attempt: str) -> str | None:
    """Returns the file to which the drill's own standard output goes. Its process ID ends the attempt's."""
    path = os.path.realpath(f"/proc/{attempt.rpartition('-')[2]}/fd/1")
    return path if os.path.isfile(path) else None


class ProgramDrill:
    """`origin` describes the `reitos run` that a drill has started. For the main thread, except where noted."""

    def __init__(self, origin: dict[str, Any], keeper: Keeper, publisher: Publisher,
                 load_failure: dict[str, Any]) -> None:
        self._origin = origin
        self._keeper = keeper
        self._publisher = publisher
        self._fields = {"attempt": origin["drill"], "load_failure": load_failure or None}
        if report_file := _find_report_file(origin["drill"]):  # with --json, it is not the program's output
            keeper.files.ignored.add(report_file)
            keeper.files.console_logs.add(report_file)
        self._publish()

    def _publish(self, **changes: object) -> None:
        """For any thread."""
        self._fields.update(changes)
        self._publisher.publish(drill=dict(self._fields))

    def follow(self, cell: RunningCell | None, run: Run) -> None:
        """Takes part in the drill. The script is about to start or continue."""
        if cell is None:
            self._publish(has_continued=False, state=IMPOSSIBLE, obstacle=to_record(message("savepoints-off")))
            return
        self._publish(has_continued=run.has_continued)
        if not self._origin["drill"].startswith(BEFORE_KILL):
            comeback.follow(cell, on_loop=lambda now: self._publish(returned_at=now),
                            on_compared=lambda: self._publish(has_compared=True),
                            has_ended=lambda: not self._publisher.is_active)
            return
        savepoint = DrillSavepoint(cell, self._keeper, is_leader=not run.ranks or run.ranks.job.rank == 0)
        savepoint.expects_training = _is_shell_command(self._origin)
        savepoint.waits_for_others = lambda: run.waits_for_ranks or bool(cell.protection.list_programs())

        def publish_savepoint() -> None:
            job = run.ranks.job if run.ranks else None  # a script may become a rank while it runs
            self._publish(**savepoint.describe(), rank=job.rank if job else 0, ranks=job.size if job else 1,
                          versions=report.list_versions())

        savepoint.changed.subscribe(publish_savepoint)
        savepoint.start()
