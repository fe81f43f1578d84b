"""Reads the journal in which libreitos-audit.so records the changes of native code and other processes.

The library keeps a file just before a call would destroy it, and then appends a record
(src/common/audit/changes.h). It never waits for this reader, so a record describes the past: the path may have
changed again. The journal's header tells the library what to keep, and holds the reader's position, so the
next process reads on after a crash. A kill during drain() makes it read some records again.

Methods raise OSError if the journal cannot be used. The caller serializes access.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import pathlib
import re
import shutil
import stat
import struct
import time
from collections.abc import Iterable, Iterator, MutableMapping
from typing import NamedTuple

from reitos.autosave.files import events, kept_copies
from reitos.autosave.files.events import Change
from reitos.autosave.files.nodes import LINK, Node, node_at, node_of
from reitos.programs import find_library
from reitos.state.common import file_prefix, mark

VARIABLE, PRELOAD = "REITOS_WRITES", "LD_PRELOAD"
LIBRARY = find_library("libreitos-audit.so")
IS_PRELOADABLE = not re.search("[ :]", LIBRARY)  # these separate the entries of PRELOAD
POSITION = struct.Struct("qq")  # how far the journal has been read, and by which process
SETTINGS = struct.Struct("6q2i512s512s")  # with POSITION, struct journal_header
HEADER_BYTES = POSITION.size + SETTINGS.size
TEXT_BYTES_MAX = 511  # of a path in the header
ROTATED_BYTES = 1 << 20
FOR_EVER_NS = 1 << 62
DAY_S = 86400
UNREAD_DAYS = 30
RECORD = re.compile(rb"\n((?i:[wuamndvxh]))" + rb" (-?\d{1,20})" * 7 + rb"\0" + rb"([^\0]*)\0" * 3 + b";")
KINDS = {b"w": (events.WRITE, 0), b"u": (events.WRITE, 0), b"a": (events.WRITE, events.ALL_BYTES),
         b"m": (events.NAME, 0), b"n": (events.NAME, 0), b"d": (events.REMOVE, 0), b"v": (events.RENAME, 0),
         b"x": (events.PROGRAM, 0), b"h": (events.NAME, 0)}
# They cannot be observed, but ctypes and ldd only ask them for libraries, and wandb has its own folder.
READING_PROGRAMS = b"ldconfig", b"ld-", b"ld.so", b"wandb-core"

run_start_ns = FOR_EVER_NS  # for repairs.py; a script sets it before it loads a savepoint
_library = ctypes.pythonapi


class Observed(NamedTuple):
    """One path of a call that was about to happen, and may have failed.

    A rename appears as REMOVE of a replaced target, RENAME of the source and NAME of the target, and again for
    each entry of a folder. A hard link appears as NAME of the source, with `was`, and NAME of the target.
    PROGRAM names a program whose changes are not recorded.
    """

    change: Change  # resolved
    was: Node | None  # what was at the path
    kept: str  # a link to that file or a copy of it; empty if it was not kept, or was copied before
    pid: int
    is_childs: bool  # the call is not that of the process which was reading the journal then
    is_refused: bool = False  # the call has failed, because of mark() or because a result cannot be kept
    truncates: bool = False  # otherwise a write may have changed nothing
    changed_ns: int = 0  # the status time of `was`

    def keeps_nothing(self) -> bool:
        """Returns whether `kept` is a link to a file that has stayed and changed, as after a failed call."""
        node = node_at(self.kept) if self.kept else None
        return node is not None and node != self.was and node == node_at(self.change.path)


class Keeping(NamedTuple):
    """What the library keeps (src/common/audit/keeping.h). Times are those of file_clock.py."""

    for_undo: bool = False
    precious_from_ns: int = 0
    precious_until_ns: int = 0
    update_bytes_max: int = file_prefix.COPY_BYTES_MAX  # of a precious file that may change in place
    results_from_ns: int = FOR_EVER_NS


def decode(data: bytes, owner: int) -> tuple[list[Observed], int]:
    """Returns the whole records, and where the last of them ends. It skips what a full disk has cut."""
    found, end = [], 0
    for match in RECORD.finditer(data):
        letter, *numbers, path, kept, target = match.groups()
        pid, mode, device, inode, size, mtime_ns, ctime_ns = map(int, numbers)
        end = match.end()
        kind, keeps = KINDS[letter.lower()]
        if kind == events.PROGRAM and os.path.basename(path).startswith(READING_PROGRAMS):
            continue
        change = Change(kind, os.fsdecode(path), keeps, os.fsdecode(target))
        was = None
        if stat.S_ISLNK(mode):
            was, kept = Node(LINK, target=os.fsdecode(kept)), b""
        elif mode:
            was = node_of(change.path, mode, device, inode, size, mtime_ns)
        found.append(Observed(change, was, os.fsdecode(kept), pid, pid != owner, letter.isupper(),
                              letter == b"w", ctime_ns))
    return found, end


def _fit(path: str) -> bytes:
    encoded = os.fsencode(path)
    return encoded if len(encoded) <= TEXT_BYTES_MAX else b""


def peek(folder: str, start: int = 0) -> tuple[list[Observed], int]:
    """Returns the records from `start` on, and their end, for a journal that nobody drains."""
    start = max(start, HEADER_BYTES)
    try:
        with open(os.path.join(folder, "journal"), "rb") as file:
            file.seek(start)
            records, length = decode(file.read(), os.getpid())
    except FileNotFoundError:
        return [], start
    return records, start + length


def list_folders_for(log: str) -> list[str]:
    """Returns where the journal of this undo log's run may be: in the data folder, or beside its run file."""
    lineage = pathlib.Path(log).parents[1]
    return [str(lineage.parent.parent / "writes" / lineage.name), str(lineage / ".writes" / "run")]


