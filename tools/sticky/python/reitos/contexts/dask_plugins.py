"""The code that a context sends to a Dask cluster.

It is defined inside functions and uses no global, so that it is pickled by value. The scheduler then does not
need REITOS, and a worker without it fails the calls instead of failing to join.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Any

import reitos
from reitos.contexts.backend import Settings


def make_batch_task(is_concurrent: bool) -> Callable[[str, bytes], Any]:
    """With `is_concurrent`, a Dask worker runs more batches at once than it has threads."""

    def run_batch(name: str, batch: bytes) -> Any:
        import pickle

        from distributed import get_worker, secede

        if is_concurrent:
            secede()
        return get_worker().plugins[name].run(*pickle.loads(batch))

    return run_batch


def make_question() -> Callable[..., Any]:
    """For Client.run(). The answer is None on a Dask worker that has not received the plugin yet."""

    def ask(name: str, method: str, *args: Any, dask_worker: Any) -> Any:
        plugin = dask_worker.plugins.get(name)
        return plugin and getattr(plugin, method)(*args)

    return ask


def make_worker_plugin(settings: Settings) -> Any:
    """Dask installs it on present and future workers."""
    from distributed import WorkerPlugin

    fields = dataclasses.asdict(settings)
    launcher = f"{reitos.__path__[0]}/loader.py"

    class ContextPlugin(WorkerPlugin):
        host: Any = None
        failure = b""

        def setup(self, worker: Any) -> None:
            import importlib.util
            import os
            import runpy
            import sys

            try:
                is_available = "reitos" in sys.modules or importlib.util.find_spec("reitos")
                if not is_available and os.path.exists(launcher):  # a LocalCluster of a kernel
                    runpy.run_path(launcher)["load_package"]()
                from reitos.contexts.dask_host import DaskHost

                self.host = DaskHost(fields, worker.memory_manager.memory_limit)
            except Exception as error:
                self.failure = f"the Dask worker {worker.address} cannot start a context: {error}".encode()

        async def teardown(self, worker: Any) -> None:
            import asyncio

            if self.host:
                await asyncio.to_thread(self.host.close)

        def run(self, *args: Any) -> Any:
            return self.host and self.host.run(*args)

        def report(self, starts_workers: bool) -> Any:
            return self.host.report(starts_workers) if self.host else (b"", False, self.failure, [])

        def status(self) -> Any:
            return self.host and self.host.status()

    return ContextPlugin()


def make_cleanup_plugin(name: str, owner: str) -> Any:
    """Frees the workers' contexts when their client disconnects, for example because its kernel was killed."""
    from distributed import SchedulerPlugin

    class CleanupPlugin(SchedulerPlugin):
        def remove_client(self, scheduler: Any, client: str) -> None:
            if client == owner:
                scheduler.loop.add_callback(scheduler.unregister_worker_plugin, None, name)
                scheduler.loop.add_callback(scheduler.remove_plugin, name)

    return CleanupPlugin()
