"""Asks the operating system what it holds for this process, and finds what no restore would bring back.

This is the one rule for cells and scripts whose process is about to end (docs/internals/design.md). Each
descriptor, lock, timer and mapped file must be *claimed* by something that restores it:

- The host opens its own descriptors again.
- A file object is restored by the savepoint that holds it. Another rule names the variables that are not saved.
- Native code keeps its descriptors to itself, and the import or the object that opened them does so again.
- Pools of connections and of workers start again on demand, and ranks create their process groups again.

Nothing claims a timer, a descriptor that Python code holds as a number, or a lock other than those with which a
saved database guards its file. Nor does anything claim a deleted file, a watch, or a socket that leads
out of the process.

The census opens no file of the program, because closing it would release its POSIX locks. A descriptor that
another thread closes meanwhile is skipped. For the main thread.

Linux cannot tell a pipe of the CUDA driver from one whose number is in a variable, so
reitos_state/raw_descriptors.c records the numbers that Python code receives. A file, pipe or eventfd that the
program opens through ctypes passes for native code's.
"""

from __future__ import annotations

import contextlib
import functools
import gc
import io
import os
import re
import signal
import socket
import stat
import sys
import types
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from reitos.state.common import departure, descriptor_origins, native_files
from reitos.state.common.user_code import frame_module, is_own_module
from reitos.state.frames import frame_reader
from reitos.state.idling.sockets import Sockets
from reitos.state.process import memory_maps

INTERVAL_TIMERS = signal.ITIMER_REAL, signal.ITIMER_VIRTUAL, signal.ITIMER_PROF
OWN_TIMER_MARK = 0x52454954  # as in reitos_state/own_timer.h
POSIX_TIMER = re.compile(r"^signal: \d+/(\w+)$", re.MULTILINE)  # in /proc/self/timers
LOCK = re.compile(r"^lock:.* (\w+) +\S+ +\S+ +(\d+) +(\w+)$", re.MULTILINE)  # its type, first and last byte
DELETED = " (deleted)"
NVIDIA_MAJOR = 195  # of its device files
FILE_TYPES = io.FileIO, io.BufferedReader, io.BufferedWriter, io.BufferedRandom, io.TextIOWrapper

QUIET_DEVICES = re.compile(r"/dev/(null|zero|full|u?random|tty|ptmx|pts/.*|nvidia.*|kfd|dri/.*|dxg)")
GROUP_DEVICES = re.compile(r"/dev/(infiniband/.*|gdrdrv|cxi\d+)")  # of a process group's transports
# These wake a library's own threads, track the pages of arrays for us, or belong to a GPU's driver.
QUIET_INODES = re.compile(
    r"anon_inode:\[?(eventfd|eventpoll|io_uring|pidfd|userfaultfd|sync_file|dmabuf|nvidia.*)\]?")
SHARED_MEMORY = "/memfd:", "/dmabuf:", "/dev/shm/"  # the objects that use it save its content
# Their raw descriptors serve the kernel, or lead to workers, which another rule examines.
PLUMBING = ("asyncio", "debugpy", "ipykernel", "joblib", "loky", "multiprocess", "multiprocessing", "reitos",
            "subprocess", "tornado", "zmq")
# These parts of REITOS open files for the program.
AGENTS = ("reitos.autosave.continuing.first_start", "reitos.autosave.files.import_writers",
          "reitos.autosave.files.imports", "reitos.autosave.files.reopening", "reitos.autosave.files.views",
          "reitos.state.objects.open_files", "reitos.state.objects.outside")
SQLITE_SHARED_LOCK = "READ", "1073741826", "1073742335"  # on the database
SQLITE_CONNECTED_LOCK = "READ", "128", "128"  # on its -shm file; a transaction locks other bytes too
SQLITE_FIRST_LOCK_BYTE = 1 << 30


class Unclaimed(NamedTuple):
    """Something that would end with the process. A migration stays only for what `is_vital`."""

    what: str
    remedy: str
    is_vital: bool
    fd: int | None = None


def _is_within(module: str, packages: Collection[str]) -> bool:
    return any(f"{module}.".startswith(f"{package}.") for package in packages)


def _is_gpu(status: os.stat_result) -> bool:
    """Returns whether it is a GPU's device file, which must not keep others from that GPU."""
    return stat.S_ISCHR(status.st_mode) and os.major(status.st_rdev) == NVIDIA_MAJOR


def _read_locks(fd: int) -> list[tuple[str, str, str]]:
    return LOCK.findall(Path(f"/proc/self/fdinfo/{fd}").read_text(errors="replace"))


def has_alarm() -> bool:
    return any(signal.getitimer(timer)[0] for timer in INTERVAL_TIMERS)


def _find_timers() -> Iterator[Unclaimed]:
    if has_alarm():
        yield Unclaimed("an alarm or an interval timer", "cancel it", True)
    try:
        listing = Path("/proc/self/timers").read_text()
    except FileNotFoundError:  # Linux was built without it
        return
    if any(int(value, 16) != OWN_TIMER_MARK for value in POSIX_TIMER.findall(listing)):
        yield Unclaimed("a POSIX timer", "delete it", True)


def _find_file_objects(fd: int) -> list[object]:
    """Returns the file objects that use the descriptor, with their buffers. Scans the heap."""
    files: list[object] = []
    for value in gc.get_objects():
        if issubclass(type(value), FILE_TYPES):
            with contextlib.suppress(OSError, ValueError):  # it is closed, or has no descriptor
                if value.fileno() == fd:
                    files.append(value)
    return files


