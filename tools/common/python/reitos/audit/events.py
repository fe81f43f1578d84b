"""Reads the event log of libreitos-audit.so (src/common/audit/log.h). Worker processes use it too."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import functools
import os
import re
import socket
import struct
import time
from collections.abc import Iterable, Iterator
from typing import NamedTuple

READ, STAT, LIST, READLINK, EXECUTE = "rslkx"
REPLACE, UPDATE, APPEND, REMOVE, MKDIR, CREATED = "wuadmn"
GETENV, CONNECT, LISTEN, RESOLVE, UNTRACEABLE = "ecbhv"
ACCEPT, ORIGIN, DATAGRAM = "iog"
INODE = "N"  # see renames.py
USES_FOLDER = "F"  # a reused task depends on the location of the working folder
NOTEBOOK_GETENV = "E"  # recorded by environment.py
WRITES = frozenset((REPLACE, UPDATE, APPEND, REMOVE, MKDIR, CREATED))
FILE_KINDS = WRITES | {READ, STAT, LIST, READLINK, EXECUTE}

HEADER = struct.Struct("=IIIIQQQqq")
LOG_BYTES = 265 << 20  # at least sizeof(struct log)
PREFIX_BYTES = 16384
INCOMPLETE_EVENT_S = 5
# Devices, and caches that libraries rebuild on demand.
IGNORED_PATH = re.compile(
    r"^/(proc|sys)(/|$)|^/dev(?!/shm/(?!torch_|sem\.|psm_|cuda|nccl|__KMP))(/|$)"
    r"|/(__pycache__|\.?fontconfig|\.ipython|\.cache/matplotlib|\.triton|\.nv|ipykernel_\d+)(/|$)"
    r"|/\.(cache|config|config/matplotlib)$"
    r"|/(torchinductor_|pymp-|joblib_memmapping_|dask-scratch-space|\.reitos-\w+\.tmp)"
)
SYSTEM_SOCKET = re.compile(r"/nscd/|/run/(systemd|uuidd)/|/sss/pipes/|nvidia|^@cuda")
# Libraries run these to learn about the machine.
SYSTEM_QUERIES = {"ldconfig", "ldconfig.real", "fc-list", "lscpu", "uname"}
# Their output comes from the clock, /proc or a device.
VOLATILE_PROGRAMS = {
    "date",
    "df",
    "free",
    "hostname",
    "id",
    "mktemp",
    "nvidia-smi",
    "ps",
    "shuf",
    "stat",
    "top",
    "uptime",
    "uuidgen",
    "whoami",
}


class Event(NamedTuple):
    kind: str
    text: str
    pid: int = 0
    tag: int = 0
    mode: int = 0  # of the file before the access; 0 if it was absent
    signature: tuple[int, ...] = (0, 0, 0, 0)  # its size, inode, mtime and ctime (ns)
    via_parent: str = ""  # the path as it was given, if it contains ".."


@functools.cache
def library() -> ctypes.PyDLL | None:
    """None if this process was started without the library."""
    loaded = ctypes.PyDLL(None)  # type: ignore[arg-type,unused-ignore]
    if not hasattr(loaded, "reitos_audit_mark"):
        return None
    loaded.reitos_audit_mark.restype = loaded.reitos_audit_position.restype = ctypes.c_int64
    loaded.reitos_audit_events.restype = ctypes.c_void_p
    loaded.reitos_audit_tag.restype = ctypes.c_uint64
    loaded.reitos_audit_tag.argtypes = [ctypes.c_uint64]
    return loaded


def create_log(library_folders: Iterable[str]) -> None:
    """Starts recording in this process and its future children, except for reads in `library_folders`."""
    audit = library()
    if audit is None:
        raise RuntimeError("libreitos-audit.so is not loaded; remove LD_PRELOAD from the kernelspec")
    prefixes = b"\0".join(map(os.fsencode, library_folders))
    assert len(prefixes) + 2 <= PREFIX_BYTES
    flags = 3  # MFD_CLOEXEC | MFD_ALLOW_SEALING; conda's Python lacks os.memfd_create
    fd = audit.memfd_create(b"reitos-audit", flags)
    os.ftruncate(fd, LOG_BYTES)
    fcntl.fcntl(fd, 1033, 2)  # F_ADD_SEALS, F_SEAL_SHRINK
    os.write(fd, prefixes)
    path = os.environ["REITOS_AUDIT_LOG"] = f"/proc/{os.getpid()}/fd/{fd}"
    if error := audit.reitos_audit_attach(path.encode()):
        raise OSError(error, f"cannot map the audit log: {os.strerror(error)}")


def mark() -> int:
    """The current position, for read_since()."""
    audit = library()
    return int(audit.reitos_audit_mark()) if audit else -1


def tell() -> int:
    """Like mark(), but an access that has been recorded is not recorded again."""
    audit = library()
    return int(audit.reitos_audit_position()) if audit else -1


def record(kind: str, text: str) -> None:
    if audit := library():
        audit.reitos_audit_text(ord(kind), os.fsencode(text))


def record_loaded_libraries() -> None:
    if audit := library():
        audit.reitos_audit_libraries()


@contextlib.contextmanager
def paused() -> Iterator[None]:
    """Stops recording in the calling thread."""
    audit = library()
    previous = audit and audit.reitos_audit_pause(1)
    try:
        yield
    finally:
        if audit:
            audit.reitos_audit_pause(previous)


def normalize(path: str) -> str:
    """Resolves symbolic links only before "..", so that a retargeted link is noticed."""
    before, dots, after = (path + "/").rpartition("/../")
    return os.path.normpath(f"{os.path.realpath(before + dots)}/{after}" if dots else path).replace("//", "/")


def is_ignored(path: str) -> bool:
    return bool(IGNORED_PATH.search(path)) or path.startswith(ignored_folders())


@functools.cache
def ignored_folders() -> tuple[str, ...]:
    suffixes = {"REITOS_REPEAT_CACHE": "", "IPYTHONDIR": "/profile_"}
    return tuple(os.environ[name] + suffix for name, suffix in suffixes.items() if os.environ.get(name))


def read_since(position: int) -> list[Event]:
    """The events of all processes, in order. Lost events appear as an UNTRACEABLE one."""
    return read_between(position, mark())


def read_between(position: int, end: int) -> list[Event]:
    audit, found = library(), []
    if audit is None or min(position, end) < 0:
        return [Event(UNTRACEABLE, "files while the audit log was full or unavailable")]
    base, deadline, queries = audit.reitos_audit_events(), None, set()
    with paused():
        while position < end:
            if not ctypes.c_uint32.from_address(base + position).value:
                deadline = deadline or time.monotonic() + INCOMPLETE_EVENT_S
                if time.monotonic() > deadline:
                    return [Event(UNTRACEABLE, "a process that was killed")]
                time.sleep(0.001)
                continue
            size, kind, pid, mode, tag, *status = HEADER.unpack(ctypes.string_at(base + position, HEADER.size))
            kind, text = chr(kind), os.fsdecode(ctypes.string_at(base + position + HEADER.size))
            position += size
            via_parent = text if "/.." in text else ""
            if kind in (EXECUTE, UNTRACEABLE) and os.path.basename(text) in SYSTEM_QUERIES:
                queries.add(pid)
            elif kind not in FILE_KINDS or not is_ignored(text := normalize(text)):
                found.append(Event(kind, text, pid, tag, mode, tuple(status), via_parent))
    # Drop their searches for configuration and fonts. With posix_spawn, the pid is the caller's.
    queries -= {os.getpid(), *(event.pid for event in found if event.kind == EXECUTE)}
    return [event for event in found if event.pid not in queries]


def is_external(event: Event, listeners: set[str]) -> bool:
    """Whether a CONNECT event leaves the notebook's own processes, which listen on `listeners`."""
    host, _, port = event.text.rpartition(":")
    if host in ("127.0.0.1", "::1") and listeners & {f"0.0.0.0:{port}", f":::{port}"}:
        return False
    own = event.text in listeners or event.text == os.environ.get("REITOS_GATE_SOCKET")
    return not own and not SYSTEM_SOCKET.search(event.text)


