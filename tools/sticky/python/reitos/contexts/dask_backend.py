"""Sends calls to a Dask cluster in batches.

Each batch is a task that is restricted to one Dask worker, which already has the state. Dask therefore never
repeats it elsewhere: only this module does, within `retries`.
"""

from __future__ import annotations

import collections
import dataclasses
import itertools
import logging
import os
import pickle
import threading
import time
from concurrent.futures import Future
from typing import Any

from reitos.contexts import dask_plugins, errors, frames, output
from reitos.contexts.backend import Receiver, Settings, Status
from reitos.contexts.dask_host import BATCH_BYTES_MAX, BATCH_S
from reitos.contexts.dask_workers import COLD_POLL_S, MEMBERS_POLL_S, DaskWorker, DaskWorkers, start_request

BATCH_CALLS_MAX = 1024
CLOSE_TIMEOUT_S = 30
TIMED_FUNCTIONS_MAX = 256
SMOOTHING = 8
NO_SUCH_RESOURCE = {"reitos-sticky-demand": 1}


@dataclasses.dataclass
class _Call:
    number: int
    function: bytes
    arguments: bytes
    receiver: Receiver
    losses: int = 0


@dataclasses.dataclass(eq=False)
class _Batch:
    worker: DaskWorker
    calls: list[_Call]
    is_short: bool
    task: Any  # a Dask future
    result: Future[Any]


@dataclasses.dataclass
class _Cost:
    """Of a typical call. A function that has not been timed counts as slow."""

    seconds: float = BATCH_S
    result_bytes: float = 0.0


