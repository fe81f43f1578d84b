"""Lets the code that restores a rank reach the other ranks of the present attempt (script/ranks)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class JobMeeting:
    """`exchange(topic, value, seconds)` posts a small JSON value, and returns those of all ranks.

    Every rank must call it, once for each topic. A late rank's value is None. It raises OSError.
    """

    launcher: str  # see launch.Job
    rank: int
    size: int
    local_rank: int
    host: str  # at which this rank reaches the launcher's store, or rank 0 if the launcher has none
    exchange: Callable[[str, object, float], list[Any]]


current: JobMeeting | None = None  # None unless this process is a rank that has met the others
