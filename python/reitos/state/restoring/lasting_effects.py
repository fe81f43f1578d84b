"""What an undone cell has left outside the variables."""

from __future__ import annotations

import sys
from typing import Any

from reitos.state.common.restored import abridged
from reitos.state.objects import outside
from reitos.wording.messages import message


def _database_file(value: object) -> str | None:
    """Of an open SQLite connection or cursor. Such a variable is saved as its path, without the rows."""
    sqlite3 = sys.modules.get("sqlite3")
    if sqlite3 is None or type(value) not in (sqlite3.Connection, sqlite3.Cursor):
        return None
    try:
        path: str = outside.databases_of(getattr(value, "connection", value))[0][1]
    except sqlite3.Error:  # it is closed, or belongs to another thread
        return None
    return path or None


def describe(cell: dict[str, Any], changed: list[str],
             namespace: dict[str, Any]) -> tuple[list[str], list[str]]:
    """Call it after the checkout. Returns the `changed` variables that are really reverted, and sentences."""
    databases = {name: path for name in changed if (path := _database_file(namespace.get(name)))}
    lines: list[str] = [message("undo-database-stays", name=name, path=path)
                        for name, path in databases.items()]
    written = cell.get("effects", {}).get("files", ())  # these include attempts, such as on an existing folder
    if cell.get("files") is not None:
        written = cell["files"].get("written", ())
    if files := [path for path in written if path not in databases.values()]:
        lines.append(message("undo-files-stay", files=abridged(files)))
    return [name for name in changed if name not in databases], lines
