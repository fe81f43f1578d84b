"""A context inside a Dask worker.

The state lives in child processes. A call that crashes therefore takes no Dask worker with it, and Dask's
memory manager does not restart the worker because of the model.
"""

from __future__ import annotations

import dataclasses
import threading
from typing import Any

from reitos.contexts import eviction
from reitos.contexts.backend import Settings
from reitos.contexts.local import LocalBackend, Reply


class DaskHost:
    """Any thread."""

    def __init__(self, settings: dict[str, Any], memory_limit: int | None) -> None:
        eviction.set_default_memory_limit(memory_limit)
        self._settings = Settings(**settings)
        self._backend = LocalBackend(self._settings)
        self._lock = threading.Lock()

    def run(self, calls: list[tuple[bytes, bytes]]) -> list[tuple[int, int, bytes]]:
        with self._lock:
            if self._backend.has_lost_dispatcher():
                self._backend = LocalBackend(self._settings)
        replies = [Reply() for _ in calls]
        for (function, arguments), reply in zip(calls, replies):
            self._backend.submit(function, arguments, reply)
        return [reply.wait() for reply in replies]

    def readiness(self) -> bool | bytes:
        """Whether all workers have the state, or else why the set-up failed."""
        try:
            return self._backend.await_setup(0) or True
        except TimeoutError:
            return False

    def status(self) -> tuple[Any, ...]:
        return dataclasses.astuple(self._backend.status())

    def close(self) -> None:
        self._backend.close()
