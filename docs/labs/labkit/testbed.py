"""Disposable REITOS nodes on the loopback interface, with one kernel to crash."""

import asyncio
import contextlib
import json
import os
import random
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psutil
from jupyter_client.session import Session
from tornado.websocket import websocket_connect

from . import REITOS, REITOSD, run_program

TIMEOUT_SECONDS = 90


def free_addresses() -> Iterator[str]:
    """Ports below the range that Linux assigns to outgoing connections."""
    for port in random.SystemRandom().sample(range(10000, 12000), 2000):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        yield f"127.0.0.1:{port}"


class Testbed:
    """Use in a `with` statement, which stops all its processes and deletes their files at the end."""

    def __init__(self, nodes: int = 1) -> None:
        if nodes > 1 and not shutil.which("etcd"):
            raise RuntimeError("a cluster needs etcd; install etcd-server with apt, or etcd with conda")
        self._free = free_addresses()
        self._addresses = {f"node{i + 1}": next(self._free) for i in range(nodes)}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._token = secrets.token_hex(16)

    def __enter__(self) -> "Testbed":
        self._folder = Path(tempfile.mkdtemp(prefix="reitos-lab-"))
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self._start_nodes()
            session = self._api("api/sessions", {"path": "lab.ipynb", "type": "notebook", "kernel": {}})
            self._kernel = f"api/kernels/{session['kernel']['id']}"
            on_failure.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        for name in reversed(list(self._processes)):
            self.kill_node(name)
        shutil.rmtree(self._folder, ignore_errors=True)  # a killed process may finish one last write

    def run(self, code: str) -> str:
        """Run a cell and return its text output, including errors and notices from REITOS."""
        self._wait_for("the kernel", lambda: self._api(self._kernel))
        with ThreadPoolExecutor(1) as pool:  # the notebook's own event loop occupies this thread
            return pool.submit(asyncio.run, asyncio.wait_for(self._execute(code), TIMEOUT_SECONDS)).result()

    def wait_until_saved(self) -> None:
        self._wait_for("a durable version", lambda: "On disk as version" in self.run("%reitos status"))

    def kernel_node(self) -> str:
        pid = int(self.run("print(__import__('os').getpid())").split()[-1])
        return next(name for name in self._addresses if pid in {p.pid for p in self._node_processes(name)})

    def kill_node(self, name: str) -> None:
        """Kill a node's daemon, shim and kernels, as a power failure would."""
        for process in self._node_processes(name):
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        self._processes.pop(name).wait(TIMEOUT_SECONDS)
        self._addresses.pop(name, None)

    def _node_processes(self, name: str) -> list[psutil.Process]:
        """The shim detaches from the daemon, so a node's processes are identified by their private HOME."""
        home = str(self._folder / name)
        return [p for p in psutil.process_iter(["environ"]) if (p.info["environ"] or {}).get("HOME") == home]

    def _spawn(self, name: str, *command: object) -> None:
        home = self._folder / name
        home.mkdir(exist_ok=True, mode=0o700)
        environment = {"PATH": os.environ["PATH"], "HOME": str(home), "REITOS_TOKEN": self._token}
        with open(home / "log", "w") as log:
            self._processes[name] = subprocess.Popen(
                list(map(str, command)),
                env=environment,
                cwd=home,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def _start_etcd(self) -> str:
        client, peer = f"http://{next(self._free)}", f"http://{next(self._free)}"
        self._spawn(
            "etcd",
            "etcd",
            "--listen-client-urls",
            client,
            "--advertise-client-urls",
            client,
            "--listen-peer-urls",
            peer,
            "--initial-advertise-peer-urls",
            peer,
            "--initial-cluster",
            f"default={peer}",
            "--max-txn-ops",
            10000,
        )
        return client.replace("http", "etcd")

    def _start_nodes(self) -> None:
        root, count = self._folder / "notebooks", len(self._addresses)
        root.mkdir()
        if count > 1:
            meta = self._start_etcd()
            run_program(
                REITOS,
                "cluster",
                "init",
                "-d",
                self._folder,
                "--meta",
                meta,
                *(f"{name}=127.0.0.1" for name in self._addresses),
            )
        for name, address in self._addresses.items():
            data = self._folder / name
            options = ["--listen", address, "--root", root, "--data", data, "--spares", 0, "--grace", 0]
            if count > 1:
                run_program(REITOS, "--data", data, "cluster", "join", self._folder / f"{name}.join")
                options += [
                    "--meta",
                    meta,
                    "--node-key",
                    data / "cluster/node.pem",
                    "--nodes",
                    next(self._free),
                    "--heartbeat-timeout",
                    3000,
                ]  # tolerates a busy laptop
            self._spawn(name, REITOSD, "--python", sys.executable, *options)
        self._wait_for("the daemon", lambda: self._api("api"))
        if count > 1:
            self._wait_for(
                "the nodes to connect",
                lambda: all(
                    sum(peer["up"] for peer in self._api("reitos/api/nodes", node=name)) == count
                    for name in self._addresses
                ),
            )

    def _url(self, scheme: str, path: str, node: str | None = None) -> str:
        return f"{scheme}://{self._addresses[node or min(self._addresses)]}/{path}?token={self._token}"

    def _api(self, path: str, body: object = None, node: str | None = None) -> Any:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        data = json.dumps(body).encode() if body else None
        with opener.open(self._url("http", path, node), data, TIMEOUT_SECONDS) as response:
            return json.load(response)

    def _wait_for(self, what: str, ready: Callable[[], object]) -> None:
        deadline, cause = time.monotonic() + TIMEOUT_SECONDS, None
        while time.monotonic() < deadline:
            for name, process in self._processes.items():
                if process.poll() is not None:
                    raise RuntimeError(f"{name} exited:\n{(self._folder / name / 'log').read_text()}")
            try:
                if ready():
                    return
            except OSError as error:
                cause = error
            time.sleep(0.05)
        raise TimeoutError(f"timed out waiting for {what}") from cause

    async def _execute(self, code: str) -> str:
        request = Session().msg("execute_request", {"code": code, "silent": False, "stop_on_error": False})
        output = ""
        with contextlib.closing(
            await websocket_connect(self._url("ws", f"{self._kernel}/channels"))
        ) as channel:
            await channel.write_message(json.dumps({**request, "channel": "shell"}, default=str))
            while text := await channel.read_message():
                message = json.loads(text)
                kind, content = message["header"]["msg_type"], message["content"]
                if message["parent_header"].get("msg_id") != request["msg_id"]:
                    continue
                if kind == "stream":
                    output += content["text"]
                elif kind in ("display_data", "execute_result"):
                    output += content["data"]["text/plain"] + "\n"
                elif kind == "error":
                    output += f"{content['ename']}: {content['evalue']}\n"
                elif kind == "status" and content["execution_state"] == "idle":
                    return output.strip()
        raise ConnectionError("the node closed the connection before the cell finished")
