"""Connects Watchers and Notebooks to Jupyter Server's WebSockets, contents API and shutdown."""

from __future__ import annotations

import asyncio
import functools
import json
import re
import time
from collections.abc import Awaitable, Callable
from typing import Any

from jupyter_server.auth.decorator import authorized
from jupyter_server.base.handlers import JupyterHandler
from jupyter_server.services.contents.handlers import ContentsHandler
from jupyter_server.services.kernels.connection.base import deserialize_msg_from_ws_v1
from jupyter_server.utils import url_path_join
from tornado import ioloop, web
from traitlets import Bool
from traitlets.config import Configurable

from reitos.missed_output.cells import digest
from reitos.missed_output.notebooks import Model, Notebooks
from reitos.missed_output.watcher import AskDaemon, Watcher

FLUSH_TIMEOUT_S = 10  # for a client that waits to read a notebook or to stop its kernel


class MissedOutput(Configurable):
    """One for the server."""

    enabled = Bool(True, help="Write output into the notebook if the tab that ran the cell is gone.").tag(
        config=True)

    def __init__(self, app: Any, ask_daemon: AskDaemon) -> None:
        super().__init__(parent=app)
        self._ask_daemon = ask_daemon
        self.notebooks = Notebooks(app.web_app.settings)
        self._watchers: dict[str, Watcher] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def find_watcher(self, kernel: Any) -> Watcher | None:
        """None for other kernels."""
        app = self.parent
        argv = getattr(kernel.kernel_spec, "argv", ())
        if "kernel-proxy" not in argv:
            return None
        if kernel.kernel_id not in self._watchers:
            self._watchers = {key: old for key, old in self._watchers.items() if key in app.kernel_manager}
            self._watchers[kernel.kernel_id] = Watcher(app, kernel.kernel_id, self.notebooks, self._ask_daemon)
        return self._watchers[kernel.kernel_id]

    async def find_polling(self, path: str | None) -> list[Watcher]:
        """Of one notebook, or of all."""
        return [watcher for watcher in list(self._watchers.values())
                if watcher.polling and path in (None, await watcher.find_path())]

    async def flush(self, path: str | None = None) -> None:
        """A write that outlasts the wait goes on."""
        if watchers := await self.find_polling(path):
            await asyncio.wait([self.start(watcher.flush()) for watcher in watchers], timeout=FLUSH_TIMEOUT_S)

    async def stop(self) -> None:
        if watchers := await self.find_polling(None):
            await asyncio.wait([self.start(watcher.stop()) for watcher in watchers], timeout=FLUSH_TIMEOUT_S)

    def start(self, coroutine: Any) -> asyncio.Task[None]:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)  # the loop keeps only a weak reference
        task.add_done_callback(self._tasks.discard)
        return task

    async def forget_cell(self, kernel_id: str, cell_id: str, source: str) -> None:
        for session in await self.parent.session_manager.list_sessions():
            if session["kernel"]["id"] == kernel_id:
                await self.notebooks.forget_cell(cell_id, source, session["path"].strip("/"))

    async def mark_seen(self, watcher: Watcher) -> None:
        await watcher.flush()
        if path := await watcher.find_path():
            self.notebooks.mark_seen(path)


class Contents:
    """The contents manager, as the handler of .ipynb files sees it."""

    def __init__(self, missed: MissedOutput) -> None:
        self._missed = missed

    def __getattr__(self, name: str) -> Any:
        return getattr(self._missed.notebooks.manager, name)

    async def get(self, path: str, **options: Any) -> Model:
        if options.get("content"):
            await self._missed.flush(path.strip("/"))
        return await self._missed.notebooks.get(path.strip("/"), **options)

    async def save(self, model: Model, path: str) -> Model:
        return await self._missed.notebooks.save(model, path.strip("/"))


class NotebookHandler(ContentsHandler):
    @property
    def contents_manager(self) -> Contents:
        return Contents(self.settings["reitos_missed_output"])


