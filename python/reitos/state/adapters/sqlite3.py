"""Cursors and rows of sqlite3. objects/outside.py saves the connections."""

from __future__ import annotations

import ctypes
import gc
import sqlite3
from typing import Any

from reitos.adapters import Adapter, Unsaveable
from reitos.state.common import native_files
from reitos.state.common.reflection import POINTER
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("sqlite3")

READ_ONLY = "description", "lastrowid", "rowcount"


class MemberDefinition(ctypes.Structure):
    """PyMemberDef"""

    _fields_ = (("name", ctypes.c_char_p), ("type", ctypes.c_int), ("offset", ctypes.c_ssize_t),
                ("flags", ctypes.c_int), ("doc", ctypes.c_char_p))


def set_read_only(cursor: sqlite3.Cursor, name: str, value: object) -> None:
    """Only a statement would set it otherwise."""
    descriptor = vars(sqlite3.Cursor)[name]
    address = ctypes.c_void_p.from_address(id(descriptor) + type(descriptor).__basicsize__ - POINTER).value
    assert address is not None
    member = MemberDefinition.from_buffer_copy(MemberDefinition.from_address(address))
    assert member.name == name.encode()
    member.flags = 0
    ctypes.pythonapi.PyMember_SetOne(ctypes.py_object(cursor), ctypes.byref(member), ctypes.py_object(value))


class UnreadCursor(sqlite3.Cursor):
    """A cursor that had rows left, which a save cannot read without taking them from the notebook."""

    has_lost_rows = True

    def _check(self) -> None:
        if self.has_lost_rows:
            raise sqlite3.ProgrammingError("this cursor's unread rows were not restored; run its query again")

    def execute(self, *args: Any) -> Any:
        self.has_lost_rows = False
        return super().execute(*args)

    def executemany(self, *args: Any) -> Any:
        self.has_lost_rows = False
        return super().executemany(*args)

    def fetchone(self) -> Any:
        self._check()
        return super().fetchone()

    def fetchmany(self, *args: Any, **named: Any) -> Any:
        self._check()
        return super().fetchmany(*args, **named)

    def fetchall(self) -> Any:
        self._check()
        return super().fetchall()

    def __next__(self) -> Any:
        self._check()
        return super().__next__()


@adapter.reducer("sqlite3.Cursor")
def reduce_cursor(cursor: sqlite3.Cursor) -> tuple[Any, ...]:
    if type(cursor) not in (sqlite3.Cursor, UnreadCursor):
        raise Unsaveable(stored_reason("unsaved-cursor"))
    try:
        cursor.connection.cursor()
    except sqlite3.ProgrammingError as error:
        raise Unsaveable(stored_reason("unsaved-cursor-error", error=error)) from None
    status = "open"
    if any(type(held).__name__ == "Statement" for held in gc.get_referents(cursor)):
        status = "unread"
    else:
        try:
            sqlite3.Cursor.fetchone(cursor)
        except sqlite3.ProgrammingError:
            status = "closed"
    if status == "open" and getattr(cursor, "has_lost_rows", False):
        status = "lost"
    members = {name: getattr(cursor, name) for name in READ_ONLY}
    attributes = {"arraysize": cursor.arraysize, "row_factory": cursor.row_factory}
    return new_cursor, (cursor.connection, status, members), (None, attributes)


def new_cursor(connection: sqlite3.Connection, status: str, members: dict[str, object]) -> sqlite3.Cursor:
    if status == "unread":
        native_files.report_loss(message("cursor-rows-lost"))
    cursor = connection.cursor(UnreadCursor if status in ("unread", "lost") else sqlite3.Cursor)
    for name, value in members.items():
        set_read_only(cursor, name, value)
    if status == "closed":
        cursor.close()
    return cursor


@adapter.reducer("sqlite3.Row")
def reduce_row(row: sqlite3.Row) -> tuple[Any, ...]:
    if type(row) is not sqlite3.Row:
        raise Unsaveable(stored_reason("unsaved-row"))
    return new_row, (tuple(row.keys()), tuple(row))


def new_row(names: tuple[str, ...], values: tuple[object, ...]) -> sqlite3.Row:
    cursor = sqlite3.Cursor.__new__(sqlite3.Cursor)
    set_read_only(cursor, "description", tuple((name, *[None] * 6) for name in names))
    return sqlite3.Row(cursor, values)
