"""Caches a whole compute() or persist() on a LocalCluster of worker processes.

Caching single tasks cannot skip a shuffle, whose tasks exchange data outside the graph, or tasks that are
cheaper than hashing their arguments. A graph is identified by its tasks and by the contents of the futures
that it reads. A reuse replaces it with one task for each output, which loads the stored value. Any other
graph is submitted unchanged, and its tasks are cached one by one.
"""

from __future__ import annotations

import contextlib
import logging
import os
import pickle
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from reitos.audit import events
from reitos.audit.cache import digest
from reitos.audit.events import Event
from reitos.tasks import accesses, dask_recorder, store
from reitos.tasks.cache import FORMAT, LIBRARY_OVERHEAD_SHARE, REUSED, TOO_FAST, TaskCache, _named_files
from reitos.tasks.dask_graph import Graph, Key
from reitos.tasks.dask_recorder import Recorder, Report, Request, WorkerState
from reitos.tasks.fingerprint import Uncacheable

# Graphs bypass this cache while its CPU cost exceeds the allowance, a share of the client's lifetime and the
# time that it has saved.
ALLOWANCE_S = 5.0
REQUEST_COST_S = 0.005  # in the event loops, where it cannot be measured
REQUEST_TIMEOUT_S = 120
RECORDINGS_MAX = 32
KEY_COLLISION = "Detected different `run_spec` for key "

Reply = TypeVar("Reply")


@dataclass
class _Recording:
    """A graph that is running."""

    path: Path
    request: Request
    tasks: set[Key]
    parts: dict[Key, Path]  # by output
    before: dict[str, WorkerState]  # by address
    futures: list[Any]  # keeps the values that it reads until they have been compared
    unobserved: list[Event]  # reads that may leave no event
    position: int  # in the audit log
    has_user_code: bool


