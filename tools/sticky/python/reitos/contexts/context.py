"""The executor that reitos.sticky() returns."""

from __future__ import annotations

import _thread
import atexit
import contextlib
import functools
import math
import numbers
import os
import pickle
import sys
import threading
import warnings
import weakref
from collections.abc import Callable, Iterable, Sized
from concurrent.futures import Executor, Future
from typing import TYPE_CHECKING, Any, NoReturn

from reitos.contexts import arrays, frames, output, serialize
from reitos.contexts.backend import Backend, Settings, Status
from reitos.contexts.calls import SHUT_DOWN, Call, PendingCalls
from reitos.contexts.local import LocalBackend
from reitos.contexts.lookahead import Lookahead
from reitos.contexts.mapping import MapResults, open_progress_bar
from reitos.tasks.map_inputs import ContextStart

if TYPE_CHECKING:
    from reitos.tasks.cache import Paths, TaskCache

PENDING_MAX = 1 << 16  # half of what the dispatcher queues for one client
RETRIES_MAX = 1000
GPUS_MAX = 64
SECONDS_MAX = 1e9
NO_KEYWORDS: dict[str, Any] = {}

_backends = weakref.WeakSet[Backend]()
_owners = weakref.WeakKeyDictionary[PendingCalls, int]()  # the process of each context, even of a dropped one


def _await_calls() -> None:
    """Waits for the submitted calls when the program exits, as the standard executors do.

    It does not after an uncaught exception, or in an interactive session, whose kernel may be restarting.
    """
    if not hasattr(sys, "last_value") and not hasattr(sys, "ps1"):
        for pending, pid in list(_owners.items()):
            if pid == os.getpid():
                pending.shut_down(wait=True)


@atexit.register
def _close_backends() -> None:
    try:
        _await_calls()
    finally:
        for backend in list(_backends):
            backend.close()


def _check_count(name: str, value: Any, low: int, high: int) -> int:
    if not isinstance(value, numbers.Integral) or not low <= int(value) <= high:
        raise ValueError(f"{name} must be a whole number from {low} to {high}, not {value!r}")
    return int(value)


def _check_seconds(name: str, value: Any) -> float | None:
    if value is None or value == math.inf:
        return None
    if not isinstance(value, numbers.Real) or not 0 < float(value) <= SECONDS_MAX:
        raise ValueError(f"{name} must be a positive number of seconds or None, not {value!r}")
    return float(value)


class ClosedContext(Executor):
    """What a context that was shut down is restored as. Saved versions refer to it by name."""

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> NoReturn:
        raise RuntimeError(SHUT_DOWN)


def _abandon(pending: PendingCalls) -> None:
    """Uses a new thread, because garbage collection can run in one that closing has to wait for."""
    if not pending.is_finished():
        _thread.start_new_thread(pending.shut_down, (False,))


