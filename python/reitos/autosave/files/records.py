"""The records of an undo log, and their encoding as lines of JSON (format 2). A later line replaces an
earlier one with the same key."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.files import databases
from reitos.autosave.files.nodes import FILE, Node
from reitos.state.process.moved_folder import after_rename

# These spellings are stored, so they cannot change (wording/stored_reasons.py).
OTHER_WRITER = "changed by something else"
UNSEEN_WRITER = "written by native code or another process"
TOO_LARGE = "too large to keep"


@dataclass
class Name:
    """A path that the cell has changed since the savepoint, or held open at it."""

    path: str
    was: Node | None  # at the savepoint
    left: Node | None = None  # as the cell left it; meaningless while it is in use
    in_use: bool = True
    is_held: bool = False  # at the savepoint, to append to it
    is_deleted: bool = False  # only logs up to 0.6 set it
    is_database: bool = False
    left_digest: str = ""  # of a database, whose file also changes when somebody only reads it
    obstacle: str = ""  # why it cannot return to the savepoint
    seen_ns: int = 0  # when `was` was read; only the ranks of a job note it
    is_childs: bool = False  # only child processes have changed it

    def is_as_left(self, now: Node | None) -> bool:
        if self.left_digest and now is not None and self.left is not None and now.inode == self.left.inode:
            return databases.digest(self.path) == self.left_digest
        return now == self.left


@dataclass
class Original:
    """A file that existed at the savepoint, under whatever names."""

    node: Node
    digest: str = ""  # of its content then; empty until the cell writes to it
    copy: str = ""  # in the log's folder, if it was overwritten, or deleted and cannot be linked
    link: str = ""  # in the log's folder, if it was deleted
    is_gone: bool = False  # its inode number may now be another file's
    is_database: bool = False  # `copy` and `digest` are those of databases.py
    obstacle: str = ""  # why it has no copy


@dataclass
class Run:
    """A period in which the cell ran, in the clock of file times."""

    start_ns: int
    end_ns: int | None = None


@dataclass
class Place:
    """A path that is not undone."""

    path: str
    role: str
    entries: list[str] = field(default_factory=list)


IGNORED = "ignored"  # a library's own file, or the guard of a deliberate crash
UNOBSERVED = "argument"  # a program whose changes are unknown; up to 0.6, a path that any program was given
NAMED = "named"  # the entry of such a Place, except in those older logs
ROLES = IGNORED, UNOBSERVED, "contents", "listed"  # only logs up to 0.6 have the last two

Record = Name | Original | Run | Place
TYPES: dict[str, Any] = {kind.__name__: kind for kind in (Name, Original, Run, Place)}
ENCODER = json.JSONEncoder(default=vars, check_circular=False)


class Changes:
    """What a cell has done to files since one savepoint."""

    def __init__(self, records: Iterable[Record] = ()) -> None:
        self.names: dict[str, Name] = {}
        self.shared: set[str] = set()  # the paths that several ranks have changed, once their logs are merged
        self.originals: dict[str, Original] = {}  # by inode
        self.runs: dict[int, Run] = {}
        self.places: dict[str, dict[str, Place]] = {role: {} for role in ROLES}
        for record in records:
            self.add(record)

    def add(self, record: Record) -> None:
        if isinstance(record, Name):
            self.names[record.path] = record
        elif isinstance(record, Original):
            self.originals[record.node.inode] = record
        elif isinstance(record, Run):
            self.runs[record.start_ns] = record
        else:
            self.places[record.role][record.path] = record

    def without_children(self) -> Changes:
        """Returns the changes that the cell's own process has taken part in."""
        own = Changes([*self.originals.values(), *self.runs.values()])
        own.names = {path: name for path, name in self.names.items() if not name.is_childs}
        own.places = {**self.places, UNOBSERVED: {}}
        return own

    def living_original(self, node: Node | None) -> Original | None:
        """The original that a present file is, if any."""
        original = self.originals.get(node.inode) if node is not None else None
        return None if original is None or original.is_gone else original

    def original_of(self, path: str) -> Original | None:
        """Returns the file that a recorded path named at the savepoint, if it named one."""
        name = self.names.get(path)
        return self.originals.get(name.was.inode) if name and name.was else None

    def has_same_rows(self, name: Name) -> bool:
        """Returns whether the cell has left a database as it was at the savepoint."""
        original = self.original_of(name.path)
        return original is not None and name.left == name.was and name.left_digest == original.digest != ""

    def has_run_programs(self) -> bool:
        """Returns whether a program has run whose changes are not in the log."""
        return bool(self.places[UNOBSERVED])

    def was_running(self, time_ns: int) -> bool:
        return any(run.start_ns < time_ns <= (run.end_ns or time_ns) for run in self.runs.values())


def encode(record: Record) -> str:
    fields = {"type": type(record).__name__, **vars(record)}
    for key in "seen_ns", "is_childs":
        if not fields.get(key):  # earlier releases reject these fields
            fields.pop(key, None)
    return ENCODER.encode(fields) + "\n"


def _checked(kind: Any, fields: dict[str, Any]) -> Any:
    for key in fields.keys() & {"was", "left", "node"}:
        fields[key] = None if fields[key] is None else _checked(Node, fields[key])
    for key, value in fields.items():
        type_name = "None" if value is None else type(value).__name__
        if type_name not in kind.__annotations__[key].replace("[str]", "").split(" | "):
            raise ValueError(f"{key} has the wrong type")
    if "path" in fields:
        fields["path"] = after_rename(fields["path"])
    return kind(**fields)


def decode(text: str) -> Changes:
    """Raises ValueError. An unfinished last line is dropped: the change that it announced has not begun."""
    try:
        lines = map(json.loads, text.split("\n")[:-1])
        changes = Changes(_checked(TYPES[fields.pop("type")], fields) for fields in lines)
    except (TypeError, KeyError, AttributeError, RecursionError) as error:
        raise ValueError("a record is malformed") from error
    if not changes.runs:
        raise ValueError("it is empty")
    if any(name.was and name.was.kind == FILE and name.was.inode not in changes.originals
           for name in changes.names.values()):
        raise ValueError("a record is missing")
    if any("/" in original.copy + original.link for original in changes.originals.values()):
        raise ValueError("a copy lies outside it")
    return changes
