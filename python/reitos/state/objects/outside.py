"""Files and databases: objects that hold on to something outside of the process.

A file that is being read is opened again where it stood, if it is the same file. Only a database is opened for
writing: a closed file comes back closed, with its name and mode, over /dev/null.
"""

import contextlib
import io
import os
import stat
import sys
import urllib.parse

from reitos.state.common import held_files, native_files
from reitos.state.common.errors import Unsaveable
from reitos.state.common.user_code import MAIN_MODULES
from reitos.state.objects import sqlite_settings, text_files
from reitos.wording.stored_reasons import stored_reason

TEXT_MAX = 1 << 20  # of a text file that is looked through for its line ends
SET_BY_PRAGMA = {("like", 2, 0), ("like", 3, 0)}  # the functions that case_sensitive_like replaces
STREAMS = ("stdin", "stdout", "stderr", "__stdin__", "__stdout__", "__stderr__")
BUFFERS = {"BufferedReader": io.BufferedReader, "BufferedWriter": io.BufferedWriter,
           "BufferedRandom": io.BufferedRandom}
# Functions that a library adds to its connections -> (whether a connection is the library's, what adds them)
function_sets = {}


def stream_name(v):
    """A stream of the process itself, even while a library redirects it."""
    if type(v).__module__ == "ipykernel.iostream" and getattr(v, "name", None) in STREAMS:
        return v.name
    return next((n for n in STREAMS if getattr(sys, n, None) is v), None)


def file_parts(v):
    """Arguments of make_file()."""
    text = buffer = None
    raw = v
    if type(raw) is io.TextIOWrapper:
        text = raw.encoding, raw.errors, vars(raw).get("mode"), raw.newlines, raw.line_buffering
        raw = raw.buffer
    if type(raw) in BUFFERS.values():
        buffer, raw = type(raw).__name__, raw.raw
    if type(raw) is not io.FileIO or (text and not buffer):
        raise Unsaveable(stored_reason("unsaved-open-file"))
    name = raw.name if isinstance(raw.name, (str, bytes, int)) else str(raw.name)
    return name, raw.mode, buffer, text, None if raw.closed else reading(v, raw, text)


def reading(v, raw, text):
    """(path, device, inode, position) of a file that is only read."""
    found = os.fstat(raw.fileno())
    if raw.writable() or not stat.S_ISREG(found.st_mode) or isinstance(raw.name, int):
        raise Unsaveable(stored_reason("unsaved-open-file"))
    path = os.path.abspath(os.fsdecode(raw.name))
    try:
        there = os.stat(path)
    except OSError:
        there = None
    if there is None or not os.path.samestat(there, found):
        raise Unsaveable(stored_reason("unsaved-file-moved"))
    if text and (found.st_size > TEXT_MAX or b"\r" in os.pread(raw.fileno(), TEXT_MAX, 0)):
        raise Unsaveable(stored_reason("unsaved-newline-mode"))
    try:
        return path, found.st_dev, found.st_ino, text_files.tell(v) if text else v.tell()
    except OSError:
        raise Unsaveable(stored_reason("unsaved-file-in-loop")) from None


def make_file(name, mode, buffer, text, place):
    if place is None:
        raw = io.FileIO(os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC), mode)
    else:
        path = held_files.locate(place[0])
        raw = io.FileIO(os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK), "rb")
        found = os.fstat(raw.fileno())
        if (found.st_dev, found.st_ino) != tuple(place[1:3]):
            raw.close()
            raise ValueError(f"{place[0]} was replaced by another file")
    raw.name = name
    made = BUFFERS[buffer](raw) if buffer else raw
    if text:
        newlines, line_buffering = text[3:] or (None, False)  # older images lack them
        made = io.TextIOWrapper(made, text[0], text[1], line_buffering=line_buffering)
        if text[2] is not None:
            made.mode = text[2]
    if place is None:
        made.close()
    else:
        made.seek(place[3])
    if text:
        text_files.set_newlines(made, newlines)
    return made


def map_parts(v):
    """Arguments of make_map(), for an array of NumPy that shows a file. The system knows which, and where."""
    if v.mode != "r" or not v.filename or type(v).__module__ in MAIN_MODULES:
        raise Unsaveable(stored_reason("unsaved-memory-map"))
    at = v.__array_interface__["data"][0]
    with io.open("/proc/self/maps") as f:
        for line in f:
            span, _, begin, device, inode, *_ = line.split()
            low, high = (int(x, 16) for x in span.split("-"))
            if low <= at < high:
                break
    found, path = os.stat(v.filename), os.path.abspath(v.filename)
    major, minor = (int(x, 16) for x in device.split(":"))
    if (found.st_ino, found.st_dev) != (int(inode), os.makedev(major, minor)):
        raise Unsaveable(stored_reason("unsaved-map-moved"))
    place = at - low + int(begin, 16)
    return path, found.st_dev, found.st_ino, place, v.dtype, v.shape, v.strides, v.filename, v.offset


