"""Follows one kernel's journal while cells run whose tab has gone."""

from __future__ import annotations

import asyncio
import hashlib
import json
import time
from collections.abc import Awaitable, Callable
from functools import lru_cache
from typing import Any
from urllib.parse import urlencode

from tornado import web

from reitos.daemon_client import DaemonUnavailable, Response
from reitos.missed_output.adoption import daemon_id, find_adoption
from reitos.missed_output.notebooks import Model, Notebooks

PAUSE_MIN_S = 1
PAUSE_MAX_S = 60
PAUSE_FACTOR = 10  # at most a tenth of the time is spent writing
TRUNCATED = {"output_type": "stream", "name": "stderr",
             "text": "REITOS kept only the first 64 MiB of output.\n"}
UNWRITTEN = ("REITOS: The output of cell [%s] was not written to %s after its tab closed. That needs a cell "
             "that is saved in an .ipynb file, without real-time collaboration.")

AskDaemon = Callable[[str, str, bytes | None], Awaitable[Response]]  # method, path, body


class Watcher:
    """Exists as long as the kernel, but polls only after a tab has left. Runs on the server's loop."""

    def __init__(self, app: Any, kernel_id: str, notebooks: Notebooks, ask_daemon: AskDaemon) -> None:
        self._app, self._kernel_id, self._notebooks, self._ask_daemon = app, kernel_id, notebooks, ask_daemon
        self.connected: set[str] = set()  # client sessions
        self._requesters: dict[str, str] = {}  # the session that last ran each cell
        self._orphans: set[str] = set()  # cells whose requester has been away since then
        self._digests: dict[str, bytes] = {}  # of what was last written for each cell
        self._warn_once = lru_cache(app.log.warning)
        self._query: dict[str, int] = {}
        self._task: asyncio.Task[None] | None = None
        self._lock = asyncio.Lock()
        self._failing = False
        self._is_adopted = False

    @property
    def polling(self) -> bool:
        return self._task is not None and not self._task.done()

    async def find_path(self) -> str | None:
        try:
            session = await self._app.session_manager.get_session(kernel_id=self._kernel_id)
        except web.HTTPError:
            return None
        return session["path"].strip("/")

    def has_left(self, session: str) -> bool:
        """Whether output of cells that it started is being collected."""
        return self.polling and any(self._requesters[cell_id] == session for cell_id in self._orphans)

    def follow_adoption(self) -> None:
        """No tab of this server has started the cells that an adopted kernel is running."""
        if not self._is_adopted and (adoption := find_adoption(self._app.kernel_manager, self._kernel_id)):
            self._is_adopted, self._query = True, {"from": adoption.position}
            if not self.polling:
                self._task = asyncio.create_task(self._poll())

    def on_execute(self, session: str, cell_id: str) -> None:
        self._requesters[cell_id] = session
        self._orphans.discard(cell_id)

    def on_disconnect(self, session: str, since: float) -> None:
        """`since`: when the tab last received anything, in seconds since the epoch."""
        self.connected.discard(session)
        cells = {cell_id for cell_id, requester in self._requesters.items() if requester == session}
        self._orphans |= cells
        if cells and not self.polling:
            self._query = {"since_us": int(since * 1e6)}
            self._task = asyncio.create_task(self._poll())

    async def _poll(self) -> None:
        while self._kernel_id in self._app.kernel_manager:
            start, attended = time.monotonic(), bool(self.connected)
            # In a task of its own: AnyIO's file threads last as long as the task that first used them, and
            # would keep the server from exiting.
            if await asyncio.create_task(self.flush()) and attended and self.connected:
                return
            await asyncio.sleep(min(max(PAUSE_FACTOR * (time.monotonic() - start), PAUSE_MIN_S), PAUSE_MAX_S))

    async def stop(self) -> None:
        """Writes what is new, for the last time."""
        await self.flush()
        async with self._lock:  # not in the middle of a write
            if self._task:
                self._task.cancel()

    async def flush(self) -> bool:
        """Writes what is new. True if the kernel has nothing left to run. A failure is logged once."""
        try:
            async with self._lock:
                idle = await self._copy_output()
        except Exception as error:  # contents managers and their hooks raise anything
            if not self._failing:
                self._app.log.warning("REITOS cannot write the output of kernel %s yet: %s",
                                      self._kernel_id, error)
            self._failing = True
            return False
        self._failing = False
        return idle

    async def _copy_output(self) -> bool:
        path = await self.find_path()
        if path is None:
            return True
        kernel_id = daemon_id(self._app.kernel_manager, self._kernel_id)
        route = f"reitos/api/kernels/{kernel_id}/outputs?{urlencode(self._query)}"
        response = await self._ask_daemon("GET", route, None)
        if response.status == 404:  # the kernel is stopping, or a new daemon has yet to adopt it
            return False
        if response.status != 200:
            raise DaemonUnavailable(response.body.decode(errors="replace"))
        answer = json.loads(response.body)
        if answer["truncated"] and answer["cells"]:
            answer["cells"][-1]["outputs"].append(TRUNCATED)
        digests = {cell["id"]: digest_of(cell) for cell in answer["cells"]}
        for cell_id in digests.keys() - self._requesters.keys() if self._is_adopted else ():
            self._requesters[cell_id] = "an earlier server"
            self._orphans.add(cell_id)
        new = [cell for cell in answer["cells"]
               if cell["id"] in self._orphans and digests[cell["id"]] != self._digests.get(cell["id"])]
        kept = {cell["id"] for cell in new if self._requesters[cell["id"]] in self.connected}  # a tab has these
        # Jupytext's text formats hold no output. With real-time collaboration, the server holds the document.
        if new and path.endswith(".ipynb") and "jupyter_server_ydoc" not in self._app.web_app.settings:
            kept.update(await self._notebooks.write(path, new, kept))
        for cell in new:
            if cell["outputs"] and cell["id"] not in kept:
                self._warn_once(UNWRITTEN, cell["execution_count"], path)
        if answer["truncated"]:
            self._app.log.warning("REITOS wrote only the first 64 MiB of a cell's output to %s", path)
        self._digests.update(digests)
        self._query.update({"from": answer["next"], "head": answer["head"]})
        return answer["idle"]


def digest_of(cell: Model) -> bytes:
    return hashlib.sha256(json.dumps(cell).encode()).digest()
