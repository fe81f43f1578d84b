"""Finds out whether another process also writes to a log or database, so that an undo would cut its rows.

A process that keeps the file open is found in /proc. One that opens it for each row is found by counting, with
inotify, the closes that this process does not account for. Neither sees another host.
"""

from __future__ import annotations

import collections
import contextlib
import ctypes
import glob
import os
import re
import stat
import struct
import time
from collections.abc import Callable, Collection
from pathlib import Path

from reitos.autosave.files import events
from reitos.autosave.files.nodes import survey
from reitos.state.common import descriptor_origins
from reitos.state.process import memory_maps

IN_CLOSE_WRITE, IN_OPEN = 0x8, 0x20  # the opens keep inotify from merging the closes
EVENT = struct.Struct("iIII")
WATCHES_MAX = 256
READS_MAX = 16
SEARCH_S = 0.5

ranks: set[int] = set()  # the processes of this one's job, whose files are undone together
worker_logs: set[str] = set()  # those that this process's workers had open for writing at its last savepoint


def _is_descendant(pid: int) -> bool:
    """Or this process itself. A forked worker inherits the cell's descriptors."""
    ours = {os.getpid(), *ranks}
    while pid > 1 and pid not in ours:
        with open(f"/proc/{pid}/stat", "rb") as file:
            pid = int(file.read().rpartition(b")")[2].split()[1])
    return pid in ours


def written_by(pid: int | str) -> set[str]:
    """Returns what a process has open for writing. It is empty if that has ended, or is another user's."""
    found = set()
    for link in glob.glob(f"/proc/{pid}/fd/*"):
        with contextlib.suppress(OSError):  # it has been closed
            if os.lstat(link).st_mode & stat.S_IWUSR:
                found.add(os.readlink(link))
    return found


def held_by_others(paths: Collection[str], find: Callable[[int], set[str]] = written_by) -> set[str]:
    """Those of `paths` that another process has open for writing, or that `find` returns for it."""
    found: set[str] = set()
    deadline = time.monotonic() + SEARCH_S
    for pid in sorted(map(int, filter(str.isdecimal, os.listdir("/proc") if paths else ())), reverse=True):
        with contextlib.suppress(OSError):  # it has ended, or is another user's
            if (written := find(pid).intersection(paths)) and not _is_descendant(pid):
                found |= written
        if time.monotonic() > deadline:
            break
    return found


def find_private_maps(paths: set[str]) -> set[str]:
    """Returns those of this process's mapped files that hold its data, and do not coordinate processes.

    Rewinding such a file would harm the others. Either one of them maps it too, or it has a lock on some of its
    bytes for those that may come, as LMDB's table of readers has.
    """
    locked = []
    with contextlib.suppress(FileNotFoundError):  # some sandboxes have no such list
        locked = re.findall(r":(\d+) \d+ \d+\n", Path("/proc/locks").read_text() if paths else "")
    unlocked = {path for path, node in survey(paths).items() if node and node.inode.split()[0] not in locked}
    return unlocked - held_by_others(unlocked, memory_maps.find_written_files)


class ChildrensFiles:
    """Follows the files that child processes have opened for writing, for as long as they stay open."""

    def __init__(self) -> None:
        self._by_process: dict[int, set[str]] = collections.defaultdict(set)

    def add(self, pid: int, path: str) -> None:
        self._by_process[pid].add(path)

    def find_open(self) -> set[str]:
        for pid, paths in list(self._by_process.items()):
            del self._by_process[pid]
            if still_open := written_by(pid) & paths:
                self._by_process[pid] = still_open
        return set().union(*self._by_process.values())


class CloseCounter:
    """The caller serializes access. Beyond the system's limits on inotify, files are not watched."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None)
        self._fd = -1
        self._watches: dict[tuple[int, int], int] = {}  # by device and inode
        self._paths: dict[int, str] = {}  # by watch
        self._own: collections.Counter[int] = collections.Counter()  # closes that this process has yet to make
        self._exempt: set[str] = set()

    def watch(self, path: str) -> None:
        if len(self._watches) >= WATCHES_MAX or not os.path.isfile(path) or self._key(path) in self._watches:
            return
        if self._fd < 0:
            self._fd = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
            if self._fd >= 0:
                self._fd = descriptor_origins.move_up(self._fd)
                descriptor_origins.declare(self._fd)
        watch = self._libc.inotify_add_watch(self._fd, os.fsencode(path), IN_CLOSE_WRITE | IN_OPEN)
        if watch >= 0:
            key = self._key(path)
            self._watches[key], self._paths[watch] = watch, path
            self._own[watch] = self._still_open()[watch]

    def _still_open(self) -> collections.Counter[int]:
        keys = (self._key(f"/proc/self/fd/{fd}") for fd, _ in events.writable_descriptors())
        return collections.Counter(self._watches[key] for key in keys if key in self._watches)

    @staticmethod
    def _key(path: str) -> tuple[int, int]:
        try:
            status = os.stat(path)
        except OSError:
            return 0, 0
        return status.st_dev, status.st_ino

    def expect_close(self, path: str) -> None:
        """This process is about to open the file for writing."""
        if self._watches and (watch := self._watches.get(self._key(path))):
            self._own[watch] += 1

    def exempt(self, path: str) -> None:
        """The run opens the file natively or in a child, at moments that are known too late for counting."""
        if self._watches and self._key(path) in self._watches:
            self._exempt.add(path)

    def closed_by_others(self, collect: Callable[[], None]) -> set[str]:
        """Since the last call. collect() is to call exempt() for the opens that precede the closes so far."""
        if not self._watches:
            return set()
        with contextlib.suppress(BlockingIOError):
            for _ in range(READS_MAX):
                for watch, mask, _, _ in EVENT.iter_unpack(os.read(self._fd, 4096 * EVENT.size)):
                    self._own[watch] -= bool(mask & IN_CLOSE_WRITE)
        collect()
        still_open = self._still_open()
        foreign = [watch for watch in self._paths if self._own[watch] < still_open[watch]]
        for watch in foreign:
            self._own[watch] = still_open[watch]
        return {self._paths[watch] for watch in foreign} - worker_logs - self._exempt

    def stop(self) -> None:
        if self._fd >= 0:
            descriptor_origins.close(self._fd)
        self._fd = -1
        for table in self._watches, self._paths, self._own, self._exempt:
            table.clear()
