"""What a savepoint alone shows about its files, for a host that does not have the undo log."""

from __future__ import annotations

import dataclasses
import os

from reitos.autosave.files.nodes import node_at
from reitos.autosave.files.records import Changes, Name, Original, Run
from reitos.autosave.files.stored import Written
from reitos.state.objects.open_files import Reopened

NO_LOG = "changed, and this host has no record of how"


def signature(path: str) -> list[int]:
    """Size and modification time; empty if there is no such file."""
    try:
        found = os.stat(path)
    except OSError:
        return []
    return [found.st_size, found.st_mtime_ns]


def changes_since(written: Written, writers: list[Reopened]) -> Changes:
    """Which files have changed, and where the open ones ended."""
    changes = Changes([] if written.final else [Run(written.time_ns)])
    for path, saved in written.signatures.items():
        if signature(path) != saved:
            changes.add(Name(path, None, obstacle=NO_LOG))
    for writer in writers:
        path, size, digest, modified = writer.content
        if (now := node_at(path)) is None:
            continue
        was = dataclasses.replace(now, size=size, mtime_ns=modified)
        can_cut = writer.appends and not written.final
        changes.add(Original(was, digest))
        changes.add(Name(path, was, is_held=writer.appends, obstacle=NO_LOG * (now != was and not can_cut)))
    return changes
