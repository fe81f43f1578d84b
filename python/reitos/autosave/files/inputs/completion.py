"""Completes the record of inputs at a savepoint, and returns it in its stored form.

It drops what the loop reads itself and what has turned out to be output, lists the folders, and takes digests.
It reads a bounded amount, so most files of a large data set are known only by their sizes and times. While the
record is unchanged, every savepoint gets the same objects, which the store keeps once.
"""

from __future__ import annotations

import itertools

from reitos.autosave.files import events
from reitos.autosave.files.inputs import file_states
from reitos.autosave.files.inputs.file_states import FileState
from reitos.autosave.files.inputs.recorder import Recorder
from reitos.autosave.files.inputs.sites import is_read_by_loop
from reitos.state.common import fingerprints
from reitos.state.common.fingerprints import MISSING
from reitos.state.process import ambient, secret_files, secret_values

WATCHED_MAX = 200  # files, and folders, that each savepoint examines again
DIGESTS_MAX = 1000  # files in a cell; the others are known by their sizes and times
LARGE_BYTES = 16 << 20  # such files get a digest all the same
HASHED_BYTES_MAX = 128 << 20  # in a cell; further files are sampled


class Completion:
    """For one run of a cell, which has started at `started_ns`."""

    def __init__(self, recorder: Recorder, started_ns: int) -> None:
        self.outdated: set[str] = set()  # paths whose changes the user has declined; they keep their entries
        self._recorder = recorder
        self._started_ns = started_ns
        self._revision = -1
        self._text = ""
        self._contents: dict[str, bytes] = {}
        self._digests_left = DIGESTS_MAX
        self._budget = fingerprints.Budget(HASHED_BYTES_MAX)

    def capture(self) -> tuple[str, dict[str, bytes]]:
        """Returns the encoded record, and the contents of the small files."""
        recorder = self._recorder
        recorder.take_deferred()
        recorder.adopt_summary()
        record = recorder.record
        self._drop_outputs()
        if not record.is_incomplete and not all(site.is_in_loop for site in list(recorder.overflowed)):
            record.is_incomplete = True
            recorder.revision += 1
        if self._revision != recorder.revision:
            self._revision = recorder.revision
            self._complete_files()
            self._complete_folders()
            self._text = record.encode()
        contents = {}
        if not ambient.excluded:  # an excluded variable may have come from any file
            contents = {path: data for path, data in self._contents.items()
                        if not secret_values.is_in_bytes(data)}
        return self._text, contents

    def _drop_outputs(self) -> None:
        """Forgets what native code, a child or another rank has changed. An edited text stays an input."""
        record = self._recorder.record
        for path, state in list(itertools.islice(record.files.items(), WATCHED_MAX)):
            now = FileState.examine(path)
            if path in self.outdated or state.has_signature_of(now):
                continue
            is_edit = file_states.is_text(path) and now is not None and now.mtime_ns >= self._started_ns
            if state.size == MISSING or not is_edit:
                record.files.pop(path, None)
                self._recorder.revision += 1
        for path, folder in list(itertools.islice(record.folders.items(), WATCHED_MAX)):
            if path not in self.outdated and file_states.folder_time(path) != folder.mtime_ns:
                del record.folders[path]
                self._recorder.revision += 1

    def _complete_files(self) -> None:
        files = self._recorder.record.files
        excluded = (events.open_for_writing() - events.open_databases()) | secret_files.named_by_environment()
        self._contents = {}
        for path, state in files.copy().items():
            if path in excluded or is_read_by_loop(state.sites):
                files.pop(path, None)
                continue
            if not state.digest and state.size != MISSING:
                self._take_digest(path, state)
            if state.contents is not None:
                self._contents[path] = state.contents

    def _take_digest(self, path: str, state: FileState) -> None:
        if state.contents is None:
            if not self._digests_left and state.size <= LARGE_BYTES:
                return
            if not state.has_signature_of(FileState.examine(path)):
                return
            self._digests_left = max(0, self._digests_left - 1)
            self._recorder.copy_if_small(path, state)
        if state.contents is not None:
            state.digest, has_secret = file_states.digest_contents(path, state.contents)
            if has_secret:
                state.contents = None
        else:
            state.digest = self._budget.take(path, state.size)

    def _complete_folders(self) -> None:
        folders = self._recorder.record.folders
        for path, state in folders.copy().items():
            if is_read_by_loop(state.sites):
                del folders[path]
                continue
            if state.names is None and file_states.folder_time(path) == state.mtime_ns:
                state.names = fingerprints.list_folder(path)
            if state.names is None:
                del folders[path]
