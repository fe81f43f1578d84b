"""The rules that httpx and httpcore share with their forks, httpx2 and httpcore2."""

from __future__ import annotations

import sys
from typing import Any

from reitos.adapters import Adapter
from reitos.state.objects.substitutes import ClosedHandle


def _copy(original: object, changes: dict[str, Any]) -> object:
    copy = object.__new__(type(original))
    vars(copy).update(vars(original), **changes)
    return copy


def add_pools(adapter: Adapter) -> None:
    @adapter.attributes(f"{adapter.package}.ConnectionPool", f"{adapter.package}.AsyncConnectionPool")
    def unconnected_pool(pool: Any) -> dict[str, Any]:
        return {**vars(pool), "_connections": [], "_requests": []}


def add_responses(adapter: Adapter) -> None:
    @adapter.attributes(f"{adapter.package}.Response")
    def detached_response(response: Any) -> dict[str, Any]:
        """A closed response still refers to its connection. An open one needs it, and is reported."""
        attributes = dict(vars(response))
        if response.is_closed:
            attributes.pop("_decoder", None)
            if network := response.extensions.get("network_stream"):
                closed = dict.fromkeys(vars(network), ClosedHandle("connection", {}))
                attributes["extensions"] = {**response.extensions, "network_stream": _copy(network, closed)}
            content = sys.modules[f"{adapter.package}._content"]
            if type(response.stream).__module__ == f"{adapter.package}._client":  # it also times the request
                attributes["stream"] = _copy(response.stream, {"_stream": content.UnattachedStream()})
            elif not isinstance(response.stream, content.ByteStream):
                attributes["stream"] = content.UnattachedStream()
        return attributes
