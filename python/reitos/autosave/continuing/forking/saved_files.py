"""Reads the files of another run as they were at its savepoint, and changes none of them.

The content is in the file itself, in the start of a file that has grown, or in the savepoint's undo log. The
run may be writing meanwhile. Its log records each change before it happens, so a copy is checked once it is
complete, and taken again with the newer log if the check fails.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from typing import BinaryIO

from reitos.autosave.files import first_states, journal
from reitos.autosave.files.checks import evidence
from reitos.autosave.files.checks.outputs import Output
from reitos.autosave.files.nodes import FILE, Node, node_at, survey
from reitos.autosave.files.records import IGNORED, Changes
from reitos.autosave.files.rewind import shown
from reitos.autosave.files.stored import Written
from reitos.autosave.files.undo_log import OVERFLOW
from reitos.autosave.files.undo_steps import homes_of, kept_link
from reitos.state.common import file_prefix
from reitos.state.objects.open_files import Content
from reitos.wording.messages import message

COPY_TRIES = 3


def _copy_start(source: str, size: int, target: BinaryIO) -> bool:
    """Replaces the target's content with the first bytes of a file. Returns whether it had that many."""
    target.seek(0)
    target.truncate()
    with open(source, "rb") as file:
        while size and (block := file.read(min(size, shutil.COPY_BUFSIZE))):  # type: ignore[attr-defined]
            size -= target.write(block)
    target.flush()
    return size == 0


class SavedFiles:
    """`written` is the savepoint's record of its files, and `log` its undo log's folder."""

    def __init__(self, written: Written, log: str | None) -> None:
        self._log = log
        self._changes = Changes()
        self._homes: dict[str, list[str]] = {}
        self.read_log()
        self.time_ns: int = min(self._changes.runs, default=written.time_ns)
        self._outputs = {path: Output(*fields) for path, fields in written.outputs.items() if fields}
        self._open: dict[str, Content] = {}
        self.first = first_states.read_saved(written.first, self._changes)

    def read_log(self) -> None:
        """Learns what the run has changed by now."""
        self._changes = evidence.read_log(self._log, None) or self._changes
        self._homes = homes_of(self._changes, survey(self._changes.names))

    def note_open(self, content: Content) -> None:
        """Records a file that the savepoint holds open. It was flushed after the outputs were listed."""
        self._open[content[0]] = content

    def is_open(self, path: str) -> bool:
        """Returns whether the savepoint holds the file open for writing."""
        return path in self._open

    def list_earlier(self) -> set[str]:
        """Returns the files that the run is known to have written before the savepoint."""
        return {*self._outputs, *self._open}

    def list_later(self) -> set[str]:
        """Returns the paths that the run is known to have changed since."""
        return self._changes.names.keys() - {OVERFLOW}

    def is_ignored(self, path: str) -> bool:
        """Returns whether it is a console log, or a library's own file."""
        return path in self._changes.places[IGNORED]

    def describe(self, path: str) -> Node | None:
        """Returns what the path named at the savepoint. For an unrecorded file, that is only a guess."""
        name = self._changes.names.get(path)
        node = name.was if name else node_at(path)
        mode = node.mode if node and node.kind == FILE else 0o644
        if node and (copy := self._find_database_copy(path)):
            return Node(FILE, mode, size=os.path.getsize(copy), mtime_ns=node.mtime_ns)
        if path in self._open:
            _, size, _, mtime_ns = self._open[path]
            return Node(FILE, mode, size=size, mtime_ns=mtime_ns)
        if output := self._outputs.get(path):
            return Node(FILE, mode, size=output.size, mtime_ns=output.mtime_ns)
        return node

    def _find_database_copy(self, path: str) -> str | None:
        """SQLite has made such a copy, so it has the saved rows, but not the saved bytes."""
        original = self._changes.original_of(path)
        if original and original.is_database and original.copy and self._log:
            return os.path.join(self._log, original.copy)
        return None

    def _list_candidates(self, path: str) -> Iterator[str]:
        original = self._changes.original_of(path)
        if original and self._log:
            if original.copy:
                yield os.path.join(self._log, original.copy)
            if link := kept_link(original, self._log):
                yield link
            yield from self._homes.get(original.node.inode, ())
        yield path
        # What native code or a child has destroyed last is in the journal, until the run itself has read that.
        for folder in journal.list_folders_for(self._log) if self._log else ():
            yield from (each.kept for each in journal.peek(folder)[0]
                        if each.kept and path in (each.change.path, each.change.target))

    def _has_content(self, candidate: str, path: str, saved: Node) -> bool:
        """Returns whether the candidate starts with what the path had at the savepoint."""
        now = node_at(candidate)
        if now is None or now.kind != FILE or now.size < saved.size:
            return False
        if candidate == self._find_database_copy(path):
            return True
        if path not in self._open and path not in self._outputs and saved.mtime_ns > self.time_ns:
            return False
        if (now.size, now.mtime_ns) == (saved.size, saved.mtime_ns):
            return True
        output = self._outputs.get(path)
        if output and output.size == saved.size and output.checksum is not None:
            return output.has_checksum(candidate)
        original = self._changes.original_of(path)
        # A digest covers only both ends, so it cannot vouch for a file that has been overwritten since.
        if original and original.obstacle:
            return False
        if original and original.copy and os.path.basename(candidate) != original.copy:
            return False
        if path in self._open:
            return file_prefix.matches(candidate, saved.size, self._open[path][2])
        if original is None or (original.node.size, original.node.mtime_ns) != (saved.size, saved.mtime_ns):
            return False
        return file_prefix.matches(candidate, saved.size, original.digest)

    def _find_source(self, path: str, saved: Node) -> str | None:
        """Returns a file that starts with the saved content, if there is one. Raises OSError."""
        for candidate in self._list_candidates(path):
            try:
                if self._has_content(candidate, path, saved):
                    return candidate
            except FileNotFoundError:  # the run has just removed it
                continue
        return None

    def find_source(self, path: str, saved: Node) -> str | None:
        """Returns what _find_source() does, also if the run has changed the file since its log was read."""
        if source := self._find_source(path, saved):
            return source
        if path not in self._changes.names or self._changes.original_of(path):
            self.read_log()
        return self._find_source(path, saved)

    def copy(self, path: str, saved: Node, target: BinaryIO) -> None:
        """Writes the saved content of a file. `saved` is the result of describe(). Raises OSError."""
        if not saved.size:
            return
        for _ in range(COPY_TRIES):
            source = self.find_source(path, saved)
            try:
                if source is None or not _copy_start(source, saved.size, target):
                    continue
                if self._has_content(source, path, saved):
                    return
            except FileNotFoundError:  # the run has just removed it, and its log then has it
                continue
        raise OSError(message("fork-file-changed", path=shown(path)))
