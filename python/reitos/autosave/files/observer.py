"""Connects one process with its journal (journal.py). No failure of the journal reaches the cell.

The journal is named after the run's history, so the process that continues a run finds what the last one left
unread, and children that have outlived a crash go on recording there.

A child that saves a run of its own leaves the journal that it has inherited. It tells that journal's reader
which paths it has written, through a file beside the journal.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import pathlib
from collections.abc import Callable, Iterable, Iterator

from reitos import _state
from reitos.autosave.files import events, journal
from reitos.autosave.files.journal import Journal, Keeping, Observed
from reitos.state.process import environment

TOLD = "told"  # in a journal's folder: paths that end with NUL. An empty one stands for unknown paths.


class Observer:
    """`on_gap` is called whenever changes may have gone unrecorded. The caller serializes access."""

    def __init__(self, data_folder: str, log_error: Callable[[str], None], on_gap: Callable[[], None]) -> None:
        self._data_folder = data_folder
        self._log_error = log_error
        self._on_gap = on_gap
        journal.exempt_interpreter()
        self.journal: Journal | None = None
        self._has_failed = False
        inherited = os.environ.get(journal.VARIABLE)
        self._parents = f"{inherited}/{TOLD}" if inherited else ""
        self._told_bytes = 0  # that have been read

    @property
    def has_parent(self) -> bool:
        """False also if the process has restarted in place, and so has inherited its own journal."""
        is_own = self.journal is not None and os.path.dirname(self._parents) == self.journal.folder
        return not is_own and os.path.exists(self._parents)

    @contextlib.contextmanager
    def _working(self) -> Iterator[None]:
        try:
            with events.muted():
                yield
        except OSError:
            if not self._has_failed:
                self._log_error("cannot use the journal of written files")
            self._has_failed = True
            self._on_gap()

    def _load_library(self) -> None:
        """Observes the programs and the native libraries of a process that has started without the library."""
        journal.add_library(os.environ)
        if journal.PRELOAD in os.environ:  # otherwise written_files.py notes each program as unobserved
            environment.given(journal.PRELOAD, os.environ[journal.PRELOAD])
        _state.lead_changes_to(ctypes.PyDLL(journal.LIBRARY)._handle)

    def attach(self, folder: str, claims: str) -> None:
        """Uses the journal in this folder from now on. A child that is running keeps the earlier one.

        Once the folder `claims` exists, the library keeps every file, because it may be a fork's.
        """
        with self._working():
            if not journal.is_preloaded():  # as in a kernel that another program has started
                self._load_library()
            journal.remove_abandoned(os.path.dirname(folder))
            opened = Journal(folder, self._data_folder)
            opened.open()
            pathlib.Path(folder, TOLD).write_bytes(b"")
            with contextlib.suppress(OSError):  # it exists; or without links, a notice names a fork's lost file
                os.symlink(os.path.relpath(claims, folder), f"{folder}/forks")
            self._told_bytes = 0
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

    def tell_parent(self, paths: Iterable[str]) -> None:
        if self.has_parent:
            with self._working(), open(self._parents, "ab", buffering=0) as file:
                file.write(b"".join(os.fsencode(path) + b"\0" for path in paths if not os.path.isdir(path)))

    def read_told(self) -> list[str]:
        """Returns the paths that children have passed to tell_parent() since the last call."""
        data = b""
        if self.journal:
            # Not open(), which the user's code may have wrapped.
            with self._working(), pathlib.Path(self.journal.folder, TOLD).open("a+b") as file:
                file.seek(self._told_bytes)
                data = file.read()
        self._told_bytes += data.rfind(b"\0") + 1
        return list(map(os.fsdecode, data.split(b"\0")[:-1]))
