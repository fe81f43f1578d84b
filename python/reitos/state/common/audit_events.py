"""The table of the audit events that concern files, and what each one means.

Events arrive in two forms. A hook in Python gets all arguments, which uses_of() decodes. The cheaper hook that
runs during every cell (reitos_state/effects.c) keeps only *notes*: pairs of an event and its main argument.
An event precedes its call, so the call may have failed.
"""

from __future__ import annotations

import contextlib
import enum
import os
import re
from collections.abc import Iterable
from typing import Any, NamedTuple

READ_NOTE = "read"  # replaces "open" in the note on a file that was opened only for reading
NOTED_LENGTH_MAX = 500  # characters
NO_FILE = re.compile(r"/dev/|/proc/|/sys/|:memory:|$")
WRITE_FLAGS = os.O_WRONLY | os.O_RDWR | os.O_CREAT

Note = tuple[str, Any]


class Use(enum.Enum):
    """What a call does with a path. reitos_state/file_uses.h has the same numbers."""

    LOST = 0  # stands for uses that could not be logged, and has no path
    READ = enum.auto()
    WRITE = enum.auto()  # also creating, renaming or removing it
    APPEND = enum.auto()
    LIST = enum.auto()
    CONNECT = enum.auto()  # to a database, which may then be read or written
    START = enum.auto()  # a program, whose own use of files raises no events here
    RUN = enum.auto()  # a module, whose source an import need not open
    PROMPT = enum.auto()  # a call of input(), which has no path


class Meaning(NamedTuple):
    use: Use
    path_count: int  # how many leading arguments are paths


EVENTS = {
    "open": Meaning(Use.WRITE, 1),  # unless its flags say otherwise
    "os.link": Meaning(Use.WRITE, 2),
    "os.mkdir": Meaning(Use.WRITE, 1),
    "os.remove": Meaning(Use.WRITE, 1),
    "os.rename": Meaning(Use.WRITE, 2),
    "os.rmdir": Meaning(Use.WRITE, 1),
    "os.symlink": Meaning(Use.WRITE, 2),
    "os.truncate": Meaning(Use.WRITE, 1),
    "os.listdir": Meaning(Use.LIST, 1),
    "os.scandir": Meaning(Use.LIST, 1),
    "sqlite3.connect": Meaning(Use.CONNECT, 1),
    "os.exec": Meaning(Use.START, 1),
    "os.fork": Meaning(Use.START, 0),
    "os.forkpty": Meaning(Use.START, 0),
    "os.posix_spawn": Meaning(Use.START, 1),
    "os.system": Meaning(Use.START, 1),  # the path is followed by the program's arguments
    "subprocess.Popen": Meaning(Use.START, 1),
}
CHANGING = {event for event, meaning in EVENTS.items() if meaning.use in (Use.WRITE, Use.CONNECT)}
STARTING = {event for event, meaning in EVENTS.items() if meaning.use is Use.START}


def _use_of_open(flags: int) -> Use:
    if flags & os.O_APPEND:
        return Use.APPEND
    if flags & WRITE_FLAGS:
        return Use.WRITE
    return Use.READ


def uses_of(event: str, arguments: tuple[Any, ...]) -> list[tuple[Use, Any]]:
    """Returns each path of an event in EVENTS with its use. A path is as given, and may be a descriptor."""
    meaning = EVENTS[event]
    if event == "open":
        return [(_use_of_open(arguments[2]), arguments[0])]
    if meaning.use is Use.LIST and arguments[0] is None:
        return [(Use.LIST, os.curdir)]
    return [(meaning.use, path) for path in arguments[:meaning.path_count]]


def _noted_text(path: str | bytes) -> str:
    return os.fsdecode(path).encode("utf-8", "replace").decode()[:NOTED_LENGTH_MAX]


def changed_paths(notes: Iterable[Note], ignored_prefix: str = "") -> list[str]:
    """Returns the absolute paths that the noted calls may have changed, in order and each once."""
    paths: dict[str, None] = {}
    for event, argument in notes:
        if event not in CHANGING or not isinstance(argument, (str, bytes)):
            continue
        path = _noted_text(argument)
        if NO_FILE.match(path):
            continue
        if ignored_prefix and path.startswith(ignored_prefix):
            continue
        with contextlib.suppress(OSError):  # the working directory is gone
            paths[os.path.abspath(path)] = None
    return list(paths)


def read_paths(notes: Iterable[Note]) -> list[str]:
    """Returns the absolute paths that were opened for reading. Raises OSError without a working directory."""
    return [os.path.abspath(_noted_text(path)) for event, path in notes if event == READ_NOTE]