class GraphCache:
    """One per client, which each call passes. While one thread uses it, the graphs of others bypass it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._recordings: list[_Recording] = []
        self._loaded: set[str] = set()  # the repr() of each key whose task was replaced
        self._created, self._cost_s = time.monotonic(), 0.0
        self._position, self._listeners, self._networked = 0, set[str](), set[int]()

    def find_replacement(
        self, client: Any, cache: TaskCache, submitted: Any, keys: list[Key], is_blocking: bool
    ) -> dict[Key, Any] | None:
        """Returns the tasks to submit instead, or None. `is_blocking`: the caller will wait for the result."""
        if self._lock.acquire(blocking=False):
            try:
                with self._attempt(cache):
                    return self._look_up(client, cache, submitted, keys, is_blocking)
            finally:
                self._lock.release()
        return None

    def store_finished(self, client: Any) -> None:
        if client.status == "running" and not client.asynchronous and self._lock.acquire(blocking=False):
            try:
                self._store_finished(client)
            finally:
                self._lock.release()

    def abandon_running(self) -> None:
        """Call before the workers are reconfigured: their remaining tasks would not match the graph's key."""
        for recording in self._recordings:
            recording.before.clear()

    def is_relevant(self, record: logging.LogRecord) -> bool:
        """False for the scheduler's warning that a later graph has the original task for a loaded value."""
        text = str(record.msg)
        key = text.removeprefix(KEY_COLLISION).partition(" between two")[0]
        return not (text.startswith(KEY_COLLISION) and key in self._loaded)

    @contextlib.contextmanager
    def _attempt(self, cache: TaskCache) -> Iterator[None]:
        started = time.thread_time()
        try:
            with contextlib.suppress(Uncacheable):  # the task cache takes over, and gives its own reasons
                yield
        except Exception as error:  # a failing cache must not fail the notebook
            cache.note_failure(error)
        self._cost_s += time.thread_time() - started

    def _allowance_s(self) -> float:
        return ALLOWANCE_S + LIBRARY_OVERHEAD_SHARE * (time.monotonic() - self._created) - self._cost_s

    def _ask(self, client: Any, function: Callable[..., Awaitable[Reply]], *args: object) -> dict[str, Reply]:
        """Calls a coroutine of dask_recorder in every worker."""
        self._cost_s += REQUEST_COST_S
        raw = client.sync(client._run, dask_recorder.serve, function, *args, callback_timeout=REQUEST_TIMEOUT_S)
        replies = {address: pickle.loads(reply) for address, reply in raw.items()}
        if not replies:
            raise Uncacheable("has no workers yet")
        for reply in replies.values():
            if isinstance(reply, Exception):
                raise reply
        return replies

    def _describe_workers(self, client: Any, request: Request) -> dict[str, WorkerState]:
        states = self._ask(client, dask_recorder.describe, request)
        self._cost_s += max(state.cost_s for state in states.values())
        # A library may keep a connection, and using it again leaves no event.
        start, self._position = self._position, events.mark()
        found = events.read_between(start, self._position)
        self._listeners.update(event.text for event in found if event.kind == events.LISTEN)
        for event in found:
            if event.kind in (events.CONNECT, events.RESOLVE) and events.find_volatile(
                [event], self._listeners
            ):
                self._networked.add(event.pid)
        if any(state.pid in self._networked for state in states.values()):
            raise Uncacheable("runs in a worker that has used the network")
        return states

    def _read_environment(self, client: Any, cache: TaskCache, keys: list[str]) -> dict[str, str | None]:
        """The workers' tokens for the environment variables among the inputs; the kernel's can differ."""
        if not (keys := [key for key in keys if key.startswith("env:")]):
            return {}
        first, *others = self._ask(client, dask_recorder.read_environment, cache, keys).values()
        if any(other != first for other in others):
            raise Uncacheable("reads an environment variable that differs between workers")
        return first

    def _reject_background_work(self, client: Any, awaited: list[Key]) -> None:
        """A lookup waits for the workers, but the user's tasks may wait for the notebook or hold the GIL.

        `awaited` has the futures that the caller would wait for anyway.
        """
        known = set(awaited).union(*(r.parts for r in self._recordings if not r.has_user_code))
        for key, state in client.futures.copy().items():
            if state.status == "pending" and key not in known and repr(key) not in self._loaded:
                raise Uncacheable("overlaps with other work")

    def _wait_for(self, client: Any, keys: list[Key], is_blocking: bool) -> list[Any]:
        distributed = sys.modules["distributed"]
        awaited, timeout = keys, None
        if not is_blocking:
            awaited, timeout = [], REQUEST_TIMEOUT_S
        self._reject_background_work(client, awaited)
        futures = [distributed.Future(key, client) for key in keys]
        unfinished = [future for future in futures if future.status != "finished"]
        try:
            for future in distributed.as_completed(unfinished, loop=client.loop, timeout=timeout):
                if future.status != "finished":  # Dask reports the first error at once
                    raise Uncacheable("reads a future that has no value")
        except distributed.TimeoutError:
            raise Uncacheable("reads a future that has no value yet") from None
        return futures

    def _look_up(
        self, client: Any, cache: TaskCache, submitted: Any, keys: list[Key], is_blocking: bool
    ) -> dict[Key, Any] | None:
        if self._allowance_s() <= 0 or len(self._recordings) >= RECORDINGS_MAX:
            raise Uncacheable(TOO_FAST)
        graph = Graph(submitted, keys, client.sync(_list_futures, client, callback_timeout=REQUEST_TIMEOUT_S))
        if not graph.outputs:
            return None
        futures = self._wait_for(client, graph.held, is_blocking)
        self._store_finished(client)
        dumps = sys.modules["cloudpickle"].dumps
        request = Request(cache, dumps(graph.definitions), graph.held, self._allowance_s())
        classes = dumps([definition for definition in graph.definitions if isinstance(definition, type)])
        states = self._describe_workers(client, request)
        with events.paused():
            path = _find_entry(cache, graph, states)
        if names := self._reuse(client, cache, path, min(states)):
            cache.note(REUSED, len(graph.tasks))
            self._loaded.update(map(repr, graph.outputs))
            task = sys.modules["dask._task_spec"].Task
            return {
                key: task(key, dask_recorder.load_part, cache, path, name, classes)
                for key, name in zip(graph.outputs, names, strict=True)
            }
        with events.paused():
            _remove_entry(path)
            files = {*_named_files(graph.description)}.union(*(state.open_files for state in states.values()))
            reads = accesses.declare_reads(files)
        parts = {key: path.with_name(f"{os.urandom(16).hex()}.part") for key in graph.outputs}
        has_user_code = graph.call.has_user_code
        self._recordings.append(
            _Recording(
                path, request, graph.tasks, parts, states, futures, reads, events.mark(), has_user_code
            )
        )
        self._ask(client, dask_recorder.start, str(path), Recorder(request, graph.tasks, parts, classes))
        return None

    def _reuse(self, client: Any, cache: TaskCache, path: Path, worker: str) -> list[str] | None:
        """Returns the names of the stored outputs, after repeating the graph's accesses and printing."""
        with events.paused():
            if not cache.claim(path.name) or cache.refresh:
                return None
            if not (entry := dask_recorder.read_if_files_match(cache, path)):
                return None
            inputs, (parts, entries, printed, seconds) = entry[0], pickle.loads(entry[1])
            if not self._read_environment(client, cache, list(inputs)).items() <= inputs.items():
                return None
            if not all(cache.claim(part) and store.read_entry(path.with_name(part)) for part in parts):
                return None
            if not cache.consume(entries):
                return None
        accesses.report_inputs(accesses.host_for(cache.root, str(cache.folder)), inputs)
        if printed:
            self._ask(client, dask_recorder.replay, worker, printed)
        self._cost_s -= seconds
        return list(parts)

    def _store_finished(self, client: Any) -> None:
        for recording in list(self._recordings):
            if any(state and state.status == "pending" for state in map(client.futures.get, recording.parts)):
                continue
            self._recordings.remove(recording)
            with self._attempt(recording.request.cache), events.paused():
                try:
                    self._store(client, recording)
                except Exception:
                    for part in recording.parts.values():
                        part.unlink(missing_ok=True)
                    raise

    def _store(self, client: Any, recording: _Recording) -> None:
        cache = recording.request.cache
        reports: list[Report] = list(self._ask(client, dask_recorder.finish, str(recording.path)).values())
        self._cost_s += max(report.cost_s for report in reports)
        # This also finds tasks that ran earlier, for another graph, and whose inputs are therefore unknown.
        if recording.tasks.difference(*(report.finished for report in reports)):
            raise Uncacheable("was not recorded completely")
        _check_unchanged(recording.before, self._describe_workers(client, recording.request))
        found = [
            event
            for event in events.read_since(recording.position)
            if event.pid != os.getpid() and (event.tag or event.kind != events.CONNECT)
        ]
        host = accesses.host_for(cache.root, str(cache.folder))
        inputs = accesses.collect_inputs(host, found + recording.unobserved)
        inputs |= self._read_environment(client, cache, list(inputs))
        stored = (
            [part.name for part in recording.parts.values()],
            [name for report in reports for name in report.entries],
            [text for report in reports for text in report.printed],
            sum(report.seconds for report in reports),
        )
        cache.write_entry(recording.path, inputs, pickle.dumps(stored))


