"""Sends calls to a Dask cluster in batches. Dask places them, and repeats those of workers that die."""

from __future__ import annotations

import collections
import dataclasses
import functools
import itertools
import os
import queue
import threading
import time
from typing import Any

from reitos.contexts import dask_plugins, errors, frames
from reitos.contexts.backend import Receiver, Settings, Status

BATCH_S = 0.25  # long enough to hide Dask's cost per task, and little to lose with a worker
BATCH_CALLS_MAX = 1024
BATCH_BYTES_MAX = 4 << 20
BATCHES_PER_WORKER = 2  # one travels while another runs
POLL_S = 0.5  # for new workers and a closed client
READY_POLL_S = 0.05
CLOSE_TIMEOUT_S = 30
TIMED_FUNCTIONS_MAX = 256


@dataclasses.dataclass
class _Call:
    number: int
    function: bytes
    arguments: bytes
    receiver: Receiver
    losses: int = 0


class DaskBackend:
    """One thread forms batches and collects their results."""

    def __init__(self, settings: Settings, client: Any) -> None:
        if not hasattr(client, "register_plugin") or client.asynchronous:
            raise TypeError("client must be a synchronous dask.distributed.Client")
        self._client, self._settings, self._pid = client, settings, os.getpid()
        self._name = f"reitos-sticky-{os.urandom(8).hex()}"
        self._run_batch = dask_plugins.make_batch_task()
        self._numbers = itertools.count(1)
        self._wake = threading.Event()
        self._finished = queue.SimpleQueue[Any]()
        self._typical_s: dict[int, float] = {}  # by the function's hash
        self._lock = threading.RLock()  # for all below
        self._waiting = collections.OrderedDict[int, _Call]()
        self._batches: dict[Any, list[_Call]] = {}  # by Dask future
        self._ended: tuple[int, bytes] | None = None  # how calls fail from now on
        self._is_closed = False
        client.register_plugin(dask_plugins.make_cleanup_plugin(self._name, client.id), name=self._name)
        client.register_plugin(dask_plugins.make_worker_plugin(settings), name=self._name)
        self._thread = threading.Thread(target=self._drive, name="reitos-sticky-dask", daemon=True)
        self._thread.start()

    def submit(self, function: bytes, arguments: bytes, receiver: Receiver) -> int:
        number = next(self._numbers)
        with self._lock:
            if not (ended := self._ended):
                self._waiting[number] = _Call(number, function, arguments, receiver)
        if ended:
            receiver.deliver(frames.FAILED, *ended)
        elif not self._wake.is_set():
            self._wake.set()
        return number

    def cancel(self, number: int) -> None:
        with self._lock:
            call = self._waiting.pop(number, None)
        if call:
            call.receiver.deliver(frames.FAILED, frames.FAIL_CANCELLED, b"")

    def resize(self, workers: int) -> None:
        raise ValueError("a context with client= runs on every Dask worker; scale the cluster instead")

    def wait_ready(self, timeout: float | None) -> None:
        started = time.monotonic()
        while True:
            found = self._ask_workers("readiness")
            failures = [answer for answer in found if isinstance(answer, bytes)]
            if found and len(failures) == len(found):
                raise errors.decode_failure(frames.FAIL_SETUP, failures[0])
            if found and all(found):
                return
            if timeout is not None and time.monotonic() - started > timeout:
                raise TimeoutError(f"{found.count(True)} of {len(found)} Dask workers are ready")
            time.sleep(READY_POLL_S)

    def status(self) -> Status:
        """Covers the Dask workers that are alive."""
        found = [] if self._ended else [answer for answer in self._ask_workers("status") if answer]
        totals: list[Any] = [sum(column[1:], column[0]) for column in zip(*found)]
        return Status(*totals)

    def _ask_workers(self, method: str) -> list[Any]:
        def ask(name: str, method: str, dask_worker: Any) -> Any:
            plugin = dask_worker.plugins.get(name)
            return plugin and getattr(plugin, method)()

        return list(self._client.run(ask, self._name, method, on_error="ignore").values())

    def close(self) -> None:
        with self._lock:
            was_closed, self._is_closed = self._is_closed, True
        if was_closed or os.getpid() != self._pid:
            return
        self._end(frames.FAIL_CANCELLED, "the context was closed")
        if self._client.status == "running":  # otherwise the cleanup plugin has done it
            self._client.unregister_worker_plugin(self._name)
            self._client.unregister_scheduler_plugin(self._name)
        if threading.current_thread() is not self._thread:
            self._thread.join(CLOSE_TIMEOUT_S)

    def _end(self, failure: int, text: str) -> None:
        with self._lock:
            self._ended = ended = self._ended or (failure, text.encode(errors="replace"))
            calls = [*itertools.chain(*self._batches.values()), *self._waiting.values()]
            futures = list(self._batches)
            self._batches.clear()
            self._waiting.clear()
        self._wake.set()
        for call in calls:
            call.receiver.deliver(frames.FAILED, *ended)
        if futures and self._client.status == "running":
            self._client.cancel(futures)

    def _drive(self) -> None:
        dask_workers, counted = 0, -POLL_S
        try:
            while not self._ended:
                self._wake.clear()
                if self._client.status != "running":
                    raise ConnectionError(f"its client is {self._client.status}")
                while not self._finished.empty():
                    self._collect_batch(self._finished.get())
                if self._waiting and time.monotonic() - counted > POLL_S:
                    dask_workers, counted = len(self._client.nthreads()), time.monotonic()
                # Without workers, Dask must still see a task, or an adaptive cluster would not grow.
                while (free := BATCHES_PER_WORKER * max(dask_workers, 1) - len(self._batches)) > 0:
                    if not self._send_batch(free):
                        break
                self._wake.wait(POLL_S)
        except Exception as error:
            self._end(frames.FAIL_WORKER_LOST, f"cannot use the Dask cluster: {errors.summarize(error)}")

    def _choose_calls(self, free: int) -> list[_Call]:
        """A function that has not been timed counts as slow."""
        workers = self._settings.workers
        limit = min(BATCH_CALLS_MAX, max(workers, len(self._waiting) // free))
        chosen, seconds, size = [], 0.0, 0
        for call in itertools.islice(self._waiting.values(), limit):
            chosen.append(call)
            seconds += min(self._typical_s.get(hash(call.function), BATCH_S), BATCH_S)
            size += len(call.arguments)
            if seconds >= BATCH_S * workers or size >= BATCH_BYTES_MAX:
                break
        return chosen

    def _send_batch(self, free: int) -> bool:
        with self._lock:
            if not (calls := self._choose_calls(free)):
                return False
            # Dask would search a list for futures, so it travels as one opaque value.
            batch = dask_plugins.pack_batch([(call.function, call.arguments) for call in calls])
            key = f"reitos_sticky-{os.urandom(16).hex()}"
            future = self._client.submit(self._run_batch, self._name, batch, key=key, pure=False)
            self._batches[future] = calls
            for call in calls:
                del self._waiting[call.number]
        for call in calls:
            call.receiver.notify_started()
        future.add_done_callback(functools.partial(_announce, self._finished, self._wake))
        return True

    def _collect_batch(self, future: Any) -> None:
        replies: list[Any] = []
        cause = "a Dask worker was shutting down"
        try:
            replies = future.result()
        except BaseException as error:  # KilledWorker, or asyncio's CancelledError
            cause = errors.summarize(error)
        with self._lock:
            calls = self._batches.pop(future, [])
        for call, reply in zip(calls, replies or itertools.repeat(None)):
            if reply is None or reply[:2] == (frames.FAILED, frames.FAIL_CANCELLED):
                self._retry(call, cause)
                continue
            if reply[0] != frames.FAILED:
                self._record_time(call.function, reply[1] / 1e9)
            call.receiver.deliver(*reply)

    def _record_time(self, function: bytes, seconds: float) -> None:
        if len(self._typical_s) >= TIMED_FUNCTIONS_MAX:
            self._typical_s.clear()
        previous = self._typical_s.get(hash(function), seconds)
        self._typical_s[hash(function)] = previous + (seconds - previous) / 8

    def _retry(self, call: _Call, cause: str) -> None:
        call.losses += 1
        with self._lock:
            failure = self._ended
            if not failure and call.losses <= self._settings.retries:
                self._waiting[call.number] = call
                self._waiting.move_to_end(call.number, last=False)
                return
        text = f"Dask failed to run the call {call.losses} times: {cause}".encode(errors="replace")
        call.receiver.deliver(frames.FAILED, *(failure or (frames.FAIL_WORKER_LOST, text)))


def _announce(finished: queue.SimpleQueue[Any], wake: threading.Event, future: Any) -> None:
    finished.put(future)
    wake.set()
