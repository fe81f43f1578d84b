"""SQLAlchemy's engines, connections and sessions, which are saved by their attributes.

A connection to a server is left out, and the pool opens another on first use. One to SQLite is saved like any
other (objects/outside.py), with its database if that is in memory. Work that is not committed makes its session
or connection unsaveable, and is thus reported.
"""

from __future__ import annotations

import contextlib
import weakref
from typing import Any

from reitos.adapters import Adapter, Unsaveable
from reitos.state.common import native_files
from reitos.state.common.reflection import class_name, find
from reitos.state.objects import attributes, outside
from reitos.state.objects.column_memory import Call
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("sqlalchemy", tested="2.1")
adapter.needs("sqlalchemy.pool.base", "_ConnectionRecord")
adapter.needs("sqlalchemy.event.base", "_Dispatch._for_class")
adapter.needs("sqlalchemy.orm.session", "_new_sessionid", "_sessions")
RECORDS = adapter.patch("sqlalchemy.pool.base._ConnectionRecord.__init__",
                        "Records which SQLite connections belong to a pool.")

DIALECT_FUNCTIONS = frozenset({("regexp", 2, 0), ("floor", 1, 0)})  # as outside.functions() lists them
LISTENER_FLAGS = "_exec_once", "_exec_w_sync_once", "_is_asyncio"

_records: weakref.WeakSet[Any] = weakref.WeakSet()  # of all pools


def by_fields(v: object, **replaced: object) -> tuple[Any, ...]:
    return new_object, (type(v),), {**attributes.snapshot(v), **replaced}, None, None, fill_object


def new_object(cls: type) -> object:
    return object.__new__(cls)


def fill_object(v: object, fields: dict[str, object]) -> None:
    for name, value in fields.items():
        attributes.assign(v, name, value)


# ---- events ----


@adapter.reducer("sqlalchemy.event.base._Dispatch")
def reduce_dispatch(dispatch: Any) -> tuple[Any, ...]:
    """SQLAlchemy's own reducer drops the listeners, among them those that set up each connection."""
    if dispatch._instance_cls is None:
        raise Unsaveable(stored_reason("unsaved-class-listeners"))
    listeners = {}
    for name in dispatch._event_names:
        found = getattr(dispatch, name)
        if found.listeners:
            flags = {flag: getattr(found, flag) for flag in LISTENER_FLAGS if hasattr(found, flag)}
            listeners[name] = [(f, f in found.propagate) for f in found.listeners], flags
    return new_dispatch, (type(dispatch)._events, dispatch._instance_cls), listeners or None, None, None, listen


def new_dispatch(events: Any, cls: type) -> Any:
    return events.dispatch._for_class(cls)


def listen(dispatch: Any, listeners: dict[str, Any]) -> None:
    for name, (functions, flags) in listeners.items():
        collection = getattr(dispatch, name).for_modify(dispatch)
        collection.listeners.extend(f for f, _ in functions)
        collection.propagate.update(f for f, propagates in functions if propagates)
        fill_object(collection, flags)


# ---- pools ----


def is_pooled(connection: object) -> bool:
    return any(record.dbapi_connection is connection for record in list(_records))


def add_dialect_functions(connection: object) -> None:
    import sqlite3

    from sqlalchemy.dialects.sqlite.pysqlite import SQLiteDialect_pysqlite
    SQLiteDialect_pysqlite(dbapi=sqlite3.dbapi2).on_connect()(connection)


def note_record(_: None, record: Any, *args: Any, **named: Any) -> None:
    _records.add(record)


@adapter.on_import("sqlalchemy.pool.base")
def track_records(module: Any) -> None:
    RECORDS.observe(module._ConnectionRecord, "__init__", after=note_record)
    outside.function_sets[DIALECT_FUNCTIONS] = is_pooled, add_dialect_functions


def is_sqlite(connection: object) -> bool:
    return class_name(type(connection)) == ("sqlite3", "Connection")


def is_replaceable(pool: Any, connection: Any) -> bool:
    """Whether a new connection finds the same data, and this one cannot be saved."""
    if not is_sqlite(connection):  # the other pools exist for databases that live in their connection
        from sqlalchemy.pool import NullPool, QueuePool
        return isinstance(pool, (QueuePool, NullPool))
    with contextlib.suppress(Unsaveable):
        outside.database_parts(connection)
        return False
    return not connection.in_transaction and outside.is_in_files(connection)


