"""Follows the files that a running cell writes, and keeps an undo log for each of its savepoints.

Logs are in DATA/undo/LINEAGE/CELL/EXECUTION-TIME. Every run of a cell writes to all the logs of that cell, so a
savepoint survives a rerun that overwrites its files.
"""

from __future__ import annotations

import contextlib
import glob
import hashlib
import os
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any, TypedDict

from reitos import _state
from reitos.autosave import file_events
from reitos.autosave.rewind import Rewind, report_unseen
from reitos.autosave.undo_log import OTHER_WRITER, Entry, UndoLog, signature
from reitos.state.common import continue_options
from reitos.state.common.notices import Notices
from reitos.state.objects.open_files import Writer

HEARTBEAT_S = 0.5
RECENT_MAX = 1000  # paths that are remembered without a log
LOGS_PER_EXECUTION = 3  # two savepoints, and one that is not durable yet
LOGS_PER_CELL = 6
EXPIRY_S = 7 * 86400  # as RETENTION_AUTOSAVE_US in src/history/retention.h
NO_LOG = "changed since, and this host has no record of how"


class Written(TypedDict):
    """Stored in a savepoint."""

    log: str
    time_ns: int
    final: bool  # the process exited there, so it wrote nothing later
    signatures: dict[str, list[int]]


