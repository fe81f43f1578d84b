"""Remembers the paths that a run has removed or renamed, so that a repeated set-up does not bring them back.

A set-up may fill a queue folder, from which the loop then takes files. The record is part of every savepoint,
and has the paths that are missing at that time. Beyond NAMES_MAX paths it has their folders instead, each with
a final "/".
"""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Iterable

from reitos.autosave.files import events
from reitos.autosave.files.events import Change
from reitos.autosave.files.journal import Observed
from reitos.autosave.files.nodes import is_real_folder
from reitos.state.common.ignored_paths import is_followed
from reitos.state.process.moved_folder import after_arrival

NAMES_MAX = 2_000
ENTRIES_MAX = 2 * NAMES_MAX


def read_saved(saved: Iterable[str]) -> set[str]:
    """Returns a savepoint's record, with the paths of this machine."""
    return {after_arrival(entry.rstrip("/")) + "/" * entry.endswith("/") for entry in saved}


class RemovedPaths:
    """Of one run, over all its attempts. The caller serializes access."""

    def __init__(self, entries: Iterable[str] = ()) -> None:
        self._entries = set(entries)

    def before(self, change: Change) -> None:
        """Notes the path of a change that is about to happen. Raises OSError."""
        if change.kind in (events.REMOVE, events.RENAME):
            self._note(events.resolved(change.path, False))

    def after(self, observed: Observed) -> None:
        """Notes a path from the journal, which has a record for each entry of a folder."""
        if observed.change.kind in (events.REMOVE, events.RENAME) and len(self._entries) < ENTRIES_MAX:
            self._add(observed.change.path)

    def _note(self, path: str) -> None:
        """Notes a folder's entries too, because another folder may take its name."""
        if len(self._entries) >= ENTRIES_MAX or not is_followed(path) or not os.path.lexists(path):
            return
        self._add(path)
        if is_real_folder(path):
            with contextlib.suppress(PermissionError), os.scandir(path) as entries:  # only its name counts then
                for entry in itertools.islice(entries, NAMES_MAX):
                    self._add(entry.path)

    def _add(self, path: str) -> None:
        if len(self._entries) < NAMES_MAX:
            self._entries.add(path)
        elif path not in self._entries:
            self._entries.add(os.path.join(os.path.dirname(path), ""))

    def capture(self) -> list[str]:
        """Returns the record for a savepoint, and forgets the paths that exist again."""
        self._entries = {entry for entry in self._entries if entry.endswith("/") or not os.path.lexists(entry)}
        return sorted(self._entries)
