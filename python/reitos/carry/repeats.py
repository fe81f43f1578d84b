"""Knows which files were written by cells of the saved run that ran again here, as with "Run all".

They belong to a second attempt, so they make way for the mirror's when the user returns to the first.
"""

from __future__ import annotations

import os

from reitos.autosave.files.activity import Periods


class Repeats:
    """Keeps the times of repeated cells. `sources` are the cells of a saved run that is not loaded."""

    def __init__(self) -> None:
        self.sources: set[str] = set()
        self._times = Periods()

    def on_cell_start(self, time_ns: int) -> None:
        self._times.open(time_ns)

    def on_cell_end(self, source: str) -> None:
        self._times.close(keep=source in self.sources)

    def has_written(self, path: str) -> bool:
        try:
            status = os.lstat(path)
        except OSError:
            return False
        return status.st_uid == os.geteuid() and self._times.closed_contain(status.st_ctime_ns)