class ChangesHandler(JupyterHandler):
    """Lets a tab follow cells that an earlier tab started. Polling does not count as activity."""

    auth_resource = "contents"

    @web.authenticated
    @authorized
    async def get(self) -> None:
        missed, path = self.settings["reitos_missed_output"], self.get_query_argument("path").strip("/")
        revision = self.get_query_argument("revision", "0")
        if not self.check_origin() or not re.fullmatch(r"[0-9]{1,18}", revision):
            raise web.HTTPError(400)
        following = bool(await missed.find_polling(path))  # first, so that the last write is not missed
        self.finish({**await missed.notebooks.changes(path, int(revision)), "following": following})


def find_cell(message: str | bytes, binary_protocol: bool) -> tuple[str, str] | None:
    """The cell ID and source digest of an execute request. A malformed message is for the server to reject."""
    try:
        if binary_protocol and isinstance(message, bytes):
            parts = deserialize_msg_from_ws_v1(message)[1]
            if b"execute_request" not in parts[0]:
                return None
            header, _, metadata, content = map(json.loads, parts[:4])
        elif isinstance(message, str) and "execute_request" in message:
            header, metadata, content = map(json.loads(message).get, ("header", "metadata", "content"))
        else:
            return None
        cell_id = metadata["cellId"] if header["msg_type"] == "execute_request" else None
        return (cell_id, digest(content["code"])) if cell_id and isinstance(cell_id, str) else None
    except (ValueError, LookupError, TypeError, AttributeError):
        return None


def last_contact(handler: Any) -> float:
    """The socket of a laptop that went to sleep stays open until pings time out."""
    silence = ioloop.IOLoop.current().time() - handler.last_pong
    unresponsive = handler.last_ping > handler.last_pong and handler.ping_interval > 0
    return time.time() - (silence if unresponsive else 0)


def extend_connection(base: Any, missed: MissedOutput) -> type:
    class Connection(base):
        _reitos_watcher: Watcher | None = None

        def connect(self) -> Any:
            self._reitos_watcher = watcher = missed.find_watcher(self.kernel_manager)
            if watcher:
                watcher.connected.add(self.session_id)
                watcher.follow_adoption()
                if watcher.has_left(self.session_id):  # the server replays what it has buffered
                    missed.start(missed.mark_seen(watcher))
            return super().connect()

        def disconnect(self) -> Any:
            watcher, self._reitos_watcher = self._reitos_watcher, None
            if watcher:
                watcher.on_disconnect(self.session_id, last_contact(self.websocket_handler))
            return super().disconnect()

        def handle_incoming_message(self, message: str | bytes) -> Any:
            if cell := find_cell(message, bool(self.websocket_handler.selected_subprotocol)):
                if self._reitos_watcher:
                    self._reitos_watcher.on_execute(self.session_id, cell[0])
                if missed.notebooks.may_have_written(*cell):
                    missed.start(missed.forget_cell(self.kernel_id, *cell))
            return super().handle_incoming_message(message)

    return Connection


def run_before(action: Callable[[], Awaitable[None]], owner: Any, name: str) -> None:
    """The journal is deleted with its kernel, and the server has no hook that runs before that."""
    original = getattr(owner, name)

    @functools.wraps(original)
    async def wrapper(*arguments: Any, **options: Any) -> Any:
        await action()
        return await original(*arguments, **options)

    setattr(owner, name, wrapper)


def keep_missed_output(app: Any, ask_daemon: AskDaemon) -> None:
    """Call it before adding a handler for all of /reitos."""
    missed, settings = MissedOutput(app, ask_daemon), app.web_app.settings
    base = settings.get("kernel_websocket_connection_class")
    if not missed.enabled or base is None or app.gateway_config.gateway_enabled:
        return
    settings["reitos_missed_output"] = missed
    settings["kernel_websocket_connection_class"] = extend_connection(base, missed)
    settings.setdefault("page_config_data", {})["reitosMissedOutput"] = True
    run_before(missed.stop, app, "cleanup_kernels")
    run_before(missed.flush, app.session_manager, "delete_session")
    root = re.escape(app.base_url)
    app.web_app.add_handlers(".*$", [
        (url_path_join(root, r"api/contents(?P<path>/.+\.ipynb)"), NotebookHandler),
        (url_path_join(root, "reitos/missed-output"), ChangesHandler)])
