"""Keeps the files that a cell overwrites or deletes, unless the notebook itself has last written them.

The observing library keeps each such file in the cache's folder, where the cell does not see it
(autosave/files/journal.py). Afterwards, those that the user has edited or another execution has written move to
their kept names. After a kill, the next command does that.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Collection, Sequence

from reitos.audit.host import Host
from reitos.autosave.files import file_clock, kept_copies
from reitos.autosave.files.journal import Journal, Keeping, exempt_interpreter
from reitos.state.common.ignored_paths import is_followed
from reitos.wording.messages import message


class OverwrittenFiles:
    """Call its methods while recording is paused. They raise OSError."""

    def __init__(self, cache_folder: str, host: Host) -> None:
        self._journal = Journal(f"{cache_folder}/local/writes", cache_folder)
        self._host = host
        self._began_ns = file_clock.barrier()
        exempt_interpreter(False)  # no audit hook keeps files for Python's own calls here

    def begin(self) -> None:
        """Starts to keep the files that exist now."""
        self._began_ns = file_clock.barrier()
        self._journal.configure(Keeping(for_undo=True))
        self._journal.attach()

    def keep(self, path: str) -> str:
        """Copies a file that a reused cell's version is about to replace, and returns its kept name."""
        return self._host.portable(shutil.copy2(path, kept_copies.name_for(os.path.realpath(path))))

    def settle(self, own_tokens: Collection[str]) -> Sequence[str]:
        """Returns a note if it has kept any file. own_tokens: the contents that need no keeping."""
        names = {}
        with self._journal.drain() as calls:
            for call in calls:
                path = call.change.path
                is_earlier = call.was and call.was.mtime_ns <= self._began_ns
                if not is_earlier or not os.path.exists(call.kept) or not is_followed(path):
                    continue
                token = self._host.file_token(call.kept)
                if token in own_tokens or token == self._host.file_token(path):
                    continue
                kept = kept_copies.move_aside(call.kept, path)
                names[self._host.portable(path)] = self._host.portable(kept)
        self._journal.configure(Keeping())  # reuse restores files between cells
        return [message("later-file-kept", path=path, kept=kept) for path, kept in names.items()][:1]
