"""Finds and ends the scratch processes of one job, which share a session."""

from __future__ import annotations

import contextlib
import os
import signal
from typing import NamedTuple

STATE = 0  # among the fields of /proc/PID/stat that follow the name
TIMES = slice(11, 15)


class Member(NamedTuple):
    pid: int
    cpu_s: float  # with that of its finished children
    is_reading: bool  # it waits for a disk


def members(session: int) -> list[Member]:
    found = []
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with contextlib.suppress(OSError):  # it has just exited
            if os.getsid(pid) != session:
                continue
            with open(f"/proc/{pid}/stat", "rb") as file:
                fields = file.read().rpartition(b")")[2].split()
            cpu_s = sum(map(int, fields[TIMES])) / os.sysconf("SC_CLK_TCK")
            found.append(Member(pid, cpu_s, fields[STATE] == b"D"))
    return found


def kill(session: int) -> None:
    """Kills the members other than this process, including those that they start meanwhile."""
    killed = {os.getpid()}
    while left := {member.pid for member in members(session)} - killed:
        for pid in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        killed |= left
