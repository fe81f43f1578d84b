"""The settings of an SQLite connection, which a copy of its database does not include."""

from __future__ import annotations

import contextlib
import ctypes
import functools
import gc
import itertools
import sys
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from reitos.state.common.errors import Unsaveable
from reitos.wording.stored_reasons import stored_reason

if TYPE_CHECKING:
    import sqlite3

PRAGMAS = ("analysis_limit", "automatic_index", "busy_timeout", "cache_size", "cell_size_check",
           "count_changes", "foreign_keys", "full_column_names", "ignore_check_constraints", "journal_mode",
           "legacy_alter_table", "max_page_count", "read_uncommitted", "recursive_triggers",
           "reverse_unordered_selects", "secure_delete", "short_column_names", "synchronous", "temp_store",
           "threads", "trusted_schema", "writable_schema", "query_only")
QUERIES = {"case_sensitive_like": "SELECT 'a' NOT LIKE 'A'", **{name: f"PRAGMA {name}" for name in PRAGMAS}}
LIMITS = 12  # categories of setlimit(), which Python 3.11 added together with serialize()
# Arguments of connect() that Python does not expose afterwards, with the values that locate them.
HIDDEN_OPTIONS = {"detect_types": (0, 1, 2, 3), "check_same_thread": (1, 0)}

Setting = tuple[str, object]


def read(db: Any) -> list[Setting]:
    cursor = db.cursor()
    cursor.row_factory = None
    found = [(name, row[0]) for name, query in QUERIES.items() for row in cursor.execute(query).fetchall()]
    limits = [db.getlimit(category) for category in range(LIMITS if sys.version_info >= (3, 11) else 0)]
    return [*found, ("limits", limits), ("autocommit", getattr(db, "autocommit", None))]


def has_replaced_collation(db: sqlite3.Connection) -> bool:
    """Python cannot decode these operands, so it fails before it would call the user's function."""
    query = "SELECT CAST(x'fe' AS TEXT) = CAST(x'ff' AS TEXT) COLLATE "
    cursor = db.cursor()
    cursor.row_factory = None
    try:
        for name in ("BINARY", "NOCASE", "RTRIM"):
            cursor.execute(query + name).fetchall()
    except (UnicodeDecodeError, SystemError):  # the latter wraps the former
        return True
    return False


@contextlib.contextmanager
def without_waiting(db: sqlite3.Connection) -> Iterator[int]:
    """A save must not wait for another connection's lock. Yields the connection's own timeout in ms."""
    cursor = db.cursor()
    cursor.row_factory = None
    [(timeout,)] = cursor.execute("PRAGMA busy_timeout").fetchall()
    cursor.execute("PRAGMA busy_timeout = 0").fetchall()
    try:
        yield timeout
    finally:
        cursor.execute(f"PRAGMA busy_timeout = {timeout}").fetchall()


def changed(db: sqlite3.Connection, fresh: sqlite3.Connection, timeout: int) -> list[Setting]:
    defaults = read(fresh)
    settings = {**dict(read(db)), "busy_timeout": timeout}
    return [setting for setting in settings.items() if setting not in defaults]


def apply(db: Any, settings: Iterable[Setting]) -> None:
    for name, value in settings:
        if name in QUERIES:
            db.execute(f"PRAGMA {name} = {value}").fetchall()
        elif name == "limits":
            assert isinstance(value, list)
            for category, limit in enumerate(value):
                db.setlimit(category, limit)
        else:
            setattr(db, name, value)


def callbacks(db: sqlite3.Connection) -> list[object]:
    """The trace, progress and authorizer callbacks that are set. Each is held together with the module."""
    return [f for f, after in itertools.pairwise(gc.get_referents(db)) if after is sys.modules["_sqlite3"]]


@contextlib.contextmanager
def callbacks_suspended(db: sqlite3.Connection) -> Iterator[list[Setting]]:
    """Hides a save's queries from the callbacks, and yields those as (setter, callback)."""
    suspended: list[Setting] = []
    try:
        for setter, position in ("set_trace_callback", 0), ("set_authorizer", -1):
            if before := callbacks(db):
                getattr(db, setter)(None)
                if len(callbacks(db)) < len(before):
                    suspended.append((setter, before[position]))
        if callbacks(db):  # its interval cannot be read, so it could not be set again
            raise Unsaveable(stored_reason("unsaved-progress-handler"))
        yield suspended
    finally:
        set_callbacks(db, suspended)


def set_callbacks(db: sqlite3.Connection, saved: Iterable[Setting]) -> None:
    for setter, callback in saved:
        getattr(db, setter)(callback)


def set_counters(db: sqlite3.Connection, row_id: int, changes: int, total_changes: int,
                 schema: str = "main") -> None:
    """Only statements can set them. This leaves a table behind, so the database must be discarded next."""
    db.execute(f"CREATE TABLE {schema}.scratch (unused)")
    for count in total_changes - changes, changes:
        db.execute(f"REPLACE INTO {schema}.scratch (rowid) WITH RECURSIVE ids(id) AS "
                   "(SELECT ? UNION ALL SELECT id FROM ids LIMIT ?) SELECT id FROM ids",
                   (row_id, max(count, 0)))
    db.commit()


def words(db: sqlite3.Connection) -> list[int]:
    """The connection's C structure as integers."""
    return memoryview(ctypes.string_at(id(db), type(db).__basicsize__)).cast("i").tolist()


@functools.cache
def position_of(option: str) -> int:
    """Finds the field by comparing connections that differ in this option alone."""
    import sqlite3
    samples = []
    for value in HIDDEN_OPTIONS[option]:
        arguments: dict[str, Any] = {option: value}
        db = sqlite3.connect(":memory:", **arguments)
        samples.append(words(db))
        db.close()
    found = [i for i, values in enumerate(zip(*samples)) if values == HIDDEN_OPTIONS[option]]
    if len(found) != 1:
        raise Unsaveable(stored_reason("unsaved-connection-option", option=option))
    return found[0]


def options(db: sqlite3.Connection) -> dict[str, int]:
    fields = words(db)
    return {option: fields[position_of(option)] for option in HIDDEN_OPTIONS}
