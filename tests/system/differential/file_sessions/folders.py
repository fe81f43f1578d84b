"""Describes a folder, and compares it with the one that plain Python leaves. It changes no file there."""

import collections
import contextlib
import errno
import gzip
import os
import re
import shutil
import sqlite3
import stat
import tempfile
from dataclasses import dataclass
from pathlib import Path

from verdicts import compare

KEPT = ".after-savepoint"
NONZERO = re.compile(rb"[^\0]+")
ZEROS = bytes(1 << 16)


@dataclass(frozen=True)
class Entry:
    kind: str
    mode: str = ""
    content: object = None  # a link's target, or a file's size and its (offset, bytes) other than zeros
    rows: tuple = ()
    names: tuple = ()  # all hard links to it

    def __repr__(self):
        return f"{self.kind} {self.mode} {self.content or self.rows} {self.names if self.names[1:] else ''}"


def _runs(extent):
    """Yields the matches of NONZERO. A copy of a sparse file has no holes, and its zeros are slow to search."""
    position = 0
    while position < len(extent):
        if extent.startswith(ZEROS, position):
            position += len(ZEROS)
        elif first := NONZERO.search(extent, position, position + len(ZEROS)):
            run = NONZERO.match(extent, first.start())
            position = run.end()
            yield run
        else:
            return


def _data(path):
    """Skips the holes of a sparse file. The result is the same without them."""
    found, end = [], 0
    with open(path, "rb") as file:
        while True:
            try:
                start = os.lseek(file.fileno(), end, os.SEEK_DATA)
            except OSError as error:
                if error.errno != errno.ENXIO:
                    raise
                return tuple(found)
            end = os.lseek(file.fileno(), start, os.SEEK_HOLE)
            extent = os.pread(file.fileno(), end - start, start)
            found += [(start + run.start(), run[0]) for run in _runs(extent)]


def _database_rows(path):
    """From a copy, because opening a database recovers it. Equal databases can differ in their bytes."""
    with tempfile.TemporaryDirectory() as folder:
        for part in path.parent.glob(path.name + "*"):
            if KEPT not in part.name:
                shutil.copy(part, folder)
        with contextlib.closing(sqlite3.connect(Path(folder, path.name))) as db:
            try:
                return tuple(row.encode() for row, in db.execute("select row from done order by rowid"))
            except sqlite3.DatabaseError as error:
                return (f"unreadable: {error}".encode(),)


def _entry(path, status, names):
    mode = oct(stat.S_IMODE(status.st_mode))
    if stat.S_ISLNK(status.st_mode):
        return Entry("link", content=os.readlink(path), names=names)
    if stat.S_ISDIR(status.st_mode):
        return Entry("folder", mode)
    assert stat.S_ISREG(status.st_mode), path
    if path.suffix == ".db":
        return Entry("database", mode, rows=_database_rows(path), names=names)
    data = _data(path)
    runs = [gzip.decompress(path.read_bytes())] if path.suffix == ".gz" else [run for _, run in data]
    rows = tuple(row for run in runs for row in run.splitlines() if row)
    return Entry("file", mode, (status.st_size, data), rows, names)


def describe(folder):
    """Relative path -> Entry, without the notebook, bytecode and what the undo has set aside."""
    found, groups = {}, collections.defaultdict(list)
    for parent, folders, files in os.walk(folder):
        for path in (Path(parent, name) for name in folders + files):
            name = str(path.relative_to(folder))
            if KEPT not in name and path.suffix != ".ipynb" and "__pycache__" not in name:
                found[name] = path.lstat()
                groups[found[name].st_ino].append(name)
    return {name: _entry(Path(folder, name), status, tuple(sorted(groups[status.st_ino])))
            for name, status in found.items()}


def all_data(folder):
    """Returns the content of every file, including those that were set aside."""
    files = [path for path in Path(folder).rglob("*") if path.is_file() and path.suffix != ".ipynb"]
    return b"\0".join(run for path in files for _, run in _data(path))


def differences(expected, actual):
    return [str(difference) for difference in compare(expected, actual)]


def _rows(folder):
    """A rotated log counts as one file, because repeated rows push the others into other backups."""
    return {(re.sub(r"\.\d+$", "", name), row) for name, entry in folder.items() for row in entry.rows}


def missing(expected, actual):
    """Of a cell that ran to its end: each path and each row must be in its place. Extra ones are allowed."""
    absent = [f"{name} is missing" for name, entry in expected.items()
              if name not in actual or actual[name].kind != entry.kind]
    return absent + [f"{name} lacks {row!r}" for name, row in sorted(_rows(expected) - _rows(actual))]


def lost(expected, actual, saved):
    """Of a cell that raised: the inputs, and the rows of iterations up to `saved`, must be in some file."""
    def is_due(row):
        iteration = re.search(rb"@(\d+)$", row)
        return not iteration or int(iteration[1]) <= saved

    final, present = ({row for _, row in _rows(folder)} for folder in (expected, actual))
    return [f"no file has {row!r}" for row in sorted(final - present) if is_due(row)]
