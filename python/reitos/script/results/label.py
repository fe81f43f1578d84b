"""The part of a version's record that makes it the result of a command (docs/internals/formats.md)."""

from __future__ import annotations

import hashlib
import json
import os
import time
from dataclasses import asdict, astuple, dataclass
from typing import Any

from reitos.autosave.saving.timeline.execution import Ask
from reitos.carry.origin import Origin
from reitos.state.daemon.link import Refusal

FORMAT = 1
FIELD = "result"  # in the record's `cell`
VERSIONS_MAX = 1000  # that are searched


def identify_command(*parts: object) -> str:
    """Returns a digest of the working directory and of whatever else makes two commands the same."""
    return hashlib.sha256(json.dumps([os.getcwd(), *parts]).encode()).hexdigest()


@dataclass(frozen=True)
class Label:
    command: str  # see identify_command()
    run: str  # the key of a script's savepoints
    origin: Origin
    host: str
    time: float

    @classmethod
    def of_this_run(cls, command: str, run: str, origin: Origin) -> Label:
        return cls(command, run, origin, os.uname().nodename, time.time())

    def add_to(self, record: dict[str, Any]) -> dict[str, Any]:
        """Returns a version's record with this label. It is JSON text, because a path need not be UTF-8."""
        text = json.dumps({**asdict(self), "origin": astuple(self.origin), "format": FORMAT})
        return {**record, "cell": {**record["cell"], FIELD: text}}

    @classmethod
    def read(cls, ask: Ask, version: int) -> Label | None:
        """Returns None if the version has none, or one of a later format."""
        fields = json.loads(ask("show", version=version)[0].get("cell", {}).get(FIELD, "{}"))
        if fields.get("format") != FORMAT:
            return None
        return cls(fields["command"], fields["run"], Origin(*fields["origin"]), fields["host"], fields["time"])


def find_latest(ask: Ask, command: str) -> tuple[int, Label] | None:
    """Returns the version and the label of the command's last result. Raises Refusal or Closed."""
    try:
        versions = ask("log", limit=VERSIONS_MAX)[0]["versions"]
    except Refusal as error:
        if error.is_absence:
            return None
        raise
    for entry in versions:
        if entry.get("status") != "ok" or "autosave" in entry:
            continue
        label = Label.read(ask, entry["version"])
        if label and label.command == command:
            return entry["version"], label
    return None
