"""When a file that native code holds open, such as a database, may be saved as its path and opened again.

The file's content is not saved: a restore finds what was last committed or flushed. Reopening never creates or
truncates a file, and a trial restore opens none that the kernel has open for writing.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Callable, Iterator

from reitos.state.common import locked_files
from reitos.state.common.errors import Unsaveable, restore_notes
from reitos.wording.stored_reasons import stored_reason

is_trial = False  # set by the scratch process of a trial restore
is_copy = False  # set while an earlier value is loaded only to be compared
is_rebuilding = False  # set while a savepoint is loaded into the objects of a repeated set-up
is_rewindable = False  # set while a running cell takes a savepoint
caches_cells = False  # set by reitos.repeat, whose skipped cells would not repeat their writes
before_reopening: Callable[[str], None] | None = None  # while a fork loads; it may raise PermissionError

_reopened: set[str] = set()  # real paths of files and folders


@contextlib.contextmanager
def rebuilding() -> Iterator[None]:
    """Sets is_rebuilding within the block."""
    global is_rebuilding
    is_rebuilding = True
    try:
        yield
    finally:
        is_rebuilding = False


def note_reopened(path: str) -> None:
    """Records that a saved object opens this file or folder again, and takes the library's locks on it."""
    _reopened.add(os.path.realpath(path))


def is_reopened(path: str) -> bool:
    """Returns whether note_reopened() was called for this real path, or for its folder."""
    return path in _reopened or os.path.dirname(path) in _reopened


def require_reopenable(kind: str, path: str, is_writable: bool) -> None:
    """A continued cell would repeat its writes since the savepoint, which nothing can undo."""
    if caches_cells or (is_writable and is_rewindable):
        raise Unsaveable(stored_reason("unsaved-native-file", kind=kind, path=path))
    if not os.path.exists(path):
        raise Unsaveable(stored_reason("unsaved-native-file-moved", kind=kind, path=path))
    note_reopened(path)


def require_present(kind: str, path: str) -> None:
    if before_reopening:
        before_reopening(path)
    if not os.path.exists(path):
        raise FileNotFoundError(f"the {kind} {path} is missing")
    note_reopened(path)


def access_modes(path: str) -> set[int]:
    """O_RDONLY and so on, of this process's descriptors. Opening and closing one would release its locks."""
    modes = set()
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):  # the one that lists them
            if os.readlink(f"/proc/self/fd/{name}") == path and not locked_files.is_lingering(int(name)):
                modes.add(fcntl.fcntl(int(name), fcntl.F_GETFL) & os.O_ACCMODE)
    return modes


def report_loss(text: str) -> None:
    """For a restore function. It fails a trial restore, so that sleep does not cause the loss."""
    if is_trial:
        raise Unsaveable(text.removesuffix("."))
    restore_notes.add(text)
