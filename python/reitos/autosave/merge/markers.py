"""The version that records a `%reitos continue` or `%reitos open`, and holds the state from just before it.

It is an ordinary savepoint whose source is the command. It stays the kernel's version until the continued cell
ends, so a crash restores the later changes, and continuing then repeats the same choice. The cell's own
versions have the same start time, which tells them from those of later cells.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from reitos.autosave import command
from reitos.autosave.command import Command

CONTINUE, OPEN = "continue", "open"
COMMENT = "  # the state before it"


@dataclass(frozen=True)
class Marker:
    verb: str
    request: Command

    @property
    def savepoint(self) -> int:
        assert self.request.version is not None
        return int(self.request.version)

    def source(self) -> str:
        words = ["%reitos", self.verb, str(self.savepoint)]
        if self.request.as_saved:
            words.append(command.AS_SAVED)
        if self.request.rerun:
            words += command.RERUN, ",".join(map(str, self.request.rerun))
        return " ".join(words) + COMMENT


def read(version: dict[str, Any]) -> Marker | None:
    """Takes an entry of the queries "log" or "history"."""
    summary = version.get("summary", "")
    if version.get("kind") != "savepoint" or not summary.endswith(COMMENT):
        return None
    words = summary.removesuffix(COMMENT).split()
    if words[:2] not in (["%reitos", CONTINUE], ["%reitos", OPEN]):
        return None
    request = command.parse_words(words[2:])
    return Marker(words[1], request) if request and request.version else None


def find_pending(log: dict[str, Any], after: int) -> tuple[int, Marker] | None:
    """The kernel's last marker and its version, if that is later than `after` and its cell has not finished."""
    entries = {entry["version"]: entry for entry in log["versions"]}
    entry, finished = entries.get(log["head"]), set()
    while entry and entry["version"] > after:
        if marker := read(entry):
            if marker.verb == CONTINUE and entry["started"] in finished:
                return None
            return entry["version"], marker
        if entry.get("kind") == "cell" and entry["status"] == "ok":
            finished.add(entry["started"])
        entry = entries.get(entry["parent"])
    return None
