"""Serves the store in which the tasks of `srun` or `mpirun` agree, since those launchers have none.

Task 0 runs this file as a program, with a listening socket, and with a secret on standard input. The server
answers the requests of store.py for each connection that starts with the secret, and closes any other. It keeps
everything in memory, so nothing of one attempt reaches the next.

It ignores the signals that stop a job, because the last savepoint needs it. It exits once task 0 has ended and
the others have disconnected. If it is killed, the job runs on without further savepoints.
"""

from __future__ import annotations

import contextlib
import hmac
import os
import resource
import signal
import socket
import struct
import sys
import threading
import time
from typing import BinaryIO

GREETING = struct.pack("=BI", 0, 0x3C85F7CE)  # these four are as in store.py; the package is not on sys.path
COMPARE_SET = b"\2"
SIZE = struct.Struct("=Q")
VALUE_BYTES_MAX = 8 << 20
CONNECTIONS_MAX = 16384
GREETING_S = 20
LINGER_S = 900  # after task 0, for tasks whose host is lost
POLL_S = 0.2


def _read_exactly(stream: BinaryIO, size: int) -> bytes:
    if size > VALUE_BYTES_MAX:
        raise ConnectionError("the value is too large")
    data = stream.read(size)
    if len(data) < size:
        raise ConnectionError("the connection was closed")
    return data


def _read_value(stream: BinaryIO) -> bytes:
    size, = SIZE.unpack(_read_exactly(stream, SIZE.size))
    return _read_exactly(stream, size)


def _is_running(status_fd: int) -> bool:
    """Returns whether the process lives whose /proc/PID/stat is open."""
    try:
        return os.pread(status_fd, 4096, 0).rpartition(b")")[2].split()[0] != b"Z"
    except ProcessLookupError:
        return False


class Server:
    """Each connection has a thread, so that a suspended task holds up no other."""

    def __init__(self, listener: socket.socket, secret: bytes) -> None:
        assert secret
        self._listener = listener
        self._greeting = secret + GREETING
        self._values: dict[bytes, bytes] = {}
        self._lock = threading.Lock()

    def _swap(self, key: bytes, expected: bytes, desired: bytes) -> bytes:
        with self._lock:
            if self._values.get(key, b"") == expected:
                self._values[key] = desired
            return self._values.get(key, expected)

    def _answer(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError), connection, connection.makefile("rb") as stream:  # the task reports
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.settimeout(GREETING_S)
            if not hmac.compare_digest(stream.read(len(self._greeting)), self._greeting):
                return
            connection.settimeout(None)
            while stream.read(1) == COMPARE_SET:
                value = self._swap(_read_value(stream), _read_value(stream), _read_value(stream))
                connection.sendall(SIZE.pack(len(value)) + value)

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except (TimeoutError, ConnectionError):
            return
        if threading.active_count() > CONNECTIONS_MAX:
            connection.close()
            return
        threading.Thread(target=self._answer, args=(connection,), daemon=True).start()

    def serve(self, owner_fd: int) -> None:
        self._listener.settimeout(POLL_S)
        while _is_running(owner_fd):
            self._accept()
        deadline = time.monotonic() + LINGER_S
        while threading.active_count() > 1 and time.monotonic() < deadline:
            self._accept()


def main() -> None:
    for name in "SIGHUP", "SIGINT", "SIGTERM", "SIGUSR1", "SIGUSR2":
        signal.signal(getattr(signal, name), signal.SIG_IGN)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    server = Server(socket.socket(fileno=int(sys.argv[1])), sys.stdin.buffer.read())
    owner_fd = os.open(f"/proc/{os.getppid()}/stat", os.O_RDONLY)
    if os.fork() == 0:  # the program must not find a child that it has not started
        server.serve(owner_fd)


if __name__ == "__main__":
    main()
