"""Keeps a fork's file when its original is about to write the same path.

Neither run can know which files the other will write later. A fork therefore *claims* each result that it
creates outside its own places, with a small file beside the original's undo logs. The original looks for a
claim before it changes a file. If there is one, it moves the fork's file aside, and marks the folder as
shared. There, the fork replaces only the files that it still has a claim on (checks/fork_guard.py).

If the file cannot be kept, FileNotKept stops the original before the call. A call of native code or a child is
known only afterwards. So while there are claims, the library keeps every file that the original destroys, and a
notice names a fork's file for which it has found no space. All paths are resolved.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shutil
from collections.abc import Callable

from reitos.autosave.files import aside, events
from reitos.autosave.files.events import Change
from reitos.autosave.files.journal import Observed
from reitos.autosave.files.kept_copies import name_for
from reitos.autosave.files.later_files import FileNotKept
from reitos.autosave.files.rewind import shown
from reitos.wording.messages import message

FOLDER = ".forks"  # in the folder of a history's undo logs, and removed with it
NAME_LENGTH_MAX = 20


def _link_or_copy(source: str, kept: str) -> None:
    try:
        os.link(source, kept)
    except OSError:  # it is on another file system
        aside.copy(source, kept)


class ForkClaims:
    """The claims of all forks of one run. `logs` is the folder of that run's undo logs."""

    def __init__(self, logs: str) -> None:
        self.folder = os.path.join(logs, FOLDER)

    def _entry(self, kind: str, path: str) -> str:
        return os.path.join(self.folder, f"{kind}-{hashlib.sha256(os.fsencode(path)).hexdigest()[:32]}")

    # ---- in a fork ----

    def add(self, path: str, fork: str) -> None:
        """Claims a path for the named fork, unless the original has been deleted. Raises OSError."""
        if os.path.exists(self._entry("file", path)) or not os.path.isdir(os.path.dirname(self.folder)):
            return
        with events.muted():
            os.makedirs(self.folder, exist_ok=True)
            with open(self._entry("file", path), "wb") as file:
                file.write(os.fsencode(fork))

    def may_be_originals(self, path: str) -> bool:
        """Returns whether the path has no claim, and lies in a folder that both runs have written to."""
        is_shared = os.path.exists(self._entry("shared", os.path.dirname(path)))
        return is_shared and not os.path.exists(self._entry("file", path))

    # ---- in the original ----

    def keep_affected(self, change: Change) -> list[str]:
        """Keeps the forks' files that the change would alter, and returns notices. Raises FileNotKept."""
        if change.kind == events.NAME or not os.path.isdir(self.folder):
            return []
        kind, path, _, target = change.resolve()
        # After a rename, a fork that has the file open keeps writing its own. The other calls must find a file.
        notices = [self._keep(path, path, shutil.move if kind == events.WRITE else aside.copy)]
        if target:
            notices.append(self._keep(target, target, shutil.move))
        return list(filter(None, notices))

    def keep_observed(self, observed: Observed) -> str:
        """Like keep_affected(), for a call that is over. Returns a notice, or an empty string."""
        kind, path, appends, _ = observed.change
        if kind not in (events.WRITE, events.REMOVE) or not os.path.exists(self._entry("file", path)):
            return ""
        with contextlib.suppress(FileNotKept):  # it is too late to stop the call
            source, method = (path, aside.copy) if appends else (observed.kept, _link_or_copy)
            notice = self._keep(path, source, method)
            if notice or not observed.was or not observed.was.size:
                return notice
        return message("fork-file-lost", path=shown(path))

    def _keep(self, path: str, source: str, method: Callable[[str, str], object]) -> str:
        """Ends the claim on a path, if there is one. Returns a notice if a file was kept. Raises FileNotKept.

        `source` has the fork's contents. After a native call, that is what the library has kept, if anything.
        """
        claim = self._entry("file", path)
        if not os.path.exists(claim):
            return ""
        shared = self._entry("shared", os.path.dirname(path))
        try:
            with events.muted():
                with open(claim, "rb") as file:
                    fork = os.fsdecode(file.read())
                os.replace(claim, shared)  # first, because the calls below may raise audit events of their own
                if not os.path.isfile(source):
                    return ""
                label = re.sub(r"[^\w.-]", "_", fork, flags=re.ASCII)[:NAME_LENGTH_MAX]
                try:
                    kept = name_for(f"{path}.fork-{label}")
                    method(source, kept)
                except OSError:
                    self.add(path, fork)
                    raise
        except OSError as error:
            raise FileNotKept(message("fork-file-not-kept", path=shown(path), why=error)) from None
        return message("fork-file-kept", path=shown(path), run=fork, kept=shown(kept))
