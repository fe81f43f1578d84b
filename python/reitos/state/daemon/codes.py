"""The codes of the daemon's failures and notices (src/saving/history/statecodes.h).

The kernel acts on a code, and only displays the text.
"""

from __future__ import annotations

import re

OVER_BUDGET = "over-budget"
MEASURED = "measured"
NO_VERSION = "no-version"
BUDGET_WARNING = "budget-warning"

# The reasons that have no code, which an image may hold.
_RELEASED_NOT_FETCHED = re.compile(r"\bmirror (/|cannot be read)")

# The codes within an image's reasons (STATE_MARK_* in src/saving/state/image.h).
_NOT_FETCHED_MARKS = "its data is missing: chunk", "its data is unavailable:"
_OUT_OF_REACH_MARKS = "its data is unavailable:", "the mirror cannot be read"  # the second has no code


def is_not_fetched(reason: str) -> bool:
    """Whether a name is missing from an image because the daemon could not find or reach its data."""
    return any(mark in reason for mark in _NOT_FETCHED_MARKS) or bool(_RELEASED_NOT_FETCHED.search(reason))


def is_out_of_reach(reason: str) -> bool:
    """Whether data could not be read because the mirror does not answer, as opposed to being lost."""
    return any(mark in reason for mark in _OUT_OF_REACH_MARKS)


def split_stream_failure(data: bytes) -> tuple[str, str | None]:
    """(reason, code) from what the daemon left in a buffer stream's socket."""
    code, _, reason = data.decode(errors="replace").rpartition("\0")
    return reason, code or None
