"""Routes the tasks of a Dask LocalCluster, and of Dask's threaded scheduler, through the task cache.

Dask's own keys are random for delayed calls and ignore file contents. A task is therefore identified in the
worker, by its functions and the values of its dependencies. Dask has no public hook around the execution of a
task; if the private ones are missing, tasks run uncached and the run reports it.
"""

from __future__ import annotations

import copy
import functools
import importlib
import multiprocessing
import os
import pickle
import random
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.tasks import accesses
from reitos.tasks.cache import TaskCache
from reitos.tasks.executor_hooks import WithPackage, describe_setup
from reitos.tasks.fingerprint import Uncacheable

SUBMITTING_METHODS = "submit", "map", "get", "compute", "persist"
SETUP_METHODS = "run", "register_plugin"
PLUGIN_NAME = "reitos-task-cache"
OLDEST_VERSION = "2025.1"  # that has the private interfaces used here; also in pyproject.toml

TASKS = Patch("dask.local.execute_task; distributed's Client and worker._run_task_simple",
              "With a task cache, runs tasks through it.")


def describe_node(node: Any, resolve: Callable[[Any], Any]) -> Any:
    """Returns a graph node as nested tuples, with values in place of keys."""
    spec = sys.modules["dask._task_spec"]
    if isinstance(node, spec.TaskRef):
        return resolve(node.key)
    if isinstance(node, spec.Alias):
        return resolve(node.target)
    if not isinstance(node, spec.Task):
        return 0, node.value if isinstance(node, spec.DataNode) else node
    if node.func is not spec._execute_subgraph:
        return (
            node.func,
            tuple(describe_node(argument, resolve) for argument in node.args),
            tuple((name, describe_node(argument, resolve)) for name, argument in node.kwargs.items()),
        )
    graph, output, keys, *dependencies = node.args
    outer = dict(zip(keys, dependencies))
    steps: list[Any] = []

    @functools.cache
    def resolve_fused(key: Any) -> int:
        steps.append(
            describe_node(outer[key], resolve) if key in outer else describe_node(graph[key], resolve_fused)
        )
        return len(steps)

    resolve_fused(output)
    return 1, tuple(steps)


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
        identity = describe_node(task, lambda key: (0, data[key]))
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

    TASKS.replace(local, "execute_task", execute_task)


def hook_worker(settings: Path) -> None:
    """Runs in each worker process. The file `settings` holds the cache of the latest submission."""
    worker: Any = importlib.import_module("distributed.worker")
    plain = getattr(worker._run_task_simple, "__wrapped__", worker._run_task_simple)

    def run_cached(task: Any, data: dict[Any, Any]) -> Any:
        try:
            cache = pickle.loads(settings.read_bytes())
        except OSError:  # the run has ended, or this worker is on another machine
            cache = None
        return run_node(cache, task, data)

    @functools.wraps(plain)
    def run_task(task: Any, *args: Any) -> Any:
        return plain(functools.partial(run_cached, task), *args)

    TASKS.replace(worker, "_run_task_simple", run_task)
    accesses.start_auditing()  # unpickling the first task already imports modules
    if multiprocessing.parent_process():
        # The event loop's draws, as when it samples a message, would look like those of the running task.
        for name in "dask.sizeof", "distributed.comm.core", "distributed.utils_comm":
            if getattr(sys.modules.get(name), "random", None) is random:
                vars(sys.modules[name])["random"] = random.Random()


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

    def install(self) -> None:
        import_hooks.when_imported("dask.local", self._hook_scheduler)
        import_hooks.when_imported("distributed.client", self._hook_client)

    def _hook_scheduler(self, module: Any) -> None:
        if hasattr(module, "execute_task"):
            hook_local_scheduler(module, self._current)

    def _hook_client(self, module: Any) -> None:
        for method in SUBMITTING_METHODS + SETUP_METHODS:
            if hasattr(getattr(module, "Client", None), method):
                self._hook_method(module.Client, method)

    def _hook_method(self, client_class: Any, name: str) -> None:
        plain = getattr(client_class, name)

        @functools.wraps(plain)
        def method(client: Any, /, *args: Any, **kwargs: Any) -> Any:
            if name in SUBMITTING_METHODS:
                with self._lock:
                    self._prepare(client)
            elif kwargs.get("name") != PLUGIN_NAME:
                self._setup.append(describe_setup((args, kwargs)))
            return plain(client, *args, **kwargs)

        TASKS.replace(client_class, name, method)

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
            else:
                note_unsupported(cache)

    def _publish(self, cache: TaskCache | None) -> None:
        for setup in self._setup:
            if cache and isinstance(setup, Uncacheable):
                cache.note_failure(setup)
                cache = None
            elif cache:
                cache.context += str(setup)
        temporary = self._settings.with_suffix(".tmp")
        try:
            temporary.write_bytes(pickle.dumps(cache))
            temporary.replace(self._settings)
        except OSError:  # a full disk disables the cache instead of failing the notebook
            self._settings.unlink(missing_ok=True)
