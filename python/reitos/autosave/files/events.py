"""Which files the process is about to change, from Python's audit events, and which ones it has open."""

from __future__ import annotations

import contextlib
import enum
import fcntl
import gc
import io
import linecache
import os
import re
import sys
import types
import urllib.parse
from collections.abc import Iterator
from typing import Any, NamedTuple

from reitos import _state
from reitos.state.common.user_code import Owner, is_users_frame, owner_of_file

EXITS = {"kill", "_exit", "abort", "raise_signal"}
# Neither child.kill() nor os.kill(child.pid, ...) ends this process.
EXIT_CALL = re.compile(r"\b(_exit|abort|raise_signal)\(|((?<![\w.])|\bos\.)kill\((?![\w.]+\.pid\b)"
                       r"|\bkill\(.*getpid|Process\(((os\.)?getpid\(\))?\)\.kill\(")
LINES_TO_EXIT = 4

WRITE, NAME, REMOVE, RENAME, CONNECT = "write", "name", "remove", "rename", "connect"
PROGRAM = "program"  # only in the journal; see journal.Observed
ALL_BYTES = 1 << 62


class Change(NamedTuple):
    kind: str
    path: str  # absolute, and not resolved
    keeps: int = 0  # WRITE: how many leading bytes stay as they are
    target: str = ""  # RENAME

    @property
    def is_of_content(self) -> bool:
        """Whether the call changes the file behind a link, and not the name."""
        return self.kind in (WRITE, CONNECT)

    def resolve(self) -> Change:
        """Returns the change with the paths that the call will really affect."""
        target = self.target and resolved(self.target, False)
        return self._replace(path=resolved(self.path, self.is_of_content), target=target)


class Effect(enum.Enum):
    """What a call does to an existing file, where its Change does not say enough to keep that file."""

    TRUNCATES = enum.auto()
    MAY_TRUNCATE = enum.auto()
    CREATES = enum.auto()  # it fails if the file exists
    REMOVES_FOLDER = enum.auto()
    OTHER = enum.auto()


@contextlib.contextmanager
def muted() -> Iterator[None]:
    """Keeps the files that this thread uses in the block from counting as the run's inputs or outputs."""
    was_muted = _state.mute_effects(True)
    try:
        yield
    finally:
        _state.mute_effects(was_muted)


def _may_redirect_open(caller: types.FrameType | None) -> bool:
    """Returns whether the caller passes `opener` or `dir_fd`, which the event of open() does not show."""
    if caller is not None and caller.f_code.co_name == "_modified_open":  # IPython's wrapper
        caller = caller.f_back
    if caller is None:
        return False
    keywords = (constant for constant in caller.f_code.co_consts if type(constant) is tuple)
    return any("opener" in names or "dir_fd" in names for names in keywords)


def effect_of(event: str, args: tuple[Any, ...], caller: types.FrameType | None) -> Effect:
    if event == "os.rmdir":
        return Effect.REMOVES_FOLDER
    if event == "os.truncate":
        return Effect.MAY_TRUNCATE
    if event != "open":
        return Effect.OTHER
    if args[2] & os.O_EXCL:
        return Effect.CREATES
    if not args[2] & os.O_TRUNC:
        return Effect.OTHER
    if args[2] & os.O_NOFOLLOW or _may_redirect_open(caller):
        return Effect.MAY_TRUNCATE
    return Effect.TRUNCATES


def _absolute(path: Any, folder_fd: int | None = None) -> str:
    if isinstance(path, int):
        return os.readlink(f"/proc/self/fd/{path}")
    name = os.fsdecode(path)
    if os.path.isabs(name):
        return name
    return os.path.join(os.getcwd() if folder_fd is None or folder_fd < 0 else _absolute(folder_fd), name)


def _database_path(name: Any) -> str | None:
    text = os.fsdecode(name)
    if text.startswith("file:"):
        url = urllib.parse.urlsplit(text)
        if re.search(r"\bmode=(ro|memory)\b|\bimmutable=1", url.query):
            return None
        text = urllib.parse.unquote(url.path)
    return None if text in ("", ":memory:") else _absolute(text)