def is_preloaded() -> bool:
    """Returns whether this process has started with the library, and so passes it on to its programs."""
    return hasattr(ctypes.pythonapi, "reitos_audit_exempt")


def add_library(environment: MutableMapping[str, str]) -> None:
    """Makes the programs that get this environment observed, even if this process is not preloaded.

    The library is then loaded here too, for the functions below. Raises OSError.
    """
    global _library
    if is_preloaded() or not os.path.isfile(LIBRARY):
        return
    _library = ctypes.PyDLL(LIBRARY)  # first, because it leaves the variable as it loads
    others = environment.get(PRELOAD, "")
    if LIBRARY not in others and IS_PRELOADABLE:
        environment[PRELOAD] = f"{others}:{LIBRARY}".lstrip(":")


def before_update(path: str) -> None:
    """Lets the library keep a file that this interpreter is about to change, and record that."""
    getattr(_library, "reitos_audit_before_update", len)(os.fsencode(path))


def set_guard(guard: object, guards_files: bool) -> None:
    """Has a ctypes function precede native calls that do what no undo reverses. The caller keeps it alive.

    guards_files: that includes each change to a file.
    """
    if install := getattr(_library, "reitos_audit_guard", None):
        install(guard, guards_files)


def note_workers_event(event: str, args: tuple[object, ...]) -> None:
    """Takes an audit event of a forked worker, whose Python calls only a preloaded library sees by itself."""
    with contextlib.suppress(OSError, ValueError, TypeError):  # the call reports a bad path
        for change in () if is_preloaded() else events.changes_of(event, args):
            for path in filter(None, (change.path, change.target)):
                before_update(path)


def exempt_interpreter(is_exempt: bool = True) -> None:
    """Leaves this process's own Python calls to audit events, or else records them too."""
    if is_preloaded():
        _library.reitos_audit_exempt(_library.Py_IsInitialized if is_exempt else None)


@contextlib.contextmanager
def paused() -> Iterator[None]:
    """Leaves out the native calls that this thread makes for REITOS itself."""
    pause = getattr(_library, "reitos_audit_pause", int)
    was_paused = pause(1)
    try:
        yield
    finally:
        pause(was_paused)


def remove_abandoned(parent: str) -> None:
    """Removes the old journals in a folder of them. A process that still needs its own makes it again."""
    for path in pathlib.Path(parent).glob("*/journal"):
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:  # another process was first
            status = os.fstat(file.fileno())
            is_read = POSITION.unpack(file.read(POSITION.size).ljust(POSITION.size))[0] == status.st_size
            if time.time() - status.st_mtime > DAY_S * (1 if is_read else UNREAD_DAYS):
                shutil.rmtree(path.parent, ignore_errors=True)  # the next call removes what remains