async def _list_futures(client: Any) -> set[Key]:
    """Runs on the client's event loop, and so after the releases that are queued there."""
    return set(client.futures)


def _find_entry(cache: TaskCache, graph: Graph, states: dict[str, WorkerState]) -> Path:
    values = [{state.values[key] for state in states.values() if key in state.values} for key in graph.held]
    if not all(values):
        raise Uncacheable("reads a future that has no value")
    packages = graph.call.packages.union({"dask"}, *(state.packages for state in states.values()))
    key = digest(
        FORMAT,
        "graph",
        sys.implementation.cache_tag,
        cache.kernel_contexts[None] + cache.context,
        graph.call.digest,
        [sorted(replicas) for replicas in values],
        sorted({state.code for state in states.values()}),
        sorted(token for token, users in cache.library_state.items() if users & packages),
    )
    return cache.folder / "tasks" / cache.scope / f"{key}-{cache.count_call(key)}"


def _remove_entry(path: Path) -> None:
    if entry := store.read_entry(path):
        for name in path.name, *pickle.loads(entry[1])[0]:
            path.with_name(name).unlink(missing_ok=True)


def _check_unchanged(before: dict[str, WorkerState], after: dict[str, WorkerState]) -> None:
    """A reuse would not repeat a graph's effects on the workers."""

    def summarize(states: dict[str, WorkerState]) -> object:
        processes = {(state.pid, state.code, state.settings) for state in states.values()}
        return processes, {item for state in states.values() for item in state.values.items()}

    if summarize(before) != summarize(after):
        raise Uncacheable("modifies its arguments or its worker")
