"""Idle keep-alive connections of urllib3 (requests) and httpcore (httpx), which reconnect on demand."""

from __future__ import annotations

import gc
import sys
from typing import Any

HTTPCORE_PACKAGES = "httpcore", "httpcore2"
HTTPCORE_CONNECTIONS = "HTTP11Connection", "HTTP2Connection", "AsyncHTTP11Connection", "AsyncHTTP2Connection"


def find_instances(modules: tuple[str, ...], names: tuple[str, ...]) -> list[Any]:
    """Instances of the named classes and their subclasses. Neither library keeps a list of its pools."""
    loaded = [vars(sys.modules[module]) for module in modules if sys.modules.get(module)]
    classes = [content[name] for content in loaded for name in names if name in content]
    for cls in classes:
        classes += cls.__subclasses__()
    return [found for found in gc.get_referrers(*classes) if type(found) in classes] if classes else []


def idle_descriptors() -> set[int]:
    """Sockets with no request in progress. Scans the heap, so call it only if a connection is open."""
    sockets = []
    for pool in find_instances(("urllib3.connectionpool",), ("HTTPConnectionPool",)):
        if getattr(pool, "pool", None) is not None:
            sockets += [connection.sock for connection in list(pool.pool.queue) if connection is not None]
    for connection in find_instances(HTTPCORE_PACKAGES, HTTPCORE_CONNECTIONS):
        if connection.is_idle():
            sockets.append(connection._network_stream.get_extra_info("socket"))
    return {sock.fileno() for sock in sockets if sock is not None}


def pool_attributes(pool: Any) -> dict[str, Any]:
    """A urllib3 pool with every slot unconnected."""
    attributes = dict(vars(pool))
    if pool.pool is not None:
        slots = attributes["pool"] = type(pool.pool)(pool.pool.maxsize)
        for _ in range(slots.maxsize):
            slots.put(None)
    return attributes
