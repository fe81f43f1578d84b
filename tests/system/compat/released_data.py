"""Find and relocate a recorded data folder, and compare answers with the recorded ones."""

import json
import os
import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from rented_machine import tree


def with_archives(pattern):
    """Returns a mark that gives a test each release's `archive` of that name."""
    archives = sorted(Path(__file__).parent.glob(f"*/{pattern}.tar.xz"))
    assert archives, pattern
    ids = [f"{path.parent.name}-{path.name.removesuffix('.tar.xz')}" for path in archives]
    return pytest.mark.parametrize("archive", archives, ids=ids)


def results_in(folder):
    """Returns the contents of a folder, without the copies that a continued run has set aside."""
    results = {name: content for name, content in tree(folder).items() if ".after-savepoint" not in name}
    assert results, folder
    return results


def move_metadata(recorded_home, home):
    with closing(sqlite3.connect(home / "data/meta.db")) as database, database:
        database.execute("UPDATE kv SET key = CAST(replace(key, ?1, ?2) AS BLOB), "
                         "value = CAST(replace(value, ?1, ?2) AS BLOB)", [str(recorded_home), str(home)])


def inode_in_undo_log(path):
    """As format 2 writes it: the number and the mount point, or the device if the file's folder has another."""
    status, top = path.lstat(), path
    while top != top.parent and top.parent.stat().st_dev == status.st_dev:
        top = top.parent
    return f"{status.st_ino} device {status.st_dev}" if top == path else f"{status.st_ino} {top}"


def move_inodes(log, home):
    """A real upgrade keeps the files. Here the undo log must follow their copies, which inodes.json lists."""
    paths = json.loads((home / "inodes.json").read_text())

    def moved(match):
        number = match[1]
        inode = inode_in_undo_log(home / paths[number]) if number in paths else f"{number} deleted"
        return f'"inode": {json.dumps(inode)}'

    horizon = log.stat().st_mtime_ns
    log.write_text(re.sub(r'"inode": "(\d+) [^"]*"', moved, log.read_text()))
    os.utime(log, ns=(horizon, horizon))


def without_new_fields(current, released):
    if isinstance(current, dict) and isinstance(released, dict):
        return {key: without_new_fields(current[key], released[key]) for key in current if key in released}
    if isinstance(current, list) and isinstance(released, list) and len(current) == len(released):
        return list(map(without_new_fields, current, released))
    return current
