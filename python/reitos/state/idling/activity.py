"""Finds what would end with the kernel's process: children, open files, threads, tasks, hooks and comms."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import functools
import os
import re
import signal
import socket
import stat
import threading
import types
import weakref
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

from reitos import _state
from reitos.state.common import departure, descriptor_origins
from reitos.state.daemon import sender
from reitos.state.idling.os_resources import QUIET_DEVICES, Census
from reitos.state.idling.sockets import TCP_CLOSED, describe_end, duplicate, is_gpu_socket, is_stream
from reitos.state.objects import http_pools, progress_bars, workers
from reitos.state.objects.parts import waits_for_work
from reitos.state.process import modules

SHOWN_MAX = 5    # of one kind
# Whose threads and tasks serve the kernel, or have nothing to lose.
SERVICES = {"ipykernel", "IPython", "tornado", "zmq", "jupyter_client", "reitos", "tqdm", "debugpy",
            "_pydevd_bundle", "pydevd"}
# Memory files, shared memory of PyTorch (saved with its tensors) and CUDA, and Hugging Face's download log.
QUIET_FILES = re.compile(r"/memfd:.*|/dev/shm/(torch_|cuda[._]).*|.*/xet/logs/xet_[^/]*\.log")

_consoles: weakref.WeakSet[threading.Thread] = weakref.WeakSet()  # the threads of subshells that have run code


def note_console() -> None:
    """Records that the calling subshell runs code, which bypasses the shim's queue and so cannot be held back.

    Other subshells are no obstacle. JupyterLab opens one for any widget, even a progress bar, and the next
    process starts it again (kernel/subshells.py).
    """
    _consoles.add(threading.current_thread())


def few(found: list[str], what: str) -> list[str]:
    """Sentences: `what` with each, or with their number when there are many."""
    found = list(dict.fromkeys(found))
    if len(found) > SHOWN_MAX:
        return [f"{len(found)} {what}{'es' if what.endswith('s') else 's'}"]
    return [f"{what} {f}" for f in found]


class ProcessActivity:
    """The part that needs no kernel. `namespace` has the user's global variables."""

    def __init__(self, namespace: dict[str, Any]) -> None:
        self.namespace = namespace
        self.mark = b""  # in the environment of orphans that end with this process

    def children(self, ignored: Collection[int | None]) -> list[str]:
        """Also those whose parent has ended: the shim is theirs then, and ends them with the kernel."""
        found, me, shim = [], os.getpid(), os.getppid()
        for name in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError, ValueError, IndexError):
                title, _, rest = Path(f"/proc/{name}/stat").read_bytes().partition(b" (")[2].rpartition(b") ")
                state, parent, _, session = rest.split()[:4]
                if int(name) == me or int(name) in ignored or state in b"ZX" or title == sender.NAME:
                    continue
                ours = me in (int(parent), int(session))
                if not ours and self.mark and int(parent) == shim:
                    ours = self.mark in Path(f"/proc/{name}/environ").read_bytes().split(b"\0")
                if ours:
                    found.append(f"{name} ({title.decode(errors='replace')})")
        return few(found, "process")

    @staticmethod
    def written(fd: int, flushed: set[str]) -> str | None:
        path = os.readlink(f"/proc/self/fd/{fd}")
        flags = fcntl.fcntl(fd, fcntl.F_GETFL)
        if flags & os.O_ACCMODE == os.O_RDONLY or flags & os.O_PATH or not path.startswith("/"):
            return None
        if departure.is_own_file(path):  # one of our threads has it open for a moment
            return None
        if path in flushed or QUIET_DEVICES.fullmatch(path) or QUIET_FILES.fullmatch(path):
            return None
        return f"file open for writing: {path}"

    def is_service(self, thread: threading.Thread | None, frame: types.FrameType | None) -> bool:
        outer = None  # module of the function that the thread was made for
        while frame is not None:
            if frame.f_globals is self.namespace:
                return False
            module = frame.f_globals.get("__name__", "")
            if module != "threading":
                outer = module
            elif frame.f_code.co_name == "run":
                break  # ipykernel 6 calls it from a function of its own
            frame = frame.f_back
        names = outer, type(thread).__module__
        return any(n.partition(".")[0] in SERVICES for n in names if isinstance(n, str))

    def is_idle_script_loop(self, thread: threading.Thread | None) -> bool:
        """Returns False, because only IPython has script magics."""
        return False


