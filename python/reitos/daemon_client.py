"""A blocking HTTP client for the daemon of a data folder."""

import http.client
import json
import os
import socket
import ssl
from contextlib import closing
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

READ_TIMEOUT_S = 30
WRITE_TIMEOUT_S = 600  # erasing a variable rewrites the whole history


class DaemonUnavailable(Exception):
    """No daemon is running, or it did not answer."""


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


class UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self.path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.path)


def open_connection(url: str, timeout: float) -> tuple[http.client.HTTPConnection, str]:
    """Return a connection and the base URL. In a unix: address, the base URL follows the socket's path."""
    if url.startswith("unix:"):
        address = Path(url.removeprefix("unix:"))
        for path in address, *address.parents:
            if path.is_socket():
                return UnixConnection(str(path), timeout), str(address).removeprefix(str(path)) + "/"
        raise FileNotFoundError(url)
    parts = urlsplit(url)
    if parts.scheme == "http":
        return http.client.HTTPConnection(parts.netloc, timeout=timeout), parts.path
    # As in the command line: the address is on this machine, while the certificate has the public name.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return http.client.HTTPSConnection(parts.netloc, timeout=timeout, context=context), parts.path


def request(data: str, method: str, path: str, body: bytes | None = None) -> Response:
    """Send a request with a JSON body. `path` is percent-encoded and relative to the base URL."""
    try:
        daemon = json.loads(Path(data, "run/reitosd.json").read_bytes())
        os.kill(daemon["pid"], 0)  # the port of a killed daemon may now be another user's
        timeout = READ_TIMEOUT_S if method == "GET" else WRITE_TIMEOUT_S
        connection, base = open_connection(daemon["url"], timeout)
        headers = {"Content-Type": "application/json"}
        if daemon["token"]:
            headers["Authorization"] = f"token {daemon['token']}"
        with closing(connection):
            connection.request(method, base + path, body, headers)
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())
    except (FileNotFoundError, ProcessLookupError):
        raise DaemonUnavailable("REITOS is not running; start a notebook with the REITOS kernel") from None
    except (OSError, http.client.HTTPException) as error:
        raise DaemonUnavailable(f"the REITOS daemon did not answer: {error}") from error
