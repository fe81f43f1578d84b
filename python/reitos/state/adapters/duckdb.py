"""DuckDB's connections and relations, and its default connection.

A connection is saved as its Instance, which it shares with its cursors, and what is private to it
(_duckdb_export.py). DuckDB does not reveal which Python objects it holds, so the calls that pass one are
recorded. Reading an instance is slow, and is repeated only if it has changed: the query counter shows whether
anything has run, and the catalog's version and checksums whether that has written.

A connection in a transaction is not saved. One whose result has rows left cannot be asked anything. Its
committed data is saved, with its private state as last read, and a restore says so if that may be out of date.

In DuckDB 1, any query on a connection would cut its pending result short, without an error. Only its instance
is read there, and each restore says that private state may be missing.
"""

from __future__ import annotations

import dataclasses
import functools
import os
import sys
import weakref
from collections.abc import Callable
from typing import Any

from reitos.adapters import Adapter, Unsaveable
from reitos.state.adapters import _duckdb_export as export
from reitos.state.common import native_files
from reitos.state.common.restored import abridged
from reitos.state.objects import attributes, findings, substitutes
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("duckdb", oldest="1.2", tested="2.0")
adapter.needs("duckdb", "set_default_connection")
CALLS = adapter.patch("duckdb.connect; duckdb.DuckDBPyConnection.cursor, duplicate, register, unregister, "
                      "create_function, remove_function, register_filesystem, _register_source, close",
                      "Records the Python objects that a connection holds, which DuckDB does not reveal.")
CAPTURES = adapter.patch("duckdb._seam.Signature", "Records the variables that a query reads by name.")

CONNECTIONS = "_duckdb.DuckDBPyConnection", "duckdb.duckdb.DuckDBPyConnection"  # the latter until 1.3
UNREAD = "an open transaction, temporary objects and variables, which DuckDB 1 does not reveal"


class Instance:
    """What a connection shares with its cursors."""

    def __init__(self, name: str | None = None) -> None:
        self.name = name  # of a database in memory that other calls of connect() can reach
        self.functions: dict[str, tuple[tuple[Any, ...], dict[str, Any]]] = {}  # create_function()'s arguments
        self.filesystems: dict[int, Any] = {}
        self.saved: export.Instance | None = None
        self.token: object = None  # changes with the content
        self.last_query = 0  # the number of the last query of a save
        self.generation = 0  # counts the saves that found that other queries had run
        self.version = 0  # of the catalog, not counting what saves have added
        self.raw_version = 0  # as DuckDB counted it at the end of the last save


@dataclasses.dataclass
class Session:
    """One connection."""

    instance: Instance
    parent: Any = None  # of a cursor
    frames: dict[str, Any] = dataclasses.field(default_factory=dict)
    private: export.Private = dataclasses.field(default_factory=export.Private)
    version: int = 0  # Instance.version when `private` was read
    generation: int = -1  # likewise
    token: object = None


_sessions: weakref.WeakKeyDictionary[Any, Session] = weakref.WeakKeyDictionary()
_sources: weakref.WeakKeyDictionary[Any, Any] = weakref.WeakKeyDictionary()  # handle -> the object it reads
_default: Any = None  # DuckDB does not keep the Python object of its default connection alive


def session_of(connection: Any) -> Session:
    global _default
    _default = sys.modules["duckdb"].default_connection()
    if connection not in _sessions:
        _sessions[connection] = Session(Instance())
    return _sessions[connection]


# ---- recording ----


def _on_cursor(connection: Any, result: Any) -> None:
    _sessions[result] = Session(session_of(connection).instance, connection)


def _on_register(connection: Any, _: Any, view_name: str, python_object: Any) -> None:
    session_of(connection).frames[view_name] = python_object


def _on_unregister(connection: Any, _: Any, view_name: str) -> None:
    session_of(connection).frames.pop(view_name, None)


def _on_create_function(connection: Any, _: Any, name: str, *args: Any, **named: Any) -> None:
    session_of(connection).instance.functions[name] = args, named


def _on_remove_function(connection: Any, _: Any, name: str) -> None:
    session_of(connection).instance.functions.pop(name, None)


def _on_register_filesystem(connection: Any, _: Any, filesystem: Any) -> None:
    session_of(connection).instance.filesystems[id(filesystem)] = filesystem


def _on_close(connection: Any, _: Any) -> None:
    _sessions.pop(connection, None)


def _on_source(_: Any, handle: Any, obj: Any, name: str | None = None) -> None:
    _sources[handle] = obj


RECORDERS: dict[str, Callable[..., None]] = {
    "cursor": _on_cursor, "duplicate": _on_cursor, "register": _on_register, "unregister": _on_unregister,
    "create_function": _on_create_function, "remove_function": _on_remove_function,
    "register_filesystem": _on_register_filesystem, "_register_source": _on_source,
    "close": _on_close,
}


