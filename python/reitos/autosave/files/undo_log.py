"""Records how to return files to their state at one savepoint, and who has changed them since.

A log is a folder. `changes` has the records (records.py). One about a call of Python is written before the
call, and the others come from the journal (journal.py). The other files are copies of overwritten content, and
hard links to deleted files. The modification time of `changes` is the *horizon*: a process that died cannot
have written later than that.

What cannot be kept becomes an obstacle, and never fails the cell's call. Methods raise OSError only if the log
itself cannot be read or written. Paths are resolved. The caller serializes access.

Empty files mark a log's point in the timeline (`point-NAME`), that it is `spare` (spare_logs.py), and when the
run went back to it (`back-TIME`).
"""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import time
from collections.abc import Callable, Iterable, Iterator

from reitos.autosave.files import databases, events, file_clock, records
from reitos.autosave.files.holdings import Holdings
from reitos.autosave.files.journal import Observed
from reitos.autosave.files.kept_copies import SUFFIX
from reitos.autosave.files.nodes import (
    FILE,
    SPECIAL,
    Node,
    free_bytes,
    is_folder,
    is_real_folder,
    node_at,
    survey,
    walk,
)
from reitos.autosave.files.undo_steps import kept_link
from reitos.autosave.files.records import (
    OTHER_WRITER,
    TOO_LARGE,
    UNOBSERVED,
    UNSEEN_WRITER,
    Changes,
    Name,
    Original,
    Place,
    Run,
)
from reitos.state.common import file_prefix, locked_files
from reitos.state.common.timeline import Point

COPIES_BYTES_MAX = 256 << 20  # per log
RELEASE_MARGIN_SHARE = 16  # of the limit, so that not every further file needs a release
NAMES_MAX, SPARE_NAMES_MAX = 100_000, 1000
POINT_MARK, SPARE_MARK = "point-", "spare"
BACK_MARK = "back-"
PLACES_MAX = 1000  # of each role
HORIZON_NS = 2 * 10 ** 9  # ahead of the last heartbeat
OVERFLOW = "/further files"  # the name that stands for those beyond NAMES_MAX


_cell_folders: set[str] = set()


def is_log(path: str) -> bool:
    """Whether it is a file in one of this process's logs."""
    return os.path.dirname(os.path.dirname(path)) in _cell_folders


