"""Runs one task, or reuses its stored result."""

from __future__ import annotations

import collections
import contextlib
import functools
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path, PurePath
from typing import Any

from reitos.audit import events
from reitos.audit.cache import digest
from reitos.audit.host import KEYED_RELEASES
from reitos.tasks import accesses, console, random_streams, store
from reitos.tasks.fingerprint import Fingerprint, Uncacheable, working_folder

FORMAT = 1
REUSED, STORED = "reused", "stored"
UNCLAIMED = "unclaimed"  # the scope whose entries any other scope may take over
ABANDONED_RUN_S = 30 * 86400
# Caching a function stops once its CPU cost exceeds this allowance plus a share of the tasks' own time.
OVERHEAD_ALLOWANCE_S, OVERHEAD_SHARE = 2.0, 0.25
# A Dask collection has many cheap kinds of task, which together would use up many allowances. They get
# none: once a kind has cost more than its share, its tasks bypass the cache until they have made up for it.
LIBRARY_TASK_MIN_S, LIBRARY_OVERHEAD_SHARE = 0.02, 0.1
TOO_FAST = "is faster to run than to cache"
LIBRARY_SETTINGS = "numpy_options", "pandas_options", "matplotlib", "sklearn", "torch_options", "jax", "decimal"

Paths = Iterable[str | os.PathLike[str]]
Kind = tuple[str, str]  # a scope and the name of a function
_overspent: dict[Kind, float] = collections.defaultdict(float)  # seconds
_library_debt: dict[Kind, float] = collections.defaultdict(float)  # likewise, for tasks without user code


