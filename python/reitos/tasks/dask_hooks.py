"""Routes the tasks of a Dask LocalCluster, and of Dask's threaded scheduler, through the task cache.

Dask's own keys are random for delayed calls and ignore file contents. A task is therefore identified in the
worker, by its functions and the values of its dependencies. Dask has no public hook around the execution of a
task; if the private ones are missing, tasks run uncached and the run reports it. Whole graphs go through
dask_graph_cache.py first.
"""

from __future__ import annotations

import copy
import functools
import importlib
import inspect
import multiprocessing
import os
import pickle
import random
import sys
import threading
import weakref
from collections.abc import Callable
from pathlib import Path
from typing import Any

from reitos import import_hooks
from reitos.tasks import accesses, dask_recorder, random_streams
from reitos.tasks.cache import TaskCache
from reitos.tasks.dask_graph import describe_node
from reitos.tasks.dask_graph_cache import GraphCache
from reitos.tasks.executor_hooks import WithPackage, describe_setup
from reitos.tasks.fingerprint import Uncacheable

SUBMITTING_METHODS = "submit", "map", "get", "compute", "persist"
GRAPH_METHODS = "get", "compute", "persist"
PLACEMENT_OPTIONS = "actors", "workers", "resources"
SETUP_METHODS = "run", "register_plugin"
PLUGIN_NAME = "reitos-task-cache"
OLDEST_VERSION = "2025.1"  # that has the private interfaces used here; also in pyproject.toml


def has_task_graphs() -> bool:
    spec = sys.modules.get("dask._task_spec")
    return all(hasattr(spec, name) for name in ("Task", "TaskRef", "Alias", "DataNode", "_execute_subgraph"))


def note_unsupported(cache: TaskCache) -> None:
    version = sys.modules["dask"].__version__
    cache.note(f"runs on Dask {version}, which is not supported (use {OLDEST_VERSION} to 2026.11)")


def run_node(cache: TaskCache | None, task: Any, data: dict[Any, Any]) -> Any:
    """`data` has the values of the task's dependencies."""
    if cache is None or not hasattr(task, "func"):
        return task(data)
    try:
        identity = describe_node(task, lambda key: (0, data[key]), lambda value: (0, value))
    except (AttributeError, LookupError, ValueError, RecursionError) as error:
        cache.note_failure(error)
        return task(data)
    return cache.run(sys.modules["dask.utils"].key_split(task.key), lambda: task(data), identity, None)


def hook_local_scheduler(local: Any, current: Callable[[], TaskCache | None]) -> None:
    """`local` is the module dask.local, which runs graphs when there is no client."""
    plain = local.execute_task

    @functools.wraps(plain)
    def execute_task(key: Any, task_info: Any, dumps: Any, loads: Callable[[Any], Any], *rest: Any) -> Any:
        def load_cached(info: Any) -> tuple[Any, Any]:
            task, data = loads(info)
            return functools.partial(run_node, current(), task), data

        is_supported = has_task_graphs() and "_execute_task" not in plain.__code__.co_names
        if not is_supported and (cache := current()):
            note_unsupported(cache)
        return plain(key, task_info, dumps, load_cached if is_supported else loads, *rest)

    local.execute_task = execute_task


def _read_settings(settings: Path) -> TaskCache | None:
    try:
        cache: TaskCache | None = pickle.loads(settings.read_bytes())
    except OSError:  # the run has ended, or this worker is on another machine
        return None
    return cache


def _separate_size_samples(settings: Path, numpy_random: Any) -> None:
    """Dask estimates the size of an object column from a sample, which would count as a task's own draw."""
    plain, private = numpy_random.choice, numpy_random.RandomState()

    @functools.wraps(plain)
    def choice(*args: Any, **kwargs: Any) -> Any:
        if sys._getframe(1).f_globals.get("__name__") == "dask.sizeof":
            # If set-up code or a task may have seeded the generator, it must advance as in a clean run.
            cache = _read_settings(settings)
            if cache and not cache.context and not random_streams.was_seeded(numpy_random.__name__):
                return private.choice(*args, **kwargs)
        return plain(*args, **kwargs)

    choice.__module__, choice.__qualname__ = numpy_random.__name__, "choice"  # pickled by this name
    numpy_random.choice = choice


def hook_worker(settings: Path) -> None:
    """Runs in each worker process. The file `settings` holds the cache of the latest submission."""
    worker: Any = importlib.import_module("distributed.worker")
    plain = getattr(worker._run_task_simple, "__wrapped__", worker._run_task_simple)

    def run_cached(task: Any, data: dict[Any, Any]) -> Any:
        if getattr(task, "func", None) is dask_recorder.load_part:
            return task(data)
        if recorder := dask_recorder.find_recorder(task.key):
            return recorder.run(task.key, lambda cache: run_node(cache, task, data))
        return run_node(_read_settings(settings), task, data)

    @functools.wraps(plain)
    def run_task(task: Any, *args: Any) -> Any:
        return plain(functools.partial(run_cached, task), *args)

    worker._run_task_simple = run_task
    accesses.start_auditing()  # unpickling the first task already imports modules
    if multiprocessing.parent_process():
        # The event loop's draws, as when it samples a message, would look like those of the running task.
        for name in "dask.sizeof", "distributed.comm.core", "distributed.utils_comm":
            if getattr(sys.modules.get(name), "random", None) is random:
                vars(sys.modules[name])["random"] = random.Random()
        import_hooks.when_imported("numpy.random", functools.partial(_separate_size_samples, settings))


