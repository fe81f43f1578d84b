"""Records the processes that a program starts through multiprocessing, and gives each a side channel.

Pools, managers, loaders and launchers are left alone. A worker that could not get a channel still runs, and
capture() then refuses it. Any thread may start a worker; the rest is for the main thread.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import socket
import sys
import traceback
import weakref
from typing import Any

import reitos
from reitos.autosave.saving.workers import LINK_ATTRIBUTE, worker_link
from reitos.autosave.saving.workers.worker_link import ACTIVE, ATTACHED, INTERRUPTED, Link
from reitos.patches.patching import Patch

# The processes and pipes of these modules have no state that a step depends on, or are saved in another way.
OWNERS = ("multiprocessing.pool", "multiprocessing.managers", "concurrent.futures.", "joblib.", "loky.",
          "torch.utils.data.", "torchdata.", "torch.multiprocessing.spawn", "torch.distributed.",
          "torch._inductor.", "wandb.", "tensorboardX.", "reitos.script.")
PLUMBING = "multiprocessing.", "reitos.patches.", "reitos.autosave."
IN_SPAWNED_WORKER = "__import__('runpy').run_path(path)['attach'](end.detach(), folders)"
# An entry of /proc/PID/smaps for shared memory, other than a semaphore, that the process has touched.
USED_SHARED_MEMORY = re.compile(
    rb"^\S+ rw-s .* (/dev/shm/(?!sem\.)|/dev/zero|\S*/pymp-).*\n(?:[A-Z].*\n)*?Rss: +[1-9]", re.MULTILINE)

STARTS = Patch("multiprocessing.process.BaseProcess.start, _bootstrap, join, terminate, kill; "
               "os.register_at_fork", "In a script, gives each worker a channel for saving its state.")
WAITS = Patch("multiprocessing.connection.Connection._recv_bytes, _send_bytes, _WaitSelector; "
              "multiprocessing.queues.Queue.get, SimpleQueue.get",
              "Only in a script's worker: answers the script while the worker waits for a message.")


def is_called_by_owner() -> bool:
    """Returns whether one of OWNERS has made the present call of multiprocessing."""
    for frame, _ in traceback.walk_stack(sys._getframe()):
        module = str(frame.f_globals.get("__name__"))
        if module.startswith(OWNERS):
            return True
        if not module.startswith(PLUMBING):
            break
    return False


def _name_target(process: Any) -> str:
    target = getattr(process, "_target", None) or process
    while isinstance(target, functools.partial):
        target = target.func
    return str(getattr(target, "__qualname__", type(target).__qualname__))


class Worker:
    """The parent's record of one process."""

    def __init__(self, process: Any, target: str, link: Link | None) -> None:
        self.target, self.pid = target, process.pid
        self.has_attached = False  # it has got its end of the channel
        self.is_active = False  # it has sent a message, or its main thread has waited for one
        self.is_dismissed = False  # the program has ended it, or waited for its end
        self._process, self._popen = weakref.ref(process), process._popen
        self._link = link
        self._was_interrupted = False
        self._asked = self._answered = 0  # the numbers of the last request and reply
        self._reply: tuple[str, Any] = "", None

    def is_for(self, process: object) -> bool:
        return self._process() is process

    def close(self) -> None:
        if self._link:
            self._link.close()
        self._link = None

    @property
    def is_connected(self) -> bool:
        return self._link is not None

    def ask(self, command: str, argument: object = None) -> None:
        """Sends a request. take_reply() returns the answer."""
        if command != worker_link.RELEASE:
            self._asked += 1
        try:
            if self._link:
                self._link.send(self._asked, command, argument)
        except OSError:
            self.listen()
            self.close()

    def listen(self, timeout_s: float = 0) -> None:
        """Reads what the worker has sent."""
        try:
            while self._link and (received := self._link.receive(timeout_s)):
                number, kind, content = received
                timeout_s = 0
                self._was_interrupted = kind == INTERRUPTED
                if kind == ATTACHED:
                    self.has_attached = True
                elif kind == ACTIVE:
                    self.is_active = True
                elif number:
                    self._answered, self._reply = number, (kind, content)
        except (OSError, EOFError):
            self.close()

    @property
    def has_answered(self) -> bool:
        return self._answered == self._asked

    def take_reply(self) -> tuple[str, Any]:
        assert self.has_answered
        reply, self._reply = self._reply, ("", None)
        return reply

    @property
    def is_reaped(self) -> bool:
        return self._popen.returncode is not None

    def has_ended(self) -> bool:
        self.listen()
        if self._link and not self.is_reaped:
            return False  # poll() would reap a process that the program may wait for in its own way
        return self._popen.poll() is not None

    def is_lost(self) -> bool:
        """Returns whether a worker that has ended was killed while the program still relied on it."""
        if self.is_dismissed or not self.is_active:
            return False
        return self._was_interrupted or self._popen.returncode != 0

    def uses_shared_memory(self) -> bool:
        try:
            with open(f"/proc/{self.pid}/smaps", "rb") as file:
                return bool(USED_SHARED_MEMORY.search(file.read()))
        except (FileNotFoundError, ProcessLookupError):  # it has just ended
            return False