def _record_method(duckdb: Any, name: str) -> None:
    method = getattr(duckdb.DuckDBPyConnection, name)

    @functools.wraps(method)
    def call(self: Any, /, *args: Any, **named: Any) -> Any:
        result = method(self, *args, **named)
        with CALLS.recording(self):
            RECORDERS[name](self, result, *args, **named)
        return result

    @functools.wraps(getattr(duckdb, name, method))
    def call_default(*args: Any, connection: Any = None, **named: Any) -> Any:
        return call(connection or duckdb.default_connection(), *args, **named)

    CALLS.replace(duckdb.DuckDBPyConnection, name, call)
    if hasattr(duckdb, name):
        call_default.__module__, call_default.__qualname__ = "duckdb", name
        CALLS.replace(duckdb, name, call_default)


def _note_captures(signature: Any, frame: Any) -> None:
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] == "duckdb":
        frame = frame.f_back
    for name, handle in signature.captured:
        if (value := frame.f_locals.get(name, frame.f_globals.get(name))) is not None:
            _sources[handle] = value


def _record_captures(seam: Any) -> None:
    """DuckDB finds `df` in `FROM df` among its caller's variables, so no frame of ours may lie in between."""
    signature = seam.Signature

    def after_binding(*fields: Any) -> Any:
        found = signature(*fields)
        with CAPTURES.recording():  # a save refuses a relation whose source is unknown
            _note_captures(found, sys._getframe(1))
        return found

    CAPTURES.replace(seam, "Signature", after_binding)


def is_version_2(duckdb: Any) -> bool:
    return hasattr(duckdb, "_seam")


@adapter.on_import("duckdb")
def record_calls(duckdb: Any) -> None:
    if is_version_2(duckdb):
        adapter.needs("duckdb", "_seam.Signature", "DuckDBPyConnection._submit",
                      "DuckDBPyConnection._catalog_version", "DuckDBPyConnection._register_source")
    if not adapter.is_active():
        return
    connect = duckdb.connect

    @functools.wraps(connect)
    def connect_recorded(*args: Any, **named: Any) -> Any:
        connection = connect(*args, **named)
        name = str(args[0] if args else named.get("database"))
        if name.startswith(":memory:") and name != ":memory:":
            with CALLS.recording(connection):
                _sessions[connection] = Session(Instance(name))
        return connection

    connect_recorded.__module__, connect_recorded.__qualname__ = "duckdb", "connect"
    CALLS.replace(duckdb, "connect", connect_recorded)
    for name in RECORDERS:
        if name != "_register_source" or is_version_2(duckdb):
            _record_method(duckdb, name)
    if is_version_2(duckdb):
        _record_captures(duckdb._seam)


# ---- saving ----


def _query_number(cursor: Any) -> int:
    return int(export.column(cursor, "SELECT current_query_id()")[0])


def _refresh_instance(instance: Instance, cursor: Any, catalog: object) -> None:
    in_memory = [database.name for database in export.databases_of(cursor) if database.path is None]
    token = catalog, export.checksums(cursor, in_memory), export.changed_settings(cursor)
    if token != instance.token:
        instance.saved, instance.token = export.read_instance(cursor), token
        for database in instance.saved.databases:
            database.path = database.path and os.path.abspath(database.path)


def _refresh_private(session: Session, connection: Any, cursor: Any) -> None:
    query = "SELECT current_transaction_id()"
    if export.ask(connection, query) == export.ask(connection, query):
        raise Unsaveable(stored_reason("unsaved-transaction"))
    token = session.instance.version, export.checksums(connection, ["temp"])
    if token != session.token:
        session.private, session.token = export.read_private(connection, cursor), token
    session.version, session.generation = session.instance.version, session.instance.generation


def refresh(connection: Any) -> Session:
    """Brings the connection's Session and Instance up to date."""
    import duckdb
    session = session_of(connection)
    instance = session.instance
    with connection.cursor() as cursor:
        if not is_version_2(duckdb):
            _refresh_instance(instance, cursor, export.definitions(cursor))
            return session
        has_run = _query_number(cursor) != instance.last_query + 1 or instance.saved is None
        instance.version += connection._catalog_version() - instance.raw_version
        instance.generation += has_run
        try:
            if has_run:
                _refresh_instance(instance, cursor, instance.version)
            instance.last_query = -1  # if this fails, the next save must not take it for done
            if session.generation != instance.generation:
                _refresh_private(session, connection, cursor)
        except duckdb.ResourceInUseException:
            pass  # reduce_connection() finds that the session's version is behind
        finally:
            instance.raw_version = connection._catalog_version()
        instance.last_query = _query_number(cursor)
    return session


