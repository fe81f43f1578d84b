"""What a run tells the processes of its rehearsal, and how each side sees that the other has ended."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

StartKernel = Callable[[list[str]], Any]  # takes the arguments of ipykernel, and returns its application

START_TIME = 19  # among the fields of /proc/PID/stat that follow the name


class Job(NamedTuple):
    run_pid: int
    run_birth: str | None
    image: list[int]  # descriptors of the savepoint's image and packs
    lock: int  # the descriptor that holds the turn
    folder: str  # for all that the rehearsal writes
    path: list[str]  # sys.path at the run's start
    variables: dict[str, str]  # to add to the environment
    script: str | None  # its text; None for a cell
    file: str  # the script's __file__
    argv: list[str]
    began: float  # seconds since the epoch
    unsaved: list[str]  # variables that the savepoint is known to lack
    local_classes: dict[str, str]  # what to call each local variable, and the name of its class
    writable: list[str]  # files that it has open for writing
    lacks_surroundings: bool  # the run has a GPU, other ranks or a foreign kernel, and the rehearsal does not


def birth_of(pid: int) -> str | None:
    """Returns what tells a process from a later one with its ID, or None if it has ended."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            fields = file.read().rpartition(b")")[2].split()
    except OSError:
        return None
    if not fields or fields[0] in (b"Z", b"X"):
        return None
    return fields[START_TIME].decode()
