"""Edits the history records of a stopped daemon, to simulate earlier releases and the passing of time."""

import contextlib
import json
import sqlite3

KINDS = b"file/", b"notebook/", b"lineage/", b"version/", b"kernel/"


@contextlib.contextmanager
def records(daemon):
    """Yields {key: value}, and writes back what was changed."""
    with contextlib.closing(sqlite3.connect(f"{daemon.data}/meta.db")) as db, db:
        before = {k.decode(): v for k, v in db.execute("SELECT key, value FROM kv") if k.startswith(KINDS)}
        kv = {key: json.loads(value) for key, value in before.items()}
        yield kv
        db.executemany("DELETE FROM kv WHERE key = ?", [(key.encode(),) for key in before.keys() - kv])
        for key, value in kv.items():
            if key not in before or value != json.loads(before[key]):
                db.execute("UPDATE counter SET n = n + 1")
                db.execute("INSERT OR REPLACE INTO kv SELECT ?, ?, n FROM counter",
                           (key.encode(), json.dumps(value).encode()))