class UndoLog:
    notes_times = False  # so that the logs of several ranks can be merged

    def __init__(self, folder: str) -> None:
        self.folder, self._path = folder, os.path.join(folder, "changes")
        _cell_folders.add(os.path.dirname(folder))
        self.changes = Changes()
        self.in_use: set[str] = set()
        self._copied_bytes = self._linked_bytes = 0
        self._holdings = Holdings()
        self._held: dict[str, int] = {}  # sizes, by the keys of Holdings
        self._unread_databases: list[Name] = []
        self._unwritten: list[str] | None = None  # the lines of a batch
        self.point: Point | None = None
        self.is_spare = False
        self.went_back_ns = 0
        self.record_bytes = 0
        taken = folder.rpartition("-")[2]
        self.time_ns = int(taken) if taken.isdecimal() else 0  # of its savepoint

    @property
    def held_bytes(self) -> int:
        return self._copied_bytes + self._linked_bytes

    @property
    def _names_max(self) -> int:
        return SPARE_NAMES_MAX if self.is_spare else NAMES_MAX

    @classmethod
    def create(cls, folder: str, start_ns: int, point: Point | None = None) -> UndoLog:
        log = cls(folder)
        os.makedirs(folder, 0o700)
        if point:
            log.point = point
            log._mark(f"{POINT_MARK}{point}")
        log.begin_run(start_ns)
        return log

    @classmethod
    def load(cls, folder: str, crashed_ns: int | None = None, leaders: Iterable[UndoLog] = (),
             unread: Iterable[Observed] = ()) -> UndoLog:
        """Ends the run that a dead process left open; see end_run(). crashed_ns: when it died, if known.
        leaders: see follow(). unread: what that process has left in its journal."""
        log = cls(folder)
        try:
            if not os.path.exists(log._path):
                log._migrate()
            horizon = os.stat(log._path).st_mtime_ns
            with open(log._path, "r+") as file:
                text = file.read()
                log.changes = records.decode(text)
                if not text.endswith("\n"):
                    file.truncate(text.rindex("\n") + 1)
        except ValueError as error:
            raise OSError(f"{log._path} is damaged: {error}") from error
        log.record_bytes = len(text)
        for entry in os.listdir(folder):
            log.is_spare |= entry == SPARE_MARK
            if entry.startswith(POINT_MARK):
                log.point = Point.parse(entry.removeprefix(POINT_MARK))
            elif entry.startswith(BACK_MARK) and entry.removeprefix(BACK_MARK).isdecimal():
                log.went_back_ns = max(log.went_back_ns, int(entry.removeprefix(BACK_MARK)))
        for original in log.changes.originals.values():
            if original.copy:
                log._count_copy(original)
            if original.link:
                log._count_link(original)
        log.in_use = {path for path, name in log.changes.names.items() if name.in_use}
        log.follow(leaders)
        if any(run.end_ns is None for run in log.changes.runs.values()):
            log.note_observed(unread)
        is_same_crash = crashed_ns is not None and crashed_ns > horizon - HORIZON_NS
        log.end_run(min(horizon, crashed_ns) if crashed_ns and is_same_crash else horizon)
        return log

    def _migrate(self) -> None:
        from reitos.autosave.files import format_1
        horizon = os.stat(os.path.join(self.folder, format_1.FILE_NAME)).st_mtime_ns
        with open(self._path + ".new", "w") as file:
            file.writelines(map(records.encode, format_1.read(self.folder)))
        os.utime(self._path + ".new", ns=(horizon, horizon))
        os.rename(self._path + ".new", self._path)

    def _write(self, *changed: records.Record) -> None:
        if not changed:
            return
        for record in changed:
            self.changes.add(record)
        if self._unwritten is None:
            self._append(map(records.encode, changed))
        else:
            self._unwritten += map(records.encode, changed)

    def _append(self, lines: Iterable[str]) -> None:
        with open(self._path, "a") as file:
            size = file.write("".join(lines))  # ASCII
        self.record_bytes += size
        self.extend_horizon()

    def extend_horizon(self) -> None:
        horizon = time.time_ns() + HORIZON_NS
        os.utime(self._path, ns=(horizon, horizon))

    def remove(self) -> None:
        shutil.rmtree(self.folder, ignore_errors=True)  # the daemon removes what remains
        for key in list(self._held):
            self._uncount(key)

    # ---- disk space ----

    def count_in(self, holdings: Holdings) -> None:
        """Counts its copies and links together with those of the cell's other logs from now on."""
        self._holdings = holdings
        for key, size in self._held.items():
            holdings.add(key, size)

    def _count(self, key: str, size: int) -> int:
        self._held[key] = size
        self._holdings.add(key, size)
        return size

    def _count_copy(self, original: Original) -> None:
        copy = node_at(os.path.join(self.folder, original.copy))
        self._copied_bytes += self._count(original.copy, copy.size if copy else 0)

    def _count_link(self, original: Original) -> None:
        link = node_at(os.path.join(self.folder, original.link))  # it may have grown since the savepoint
        self._linked_bytes += self._count(original.node.inode, link.size if link else 0)

    def _uncount(self, key: str) -> int:
        self._holdings.remove(key)
        return self._held.pop(key)

    def _bytes_left(self) -> int:
        """Returns how much more it may hold, if the cell's other logs give way."""
        return self._holdings.limit(free_bytes(self.folder)) - self.held_bytes

    def release_down_to(self, limit: int) -> None:
        """Gives up its largest files until the cell's logs hold at most `limit` bytes."""
        if self._holdings.bytes <= limit or not self._held:
            return
        held = [original for original in self.changes.originals.values() if original.copy or original.link]
        for original in sorted(held, key=lambda original: -original.node.size):
            self._release(original)
            if self._holdings.bytes <= limit - limit // RELEASE_MARGIN_SHARE:
                return

    def _release(self, original: Original) -> None:
        if link := kept_link(original, self.folder):
            original.is_gone = os.lstat(link).st_nlink <= self._holdings.holders[original.node.inode]
        if original.copy or original.is_gone:
            original.obstacle = original.obstacle or TOO_LARGE
        for name in filter(None, (original.copy, original.link)):  # first, because the record needs space
            with contextlib.suppress(FileNotFoundError):
                os.unlink(os.path.join(self.folder, name))
        if original.copy:
            self._copied_bytes -= self._uncount(original.copy)
        if original.link:
            self._linked_bytes -= self._uncount(original.node.inode)
        original.copy = original.link = ""
        self._write(original)

    # ---- spare logs ----

    def _mark(self, name: str) -> None:
        os.close(os.open(os.path.join(self.folder, name), os.O_CREAT | os.O_WRONLY, 0o600))

    def set_spare(self, is_spare: bool) -> None:
        if is_spare and not self.is_spare:
            self._mark(SPARE_MARK)
        elif self.is_spare and not is_spare:
            os.unlink(os.path.join(self.folder, SPARE_MARK))
        self.is_spare = is_spare

    def mark_going_back(self, folder: str, time_ns: int) -> None:
        """Records, if this is the log in `folder`, what a crash before the next savepoint would forget."""
        if folder == self.folder:
            self._mark(f"{BACK_MARK}{time_ns}")

    def is_led_by(self, other: UndoLog) -> bool:
        return self.is_spare and not other.is_spare and other.time_ns > self.time_ns

    def follow(self, logs: Iterable[UndoLog]) -> None:
        """A spare log leaves close_except() to the later logs of the cell, and now copies what they found."""
        for leader in filter(self.is_led_by, logs):
            closed = []
            for path in self.in_use & leader.changes.names.keys():
                name, theirs = self.changes.names[path], leader.changes.names[path]
                if theirs.obstacle == OTHER_WRITER:
                    self.note_other_writer(path)
                if not theirs.in_use:
                    name.left, name.in_use = theirs.left, False
                    closed.append(name)
            self.in_use = self.in_use - {name.path for name in closed}
            self._write(*closed)

    # ---- runs ----

    def begin_run(self, start_ns: int) -> None:
        self._write(Run(start_ns))

    def end_run(self, end_ns: int) -> None:
        """A file that was modified later has another writer. Call note_databases() after all logs' calls."""
        open_runs = [Run(run.start_ns, end_ns) for run in self.changes.runs.values() if run.end_ns is None]
        if not open_runs:
            return
        names = self._close(survey(self.in_use))
        for name in names:
            if name.left is not None and name.left.mtime_ns > end_ns:
                name.obstacle = name.obstacle or OTHER_WRITER
        self._write(*names, *open_runs)
        unread = (name for name in self.changes.names.values() if name.is_database and not name.left_digest)
        self._unread_databases = list(filter(self._is_small_database, unread))

    def end_runs_by(self, end_ns: int) -> None:
        """Shortens a run that load() has ended at a horizon which still lies ahead."""
        self._write(*(Run(run.start_ns, end_ns) for run in self.changes.runs.values()
                      if run.start_ns < end_ns < (run.end_ns or 0)))

    def note_databases(self, digest: Callable[[str], str]) -> None:
        """Reading a database recovers its journal, which a log that has yet to end would take for a write.
        digest: that of databases.py, with one cache for all logs."""
        names, self._unread_databases = self._unread_databases, []
        for name in names:
            name.left_digest = digest(name.path)
        self._write(*names)

    @staticmethod
    def _is_small_database(name: Name) -> bool:
        is_present = name.left is not None and name.left.kind == FILE and node_at(name.path) == name.left
        return is_present and databases.size(name.path) <= file_prefix.COPY_BYTES_MAX

    def _close(self, nodes: dict[str, Node | None]) -> list[Name]:
        names = []
        for path, node in nodes.items():
            name = self.changes.names[path]
            name.left, name.in_use = node, False
            names.append(name)
        self.in_use = self.in_use - nodes.keys()
        return names

    def close_except(self, paths: set[str]) -> None:
        """Any later change of the other files is not the cell's, unless it opens them again."""
        others = survey(self.in_use - paths)
        if not others:
            return
        inodes = {node.inode for node in survey(paths).values() if node is not None and node.kind == FILE}
        closed = {path: node for path, node in others.items() if not node or node.inode not in inodes}
        self._write(*self._close(closed))

    # ---- names ----

    def before_naming(self, path: str, observed: Observed | None = None) -> Name:
        """The cell is about to give the path to something, or to link to its file. With `observed`, it has."""
        name = self.changes.names.get(path)
        is_childs = observed is not None and observed.is_childs
        if name is None and len(self.changes.names) >= self._names_max:
            name = Name(OVERFLOW, None, in_use=False, obstacle=f"the run changed over {self._names_max}")
            self._write(*[name] * (OVERFLOW not in self.changes.names))
            return name
        if name is None:
            name = self._first_sight(path, observed.was if observed else node_at(path))
            name.seen_ns = time.time_ns() if self.notes_times else 0
            name.is_childs = is_childs
        elif name.in_use and (is_childs or not name.is_childs):
            return name
        elif not name.in_use and self._has_other_writer(name, observed):
            name.obstacle = name.obstacle or OTHER_WRITER
        name.in_use, name.left_digest = True, ""
        name.is_childs &= is_childs
        self.in_use.add(path)
        self._write(name)
        return name

    @staticmethod
    def _has_other_writer(name: Name, observed: Observed | None) -> bool:
        """Returns whether the path has changed since the cell left it."""
        if observed is None:
            return not name.is_as_left(survey([name.path])[name.path])
        if name.is_database or observed.was is None or name.left is None:
            return False
        return observed.was.mtime_ns > name.left.mtime_ns  # `left` may have been read after the call

    def _first_sight(self, path: str, now: Node | None) -> Name:
        if now is None or self._is_in_new_folder(path):
            return Name(path, None)
        name = Name(path, now, obstacle="not a regular file" * (now.kind == SPECIAL))
        if now.kind != FILE or self.changes.living_original(now):
            return name
        is_kept_copy = SUFFIX in path  # an earlier undo wrote it, and the cell moves or deletes its folder
        if now.inode in self.changes.originals:  # a new file has the number of a deleted one
            return Name(path, None, obstacle=UNSEEN_WRITER * (not is_kept_copy))
        if not is_kept_copy and self.changes.was_running(now.mtime_ns):
            return Name(path, None, obstacle=UNSEEN_WRITER)
        self._write(Original(now))
        return name

    def _is_in_new_folder(self, path: str) -> bool:
        while path := path.rpartition(os.sep)[0]:
            if path in self.changes.names and not is_folder(self.changes.names[path].was):
                return True
        return False

    def _update(self, name: Name, **fields: object) -> None:
        if name.path != OVERFLOW and any(getattr(name, key) != value for key, value in fields.items()):
            vars(name).update(fields)
            self._write(name)

    def note_other_writer(self, path: str) -> None:
        if name := self.changes.names.get(path):
            self._update(name, obstacle=name.obstacle or OTHER_WRITER)

    def note_place(self, path: str, role: str, *entries: str) -> None:
        places = self.changes.places[role]
        if path not in places and len(places) < PLACES_MAX:
            self._write(Place(path, role, list(entries)))

    # ---- calls that have happened ----

    def note_observed(self, calls: Iterable[Observed]) -> None:
        """Records calls of native code and other processes, in their order, with one write."""
        lines: list[str] = []
        self._unwritten = lines
        try:
            for observed in calls:
                self._note_call(observed)
        finally:
            self._unwritten = None
        if lines:
            self._append(lines)

    def _note_call(self, observed: Observed) -> None:
        kind, path, keeps, _ = observed.change
        main_file = databases.main_file(path)
        if kind == events.PROGRAM:
            self.note_place(path, UNOBSERVED, records.NAMED)
            return
        if main_file in self.changes.places[records.IGNORED]:
            return
        database = self.changes.names.get(main_file)
        if database is not None and database.is_database and (kind == events.WRITE or path != main_file):
            self.before_naming(main_file, observed)  # before_connect() has copied it, with its journals
            return
        self.before_naming(path, observed)
        original = self.changes.living_original(observed.was)
        if original is None:
            return
        if kind == events.REMOVE and observed.change.target:  # later_files.py keeps it there
            self.before_naming(observed.change.target, observed._replace(was=None))
        elif kind == events.REMOVE:
            self._keep_removed(original, observed)
        elif kind == events.WRITE and not keeps:
            self._copy_kept(original, observed.kept)
        elif not original.digest and (keeps or observed.was != original.node):
            self._note_appended(original, observed)

    def _note_appended(self, original: Original, observed: Observed) -> None:
        """Takes the digest that lets an undo cut the file, unless the file has moved on."""
        for path in filter(None, (observed.kept, observed.change.target, observed.change.path)):
            if self.changes.living_original(node_at(path)) is original:
                with self._keeping(original):
                    original.digest = file_prefix.digest(path, original.node.size)
                return

    def _copy_kept(self, original: Original, kept: str) -> None:
        if original.copy or original.obstacle or not original.node.size:
            return
        if kept and os.path.exists(kept):
            original.digest = ""  # _note_appended() may have come too late
            self._copy(original, kept)
        else:
            original.obstacle = TOO_LARGE
            self._write(original)

    def _keep_removed(self, original: Original, observed: Observed) -> None:
        if observed.kept and self.changes.living_original(node_at(observed.kept)) is original:
            if not original.digest and observed.was != original.node:
                self._note_appended(original, observed)
            self._link(original, observed.kept)
        if not original.link:
            self._copy_kept(original, observed.kept)
            original.is_gone = node_at(observed.change.path) != observed.was  # otherwise the call has failed
        self._write(original)

    # ---- content ----

    def before_write(self, path: str, keeps: int) -> None:
        """keeps: how many leading bytes of the file stay as they are."""
        original = self._before_content_change(path)
        if original is None or original.is_database:
            return
        if not original.digest:
            with self._keeping(original):
                original.digest = file_prefix.digest(path, original.node.size)
        if keeps < original.node.size:
            self._copy(original, path)

    def hold(self, path: str, in_place: bool) -> None:
        """The cell has the file open at the savepoint."""
        self.before_write(path, 0 if in_place else events.ALL_BYTES)
        self._update(self.before_naming(path), is_held=not in_place)

    def hold_map(self, path: str) -> Node | None:
        """Copies a file that is mapped for writing at the savepoint. Returns its node if that is impossible.

        It may be data that is only read. Its time then shows to an undo that it is unchanged.
        """
        self.hold(path, in_place=True)
        original = self.changes.original_of(path)
        if not original or not original.obstacle:
            return None
        if not file_clock.stamp_next_write(path):
            self._update(self.changes.names[path], obstacle=original.obstacle)
        return original.node

    def before_connect(self, path: str) -> bool:
        """SQLite may write whenever it has the database open. Returns whether this opened it, to copy it."""
        original = self._before_content_change(path)
        self._update(self.before_naming(path), is_database=True)
        if original is None or original.copy or original.obstacle or not original.node.size:
            return False
        original.is_database = True
        with self._keeping(original):
            if self._has_space_for_copy(original, databases.size(path)):
                original.copy = self._new_file(lambda copy: databases.copy(path, copy))
                self._count_copy(original)
                original.digest = databases.digest_of_copy(os.path.join(self.folder, original.copy))
        return True

    def _before_content_change(self, path: str) -> Original | None:
        self.before_naming(path)
        now = node_at(path)
        if now is not None and now.kind == FILE and os.lstat(path).st_nlink > 1:
            for name in list(self.changes.names.values()):
                if not name.in_use and name.left is not None and name.left.inode == now.inode:
                    self.before_naming(name.path)
        return self.changes.living_original(now)

    @contextlib.contextmanager
    def _keeping(self, original: Original) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            original.obstacle = f"no copy could be kept: {error.strerror or error}"
        self._write(original)

    def _copy_bytes_max(self) -> int:
        limit = min(file_prefix.COPY_BYTES_MAX, COPIES_BYTES_MAX - self._copied_bytes)
        return min(limit, self._bytes_left())

    def find_obstacles(self) -> set[str]:
        """Returns why files cannot return, with "" for those that can. Another thread may add a record."""
        copied: list[Name | Original] = [*self.changes.names.values(), *self.changes.originals.values()]
        return {each.obstacle for each in copied}

    def cannot_copy(self, path: str) -> bool:
        """Whether overwriting the file now would lose content of the savepoint."""
        now = node_at(path)
        if now is None or now.kind != FILE or now.size <= self._copy_bytes_max():
            return False
        if path not in self.changes.names:
            return True
        original = self.changes.living_original(now)
        return original is not None and not original.copy and not original.obstacle

    def _has_space_for_copy(self, original: Original, size: int) -> bool:
        if size > self._copy_bytes_max():
            original.obstacle = TOO_LARGE
            return False
        return True

    def _new_file(self, create: Callable[[str], object]) -> str:
        name = os.urandom(8).hex()
        create(os.path.join(self.folder, name))
        return name

    def _copy(self, original: Original, path: str) -> None:
        size = original.node.size
        if original.copy or original.obstacle or not size:
            return

        def write(copy: str) -> None:
            with locked_files.reading(path) as source, open(copy, "xb") as target:
                target.write(source.read(size))

        with self._keeping(original):
            original.digest = original.digest or file_prefix.digest(path, size)
            if not file_prefix.matches(path, size, original.digest):
                original.obstacle = OTHER_WRITER
            elif self._has_space_for_copy(original, size):
                original.copy = self._new_file(write)
                self._count_copy(original)

    # ---- deleting and renaming ----

    def before_remove(self, path: str) -> None:
        self.before_naming(path)
        self._keep_file(path)

    def _keep_file(self, path: str) -> None:
        """Its name is about to go. A link costs no time, but the file's space is not freed."""
        now = node_at(path)
        original = self.changes.living_original(now)
        if now is None or original is None or original.link:
            return
        self._link(original, path)
        if not original.link:
            self._copy(original, path)
            original.is_gone = os.lstat(path).st_nlink == 1
        self._write(original)

    def _link(self, original: Original, path: str) -> None:
        if not original.link and os.lstat(path).st_size <= self._bytes_left():
            with contextlib.suppress(OSError):  # another file system, or one without links: try a copy
                original.link = self._new_file(lambda link: os.link(path, link))
                self._count_link(original)

    def drop_links_of_returned(self) -> None:
        """Call it after an undo. A large file with a second name could not be kept from being truncated."""
        for path in self.changes.names if self._linked_bytes else ():
            original = self.changes.original_of(path)
            if not original or not original.link or original.copy:
                continue
            if self.changes.living_original(node_at(path)) is original:
                self._release(original)

    def before_keeping(self, path: str, kept: str) -> None:
        """Follows a file of the savepoint to the name under which later_files.py keeps it."""
        self.before_naming(path)
        if self.changes.living_original(node_at(path)):
            self.before_naming(kept)

    def before_rename(self, source: str, target: str | None) -> None:
        """A folder's entries are recorded one by one. target: None if it is not followed."""
        entries = walk(source) if is_real_folder(source) else ()
        for path in [source, *itertools.islice(entries, self._names_max)]:
            self.before_naming(path)
            if target is None:
                self._keep_file(path)
            else:
                self.before_naming(target + path.removeprefix(source))
        if target is not None:
            self._keep_file(target)
