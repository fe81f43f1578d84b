"""Remembers the rehearsals that a script has passed, so that its next runs need not repeat them.

A pass counts for the same script, own modules, packages, Python, release of REITOS and rank, and for a
savepoint with the same classes of objects. A process that continues deletes the script's file before it loads
anything, and writes it again only once it relies on a pass. So a savepoint that fails to load has the next run
rehearsed.

A file that cannot be read or written only costs another rehearsal (docs/internals/rehearsal.md).
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import sys
from pathlib import Path
from typing import NamedTuple

import reitos
from reitos.state.process import modules, packages

FORMAT = 1
PASSES_MAX = 32


class Pass(NamedTuple):
    classes: list[str]  # that the rehearsal has loaded
    cpu_s: float


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:32]


def make_key(kinds: set[str], unsaved: list[str], local_classes: dict[str, str], rank: int | None) -> str:
    """Returns the key of a savepoint with this content, in this process. For the main thread."""
    versions = reitos.__version__, sys.version, sys.prefix, packages.capture_imported()
    return _digest([versions, modules.sums(), sorted(kinds), sorted(unsaved), local_classes, rank])


class EarlierPasses:
    """Those of one script's text. The caller keeps its file operations from being observed."""

    def __init__(self, data: str, source: str) -> None:
        self._path = Path(data, "protection", f"passed-{_digest(source)}")  # it expires as verdicts do
        self._taken: dict[str, Pass] = {}

    def _read(self) -> dict[str, Pass]:
        try:
            record = json.loads(self._path.read_bytes())
            if record["format"] != FORMAT:
                return {}
            return {key: Pass(list(map(str, each["classes"])), float(each["cpu_s"]))
                    for key, each in record["passes"].items()}
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            return {}

    def find(self, key: str) -> Pass | None:
        return self._taken.get(key) or self._read().get(key)

    def add(self, key: str, passed: Pass) -> None:
        """Records a pass, in place of the oldest one if there are too many. Raises OSError."""
        others = [item for item in self._read().items() if item[0] != key]
        passes = {name: each._asdict() for name, each in [*others, (key, passed)][-PASSES_MAX:]}
        self._path.parent.mkdir(mode=0o700, exist_ok=True)
        partial = self._path.with_suffix(f".{os.getpid()}")
        partial.write_text(json.dumps({"format": FORMAT, "passes": passes}))
        partial.replace(self._path)

    def take(self) -> None:
        """Moves the passes from the file into this process. Raises OSError."""
        self._taken = self._read()
        with contextlib.suppress(FileNotFoundError):
            self._path.unlink()