class TaskCache:
    """One run's view of a cache folder. It can be pickled, and used from any thread or process.

    The n-th of several identical calls in a run gets the n-th stored result, so that independent random
    samples stay independent. Results are pickles: use only a folder that you trust.
    """

    def __init__(self, folder: str | os.PathLike[str], max_bytes: int = 10 << 30) -> None:
        self.folder, self.max_bytes = Path(folder).absolute(), max_bytes
        self.root = working_folder() or str(self.folder)  # input paths are stored relative to it
        self.scope = "default"  # the subfolder for entries
        self.context = ""  # anything else that results depend on
        self.kernel_contexts: dict[str | None, str] = {}  # likewise, also as each of KEYED_RELEASES has it
        self.library_state: dict[str, set[str]] = {}  # likewise: tokens, with the packages that each affects
        self.secret_variables: list[str] = []  # of the environment; a result that contains one is not stored
        self.refresh = False  # run every task, and replace the stored results
        self.run_folder = self.folder / "local/task-runs" / os.urandom(8).hex()
        self._owner = os.getpid()
        for path in self.folder, self.folder / "tasks", self.run_folder:
            path.mkdir(0o700, parents=True, exist_ok=True)
        self.budget: int | None = None  # bytes of the space budget; None outside the data folder
        self.margin = shutil.disk_usage(self.folder).free // 4  # bytes that this run leaves free

    def __enter__(self) -> TaskCache:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the run and prunes the folder to `max_bytes`. Later calls run uncached."""
        for path in self.run_folder.parent.glob("*"):
            with contextlib.suppress(FileNotFoundError):  # another run removed it
                if path == self.run_folder or path.stat().st_mtime < time.time() - ABANDONED_RUN_S:
                    shutil.rmtree(path, ignore_errors=True)  # workers may still be writing
        store.prune(self.folder / "tasks", self.max_bytes, self.budget)

    def wrap(self, function: Callable[..., Any], inputs: Paths | Callable[..., Paths]) -> Callable[..., Any]:
        """Returns a cached `function` to submit to any executor.

        `inputs` lists the files and folders that it reads, or computes that list from a call's arguments.
        """
        if isinstance(inputs, (str, os.PathLike)):
            raise TypeError("inputs must be a list of paths, or a function that returns one")
        return functools.partial(self.call, function, inputs if callable(inputs) else tuple(inputs))

    def call(self, function: Callable[..., Any], inputs: Any, /, *args: Any, **kwargs: Any) -> Any:
        declared = inputs(*args, **kwargs) if callable(inputs) else inputs
        name = getattr(getattr(function, "func", function), "__qualname__", type(function).__name__)
        return self.run(
            name, lambda: function(*args, **kwargs), (function, args, tuple(kwargs.items())), declared
        )

    def run(self, name: str, compute: Callable[[], Any], identity: object, inputs: Paths | None) -> Any:
        """Returns compute(), which must depend only on `identity` and `inputs`. Its exceptions propagate.

        If `inputs` is None, the task is cached only if this process is audited.
        """
        if console.is_recording():  # part of another task
            return compute()
        kind, started = (self.scope, name), time.thread_time()
        if _library_debt[kind] > 0:
            return _run_to_repay(kind, compute)
        task: _Task | None = None
        try:
            if _overspent[kind] > OVERHEAD_ALLOWANCE_S:
                raise Uncacheable(TOO_FAST)
            with events.paused():
                # The search for edits runs once per process, so it does not count as this task's overhead.
                accesses.host_for(self.root, str(self.folder)).packages.imported()
                started = time.thread_time()
                task = _Task(self, identity, inputs)
            if task.reuse():
                self.note(REUSED)
                _charge(kind, task.is_library_code, time.thread_time() - started, task.seconds)
                return task.result
        except Exception as error:  # a failing cache must not fail the task
            is_library_code = inputs is None and isinstance(error, Uncacheable) and error.in_library_code
            if not is_library_code:
                self.note_failure(error)
            _charge(kind, is_library_code, time.thread_time() - started, 0)
            task = None
        if task is None:
            return _run_to_repay(kind, compute)
        lookup_seconds = time.thread_time() - started
        task.execute(compute)
        started = time.thread_time()
        self._save(task)
        share = LIBRARY_OVERHEAD_SHARE if task.is_library_code else OVERHEAD_SHARE
        _charge(kind, task.is_library_code, lookup_seconds + time.thread_time() - started, share * task.seconds)
        return task.result

    def _save(self, task: _Task) -> None:
        try:
            with events.paused():
                # Dask's own tasks give the same results in other processes, where they share nothing.
                task.save(shares_memory=os.getpid() == self._owner and not task.is_library_code)
            self.note(STORED)
        except Exception as error:
            if not (task.is_library_code and isinstance(error, Uncacheable)):  # the user cannot change those
                self.note_failure(error)

    def note_failure(self, error: Exception) -> None:
        self.note(str(error) if isinstance(error, Uncacheable) else f"cannot be stored ({error!r})")

    def note(self, outcome: str) -> None:
        with events.paused(), contextlib.suppress(OSError):  # the run has ended, or the disk is full
            store.append(
                self.run_folder / "outcomes", " ".join(outcome.split())[:200].encode(errors="replace") + b"\n"
            )

    def outcomes(self) -> collections.Counter[str]:
        """Counts this run's tasks by "reused", "stored", or the reason why they were not cached."""
        path = self.run_folder / "outcomes"
        return collections.Counter(path.read_text("utf-8").splitlines() if path.exists() else ())


def _charge(kind: Kind, is_library_code: bool, cost: float, gain: float) -> None:
    (_library_debt if is_library_code else _overspent)[kind] += cost - gain


def _run_to_repay(kind: Kind, compute: Callable[[], Any]) -> Any:
    """Runs a task uncached. One that is slow enough to cache reduces the debt of its kind."""
    started = time.monotonic()
    with accesses.observe():  # keeps its accesses apart from those of concurrent tasks
        result = compute()
    if (seconds := time.monotonic() - started) >= LIBRARY_TASK_MIN_S and _library_debt[kind] > 0:
        _library_debt[kind] -= LIBRARY_OVERHEAD_SHARE * seconds
    return result


def _library_settings() -> str:
    """Those of a kernel, which its threads and forks inherit."""
    ambient = sys.modules.get("reitos.state.process.ambient")
    return repr([ambient.CAPTURES[part]() or None for part in LIBRARY_SETTINGS]) if ambient else ""


def _named_files(value: object) -> list[str]:
    """Files that the arguments name. A library that keeps one open reads it without an event."""
    if type(value) is tuple:
        return [path for item in value for path in _named_files(item)]
    return [str(value)] if isinstance(value, (str, PurePath)) and os.path.isfile(value) else []


