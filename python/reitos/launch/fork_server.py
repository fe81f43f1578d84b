"""Answers the shim's requests for kernels (docs/internals/formats.md, "Shim and zygote").

It refuses a request if the fork would differ from a new interpreter, and exits when the socket closes.

From the zygote:
  ready    `python`, `ipykernel`, `preloaded` and `threads`
  failed   `message`; exit status 1 follows.
  forked   `id` and `pid`. Kernels are double-forked, so that the shim becomes their parent.
  refused  `id` and `message`. With `discard`, the shim replaces the zygote and its spares.

From the shim:
  fork  `id`, `connection_file`, `stderr`, `cwd`, the complete `env`, `args` and `go`

For a spare, `go` is the path of a FIFO. The child initializes, binds its sockets, and reads one line from the
FIFO: `{"cwd":...,"env":{...},"connection_file":...,"stderr":...}`. It applies these settings, re-executing the
interpreter if the environment requires that, and starts serving. The files in the fork request remain for the
kernel's lifetime; the line gives their names in the kernel's folder.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import sys
import time
import traceback
from typing import Any

from reitos.launch.preload import Zygote
from reitos.launch.threads import thread_count

FD = 3
PACKET_MAX = 4 << 20
PR_SET_PDEATHSIG = 1


class Refused(Exception):
    """The request is not carried out; `discard`: nor will any other be."""

    def __init__(self, message: str, discard: bool) -> None:
        super().__init__(message)
        self.discard = discard


class ForkServer:
    def __init__(self, zygote: Zygote) -> None:
        self.zygote = zygote
        self.shim = os.getppid()
        self.channel = socket.socket(fileno=FD)

    def send(self, **message: object) -> None:
        self.channel.send(json.dumps(message).encode())

    def prepare(self) -> None:
        try:
            version = self.zygote.prepare()
            os.set_inheritable(FD, False)
            self.send(op="ready", python=sys.version.split()[0], ipykernel=version,
                      preloaded=self.zygote.preloaded, threads=thread_count())
        except Exception:
            self.send(op="failed", message=traceback.format_exc(limit=-3))
            sys.exit(1)

    def serve(self) -> dict[str, Any]:
        """Answers requests. Returns, with its request, in a process that is to be a kernel."""
        while True:
            packet = self.channel.recv(PACKET_MAX)
            if not packet:
                os._exit(0)
            request = {}
            try:
                request = self.parse(packet)
                self.check(request)
                pid = self.fork()
            except Refused as e:
                self.send(op="refused", id=request.get("id"), message=str(e), discard=e.discard)
                continue
            except OSError as e:
                self.send(op="refused", id=request.get("id"), message=str(e), discard=False)
                continue
            if pid is None:
                return request
            self.send(op="forked", id=request["id"], pid=pid)

    @staticmethod
    def parse(packet: bytes) -> dict[str, Any]:
        try:
            request = json.loads(packet)
        except ValueError as e:
            raise Refused(f"malformed request: {e}", False) from e
        if not isinstance(request, dict):
            raise Refused("malformed request", False)
        return request

    def check(self, request: dict[str, Any]) -> None:
        if request.get("op") != "fork":
            raise Refused("unknown request", False)
        for key, kind in (("id", str), ("connection_file", str), ("stderr", str), ("cwd", str),
                          ("env", dict), ("args", list)):
            if not isinstance(request.get(key), kind):
                raise Refused(f"{key} is missing or malformed", False)
        threads = thread_count()
        if threads != 1:
            raise Refused(f"{threads} threads", True)
        if self.zygote.site.changed():
            raise Refused("the installed packages have changed", True)
        names = self.zygote.misfits(request["env"])
        if names:
            raise Refused("requires a separate interpreter: " + ", ".join(names), False)

    def fork(self) -> int | None:
        """The pid of the kernel; None in the kernel. It is a child of the shim by then, and leads a session:
        a signal to the group of this process does not reach it."""
        r, w = os.pipe()
        try:
            middle = os.fork()
            if middle == 0:
                self.fork_again(r, w)
                return None
        except OSError:
            os.close(r)
            raise
        finally:
            os.close(w)
        answer = os.read(r, 32)
        os.close(r)
        os.waitpid(middle, 0)
        if not answer:
            raise Refused("fork failed", False)
        return int(answer)

    def fork_again(self, r: int, w: int) -> None:
        middle = os.getpid()
        try:
            if os.fork():
                os._exit(0)
        except OSError:
            os._exit(1)
        os.close(r)
        self.channel.close()
        while os.getppid() == middle:
            time.sleep(0.0002)
        # Linux changes the parent first and looks for the signal below a moment later, and would send it.
        # This waits until it is through.
        os.setsid()
        # Only now: the signal is bound to the parent at the time of the call.
        self.zygote.libc.prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
        if os.getppid() != self.shim:
            os._exit(1)
        try:
            os.write(w, b"%d" % os.getpid())
        except OSError:
            os._exit(1)  # the zygote was killed: nobody would know of this kernel


def close_inherited() -> None:
    for name in os.listdir("/proc/self/fd"):
        if int(name) > FD:
            try:
                os.close(int(name))
            except OSError:
                pass  # the one that listed them
