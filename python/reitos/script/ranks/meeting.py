"""One rank's access to what all ranks share in a store: the board, exchanges of values, and claims.

For any thread of the rank's own process. Every method raises OSError if the store does not answer.
"""

from __future__ import annotations

import hashlib
import json
import os
import threading
import time
from collections.abc import Callable
from typing import Any, TypeVar

from reitos.script.ranks.agreement import Board
from reitos.script.ranks.launch import Job
from reitos.script.ranks.store import Store
from reitos.state.common.own_time import PeerTime, siblings_and_children
from reitos.wording.messages import message

Result = TypeVar("Result")

POLL_S = 0.01
SWAPS_MAX = 10_000
UNSET, ABSENT = b"?", b"null"
OPEN, FULL, FAILED = "open", "full", "failed"  # a roll call


class Absent(Exception):
    def __init__(self, rank: int) -> None:
        super().__init__(message("rank-absent", rank=rank))


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:16]


def _encode(board: Board) -> bytes:
    return json.dumps(vars(board)).encode()


def count_restarts(store: Store, job: Job, program: str, seconds: float) -> int:
    """Waits for the ranks of all hosts, and returns a number that differs from that of their earlier starts.

    Their launchers count restarts differently: one that only follows another's restart does not count it.
    Rank 0 replaces the last roll call, the others sign whichever is open, and rank 0 closes the full one. So a
    dead rank's signature never counts. Raises Absent, for all ranks or for none.
    """
    key, token = f"/reitos/starts/{_digest(program)}", os.urandom(8).hex()
    waited = PeerTime(siblings_and_children())
    has_opened = False
    last = store.swap(key, b"", json.dumps({"number": -1, "tokens": {}, "state": FAILED}).encode())
    while True:
        call, is_late = json.loads(last), waited.has_reached(seconds)
        has_signed = call["tokens"].get(str(job.rank)) == token
        if has_signed and call["state"] == FULL:
            return int(call["number"])
        if has_signed and call["state"] == FAILED:
            absent = [rank for rank in range(job.size) if str(rank) not in call["tokens"]]
            raise Absent(min(absent, default=0))
        has_opened |= has_signed
        if job.rank == 0 and not has_opened:
            call = {"number": call["number"] + 1, "tokens": {"0": token}, "state": OPEN}
        elif not has_signed and is_late:
            raise Absent(0)
        elif not has_signed and call["state"] == OPEN:
            call["tokens"][str(job.rank)] = token
        elif job.rank == 0 and has_signed and len(call["tokens"]) == job.size:
            call["state"] = FULL
        elif has_signed and is_late:
            call["state"] = FAILED
        else:
            time.sleep(POLL_S)
        last = store.swap(key, last, json.dumps(call).encode())


class Meeting:
    """program: the same for all ranks that belong together. A launcher may run it several times in a row."""

    def __init__(self, store: Store, job: Job, program: str) -> None:
        self._store, self._job, self._lock = store, job, threading.RLock()
        self._prefix = f"/reitos/{job.restarts}/{_digest(program)}"
        for run in range(SWAPS_MAX):
            if self.claim(f"run {run} of rank {job.rank}"):
                break
        self._prefix += f"/{run}"
        self._last = self._swap("board", b"", _encode(Board.of_size(job.size)))

    def _swap(self, key: str, expected: bytes, desired: bytes) -> bytes:
        with self._lock:
            return self._store.swap(f"{self._prefix}/{key}", expected, desired)

    def claim(self, topic: str) -> bool:
        """Returns True for the first call with this topic in the whole job."""
        token = os.urandom(8).hex().encode()
        return self._swap(_digest(topic), b"", token) == token

    def change(self, step: Callable[[Board], Result]) -> tuple[Board, Result]:
        """Applies `step` atomically. It is repeated if another rank has changed the board meanwhile."""
        with self._lock:
            for _ in range(SWAPS_MAX):
                board = Board(**json.loads(self._last))
                result = step(board)
                desired = _encode(board)
                self._last = self._swap("board", self._last, desired)
                if self._last == desired:
                    return board, result
        raise TimeoutError("the other ranks keep changing the board")

    def post(self, topic: str, value: object) -> None:
        assert value is not None
        self._swap(f"{topic}/{self._job.rank}", b"", json.dumps(value).encode())

    def decline(self, topic: str) -> None:
        """The others' exchange need not wait for this rank."""
        self._swap(f"{topic}/{self._job.rank}", b"", ABSENT)

    def peek(self, topic: str) -> list[Any]:
        """Returns what each rank has posted, or None for it."""
        values = [self._swap(f"{topic}/{rank}", UNSET, UNSET) for rank in range(self._job.size)]
        return [None if value == UNSET else json.loads(value) for value in values]

    def exchange(self, topic: str, value: object, seconds: float) -> list[Any]:
        """Posts and waits for all. A late rank's value is None for everyone, including itself."""
        self.post(topic, value)
        waited = PeerTime(siblings_and_children())  # the ranks may not have named their processes yet
        values = []
        for key in (f"{topic}/{rank}" for rank in range(self._job.size)):
            while self._swap(key, UNSET, UNSET) == UNSET and not waited.has_reached(seconds):
                time.sleep(POLL_S)
            values.append(json.loads(self._swap(key, b"", ABSENT)))
        return values
