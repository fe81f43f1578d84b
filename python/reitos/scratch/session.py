"""Finds, measures and ends a scratch process and its workers, which share a session."""

from __future__ import annotations

import contextlib
import glob
import os
import signal
from typing import NamedTuple

# Among the fields of /proc/PID/stat that follow the name.
STATE = 0
TIMES = slice(11, 15)
START_TIME = 19


class Member(NamedTuple):
    pid: int
    cpu_s: float  # with that of its finished children
    is_busy: bool  # it runs, or waits for a processor or a disk


def _read_stat(pid: int) -> list[bytes]:
    """Returns the fields of a process, or none if it is gone."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            return file.read().rpartition(b")")[2].split()
    except OSError:
        return []


def birth_of(pid: int) -> str | None:
    """Returns what tells a process from a later one with its ID, or None if it has ended."""
    fields = _read_stat(pid)
    if not fields or fields[STATE] in (b"Z", b"X"):
        return None
    return fields[START_TIME].decode()


def children_of(parent: int) -> set[int]:
    found: set[int] = set()
    for path in glob.glob(f"/proc/{parent}/task/*/children"):
        with contextlib.suppress(OSError), open(path, "rb") as file:  # the thread has ended
            found.update(map(int, file.read().split()))
    return found


def cpu_seconds(pid: int) -> float:
    """Returns the processor time of a process and its finished children, or 0 if it is gone."""
    return sum(map(int, _read_stat(pid)[TIMES])) / os.sysconf("SC_CLK_TCK")


def members(session: int) -> list[Member]:
    found = []
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with contextlib.suppress(OSError):  # it has just exited
            if os.getsid(pid) == session and (fields := _read_stat(pid)):
                found.append(Member(pid, cpu_seconds(pid), fields[STATE] in (b"R", b"D")))
    return found


def kill(session: int) -> None:
    """Kills the members other than this process, including those that they start meanwhile."""
    killed = {os.getpid()}
    while left := {member.pid for member in members(session)} - killed:
        for pid in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        killed |= left
