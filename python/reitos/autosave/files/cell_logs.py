"""The undo logs of the running cell: which ones it has, which are protected, and when they give way.

The logs of a run's last savepoints are protected. Earlier ones, and all of a finished cell, are spare
(spare_logs.py). A log that cannot be written is removed, which never fails the cell: `%reitos continue` then
says that there is none. The caller serializes access.
"""

from __future__ import annotations

import functools
import glob
import os
from collections.abc import Callable, Sequence

from reitos.autosave.files import databases, spare_logs
from reitos.autosave.files.journal import Observed
from reitos.autosave.files.undo_log import SPARE_MARK, UndoLog
from reitos.autosave.files.undo_space import UndoSpace

LOGS_PER_EXECUTION = 3  # two savepoints, and one that is not durable yet
INEXACT_LOGS = 2  # likewise, for its one inexact savepoint
LOGS_PER_CELL = 6


class CellLogs(list[UndoLog]):
    """The log of the run's last savepoint comes last. It is empty between cells."""

    def __init__(self, space: UndoSpace, log_error: Callable[[str], None]) -> None:
        self._space = space
        self._log_error = log_error
        self._inexact: list[UndoLog] = []  # those that belong to inexact savepoints

    def apply(self, action: Callable[..., object], *args: object) -> None:
        """Calls action(log, *args) for each log. The protected logs come first, and so get the disk space."""
        for log in sorted(self, key=lambda log: log.is_spare):
            if log not in self:
                continue
            held_bytes = log.held_bytes
            try:
                action(log, *args)
            except OSError:
                self._log_error(f"cannot write the undo log {log.folder}")
                self.discard([log])
            if log.is_spare and log.held_bytes > held_bytes:
                self.remove_surplus()

    def remove_surplus(self) -> None:
        self.discard(spare_logs.find_surplus(self))

    def check_space(self, publishes: bool = False) -> None:
        """Lets the logs give way. Do not call it during an undo, whose steps rely on their content."""
        try:
            self._space.check(self, self.discard)
            if publishes and self:
                self._space.record()
        except OSError:
            self._log_error("cannot limit the disk space of the undo logs")

    def make_spare(self, logs: list[UndoLog]) -> None:
        self.apply(lambda log: log.set_spare(log.is_spare or log in logs))
        self.remove_surplus()

    def discard(self, logs: list[UndoLog]) -> None:
        for log in logs:
            self.remove(log)
            log.remove()

    def load(self, pattern: str, crashed_ns: int | None, unread: Sequence[Observed] = ()) -> list[UndoLog]:
        """Returns the logs whose folders match, without adding them. See UndoLog.load()."""
        logs: list[UndoLog] = []
        folders = glob.glob(pattern)
        for folder in sorted(folders, key=lambda name: os.path.exists(os.path.join(name, SPARE_MARK))):
            leaders = [log for log in logs if os.path.dirname(log.folder) == os.path.dirname(folder)]
            try:
                logs.append(UndoLog.load(folder, crashed_ns, leaders, unread))
            except OSError:
                self._log_error(f"cannot read the undo log {folder}")
        digest = functools.cache(databases.digest)
        for log in logs:
            try:
                log.note_databases(digest)
            except OSError:
                self._log_error(f"cannot write the undo log {log.folder}")
        return sorted(logs, key=lambda log: log.time_ns)

    def retire_earlier(self, log: UndoLog, is_exact: bool, is_successor: bool, kept: str | None) -> None:
        """Makes the logs spare that a new one has displaced, except for the folder `kept`.

        is_successor: one further log is about to be removed, and so does not count.
        """
        protected = [other for other in self if not other.is_spare]
        own = [other for other in protected if other.folder.startswith(log.folder.rpartition("-")[0])]
        self._inexact = [other for other in self._inexact if other in own] + [log] * (not is_exact)
        exact = [other for other in own if other not in self._inexact]
        earlier = exact[:-LOGS_PER_EXECUTION - is_successor]
        earlier += self._inexact[:-INEXACT_LOGS - is_successor]
        others = [other for other in protected if other not in earlier]
        earlier += others[:-LOGS_PER_CELL - is_successor]
        self.make_spare([other for other in earlier if other.folder != kept])