class WrittenFiles:
    """One per kernel. Audit events come from any thread, the heartbeat runs on ipykernel's output thread, and
    all else on the main thread."""

    def __init__(self, state_socket: str, output_thread: Any, notices: Notices) -> None:
        self._root = os.path.join(os.path.dirname(os.path.dirname(state_socket)), "undo")
        self._thread, self._log_error = output_thread, notices.log_error
        self.lineage = ""
        self.stopping = False  # the process exits at its next savepoint
        self.may_have_run_on = True  # the cell that continues next, beyond its savepoint
        self._pid, self._lock = os.getpid(), threading.RLock()
        self._is_inside = False  # the thread that holds the lock writes files of its own
        self._folder = ""  # of the running cell's logs
        self._logs: list[UndoLog] = []
        self._recent: dict[str, str] = {}  # path -> `_folder` of the cell that wrote it
        self._just_opened: set[str] = set()  # an event precedes the call, so they may not be open yet
        self._recorded: set[tuple[str, int]] = set()  # opens since the last heartbeat, which all logs have
        self._heartbeat_is_set = False

    @contextlib.contextmanager
    def _exclusive(self) -> Iterator[None]:
        with self._lock:
            was_inside, self._is_inside = self._is_inside, True
            try:
                yield
            finally:
                self._is_inside = was_inside

    def _for_each_log(self, action: Callable[..., None], *args: object) -> None:
        """An incomplete log is removed. `%reitos continue` then reports that there is none."""
        for log in list(self._logs):
            try:
                action(log, *args)
            except OSError:
                self._log_error(f"cannot write the undo log {log.folder}")
                self._remove([log])

    def _remove(self, logs: list[UndoLog]) -> None:
        for log in logs:
            self._logs.remove(log)
            log.remove()

    def _load(self, pattern: str, crashed_ns: int | None = None) -> list[UndoLog]:
        logs = []
        for folder in sorted(glob.glob(pattern), key=lambda name: name.rpartition("-")[2]):
            try:
                logs.append(UndoLog.load(folder, crashed_ns))
            except OSError:
                self._log_error(f"cannot read the undo log {folder}")
        return logs

    def on_crash(self, crashed_ns: int) -> None:
        self._load(glob.escape(os.path.join(self._root, self.lineage)) + "/*/*", crashed_ns)

    def on_welcome(self, lineage: str) -> None:
        """Also removes the expired logs of all notebooks."""
        self.lineage = lineage
        for folder in glob.glob(glob.escape(self._root) + "/*/*"):
            with self._exclusive(), contextlib.suppress(OSError):  # another kernel is removing it
                if os.path.getmtime(folder) < time.time() - EXPIRY_S:
                    shutil.rmtree(folder)

    # ---- a running cell ----

    def begin(self, source: str) -> None:
        cell = hashlib.sha256(source.encode(errors="surrogatepass")).hexdigest()[:16]
        self._folder = os.path.join(self._root, self.lineage, cell)
        if os.path.exists(self._folder):
            self._logs = self._load(glob.escape(self._folder) + "/*")
            self._set_heartbeat()

    def watch(self) -> None:
        _state.watch_writes(self._on_event)

    def unobserved(self) -> contextlib.AbstractContextManager[None]:
        """What this thread writes in the context is not the cell's output."""
        return self._exclusive()

    def end(self, finished: bool) -> None:
        _state.watch_writes(None)
        if not self._logs:
            return
        with self._exclusive():
            if finished:
                shutil.rmtree(self._folder, ignore_errors=True)  # what remains expires
            else:  # a buffer that is written later would count as another writer's
                in_use = {path for log in self._logs for path in log.in_use}
                file_events.flush(in_use & file_events.open_for_writing())
                self._for_each_log(UndoLog.close_except, set())
            self._logs = []
            self._recorded.clear()

    def _on_event(self, event: str, args: tuple[Any, ...]) -> None:
        if os.getpid() != self._pid:
            return
        with self._lock:
            if self._is_inside:
                return
            try:
                for path, flags in file_events.changes_of(event, args):
                    self._recent.pop(path, None)
                    self._recent[path] = self._folder
                    if len(self._recent) > RECENT_MAX:
                        del self._recent[next(iter(self._recent))]
                    is_repeat = event == "open" and (path, flags) in self._recorded
                    if self._logs and not is_repeat and file_events.is_output(path):
                        is_private = file_events.is_named_by_library(args[0], sys._getframe().f_back)
                        self._record(event, os.path.realpath(path), flags, is_private)
                        self._recorded.add((path, flags))
            except (OSError, ValueError, TypeError):  # a bad path, which the call itself reports
                self._log_error(f"cannot follow {event}")

    def _record(self, event: str, path: str, flags: int, is_private: bool) -> None:
        obstacle = "a library's own file" if is_private else ""
        if event == "os.rename" and os.path.isdir(path):
            obstacle = "a folder that was renamed"
        elif os.path.exists(path) and (flags & os.O_DIRECTORY or not os.path.isfile(path)):
            return
        with self._exclusive():
            self._just_opened.add(path)
            self._for_each_log(UndoLog.before_change, path, flags, obstacle)

    def _set_heartbeat(self) -> None:
        with self._lock:
            if self._logs and not self._heartbeat_is_set:
                self._heartbeat_is_set = True
                loop = self._thread.io_loop
                loop.add_callback(loop.call_later, HEARTBEAT_S, self._on_heartbeat)

    def _on_heartbeat(self) -> None:
        if not self._lock.acquire(blocking=False):  # this thread also sends the kernel's output
            self._thread.io_loop.call_later(HEARTBEAT_S, self._on_heartbeat)
            return
        try:
            with self._exclusive():
                self._heartbeat_is_set = False
                self._set_heartbeat()
                if any(log.in_use for log in self._logs):
                    self._for_each_log(UndoLog.close_except, file_events.open_for_writing() | self._just_opened)
                    self._for_each_log(UndoLog.extend_horizon)
                self._just_opened.clear()
                self._recorded.clear()
        finally:
            self._lock.release()

    # ---- savepoints ----

    def capture(self, execution: str) -> Written:
        with self._lock:
            paths = {os.path.realpath(path) for path, folder in self._recent.items()
                     if folder == self._folder and file_events.is_output(path) and os.path.isfile(path)}
        now = time.time_ns()
        return {"log": f"{execution}-{now}", "time_ns": now, "final": self.stopping,
                "signatures": {path: signature(path) for path in paths}}

    def start_log(self, written: Written, writers: dict[str, bool]) -> None:
        """Call it once the savepoint is encoded, which flushes files. writers: see open_files.saved."""
        if continue_options.KEEP_FILES in continue_options.chosen():
            return
        folder = os.path.join(self._folder, written["log"])
        with self._exclusive():
            try:
                log = UndoLog.create(folder)
                opened = {os.path.realpath(path) for path in self._recent if file_events.is_output(path)}
                for path in filter(os.path.isfile, opened & file_events.open_for_writing() | writers.keys()):
                    log.before_change(path, os.O_RDWR if writers.get(path) else os.O_APPEND)
            except OSError:
                self._log_error(f"cannot write the undo log {folder}")
                UndoLog(folder).remove()
                return
            self._logs.append(log)
            self._recorded.clear()
            own = [other for other in self._logs if other.folder.startswith(folder.rpartition("-")[0])]
            self._remove(own[:-LOGS_PER_EXECUTION])
            self._remove(self._logs[:-LOGS_PER_CELL])
            self._set_heartbeat()

    def rewind(self, written: Written, writers: list[Writer]) -> list[str]:
        """Returns notices. writers: the files that loading the savepoint has reopened."""
        folder = os.path.join(self._folder, written["log"])
        with self._exclusive():
            log = next((log for log in self._logs if log.folder == folder), None)
            entries = {**_entries_without_log(written, writers, OTHER_WRITER if log else NO_LOG),
                       **(log.entries if log else {})}
            if continue_options.KEEP_FILES in continue_options.chosen():
                why = f"{continue_options.VARIABLE} has {continue_options.KEEP_FILES}"
                entries = {path: Entry(path, obstacle=why) for path in entries}
            rewind = Rewind(list(entries.values()), folder,
                            lambda path: self._for_each_log(UndoLog.before_change, path, os.O_APPEND))
            rewind.run()
            self._recent.update(dict.fromkeys(written["signatures"], self._folder))
            for writer in writers:
                path = writer.content[0]
                self._for_each_log(UndoLog.before_change, path, os.O_APPEND if writer.appender else os.O_RDWR)
                if path in rewind.left and writer.appender:
                    writer.appender.seek(0, os.SEEK_END)  # the saved position would overwrite its content
            if log is None:
                self.start_log(written, {writer.content[0]: not writer.appender for writer in writers})
        if not self.may_have_run_on:
            return rewind.notices()
        return rewind.notices() + report_unseen(written["time_ns"], {*entries, os.path.dirname(self._root)})


def _entries_without_log(written: Written, writers: list[Writer], obstacle: str) -> dict[str, Entry]:
    """What the savepoint alone shows: which files have changed, and where the open ones ended."""
    entries = {path: Entry(path, obstacle=obstacle) for path, saved in written["signatures"].items()
               if signature(path) != saved}
    for writer in writers:
        path, size, digest, modified = writer.content
        entries[path] = Entry(path, size, digest, closed_as=signature(path))
        if (written["final"] or not writer.appender) and signature(path) != [size, modified]:
            entries[path].obstacle = obstacle
    return entries
