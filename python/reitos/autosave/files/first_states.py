"""Remembers what each path that a run changes was like before the run, for a set-up that runs again.

The record is part of every savepoint. A folder that the run has created stands for all files in it, so its size
does not grow with the number of checkpoints or samples. Beyond ENTRIES_MAX paths, further ones are not noted.
"""

from __future__ import annotations

import os
import re
import types
from collections.abc import Mapping

from reitos.autosave.files import events
from reitos.autosave.files.events import Change
from reitos.autosave.files.journal import Observed
from reitos.autosave.files.nodes import FILE, Node, node_at, with_parents
from reitos.autosave.files.records import Changes
from reitos.state.common import locked_files
from reitos.state.common.ignored_paths import is_followed
from reitos.state.common.user_code import is_users_frame
from reitos.state.process.moved_folder import after_arrival

CREATED = "created"
DOWNLOADED = "downloaded"  # created, but as an input
PREPARED = "prepared"  # written by a child process, perhaps as an input
ORIGINS = CREATED, DOWNLOADED, PREPARED
UNKNOWN = "unknown"  # it existed, and its contents were not kept

# One of the above, the first contents, or the first size of a file that has only grown.
State = str | bytes | int

ENTRIES_MAX = 20_000
COPY_BYTES_MAX, COPIES_BYTES_MAX = 64 << 10, 1 << 20
DOWNLOADS = re.compile(r"_?(maybe_)?download|urlretrieve")


def is_downloading(frame: types.FrameType | None) -> bool:
    """Returns whether a library's function, or the innermost one of the user's, is named as a download."""
    while frame is not None:
        if DOWNLOADS.match(frame.f_code.co_name) and "train" not in frame.f_code.co_name:
            return True
        if is_users_frame(frame):
            return False
        frame = frame.f_back
    return False


def origin_of(path: str, states: Mapping[str, State]) -> str | None:
    """Returns one of the ORIGINS if the path or a folder above it has one, whichever is nearest."""
    for state in map(states.get, with_parents(path)):
        if isinstance(state, str) and state != UNKNOWN:
            return state
    return None


def read_saved(saved: Mapping[str, State] | None, later: Changes) -> dict[str, State]:
    """Returns a savepoint's record, with the paths that its undo log shows to be created later."""
    states = {after_arrival(path): state for path, state in (saved or {}).items()}
    for path, name in sorted(later.names.items()):
        if name.was is None and path not in states and not origin_of(path, states):
            states[path] = CREATED
    return states


class FirstStates:
    """Of one run, over all its attempts. The caller serializes access."""

    def __init__(self, states: dict[str, State] | None = None) -> None:
        self._states = states or {}
        self._copied_bytes = sum(len(state) for state in self._states.values() if isinstance(state, bytes))
        self._pruned_length = len(self._states)
        self._seen: set[Change] = set()
        self._folders_of_children: set[str] = set()  # those in which no child has written yet

    def before(self, change: Change, caller: types.FrameType | None) -> None:
        """Notes the paths of a change that is about to happen. Raises OSError."""
        if change in self._seen:
            return
        if len(self._seen) >= ENTRIES_MAX:
            self._seen.clear()
        self._seen.add(change)
        if events.precedes_exit(caller):
            return
        _, path, _, target = change.resolve()
        self._note(path, change, caller)
        if target:
            self._note(target, change, caller)

    def after(self, observed: Observed) -> None:
        """Notes a path from the journal. Raises OSError."""
        change, path = observed.change, observed.change.path
        state = self._states.get(path)
        if isinstance(state, (str, bytes)) or len(self._states) >= ENTRIES_MAX:
            return
        if observed.is_childs and change.kind == events.WRITE:
            self._note_prepared(os.path.dirname(path))
        if origin_of(path, self._states):
            return
        if observed.was is not None:
            self._states[path] = self._describe(observed.was, observed.kept, change, state)
        elif state is None and observed.is_childs and change.kind == events.NAME and not os.path.isfile(path):
            self._states[path] = CREATED
            self._folders_of_children.add(path)
        elif state is None:
            self._states[path] = PREPARED if observed.is_childs else CREATED

    def _note_prepared(self, folder: str) -> None:
        """Counts a folder that children have both made and filled as an input, like an unpacked data set.

        A child sees the real files, so a repeated set-up must not be led to make those again.
        """
        for made in self._folders_of_children.intersection(with_parents(folder)):
            self._folders_of_children.remove(made)
            self._states[made] = PREPARED

    def has_created(self, path: str) -> bool:
        """Returns whether the run has created this resolved path, or a folder above it."""
        return origin_of(path, self._states) is not None

    def _note(self, path: str, change: Change, caller: types.FrameType | None) -> None:
        state = self._states.get(path)
        if isinstance(state, (str, bytes)) or len(self._states) >= ENTRIES_MAX or not is_followed(path):
            return
        origin = origin_of(path, self._states)
        if node := node_at(path):
            if origin is None:
                self._states[path] = self._describe(node, path, change, state)
        elif state is None and change.kind != events.REMOVE:
            new = DOWNLOADED if is_downloading(caller) else CREATED
            if new != origin or change.kind == events.NAME:  # a folder's name may be a time stamp
                self._states[path] = new

    def _describe(self, node: Node, path: str, change: Change, first_size: int | None) -> State:
        """Returns the state of a file that existed at the first start. `path` has its contents, if any does."""
        if node.kind != FILE or change.kind == events.CONNECT:
            return UNKNOWN
        size = node.size if first_size is None else first_size
        if change.kind == events.NAME or change.keeps >= size > 0:
            return size
        if not size:
            return b""
        if size > min(COPY_BYTES_MAX, COPIES_BYTES_MAX - self._copied_bytes) or not os.access(path, os.R_OK):
            return UNKNOWN
        self._copied_bytes += size
        with events.muted(), locked_files.reading(path) as file:
            return file.read(size)

    def capture(self) -> dict[str, State]:
        """Returns the record for a savepoint. Now and then, it forgets created paths that are gone again."""
        if len(self._states) > min(2 * self._pruned_length + 100, ENTRIES_MAX - 1):
            self._states = {path: state for path, state in self._states.items()
                            if state not in ORIGINS or os.path.lexists(path)}
            self._pruned_length = len(self._states)
            self._seen.clear()
        return dict(self._states)
