"""What this process knows about the run's files. The sender and the receiver both update it."""

from __future__ import annotations

import os

from reitos.autosave.files.activity import Files
from reitos.autosave.files.rewind import shown
from reitos.autosave.files.written_files import WrittenFiles
from reitos.carry.origin import Marks, Origin
from reitos.carry.path_rules import PathRules
from reitos.carry.selection import RunFiles
from reitos.demand import file_search
from reitos.state.common.restored import abridged
from reitos.wording import stored_reasons

REMOVED_MAX = 1000

Reasons = dict[str, str]  # why each path does not travel, as a manifest stores it


def describe(reasons: Reasons) -> str:
    """Returns the outermost paths with their reasons, for a notice."""
    return abridged([f"{shown(path)} ({stored_reasons.describe_file(reasons[path])})"
                     for path in file_search.outermost(set(reasons))])


class Inventory:
    """The files of a run that was started in `start_folder`."""

    def __init__(self, start_folder: str, files: WrittenFiles) -> None:
        self._files = files
        self.origin = Origin.of_this_process(start_folder)
        self.rules = PathRules(start_folder, files.data)
        self.written = RunFiles(self.rules, files.follow())
        self.present: set[str] = set()  # the run's paths, when they were last seen
        self.removed: list[str] = []  # the paths that have vanished since, the most recent last
        self.lost: Reasons = {}  # what has not arrived from earlier machines

    @property
    def records_folder(self) -> str:
        """The folder for this machine's records of the run. It changes with the lineage."""
        return os.path.join(self._files.data, "carried", self._files.lineage)

    @property
    def marks(self) -> Marks:
        return Marks(self.records_folder, self.origin)

    def note_present(self, files: Files) -> None:
        """Records which files the run has now, and so which ones it has removed."""
        gone = sorted(path for path in self.present - files.keys() if not os.path.lexists(path))
        removed = [path for path in self.removed + gone if path not in files]
        self.removed = removed[-REMOVED_MAX:]
        self.present = set(files)

    def forget_replaced_losses(self) -> None:
        """Forgets the lost paths that exist again."""
        self.lost = {path: why for path, why in self.lost.items() if not os.path.lexists(path)}
