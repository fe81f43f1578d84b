"""Restores the files that a reused cell wrote."""

from __future__ import annotations

import contextlib
import fcntl
import itertools
import os
import time
from dataclasses import dataclass, field
from pathlib import Path

from reitos.audit.cache import Cache, Json
from reitos.audit.host import DIRECTORY, UNKNOWN, Host, list_folder

LEDGER = "written.json"


def is_open_log(path: str) -> bool:
    for fd in list_folder("/proc/self/fd"):
        with contextlib.suppress(OSError):  # closed in the meantime
            is_write_only = fcntl.fcntl(int(fd), fcntl.F_GETFL) & os.O_WRONLY
            if is_write_only and os.readlink(f"/proc/self/fd/{fd}") == path:
                return True
    return False


class MustRun(Exception):
    """The cell cannot be reused; the text says why."""


@dataclass
class FileChanges:
    writes: Json = field(default_factory=dict)  # name -> its entry in the record
    kept: list[str] = field(default_factory=list)  # names that something else has changed
    replaced: list[str] = field(default_factory=list)  # likewise, and in `writes`


class OutputFiles:
    def __init__(self, cache: Cache, host: Host, keeps_changes: bool) -> None:
        self._cache, self._host, self._keeps_changes = cache, host, keeps_changes
        ledger = cache.read_json(LEDGER)
        self._written: dict[str, str] = ledger.get("files", {})  # as the notebook last left them
        self._created: dict[str, float] = ledger.get("created", {})  # when, for those that were absent before
        self._kept: set[str] = set()
        self._was_killed = ledger.get("running", False)  # so a change may be the notebook's own

    def own_tokens(self) -> set[str]:
        """Returns the contents with which the notebook has last left its files."""
        return set(self._written.values())

    def hide_leftovers(self, record: Json, is_latest: bool, earlier: set[str]) -> dict[str, str]:
        """Overrides that remove what the notebook has created since the record's cell started.

        `earlier` has the outputs of the cells before it, which are real inputs. Unless the record `is_latest`,
        only its own outputs are hidden: the others may be from another version of the same cell.
        """
        names = {name for name, when in self._created.items() if when >= record["finished"]} - earlier
        if not is_latest or self._was_killed:
            names &= record["files"].keys()
        hidden: dict[str, str] = {}
        for name in sorted(names, reverse=True):  # a folder after its content
            path = self._host.absolute(name)
            is_intact = self._host.file_token(path) == self._written.get(name)
            if is_intact and all(f"{path}/{child}" in hidden for child in list_folder(path)):
                hidden[path] = ""
        return hidden

    def plan(self, record: Json, pending: dict[str, str], hidden: dict[str, str]) -> FileChanges:
        """`pending` has the tokens of planned writes by path, and is extended. Raises MustRun."""
        own_paths = set(record.get("own_paths", ()))
        changes, tokens = FileChanges(), {}
        for name, entry in record["files"].items():
            path, token = self._host.absolute(name), entry["token"]
            current = self._host.token(f"file:{name}", pending)
            ours = path in pending or current in (self._written.get(name), record["inputs"].get(f"file:{name}"))
            is_leftover = name in own_paths and path in hidden
            needs_absence = entry.get("if_absent") and not is_leftover
            if is_leftover and entry.get("appended_to") == "":  # the cell created it
                entry = {key: value for key, value in entry.items() if key != "appended_to"}
            if entry.get("may_empty") and not is_leftover and self._has_other_files(path, record, pending):
                raise MustRun(f"folder {name} has files that the cell may delete")
            if "appended_to" in entry:
                token = token if current == entry["appended_to"] else UNKNOWN
            elif current == token:
                continue
            elif current and token and (needs_absence or DIRECTORY in (current, token)):
                raise MustRun(f"file {name} changed")
            elif current not in ("", DIRECTORY) and not ours:
                if self._was_killed:
                    raise MustRun(f"a killed run may have changed {name}")
                (changes.kept if self._keeps_changes else changes.replaced).append(name)
                if self._keeps_changes:
                    continue
            if entry["pieces"] is None:
                raise MustRun(f"file {name} was too large to cache")
            self._cache.verify(entry["pieces"])
            changes.writes[name] = entry
            tokens[path] = tokens[os.path.realpath(path) if token else path] = token
        pending.update(tokens)
        return changes

    def _has_other_files(self, folder: str, record: Json, pending: dict[str, str]) -> bool:
        """Whether the folder contains, or is about to contain, anything that this cell does not write."""
        own = set(map(self._host.absolute, record["files"]))
        planned = (path for path, token in pending.items() if token and path.startswith(folder + "/"))
        return any(str(path) not in own for path in itertools.chain(planned, Path(folder).rglob("*")))

    def restore(self, changes: FileChanges) -> None:
        for name, entry in sorted(changes.writes.items(), reverse=True):  # a folder after its content
            path = self._host.absolute(name)
            if entry["token"] == DIRECTORY:
                os.makedirs(path, exist_ok=True)
            elif entry["token"]:
                self._restore_file(os.path.realpath(path), entry)
                self._host.file_token(path)  # a cell that updates it needs to know its content beforehand
            elif os.path.islink(path) or os.path.isfile(path):
                os.unlink(path)
            elif os.path.isdir(path) and not os.listdir(path):
                os.rmdir(path)
        self._kept.update(changes.kept)
        if changes.writes:
            self.note_written(changes.writes, {})
            self.save(self._was_killed)

    def _restore_file(self, path: str, entry: Json) -> None:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        # A new file in place of an open log would not receive the text of later cells.
        if "appended_to" in entry or is_open_log(path):
            with open(path, "ab" if "appended_to" in entry else "wb") as file:
                file.writelines(map(self._cache.get, entry["pieces"]))
            return
        temporary = f"{os.path.dirname(path)}/.reitos-{os.urandom(8).hex()}.tmp"
        try:
            with open(temporary, "xb") as file:
                os.fchmod(file.fileno(), entry["mode"])
                file.writelines(map(self._cache.get, entry["pieces"]))
            os.replace(temporary, path)
        finally:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(temporary)

    def note_written(self, files: Json, inputs: dict[str, str]) -> None:
        for name, entry in files.items():
            appended = "appended_to" in entry
            if name in self._kept and (appended or f"file:{name}" in inputs):
                continue  # it still contains the user's changes
            self._kept.discard(name)
            self._written[name] = (
                self._host.file_token(self._host.absolute(name)) if appended else entry["token"]
            )

    def note_created(self, sizes: dict[str, int | None]) -> None:
        """`sizes` are those of written files beforehand; None if absent."""
        self._created.update((name, time.time()) for name, size in sizes.items() if size is None)

    def save(self, running: bool) -> None:
        self._cache.write_json(LEDGER, {"files": self._written, "created": self._created, "running": running})
