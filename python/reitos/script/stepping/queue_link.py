"""A run's connection to the shim; src/scheduling/gpu/job_runs.h describes the other end.

No method raises an error. Once the connection has failed, the run goes on without offering to step aside.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import struct
from typing import Any

HEADER = struct.Struct("<III")  # of a frame with one part; see src/common/wire/frame.h
PART_BYTES_MAX = 1 << 16


def find_socket() -> str:
    """Returns the path of the shim's socket, or "" unless this process belongs to a job in its queue."""
    if not os.environ.get("REITOS_GATE_TENANT", "").startswith("exec:"):  # a cell's lease is its kernel's
        return ""
    if gate := os.environ.get("REITOS_GATE_SOCKET"):
        return os.path.join(os.path.dirname(gate), "shim.sock")
    return os.environ.get("REITOS_QUEUE_SOCKET", "")


class QueueLink:
    """Any thread may send. One thread at a time receives."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        self._job = os.environ["REITOS_GATE_TENANT"]
        connection.setblocking(True)
        connection.set_inheritable(False)

    @classmethod
    def connect(cls, path: str) -> QueueLink | None:
        """Returns None if no shim listens there."""
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            connection.connect(path)
        except OSError:
            connection.close()
            return None
        return cls(connection)

    def send(self, event: str, **fields: float) -> None:
        """Reports an event without waiting. A shim that does not read is disconnected."""
        part = json.dumps({"op": "run", "job": self._job, "event": event, **fields}).encode()
        frame = HEADER.pack(len(part) + 8, 1, len(part)) + part
        with contextlib.suppress(OSError):
            if self.socket.send(frame, socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL) == len(frame):
                return
        self.disconnect()

    def receive(self) -> dict[str, Any] | None:
        """Waits for the next message. Returns None if the shim has ended, or has rejected a report.

        A frame is taken in one read, so that an execve() in another thread cannot leave half of one behind.
        """
        with contextlib.suppress(OSError, ValueError, struct.error):
            _, _, size = HEADER.unpack(self.socket.recv(HEADER.size, socket.MSG_PEEK))
            frame = self.socket.recv(HEADER.size + min(size, PART_BYTES_MAX), socket.MSG_DONTWAIT)
            received = json.loads(frame[HEADER.size:])
            if isinstance(received, dict) and "error" not in received:
                return received
        self.disconnect()
        return None

    def disconnect(self) -> None:
        with contextlib.suppress(OSError):  # it has failed already
            self.socket.shutdown(socket.SHUT_RDWR)