@adapter.reducer("sqlalchemy.pool.base._ConnectionRecord")
def reduce_record(record: Any) -> tuple[Any, ...]:
    fairy = record.fairy_ref and record.fairy_ref()
    replaced: dict[str, object] = {"fairy_ref": fairy and weakref.ref(fairy)}  # without its callback
    connection, pool = record.dbapi_connection, record._ConnectionRecord__pool
    if not record.in_use and connection is not None and is_replaceable(pool, connection):
        replaced["dbapi_connection"] = None
    return *by_fields(record, **replaced)[:5], fill_record


def fill_record(record: object, fields: dict[str, object]) -> None:
    fill_object(record, fields)
    _records.add(record)


# ---- engines and connections ----


@adapter.reducer("sqlalchemy.util._collections.LRUCache")
def reduce_cache(cache: Any) -> tuple[Any, ...]:
    return type(cache), (cache.capacity, cache.threshold), (None, {"size_alert": cache.size_alert})


@adapter.attributes("sqlalchemy.engine.default.DefaultDialect")
def dialect_without_memos(dialect: Any) -> dict[str, Any]:
    return {name: value for name, value in vars(dialect).items() if name != "_type_memos"}


@adapter.attributes("sqlalchemy.engine.base.Connection")
def connection_attributes(connection: Any) -> dict[str, Any]:
    fairy = connection._dbapi_connection
    if fairy is None or is_sqlite(fairy.dbapi_connection):
        if fairy is not None and fairy.dbapi_connection.in_transaction:
            raise Unsaveable(stored_reason("unsaved-transaction"))
        return dict(vars(connection))
    if connection.in_transaction():
        raise Unsaveable(stored_reason("unsaved-transaction"))
    has_own_isolation = "isolation_level" in connection._execution_options
    if has_own_isolation or not is_replaceable(fairy._pool, fairy.dbapi_connection):
        raise Unsaveable(stored_reason("unsaved-connection"))
    return {**vars(connection), "_dbapi_connection": Call(reconnect_later, (connection.engine.url.database,))}


def reconnect_later(database: str | None) -> None:
    """A Connection whose driver's connection is None takes another from the pool."""
    native_files.report_loss(message("database-reconnects", database=database))


# ---- names and results ----


@adapter.reducer("sqlalchemy.sql.elements.quoted_name")
def reduce_name(name: Any) -> tuple[Any, ...]:
    """Its other slots only cache lower() and upper()."""
    return type(name), (str(name), name.quote)


@adapter.reducer("sqlalchemy.engine.result.ResultInternal")
def reduce_result(result: Any) -> tuple[Any, ...]:
    """The first fetch caches compiled closures, which the next one creates again."""
    cached = getattr(result, "_memoized_keys", ())
    fields = {name: value for name, value in attributes.snapshot(result).items()
              if not (name in cached and name.endswith("_getter"))}
    return new_object, (type(result),), fields, None, None, fill_object


# ---- sessions ----


@adapter.reducer("sqlalchemy.orm.session.Session")
def reduce_session(session: Any) -> tuple[Any, ...]:
    """A notebook's mapped classes are not saved, so neither are their instances in the identity map."""
    if session._new or session._deleted or session.identity_map._modified:
        raise Unsaveable(stored_reason("unsaved-session-changes"))
    if any(find(*class_name(state.class_)) is state.class_ for state in session.identity_map.all_states()):
        raise Unsaveable(stored_reason("unsaved-session-objects"))
    fields = by_fields(session, identity_map=Call(type(session.identity_map), ()))[2]
    del fields["hash_key"]
    return new_object, (type(session),), fields, None, None, fill_session


def fill_session(session: Any, fields: dict[str, object]) -> None:
    """Objects find their session by its key, which is unique only in one process."""
    from sqlalchemy.orm import session as sessions
    fill_object(session, fields)
    session.hash_key = sessions._new_sessionid()
    sessions._sessions[session.hash_key] = session
