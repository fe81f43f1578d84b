"""The workers' side of dask_graph_cache.py: describes a worker, records a graph's tasks and loads results.

The kernel calls the coroutines through serve(), on the worker's event loop. The rest runs in task threads.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import os
import pickle
import sys
import time
import types
import weakref
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from reitos.audit import events
from reitos.tasks import accesses, console, random_streams, store
from reitos.tasks.cache import OVERHEAD_SHARE, TOO_FAST, TaskCache
from reitos.tasks.dask_graph import Key
from reitos.tasks.fingerprint import Fingerprint, Uncacheable, is_user_module, library_folders, working_folder

HASHED_BYTES_PER_S = 1e9  # only to decide whether hashing is affordable


@dataclass
class Request:
    """What a graph uses in the workers."""

    cache: TaskCache
    definitions: bytes  # a pickled list of the user's functions and classes
    held: list[Key]
    allowance_s: float  # CPU time for hashing `held`, and for storing results


@dataclass
class WorkerState:
    pid: int
    code: str  # the user's code as this worker sees it, and the working folder
    values: dict[Key, str]  # digests of the futures that this worker holds
    packages: set[str]  # that those values belong to
    settings: str  # differs between runs, but a graph that changes it cannot be skipped
    open_files: list[str]  # a library can read them without an event
    cost_s: float


@dataclass
class Report:
    """What one worker has seen of a graph."""

    finished: set[Key] = field(default_factory=set)  # only tasks that a reuse may skip
    entries: list[str] = field(default_factory=list)  # their names in the task cache
    printed: console.Printed = field(default_factory=list)
    seconds: float = 0.0
    cost_s: float = 0.0


class Recorder:
    """Runs the tasks of one graph. Stores each output at once, before another task can modify it."""

    def __init__(self, request: Request, tasks: set[Key], parts: dict[Key, Path], classes: bytes) -> None:
        self.tasks, self.report = tasks, Report()
        self._request, self._parts, self._classes = request, parts, classes
        self._has_failed = False

    def run(self, key: Key, compute: Callable[[TaskCache], Any]) -> Any:
        # The task belongs to the cell that submitted it, which after persist() may have ended.
        cache, started = copy.copy(self._request.cache), time.monotonic()
        with console.copy_to(self.report.printed):
            result = compute(cache)
        self.report.seconds += time.monotonic() - started
        if cache.last_entry:
            self.report.entries.append(cache.last_entry)
        if result is None:  # it was run for an effect
            self._has_failed = True
        if key in self._parts and not self._has_failed:
            started = time.thread_time()
            try:
                with events.paused():
                    self._save(self._parts[key], result)
            except Exception:  # reducers can raise anything; the task cache reports what the user can change
                self._has_failed = True
            self.report.cost_s += time.thread_time() - started
        if not self._has_failed:
            self.report.finished.add(key)
        return result

    def _save(self, path: Path, result: object) -> None:
        cache, classes = self._request.cache, Fingerprint(pickle.loads(self._classes))
        if self.report.cost_s > self._request.allowance_s + OVERHEAD_SHARE * self.report.seconds:
            raise Uncacheable(TOO_FAST)
        data = store.dump_result(result, classes, shares_memory=False)
        if len(data) * len(self._parts) > cache.max_bytes // 2:
            raise Uncacheable("would displace most of the cache")
        store.load_result(data, classes)  # load_part() has no task to fall back on
        cache.write_entry(path, {}, data)


_recorders: dict[str, Recorder] = {}
# Digests and packages of futures. They hold until the worker next runs a task or set-up code.
_digests: dict[Key, tuple[weakref.ref[Any], str, set[str]]] = {}
_digests_valid_at: object = None


def find_recorder(key: Key) -> Recorder | None:
    return next((recorder for recorder in list(_recorders.values()) if key in recorder.tasks), None)


def load_part(cache: TaskCache, graph: Path, part: str, classes: bytes) -> Any:
    """The task that stands in for one output of a reused graph."""
    with events.paused():
        entry = store.read_entry(graph.with_name(part))
        # Dask runs a task again if it has lost or released the value, and the files may have changed by then.
        if store.append(cache.run_folder / part, b".") > 1 and not read_if_files_match(cache, graph):
            entry = None
    if entry is None:
        raise RuntimeError("A cached Dask result became invalid during the run. Use `reitos repeat --force`.")
    return store.load_result(entry[1], Fingerprint(pickle.loads(classes)))


def read_if_files_match(cache: TaskCache, graph: Path) -> tuple[dict[str, str], bytes] | None:
    host, entry = accesses.host_for(cache.root, str(cache.folder)), store.read_entry(graph)
    if entry and all(key.startswith("env:") or host.token(key, {}) == entry[0][key] for key in entry[0]):
        return entry
    return None


def _hash_value(key: Key, value: object) -> tuple[str, set[str], float]:
    """Returns its digest, its packages and the CPU time taken."""
    if key in _digests and value is not None and _digests[key][0]() is value:
        return _digests[key][1], _digests[key][2], 0.0
    started, normal = time.thread_time(), value
    with events.paused():
        # A value must have one digest whether it was computed or loaded. This shares its buffers.
        with contextlib.suppress(pickle.PicklingError, AttributeError, TypeError):  # it is hashed as it is
            buffers: list[pickle.PickleBuffer] = []
            normal = pickle.loads(pickle.dumps(value, 5, buffer_callback=buffers.append), buffers=buffers)
        found = Fingerprint(normal)
    with contextlib.suppress(TypeError):  # it has no weak references, and is hashed each time
        _digests[key] = weakref.ref(value), found.digest, found.packages
    return found.digest, found.packages, time.thread_time() - started


def _find_open_files() -> list[str]:
    found = []
    for link in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # closed in the meantime
            path = os.readlink(link)
            is_own = int(link.name) <= 2 or path.startswith(library_folders()) or events.is_ignored(path)
            if not is_own and os.path.isfile(path):
                if link.lstat().st_mode & 0o200:
                    raise Uncacheable("runs in a worker that has a file open for writing")
                found.append(path)
    return found


def _describe_process(request: Request) -> WorkerState:
    definitions = pickle.loads(request.definitions)  # it imports what the first task would
    started = time.thread_time()
    with events.paused():
        modules = dict(sys.modules)
        names = [name for name in modules if type(modules[name]) is types.ModuleType and is_user_module(name)]
        folder = accesses.host_for(request.cache.root, str(request.cache.folder)).portable(working_folder())
        local = [modules[name] for name in sorted(names) if name not in ("__main__", "__mp_main__")]
        code = Fingerprint((definitions, local, folder)).digest
        settings = Fingerprint((accesses.environment(), random_streams.describe())).digest
        return WorkerState(
            os.getpid(), code, {}, set(), settings, _find_open_files(), time.thread_time() - started
        )


async def describe(worker: Any, request: Request) -> WorkerState:
    global _digests_valid_at
    if not accesses.start_auditing():
        raise Uncacheable("runs in a worker that is not audited")
    if (now := (worker.state.executed_count, request.cache.context)) != _digests_valid_at:
        _digests_valid_at = now
        _digests.clear()
    held = [key for key in request.held if key in worker.data]
    if any(key in getattr(worker.data, "slow", ()) for key in held):
        raise Uncacheable("reads values that were spilled to disk")
    sizes = [worker.state.tasks[key].nbytes or 0 for key in held if key not in _digests]
    if sum(sizes) / HASHED_BYTES_PER_S > request.allowance_s:
        raise Uncacheable(TOO_FAST)
    with events.paused():
        if sizes and max(sizes) > store.copyable_bytes(worker):
            raise Uncacheable("reads more than its worker has the memory to copy")
    state = _describe_process(request)
    for key in held:
        if key in worker.data:  # the scheduler may have dropped a replica
            state.values[key], packages, cost_s = await asyncio.to_thread(_hash_value, key, worker.data[key])
            state.packages |= packages
            state.cost_s += cost_s
    return state


async def read_environment(worker: Any, cache: TaskCache, keys: list[str]) -> dict[str, str | None]:
    with events.paused():
        host = accesses.host_for(cache.root, str(cache.folder))
        return {key: accesses.current_token(host, key) for key in keys}


async def start(worker: Any, name: str, recorder: Recorder) -> None:
    _recorders[name] = recorder


async def finish(worker: Any, name: str) -> Report:
    if name not in _recorders:
        raise Uncacheable("runs while workers join or restart")
    return _recorders.pop(name).report


async def replay(worker: Any, address: str, printed: console.Printed) -> None:
    if worker.address == address:
        console.replay(printed)


async def serve(function: Callable[..., Awaitable[object]], *args: object, dask_worker: Any) -> bytes:
    """Returns the pickled result or exception. Dask would log an exception in the notebook's output."""
    try:
        return pickle.dumps(await function(dask_worker, *args))
    except Uncacheable as error:
        return pickle.dumps(error)
    except Exception as error:
        return pickle.dumps(RuntimeError(repr(error)))
