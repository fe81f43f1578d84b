"""Lets confined Python code reach its own workers, and nothing else.

An audit hook denies connections and signals that lead outside, whatever Linux enforces. The filter of
call_filter.py denies more, because it cannot see where a call leads. So the wrappers here first raise the
call's audit event, and then make the call past the filter. Native code and other programs have no wrappers.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import os
import pwd
import socket
import struct
import sys
from collections.abc import Callable
from typing import Any

from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.isolation.call_filter import SOCKET_TYPE_MASK, call_with_pass

ABSTRACT_LISTENER = "\0listener-"  # multiprocessing's addresses in early releases of Python 3.10

WORKERS = Patch("socket.socket, os.kill, pwd.getpwuid, getpwnam, PyTorch's sharing strategy; an audit hook",
                "Only in a scratch process: lets it connect to and signal only its own workers.")


def _is_own_address(folder: str, address: object) -> bool:
    if not isinstance(address, (str, bytes)):
        return False
    return os.path.normpath(os.fsdecode(address)).startswith((folder + os.sep, ABSTRACT_LISTENER))


def _audit(folder: str, event: str, args: tuple[Any, ...]) -> None:
    if event in ("socket.connect", "socket.sendto", "socket.sendmsg"):
        if args[1] is not None and not _is_own_address(folder, args[1]):
            raise OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))
    elif event == "os.killpg" or (event == "os.kill" and args[1] and os.getsid(args[0]) != os.getsid(0)):
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))


def deny_others(folder: str) -> None:
    """Denies Python's connections and signals, except to workers, which share `folder` and this session."""
    WORKERS.install(sys.addaudithook, functools.partial(_audit, folder))


def _connect(self: socket.socket, address: Any) -> None:
    sys.audit("socket.connect", self, address)  # only an address of our own gets further
    packed = struct.pack("H", socket.AF_UNIX) + os.fsencode(address)
    call_with_pass("connect", self.fileno(), packed, len(packed))


def _connect_ex(self: socket.socket, address: Any) -> int | None:
    try:
        _connect(self, address)
    except OSError as error:
        return error.errno
    return 0


def _allow_datagram_sockets() -> None:
    """Lets a client such as statsd's be constructed. The audit hook keeps it from sending."""
    initialize = socket.socket.__init__

    @functools.wraps(initialize)
    def create(self: socket.socket, family: int = -1, type: int = -1,  # noqa: A002 - Python's own names
               proto: int = -1, fileno: int | None = None) -> None:
        if fileno is None and type & SOCKET_TYPE_MASK == socket.SOCK_DGRAM:
            family = socket.AF_INET if family == -1 else family
            proto = max(proto, 0)
            fileno = call_with_pass("socket", family, type | socket.SOCK_CLOEXEC, proto)
        initialize(self, family, type, proto, fileno)

    WORKERS.replace(socket.socket, "__init__", create)


def kill(pid: int, number: int, /) -> None:
    """Stands for os.kill()."""
    sys.audit("os.kill", pid, number)
    try:
        call_with_pass("kill", pid, number)
    except PermissionError:
        # Landlock also denies the signal 0, with which a program only asks whether a process exists.
        if number or pid <= 0 or os.stat(f"/proc/{pid}").st_uid != os.getuid():
            raise


def _share_by_descriptor(multiprocessing: Any) -> None:
    """Avoids the strategy "file_system", whose native code connects to a helper."""
    WORKERS.replace(multiprocessing, "get_sharing_strategy", lambda: "file_descriptor")


def pass_filter(denies_native_connections: bool) -> None:
    """Installs the wrappers. Call it once the filter and deny_others() are in force."""
    WORKERS.replace(socket.socket, "connect", _connect)
    WORKERS.replace(socket.socket, "connect_ex", _connect_ex)
    WORKERS.replace(os, "kill", kill)
    _allow_datagram_sockets()
    if denies_native_connections:
        import_hooks.when_imported("torch.multiprocessing", _share_by_descriptor)


def _answering(look_up: Callable[[Any], pwd.struct_passwd], key: object,
               user: pwd.struct_passwd) -> Callable[[Any], pwd.struct_passwd]:
    @functools.wraps(look_up)
    def answer(wanted: Any) -> pwd.struct_passwd:
        return user if wanted == key else look_up(wanted)
    return answer


def remember_user() -> None:
    """Looks this user up while that is still possible. With LDAP, the C library asks a local server."""
    with contextlib.suppress(KeyError):  # a container's user may have no name
        user = pwd.getpwuid(os.getuid())
        WORKERS.replace(pwd, "getpwuid", _answering(pwd.getpwuid, user.pw_uid, user))
        WORKERS.replace(pwd, "getpwnam", _answering(pwd.getpwnam, user.pw_name, user))
