"""Connects the files that a savepoint holds open with the undo.

Loading the savepoint reopens them before the undo has run, when a rotated log or a processed input has another
name or none. They are opened where they are, and bound to their own path afterwards.
"""

from __future__ import annotations

import os
from collections.abc import Iterable

from reitos.autosave.files import import_writers
from reitos.autosave.files.nodes import FILE, node_at, survey
from reitos.autosave.files.undo_steps import homes_of, kept_link
from reitos.autosave.files.undo_log import UndoLog
from reitos.state.common import file_prefix
from reitos.state.objects.open_files import Content, Reopened


def locate(content: Content, logs: Iterable[UndoLog]) -> str:
    """A path of the file that had this content at a savepoint, or of a copy of it."""
    path, size, _, modified = content
    for log in logs:
        name = log.changes.names.get(path)
        if name is None or name.was is None or (name.was.size, name.was.mtime_ns) != (size, modified):
            continue
        original = log.changes.originals[name.was.inode]
        if log.changes.living_original(node_at(path)) is original:
            return path
        homes = homes_of(log.changes, survey(log.changes.names)).get(name.was.inode, ())
        copy = os.path.join(log.folder, original.copy) if original.copy else None
        return next(iter(homes), None) or kept_link(original, log.folder) or copy or path
    return path


def bind(reopened: Reopened, logs_folder: str) -> None:
    """Call it after the undo. Raises OSError if the file would write into an undo log."""
    file, (path, size, digest, _) = reopened.file, reopened.content
    node = node_at(path)
    is_back = node is not None and node.kind == FILE and file_prefix.matches(path, size, digest)
    is_in_log = reopened.opened.startswith(os.path.join(logs_folder, ""))
    if file is None:  # a memory map
        if is_in_log and not (is_back and os.path.samefile(path, reopened.opened)):
            raise OSError(f"{path} was deleted after the savepoint, and cannot be mapped again")
        return
    if file.closed:
        return
    is_other = is_back and not os.path.samestat(os.stat(path), os.fstat(file.fileno()))
    if is_other or is_in_log and (is_back or file.writable()):
        position = file.tell()
        import_writers.point_at(file.fileno(), path, set())
        file.seek(position)
    if reopened.appends and os.fstat(file.fileno()).st_size != size:
        file.seek(0, os.SEEK_END)  # the saved position would overwrite rows
