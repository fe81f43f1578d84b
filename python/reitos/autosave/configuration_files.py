"""Names the configuration files that were read before a savepoint and have changed, when the cell continues.

The continued code keeps the values that it read then, which a user who has edited the file does not expect.
A savepoint holds a checksum of each file that its cell has read, taken at the first savepoint after the read.
Earlier cells' versions have only each input's size and modification time. Files that the code itself wrote are
left out. Nothing here can keep a cell from being saved or continued.
"""

from __future__ import annotations

import os
import re
import stat
import sysconfig
import zlib
from collections.abc import Callable, Iterator
from typing import Any

from reitos.state.common import audit_events, mark
from reitos.state.common.ignored_paths import is_output
from reitos.state.common.restored import abridged
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.process import moved_folder
from reitos.state.saving import effects
from reitos.wording.messages import message

Ask = Callable[..., tuple[dict[str, Any], list[int]]]
Checksums = dict[str, int | None]  # by absolute path; None if the cell writes the file

NAME = re.compile(r"\.(ya?ml|json[c5]?|toml|ini|cfg|conf|gin|properties|env)$|/\.env\.[^/]+$", re.I)
NOT_USERS = re.compile(r"/(dev|proc|sys)/|.*/(site|dist)-packages/")
BYTES_MAX = 256 << 10
ANCESTORS_MAX = 200


def _is_configuration(path: str) -> bool:
    if not NAME.search(path) or NOT_USERS.match(path):
        return False
    return not path.startswith(os.path.join(sysconfig.get_path("stdlib"), ""))


def _status(path: str) -> os.stat_result | None:
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status if stat.S_ISREG(status.st_mode) else None


def _checksum(path: str) -> int | None:
    """It has 32 bits, so that it does not give away a password in the file."""
    status = _status(path)
    if status is None or status.st_size > BYTES_MAX:
        return None
    try:
        with open(path, "rb") as file:
            return zlib.crc32(file.read(BYTES_MAX))
    except OSError:
        return None


def _locate(path: str) -> str:
    """A script may have changed its directory since it opened a relative path."""
    if not os.path.exists(path):
        path = os.path.join(mark.script_folder, path)
    return os.path.realpath(path) if os.path.isabs(path) or os.path.exists(path) else ""


def _earlier_inputs(ask: Ask, version: int) -> Iterator[tuple[str, list[int]]]:
    """The last read of each file by the cells up to `version`, unless one of them wrote the file afterwards."""
    decided: set[str] = set()
    for cell in ask("history", version=version, limit=ANCESTORS_MAX)[0]["versions"]:
        files = cell.get("files", {})
        for path, signature in files.get("inputs", {}).items():
            if path not in decided and _is_configuration(path) and 0 <= signature[0] <= BYTES_MAX:
                yield path, signature
        decided.update(files.get("inputs", ()), files.get("written", ()))


class ConfigurationFiles:
    """For one run of a cell, on the main thread."""

    def __init__(self, watch: effects.Watch) -> None:
        self._watch = watch
        self._checksums: Checksums = {}
        self._examined: set[tuple[str, str]] = set()  # notes of the audit hook

    def _is_written(self, path: str) -> bool:
        return path in self._checksums and self._checksums[path] is None

    def capture(self) -> Checksums:
        notes = [(event, os.fsdecode(path)) for event, path in list(self._watch.notes)
                 if isinstance(path, (str, bytes)) and NAME.search(os.fsdecode(path))]
        for event, opened in notes:
            if (event, opened) in self._examined:
                continue
            path = _locate(opened)
            self._examined.update([(event, opened), (effects.READ, path)])  # the checksum reads it too
            if not _is_configuration(path):
                continue
            if event in audit_events.CHANGING:
                self._checksums[path] = None
            elif event == effects.READ and not self._is_written(path):
                if (checksum := _checksum(path)) is not None:
                    self._checksums[path] = checksum
        return dict(self._checksums)

    def resume(self, saved: Checksums | None, ask: Ask, parent: int | None) -> list[str]:
        """Takes the result of capture(), which older savepoints lack, and the version before the cell."""
        saved = {moved_folder.after_arrival(path): checksum for path, checksum in (saved or {}).items()}
        self._checksums = dict(saved)
        changed = [path for path in saved if not self._is_written(path) and _checksum(path) != saved[path]]
        if moved_folder.carried:  # another machine makes its own caches
            changed = list(filter(is_output, changed))
        notes: list[str] = []
        try:
            for path, signature in _earlier_inputs(ask, parent) if parent else ():
                status = _status(path)
                is_same = status is not None and [status.st_size, status.st_mtime_ns] == signature
                if not is_same and os.path.realpath(path) not in saved:
                    changed.append(path)
        except (Refusal, Closed) as error:
            notes.append(message("configuration-not-checked", why=error))
        if changed:
            names = abridged([path.removeprefix(os.path.join(os.getcwd(), "")) for path in sorted(changed)])
            notes.append(message("configuration-changed", files=names))
        return notes
