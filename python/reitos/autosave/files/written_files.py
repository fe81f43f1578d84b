"""Follows the files that a running cell changes, and keeps an undo log for each of its savepoints.

Logs are in DATA/undo/LINEAGE/CELL/EXECUTION-TIME. Every run of a cell writes to all the logs of that cell, so a
savepoint survives a rerun that overwrites its files. cell_logs.py decides which of them stay. The daemon
removes what is left with the notebook's last savepoint.

An audit event precedes each change by Python, and the logs record what it would destroy. The changes of native
code and child processes arrive afterwards, through the journal (journal.py), which is read before each such
event to keep the order. A heartbeat reads it too, and notes how the cell left the files that it has closed, so
that a later change is known to be somebody else's.

The same events let later_files.py keep what a continued or paused cell would destroy, with or without a log.
"""

from __future__ import annotations

import contextlib
import contextvars
import functools
import glob
import hashlib
import os
import re
import shutil
import sys
import threading
import time
import types
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, Protocol

from reitos import _state
from reitos.autosave.files import (
    aside,
    databases,
    events,
    file_clock,
    first_states,
    import_writers,
    journal,
    library_rows,
    other_writers,
    removed_paths,
    reopening,
    spare_logs,
    without_log,
)
from reitos.autosave.files.cell_logs import CellLogs
from reitos.autosave.files.events import Change, Effect
from reitos.autosave.files.fork_claims import ForkClaims
from reitos.autosave.files.gaps import Gap, Gaps
from reitos.autosave.files.holdings import UNLIMITED
from reitos.autosave.files.journal import FOR_EVER_NS, Keeping, Observed
from reitos.autosave.files.later_files import FileNotKept, LaterFiles
from reitos.autosave.files.nodes import Node, node_at
from reitos.autosave.files.observer import Observer
from reitos.autosave.files.records import IGNORED, OTHER_WRITER, UNOBSERVED, UNSEEN_WRITER, Changes
from reitos.autosave.files.rewind import Rewind, TakenBack, shown
from reitos.autosave.files.series import Series
from reitos.autosave.files.stored import Written
from reitos.autosave.files.undo_log import UndoLog
from reitos.autosave.files.undo_space import UndoSpace
from reitos.autosave.files.undo_steps import StepFinder, UndoSteps
from reitos.autosave.files.written_paths import PathReader, WrittenPaths
from reitos.state.common import continue_options, deviations, native_writes
from reitos.state.common.audit_events import STARTING
from reitos.state.common.event import Event
from reitos.state.common.host import Timer
from reitos.state.common.ignored_paths import is_cached_data, is_followed, is_tools_own
from reitos.state.common.notices import Notices
from reitos.state.common.restored import abridged
from reitos.state.common.timeline import Point
from reitos.state.common.user_code import is_users_frame
from reitos.state.frames import NotResumable
from reitos.state.objects import compressed_logs
from reitos.state.objects.open_files import Content, Reopened
from reitos.state.process import memory_maps
from reitos.state.process.moved_folder import after_arrival
from reitos.wording.messages import message

HEARTBEAT_S = 0.5
EXPIRY_CHECK_S = 3600
WITHOUT_DIGITS = str.maketrans("123456789", "0" * 9)
# Maps through which running processes communicate: named blocks, and those of SQLite, MPI, Java and joblib.
SHARED_MEMORY = re.compile(r"^/dev/shm/[^/]+$|-shm$|/(ompi\.|openmpi-|pmix|prte\.|hsperfdata_|joblib_memmap)")


def _keeps_files() -> bool:
    return continue_options.KEEP_FILES in continue_options.chosen()


class Ranks(Protocol):
    """The processes whose files are undone together with this one's; see reitos.script.ranks."""

    kept_log: str  # that of the savepoint at which they would continue, however old

    def before_undo(self, changes: Changes, folder: str | None, ignored: set[str]) -> Changes:
        """Returns what this process is to undo. folder: that of its log, if it has one."""

    def after_undo(self) -> None: ...


