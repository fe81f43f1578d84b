"""Describes the savepoint of another run, at which a fork starts (docs/internals/design.md)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any


@dataclass
class ForkPoint:
    """What a script's host tells the engine, so that it starts a fork instead of continuing a run."""

    name: str  # of the original, for messages
    lineage: str  # its history
    log: str | None  # the folder of the savepoint's undo log, which the fork only reads
    key: str  # of the fork's own savepoints
    leftovers: set[str]  # the files of an earlier attempt to fork, which a dry run has not removed
    # Stores the guard's record, the paths that are about to be created, and the name of the fork's first log.
    commit: Callable[[dict[str, Any], list[str], str], None]
    own_name: str  # of the fork
    logs: str  # the folder of all undo logs of the original, which gets the fork's claims
