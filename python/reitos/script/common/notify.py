"""Runs `notify-command` for a script or a job, as kernels/shim/kernel_notify.c does for a cell."""

from __future__ import annotations

import os
import subprocess

from reitos.script import report
from reitos.wording.messages import message

DETAIL_MAX = 1000  # bytes
SCRIPT = 'cd; timeout -k 5 60 /bin/sh -c "$0" || echo "notify-command: exit code $?" >&2'
TIMEOUT_S = 70


def _make_environment(name: str, seconds: int, error: str, event: str) -> dict[str, str]:
    detail = error.replace("\0", "").encode(errors="replace")[:DETAIL_MAX].decode(errors="ignore")
    if not event:
        event = "failed" if error else "finished"
    details = {"REITOS_CELL_EVENT": event, "REITOS_CELL_NOTEBOOK": name,
               "REITOS_CELL_COUNT": "1", "REITOS_CELL_SECONDS": str(seconds), "REITOS_CELL_QUEUED": "0",
               "REITOS_CELL_ERROR": detail}
    return {**os.environ, **details, "REITOS_WRITES": ""}  # the command's writes are not the run's


def notify(command: str, data: str, name: str, seconds: int, error: str, event: str = "") -> None:
    """Waits for the command, because a batch job's remaining processes are killed."""
    variables = _make_environment(name, seconds, error, event)
    try:
        os.makedirs(f"{data}/run", 0o700, exist_ok=True)
        with open(f"{data}/run/notify.log", "ab") as log:
            subprocess.run(["/bin/sh", "-c", SCRIPT, command], env=variables, check=False,
                           stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=TIMEOUT_S)
    except (OSError, subprocess.TimeoutExpired) as failure:
        report(message("notify-command-failed", why=failure))


def notify_in_background(command: str, data: str, name: str, seconds: int, error: str, event: str) -> None:
    """Starts the command detached, so that a running script cannot take it for a child. For any thread."""
    from reitos import _state
    words = "/bin/sh", "-c", f'exec </dev/null >>"$1" 2>&1; {SCRIPT}', command, f"{data}/run/notify.log"
    entries = (f"{key}={value}" for key, value in _make_environment(name, seconds, error, event).items())
    try:
        _state.spawn_detached(tuple(map(os.fsencode, words)), tuple(map(os.fsencode, entries)), ())
    except OSError as failure:
        report(message("notify-command-failed", why=failure))
