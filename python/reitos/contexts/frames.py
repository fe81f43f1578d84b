"""The dispatcher's protocol. src/sticky/frame.h describes it."""

from __future__ import annotations

import socket
import struct

HEADER = struct.Struct("<IIQQ")  # payload length, type, id, value
PAYLOAD_MAX = 1 << 30
SLOTS = 128
WORKERS_MAX = 256

CALL, CANCEL, SETUP, DEFINE, RESIZE, EVICT = range(1, 7)
RESULT, ERROR, FAILED, STARTED = range(7, 11)
READY, SETUP_FAILED, PAUSED, EXITED, SKIPPED, START = range(11, 17)
FAIL_CANCELLED, FAIL_SETUP, FAIL_WORKER_LOST, FAIL_TIMEOUT, FAIL_UNDEFINED = range(1, 6)

READ_SIZE = 64 << 10

Frame = tuple[int, int, int, bytes]  # type, id, value, payload


def pack(kind: int, number: int = 0, value: int = 0, payload: bytes = b"") -> bytes:
    return HEADER.pack(len(payload), kind, number, value) + payload


class FrameReader:
    """Reads from a blocking socket. One thread."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._rest = b""  # less than a header

    def read(self) -> list[Frame]:
        """Returns all frames that one read brings, which may be none. Raises EOFError."""
        data, at, found = self._rest + self._receive(READ_SIZE), 0, []
        while at + HEADER.size <= len(data):
            length, kind, number, value = HEADER.unpack_from(data, at)
            at += HEADER.size + length
            payload = data[at - length : at]
            if at > len(data):
                payload = self._complete(payload, length)
            found.append((kind, number, value, payload))
        self._rest = data[at:]
        return found

    def _complete(self, start: bytes, length: int) -> bytes:
        parts, missing = [start], length - len(start)
        while missing:
            parts.append(self._receive(missing, socket.MSG_WAITALL))
            missing -= len(parts[-1])
        return b"".join(parts)

    def _receive(self, size: int, flags: int = 0) -> bytes:
        try:
            data = self._connection.recv(size, flags)
        except ConnectionResetError:
            data = b""
        if not data:
            raise EOFError
        return data
