"""Stops a fork before it changes a file of its original.

The plan has refused the writes that could be foreseen, and this catches the others. Python's calls are checked
before they happen. Those of native code and children fail by the marks of the journal, and the fork stops once
it has read their records. Any existing result outside the fork's own places is protected too, because the
original may have written it since the fork has started. The results that the fork creates there are claimed, so
that the original keeps them (fork_claims.py).

A read only causes a warning, because a script may well compare its results with the original's.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from reitos.autosave.files import events
from reitos.autosave.files.checks.outputs import is_result
from reitos.autosave.files.events import Change
from reitos.autosave.files.fork_claims import ForkClaims
from reitos.autosave.files.journal import Observed
from reitos.autosave.files.rewind import shown
from reitos.autosave.files.written_files import WrittenFiles
from reitos.state.common.audit_events import Use
from reitos.state.common.ignored_paths import is_tools_own
from reitos.state.common.notices import warned
from reitos.state.process.moved_folder import is_below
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
    shared: list[str] = field(default_factory=list)  # those of `files` that have no other path in the fork

    def is_originals(self, path: str) -> bool:
        """Returns whether the path is known to belong to the original."""
        return path in self.files or _depth(path, self.folders) > _depth(path, self.own)

    def protect(self, files: WrittenFiles) -> None:
        """Applies the guard to all that the running script does from now on. Raises OSError."""
        def on_observed(observed: Observed) -> None:
            try:
                self._check_observed(observed, files.has_created)
            except ForkStopped as stop:
                files.stop = files.stop or stop

        files.set_guard(self.check)
        files.observed.subscribe(on_observed)
        with files.unobserved():
            if files.observer.journal:
                files.observer.journal.mark([*self.files, *self.folders], set(self.own) - set(self.files))

    def watch_reads(self) -> Callable[[Use, str, object], None]:
        """Returns a follower for inputs/recorder.py, which warns once for each folder of the original."""
        named: set[str] = set()

        def on_use(use: Use, path: str, state: object) -> None:
            if use is not Use.READ:
                return
            path = os.path.realpath(path)
            folder = os.path.dirname(path)
            if folder not in named and self.is_originals(path) and path not in self.shared:
                named.add(folder)
                warned.emit(message("fork-read-original", path=shown(path), run=self.original))

        return on_use

    def _check_observed(self, observed: Observed, has_created: Callable[[str], bool]) -> None:
        """Like check(), for a call that is over. It puts back a replaced result. Raises OSError too."""
        kind, path, _, _ = observed.change
        if observed.is_refused:
            raise ForkStopped(message("fork-stopped", path=shown(path), run=self.original))
        if kind == events.PROGRAM or _depth(path, self.own) or is_tools_own(path):
            return
        if not os.path.isfile(path) or not is_result(path):
            return
        if observed.was is None:
            self._claim(path)
            return
        replaces = observed.truncates or kind == events.REMOVE  # the path has a file again
        if replaces and observed.kept and not self._is_own(path, has_created):
            shutil.move(observed.kept, path)
            raise ForkStopped(message("fork-stopped-at-existing", path=shown(path), run=self.original))

    def _is_own(self, path: str, has_created: Callable[[str], bool]) -> bool:
        return has_created(path) and not (self.logs and ForkClaims(self.logs).may_be_originals(path))

    def check(self, change: Change, has_created: Callable[[str], bool]) -> None:
        """Raises ForkStopped if the fork may not make this change. has_created() knows the fork's own files."""
        _, path, _, target = change.resolve()
        for each in filter(None, (path, target)):
            if self.is_originals(each):
                raise ForkStopped(message("fork-stopped", path=shown(each), run=self.original))
        written = path if change.is_of_content else target
        if not written or _depth(written, self.own) or not is_result(written):
            return
        if not os.path.lexists(written):
            self._claim(written)
            return
        if not os.path.isfile(written):
            return
        replaces = change.kind != events.CONNECT and not change.keeps
        if replaces and not self._is_own(written, has_created):
            raise ForkStopped(message("fork-stopped-at-existing", path=shown(written), run=self.original))

    def _claim(self, path: str) -> None:
        """Tells the original that the fork is about to create this file. Raises ForkStopped."""
        if not self.logs:
            return
        try:
            ForkClaims(self.logs).add(path, self.name)
        except OSError as error:
            raise ForkStopped(message("fork-claim-failed", path=shown(path), why=error)) from None


def remove_created(paths: Iterable[str]) -> None:
    """Removes what an attempt to fork has created. A folder with other entries stays. Raises OSError."""
    for path in sorted(paths, reverse=True):
        if os.path.islink(path) or os.path.isfile(path):
            os.unlink(path)
        elif os.path.isdir(path) and not os.listdir(path):
            os.rmdir(path)
