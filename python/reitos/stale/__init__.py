"""Finds the cells of a live notebook whose results are out of date (`%reitos stale`)."""

from __future__ import annotations

from typing import Any

from reitos.patches.patching import Patch

REQUEST = "reitos_stale_request"

STALE = Patch("kernel.shell_handlers, shell.set_parent", "Answers JupyterLab's requests for stale cells.")


def register(keeper: Any) -> None:
    """Installs the handler of `reitos_stale_request`. The analysis is imported on first use."""
    kernel = keeper.app.kernel
    recorded_version = None

    async def handle(stream: Any, ident: Any, request: dict[str, Any]) -> None:
        from reitos.stale.service import for_kernel

        is_awaited = not request["metadata"].get("reitos_no_wake")
        reply = for_kernel(keeper).answer(request["content"], is_awaited)
        kernel.session.send(stream, "reitos_stale_reply", reply, request, ident=ident)

    def describe_changes(running: str) -> str:
        from reitos.stale import service, since_save

        return since_save.describe(service.for_kernel(keeper), running)

    def record_files() -> None:
        from reitos.stale import service, since_save

        try:
            since_save.record_files(service.for_kernel(keeper))
        except Exception:  # noqa: BLE001 - at worst, the next resume names too many files
            keeper.notices.log_error("cannot record the notebook's input files")

    def before_sleep() -> None:
        nonlocal recorded_version
        if not keeper.idle.leaves_host and recorded_version != keeper.version:
            recorded_version = keeper.version
            record_files()

    def set_parent(request: dict[str, Any]) -> None:
        """Keeps the output of background threads with the last cell."""
        if request.get("header", {}).get("msg_type") != REQUEST:
            set_output_parent(request)

    set_output_parent = keeper.shell.set_parent
    STALE.replace(keeper.shell, "set_parent", set_parent)
    keeper.first_request.describe_changes = describe_changes
    keeper.final_save.finished.subscribe(record_files)
    keeper.idle.before_exit.append(before_sleep)
    STALE.replace(kernel.shell_handlers, REQUEST, handle)
