"""Tells a savepoint that does not load from one that is refused, or is only out of reach for now.

An unattended run starts without the first kind (script/recovery/fallback.py, and src/cli/runner/nbrun.c for a
notebook). Any failure that is not listed here stops the run, because starting over could overwrite its files.
"""

from __future__ import annotations

from reitos.state.common import mark
from reitos.state.daemon import codes
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import NO_ANSWER
from reitos.wording.losses import Note
from reitos.wording.messages import has_code, message, reason_of

TIMEOUT_CODES = {"rank-absent", "rank-load-timeout", "rank-store-timeout", "launcher-unreachable"}
OTHER_COMMAND_CODES = {"saved-without-launcher"}
CAUSE_CODES = {"needed-variable-not-restored", "loops-not-restored", "present-variable-not-restored",
               "position-differs", "old-position-differs", "process-groups-not-restored", "rebuild-failed",
               "no-way-left"}
WAY_LEFT_CODES = {"rebuild-try-floor"}


def may_pass(failure: Exception | str) -> bool:
    """Returns whether the same command may succeed later, as after a time-out."""
    if isinstance(failure, Closed) or mark.given_up:
        return True
    if isinstance(failure, Exception):
        failure = reason_of(failure)
    return has_code(failure, TIMEOUT_CODES) or NO_ANSWER in failure


def is_lasting(failure: Exception | str) -> bool:
    """Returns whether a failure to read a savepoint is that savepoint's own."""
    text = reason_of(failure) if isinstance(failure, Exception) else failure
    return not (may_pass(failure) or codes.is_out_of_reach(text) or has_code(text, OTHER_COMMAND_CODES))


def find_cause(failure: str) -> str | None:
    """Returns why the savepoint does not load, if that is why a cell cannot continue. It follows "because"."""
    if not isinstance(failure, Note) or not is_lasting(failure) or has_code(failure, WAY_LEFT_CODES):
        return None
    if failure.code in CAUSE_CODES:
        return failure
    if failure.code == "savepoint-not-loaded":
        return message("load-raised", error=failure.fields["why"])
    inner = (part for part in (*failure.parts, *failure.fields.values()) if isinstance(part, Note))
    return next(filter(None, map(find_cause, inner)), None)
