"""One request to the broker, over its Unix socket (src/scheduling/lease/broker_protocol.h)."""

from __future__ import annotations

import json
import os
import socket
import struct
from typing import Any, BinaryIO

DEFAULT_SOCKET = "/run/reitos-broker/broker.sock"
PROTOCOL = 1
HELLO_TIMEOUT_S = 10
REQUEST_MAX = 65536
_HEADER = struct.Struct("<III")  # the length of the rest, the number of parts, and the length of the only part


class BrokerError(RuntimeError):
    """A request failed. `code` and `nearest` are the fields `error` and `nearest` of the reply."""

    def __init__(self, text: str, code: str = "UNAVAILABLE", nearest: dict[str, Any] | None = None) -> None:
        super().__init__(text)
        self.code, self.nearest = code, nearest


def _encode(message: dict[str, Any]) -> bytes:
    text = json.dumps(message, allow_nan=False, separators=(",", ":")).encode()
    if len(text) + 8 > REQUEST_MAX:
        raise BrokerError(f"the request exceeds {REQUEST_MAX >> 10} KiB", "TOO_LARGE")
    return _HEADER.pack(len(text) + 8, 1, len(text)) + text


def _read_exactly(stream: BinaryIO, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise ConnectionError("the connection was closed")
    return data


def _receive(stream: BinaryIO, op: str) -> dict[str, Any]:
    while True:
        _, _, size = _HEADER.unpack(_read_exactly(stream, _HEADER.size))
        message: dict[str, Any] = json.loads(_read_exactly(stream, size))
        if message["op"] == "error" or "error" in message:
            raise BrokerError(message["text"], message.get("error", "UNAVAILABLE"), message.get("nearest"))
        if message["op"] == op:
            return message


def find_socket(broker: str | os.PathLike[str] | None = None) -> str:
    return os.fspath(broker or os.environ.get("REITOS_BROKER") or DEFAULT_SOCKET)


def _read_token() -> str:
    try:
        with open(os.environ["REITOS_BROKER_TOKEN_FILE"], encoding="ascii", errors="replace") as file:
            return file.readline(REQUEST_MAX // 2).strip()
    except (KeyError, OSError):
        return ""  # a broker that needs a token says so


def exchange(path: str, message: dict[str, Any], timeout_s: float = HELLO_TIMEOUT_S) -> dict[str, Any]:
    """Returns the broker's reply to one message."""
    request = _encode(message)
    try:
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as stream:
            connection.settimeout(HELLO_TIMEOUT_S)
            connection.connect(path)
            connection.sendall(_encode({"op": "hello", "version": PROTOCOL, "token": _read_token()}))
            _receive(stream, "inventory")
            connection.settimeout(timeout_s)
            connection.sendall(request)
            return _receive(stream, message["op"])
    except OSError as error:
        raise BrokerError(f"no answer from a broker at {path} ({error.strerror or error}); "
                        "start `reitos broker --pool URL`, and set REITOS_BROKER to its socket") from None
