"""Limits the bytes of the files in one version.

Variables matter more than files. So the limit shrinks while versions do not fit the store or the mirror, and
does not grow again in this process.
"""

from __future__ import annotations

from reitos.demand.local_files import BYTES_MAX, TOO_LARGE
from reitos.state.daemon import codes

NO_SPACE = "over the free space, quota or space budget"
SHRINK_DIVISOR = 8
BYTES_MIN = 1 << 20


class SizeLimit:
    def __init__(self) -> None:
        self.bytes_max = BYTES_MAX
        self._refusals = 0  # for lack of space, since the last durable version

    def reason(self) -> str:
        """Returns what to tell the user about a file that exceeds the limit."""
        if self.bytes_max == BYTES_MAX:
            return TOO_LARGE
        return NO_SPACE

    def shrink(self, carried_bytes: int) -> None:
        """Lowers the limit, after a version with that many bytes of files did not fit."""
        if carried_bytes > BYTES_MIN:
            self.bytes_max = max(carried_bytes // SHRINK_DIVISOR, BYTES_MIN)

    def on_failed_save(self, code: str | None, carried_bytes: int) -> None:
        if code != codes.OVER_BUDGET:
            return
        self._refusals += 1
        if self._refusals > 1:  # the daemon prunes after a first refusal, which may be enough
            self.shrink(carried_bytes)

    def on_durable_save(self) -> None:
        self._refusals = 0
