"""Keeps the outcomes behind the plan that a kernel has just shown, for the request that accepts it.

They serve once, for the same job, and only if no file that the edited set-up has read was changed since it
started. A script's process ends with its plan, so its set-up does run again.
"""

from __future__ import annotations

import hashlib
import io
import os
import pickle
from dataclasses import dataclass, replace

from reitos.autosave.setup.job import Job, Outcome

BYTES_MAX = 64 << 20  # of the new values
CLOCK_TICK_NS = 20_000_000  # by which a file's time may lag


@dataclass
class Kept:
    key: bytes
    outcomes: tuple[Outcome, Outcome]
    times: dict[str, int]


_kept: list[Kept] = []  # at most one


def _key(work: Job) -> bytes:
    sides = [(side.program, side.route, side.inputs) for side in (work.control, work.edited)]
    buffer = io.BytesIO()
    pickler = pickle.Pickler(buffer)
    pickler.fast = True  # equal values give equal bytes, whether or not they are shared
    pickler.dump((sides, work.reference))
    return hashlib.sha256(buffer.getvalue()).digest()


def _changed_at(path: str) -> int:
    try:
        return os.stat(path).st_ctime_ns
    except OSError:
        return 0


def keep(work: Job, control: Outcome, edited: Outcome, started_ns: int) -> None:
    times = {path: _changed_at(path) for path in (*edited.read, *work.control.inputs.files)}
    if max(times.values(), default=0) > started_ns - CLOCK_TICK_NS:
        return
    if sum(map(len, edited.differences)) <= BYTES_MAX:
        _kept[:] = [Kept(_key(work), (replace(control, outline=b""), edited), times)]


def take(work: Job) -> tuple[Outcome, Outcome] | None:
    """Returns the kept outcomes if they still hold for this job, and forgets them."""
    if not _kept:
        return None
    kept = _kept.pop()
    if kept.key != _key(work) or any(_changed_at(path) != time for path, time in kept.times.items()):
        return None
    return kept.outcomes
