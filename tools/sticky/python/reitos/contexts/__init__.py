"""Sticky contexts: executors whose workers build some state once and keep it between calls.

reitos.sticky() creates one; see docs/tools/sticky-contexts.md. context.py is the executor. It hands calls to
local.py, which owns a dispatcher (tools/sticky/dispatcher) and its workers (worker.py), or to dask_backend.py,
which runs local.py inside each Dask worker.
"""

from reitos.contexts.context import StickyContext
from reitos.contexts.errors import (
    CallTimeoutError,
    RemoteError,
    SerializationError,
    SetupError,
    WorkerLostError,
)
from reitos.contexts.eviction import set_memory_limit

__all__ = [
    "CallTimeoutError",
    "RemoteError",
    "SerializationError",
    "SetupError",
    "StickyContext",
    "WorkerLostError",
    "set_memory_limit",
]
