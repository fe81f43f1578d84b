"""How much this process has sent on the TCP connections that it opened.

send() raises no audit event and is not in /proc/self/io, so this is the only trace of a request on a pooled
connection, or by native code.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import struct

TCP_INFO = struct.Struct("B155xI")  # tcpi_state and tcpi_data_segs_out of <linux/tcp.h>
PORT = struct.Struct("!2xH")  # of both sockaddr_in and sockaddr_in6
LISTENING = 10


def sent_segments() -> set[tuple[int, int]]:
    """(inode, data segments) of each connection. Accepted ones, such as the kernel's channels, are omitted."""
    libc = ctypes.CDLL(None)  # a socket object could change the blocking mode of its descriptor
    info, address = ctypes.create_string_buffer(TCP_INFO.size), ctypes.create_string_buffer(PORT.size)
    listening, connections = set(), []
    for fd in map(int, os.listdir("/proc/self/fd")):
        if libc.getsockopt(fd, socket.IPPROTO_TCP, socket.TCP_INFO, info, _length(TCP_INFO)) != 0:
            continue  # not a TCP socket
        if libc.getsockname(fd, address, _length(PORT)) != 0:
            continue  # closed by another thread
        (state, segments), (port,) = TCP_INFO.unpack(info.raw), PORT.unpack(address.raw)
        if state == LISTENING:
            listening.add(port)
        elif segments:
            with contextlib.suppress(OSError):  # likewise
                connections.append((port, os.fstat(fd).st_ino, segments))
    return {(inode, segments) for port, inode, segments in connections if port not in listening}


def _length(layout: struct.Struct) -> object:
    return ctypes.byref(ctypes.c_uint(layout.size))
