"""Routes the tasks of joblib and of the standard library's executors and pools through the task cache."""

from __future__ import annotations

import copy
import functools
import operator
from collections.abc import Callable, Iterable, Sized
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor, process
from multiprocessing.pool import Pool
from pathlib import Path
from typing import Any

from reitos.audit import events
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.tasks import console
from reitos.tasks.cache import TaskCache
from reitos.tasks.fingerprint import Fingerprint, Uncacheable, is_user_module

LAUNCHER = str(Path(__file__).parents[1] / "loader.py")
LOAD_PACKAGE = (
    f"import runpy, sys\nif 'reitos' not in sys.modules: runpy.run_path({LAUNCHER!r})['load_package']()"
)

TASKS = Patch("concurrent.futures' executors, multiprocessing.Pool, joblib.Parallel.__call__",
              "With a task cache, runs tasks through it.")


class _PackageLoader:
    def __reduce__(self) -> tuple[Any, ...]:
        return exec, (LOAD_PACKAGE, {})


class WithPackage:
    """Unpickles as `value`, after loading `reitos`, which need not be installed in a worker's environment."""

    def __init__(self, value: object) -> None:
        self.value = value

    def __reduce__(self) -> tuple[Any, ...]:
        return operator.getitem, ((_PackageLoader(), self.value), 1)


class _CachedCall(WithPackage):
    """For pools that may call it in this process or in another."""

    value: Callable[..., Any]

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self.value(*args, **kwargs)


def is_users(function: Any) -> bool:
    """Libraries use executors for their own I/O and bookkeeping, which must not be cached."""
    while isinstance(function, functools.partial):
        function = function.func
    return is_user_module(getattr(function, "__module__", None))


def _wrap(cache: TaskCache, executor: Any, function: Any) -> Any:
    if isinstance(function, functools.partial) and function.func is process._process_chunk:  # from map()
        return functools.partial(function.func, _wrap(cache, executor, function.args[0]))
    if not is_users(function):
        return function
    setup = getattr(executor, "_reitos_setup", "")
    if isinstance(setup, Uncacheable):
        cache.note_failure(setup)
        return function
    cache = copy.copy(cache)
    cache.context += type(executor).__name__ + setup
    return _CachedCall(functools.partial(cache.call, function, None))


def describe_setup(value: object) -> str | Uncacheable:
    """Identifies code that prepares workers, and so may affect every task."""
    try:
        with events.paused():
            return Fingerprint(value, may_assign_globals=True).digest
    except Uncacheable as error:
        return Uncacheable(f"runs in a worker whose set-up {error}")


def _hook(executor_class: Any, current: Callable[[], TaskCache | None]) -> None:
    plain_init, plain_submit = executor_class.__init__, executor_class.submit

    @functools.wraps(plain_init)
    def initialize(executor: Any, *args: Any, **kwargs: Any) -> None:
        plain_init(executor, *args, **kwargs)
        if args[2:] or kwargs.get("initializer"):
            executor._reitos_setup = describe_setup(
                (args[2:], kwargs.get("initializer"), kwargs.get("initargs"))
            )

    @functools.wraps(plain_submit)
    def submit(executor: Any, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        if (cache := current()) and not console.is_recording():
            function = _wrap(cache, executor, function)
        return plain_submit(executor, function, *args, **kwargs)

    TASKS.replace(executor_class, "__init__", initialize)
    TASKS.replace(executor_class, "submit", submit)


def _hook_pool_method(name: str, current: Callable[[], TaskCache | None]) -> None:
    plain = getattr(Pool, name)

    @functools.wraps(plain)
    def submit(pool: Any, func: Any, *args: Any, **kwargs: Any) -> Any:
        if (cache := current()) and not console.is_recording() and is_users(func):
            if pool._initializer and not hasattr(pool, "_reitos_setup"):
                pool._reitos_setup = describe_setup((pool._initializer, pool._initargs))
            func = _wrap(cache, pool, func)
        return plain(pool, func, *args, **kwargs)

    TASKS.replace(Pool, name, submit)


def _hook_joblib(current: Callable[[], TaskCache | None], joblib: Any) -> None:
    plain_call = joblib.Parallel.__call__

    @functools.wraps(plain_call)
    def call(parallel: Any, iterable: Iterable[Any]) -> Any:
        cache, backend = current(), getattr(parallel, "_backend", None)
        is_local = type(backend).__module__ == "joblib._parallel_backends"
        if not cache or console.is_recording() or not is_local:
            return plain_call(parallel, iterable)
        options = {**getattr(backend, "backend_kwargs", {}), **getattr(parallel, "_backend_kwargs", {})}
        if options.get("initializer"):
            parallel._reitos_setup = describe_setup((options["initializer"], options.get("initargs")))
        cache = copy.copy(cache)
        # A result from another process cannot stand in for one that shares objects with the caller.
        cache.context += f"{type(backend).__name__} {parallel.n_jobs in (None, 1)}"
        tasks = ((_wrap(cache, parallel, function), args, kwargs) for function, args, kwargs in iterable)
        if isinstance(iterable, Sized):  # joblib's progress messages use the length
            return plain_call(parallel, list(tasks))
        return plain_call(parallel, tasks)

    TASKS.replace(joblib.Parallel, "__call__", call)


def install(current: Callable[[], TaskCache | None]) -> None:
    """Call once. `current` returns the cache for tasks submitted now, or None to run them uncached."""
    _hook(ThreadPoolExecutor, current)
    _hook(ProcessPoolExecutor, current)
    for name in "apply_async", "_map_async", "imap", "imap_unordered":  # the other methods call these
        _hook_pool_method(name, current)
    import_hooks.when_imported("joblib", functools.partial(_hook_joblib, current))
