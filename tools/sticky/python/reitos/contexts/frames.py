"""The dispatcher's protocol. tools/sticky/dispatcher/frame.h describes it."""

from __future__ import annotations

import io
import socket
import struct

HEADER = struct.Struct("<IIQQ")  # payload length, type, id, value
PAYLOAD_MAX = 1 << 30
SLOTS = 128
WORKERS_MAX = 256

CALL, CANCEL, SETUP, DEFINE, RESIZE, EVICT = range(1, 7)
RESULT, ERROR, FAILED, STARTED = range(7, 11)
READY, SETUP_FAILED, PAUSED, EXITED, SKIPPED, START, OUTPUT = range(11, 18)
FAIL_CANCELLED, FAIL_SETUP, FAIL_WORKER_LOST, FAIL_TIMEOUT, FAIL_UNDEFINED = range(1, 6)

READ_SIZE = 64 << 10

# A chunk is a CALL whose payload is a list, with the arguments of several calls of a map (mapping.py).
CHUNK_S = 0.01  # a worker starts no call of a chunk later than this
SCALARS = {type(None), bool, int, float}  # these cannot change, so a chunk need not pickle each by itself

Frame = tuple[int, int, int, bytes]  # type, id, value, payload


def pack_parts(kind: int, number: int, value: int, payload: bytes) -> tuple[bytes, ...]:
    """Returns the frame in two parts if its payload is large, so as not to copy that."""
    header = HEADER.pack(len(payload), kind, number, value)
    return (header + payload,) if len(payload) < READ_SIZE else (header, payload)


class FrameReader:
    """Reads from a blocking socket. One thread."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._rest = b""  # less than a header

    def read(self) -> list[Frame]:
        """Returns all frames that one read brings, which may be none. Raises EOFError or ConnectionError."""
        if not (data := self._connection.recv(READ_SIZE)):
            raise EOFError
        data, at, found = self._rest + data, 0, []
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
        """Receives into the payload's final place: BytesIO gives its buffer away without a copy."""
        file, received = io.BytesIO(bytes(length)), len(start)
        with file.getbuffer() as view:
            view[:received] = start
            while received < length:
                count = self._connection.recv_into(view[received:], 0, socket.MSG_WAITALL)
                if not count:
                    raise EOFError
                received += count
        return file.getvalue()
