"""Finds the sockets that a new process would not have again, for the rule in os_resources.py."""

from __future__ import annotations

import contextlib
import functools
import glob
import os
import re
import socket
import stat
import struct
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any, NamedTuple

from reitos.state.common import descriptor_origins
from reitos.state.objects import http_pools

# The CUDA driver opens these again in a new process. NCCL's sockets are absent on purpose: they belong to a
# process group, which only ranks restore.
DRIVER_SOCKETS = re.compile(r"@cuda-uvmfd-.*|(/var)?/run/nvidia-persistenced/socket")
WORKER_SOCKETS = re.compile(r".*/pymp-[^/]+/[^/]+|@listener-\d+-\d+")  # of multiprocessing
TCP_CLOSED = 7, 8  # states: not connected; ended by the peer
NETWORKS = socket.AF_INET, socket.AF_INET6
CREDENTIALS = struct.Struct("iII")  # struct ucred


class OpenSocket(NamedTuple):
    what: str
    is_server: bool  # it accepts connections from the network

    @property
    def place(self) -> str:
        """The port or path with which `what` ends: that of the peer, if there is one."""
        return self.what.rpartition(":")[2]


def is_gpu_socket(address: str) -> bool:
    """Returns whether the address is that of the CUDA driver, its Multi-Process Service, or the gate."""
    mps = os.path.join(os.environ.get("CUDA_MPS_PIPE_DIRECTORY") or "/tmp/nvidia-mps", "control")
    return bool(DRIVER_SOCKETS.fullmatch(address)) or address in (mps, os.environ.get("REITOS_GATE_SOCKET"))


def duplicate(fd: int) -> socket.socket:
    """Returns another handle on a socket, to ask about it. Its attribute `type` is wrong. Raises OSError.

    Without the flag, socket.setdefaulttimeout() would make the program's own descriptor non-blocking.
    """
    return socket.socket(type=socket.SOCK_NONBLOCK, fileno=os.dup(fd))


def is_stream(connection: socket.socket) -> bool:
    return connection.getsockopt(socket.SOL_SOCKET, socket.SO_TYPE) == socket.SOCK_STREAM


def describe_end(ask: Callable[[], Any]) -> str:
    """Returns the result of getsockname() or getpeername() as text, which is empty without an address."""
    try:
        address = ask()
    except OSError:
        return ""
    if isinstance(address, tuple):
        return f"{address[0]}:{address[1]}"
    if isinstance(address, bytes):  # abstract: it starts with a NUL, and may be padded with more
        return address.rstrip(b"\0").replace(b"\0", b"@").decode(errors="replace")
    return str(address)


def _is_listening(connection: socket.socket) -> bool:
    return bool(connection.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))


def _place_of(connection: socket.socket) -> str:
    """Returns what an accepted connection has in common with its listener: a port, or a path."""
    if connection.family in NETWORKS:
        return str(connection.getsockname()[1])
    return describe_end(connection.getsockname)


def list_places() -> list[str]:
    """Returns the port or path of each socket of this process. Raises OSError."""
    places = []
    for fd, status in descriptor_origins.descriptors():
        if stat.S_ISSOCK(status.st_mode):
            with duplicate(fd) as connection:
                places.append(_place_of(connection))
    return places


def _has_ended(connection: socket.socket) -> bool:
    """Returns whether a TCP socket was connected, and no longer is. A bound one still reserves its port."""
    info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 72)
    round_trip_time = info[68:]
    return info[0] in TCP_CLOSED and any(round_trip_time)


def _find_local_peer(connection: socket.socket) -> str:
    """Returns how /proc names the other end of a TCP connection. It is empty if that is on another host."""
    ours = connection.getsockname()
    theirs = connection.getpeername()
    if ours[0] != theirs[0]:
        return ""
    for table in glob.glob("/proc/self/net/tcp*"):
        for row in map(str.split, Path(table).read_text().splitlines()[1:]):
            if row[1].endswith(f":{theirs[1]:04X}") and row[2].endswith(f":{ours[1]:04X}"):
                return f"socket:[{row[9]}]"
    return ""


class Sockets:
    """Valid for one census. `helpers` are the processes that start again on demand."""

    def __init__(self, helpers: Collection[int | None]) -> None:
        self._helpers = helpers

    @functools.cached_property
    def _hosts_places(self) -> set[str]:
        """Where the host listens, as a kernel does for its clients."""
        places = set()
        for fd, status in descriptor_origins.descriptors():
            if stat.S_ISSOCK(status.st_mode) and descriptor_origins.is_hosts(fd, status):
                with duplicate(fd) as listener:
                    if _is_listening(listener):
                        places.add(_place_of(listener))
        return places

    @functools.cached_property
    def pooled(self) -> set[int]:
        """The idle connections of HTTP pools, which open new ones on demand."""
        return http_pools.idle_descriptors()

    def examine(self, fd: int) -> OpenSocket | None:
        """Describes the socket, or returns None if its end would lose nothing. Raises OSError."""
        with duplicate(fd) as connection:
            is_network = connection.family in NETWORKS
            if not is_network and connection.family != socket.AF_UNIX:
                return None
            ours = describe_end(connection.getsockname)
            theirs = describe_end(connection.getpeername)
            if any(is_gpu_socket(end) or WORKER_SOCKETS.fullmatch(end) for end in (ours, theirs)):
                return None
            if _is_listening(connection):
                return OpenSocket(f"listening socket: {ours}", is_network)
            if _place_of(connection) in self._hosts_places:
                return None
            if is_network and is_stream(connection) and _has_ended(connection):
                return None
            if theirs:
                is_claimed = self._leads_to_helper(connection) or fd in self.pooled
                return None if is_claimed else OpenSocket(f"a connection to {theirs}", False)
            if _place_of(connection) in ("", "0"):  # it is unused, or one of a pair
                return None
            return OpenSocket(f"a socket at {ours}", False)

    def _leads_to_helper(self, connection: socket.socket) -> bool:
        if connection.family == socket.AF_UNIX:
            credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
            return CREDENTIALS.unpack(credentials)[0] in self._helpers
        links = [link for pid in filter(None, self._helpers) for link in glob.glob(f"/proc/{pid}/fd/*")]
        peer = _find_local_peer(connection) if links else ""
        for link in links:
            with contextlib.suppress(OSError):  # the helper has closed it
                if os.readlink(link) == peer:
                    return True
        return False
