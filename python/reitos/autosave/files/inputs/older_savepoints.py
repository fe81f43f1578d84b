"""Checks the settings files of a savepoint that has no record of inputs.

Such a savepoint may have SavedInputs.configuration, with the CRC-32 of each settings file that its cell has
read, or None if the cell wrote the file. The versions of earlier cells have each input's size and time.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Callable, Iterator
from typing import Any

from reitos.autosave.files.inputs import file_states
from reitos.autosave.files.inputs.file_states import SETTINGS_NAME, SMALL_BYTES, FileState
from reitos.autosave.files.rewind import list_files
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.process.moved_folder import after_move
from reitos.wording.messages import message

Ask = Callable[..., tuple[dict[str, Any], list[int]]]

ANCESTORS_MAX = 200
OTHER_CONTENTS = f"{file_states.TEXT} other"  # a digest that no file has


def read_files(checksums: dict[str, int | None]) -> dict[str, FileState]:
    """Returns the entries that a record would have for these files."""
    files = {}
    for saved_path, checksum in checksums.items():
        path = after_move(saved_path)
        state = FileState.examine(path)
        if checksum is None or state is None:
            continue
        if not file_states.is_input_name(path) or not file_states.is_input_folder(os.path.dirname(path)):
            continue
        contents = file_states.read_small(path)
        if contents is None or zlib.crc32(contents) != checksum:
            state = FileState(0, 0, OTHER_CONTENTS)
        files[path] = state
    return files


def _earlier_inputs(ask: Ask, version: int) -> Iterator[tuple[str, FileState]]:
    """Yields the last read of each settings file by the cells up to `version`, unless one wrote it later."""
    decided: set[str] = set()
    for cell in ask("history", version=version, limit=ANCESTORS_MAX)[0]["versions"]:
        files = cell.get("files", {})
        for path, (size, mtime_ns) in files.get("inputs", {}).items():
            if path not in decided and SETTINGS_NAME.search(path) and 0 <= size <= SMALL_BYTES:
                yield path, FileState(size, mtime_ns)
        decided.update(files.get("inputs", ()), files.get("written", ()))


def describe_earlier_cells(ask: Ask, parent: int, checked: set[str]) -> list[str]:
    """Returns a notice on the settings files of earlier cells. A time alone is too little to stop a run."""
    try:
        changed = [path for path, state in _earlier_inputs(ask, parent)
                   if path not in checked and not state.has_signature_of(FileState.examine(path))]
    except (Refusal, Closed) as error:
        return [message("configuration-not-checked", why=error)]
    if not changed:
        return []
    return [message("configuration-changed", files=list_files(sorted(changed)))]