@adapter.reducer(*CONNECTIONS)
def reduce_connection(connection: Any) -> tuple[Any, ...]:
    import duckdb
    if native_files.caches_cells:
        raise Unsaveable(stored_reason("unsaved-connection"))
    if name := session_of(connection).instance.name:
        raise Unsaveable(stored_reason("unsaved-shared-connection", name=name))
    try:
        session = refresh(connection)
    except duckdb.Error as error:
        if substitutes.is_closed(connection):
            return closed_connection, ()
        raise Unsaveable(stored_reason("unsaved-connection-error", error=str(error).splitlines()[0])) from None
    instance = session.instance
    assert instance.saved is not None
    for database in instance.saved.databases:
        if database.kind not in ("duckdb", "sqlite"):
            raise Unsaveable(stored_reason("unsaved-attached-database", kind=database.kind, name=database.name))
        if database.path is not None:
            native_files.require_reopenable(export.KIND, database.path, not database.is_read_only)
    if is_version_2(duckdb):
        is_outdated = session.version != instance.version
        views = {name for name, _ in session.private.views}
        frames = {name: frame for name, frame in session.frames.items() if is_outdated or name in views}
        state = session.private, frames, is_outdated, session.generation != instance.generation
        fill = fill_connection
    else:
        findings.report_inexact(connection, f"loses {UNREAD}")
        state, fill = (session.private, session.frames, False, False), fill_committed
    if session.parent is not None:
        return new_cursor, (session.parent,), (None, *state), None, None, fill
    shared = instance.saved, instance.functions, list(instance.filesystems.values())
    return export.open_instance, (instance.saved,), (shared, *state), None, None, fill


@adapter.reducer("_duckdb._sqltypes.DuckDBPyType", "duckdb.duckdb.typing.DuckDBPyType")
def reduce_type(kind: Any) -> tuple[Any, ...]:
    return new_type, (str(kind),)


def new_type(text: str) -> Any:
    import duckdb
    return (getattr(duckdb, "sqltypes", None) or duckdb.typing).DuckDBPyType(text)


@adapter.reducer("duckdb._relation.DuckDBPyRelation")
def reduce_relation(relation: Any) -> tuple[Any, ...]:
    """A relation is a query that has not run yet. Its sources get new names in the restored connection."""
    if not all(handle in _sources for handle in relation._handles):
        raise Unsaveable(stored_reason("unsaved-relation"))
    sources = [(handle.name, _sources[handle]) for handle in relation._handles]
    fields = {**attributes.snapshot(relation), "_handles": (), "_version": -1}  # which rereads its columns
    return object.__new__, (type(relation),), (fields, sources), None, None, fill_relation


def set_default_connection(connection: Any) -> None:
    import duckdb
    duckdb.set_default_connection(connection or duckdb.connect())


@adapter.library_state("default_connection", set_default_connection)
def default_connection() -> Any:
    import duckdb
    return duckdb.default_connection() if saves_default_connection() else None


def saves_default_connection() -> bool:
    """DuckDB 1's must have a table or view: saving it keeps the kernel awake, which an import must not do."""
    import duckdb
    if native_files.caches_cells or not adapter.is_active():
        return False
    if is_version_2(duckdb):
        return True
    with duckdb.default_connection().cursor() as cursor:
        return any(export.ask(cursor, f"SELECT 1 FROM duckdb_{kind}() WHERE NOT internal LIMIT 1")
                   for kind in ("tables", "views"))


# ---- restoring ----


def closed_connection() -> Any:
    import duckdb
    connection = duckdb.connect()
    connection.close()
    return connection


def new_cursor(parent: Any) -> Any:
    return parent.cursor()


def fill_connection(connection: Any, state: tuple[Any, ...]) -> None:
    shared, private, frames, is_outdated, has_rows = state
    if has_rows and native_files.is_trial:  # after a crash, fetching them raises an error
        raise Unsaveable(stored_reason("unsaved-rows-left"))
    omitted: list[str] = []
    if shared is not None:
        saved, functions, filesystems = shared
        for filesystem in filesystems:
            connection.register_filesystem(filesystem)
        present = functions and export.column(connection, "SELECT function_name FROM duckdb_functions()")
        for name in functions.keys() - set(present):  # the process may have the file open
            connection.create_function(name, *functions[name][0], **functions[name][1])
        session_of(connection).instance.functions.update(functions)
    export.fill_private(connection, private, frames, omitted)
    if shared is not None:
        export.apply_settings(connection, saved.settings, omitted)
        omitted += saved.omitted
    if omitted:
        native_files.report_loss(message("duckdb-parts-lost", parts=abridged(omitted)))
    if is_outdated:
        native_files.report_loss(message("duckdb-transaction-lost"))


def fill_committed(connection: Any, state: tuple[Any, ...]) -> None:
    fill_connection(connection, state)
    native_files.report_loss(message("duckdb-session-lost", parts=UNREAD))


def fill_relation(relation: Any, state: tuple[Any, ...]) -> None:
    fields, sources = state
    handles = {former: fields["_con"]._register_source(source) for former, source in sources}
    for name, value in fields.items():
        attributes.assign(relation, name, value)
    relation._handles = tuple(handles.values())
    relation._captured = tuple((name, handles[key].name) for name, key in relation._captured)
    if getattr(relation._step, "name", None) in handles:
        relation._step = dataclasses.replace(relation._step, name=handles[relation._step.name].name)
