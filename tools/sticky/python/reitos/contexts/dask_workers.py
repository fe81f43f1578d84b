"""What a context knows about the workers of its Dask cluster."""

from __future__ import annotations

import asyncio
import dataclasses
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from reitos.contexts import dask_plugins, errors, output

MEMBERS_POLL_S = 0.5
COLD_POLL_S = 0.05
WARM_POLL_S = 1.0  # for the output of long calls
POLLS_PER_S_MAX = 200  # in all, because each passes through the scheduler


def start_request(client: Any, request: Callable[[], Any], wake: threading.Event) -> Future[Any]:
    """Awaits `request()` on the client's event loop, so that a Dask worker that hangs delays no other."""

    async def run() -> Any:
        return await request()

    future = asyncio.run_coroutine_threadsafe(run(), client.loop.asyncio_loop)
    future.add_done_callback(lambda _: wake.set())
    return future


@dataclasses.dataclass(eq=False)
class DaskWorker:
    address: str
    identity: bytes = b""
    is_warm: bool = False
    readiness: bool | bytes = False
    has_left: bool = False
    has_refused: bool = False  # its last batch; it must take the next, or evictions could starve the context
    poll: Future[Any] | None = None
    polled: float = 0.0


class DaskWorkers:
    """refresh() and count_lost() are for any thread; the other methods are for the backend's own."""

    def __init__(self, client: Any, name: str, wake: threading.Event) -> None:
        self._client, self._name, self._wake = client, name, wake
        self._lock = threading.Lock()  # for refresh() and count_lost()
        self._departed: list[str] = []  # for a reason that has not been looked up
        self._lost = 0
        self._refreshed = 0.0
        self._has_warned = False
        self.members: dict[str, DaskWorker] = {}  # replaced, never changed

    def refresh(self) -> None:
        with self._lock:
            known, self._refreshed = self.members, time.monotonic()
            self.members = {a: known.get(a) or DaskWorker(a) for a in self._client.nthreads()}
            for address in known.keys() - self.members.keys():
                known[address].has_left = True
                self._departed.append(address)
                if poll := known[address].poll:
                    poll.cancel()

    def count_lost(self) -> int:
        """Dask workers that have died, as opposed to being retired."""
        self.refresh()
        with self._lock:
            while self._departed:
                events = [event for _, event in self._client.get_events(self._departed.pop())]
                self._lost += not any(isinstance(event, dict) and event.get("expected") for event in events)
            return self._lost

    def poll(self, starts_workers: bool) -> None:
        """With `starts_workers`, those that were lost or evicted build the state again."""
        now = time.monotonic()
        if now - self._refreshed > MEMBERS_POLL_S:
            self.refresh()
        for worker in self.members.values():
            if worker.poll and worker.poll.done():
                # It fails if the Dask worker has died, which refresh() will find.
                if not worker.poll.cancelled() and not worker.poll.exception():
                    self.record(worker, worker.poll.result().get(worker.address))
                worker.poll = None
            interval = max(WARM_POLL_S if worker.is_warm else COLD_POLL_S, len(self.members) / POLLS_PER_S_MAX)
            if not worker.poll and now - worker.polled > interval:
                worker.poll, worker.polled = self._start_poll(worker.address, starts_workers), now

    def _start_poll(self, address: str, starts_workers: bool) -> Future[Any]:
        def request() -> Any:
            ask = dask_plugins.make_question()
            return self._client.run(
                ask, self._name, "report", starts_workers, workers=[address], on_error="ignore"
            )

        return start_request(self._client, request, self._wake)

    def record(self, worker: DaskWorker, report: Any) -> None:
        """`report` is a dask_host.Report, or None if the context has not reached the Dask worker."""
        if report is None:
            return
        worker.identity, worker.is_warm, worker.readiness, messages = report
        for message in messages:
            output.receive(message)
        if not self._has_warned and any(other.is_warm for other in self.members.values()):
            for failure in self._failures()[:1]:
                self._has_warned = True
                errors.warn_of_failed_setup(failure)

    def _failures(self) -> list[bytes]:
        return [w.readiness for w in self.members.values() if isinstance(w.readiness, bytes)]

    def find_setup_failure(self) -> bytes | None:
        """Why the set-up failed, if it did on every Dask worker."""
        failures = self._failures()
        return failures[0] if failures and len(failures) == len(self.members) else None