def _make_plugin(settings: Path) -> Any:
    payload = pickle.dumps(WithPackage(functools.partial(hook_worker, settings)))
    launcher = __file__

    def setup(self: object, worker: object) -> None:
        if os.path.exists(launcher):  # a worker may join from another machine
            pickle.loads(payload)()

    return type("TaskCachePlugin", (sys.modules["distributed"].WorkerPlugin,), {"setup": setup})()


class DaskHooks:
    """Installs the hooks when the notebook imports Dask."""

    def __init__(self, current: Callable[[], TaskCache | None], settings: Path) -> None:
        self._current, self._settings = current, settings
        self._published: object = None
        self._setup: list[str | Uncacheable] = []
        self._lock = threading.Lock()
        self._cache: TaskCache | None = None  # as published
        self._graphs = weakref.WeakKeyDictionary[Any, GraphCache]()  # by client
        self._thread = threading.local()  # `call` has the name and arguments of the client's running method

    def install(self) -> None:
        import_hooks.when_imported("dask.local", self._hook_scheduler)
        import_hooks.when_imported("distributed.client", self._hook_client)

    def store_finished_graphs(self) -> None:
        for client, graphs in list(self._graphs.items()):
            graphs.store_finished(client)

    def _hook_scheduler(self, module: Any) -> None:
        if hasattr(module, "execute_task"):
            hook_local_scheduler(module, self._current)

    def _hook_client(self, module: Any) -> None:
        for method in SUBMITTING_METHODS + SETUP_METHODS:
            if hasattr(getattr(module, "Client", None), method):
                self._hook_method(module.Client, method)
        if hasattr(getattr(module, "Client", None), "_graph_to_futures"):
            self._hook_submission(module)

    def _hook_submission(self, module: Any) -> None:
        plain = module.Client._graph_to_futures
        signature = inspect.signature(plain)
        graph_parameter = list(signature.parameters)[1]  # its name depends on the version

        @functools.wraps(plain)
        def submit(client: Any, /, *args: Any, **kwargs: Any) -> Any:
            if not getattr(self._thread, "call", None):
                return plain(client, *args, **kwargs)
            name, outer_args, options = self._thread.call
            graphs, cache = self._graphs.get(client), self._cache
            is_placed = any(map(kwargs.get, PLACEMENT_OPTIONS))
            if name not in GRAPH_METHODS or not graphs or not cache or is_placed or client.asynchronous:
                return plain(client, *args, **kwargs)
            call = signature.bind(client, *args, **kwargs)
            keys = call.arguments["keys"]
            # Stored outputs are matched by position, and the order of a set of random keys varies.
            if name == "get" and outer_args[1:]:
                keys = list(sys.modules["dask.core"].flatten([outer_args[1]]))
            elif not isinstance(keys, list):
                keys = sorted(keys, key=str)
            is_blocking = name == "get" and options.get("sync", True)
            if tasks := graphs.find_replacement(
                client, cache, call.arguments[graph_parameter], keys, is_blocking
            ):
                call.arguments[graph_parameter] = getattr(module, "LLGExpr", dict)(tasks)
            return plain(*call.args, **call.kwargs)

        module.Client._graph_to_futures = submit

    def _hook_method(self, client_class: Any, name: str) -> None:
        plain = getattr(client_class, name)

        @functools.wraps(plain)
        def method(client: Any, /, *args: Any, **kwargs: Any) -> Any:
            if name in SUBMITTING_METHODS:
                with self._lock:
                    self._prepare(client)
            elif kwargs.get("name") != PLUGIN_NAME:
                self._setup.append(describe_setup((args, kwargs)))
                if graphs := self._graphs.get(client):
                    graphs.store_finished(client)
                    graphs.abandon_running()
            outer, self._thread.call = getattr(self._thread, "call", None), (name, args, kwargs)
            try:
                result = plain(client, *args, **kwargs)
            finally:
                self._thread.call = outer
            if name == "get":
                self.store_finished_graphs()
            return result

        setattr(client_class, name, method)

    def _prepare(self, client: Any) -> None:
        cache, distributed = self._current(), sys.modules["distributed"]
        if not isinstance(client.cluster, distributed.LocalCluster) or client.asynchronous:
            return
        if self._published != (cache, len(self._setup)):
            self._published = cache, len(self._setup)
            self._publish(copy.copy(cache))
        if cache and not hasattr(client, "_reitos_hooked"):
            client._reitos_hooked = True
            if has_task_graphs() and hasattr(distributed.worker, "_run_task_simple"):
                client.register_plugin(_make_plugin(self._settings), name=PLUGIN_NAME)
                if client.cluster.processes:  # otherwise the notebook shares objects with the workers
                    self._graphs[client] = GraphCache()
                    distributed.scheduler.logger.addFilter(self._graphs[client].is_relevant)
            else:
                note_unsupported(cache)

    def _publish(self, cache: TaskCache | None) -> None:
        for setup in self._setup:
            if cache and isinstance(setup, Uncacheable):
                cache.note_failure(setup)
                cache = None
            elif cache:
                cache.context += str(setup)
        self._cache = cache
        temporary = self._settings.with_suffix(".tmp")
        try:
            temporary.write_bytes(pickle.dumps(cache))
            temporary.replace(self._settings)
        except OSError:  # a full disk disables the cache instead of failing the notebook
            self._settings.unlink(missing_ok=True)
