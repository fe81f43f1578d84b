"""What passes between the runs of a `!command` and the cell that waits for it (shell_command.py).

They use files of the attempt: `saved` changes with each savepoint, and `notices` has a JSON line for each
message that report() would have printed, so that the command's own output stays as it is. `saving` exists while
an interrupted run takes its savepoint. If a write fails, the cell misses that news.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from typing import TYPE_CHECKING

from reitos import script
from reitos.script.common.job import Attempt
from reitos.script.common.step import Step
from reitos.wording import messages
from reitos.wording.losses import code_of
from reitos.wording.messages import from_record, has_code, render

if TYPE_CHECKING:
    from reitos.script.running.run import Run

INTERVAL = "REITOS_STATE_AUTOSAVE"
NOTICES_MAX = 1 << 18  # bytes
TOOL_CODES = {"not-own-program", "source-not-found"}  # nobody has asked for savepoints of a tool
ROUTINE_CODES = {"continuing", "continuing-at", "step-skipped"}  # the others are warnings
# These warnings no longer matter once the command has succeeded.
PROTECTION_CODES = {"no-savepoint", "savepoint-overdue", "savepoint-after-all", "savepoints-need-consent",
                    "check-failed"}


def adopt(attempt: Attempt) -> bool:
    """In a process of a job. Returns whether that is a cell's, which then gets its notices."""
    if "cell" not in attempt.settings:
        return False
    script.notices_file = f"{attempt.path}/notices"
    return True


def find_attempt(step: Step | None) -> Attempt | None:
    """In a run. Adopts and returns its attempt, if that is a cell's."""
    if step is None or step.is_discarded:
        return None
    try:
        attempt = Attempt(step.attempt)
    except FileNotFoundError:  # the command has ended, and left it in the background
        return None
    return attempt if adopt(attempt) else None


def attach(run: Run, attempt: Attempt) -> None:
    """Before the run is prepared. A log that `tee` writes must not keep its files from being returned."""
    run.saved.subscribe(lambda: _announce_savepoint(attempt))
    run.capturing.subscribe(lambda: _announce_interrupted_save(run, attempt))
    logs = attempt.settings.get("logs", "").splitlines()
    run.ignore_files(os.path.expanduser(os.path.expandvars(path)) for path in logs)
    if ended_ns := int(attempt.settings.get("ended_ns", 0)):  # the cell's later lines wrote what is newer
        run.set_attempt_start(ended_ns)


def _announce_interrupted_save(run: Run, attempt: Attempt) -> None:
    def withdraw() -> None:
        with contextlib.suppress(OSError):
            os.unlink(f"{attempt.path}/saving")

    if run.cell and run.cell.interruption.is_waiting:
        with contextlib.suppress(OSError):
            if attempt.is_first("saving"):
                run.cell.interruption.raising.subscribe(withdraw)


def is_saving(attempt: Attempt) -> bool:
    """Returns whether an interrupted run is taking its savepoint."""
    return os.path.exists(f"{attempt.path}/saving")


def _announce_savepoint(attempt: Attempt) -> None:
    with contextlib.suppress(OSError):
        fd = os.open(f"{attempt.path}/saved", os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            os.write(fd, b"%20d" % time.time_ns())
        finally:
            os.close(fd)


def _read(path: str) -> bytes:
    if not os.path.exists(path):
        return b""
    with open(path, "rb") as file:
        return file.read(NOTICES_MAX)


def read_savepoint(attempt: Attempt) -> bytes:
    """Differs after each savepoint, and is empty before the first."""
    return _read(f"{attempt.path}/saved")


def _parse_notice(line: str) -> str:
    try:
        return from_record(json.loads(line))
    except ValueError:  # a program with an earlier release writes text, and a full disk cuts a line short
        return line.removeprefix("reitos: ")


def read_notices(attempt: Attempt) -> list[str]:
    """Returns the messages that the command's programs have reported so far."""
    lines = _read(f"{attempt.path}/notices").decode(errors="replace").split("\n")[:-1]
    return [_parse_notice(line) for line in lines]


def for_cell(note: str, has_logs: bool) -> str:
    """Returns a program's message in the words of the cell, or an empty string if the cell is not to show it.

    has_logs: the cell has its own notice about redirected output.
    """
    if has_code(note, TOOL_CODES):
        return ""
    if has_logs and code_of(note) == "redirected-output-incomplete":
        return ""
    return render(note, messages.CELL_COMMAND)