workers: list[Worker] = []  # in their order of starting
has_started = False  # any worker, even if it has ended


def prune(replaced: str | None = None) -> None:
    """Forgets the workers that have ended. A lost one stays, unless another takes over its target."""
    for worker in list(workers):
        if replaced is not None and not worker.is_reaped:
            continue  # the caller may be another thread than the one that reads its channel
        if worker.has_ended() and (worker.target == replaced or not worker.is_lost()):
            worker.close()
            with contextlib.suppress(ValueError):  # another thread has removed it
                workers.remove(worker)


class _ChildEnd:
    """An attribute of a process that is starting. A spawned process attaches itself as it unpickles this."""

    def __init__(self, end: socket.socket, parents: socket.socket) -> None:
        self.end, self.parents = end, parents

    def __reduce__(self) -> tuple[Any, ...]:
        end = sys.modules["multiprocessing.reduction"].DupFd(self.end.fileno())
        variables = {"path": worker_link.__file__, "end": end, "folders": [*reitos.__path__]}
        return eval, (IN_SPAWNED_WORKER, variables)


def _attach_forked(process: Any, *args: object, **options: object) -> None:
    if child := vars(process).pop(LINK_ATTRIBUTE, None):
        child.parents.close()
        worker_link.attach(child.end.detach(), [*reitos.__path__])


def _dismiss(process: object, *args: object, **options: object) -> None:
    for worker in list(workers):
        if worker.is_for(process):
            worker.is_dismissed = True


def _forget_all() -> None:
    for worker in workers:
        worker.close()
    workers.clear()


def install(module: Any) -> None:
    """Patches multiprocessing.process."""
    kind = module.BaseProcess
    plain_start = kind.start

    @functools.wraps(plain_start)
    def start(process: Any) -> None:
        global has_started
        if is_called_by_owner():
            return plain_start(process)
        has_started = True
        target, child = type(process).__name__, None
        with STARTS.recording():
            target = _name_target(process)
            child = vars(process)[LINK_ATTRIBUTE] = _ChildEnd(*socket.socketpair())
        try:
            plain_start(process)
            with STARTS.recording():
                link = Link(socket.socket(fileno=child.parents.detach())) if child else None
                workers.append(Worker(process, target, link))
                prune(replaced=target)
        finally:
            if child:
                del vars(process)[LINK_ATTRIBUTE]
                child.end.close()
                child.parents.close()

    STARTS.replace(kind, "start", start)
    STARTS.observe(kind, "_bootstrap", before=_attach_forked)
    for name in "join", "terminate", "kill":
        STARTS.observe(kind, name, before=_dismiss)
    STARTS.install(os.register_at_fork, after_in_child=_forget_all)
