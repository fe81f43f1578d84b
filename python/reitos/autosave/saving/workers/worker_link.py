"""The side channel between a program and one of its workers, and the worker's end of it.

A worker answers only while its main thread waits for a message of the program. Each such wait watches the side
channel too, so nothing interrupts a step and the program's own pipes carry none of our messages. The first
request holds the worker in its wait, until RELEASE. If the parent ends, or the worker has closed the channel,
the waits become the plain ones again.

A spawned worker has not imported REITOS and may be unable to, so it runs this file by path. The file therefore
imports nothing of ours at its top, and a worker imports the rest only when it is first asked for its state.
"""

from __future__ import annotations

import _thread
import contextlib
import functools
import marshal
import os
import select
import socket
import struct
import sys
import time
from collections.abc import Callable
from typing import Any

HOLD, RELEASE, LIST_PIPES, WRITE, STATE = "hold", "release", "list pipes", "write", "save or load"
DONE, FAILED = "done", "failed"
ATTACHED, ACTIVE, INTERRUPTED = "attached", "active", "interrupted"  # which a worker reports unasked
HEADER = struct.Struct("!Q")
MESSAGE_BYTES_MAX = 1 << 31
TRANSFER_S = 60
HOLD_S = 600  # after which a worker no longer waits for a parent that has stalled
LOCK_POLL_S = 0.05


class Link:
    """One end of the channel, for messages of plain data. Its methods raise OSError or EOFError."""

    def __init__(self, end: socket.socket) -> None:
        end.set_inheritable(False)
        end.settimeout(TRANSFER_S)
        self._socket = end
        self.descriptor = end.fileno()
        self._identity = os.fstat(self.descriptor)

    def is_ours(self) -> bool:
        """Returns False if the program has closed the descriptor, whose number may be in use again."""
        try:
            return os.path.samestat(os.fstat(self._socket.fileno()), self._identity)
        except OSError:
            return False

    def close(self) -> None:
        if self.is_ours():
            self._socket.close()
        else:
            self._socket.detach()

    def send(self, *parts: Any) -> None:
        data = marshal.dumps(parts)
        self._socket.sendall(HEADER.pack(len(data)), socket.MSG_NOSIGNAL)
        self._socket.sendall(data, socket.MSG_NOSIGNAL)

    def receive(self, timeout_s: float) -> Any:
        """Returns the next message, or None if none starts in time."""
        poller = select.poll()
        poller.register(self.descriptor, select.POLLIN)
        if not poller.poll(1000 * timeout_s):
            return None
        [size] = HEADER.unpack(self._read(HEADER.size))
        if size > MESSAGE_BYTES_MAX:
            raise EOFError
        return marshal.loads(self._read(size))

    def _read(self, size: int) -> bytearray:
        data = bytearray(size)
        rest = memoryview(data)
        while rest:
            count = self._socket.recv_into(rest)
            if not count:
                raise EOFError
            rest = rest[count:]
        return data


def import_package(folders: list[str]) -> None:
    """Makes `reitos` importable in a spawned worker. `folders` is its __path__ in the parent."""
    if "reitos" not in sys.modules:
        import runpy
        runpy.run_path(os.path.join(folders[0], "loader.py"))["load_package"]()
    path = sys.modules["reitos"].__path__
    path.extend(folder for folder in folders if folder not in path)  # one of them has the extension


def _inodes(descriptors: set[int]) -> dict[int, int]:
    """Returns the descriptors that are still open, by inode."""
    found = {}
    for descriptor in list(descriptors):
        with contextlib.suppress(OSError):
            found[os.fstat(descriptor).st_ino] = descriptor
    return found


class Responder:
    """Answers the parent from within the waits of a worker's main thread."""

    def __init__(self, link: Link, folders: list[str]) -> None:
        self._link, self._folders = link, folders
        self._main_thread = _thread.get_ident()
        self._is_attached = True
        self._is_serving = False
        self._is_active = False
        self._report_lock = _thread.allocate_lock()
        self._written: set[int] = set()  # the descriptors of the program's pipes
        self._read: set[int] = set()
        self._send(0, ATTACHED, None)

    @property
    def descriptor(self) -> int:
        return self._link.descriptor

    def detach(self) -> None:
        self._is_attached = False
        self._link.close()

    def _send(self, *parts: object) -> None:
        try:
            if self._link.is_ours():
                self._link.send(*parts)
        except OSError:  # the parent has ended
            self.detach()

    def _report_active(self) -> None:
        # A signal handler that sends a message must not wait for the code that it has interrupted.
        if not self._is_active and self._report_lock.acquire(False):
            self._send(0, ACTIVE, None)
            self._is_active = True

    def note_sending(self, descriptor: int) -> None:
        """Call it from any thread, before the worker sends one of the program's messages."""
        self._written.add(descriptor)
        self._report_active()

    def begin_wait(self, descriptor: int) -> bool:
        """Notes a wait for a message. Returns whether the calling thread is to answer the parent in it."""
        self._read.add(descriptor)
        if not self._is_attached or self._is_serving or _thread.get_ident() != self._main_thread:
            return False
        self._report_active()
        return True

    def note_interrupt(self) -> None:
        self._send(0, INTERRUPTED, None)

    def await_readable(self, descriptor: int) -> None:
        while self._is_attached:
            poller = select.poll()
            poller.register(descriptor, select.POLLIN)
            poller.register(self._link.descriptor, select.POLLIN)
            ready = poller.poll()
            if len(ready) > 1 or ready[0][0] == descriptor:
                return
            self.serve()

    def serve(self) -> None:
        """Answers the parent's requests until it releases the worker. Returns at once if there are none."""
        if not self._link.is_ours():
            self.detach()
            return
        self._is_serving = True
        try:
            request = self._link.receive(0)
            while request and request[1] != RELEASE:
                number, command, argument = request
                self._link.send(number, *self._answer(command, argument))
                request = self._link.receive(HOLD_S)
        except (OSError, EOFError):  # the parent has ended
            self.detach()
        finally:
            self._is_serving = False

    def _answer(self, command: str, argument: Any) -> tuple[str, object]:
        try:
            if command == HOLD:
                return DONE, None
            if command == LIST_PIPES:
                return DONE, self._list_pipes()
            if command == WRITE:
                return DONE, self._write(*argument)
            import_package(self._folders)
            from reitos.autosave.saving.workers import worker_state
            is_done, content = worker_state.answer(argument, sys._getframe())
            return DONE if is_done else FAILED, content
        except Exception as error:  # noqa: BLE001 - the parent reports it, and the worker must go on
            return FAILED, {"text": f"{type(error).__name__}: {error}"}

    def _list_pipes(self) -> dict[str, object]:
        read = _inodes(self._read)
        has_input = any(count_unread(descriptor) for descriptor in read.values())
        return {"written": set(_inodes(self._written)), "read": set(read), "has_input": has_input}

    def _write(self, inode: int, data: bytes) -> bool:
        """Puts saved messages into a pipe. Returns False if this worker cannot write to it."""
        import fcntl
        descriptors = {int(name) for name in os.listdir("/proc/self/fd")}
        for descriptor in descriptors:
            if inode in _inodes({descriptor}) and fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE:
                self._written.add(descriptor)
                return os.write(descriptor, data) == len(data)
        return False