def make_map(path, device, inode, place, dtype, shape, strides, name, offset):
    import mmap

    import numpy
    with io.open(held_files.locate(path), "rb") as f:
        found = os.fstat(f.fileno())
        if (found.st_dev, found.st_ino) != (device, inode):
            raise ValueError(f"{path} was replaced by another file")
        memory = mmap.mmap(f.fileno(), 0, access=mmap.ACCESS_READ)
    v = numpy.ndarray(shape, dtype, memory, place, strides).view(numpy.memmap)
    v._mmap, v.mode, v.filename, v.offset = memory, "r", name, offset
    return v


def functions(db):
    """What SQL can call there."""
    cursor = db.cursor()
    cursor.row_factory = None
    return set(cursor.execute("SELECT name, narg, builtin FROM pragma_function_list"
                              " UNION SELECT name, -9, 0 FROM pragma_collation_list"))


def database_parts(db):
    """(arguments of make_database(), the state for fill_database())"""
    import sqlite3
    if type(db) is not sqlite3.Connection or not hasattr(db, "serialize"):
        raise Unsaveable(stored_reason("unsaved-connection"))
    factory, db.text_factory = db.text_factory, str
    try:
        with sqlite_settings.callbacks_suspended(db) as callbacks:
            with sqlite_settings.without_waiting(db) as timeout:
                return read_database(db, timeout), (db.row_factory, factory, *callbacks)
    except sqlite3.Error as e:
        raise Unsaveable(stored_reason("unsaved-connection-error", error=e)) from None
    finally:
        db.text_factory = factory


def databases_of(db):
    """(name, path or "") of the main and the attached ones, and of `temp` unless it is empty."""
    cursor = db.cursor()
    cursor.row_factory = None
    found = [(os.fsdecode(name), os.fsdecode(path)) for _, name, path in cursor.execute("PRAGMA database_list")]
    return [(name, path) for name, path in found
            if name != "temp" or cursor.execute("SELECT 1 FROM temp.sqlite_master").fetchall()]


def is_in_files(db):
    return all(path for _, path in databases_of(db))


def database_file(path):
    """(path, mode of its URI)"""
    path = os.path.realpath(path)
    modes = native_files.access_modes(path)
    native_files.require_reopenable("database connection to", path, modes != {os.O_RDONLY})
    if len(modes) != 1:
        code = "unsaved-database-modes" if modes else "unsaved-database-replaced"
        raise Unsaveable(stored_reason(code, path=path))
    return path, "ro" if modes == {os.O_RDONLY} else "rw"


def function_setter(db, added):
    """What gives a new connection the functions `added`; None if there are none."""
    added -= SET_BY_PRAGMA
    for known, (owns, setter) in function_sets.items():
        if added and added <= known and owns(db):
            return setter
    if added:
        raise Unsaveable(stored_reason("unsaved-custom-functions"))
    return None


def read_database(db, timeout):
    import sqlite3
    cursor = db.cursor()
    cursor.row_factory = None
    if db.in_transaction:
        raise Unsaveable(stored_reason("unsaved-transaction"))
    if sqlite_settings.has_replaced_collation(db):
        raise Unsaveable(stored_reason("unsaved-custom-collation"))
    (_, path), *others = databases_of(db)
    if others:
        raise Unsaveable(stored_reason("unsaved-temporary-tables"))
    with contextlib.closing(sqlite3.connect(":memory:")) as fresh:
        setter = function_setter(db, functions(db) - functions(fresh))
        settings = sqlite_settings.changed(db, fresh, timeout)
    data = db.serialize() if not path and cursor.execute("PRAGMA page_count").fetchone()[0] else b""
    counters = cursor.execute("SELECT last_insert_rowid(), changes(), total_changes()").fetchone()
    parts = data, db.isolation_level, settings, sqlite_settings.options(db), counters
    return (*parts, path and database_file(path), setter) if path or setter else parts


def fill_database(db, state):
    db.row_factory, db.text_factory, *callbacks = state
    sqlite_settings.set_callbacks(db, callbacks)


def make_database(data, isolation_level, settings=(), options=(), counters=(), file=None, setter=None):
    import sqlite3
    if file:
        native_files.require_present("SQLite database", file[0])
    if file and not native_files.is_trial:
        uri = f"file:{urllib.parse.quote(os.fsencode(file[0]))}?mode={file[1]}"
        db = sqlite3.connect(uri, uri=True, isolation_level=isolation_level, **dict(options))
        if any(counters):
            db.execute("ATTACH ':memory:' AS counters")
            sqlite_settings.set_counters(db, *counters, schema="counters")
            db.execute("DETACH counters")
        # The file remembers WAL mode, and to leave it would change the file for all its users.
        is_wal = ("journal_mode", "wal") in settings or db.execute("PRAGMA journal_mode").fetchone() == ("wal",)
        settings = [(name, value) for name, value in settings if name != "journal_mode" or not is_wal]
    else:
        db = sqlite3.connect(":memory:", isolation_level=isolation_level, **dict(options))
    if setter:
        setter(db)
    if data:
        with contextlib.closing(sqlite3.connect(":memory:")) as copy:
            copy.deserialize(data)
            db.execute(f"PRAGMA page_size = {copy.execute('PRAGMA page_size').fetchone()[0]}")
            if any(counters):
                sqlite_settings.set_counters(db, *counters)
            copy.backup(db)
    sqlite_settings.apply(db, settings)
    return db
