"""The code that a context sends to a Dask cluster.

It is defined inside functions and uses no global, so that it is pickled by value. The scheduler then does not
need REITOS, and a worker without it fails the calls instead of failing to join.
"""

from __future__ import annotations

import dataclasses
import pickle
from collections.abc import Callable
from typing import Any

import reitos
from reitos.contexts import frames
from reitos.contexts.backend import Settings


def pack_batch(calls: list[tuple[bytes, bytes]]) -> bytes:
    """Pickle stores a function once, however many calls share it."""
    return pickle.dumps(calls, 5)


def make_batch_task() -> Callable[[str, bytes], Any]:
    def run_batch(name: str, batch: bytes) -> Any:
        import pickle

        from distributed import get_worker

        return get_worker().plugins[name].run(pickle.loads(batch))

    return run_batch


def make_worker_plugin(settings: Settings) -> Any:
    """Dask installs it on present and future workers."""
    from distributed import WorkerPlugin

    fields = dataclasses.asdict(settings)
    launcher = f"{reitos.__path__[0]}/repeat/launch.py"
    setup_failed = frames.FAILED, frames.FAIL_SETUP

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

        def run(self, calls: list[tuple[bytes, bytes]]) -> Any:
            return self.host.run(calls) if self.host else [(*setup_failed, self.failure)] * len(calls)

        def readiness(self) -> Any:
            return self.host.readiness() if self.host else self.failure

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
