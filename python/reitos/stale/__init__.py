"""Finds the cells of a live notebook whose results are out of date (`%reitos stale`)."""

from __future__ import annotations

from typing import Any


def register(keeper: Any) -> None:
    """Installs the handler of `reitos_stale_request`. The analysis is imported on first use."""
    kernel = keeper.app.kernel

    def handle(stream: Any, ident: Any, request: dict[str, Any]) -> None:
        from reitos.stale.service import for_kernel
        reply = for_kernel(keeper).answer(request["content"])
        kernel.session.send(stream, "reitos_stale_reply", reply, request, ident=ident)

    kernel.shell_handlers["reitos_stale_request"] = handle
