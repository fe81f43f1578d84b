"""The version that records a `%reitos continue` or `%reitos open`, and holds the state from just before it.

It is an ordinary savepoint whose source is the command. It stays the kernel's version until the continued cell
ends, so a crash restores the later changes, and continuing then repeats the same choice. The cell's own
versions have the same start time, which tells them from those of later cells. A second line names the run,
because to any other run the command and its cell are later cells.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

CONTINUE, OPEN = "continue", "open"
AS_SAVED, RERUN = "--as-saved", "--rerun"
COMMENT = "  # the state before it"
RUN = "\n# of the run "
SOURCE = re.compile(rf"%reitos ({CONTINUE}|{OPEN}) (\d+)( {AS_SAVED})?(?: {RERUN} (\d+(?:,\d+)*))?{COMMENT}")


@dataclass(frozen=True)
class Marker:
    verb: str
    savepoint: int
    as_saved: bool
    rerun: tuple[int, ...]
    run: str = ""  # the key of the savepoint's execution, if that is known

    def is_of_other_run(self, other: Marker) -> bool:
        return bool(self.run and other.run) and self.run != other.run

    def source(self) -> str:
        words = ["%reitos", self.verb, str(self.savepoint)]
        if self.as_saved:
            words.append(AS_SAVED)
        if self.rerun:
            words += RERUN, ",".join(map(str, self.rerun))
        return " ".join(words) + COMMENT + RUN + self.run


def read(version: dict[str, Any]) -> Marker | None:
    """Takes an entry of the queries "history" or "log". The latter lacks the run."""
    found = SOURCE.fullmatch(version.get("summary", ""))
    if not found or version["kind"] != "savepoint":
        return None
    verb, savepoint, as_saved, rerun = found.groups()
    counts = tuple(map(int, rerun.split(","))) if rerun else ()
    run = version.get("cell", {}).get("source", "").partition(RUN)[2]
    return Marker(verb, int(savepoint), bool(as_saved), counts, run)


def find_pending(log: dict[str, Any], after: int) -> tuple[int, Marker] | None:
    """The kernel's last marker and its version, if that is later than `after` and its cell has not finished."""
    entries = {entry["version"]: entry for entry in log["versions"]}
    entry, finished = entries.get(log["head"]), {}  # type: Any, dict[str, str]
    while entry and entry["version"] > after:
        if marker := read(entry):
            if marker.verb == CONTINUE and entry["started"] in finished:
                return None
            if entries.get(marker.savepoint, {}).get("summary") in finished.values():  # it ran from its start
                return None
            return entry["version"], marker
        if entry.get("kind") == "cell" and entry["status"] == "ok":
            finished[entry["started"]] = entry["summary"]
        entry = entries.get(entry["parent"])
    return None
