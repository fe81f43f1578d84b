"""Stops a fork before it changes a file of its original.

The plan has refused the writes that could be foreseen. This catches the others, as far as an audit event or an
adapter announces them. It also protects any existing result outside the fork's own places, because the original
may have written that file since the fork has started. The results that the fork creates there are claimed, so
that the original keeps them (fork_claims.py).
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass
from typing import Any

from reitos.autosave.files import events
from reitos.autosave.files.checks.outputs import is_below, is_result
from reitos.autosave.files.events import Change
from reitos.autosave.files.fork_claims import ForkClaims
from reitos.autosave.files.rewind import shown
from reitos.wording.messages import message


class ForkStopped(BaseException):
    """Stops the script. It is no Exception, because code that catches errors would skip the write unnoticed."""

    hides_traceback = True  # see Script.hide_our_frames()


def _depth(path: str, places: list[str]) -> int:
    """Returns the length of the nearest place that is or contains the path, or 0."""
    return max((len(place) for place in places if is_below(path, place)), default=0)


@dataclass
class ForkGuard:
    """Paths are resolved. The fields are stored in the fork's run file."""

    original: str  # its name
    files: list[str]  # its outputs outside `folders`
    folders: list[str]  # that it has created for its outputs
    own: list[str]  # the fork's places, which may lie in those folders
    name: str = ""  # of the fork
    logs: str = ""  # the folder of the original's undo logs; empty in the run file of an earlier release

    def to_record(self) -> dict[str, Any]:
        """Returns the keyword arguments that make this guard again."""
        return asdict(self)

    def is_originals(self, path: str) -> bool:
        """Returns whether the path is known to belong to the original."""
        return path in self.files or _depth(path, self.folders) > _depth(path, self.own)

    def check(self, change: Change, has_created: Callable[[str], bool]) -> None:
        """Raises ForkStopped if the fork may not make this change. has_created() knows the fork's own files."""
        path = events.resolved(change.path, change.kind in (events.WRITE, events.CONNECT))
        target = events.resolved(change.target, False) if change.target else ""
        for each in filter(None, (path, target)):
            if self.is_originals(each):
                raise ForkStopped(message("fork-stopped", path=shown(each), run=self.original))
        written = path if change.kind in (events.WRITE, events.CONNECT) else target
        if not written or _depth(written, self.own) or not is_result(written):
            return
        claims = ForkClaims(self.logs) if self.logs else None
        if claims and is_below(written, claims.folder):  # a worker's own claim raises an audit event
            return
        if not os.path.lexists(written):
            self._claim(claims, written)
            return
        if not os.path.isfile(written):
            return
        is_own = has_created(written) and not (claims and claims.may_be_originals(written))
        replaces = change.kind != events.CONNECT and not change.keeps
        if replaces and not is_own:
            raise ForkStopped(message("fork-stopped-at-existing", path=shown(written), run=self.original))

    def _claim(self, claims: ForkClaims | None, path: str) -> None:
        """Tells the original that the fork is about to create this file. Raises ForkStopped."""
        if claims is None:
            return
        try:
            claims.add(path, self.name)
        except OSError as error:
            raise ForkStopped(message("fork-claim-failed", path=shown(path), why=error)) from None


def remove_created(paths: Iterable[str]) -> None:
    """Removes what an attempt to fork has created. A folder with other entries stays. Raises OSError."""
    for path in sorted(paths, reverse=True):
        if os.path.islink(path) or os.path.isfile(path):
            os.unlink(path)
        elif os.path.isdir(path) and not os.listdir(path):
            os.rmdir(path)