def count_unread(descriptor: int, is_outgoing: bool = False) -> int:
    """Returns the bytes that wait in a pipe or socket. Those that a socket has sent count with overhead."""
    import fcntl
    import termios
    request = termios.TIOCOUTQ if is_outgoing else termios.FIONREAD
    return int.from_bytes(fcntl.ioctl(descriptor, request, bytes(4)), sys.byteorder)


# ---- the waits of multiprocessing ----


class _QueueLock:
    """The lock for which all readers of a queue wait, except the one that waits for its pipe."""

    def __init__(self, lock: Any, responder: Responder) -> None:
        self._lock, self._responder = lock, responder
        self.release = lock.release

    def acquire(self, block: bool = True, timeout: float | None = None) -> bool:
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        while not self._lock.acquire(block, max(0, min(LOCK_POLL_S, deadline - time.monotonic()))):
            self._responder.serve()
            if not block or time.monotonic() >= deadline:
                return False
        return True

    __enter__ = acquire

    def __exit__(self, *error: object) -> None:
        self.release()


class _QueueView:
    """Stands for a queue in its own get(), with another lock."""

    def __init__(self, queue: Any, responder: Responder) -> None:
        self._queue, self._rlock = queue, _QueueLock(queue._rlock, responder)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._queue, name)

    def __repr__(self) -> str:
        return repr(self._queue)


def _watch_connections(responder: Responder, kind: Any) -> None:
    plain_receive, plain_send = kind._recv_bytes, kind._send_bytes

    def _recv_bytes(self: Any, *args: object, **options: object) -> Any:
        if responder.begin_wait(self._handle):
            try:
                responder.await_readable(self._handle)
            except KeyboardInterrupt:
                responder.note_interrupt()
                raise
        return plain_receive(self, *args, **options)

    def _send_bytes(self: Any, data: object) -> None:
        responder.note_sending(self._handle)
        plain_send(self, data)

    kind._recv_bytes, kind._send_bytes = _recv_bytes, _send_bytes


def _watch_polls(responder: Responder, connection: Any) -> None:
    """connection.wait() is behind every poll(), and selects again if nothing was ready before its time."""
    class Selector(connection._WaitSelector):
        def select(self, timeout: float | None = None) -> Any:
            keys = self.get_map()
            answers = [responder.begin_wait(key.fd) for key in keys.values()
                       if isinstance(key.fileobj, connection.Connection)]
            if not any(answers) or responder.descriptor in keys:
                return super().select(timeout)
            own = self.register(responder.descriptor, connection.selectors.EVENT_READ)
            try:
                ready = super().select(timeout)
                if [key for key, _ in ready] == [own]:
                    responder.serve()
            except KeyboardInterrupt:
                responder.note_interrupt()
                raise
            finally:
                self.unregister(own.fd)
            return [(key, events) for key, events in ready if key is not own]

    connection._WaitSelector = Selector


def _watch_queues(responder: Responder, kind: Any) -> None:
    plain: Callable[..., Any] = kind.get

    @functools.wraps(plain)
    def get(self: Any, *args: object, **options: object) -> Any:
        if not self._reader.closed and responder.begin_wait(self._reader.fileno()):
            self = _QueueView(self, responder)
        return plain(self, *args, **options)

    kind.get = get


def attach(descriptor: int, folders: list[str]) -> None:
    """Makes this process a worker. Call it on the main thread, before the worker's target."""
    from multiprocessing import connection, queues
    responder = Responder(Link(socket.socket(fileno=descriptor)), folders)
    _watch_connections(responder, connection.Connection)
    _watch_polls(responder, connection)
    _watch_queues(responder, queues.Queue)
    _watch_queues(responder, queues.SimpleQueue)
    os.register_at_fork(after_in_child=responder.detach)
