"""Keeps native code from writing the real files where Landlock is missing, as before Linux 5.13.

The process enters a user namespace with its own copy of the mounts, and makes the copies read-only. That needs
no privileges, and no other process sees it. Many containers forbid such namespaces.

Some systems, such as gVisor, refuse only a later step. Nobody can leave a namespace, and in a half-built one
the process has no user. So a child process tries all steps first.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import pathlib
import re

CLONE_NEWNS = 0x20000
CLONE_NEWUSER = 0x10000000
MS_RDONLY = 1
MS_REMOUNT = 32
MS_BIND = 4096
LOCKED_OPTIONS = {b"nosuid": 2, b"nodev": 4, b"noexec": 8}  # a remount must repeat them
SYSTEM_FOLDERS = b"/proc/", b"/sys/", b"/dev/"  # workers need /dev/shm
UNREACHABLE = errno.EACCES, errno.ENOENT


def _call(function: str, *arguments: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments):
        raise OSError(ctypes.get_errno(), function)


def _enter_namespace() -> None:
    user = os.geteuid()
    group = os.getegid()
    _call("unshare", CLONE_NEWUSER | CLONE_NEWNS)
    for name, text in ("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1"):
        pathlib.Path("/proc/self", name).write_text(text)


def _mounts() -> dict[bytes, int]:
    """Returns the locked flags of each mount that may hold the user's files."""
    found = {}
    for line in pathlib.Path("/proc/self/mounts").read_bytes().splitlines():
        _, escaped, kind, options, *_ = line.split(b" ")
        path = re.sub(rb"\\([0-7]{3})", lambda octal: bytes([int(octal[1], 8)]), escaped)
        if kind != b"autofs" and not (path + b"/").startswith(SYSTEM_FOLDERS):
            found[path] = sum(LOCKED_OPTIONS.get(option, 0) for option in options.split(b","))
    return found


def _remount(path: bytes, flags: int) -> None:
    try:
        _call("mount", None, path, None, ctypes.c_ulong(MS_REMOUNT | MS_BIND | MS_RDONLY | flags), None)
    except OSError as error:
        if error.errno not in UNREACHABLE:
            raise


def _make_read_only(folder: str) -> bool:
    try:
        _enter_namespace()
        mounts = _mounts()
        _call("mount", os.fsencode(folder), os.fsencode(folder), None, ctypes.c_ulong(MS_BIND), None)
        for path, flags in mounts.items():
            _remount(path, flags)
    except OSError:
        return False
    return not os.access(os.curdir, os.W_OK)


def _works_in_child(folder: str) -> bool:
    reader, writer = os.pipe()  # an exit status would be lost if SIGCHLD is ignored
    with open(reader, "rb") as answer:
        try:
            pid = os.fork()
            if not pid:
                try:
                    os.write(writer, bytes([_make_read_only(folder)]))
                finally:
                    os._exit(0)
        finally:
            os.close(writer)
        has_worked = answer.read() == bytes([True])
    with contextlib.suppress(ChildProcessError):
        os.waitpid(pid, 0)
    return has_worked


def apply(folder: str) -> bool:
    """Leaves only `folder` writable, and returns whether that has worked. The process must have one thread."""
    return _works_in_child(folder) and _make_read_only(folder)
