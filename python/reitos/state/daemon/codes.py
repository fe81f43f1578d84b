"""The codes of the daemon's failures and notices (src/saving/history/statecodes.h).

The kernel acts on a code, and only displays the text. This is the one place that reads a daemon's wording,
because a kernel can outlive its daemon and be served by a release that sends no codes.
"""

from __future__ import annotations

import re
from typing import Any

OVER_BUDGET = "over-budget"
MEASURED = "measured"
NO_VERSION = "no-version"
BUDGET_WARNING = "budget-warning"

# The wording of releases without codes. Do not update it when a message changes.
_RELEASED_WORDING = {
    OVER_BUDGET: "the space budget is used up",
    MEASURED: "so it was only measured",
    NO_VERSION: "^(no version|nothing has been saved)",
    BUDGET_WARNING: "of closed notebooks are removed",
}
_RELEASED_MIRROR_FULL = "does not fit"
_RELEASED_NOT_FETCHED = re.compile(r"\bmirror (/|cannot be read)")

# The codes within an image's reasons (STATE_MARK_* in src/saving/state/image.h).
_NOT_FETCHED_MARKS = "its data is missing: chunk", "its data is unavailable:"
_OUT_OF_REACH_MARKS = "its data is unavailable:", "the mirror cannot be read"  # the second has no code


def _of_released_text(text: str) -> str | None:
    return next((code for code, pattern in _RELEASED_WORDING.items() if re.search(pattern, text)), None)


def of_message(message: dict[str, Any], text_field: str, code_field: str = "code") -> str | None:
    """A daemon that knows codes always sends the field, as null if none applies."""
    code: str | None = message.get(code_field)
    return code if code_field in message else _of_released_text(message.get(text_field) or "")


def is_mirror_full(status: dict[str, Any]) -> bool:
    """Returns whether the mirror's problem is that this notebook's state does not fit."""
    if "full" in status:
        return bool(status["full"])
    return _RELEASED_MIRROR_FULL in (status.get("problem") or "")


def is_not_fetched(reason: str) -> bool:
    """Whether a name is missing from an image because the daemon could not find or reach its data."""
    return any(mark in reason for mark in _NOT_FETCHED_MARKS) or bool(_RELEASED_NOT_FETCHED.search(reason))


def is_out_of_reach(reason: str) -> bool:
    """Whether data could not be read because the mirror does not answer, as opposed to being lost."""
    return any(mark in reason for mark in _OUT_OF_REACH_MARKS)


def split_stream_failure(data: bytes) -> tuple[str, str | None]:
    """(reason, code) from what the daemon left in a buffer stream's socket."""
    code, separator, reason = data.decode(errors="replace").rpartition("\0")
    return reason, (code or None) if separator else _of_released_text(reason)