def changes_of(event: str, args: tuple[Any, ...]) -> list[Change]:
    if event == "open":
        appends = not args[2] & os.O_TRUNC and (args[2] & os.O_APPEND or not args[2] & os.O_ACCMODE)
        keeps = ALL_BYTES if appends else 0
        return [] if isinstance(args[0], int) else [Change(WRITE, _absolute(args[0]), keeps)]
    if event == "os.truncate":
        return [Change(WRITE, _absolute(args[0]), args[1])]
    if event in ("os.chmod", "os.utime"):
        return [Change(WRITE, _absolute(args[0], args[-1]), ALL_BYTES)]
    if event == "os.mkdir":
        path = _absolute(args[0], args[2])
        return [] if os.path.lexists(path) else [Change(NAME, path)]
    if event == "os.symlink":
        return [Change(NAME, _absolute(args[1], args[2]))]
    if event == "os.link":
        return [Change(NAME, _absolute(args[0], args[2])), Change(NAME, _absolute(args[1], args[3]))]
    if event in ("os.remove", "os.rmdir"):
        return [Change(REMOVE, _absolute(*args))]
    if event == "os.rename":
        return [Change(RENAME, _absolute(args[0], args[2]), target=_absolute(args[1], args[3]))]
    if event == "sqlite3.connect":
        return [Change(CONNECT, database)] if (database := _database_path(args[0])) else []
    return []


def resolved(path: str, follows_link: bool) -> str:
    folder, name = os.path.split(path.rstrip(os.sep))
    if follows_link or name in ("", ".", ".."):
        return os.path.realpath(path)
    return os.path.join(os.path.realpath(folder), name)


def is_private_to_library(event: str, args: tuple[Any, ...], caller: types.FrameType | None) -> bool:
    """Whether an installed package creates a lock, or has the whole path in its code, so that the notebook
    had no say in it."""
    if event not in ("open", "os.remove", "sqlite3.connect"):
        return False
    if caller is None or owner_of_file(caller.f_code.co_filename) is not Owner.LIBRARY:
        return False
    is_lock = event == "open" and not args[2] & os.O_ACCMODE
    return is_lock or type(args[0]) is str and args[0] in caller.f_code.co_consts


def is_claim(change: Change, caller: types.FrameType | None) -> bool:
    """Returns whether the program creates or removes a `*.lock` whose existence marks an item as taken.

    A file that a library manages or that flock() locks must stay, because other processes may share it.
    """
    if not caller or not change.path.endswith(".lock"):
        return False
    code = caller.f_code
    if owner_of_file(code.co_filename) in (Owner.LIBRARY, Owner.REITOS) or "fcntl" in code.co_names:
        return False
    return change.kind == REMOVE or not os.path.lexists(change.path)


def precedes_exit(caller: types.FrameType | None) -> bool:
    """Whether the block that changes a file goes on to kill the process, as a user's crash test does.

    The file then guards the crash, which would happen again if the change were undone.
    """
    while caller is not None and not is_users_frame(caller):  # pathlib, IPython's open()
        caller = caller.f_back
    if caller is None or EXITS.isdisjoint(caller.f_code.co_names):
        return False
    first, *following = (linecache.getline(caller.f_code.co_filename, (caller.f_lineno or 0) + offset)
                         for offset in range(LINES_TO_EXIT))
    indent = first[:len(first) - len(first.lstrip())]
    for line in filter(str.strip, following):
        statement = line.removeprefix(indent)
        if not line.startswith(indent) or re.match(r"(if|for|while|else|elif)\b", statement):
            break
        if EXIT_CALL.search(statement):
            return True
    return bool(EXIT_CALL.search(first))


def file_descriptors() -> Iterator[tuple[int, str, bool]]:
    """Yields the number and path of each descriptor of a regular file, and whether it is writable."""
    for fd in _state.regular_descriptors():
        try:
            yield fd, _absolute(fd), fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
        except OSError:  # it has been closed
            continue


def is_readable(fd: int) -> bool:
    return fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE != os.O_WRONLY


def writable_descriptors() -> Iterator[tuple[int, str]]:
    return ((fd, path) for fd, path, is_writable in file_descriptors() if is_writable)


def open_for_writing() -> set[str]:
    return {path for _, path in writable_descriptors()}


def open_databases() -> set[str]:
    """Reads through SQLite's own descriptors, because closing another one would release its locks."""
    found = set()
    for fd, path in writable_descriptors() if "_sqlite3" in sys.modules else ():
        with contextlib.suppress(OSError):  # not readable, or closed meanwhile
            if os.path.isfile(path) and os.pread(fd, 16, 0) == b"SQLite format 3\0":
                found.add(path)
    return found


def flush(paths: set[str]) -> None:
    """Of the file objects that write to `paths`. Slow, unless there are none."""
    for file in gc.get_objects() if paths else ():
        if type(file) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
            with contextlib.suppress(OSError, ValueError, AttributeError):  # closed, or its owner will see it
                if file.writable() and _absolute(file.fileno()) in paths:
                    file.flush()