class Journal:
    """`ignored` is a folder of ours, whose changes are not recorded."""

    def __init__(self, folder: str, ignored: str = "") -> None:
        self.folder = folder
        self.keeping = Keeping()
        self.has_lost_records = False  # the reader resets it
        self._ignored = ignored
        self._path = os.path.join(folder, "journal")
        self._marks = os.path.join(folder, "marks")
        self._has_marks = False  # those of an earlier process do not count
        self._read = (0, 0)  # the size and mode of the journal when it was last read
        self._has_old = True  # a journal that was replaced may still get a record

    def open(self) -> None:
        """Creates the journal, unless an earlier process has left one. Call drain() before configure()."""
        os.makedirs(self.folder, 0o700, exist_ok=True)
        if not os.path.exists(self._path):
            self._replace()

    def attach(self) -> None:
        """Makes this process, and those that it starts, record their changes here."""
        os.environ[VARIABLE] = self.folder

    def _pack_settings(self) -> bytes:
        keeping = self.keeping
        working = os.path.normpath(os.path.join(os.readlink("/proc/self/cwd"), mark.script_folder))
        is_ours = self._ignored and not pathlib.Path(working).is_relative_to(self._ignored)
        return SETTINGS.pack(time.time_ns(), keeping.precious_from_ns, keeping.precious_until_ns,
                             keeping.results_from_ns, file_prefix.COPY_BYTES_MAX, keeping.update_bytes_max,
                             keeping.for_undo, self._has_marks,
                             _fit(self._ignored + os.sep) if is_ours else b"",
                             _fit(working) or _fit(self.folder))

    def _replace(self) -> None:
        """Starts an empty journal. The library finds one at every moment."""
        with open(self._path + ".new", "wb") as file:
            file.write(POSITION.pack(HEADER_BYTES, os.getpid()) + self._pack_settings())
        os.replace(self._path + ".new", self._path)

    def configure(self, keeping: Keeping, forgets_results: bool = False) -> None:
        """Starts a new period, in which each file is copied again before its first change.

        forgets_results: so is a large result, because its copy has been dropped."""
        self.keeping = keeping
        self.open()
        for kind in "copied", "grown", *["result"] * forgets_results:  # the marks of keeping.c
            for path in pathlib.Path(self.folder).glob(f"{kind}-[0-9]*"):
                path.unlink()
        with open(self._path, "r+b", buffering=0) as file:
            os.pwrite(file.fileno(), self._pack_settings(), POSITION.size)

    def mark(self, refused: Iterable[str], allowed: Iterable[str] = ()) -> None:
        """Makes the calls fail that would change anything at or below a refused path, unless an allowed
        path is nearer. It replaces the earlier marks. Paths are resolved."""
        shutil.rmtree(self._marks, ignore_errors=True)  # there may be none
        answers = dict.fromkeys(refused, "refused") | dict.fromkeys(allowed, "allowed")
        for path, answer in answers.items():
            link = f"{self._marks}/{path.rstrip(os.sep)}.mark"
            os.makedirs(os.path.dirname(link), exist_ok=True)
            os.symlink(answer, link)
        self._has_marks = True
        self.configure(self.keeping)

    def has_news(self) -> bool:
        """Returns whether drain() may find anything. It takes one system call."""
        try:
            status = os.stat(self._path)
        except FileNotFoundError:
            return True
        return self._has_old or (status.st_size, status.st_mode) != self._read

    @contextlib.contextmanager
    def drain(self) -> Iterator[list[Observed]]:
        """Yields the new records. Their kept files are then removed, except for precious ones."""
        self.has_lost_records |= not os.path.exists(self._path)
        self.open()
        found: list[Observed] = []
        with contextlib.ExitStack() as stack:
            positions = {}
            for path in filter(os.path.exists, (self._path + ".old", self._path)):
                fd = stack.enter_context(open(path, "r+b", buffering=0)).fileno()
                positions[fd] = self._read_from(fd, found)
            yield found
            for fd, position in positions.items():
                os.pwrite(fd, POSITION.pack(position, os.getpid()), 0)
        for each in found:
            if each.kept.startswith(self.folder + os.sep):  # perhaps through a link; see repairs.py
                pathlib.Path(each.kept).unlink(missing_ok=True)
        self._has_old = self._read[0] > ROTATED_BYTES
        if self._has_old:
            self._rotate()

    def _read_from(self, fd: int, found: list[Observed]) -> int:
        """Adds the unread records of one file, and returns the position after them."""
        status = os.fstat(fd)
        if status.st_size < HEADER_BYTES:  # as after a power failure
            os.pwrite(fd, POSITION.pack(HEADER_BYTES, os.getpid()) + self._pack_settings(), 0)
        start, owner = POSITION.unpack(os.pread(fd, POSITION.size, 0))
        start = max(start, HEADER_BYTES)
        records, length = decode(os.pread(fd, max(0, status.st_size - start), start), owner)
        found += records
        if status.st_mode & stat.S_IXUSR and not os.stat(self.folder).st_mode & stat.S_IXOTH:
            self.has_lost_records = True  # unless the file system gives every file that bit
            os.fchmod(fd, 0o600)
        self._read = status.st_size, status.st_mode
        return start + length

    def _rotate(self) -> None:
        """Bounds the journal. A call that has just opened it still appends to it, under its old name."""
        pathlib.Path(self._path + ".old").unlink(missing_ok=True)
        with contextlib.suppress(PermissionError):  # without links it fills up, which the library reports
            os.link(self._path, self._path + ".old")
            self._replace()


def drop_precious(observed: Observed) -> None:
    """Removes the name under which the library has kept a precious file, if that is still there."""
    if kept_copies.SUFFIX in os.path.dirname(observed.kept):
        pathlib.Path(observed.kept).unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # it holds other files
            os.rmdir(os.path.dirname(observed.kept))