def _is_stored_beside_file(fd: int) -> bool:
    """Returns whether an object, a module or a running function holds both a file object and its number.

    The restored file gets another number. Code that only passes it on, as to os.fsync(), is unaffected.
    """
    files = _find_file_objects(fd)
    groups = [gc.get_referents(holder) for holder in gc.get_referrers(*files)]
    frame: types.FrameType | None = sys._getframe()
    while frame is not None:
        if not frame_module(frame).startswith("reitos."):
            groups.append(list(frame_reader.read_variables(frame).values()))
        frame = frame.f_back
    identities = set(map(id, files))
    beside = (value for group in groups if not identities.isdisjoint(map(id, group)) for value in group)
    return any(type(value) is int and value == fd for value in beside)


class Census:
    """One examination of the process.

    `helpers` are the processes that start again on demand. With `has_ranks`, the process groups are restored.
    """

    def __init__(self, helpers: Collection[int | None], has_ranks: bool = False) -> None:
        self._has_ranks = has_ranks
        self._sockets = Sockets(helpers)

    def find_unclaimed(self) -> list[Unclaimed]:
        """Returns all that no restore would bring back."""
        found = list(_find_timers())
        for fd, status in descriptor_origins.descriptors():
            if descriptor_origins.is_hosts(fd, status):
                continue
            with contextlib.suppress(OSError):  # another thread has closed it
                if unclaimed := self._examine(fd, status):
                    found.append(unclaimed._replace(fd=fd))
        found += [_describe_deleted(file.path) for file in memory_maps.find_data_files() if file.is_deleted]
        return list({each.what: each for each in found}.values())

    @functools.cached_property
    def _with_objects(self) -> set[int]:
        """The descriptors that belong to a file or socket object. It scans the heap."""
        found = set()
        for value in gc.get_objects():
            if issubclass(type(value), io.FileIO):
                with contextlib.suppress(ValueError):  # it is closed
                    if io.FileIO.closefd.__get__(value):
                        found.add(io.FileIO.fileno(value))
            elif issubclass(type(value), socket.socket):
                found.add(socket.socket.fileno(value))
        return found

    def _examine(self, fd: int, status: os.stat_result) -> Unclaimed | None:
        path = os.readlink(f"/proc/self/fd/{fd}")
        receiver = descriptor_origins.find_receiver(fd, status)
        is_agents = _is_within(receiver or "", AGENTS)
        if not is_agents and _is_within(receiver or "", [*PLUMBING, *departure.thread_modules]):
            return None
        if departure.is_own_file(path) or _is_gpu(status):
            return None
        if locks := _read_locks(fd):
            return self._examine_locks(fd, path, locks, is_raw=receiver is not None)
        if receiver is not None and fd not in self._with_objects:
            return Unclaimed(f"the raw descriptor {fd} of {path}", f"run `os.close({fd})`",
                             is_agents or is_own_module(receiver))
        is_known = descriptor_origins.was_shown(fd, status) or (receiver is not None and not is_agents)
        if is_known and _is_stored_beside_file(fd):
            return Unclaimed(f"the number {fd} of the open file {path}", "call `fileno()` at each use", False)
        if stat.S_ISSOCK(status.st_mode):
            return self._examine_socket(fd)
        return self._examine_file(path, status)

    def _examine_locks(self, fd: int, path: str, locks: list[tuple[str, str, str]],
                       is_raw: bool) -> Unclaimed | None:
        if is_raw or fd in self._with_objects:
            return Unclaimed(f"a lock on {path}", "release it", True)
        if path.endswith("-shm"):
            is_idle = locks == [SQLITE_CONNECTED_LOCK]
        elif int(locks[0][1]) >= SQLITE_FIRST_LOCK_BYTE:  # in WAL mode, an idle connection keeps its lock
            is_idle = locks == [SQLITE_SHARED_LOCK] and bool(native_files.access_modes(f"{path}-shm"))
        elif native_files.is_reopened(path):
            return None
        else:
            return Unclaimed(f"a lock on {path}", "close the file", False)
        if is_idle:
            return None
        database = path.removesuffix("-shm")
        return Unclaimed(f"a transaction in {database}", "commit it, or close its cursors", True)

    def _examine_socket(self, fd: int) -> Unclaimed | None:
        if self._has_ranks and fd not in self._with_objects:
            return None
        found = self._sockets.examine(fd)
        if found is None:
            return None
        return Unclaimed(found.what, "close it", found.is_server)

    def _examine_file(self, path: str, status: os.stat_result) -> Unclaimed | None:
        if path.startswith(("pipe:", *SHARED_MEMORY)):  # a pipe's other end is in this process or in a child
            return None
        if QUIET_INODES.fullmatch(path) or QUIET_DEVICES.fullmatch(path):
            return None
        if self._has_ranks and GROUP_DEVICES.fullmatch(path):
            return None
        if path.startswith("anon_inode:"):
            kind = path.removeprefix("anon_inode:").strip("[]")
            return Unclaimed(f"a descriptor of {kind}", "close it", False)
        if not stat.S_ISREG(status.st_mode) and not stat.S_ISDIR(status.st_mode):
            return Unclaimed(f"the open pipe or device {path}", "close it", False)
        if path.endswith(DELETED) and not os.path.lexists(path):
            return _describe_deleted(path.removesuffix(DELETED))
        return None


def _describe_deleted(path: str) -> Unclaimed:
    return Unclaimed(f"the deleted or replaced file {path}", "close it", False)
