"""Knows which files were written by cells of the saved run that ran again here, as with "Run all".

They belong to a second attempt, so they make way for the mirror's when the user returns to the first.
This happens in a guest kernel, whose list of written paths lacks those of child processes. So time decides.
"""

from __future__ import annotations

import os
import time


class Repeats:
    """Keeps the times of repeated cells. `sources` are the cells of a saved run that is not loaded."""

    def __init__(self) -> None:
        self.sources: set[str] = set()
        self._periods: list[range] = []

    def on_cell_end(self, source: str, started_ns: int) -> None:
        if source in self.sources:
            self._periods.append(range(started_ns, time.time_ns()))

    def has_written(self, path: str) -> bool:
        try:
            status = os.lstat(path)
        except OSError:
            return False
        return status.st_uid == os.geteuid() and any(status.st_ctime_ns in period for period in self._periods)