class StickyContext(Executor):
    """Runs `function(state, ...)` in workers that build `state` once. reitos.sticky() lists the arguments."""

    def __init__(
        self,
        setup: Callable[..., Any] | None = None,
        *,
        workers: int = 1,
        gpu: int = 0,
        version: int | str | None = None,
        notebook: str | os.PathLike[str] | None = None,
        client: Any = None,
        retries: int = 2,
        timeout: float | None = None,
        setup_timeout: float | None = None,
        max_pending: int = 1024,
        audit: bool = True,
    ) -> None:
        if version is None and notebook is not None:
            version = "head"
        if not callable(setup) and (setup is not None or version is None):
            raise TypeError("pass a function that returns the state, without calling it, or version=")
        max_pending = _check_count("max_pending", max_pending, 1, PENDING_MAX)
        settings = functools.partial(
            Settings,
            output=output.read_configuration(),
            workers=_check_count("workers", workers, 1, frames.WORKERS_MAX),
            gpus=_check_count("gpu", gpu, 0, GPUS_MAX),
            retries=_check_count("retries", retries, 0, RETRIES_MAX),
            timeout=_check_seconds("timeout", timeout),
            setup_timeout=_check_seconds("setup_timeout", setup_timeout),
            audit=audit,
        )
        self._start = ContextStart() if audit else None
        self._identity: object = setup  # of the state, for the task cache
        self._setup_globals = serialize.find_globals(setup, serialize.WRITES)
        self._backend: Backend
        with contextlib.ExitStack() as resources:
            if version is not None:
                from reitos.contexts.versions import SavedVersion

                saved = SavedVersion(notebook, version, is_portable=client is not None)
                resources.callback(saved.close)
                self._identity = setup, saved.identity
                setup = saved.make_setup(setup)
            pickled = serialize.dump(setup, "the set-up function, or a variable that it uses,")
            if client is None:
                self._backend = LocalBackend(settings(pickled))
            else:
                from reitos.contexts.dask_backend import DaskBackend

                self._backend = DaskBackend(settings(pickled), client)
            weakref.finalize(self._backend, resources.pop_all().close)
        self._pending = PendingCalls(self._backend, max_pending)
        self._spare_files = self._pending.spare_files if client is None and arrays.is_supported() else None
        # Dask has batches of its own. A lost chunk runs again, and a timeout could not name its call.
        self._allows_chunks = client is None and retries > 0 and timeout is None
        self._pickles = serialize.FunctionPickles()
        self._maps = weakref.WeakSet[MapResults]()
        self._unread_maps: set[MapResults] = set()
        self._pid = os.getpid()
        _backends.add(self._backend)
        _owners[self._pending] = self._pid
        if client is not None:  # Dask's client and thread pools may be closed by the time of atexit's handlers
            threading._register_atexit(_await_calls)  # type: ignore[attr-defined]
        # Running a cell again must not leave the previous context's workers behind.
        weakref.finalize(self, _abandon, self._pending).atexit = False

    def __reduce__(self) -> tuple[Any, ...]:
        """The variable of a finished `with` block must not keep its kernel from sleeping."""
        if not self._pending.is_finished():
            raise pickle.PicklingError("a running sticky context belongs to the process that created it")
        return ClosedContext, ()

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is None:
            self.shutdown()
        else:
            self.terminate()

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Call:
        """Schedules function(state, *args, **kwargs). Blocks while `max_pending` calls are unfinished."""
        pickled = self._pickle_function(function)
        return self._pending.submit(pickled, arrays.dump_arguments((args, kwargs), self._spare_files))

    def map(
        self,
        function: Callable[..., Any],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        progress: bool = False,
        cache: TaskCache | str | os.PathLike[str] | None = None,
        inputs: Paths = (),
    ) -> MapResults:
        """Yields function(state, *items) in input order. `chunksize` is ignored: batching is automatic.

        With `cache`, a folder or TaskCache, results are stored as they arrive and reused by later maps.
        `inputs` lists the files and folders to depend on, besides those that the workers are seen to read.
        """
        pickled, items = self._pickle_function(function), zip(*iterables)
        stored = None
        if cache is not None:
            from reitos.tasks.map_cache import MapCache

            stored = MapCache(cache, (self._identity, function), inputs, self._start)
            reporting = self._pickles.get(stored.wrap(function))

        lookahead = Lookahead(self._pending.limit, self._backend.count_workers)

        def submit(args: tuple[Any, ...]) -> Future[Any]:
            entry = stored.find(args) if stored else None
            if entry and (future := entry.reuse()):
                return future
            # The cache stores a result's pickle, which must therefore have its arrays in it.
            arguments = arrays.dump_arguments((args, NO_KEYWORDS), None if entry else self._spare_files)
            if entry:
                return self._pending.submit(reporting, arguments, entry.store, lookahead)
            return self._pending.submit(pickled, arguments, None, lookahead)

        sizes = [len(iterable) for iterable in iterables if isinstance(iterable, Sized)]
        total = min(sizes, default=None)
        bar = open_progress_bar(getattr(function, "__name__", "map"), total) if progress else None
        results = MapResults(self._pending, lookahead, submit, items, total, timeout, bar, self._unread_maps)
        if self._allows_chunks and not stored:
            results.chunked_function = pickled
        self._maps.add(results)
        try:
            results.submit_ahead()
        except BaseException:  # an interrupt
            results.close()
            raise
        return results

    def resize(self, workers: int) -> None:
        """Adds workers, or removes some after their running calls. Also retries a set-up that failed."""
        self._backend.resize(_check_count("workers", workers, 0, frames.WORKERS_MAX))

    def wait_ready(self, timeout: float | None = None) -> None:
        """Waits until every worker has built the state. Raises SetupError or TimeoutError."""
        self._backend.wait_ready(timeout)

    def status(self) -> Status:
        """Has `workers` (process IDs), `builds`, `build_seconds`, `lost_workers` and `evictions`."""
        return self._backend.status()

    def expose(self, function: Callable[[Any, bytes], bytes | None]) -> tuple[str, int]:
        """Lets other programs call function(state, bytes).

        Returns the socket and slot (tools/sticky/dispatcher/frame.h).
        """
        if not isinstance(self._backend, LocalBackend):
            raise ValueError("only a context without client= can expose a function")
        return self._backend.address, self._backend.expose(serialize.dump_function(function, is_raw=True))

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """As for any executor. An interrupt during the wait terminates the context."""
        try:
            for results in () if cancel_futures else list(self._maps):
                results.submit_rest()
            self._unread_maps.clear()
            self._pending.shut_down(wait, cancel_futures)
        except BaseException:
            self.terminate()
            raise

    def terminate(self) -> None:
        """Cancels all calls and kills the workers that are running one."""
        self._unread_maps.clear()
        self._pending.shut_down(wait=False)
        self._backend.close()

    def _pickle_function(self, function: Callable[..., Any]) -> bytes:
        """Checks that the function can be called from here, and returns its pickle."""
        if os.getpid() != self._pid:
            raise RuntimeError("a sticky context cannot be used in a forked process")
        # The idiom of a process pool's initializer would silently use the caller's value.
        written = self._setup_globals
        if written and (names := written & serialize.find_globals(function, serialize.READS)):
            self._setup_globals -= names
            warnings.warn(
                f"the function does not see the global {', '.join(sorted(names))} that the set-up assigns, "
                "because each has its own copy of the variables; return the value from the set-up, and use "
                "the function's first argument",
                stacklevel=3,
            )
        return self._pickles.get(function)