class Activity(ProcessActivity):
    """What would end with a kernel."""

    def __init__(self, app: Any, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(app.shell.user_ns)
        self.app, self.shell, self.kernel, self.loop = app, app.shell, app.kernel, loop
        self.mark = f"REITOS_KERNEL_ID={os.environ.get('REITOS_KERNEL_ID', '')}".encode()
        # IPython's thread opens a journal whenever it records a cell, which can be slow on a busy disk.
        departure.own_prefixes.append(os.path.realpath(self.shell.history_manager.hist_file))
        self.threads_seen: list[threading.Thread] = []
        self.running_in_threads: list[str] = []

    def losses(self) -> list[str]:
        idle = workers.find_idle()
        return [*self.children(idle.pids), *self.files(idle.paths), *few(self.threads(idle.threads), "thread"),
                *few(self.tasks(), "task"), *few(self.hooks(), "IPython hook")]

    def has_background_work(self) -> bool:
        """Whether variables may change without a request."""
        idle = workers.find_idle()
        return bool(self.threads(idle.threads) or self.tasks() or self.children(idle.pids))

    def files(self, flushed: set[str]) -> list[str]:
        """Describes the descriptors that lead out of the process, and what even a migration must not end."""
        found = {each.fd or each.what: each.what for each in Census(()).find_unclaimed() if each.is_vital}
        pooled = functools.cache(http_pools.idle_descriptors)
        for fd, st in descriptor_origins.descriptors():
            if descriptor_origins.is_hosts(fd, st):
                continue
            with contextlib.suppress(OSError):
                is_socket = stat.S_ISSOCK(st.st_mode)
                text = self.connection(fd) if is_socket else self.written(fd, flushed)
                if text and not (is_socket and fd in pooled()):
                    found[fd] = text
        return list(dict.fromkeys(found.values()))[:SHOWN_MAX]

    def connection(self, fd: int) -> str | None:
        with duplicate(fd) as s:
            ends = [describe_end(s.getsockname), describe_end(s.getpeername)]
            if s.family == socket.AF_UNIX:
                own = any(e.startswith(f"{self.app.ip}-") or is_gpu_socket(e) for e in ends if e)
                return None if own or ends == ["", ""] else f"socket open: {ends[1] or ends[0]}"
            if s.family not in (socket.AF_INET, socket.AF_INET6):
                return None
            if is_stream(s):
                if s.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
                    return f"listening socket: {ends[0]}"
                if s.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] in TCP_CLOSED:
                    return None
            return f"connection open: {ends[1] or ends[0]}"

    def threads(self, ignored: Collection[threading.Thread | None]) -> list[str]:
        """Python's, but those that serve the kernel and idle workers of a pool."""
        known, found = {t.ident: t for t in threading.enumerate()}, []
        for ident, frame in _state.current_frames().items():
            thread = known.get(ident)
            if thread is threading.main_thread() or ident == threading.get_ident():
                continue
            if self.is_service(thread, frame) or waits_for_work(frame) or thread and thread in ignored:
                continue
            if self.is_idle_script_loop(thread):
                continue
            found.append(thread.name if thread else str(ident))
        return found

    def is_idle_script_loop(self, thread: threading.Thread | None) -> bool:
        """%%bash and the other script magics leave an event loop running, and start a new one if needed."""
        loop = getattr(self.shell.magics_manager.registry.get("ScriptMagics"), "event_loop", None)
        return (loop is not None and getattr(thread, "_target", None) == loop.run_forever
                and not asyncio.all_tasks(loop))

    def coroutines(self) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yields the name and the globals of each unfinished task on the main loop."""
        for task in asyncio.all_tasks(self.loop):
            coroutine: Any = task.get_coro()
            if frame := getattr(coroutine, "cr_frame", None):
                yield coroutine.__qualname__, frame.f_globals

    def tasks(self) -> list[str]:
        """Of the main loop, with timers that call the notebook."""
        found = [name for name, scope in self.coroutines()
                 if str(scope.get("__name__", "")).partition(".")[0] not in SERVICES]
        for timer in getattr(self.loop, "_scheduled", ()):
            if not timer.cancelled():
                found += [f.__qualname__ for f in (timer._callback, *(timer._args or ())) if self.is_mine(f)]
        return found

    def running(self) -> list[str]:
        """Functions of the notebook that go on beside its cells, in threads, timers and tasks."""
        now = threading.enumerate()
        if now != self.threads_seen:
            parts: list[Any] = [f for t in now for f in
                                (getattr(t, "_target", None), getattr(t, "function", None), type(t).run)]
            self.threads_seen = now
            self.running_in_threads = [f"{f.__qualname__}() in a thread" for f in parts if self.is_mine(f)]
        tasks = [f"{name}() in a task" for name, scope in self.coroutines() if scope is self.shell.user_ns]
        return self.running_in_threads + tasks

    def hooks(self) -> list[str]:
        """What the notebook has registered with the shell and the process, which no name leads to."""
        shell = self.shell
        places: list[Any] = [*shell.events.callbacks.values(), map(signal.getsignal, signal.valid_signals()),
                             *(kind.values() for kind in shell.magics_manager.magics.values()),
                             *(f.type_printers.values() for f in shell.display_formatter.formatters.values())]
        return [f.__name__ for place in places for f in place if self.is_mine(f)]

    def is_mine(self, f: object) -> bool:
        while isinstance(f, (functools.partial, types.MethodType)):
            f = f.func if isinstance(f, functools.partial) else f.__func__
        return isinstance(f, types.FunctionType) and f.__globals__ is self.shell.user_ns

    def peers(self) -> Iterator[str]:
        """Of which a page holds the other end."""
        comms = getattr(getattr(self.kernel, "comm_manager", None), "comms", {})
        comms = set(modules.notebook_comms(comms)) - progress_bars.display_only_comms()
        if comms:
            yield f"{len(comms)} widget{'s' * (len(comms) > 1)} or other comms open"
        yield from self.sessions()

    def sessions(self) -> Iterator[str]:
        """Those of peers() that no restore brings back."""
        if any(thread.is_alive() for thread in list(_consoles)):
            yield "a subshell is open"
        if getattr(getattr(self.kernel, "debugger", None), "is_started", False):
            yield "a debugger is attached"
