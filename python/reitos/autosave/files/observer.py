"""Connects one process with its journal (journal.py). No failure of the journal reaches the cell.

The journal is named after the run's history, so the process that continues a run finds what the last one left
unread, and children that have outlived a crash go on recording there.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator

from reitos import _state
from reitos.autosave.files import journal
from reitos.autosave.files.journal import Journal, Keeping, Observed


class Observer:
    """`on_gap` is called whenever changes may have gone unrecorded. The caller serializes access."""

    def __init__(self, data_folder: str, log_error: Callable[[str], None], on_gap: Callable[[], None]) -> None:
        self._data_folder = data_folder
        self._log_error = log_error
        self._on_gap = on_gap
        self.is_loaded = journal.exempt_interpreter()  # false in a kernel that another program has started
        self.journal: Journal | None = None
        self._has_failed = False

    @contextlib.contextmanager
    def _working(self) -> Iterator[None]:
        was_muted = _state.mute_effects(True)  # these files are neither inputs nor outputs
        try:
            yield
        except OSError:
            if not self._has_failed:
                self._log_error("cannot use the journal of written files")
            self._has_failed = True
            self._on_gap()
        finally:
            _state.mute_effects(was_muted)

    def attach(self, folder: str) -> None:
        """Uses the journal in this folder from now on. A child that is running keeps the earlier one."""
        if not self.is_loaded or (self.journal and self.journal.folder == folder):
            return
        with self._working():
            journal.remove_abandoned(os.path.dirname(folder))
            opened = Journal(folder, self._data_folder)
            opened.open()
            opened.attach()
            self.journal = opened

    def configure(self, keeping: Keeping, is_new_period: bool = False) -> None:
        if self.journal and (is_new_period or keeping != self.journal.keeping):
            with self._working():
                self.journal.configure(keeping)

    def collect(self, take: Callable[[list[Observed]], None]) -> None:
        """Calls take() with the new records, if there may be any, while their kept files exist."""
        if self.journal is None:
            return
        with self._working():
            if not self.journal.has_news():
                return
            with self.journal.drain() as calls:
                take(calls)
            if self.journal.has_lost_records:
                self.journal.has_lost_records = False
                self._on_gap()