class WrittenFiles:
    """One per kernel. Audit events come from any thread, the heartbeat runs on ipykernel's output thread, and
    all else on the main thread."""

    def __init__(self, state_socket: str, timer: Timer, notices: Notices) -> None:
        self.data = os.path.realpath(os.path.dirname(os.path.dirname(state_socket)))
        self._root = os.path.join(self.data, "undo")
        self._timer, self._log_error = timer, notices.log_error
        self.lineage, self.has_one_lineage = "", False
        self.ranks: Ranks | None = None
        self.guard: Callable[[Change, Callable[[str], bool]], None] | None = None  # see checks/fork_guard.py
        self.stop: BaseException | None = None  # set by that guard, if a change that it forbids was attempted
        self.observed: Event[[Observed]] = Event()  # each record of the journal, while its kept file exists
        self.ignored: set[str] = set()  # resolved paths that native code writes, and the cell never reads
        self.console_logs: set[str] = set()  # where a script's standard output and error go
        self.rewinding: Event[[]] = Event()  # every rank has loaded a savepoint, and no file has changed yet
        self.binding: Event[[list[Reopened]]] = Event()  # the files are back; open descriptors must now follow
        self.rewound: Event[[]] = Event()  # the files are back at a savepoint, as far as they can be
        self.taken: list[TakenBack] = []  # by the last undo
        self.crashed_by_ns: int | None = None  # a time by which the last process had died, if one is known
        self.stopping = False  # the process exits at its next savepoint
        self.may_have_run_on = True  # the cell that continues next, beyond its savepoint
        self.is_mirrored = False  # see reitos.carry
        self.is_in_cluster = False
        self.arrived_ns: int | None = None  # when the mirror brought the files of that savepoint, if it did
        self.unlike_mirror: set[str] | None = None  # if it is another disk's: its files that differ here
        self._pid, self.lock = os.getpid(), threading.RLock()
        self._is_inside = False  # the thread that holds the lock writes files of its own
        self._folder = ""  # of the running cell's logs
        self._space = UndoSpace(glob.escape(self._root) + "/*/*")
        self._logs = CellLogs(self._space, notices.log_error)
        self.opening: Event[[str]] = Event()  # Python code is about to open this path for writing
        self.removing: Event[[str]] = Event()  # Python code is about to delete or rename this path
        self._paths = WrittenPaths()
        self.observer = Observer(self.data, notices.log_error, self._note_unobserved)
        self._parents_reader = self.follow() if self.observer.has_parent else None
        self._series = Series()
        self._children = other_writers.ChildrensFiles()
        self._first = first_states.FirstStates()
        self._removed = removed_paths.RemovedPaths()
        self._just_changed: set[str] = set()  # an event precedes the call, so they may not be open yet
        self._in_native_call: list[str] = []  # likewise, and a temporary file may replace them at the end
        self._recorded: set[Change] = set()  # opens since the last heartbeat, which all logs have
        self._unkept_maps: dict[str, Node | None] = {}  # as first seen; None once a notice has named one
        self._closes = other_writers.CloseCounter()
        self._heartbeat_is_set = False
        self._expiry_due = 0.0  # monotonic
        self._notices = notices
        self._later = LaterFiles(notices, self._before_keeping)
        self._is_watching = False
        self._context = contextvars.Context()  # the cell's, by which ipykernel knows where a notice belongs

    def on_welcome(self, message: dict[str, Any]) -> None:
        self._space.budget = message.get("undo_budget", UNLIMITED)
        self.is_in_cluster = message.get("cluster", False)

    def keep_logs_in(self, folder: str) -> None:
        """Instead of the data folder. Call it before the first cell."""
        os.makedirs(folder, 0o700, exist_ok=True)
        self._root, self.has_one_lineage = os.path.realpath(folder), True  # whose ID may differ between hosts
        self._space.cells = glob.escape(self._root) + "/*"

    def lineage_folder(self) -> str:
        """Returns the folder of all undo logs of this notebook or script. It goes with the last savepoint."""
        return self._root if self.has_one_lineage else os.path.join(self._root, self.lineage)

    def _cell_folder(self, source: str) -> str:
        cell = hashlib.sha256(source.encode(errors="surrogatepass")).hexdigest()[:16]
        return os.path.join(self.lineage_folder(), cell)

    def would_extend_log(self, source: str, name: str) -> bool:
        """Returns whether a new run of this code records its changes in the named undo log."""
        folder = self.find_log(name)
        return folder is not None and os.path.dirname(folder) == self._cell_folder(source)

    def has_logs(self) -> bool:
        """Returns whether this host has undo logs of the running cell."""
        return bool(self._logs)

    @property
    def may_leave_logs(self) -> bool:
        """Whether a mirror may continue the run on a host that has its files, but not its undo logs."""
        return self.is_mirrored and not self.has_one_lineage

    def has_obstacle(self) -> bool:
        """Returns whether a log has met a file that it cannot return, or is about to let one be changed.

        To one rank's log, the other ranks look like foreign writers. They are none once the logs are merged.
        """
        if self.may_leave_logs and any(log.changes.names for log in self._logs[-1:]):
            return True
        harmless = {"", OTHER_WRITER, UNSEEN_WRITER} if self.ranks else {""}
        return any(log.find_obstacles() - harmless for log in list(self._logs))

    def take_back(self, paths: set[str]) -> None:
        """Puts the savepoint's files in the place of half-written ones, and removes those that are new.

        A file that is only appended to stays, and so does a database, which has a journal. The writer keeps
        its descriptor, which then leads to no name. The logs record all this as the run's own changes.
        A file that cannot be replaced stays as after a crash, and a notice names it. For any thread.
        """
        with self._refreshed():
            log = self._logs[-1]
            for path in paths & log.changes.names.keys():
                name = log.changes.names[path]
                original = log.changes.original_of(path)
                kept = (original.copy or original.link) if original else ""
                is_appended = not kept and log.changes.living_original(node_at(path))
                if name.obstacle or name.is_database or is_appended:
                    continue
                partial = f"{path}.reitos-{self._pid}"  # a copy that fails or is killed must not look whole
                try:
                    if original and original.copy:
                        shutil.copyfile(os.path.join(log.folder, kept), partial)
                        os.chmod(partial, original.node.mode)
                    elif kept:
                        os.link(os.path.join(log.folder, kept), partial)
                    self._record(Change(events.REMOVE, path))
                    if kept:
                        os.replace(partial, path)
                    else:
                        os.unlink(path)
                except OSError as error:
                    self._notices.show(message("file-half-written", path=shown(path), why=error), True)
                    if os.path.lexists(partial):
                        os.unlink(partial)

    def find_log(self, name: str) -> str | None:
        """Returns the folder of a savepoint's undo log, if this host has it."""
        if not name:
            return None
        with self.unobserved():
            return min(glob.glob(f"{glob.escape(self.lineage_folder())}/*/{glob.escape(name)}"), default=None)

    @contextlib.contextmanager
    def unobserved(self) -> Iterator[None]:
        """Holds the lock. What this thread writes in the context is not the cell's output."""
        with self.lock:
            was_inside, self._is_inside = self._is_inside, True
            try:
                yield
            finally:
                self._is_inside = was_inside

    def on_crash(self, crashed_ns: int | None) -> None:
        """Call it before the notebook's variables are loaded, which may open their databases."""
        with self.unobserved():
            self._attach(crashed_ns)
            self._logs.load(glob.escape(self.lineage_folder()) + "/*/*", crashed_ns)

    def _attach(self, crashed_ns: int | None) -> None:
        """Opens the history's journal. What the last process has left there belongs in the logs of its cell."""
        def recover(calls: list[Observed]) -> None:
            if unread := [self._later.after_change(call, True) for call in calls if self._is_undone(call)]:
                self._logs.load(glob.escape(self.lineage_folder()) + "/*/*", crashed_ns, unread)
            for call in calls:
                journal.drop_precious(call)

        name = self.lineage if self.lineage not in ("", "unnamed") else f"process-{self._pid}"
        folder = os.path.join(self.data, "writes", name)
        if self.has_one_lineage:  # another host may continue the run
            folder = os.path.join(self._root, ".writes", "run")
        if self.observer.journal is None or self.observer.journal.folder != folder:
            self.observer.attach(folder, ForkClaims(self.lineage_folder()).folder)
            self.observer.collect(recover)
            self.observer.configure(Keeping(), is_new_period=True)

    # ---- a running cell ----

    def begin(self, source: str, continued: str = "") -> None:
        """continued: the key of an execution that it continues or repeats, and whose code may differ."""
        self._folder = self._cell_folder(source)
        if continued:
            for log in glob.glob(f"{glob.escape(os.path.dirname(self._folder))}/*/{glob.escape(continued)}-*"):
                self._folder = os.path.dirname(log)
        with self.unobserved():
            self._attach(self.crashed_by_ns)
            self._refresh()  # between cells, so these changes are no cell's
            self._paths.begin(self._folder)
            self._series.reset()
            self._first = first_states.FirstStates()
            self._removed = removed_paths.RemovedPaths()
            self._space.begin(self._folder)
            if os.path.exists(self._folder):
                self._logs[:] = self._logs.load(glob.escape(self._folder) + "/*", self.crashed_by_ns)
                self._logs.apply(UndoLog.count_in, self._space.holdings)

    def watch(self) -> None:
        """The cell's code is about to run."""
        with self._refreshed():
            if self._logs:
                self._begin_run()
                for path in events.open_databases():
                    self._record(Change(events.CONNECT, path))
                for path in self._find_maps():
                    self._record(Change(events.WRITE, path))
            self._is_watching = True
            self._context = contextvars.copy_context()
            self._configure()
        _state.watch_writes(self._on_event)
        native_writes.watcher = self._native_write

    def _begin_run(self) -> None:
        self._logs.apply(UndoLog.begin_run, file_clock.barrier())
        self._logs.apply(self._note_console_logs)
        self._set_heartbeat()

    def _note_console_logs(self, log: UndoLog) -> None:
        """Records them for the next attempt, whose own may have other names, as with a job's ID."""
        for path in self.console_logs:
            log.note_place(path, IGNORED)

    def add_gap(self, gap: Gap) -> None:
        """Keeps each file of this period that the running cell overwrites or deletes. Call it after begin()."""
        with self.unobserved():
            self._later.gaps.add(gap)
            self._configure()

    def on_paused(self) -> None:
        """Keeps, until the cell ends, each file that its clean-up code deletes or overwrites."""
        with self._refreshed():
            self._later.is_paused = True
            self._configure()
            self._recorded.clear()

    def written_paths(self) -> list[str]:
        """Returns each path that the running or last cell has created, changed, renamed or removed."""
        with self._refreshed():
            return self._paths.of_run()

    def follow(self) -> PathReader:
        """Returns a reader of the paths that enter the list from now on."""
        reader = PathReader(self._refreshed)
        self._paths.readers.append(reader)
        return reader

    @contextlib.contextmanager
    def _refreshed(self) -> Iterator[None]:
        """Like unobserved(), once the changes of native code and children have been read."""
        with self.unobserved():
            self._refresh()
            yield

    def _refresh(self) -> None:
        self._collect()
        for path in self.observer.read_told():
            if path:
                self._paths.add(path, is_content=False)  # the child's own undo logs return it
                self._paths.announce(path, is_certain=True)
            else:
                self._paths.note_unknown()

    def _tell_parent(self) -> None:
        if self._parents_reader:
            paths = self._parents_reader.take()
            self.observer.tell_parent(paths if self._parents_reader.is_complete else [*paths, ""])

    def is_list_complete(self) -> bool:
        """Returns False if that cell may also have changed other paths. Call it after written_paths()."""
        return self._paths.is_complete

    def recent_paths(self) -> list[str]:
        """Returns the last files to which any cell has written."""
        with self._refreshed():
            return self._paths.recent()

    def ignore(self, path: str) -> None:
        """Native code is about to write this file, and no continued cell reads it."""
        with self.unobserved():
            self.ignored.add(path)
            self._logs.apply(UndoLog.note_place, path, IGNORED)

    def end(self, finished: bool, unfinished: str = "") -> None:
        """unfinished: the key of another execution, whose logs stay protected."""
        _state.watch_writes(self._on_later_event if self._paths.readers else None)
        native_writes.watcher = None
        with self._refreshed():
            self._tell_parent()
            self._is_watching = False
            self._later = LaterFiles(self._notices, self._before_keeping)
            self._configure()
            has_logs = bool(self._logs)
            self._logs.apply(UndoLog.follow, self._logs)
            if finished:
                prefix = os.path.join(self._folder, unfinished + "-")
                others = [log for log in self._logs if log.folder.startswith(prefix)]
                self._logs.make_spare([log for log in self._logs if log not in others])
                finished = not others
            if self._logs:  # a buffer that is written later would count as another writer's
                in_use = {path for log in self._logs for path in log.in_use}
                events.flush(in_use & events.open_for_writing())
                self._find_other_writers()
                self._logs.apply(UndoLog.end_run, file_clock.barrier())
                self._logs.apply(UndoLog.note_databases, functools.cache(databases.digest))
                self._logs.check_space(publishes=True)
            if has_logs and finished or time.monotonic() >= self._expiry_due:
                self._expire_logs(has_logs and finished)
            self._logs.clear()
            self._recorded.clear()
            self._closes.stop()

    def _expire_logs(self, has_finished: bool) -> None:
        self._expiry_due = time.monotonic() + EXPIRY_CHECK_S
        try:
            if has_finished and self._logs:
                spare_logs.mark_finished(self._folder)
            elif has_finished:
                shutil.rmtree(self._folder, ignore_errors=True)  # the daemon removes what remains
            spare_logs.remove_expired(os.path.dirname(self._folder))
        except OSError:
            self._log_error("cannot remove the undo logs of finished cells")

    def _on_event(self, event: str, args: tuple[Any, ...]) -> None:
        """Handles an audit event."""
        if event in ("os.listdir", "os.scandir"):
            return
        if os.getpid() != self._pid:
            journal.note_workers_event(event, args)
            return
        with self.lock:
            if self._is_inside:
                return
            self._is_inside = True
            try:
                caller = sys._getframe().f_back
                if event == "open" and caller and self._series.take(args[0], caller):
                    return
                self._collect()
                for change in events.changes_of(event, args):
                    self._protect_other_runs(change)
                    if not events.is_private_to_library(event, args, caller):
                        self._first.before(change, caller)
                        self._removed.before(change)
                    self._on_change(change, event, args, caller)
                self._count_for_series(event, args, caller)
                if event in STARTING and "fork" not in event and not journal.IS_PRELOADABLE:
                    self._note_unobserved()
                if event in ("open", "os.rename") or event in STARTING:
                    self._logs.check_space()
                    self._set_heartbeat()
            except (OSError, ValueError, TypeError):  # a bad path, which the call itself reports
                self._log_error(f"cannot follow {event}")
            finally:
                self._is_inside = False

    def _on_later_event(self, event: str, args: tuple[Any, ...]) -> None:
        """Gives the readers what a thread or an exit handler writes after its cell."""
        if os.getpid() != self._pid:
            return
        with self.lock, contextlib.suppress(OSError, ValueError, TypeError):  # the call reports a bad path
            for change in () if self._is_inside else events.changes_of(event, args):
                self._paths.announce(change.target or change.path, is_certain=bool(change.target))

    def _count_for_series(self, event: str, args: tuple[Any, ...], caller: types.FrameType | None) -> None:
        """A call about which its frames say something special, or that a guard must see, starts no series."""
        if event != "open" or caller is None or self.guard or first_states.is_downloading(caller):
            return
        if str(args[0]).endswith(".lock"):  # see events.is_claim()
            return
        if not events.is_private_to_library(event, args, caller) and not events.precedes_exit(caller):
            self._series.count(args[0], caller)

    def _protect_other_runs(self, change: Change) -> None:
        """Stops a change to a file of this run's original, and keeps one of its forks. Raises FileNotKept."""
        if self.guard:
            self.guard(change, self.has_created)
        for notice in ForkClaims(self.lineage_folder()).keep_affected(change):
            self._notices.show(notice, True)

    @contextlib.contextmanager
    def _native_write(self, path: str) -> Iterator[None]:
        """From any thread: surrounds a library's call that writes the file, or renames another one to it."""
        paths = []
        with contextlib.suppress(OSError, ValueError):  # a bad path, which the call reports
            paths = [events.resolved(path, True), events.resolved(path, False)]
        self._in_native_call.extend(paths)
        try:
            # With O_NOFOLLOW, the call counts as one that may fail before it truncates the file.
            self._on_event("open", (path, "w", os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW))
            yield
        finally:
            for each in paths:
                self._in_native_call.remove(each)

    def _on_change(self, change: Change, event: str, args: tuple[Any, ...],
                   caller: types.FrameType | None) -> None:
        opens = event == "open"
        if change.kind != events.NAME or not os.path.lexists(change.path):  # otherwise the call fails
            self._paths.add(change.path, is_content=opens)
        if opens:
            self.opening.emit(change.path)
        if change.kind == events.RENAME:
            self._note_renamed(change.path, change.target)
        if change.kind in (events.REMOVE, events.RENAME):
            self.removing.emit(change.path)
        if not self._logs and not self._later.is_active:
            return
        if opens and change in self._recorded:
            if change.keeps:  # a new file cannot be watched before its second use
                self._closes.watch(change.path)
            self._closes.expect_close(change.path)
            return
        resolved = change.resolve()
        path = resolved.path
        is_flag = change.kind == events.REMOVE or change.kind == events.WRITE and not os.path.lexists(path)
        is_private = events.is_private_to_library(event, args, caller)
        if library_rows.may_add_rows(change, event) and (is_private or is_cached_data(path)):
            self._logs.apply(UndoLog.note_place, path, IGNORED, library_rows.MARK)
        if is_private or is_flag and events.precedes_exit(caller):
            self._logs.apply(UndoLog.note_place, path, IGNORED)
            return
        effect = events.effect_of(event, args, caller)
        if not change.path.endswith(os.sep) or os.path.isdir(path):  # otherwise the call fails
            self._keep_later(resolved, effect)
            if effect is Effect.TRUNCATES and self._is_followed(path):
                self._replace_if_large(path)
        if not self._logs:
            return
        self._record(resolved, opens, events.is_claim(resolved, caller))
        # These modes give the same Change as "w", which may still have to keep the file.
        is_ambiguous = not change.keeps and effect in (Effect.CREATES, Effect.OTHER)
        if opens and not is_ambiguous:
            self._recorded.add(change)

    def _note_renamed(self, source: str, target: str) -> None:
        """Follows outputs to their final names, because checkpoints are often written under temporary ones."""
        is_folder = os.path.isdir(source)
        self._paths.add(target, is_content=not is_folder)
        if is_folder:
            self._paths.announce(target, is_certain=True)
            self._paths.add_moved(source, target)

    def _replace_if_large(self, path: str) -> None:
        """Lets the logs keep a file by a link, if it is about to be truncated and they cannot copy it."""
        if not any(log.cannot_copy(path) for log in self._logs) or not aside.is_replaceable(path):
            return
        if os.access(path, os.W_OK) and os.access(os.path.dirname(path), os.W_OK):
            self._record(Change(events.REMOVE, path))
            if os.stat(path).st_nlink > 1:
                displaced = os.path.join(self._logs[-1].folder, os.urandom(8).hex())
                aside.rename(path, displaced)
                os.unlink(displaced)

    def _is_users(self, path: str) -> bool:
        return self._is_followed(path) and path not in self.ignored and not path.startswith(self.data + os.sep)

    def _keep_later(self, change: Change, effect: Effect = Effect.OTHER) -> None:
        """Keeps what the change would destroy, if the cell was continued or paused. Raises FileNotKept."""
        if self._later.is_active and self._is_users(change.target or change.path):
            self._later.before_change(change, effect)

    def _before_keeping(self, path: str, kept: str) -> None:
        self._just_changed.update((path, kept))
        self._logs.apply(UndoLog.before_keeping, path, kept)

    def _find_maps(self) -> set[str]:
        """Returns the program's files that it can change through memory, with no event and no descriptor."""
        return other_writers.find_private_maps({
            path for path in memory_maps.find_written_files()
            if self._is_users(path) and not is_tools_own(path) and not SHARED_MEMORY.search(path)})

    def _is_followed(self, path: str) -> bool:
        return is_followed(path) and not path.startswith(self._root + os.sep)

    def _record(self, change: Change, opens: bool = False, is_claim: bool = False) -> None:
        """The paths are resolved. `is_claim` is the result of events.is_claim()."""
        kind, path, keeps, target = change
        if kind == events.RENAME and not self._is_followed(path):  # as when a download leaves a cache
            kind, path = events.REMOVE, target
        is_output = self._is_followed(path.removesuffix(".lock") if is_claim else path)
        if not is_output or opens and os.path.exists(path) and not os.path.isfile(path):
            return
        self._just_changed.update((path, target or path))
        if not change.is_of_content:
            self._recorded.clear()  # a path may now name another file
        if kind == events.WRITE:
            self._logs.apply(UndoLog.before_write, path, keeps)
        elif kind == events.CONNECT:
            self._logs.apply(self._before_connect, path)
        elif kind == events.RENAME:
            self._logs.apply(UndoLog.before_rename, path, target if self._is_followed(target) else None)
        else:
            self._logs.apply(UndoLog.before_remove if kind == events.REMOVE else UndoLog.before_naming, path)
        if kind == events.CONNECT or opens and keeps:
            self._closes.watch(path)
        if kind == events.CONNECT or opens:
            self._closes.expect_close(path)

    def _before_connect(self, log: UndoLog, path: str) -> None:
        if log.before_connect(path):
            self._closes.expect_close(path)

    # ---- native code and child processes ----

    def _configure(self, is_savepoint: bool = False) -> None:
        """Tells the library which files the logs and later_files.py would keep."""
        keeping = Keeping()
        if self._is_watching:
            precious = (0, FOR_EVER_NS) if self._later.is_paused or self.guard else self._later.gaps.span()
            keeping = Keeping(is_savepoint or bool(self._logs) or self._later.is_active, *precious)
            results_from_ns = self._later.gaps.find_first_result_ns()
            if results_from_ns and not _keeps_files():
                keeping = keeping._replace(results_from_ns=results_from_ns)
            self._set_heartbeat()
        self.observer.configure(keeping, is_savepoint)

    def _collect(self) -> None:
        if os.getpid() == self._pid:
            self.observer.collect(self._on_observed)

    def _is_undone(self, observed: Observed) -> bool:
        kind, path, _, _ = observed.change
        if kind == events.PROGRAM:
            return True
        return not observed.is_refused and self._is_users(path) and not is_tools_own(path)

    def _on_observed(self, calls: list[Observed]) -> None:
        undone = []
        verdicts: dict[tuple[str, str], bool] = {}  # paths that differ only in their numbers share one
        claims = ForkClaims(self.lineage_folder())
        has_forks = os.path.isdir(claims.folder)
        for observed in calls:
            kind, path, _, target = observed.change
            if kind == events.NAME and observed.was:  # the source of a hard link is no output
                if self._is_watching and self._is_undone(observed):
                    undone.append(observed)
                continue
            self.observed.emit(observed)
            if kind != events.PROGRAM and not observed.is_refused:
                self._paths.announce(target or path, is_certain=bool(target))
            if observed.is_refused and not self.guard:
                self._notices.show(message("change-refused", path=shown(path)), True)
            if not self._is_watching or observed.is_refused:
                continue
            if kind != events.PROGRAM and databases.main_file(path) == path:
                was = observed.was if kind == events.WRITE and not observed.truncates else None
                self._paths.add(path, kind in (events.WRITE, events.NAME), was)
            if has_forks and (notice := claims.keep_observed(observed)):
                self._notices.show(notice, True)
            key = kind, path.translate(WITHOUT_DIGITS)
            if key not in verdicts and path not in self.ignored:
                verdicts[key] = self._is_undone(observed)
            if path not in self.ignored and verdicts[key]:
                undone.append(self._later.after_change(observed) if self._later.is_active else observed)
                self._note_observed(observed)
        if undone:
            self._recorded.clear()  # a path may now name another file
            self._logs.apply(UndoLog.note_observed, undone)
        for observed in calls:
            journal.drop_precious(observed)

    def _note_observed(self, observed: Observed) -> None:
        kind, path, _, _ = observed.change
        if kind == events.PROGRAM:
            self._paths.note_unknown()
            self._later.note_unobserved(path)
            return
        if databases.main_file(path) == path:  # SQLite's journals come and go
            self._first.after(observed)
            self._removed.after(observed)
        if self._logs:
            self._just_changed.add(path)
        if kind == events.WRITE:
            self._closes.exempt(path)
        if kind == events.WRITE and observed.is_childs and self._logs:
            self._children.add(observed.pid, path)

    def _note_unobserved(self) -> None:
        """Records that some changes of native code or a child process are unknown."""
        self._paths.note_unknown()
        self._logs.apply(UndoLog.note_place, "", UNOBSERVED)

    def set_guard(self, guard: Callable[[Change, Callable[[str], bool]], None]) -> None:
        """Also makes the library keep every file that it would destroy, so that the guard can put it back."""
        with self.unobserved():
            self.guard = guard
            self._configure()

    def has_created(self, path: str) -> bool:
        """Returns whether the run has created this resolved path, or a folder above it."""
        return self._first.has_created(path)

    def raise_stop(self) -> None:
        """Raises `stop`, if the journal so far gives a reason for one."""
        with self._refreshed():
            stop, self.stop = self.stop, None
        if stop:
            raise stop from None

    def _stop_users_code(self) -> None:
        if is_users_frame(sys._getframe(1)):  # otherwise the next heartbeat asks again
            self.raise_stop()

    # ---- other writers ----

    def _find_other_writers(self) -> None:
        self._note_other_writers(self._closes.closed_by_others(self._collect) - self._children.find_open())

    def _note_other_writers(self, paths: set[str]) -> None:
        for path in paths:
            self._logs.apply(UndoLog.note_other_writer, os.path.realpath(path))

    def _set_heartbeat(self) -> None:
        with self.lock:
            if self._heartbeat_is_set:
                return
            if self._logs or (self._is_watching and (self._space.others_bytes or self._later.is_active)):
                self._heartbeat_is_set = True
                self._timer.call_soon(self._timer.call_later, HEARTBEAT_S, self._on_heartbeat)

    def _on_heartbeat(self) -> None:
        if not self.lock.acquire(blocking=False):  # this thread also sends the kernel's output
            self._timer.call_later(HEARTBEAT_S, self._on_heartbeat)
            return
        try:
            with self.unobserved():
                self._heartbeat_is_set = False
                self._set_heartbeat()
                self._context.copy().run(self._collect)
                self._context.copy().run(self._find_other_writers)
                if self.stop:
                    _state.call_in_main_thread(self._stop_users_code)
                of_children = self._children.find_open()
                if any(log.in_use for log in self._logs):
                    busy = {*events.open_for_writing(), *self._just_changed, *self._in_native_call}
                    busy |= of_children | other_writers.worker_logs
                    if any(log.in_use - busy for log in self._logs):  # listing the maps takes longer
                        self._logs.apply(self._close_except, busy | memory_maps.find_written_files())
                self._logs.remove_surplus()
                if self._is_watching:
                    self._logs.check_space(publishes=True)
                self._logs.apply(UndoLog.extend_horizon)
                self._just_changed.clear()
                self._recorded.clear()
        finally:
            self.lock.release()

    def _close_except(self, log: UndoLog, paths: set[str]) -> None:
        if not any(map(log.is_led_by, self._logs)):
            log.close_except(paths)

    # ---- savepoints ----

    def capture(self, execution: str) -> Written:
        with self._refreshed():
            self._tell_parent()
            paths = {os.path.realpath(path) for path in self._paths.recent(of_this_cell=True)
                     if not is_tools_own(path) and os.path.isfile(path) and not self._paths.is_unchanged(path)}
            first = self._first.capture()
            removed = self._removed.capture()
            revised = sorted(self._paths.revised)
        now = time.time_ns()
        signatures = {path: without_log.signature(path) for path in paths}
        later = self._later.gaps.capture() if self._later.gaps else None
        return Written(f"{execution}-{now}", now, self.stopping, signatures, first, removed, later, revised)

    def start_log(self, written: Written, writers: dict[str, bool], is_exact: bool = True,
                  point: Point | None = None, is_successor: bool = False) -> None:
        """Call it once the savepoint is encoded, which flushes files. writers: see open_files.saved.

        is_successor: either this log or that of the deferred savepoint is about to be removed.
        """
        if _keeps_files():
            return
        folder = os.path.join(self._folder, written.log)
        with self._refreshed():
            self._configure(is_savepoint=True)
            try:
                spare_logs.mark_unfinished(self._folder)
                log = self._create_log(folder, writers, point)
            except OSError:
                self._log_error(f"cannot write the undo log {folder}")
                UndoLog(folder).remove()
                return
            self._find_other_writers()
            self._logs.apply(UndoLog.follow, self._logs)
            self._logs.append(log)
            log.count_in(self._space.holdings)
            for path in log.in_use:
                self._closes.watch(path)
            self._note_other_writers(other_writers.held_by_others(log.in_use))
            self._recorded.clear()
            kept = os.path.join(self._folder, self.ranks.kept_log) if self.ranks else None
            self._logs.retire_earlier(log, is_exact, is_successor, kept)
            self._set_heartbeat()

    def remove_log(self, name: str) -> None:
        """Removes the log of a withdrawn savepoint, which would displace that of the last durable one."""
        folder = os.path.join(self._folder, name)
        with self.unobserved():
            self._logs.apply(UndoLog.follow, self._logs)
            self._logs.discard([log for log in self._logs if log.folder == folder])

    def _create_log(self, folder: str, writers: dict[str, bool], point: Point | None) -> UndoLog:
        log = UndoLog.create(folder, file_clock.barrier(), point)
        known = *self._paths.recent(), *import_writers.paths()
        opened = {os.path.realpath(path) for path in known if self._is_followed(path)}
        connected = set(filter(self._is_followed, events.open_databases()))
        for path in filter(os.path.isfile, (opened & events.open_for_writing() | writers.keys()) - connected):
            log.hold(path, writers.get(path, False))
        for path in self._find_maps() - connected:
            node = log.hold_map(path)
            if node and self._unkept_maps.setdefault(path, node) not in (node, None):
                self._unkept_maps[path] = None
                self._notices.show(message("map-not-kept", path=shown(path)), True)
        for path in connected:
            self._before_connect(log, path)
        for path in library_rows.open_in_caches():
            log.note_place(path, IGNORED, library_rows.MARK)
        self._note_console_logs(log)
        if self.observer.journal is None:
            log.note_place("", UNOBSERVED)
        return log

    def end_runs(self) -> None:
        """Records that the earlier attempts are over, so that no later write is taken for theirs."""
        with self.unobserved():
            self._logs.apply(UndoLog.end_runs_by, file_clock.barrier())

    def make_scratch_folder(self, log: str) -> str:
        """Returns a folder that is removed with the named undo log, or else with the cell's. Raises OSError."""
        folder = os.path.join(self.find_log(log) or self._folder, ".scratch")
        os.makedirs(folder, 0o700, exist_ok=True)
        return folder

    def has_scratch_files(self, log: str) -> bool:
        """Returns whether make_scratch_folder() would give a folder with visible entries."""
        return bool(glob.glob(os.path.join(glob.escape(self.find_log(log) or self._folder), ".scratch", "*")))

    def locate(self, content: Content) -> str:
        """While a savepoint is loaded: where one of its open files is now."""
        if _keeps_files():
            return content[0]
        with self.unobserved():
            return reopening.locate(content, reversed(self._logs))

    def rewind(self, written: Written, reopened: list[Reopened], goes_back: bool = False,
               has_waited: bool = False) -> list[str]:
        """Returns notices. reopened: the files that loading the savepoint has opened. Raises NotResumable.
        goes_back: the cell may not produce its later files again, so none of them may be lost.
        has_waited: for a command that continues too, and so needs the files that its processes have written."""
        folder, writers = os.path.join(self._folder, written.log), [file for file in reopened if file.writes]
        signatures = {after_arrival(path): signature for path, signature in written.signatures.items()}
        written = replace(written, signatures=signatures)
        with self.unobserved():
            log = next((log for log in self._logs if log.folder == folder), None)
            if log and min(log.changes.runs) < (self.arrived_ns or 0):  # it describes the files of another disk
                self._logs.discard([log])
                log = None
            is_as_saved = log is None and self.arrived_ns is not None  # what ran on did so elsewhere
            if is_as_saved:
                written.final = True
            changes = log.changes if log else without_log.changes_since(written, writers)
            self._first = first_states.FirstStates(
                first_states.read_saved(written.first, log.changes if log else Changes()))
            self._removed = removed_paths.RemovedPaths(removed_paths.read_saved(written.removed))
            if is_as_saved and self.ranks:  # another rank may have saved a shared file a moment later
                changes = Changes()
            self._later.gaps = Gaps(written.later)
            if log and log.went_back_ns:
                self._later.gaps.add(Gap(written.time_ns, log.went_back_ns, status_start_ns=0))
            gap = self._gap_since(written, changes, goes_back)
            self._later.gaps.add(gap)
            try:
                notices = self._undo(changes, log, folder, has_waited)
                if self.may_have_run_on:
                    notices += library_rows.describe(changes, self.data)
                for file in reopened:
                    reopening.bind(file, self._root)
                compressed_logs.resume()
                self.binding.emit(reopened)
                of_imports = import_writers.follow_undo(reopened)
            except OSError as error:
                raise NotResumable(message("returning-files-failed", why=error)) from error
            self._logs.apply(UndoLog.drop_links_of_returned)
            self._closes.stop()  # it has counted the undo's own writes
            for path in written.signatures:
                self._paths.add(path, is_content=True)
            self._paths.revised = set(map(after_arrival, written.revised or ()))
            for writer in writers:
                self._resume_writer(writer)
            for path in (*of_imports, *other_writers.worker_logs):
                self._record(Change(events.WRITE, path, events.ALL_BYTES))
                self._closes.watch(path)
            if log is None:
                self.start_log(written, {writer.content[0]: not writer.appends for writer in writers})
            if goes_back:
                self._logs.apply(UndoLog.mark_going_back, folder, gap.end_ns)
        self.rewound.emit()
        return notices

    def _undo(self, changes: Changes, log: UndoLog | None, folder: str, has_waited: bool) -> list[str]:
        """Carries out the undo and returns notices. NotResumable precedes any change to a file."""
        if has_waited or not self.may_have_run_on:
            changes = changes.without_children()
        self._later.before_undo(changes)
        if self.ranks:
            changes = self.ranks.before_undo(changes, folder if log else None, self.ignored)
        self.rewinding.emit()
        steps = self._find_steps(changes, folder)
        spare_logs.mark_unfinished(self._folder)
        if log:  # its savepoint is the run's last again
            log.set_spare(False)
            self._logs.sort(key=lambda other: other is log)
        rewind = Rewind(steps, changes, folder, self._record)
        self._begin_run()
        rewind.run()
        # Ranks write to a shared file in any order, so a witness cannot compare it.
        self.taken = [each for each in rewind.taken if each.path not in changes.shared]
        self._later.after_undo(rewind.set_aside)
        if self.ranks:
            self.ranks.after_undo()
        notices = rewind.notices()
        if _keeps_files():
            return notices
        if self.is_in_cluster and log is None and changes.runs and self.may_have_run_on:
            notices.append(message("later-files-unknown"))
        unnamed = message("some-native-code")
        places = changes.places[UNOBSERVED].values()
        if programs := sorted({place.path if place.entries else unnamed for place in places}):
            notices.append(message("program-not-observed", programs=abridged(programs)))
        deviations.files_may_differ |= bool(steps.obstacles or programs)
        return notices

    def _gap_since(self, written: Written, changes: Changes, goes_back: bool) -> Gap:
        gap = Gap(written.time_ns, file_clock.barrier(), status_start_ns=written.time_ns)
        if goes_back:
            return gap._replace(status_start_ns=0)
        if self.arrived_ns is not None or not self.may_have_run_on:  # its files may just have been copied here
            gap = gap._replace(status_start_ns=gap.end_ns)
        if not changes.runs:
            return gap
        last = changes.runs[max(changes.runs)]
        return gap._replace(repeated_start_ns=last.start_ns, repeated_end_ns=last.end_ns or gap.end_ns)

    def _resume_writer(self, writer: Reopened) -> None:
        """Follows a file that the savepoint holds open, for which there will be no event."""
        path, size, _, modified = writer.content
        node = node_at(path)
        if node is not None and (node.size, node.mtime_ns) == (size, modified):
            self._later.gaps.mark_own(node)  # the save flushed it, just after it read the time
        change = Change(events.WRITE, path, events.ALL_BYTES * writer.appends)
        try:
            self._keep_later(change)
        except FileNotKept as error:
            raise NotResumable(error.args[0]) from None
        self._record(change)
        self._closes.watch(path)

    def _find_steps(self, changes: Changes, folder: str) -> UndoSteps:
        if _keeps_files():
            return UndoSteps(dict.fromkeys(changes.names, f"{continue_options.VARIABLE} has keep-files"))
        shared = other_writers.held_by_others(changes.names)
        shared |= other_writers.held_by_others(changes.names, memory_maps.find_written_files)
        return StepFinder(changes, folder, dict.fromkeys(shared, OTHER_WRITER)).run()