class DaskBackend:
    """One thread forms batches and collects their results."""

    def __init__(self, settings: Settings, client: Any) -> None:
        if not hasattr(client, "register_plugin") or client.asynchronous:
            raise TypeError("client must be a synchronous dask.distributed.Client")
        self._client, self._settings, self._pid = client, settings, os.getpid()
        self._name = f"reitos-sticky-{os.urandom(8).hex()}"
        self._run_batch = dask_plugins.make_batch_task(settings.workers > 1)
        self._numbers = itertools.count(1)
        self._wake = threading.Event()
        self._workers = DaskWorkers(client, self._name, self._wake)
        self._costs: dict[int, _Cost] = {}  # by the function's hash
        self._placeholders: list[Any] = []
        self._lock = threading.RLock()  # for all below
        self._waiting = collections.OrderedDict[int, _Call]()
        self._batches: list[_Batch] = []
        self._ended: tuple[int, bytes] | None = None  # how calls fail from now on
        self._is_closed = False
        client.register_plugin(dask_plugins.make_cleanup_plugin(self._name, client.id), name=self._name)
        client.register_plugin(dask_plugins.make_worker_plugin(settings), name=self._name)
        self._workers.refresh()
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

    def count_workers(self) -> int:
        return len(self._workers.members) * self._settings.workers

    def wait_ready(self, timeout: float | None) -> None:
        started = time.monotonic()
        while True:
            reports = self._ask_workers("report", True)
            for message in itertools.chain(*(report[3] for report in reports if report)):
                output.receive(message)
            found = [report and report[2] for report in reports]
            failures = [answer for answer in found if isinstance(answer, bytes)]
            if found and len(failures) == len(found):
                raise errors.decode_failure(frames.FAIL_SETUP, failures[0])
            if found and all(found):
                self._workers.refresh()
                return
            if timeout is not None and time.monotonic() - started > timeout:
                raise TimeoutError(f"{found.count(True)} of {len(found)} Dask workers are ready")
            time.sleep(COLD_POLL_S)

    def status(self) -> Status:
        """Only `lost_workers` includes the Dask workers that have died."""
        if self._ended:
            return Status()
        found = [answer for answer in self._ask_workers("status") if answer]
        totals: list[Any] = [sum(column[1:], column[0]) for column in zip(*found)]
        status, lost = Status(*totals), self._workers.count_lost() * self._settings.workers
        return dataclasses.replace(status, lost_workers=status.lost_workers + lost)

    def _ask_workers(self, method: str, *args: Any) -> list[Any]:
        answers = self._client.run(dask_plugins.make_question(), self._name, method, *args, on_error="ignore")
        return list(answers.values())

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
            batches, self._batches = self._batches, []
            calls = [*itertools.chain(*(batch.calls for batch in batches)), *self._waiting.values()]
            self._waiting.clear()
        self._wake.set()
        for call in calls:
            call.receiver.deliver(frames.FAILED, *ended)
        if batches and self._client.status == "running":
            self._client.cancel([batch.task for batch in batches])

    def _drive(self) -> None:
        try:
            while not self._ended:
                self._wake.clear()
                self._step()
                is_cold = not all(worker.is_warm for worker in self._workers.members.values())
                self._wake.wait(COLD_POLL_S if self._waiting and is_cold else MEMBERS_POLL_S)
        except Exception as error:
            text = f"cannot use the Dask cluster: {errors.summarize(error)}"
            if self._waiting or self._batches:  # the program may never ask their futures
                logging.getLogger(__name__).warning(f"Dropped unfinished sticky calls: {text}")
            self._end(frames.FAIL_WORKER_LOST, text)
        finally:
            self._placeholders.clear()

    def _step(self) -> None:
        if self._client.status != "running":
            raise ConnectionError(f"its client is {self._client.status}")
        if self._waiting or self._batches:
            self._workers.poll(starts_workers=bool(self._waiting))
        for batch in list(self._batches):
            if batch.result.done() or batch.worker.has_left:
                self._collect_batch(batch)
        if self._waiting and (failure := self._workers.find_setup_failure()):
            with self._lock:
                calls, self._waiting = self._waiting, collections.OrderedDict()
            for call in calls.values():
                call.receiver.deliver(frames.FAILED, frames.FAIL_SETUP, failure)
        self._fill_workers()
        self._show_demand()

    def _fill_workers(self) -> None:
        """A second batch travels while a short one runs, unless losing it unstarted would fail its calls."""
        held = collections.defaultdict[DaskWorker, list[_Batch]](list)
        for batch in list(self._batches):
            held[batch.worker].append(batch)
        warm = [worker for worker in self._workers.members.values() if worker.is_warm]
        lanes = self._settings.workers
        depth = lanes * (2 if self._settings.retries else 1)
        free = sum(depth - len(held[worker]) for worker in warm)
        for level in range(depth):
            for worker in warm:
                is_ahead = level >= lanes
                if not self._waiting:
                    return
                if len(held[worker]) != level or (is_ahead and not all(b.is_short for b in held[worker])):
                    continue
                if sent := self._send_batch(worker, free, is_ahead):
                    held[worker].append(sent)
                    free -= 1

    def _show_demand(self) -> None:
        """An adaptive cluster grows with its tasks, so waiting calls appear as tasks that cannot run."""
        wanted = min(len(self._waiting), max(len(self._workers.members), 1))
        del self._placeholders[wanted:]
        while len(self._placeholders) < wanted:
            self._placeholders.append(self._client.submit(int, key=_make_key(), resources=NO_SUCH_RESOURCE))

    def _estimate(self, call: _Call) -> _Cost:
        return self._costs.get(hash(call.function)) or _Cost()

    def _choose_calls(self, free: int) -> list[_Call]:
        limit = min(BATCH_CALLS_MAX, max(1, len(self._waiting) // free))
        chosen: list[_Call] = []
        seconds = size = 0.0
        for call in itertools.islice(self._waiting.values(), limit):
            cost = self._estimate(call)
            seconds += cost.seconds
            size += max(len(call.arguments), cost.result_bytes)
            if chosen and (seconds > BATCH_S or size > BATCH_BYTES_MAX):
                break
            chosen.append(call)
        return chosen

    def _send_batch(self, worker: DaskWorker, free: int, must_be_short: bool) -> _Batch | None:
        with self._lock:
            calls = self._choose_calls(free)
            is_short = bool(calls) and self._estimate(calls[0]).seconds < BATCH_S
            if not calls or (must_be_short and not is_short):
                return None
            # One opaque value, because Dask would search a list for futures. It has each function only once.
            payloads = [(call.function, call.arguments) for call in calls]
            packed = pickle.dumps((worker.identity, payloads, not worker.has_refused), 5)
            task = self._client.submit(
                self._run_batch, self._name, packed, key=_make_key(), workers=[worker.address]
            )
            result = start_request(self._client, lambda: self._client.gather(task), self._wake)
            self._batches.append(batch := _Batch(worker, calls, is_short, task, result))
            for call in calls:
                del self._waiting[call.number]
        for call in calls:
            call.receiver.notify_started()
        return batch

    def _collect_batch(self, batch: _Batch) -> None:
        with self._lock:
            if self._ended:
                return
            self._batches.remove(batch)
        outcome, cause = None, f"the Dask worker {batch.worker.address} has stopped"
        if not batch.result.done():
            batch.task.cancel()  # it would wait for its worker for ever
        else:
            try:
                outcome = batch.result.result()
            except BaseException as error:  # KilledWorker, or asyncio's CancelledError
                cause = errors.summarize(error)
        batch.task.release()
        if outcome is None:
            batch.worker.is_warm = False
            self._requeue(batch.calls, cause)
            return
        answers, report = outcome
        self._workers.record(batch.worker, report)
        batch.worker.has_refused = not answers
        self._requeue(batch.calls[len(answers) :], None)
        for call, answer in zip(batch.calls, answers):
            if answer[:2] == (frames.FAILED, frames.FAIL_CANCELLED):
                self._requeue([call], cause)
            elif answer[:2] == (frames.FAILED, frames.FAIL_SETUP) and self._settings.retries > call.losses:
                self._requeue([call], cause)  # its worker died, and the replacement could not build the state
            else:
                if answer[0] != frames.FAILED:
                    self._record_cost(call.function, answer[1] / 1e9, len(answer[2]))
                call.receiver.deliver(*answer)

    def _record_cost(self, function: bytes, seconds: float, size: int) -> None:
        if len(self._costs) >= TIMED_FUNCTIONS_MAX:
            self._costs.clear()
        cost = self._costs.setdefault(hash(function), _Cost(seconds))
        cost.seconds += (seconds - cost.seconds) / SMOOTHING
        cost.result_bytes = max(size, cost.result_bytes - cost.result_bytes / SMOOTHING)

    def _requeue(self, calls: list[_Call], cause: str | None) -> None:
        """`cause` is None if the calls have certainly not started."""
        for call in reversed(calls):
            call.losses += cause is not None
            with self._lock:
                failure = self._ended
                if not failure and call.losses <= self._settings.retries:
                    self._waiting[call.number] = call
                    self._waiting.move_to_end(call.number, last=False)
                    continue
            times = "once" if call.losses == 1 else f"{call.losses} times"
            text = f"the call lost its Dask worker {times}: {cause}".encode(errors="replace")
            call.receiver.deliver(frames.FAILED, *(failure or (frames.FAIL_WORKER_LOST, text)))


def _make_key() -> str:
    """Dask estimates a task's duration from the others with its prefix."""
    return f"reitos_sticky-{os.urandom(16).hex()}"