class _Task:
    """One call. The constructor and save() raise Uncacheable."""

    def __init__(self, cache: TaskCache, identity: object, inputs: Paths | None) -> None:
        if inputs is None and not accesses.start_auditing():
            raise Uncacheable("runs in a worker that is not audited")
        if not (folder := working_folder()):
            raise Uncacheable("runs in a working folder that has been deleted")
        self.cache, self.identity, self.call = cache, identity, Fingerprint(identity)
        self.is_library_code = inputs is None and not self.call.has_user_code
        self.host = accesses.host_for(cache.root, str(cache.folder))
        self.declared = accesses.declare_reads(inputs or ())
        self.named = accesses.declare_reads(_named_files(identity))
        self.random = random_streams.RandomWatch()
        self.process = self._process_state()
        self._key_parts = (
            self.host.portable(folder),
            _library_settings(),
            self.call.digest,
            inputs is None,
            sorted(self.host.portable(event.text) for event in self.declared),
            *sorted(token for token, users in cache.library_state.items() if users & self.call.packages),
        )
        key = self._key(None)
        self.occurrence = store.append(cache.run_folder / f"{cache.scope}-{key}", b".")
        self.path = cache.folder / "tasks" / cache.scope / f"{key}-{self.occurrence}"
        self.result: Any = None
        self.seconds = 0.0

    def _process_state(self) -> object:
        return working_folder(), accesses.environment(), _library_settings()

    def _key(self, release: str | None) -> str:
        context = self.cache.kernel_contexts.get(release, "") + self.cache.context
        packages = self.host.packages.identity(release)
        return digest(FORMAT, sys.implementation.cache_tag, packages, context, *self._key_parts)

    def _claim_entry(self) -> None:
        """Takes over the result of an edited cell, or one that has the key of an earlier release."""
        for release in None, *KEYED_RELEASES:
            name = f"{self._key(release)}-{self.occurrence}"
            for folder in self.path.parent, self.path.parent.with_name(UNCLAIMED):
                if (folder / name).exists():
                    self.path.parent.mkdir(0o700, exist_ok=True)
                    (folder / name).rename(self.path)
                    return

    def reuse(self) -> bool:
        with events.paused():
            if not self.path.exists():
                self._claim_entry()
            entry = None if self.cache.refresh else store.read_entry(self.path)
            if not entry or any(accesses.current_token(self.host, key) != entry[0][key] for key in entry[0]):
                return False
            os.utime(self.path)
        self.result, self.seconds, printed, streams = store.load_result(entry[1], self.call)
        accesses.report_inputs(self.host, entry[0])
        random_streams.restore(streams)
        console.replay(printed)
        return True

    def execute(self, compute: Callable[[], Any]) -> None:
        with accesses.observe() as self.observed, console.record() as self.printed:
            started = time.monotonic()
            self.result = compute()
            self.seconds = time.monotonic() - started

    def save(self, shares_memory: bool) -> None:
        if self.is_library_code and self.seconds < LIBRARY_TASK_MIN_S:
            raise Uncacheable(TOO_FAST)
        streams = self.random.finish()
        if Fingerprint(self.identity).digest != self.call.digest:
            raise Uncacheable("modifies its arguments or global variables")
        if self._process_state() != self.process:
            raise Uncacheable("changes the settings of its process")
        if (
            shares_memory
            and (pyplot := sys.modules.get("matplotlib.pyplot"))
            and (id(pyplot) in self.call.objects or pyplot.get_fignums())
        ):
            raise Uncacheable("may draw in the caller's figures")
        if self.result is None and not any(event.kind in events.WRITES for event in self.observed):
            raise Uncacheable("has no result")
        inputs = accesses.collect_inputs(self.host, self.declared + self.observed + self.named)
        packages = self.host.packages
        inputs.update({f"package:{name}": packages.token(name) for name in packages.imported()})
        stored = self.result, self.seconds, self.printed, streams
        data = store.dump_result(stored, self.call, shares_memory)
        secrets = filter(None, map(os.environ.get, self.cache.secret_variables))
        if any(os.fsencode(secret) in data for secret in secrets):
            raise Uncacheable("returns or prints a secret")
        store.write_entry(self.path, inputs, data, self.cache.margin)
