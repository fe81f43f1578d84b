"""The record of what a program has read, and its stored form."""

from __future__ import annotations

import itertools
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.files.inputs.file_states import FileState, FolderState
from reitos.autosave.files.inputs.sites import (
    BEFORE_LOOPS,
    LOOP,
    SET_UP,
    Site,
    is_read_by_loop,
    only_feeds_set_up,
)
from reitos.state.process import secret_values
from reitos.state.process.moved_folder import after_move

SUMMARY_MAX = 200  # files, and folders


@dataclass(slots=True)
class Variable:
    value: str | None  # as the process got it
    sites: tuple[Site, ...] = (SET_UP,)
    readers: set[tuple[str, int]] = field(default_factory=set)  # the file and line of each read in this process
    was_computed_with: bool = False  # an earlier process may have used it for more than pacing

    def only_paces_loop(self, name: str) -> bool:
        """Returns whether only the loop has read this variable, and only to sleep or to end the run."""
        from reitos.autosave.files.inputs import pacing
        if self.was_computed_with or not is_read_by_loop(self.sites):
            return False
        return all(pacing.is_pacing(name, *reader) for reader in self.readers.copy())


def is_secret(name: str, value: str | None) -> bool:
    return value is not None and secret_values.is_secret_variable(name, value)


@dataclass
class Record:
    """Paths are absolute. Other threads may add entries, so loops take a copy."""

    variables: dict[str, Variable] = field(default_factory=dict)
    prefixes: set[str] = field(default_factory=set)  # a new variable whose name starts so would be read
    files: dict[str, FileState] = field(default_factory=dict)
    folders: dict[str, FolderState] = field(default_factory=dict)
    is_incomplete: bool = False

    def encode_variables(self) -> dict[str, tuple[str | None, bool]]:
        """Returns the value of each variable that is no secret, and whether the loop reads it again."""
        return {name: (variable.value, is_read_by_loop(variable.sites))
                for name, variable in self.variables.copy().items() if not is_secret(name, variable.value)}

    def encode(self, is_summary: bool = False) -> str:
        """Returns all but the files' contents, as one text, which is cheap to save again.

        A summary has only the first files and folders, and no listings.
        """
        limit = SUMMARY_MAX if is_summary else None
        files = {path: [state.size, state.mtime_ns, state.digest]
                 for path, state in list(itertools.islice(self.files.items(), limit))}
        folders = {path: [state.mtime_ns, None if is_summary else state.names]
                   for path, state in list(itertools.islice(self.folders.items(), limit))}
        paces = [name for name, variable in self.variables.copy().items() if variable.only_paces_loop(name)]
        kinds: list[Mapping[str, Variable | FileState | FolderState]]
        kinds = [self.variables, self.files, self.folders]
        early = [name for entries in kinds
                 for name, entry in list(itertools.islice(entries.items(), SUMMARY_MAX))
                 if only_feeds_set_up(entry.sites)]
        return json.dumps({"files": files, "folders": folders, "variables": self.encode_variables(),
                           "prefixes": sorted(self.prefixes), "incomplete": self.is_incomplete,
                           "pacing": paces, "before_loops": early})

    @classmethod
    def decode(cls, text: str, contents: dict[str, bytes]) -> Record:
        """Returns the record with the paths of this machine."""
        fields: dict[str, Any] = json.loads(text)
        record = cls(prefixes=set(fields["prefixes"]), is_incomplete=fields["incomplete"])
        for name, (value, is_in_loop) in fields["variables"].items():
            record.variables[name] = Variable(value, (LOOP if is_in_loop else SET_UP,),
                                              was_computed_with=name not in fields.get("pacing", ()))
        for path, (size, mtime_ns, digest) in fields["files"].items():
            record.files[after_move(path)] = FileState(size, mtime_ns, digest, contents.get(path))
        for path, (mtime_ns, names) in fields["folders"].items():
            record.folders[after_move(path)] = FolderState(mtime_ns, names)
        for name in fields.get("before_loops", ()):
            path = after_move(name)
            if entry := record.variables.get(name) or record.files.get(path) or record.folders.get(path):
                entry.sites = (BEFORE_LOOPS,)
        return record

    def update(self, other: Record) -> None:
        self.variables.update(other.variables)
        self.prefixes.update(other.prefixes)
        self.files.update(other.files)
        self.folders.update(other.folders)
        self.is_incomplete = other.is_incomplete
