"""Bounds the bytes of the results that a map has computed and its reader has not taken.

Their size is known only when they arrive. A map therefore submits far ahead, and takes back the calls beyond a
smaller window once a result is large. They are submitted again as the reader advances.
"""

from __future__ import annotations

import collections
import threading
from collections.abc import Callable
from typing import Any

UNREAD_BYTES_MAX = 256 << 20
DECAY = 0.9  # of the expected size, for each result that is read


class RecalledError(Exception):
    """The outcome of a call that was taken back before it ran."""


class Lookahead:
    """note_result() is for any thread. The rest is for the map's reader."""

    def __init__(self, calls_max: int, count_workers: Callable[[], int]) -> None:
        self.futures = collections.deque[Any]()  # unread, in order
        self.window = self._calls_max = calls_max
        self.has_recalled = False
        self._lock = threading.RLock()  # so that nothing is recalled after disable()
        self._is_enabled = True
        self._count_workers = count_workers
        self._expected_bytes = 0.0

    def _resize(self, expected_bytes: float) -> None:
        self._expected_bytes = expected_bytes
        fitting = int(UNREAD_BYTES_MAX / max(expected_bytes, 1))
        self.window = min(max(fitting, self._count_workers(), 1), self._calls_max)

    def note_result(self, size: int) -> None:
        if size * self._calls_max <= UNREAD_BYTES_MAX:
            return
        with self._lock:
            self._resize(max(size, self._expected_bytes))
            for future in list(self.futures)[self.window :] if self._is_enabled else ():
                if recall := getattr(future, "recall", None):  # results from a cache have none
                    recall()
                    self.has_recalled = True

    def disable(self) -> None:
        with self._lock:
            self._is_enabled = False

    def note_read(self, size: int) -> None:
        if self.window < self._calls_max:
            self._resize(max(size, self._expected_bytes * DECAY))
