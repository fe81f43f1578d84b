"""Whether a run is protected, and the file in which other processes read that (docs/internals/formats.md)."""

from __future__ import annotations

import contextlib
import json
import os
import time
from pathlib import Path
from typing import Any, NamedTuple

from reitos.autosave.records import ways
from reitos.state.common.continue_options import REBUILD
from reitos.wording.messages import from_record, has_code, message, to_record

FORMAT = 1
LIFETIME_S = 90 * 86400

# These states are stored.
FAILED = "failed"  # a savepoint did not load, so it is not offered
UNPROTECTED = "unprotected"  # the run takes no exact savepoints
UNCHECKED = "unchecked"  # it has a savepoint, which no process has loaded
CHECKED = "checked"
WORST_FIRST = FAILED, UNPROTECTED, UNCHECKED, CHECKED

DROPOUT_CODES = {"cudnn-dropout-unsaved", "cudnn-dropout-inherited"}
OBJECT_CODES = {"value-unsaved", "value-inexact", "needed-variable-not-restored", "loops-not-restored"}


def advise(why: str) -> str:
    """Returns what the user can do about a run that is unprotected for this reason."""
    if has_code(why, DROPOUT_CODES):
        return message("protect-dropout")
    if has_code(why, OBJECT_CODES):
        return message("protect-object")
    return message("protect-otherwise")


class Verdict(NamedTuple):
    """`where` and `version` are those of the savepoint that was tried, if any."""

    state: str
    why: str = ""  # completes "because"
    where: str = ""
    version: int = 0
    rebuilds: bool = False  # the run would continue by rebuilding; the state is then UNCHECKED

    @property
    def is_protected(self) -> bool:
        return self.state in (CHECKED, UNCHECKED)

    def describe(self) -> str:
        if self.state == CHECKED:
            return message("protection-checked", where=self.where)
        if self.rebuilds and ways.is_floor(self.why):
            return message("protection-by-floor", why=self.why)
        if self.rebuilds:
            return message("protection-by-rebuilding", why=self.why)
        if self.state == UNCHECKED:
            return message("protection-unchecked", why=self.why)
        return message("protection-lacking", why=self.why, advice=advise(self.why))

    def to_record(self) -> dict[str, Any]:
        record = {"format": FORMAT, "state": self.state, "why": to_record(self.why), "where": str(self.where),
                  "version": self.version}
        return {**record, "way": REBUILD} if self.rebuilds else record

    @classmethod
    def from_record(cls, record: Any) -> Verdict | None:
        """Returns None if the record is absent, damaged or of another format."""
        try:
            if record["format"] != FORMAT or record["state"] not in WORST_FIRST:
                return None
            return cls(record["state"], from_record(record["why"]), record["where"], int(record["version"]),
                       record.get("way") == REBUILD)
        except (KeyError, TypeError, ValueError, AttributeError):
            return None


class VerdictFiles:
    """The latest verdict of each unfinished execution, by its key."""

    def __init__(self) -> None:
        self._folder: Path | None = None  # None in a process that runs no cells

    def keep_in(self, data: str) -> None:
        self._folder = Path(data, "protection")

    def read(self, key: str) -> Verdict | None:
        if self._folder is None:
            return None
        try:
            return Verdict.from_record(json.loads((self._folder / key).read_bytes()))
        except (OSError, ValueError):
            return None

    def write(self, key: str, verdict: Verdict) -> None:
        """Replaces the file atomically. Raises OSError."""
        assert self._folder is not None
        self._folder.mkdir(mode=0o700, exist_ok=True)
        partial = self._folder / f"{key}.{os.getpid()}"
        partial.write_text(json.dumps(verdict.to_record()))
        partial.replace(self._folder / key)
        for file in self._folder.iterdir():
            with contextlib.suppress(FileNotFoundError):  # another process was faster
                if file.stat().st_mtime < time.time() - LIFETIME_S:
                    file.unlink()

    def remove(self, key: str) -> None:
        assert self._folder is not None
        with contextlib.suppress(OSError):  # there is none, or else it expires
            (self._folder / key).unlink()


stored = VerdictFiles()