def is_incoming(event: Event, listeners: set[str], origins: set[str]) -> bool:
    """Whether the event lets an outside process send data. `origins` has the texts of all ORIGIN events."""
    if event.kind not in (ACCEPT, DATAGRAM) or SYSTEM_SOCKET.search(event.text):
        return False
    if event.kind == DATAGRAM:
        return True
    listener, _, peer = event.text.rpartition("\n")
    peer = peer.removeprefix("::ffff:")
    # The kernel's own channels were listening before the audit started.
    return listener in listeners and origins.isdisjoint((peer, f"::ffff:{peer}"))


def find_volatile(found: Iterable[Event], listeners: set[str]) -> str | None:
    """Why these events do not account for all inputs, or None if they do."""
    for event in found:
        if event.kind == UNTRACEABLE:
            return f"uses {event.text}, which cannot be audited"
        if event.kind == EXECUTE and os.path.basename(event.text) in VOLATILE_PROGRAMS:
            return f"runs {os.path.basename(event.text)}"
        if event.kind == CONNECT and is_external(event, listeners):
            return f"connects to {event.text}"
        if (
            event.kind == RESOLVE
            and event.text not in ("localhost", socket.gethostname())
            and (not re.fullmatch(r"[\d.]*|.*:.*", event.text))
        ):
            return f"looks up {event.text}"
    return None
