"""Describes the files that a run has written, so that their content can be recognized later.

Each savepoint stores the size, the modification time and a checksum of each output. It reads only the files
that have no checksum yet, and at most READ_BYTES_MAX of them. A file that does not fit, or cannot be read, is
known by its size and time alone.
"""

from __future__ import annotations

import os
import re
import struct
import tempfile
import zlib
from typing import NamedTuple

from reitos.autosave.files import events
from reitos.state.common.fingerprints import read
from reitos.state.common.ignored_paths import TEMPORARY, is_incidental
from reitos.state.process.moved_folder import is_below

READ_BYTES_MAX = 16 << 20  # per savepoint
SECOND_NS = 10 ** 9
ZIP_END = struct.Struct("<4s12xI2x")  # the end of central directory record: signature, and directory's offset
ZIP_SIGNATURE = b"PK\x05\x06"
GENERATED_NAME = re.compile(r"(tmp|torchelastic_)[a-z0-9_]{8}")  # by the tempfile module


class Output(NamedTuple):
    """A file as it was at a savepoint, which stores these fields as a list."""

    size: int
    mtime_ns: int
    checked_from: int = 0
    checksum: int | None = None  # CRC-32 of the bytes from `checked_from` to `size`

    def has_signature(self, size: int, mtime_ns: int) -> bool:
        """Returns whether these are the saved size and time. tar and scp keep only whole seconds."""
        return size == self.size and mtime_ns in (self.mtime_ns, self.mtime_ns // SECOND_NS * SECOND_NS)

    def has_checksum(self, path: str) -> bool:
        """Returns whether the file is known to start with the saved content. Raises OSError."""
        if self.checksum is None:
            return False
        return zlib.crc32(read(path, self.checked_from, self.size)) == self.checksum


def is_result(path: str) -> bool:
    """Returns False for scratch files and libraries' settings, which come and go between runs."""
    if is_incidental(path):
        return False
    if is_below(path, os.getcwd()):
        return True
    if path.startswith(os.path.realpath(os.path.expanduser("~")) + "/."):
        return False
    # gettempdir() would deadlock here if the program's own first call of it is what has opened the file.
    chosen = [tempfile.tempdir, *map(os.environ.get, ("TMPDIR", "TEMP", "TMP"))]
    for root in [os.path.realpath(os.fsdecode(folder)) for folder in (*chosen, *TEMPORARY) if folder]:
        top = os.path.relpath(path, root).partition(os.sep)[0]
        if GENERATED_NAME.match(top) and not is_below(os.getcwd(), os.path.join(root, top)):
            return False
    return True


def _find_checked_start(path: str, size: int) -> int:
    """Returns the offset from which a checksum identifies the whole file.

    A zip archive, which torch.save() and numpy.savez() write, ends with a directory of its members' checksums.
    """
    if size < ZIP_END.size:
        return 0
    end = read(path, size - ZIP_END.size, size)
    if len(end) != ZIP_END.size:
        return 0
    signature, offset = ZIP_END.unpack(end)
    if signature != ZIP_SIGNATURE or offset >= size:
        return 0
    return int(offset)


class Outputs:
    """The outputs of one execution, as of its last savepoint."""

    def __init__(self) -> None:
        self._known: dict[str, Output] = {}

    def capture(self, signatures: dict[str, list[int]]) -> dict[str, list[int | None]]:
        """Returns the fields of each Output by path. signatures: see stored.Written."""
        before = self._known
        self._known = {}
        for path, signature in signatures.items():
            if not signature:  # it has just been removed
                continue
            if path in before and before[path].has_signature(*signature):
                self._known[path] = before[path]
            else:
                self._known[path] = Output(*signature)
        self._add_checksums()
        return {path: list(output) for path, output in self._known.items()}

    def _add_checksums(self) -> None:
        paths = {path for path, output in self._known.items() if output.checksum is None}
        if not paths:
            return
        paths -= events.open_for_writing()  # closing a second descriptor would release the process's locks
        bytes_left = READ_BYTES_MAX
        for path in sorted(paths, key=lambda path: self._known[path].size):
            output = self._known[path]
            try:
                start = _find_checked_start(path, output.size)
                if output.size - start > bytes_left:
                    continue
                content = read(path, start, output.size)
            except OSError:  # its size and time still identify it
                continue
            bytes_left -= len(content)
            self._known[path] = output._replace(checked_from=start, checksum=zlib.crc32(content))
