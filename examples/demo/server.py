"""A private REITOS server on the mock GPU, and a minimal Jupyter client for it.

The server inherits none of the user's settings. Its home, data and notebooks are in one folder, and it uses no
broker. It has a session of its own, so Ctrl-C reaches only the demo, which then stops it.
"""

import asyncio
import contextlib
import json
import os
import re
import secrets
import subprocess
import uuid
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from tornado.httpclient import AsyncHTTPClient, HTTPRequest
from tornado.websocket import websocket_connect

START_S = 120
STOP_S = 60
REQUEST_S = 120
CELL_S = 600
INHERITED = ("PATH", "LANG", "LC_ALL", "TZ")
# With the defaults, a training would first step aside after a minute, and then rarely.
SHORT_TURNS = ("--autosave-interval", "2", "--lend-preempt", "10", "--lend-max-loss", "100")
STEPPING_ASIDE = ("cell-stepped-aside", "cell-returned")  # codes of notices


class DemoError(Exception):
    """Its text is for the user."""


class Server:
    def __init__(self, url: str, token: str) -> None:
        self.url, self.token = url, token

    def _request(self, url: str, body: object = None) -> HTTPRequest:
        return HTTPRequest(url, "GET" if body is None else "POST", {"Authorization": f"token {self.token}"},
                           None if body is None else json.dumps(body), request_timeout=REQUEST_S)

    async def call(self, path: str, body: object = None) -> Any:
        response = await AsyncHTTPClient().fetch(self._request(self.url + path, body))
        return json.loads(response.body)

    async def start_kernel(self, notebook: str) -> str:
        body = {"path": notebook, "name": notebook, "type": "notebook", "kernel": {"name": "python3"}}
        return str((await self.call("api/sessions", body))["kernel"]["id"])

    async def run_cell(self, kernel: str, cell_id: str, code: str) -> AsyncIterator[str]:
        """Yields what the cell prints, and its notices about stepping aside. Raises DemoError if it fails."""
        request_id = uuid.uuid4().hex
        url = f"{self.url.replace('http', 'ws', 1)}api/kernels/{kernel}/channels?session_id={request_id}"
        header = {"msg_id": request_id, "session": request_id, "msg_type": "execute_request", "version": "5.3"}
        request = {"header": header, "channel": "shell", "parent_header": {}, "metadata": {"cellId": cell_id},
                   "content": {"code": code, "silent": False}}
        unfinished_line = last_notice = ""
        with contextlib.closing(await websocket_connect(self._request(url))) as socket:
            await socket.write_message(json.dumps(request))
            while text := await asyncio.wait_for(socket.read_message(), CELL_S):
                message = json.loads(text)
                if message["parent_header"].get("msg_id") != request_id:
                    continue
                kind, content = message["header"]["msg_type"], message["content"]
                if kind == "error":
                    raise DemoError(f"{content['ename']}: {content['evalue']}")
                if kind == "status" and content["execution_state"] == "idle":
                    return
                if kind == "stream":
                    *lines, unfinished_line = (unfinished_line + content["text"]).split("\n")
                    for line in lines:
                        yield f"prints: {line}"
                notice = content.get("metadata", {}).get("reitos", {}).get("code")
                if notice in STEPPING_ASIDE and notice != last_notice:
                    last_notice = notice
                    yield f"shows: {content['data']['text/plain']}"
        raise DemoError("its kernel has stopped")


@contextlib.asynccontextmanager
async def run_server(program: Path, home: Path, root: Path, driver: dict[str, str]) -> AsyncIterator[Server]:
    """`driver`: the environment variables that select the mock."""
    token, log_path = secrets.token_hex(16), home / "server.log"
    environment = {name: os.environ[name] for name in INHERITED if name in os.environ}
    environment.update(driver, HOME=str(home), TMPDIR=str(home), REITOS_TOKEN=token)
    if libraries := os.environ.get("LD_LIBRARY_PATH"):  # Python may need them; the mock stays first
        environment["LD_LIBRARY_PATH"] += f":{libraries}"
    options = ["--listen", "127.0.0.1:0", "--root", str(root), "--data", str(home / "data"), "--broker", "none",
               "--mirror", "none", "--lend-gpus", "--preload", "numpy", "--spares", "0", "--grace", "1",
               *SHORT_TURNS]
    with log_path.open("w") as log:
        process = await asyncio.create_subprocess_exec(
            program, *options, env=environment, cwd=root, start_new_session=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log)
    try:
        assert process.stdout is not None
        while line := await asyncio.wait_for(process.stdout.readline(), START_S):
            if found := re.search(r"(http://127\.0\.0\.1:\d+/)lab", line.decode()):
                yield Server(found[1], token)
                return
        raise DemoError(f"the server did not start:\n{log_path.read_text()}")
    finally:
        await stop(process)


async def stop(process: asyncio.subprocess.Process) -> None:
    if process.returncode is not None:
        return
    process.terminate()
    try:
        await asyncio.wait_for(process.wait(), STOP_S)
    except asyncio.TimeoutError:
        process.kill()  # its kernels follow after --grace
        await process.wait()
