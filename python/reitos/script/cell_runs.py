"""Keeps the runs of a cell's child processes, for as long as the cell has a savepoint that leads to them.

Each call that starts children has a job's folder (script/job.py), DATA/children/LINEAGE/N.resume.d. Its file
`owner` names the cell's execution. The store keeps a lineage for each run file's path, so numbers are reused,
and a token tells one use from the next.

Only a process of a run can release its savepoints. If that fails, the folder stays for the next sweep.
The store itself removes the runs of a notebook that never runs again (src/saving/history/child_runs.h).
"""

from __future__ import annotations

import contextlib
import fcntl
import glob
import itertools
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from reitos.script import job
from reitos.script.job import Attempt, Member
from reitos.script.step import Step

if TYPE_CHECKING:
    from reitos.autosave.running_cell import RunningCell

Keys = Callable[[], set[str]]

RELEASE_S = 60
KILL_S = 10
POLL_S = 0.02
UNOWNED_S = 3600  # a folder without an owner is being made, or its maker has died


def new_folder(cell: RunningCell) -> str:
    """Raises OSError."""
    cell.has_children = True
    notebook = os.path.join(cell.files.data, "children", cell.files.lineage)
    os.makedirs(notebook, 0o700, exist_ok=True)
    for number in itertools.count(1):
        folder = f"{notebook}/{number}.resume.d"
        with contextlib.suppress(FileExistsError):
            os.mkdir(folder, 0o700)
            break
    with open(f"{folder}/owner", "x", encoding="ascii") as file:
        file.write(f"{cell.execution.key} {os.urandom(8).hex()}")
    return folder


def recreate_folder(cell: RunningCell, folder: str, token: str) -> None:
    """On another machine, so that its runs are found in the mirror (other_machine.py). Raises OSError."""
    notebook = os.path.join(cell.files.data, "children", cell.files.lineage)
    if os.path.dirname(folder) != notebook or os.path.lexists(folder):
        return
    os.makedirs(notebook, 0o700, exist_ok=True)
    os.mkdir(folder, 0o700)
    with open(f"{folder}/owner", "x", encoding="ascii") as file:
        file.write(token)
    cell.has_children = True


def token_of(folder: str) -> str:
    """Empty if the folder is gone."""
    try:
        with open(f"{folder}/owner", encoding="ascii", errors="replace") as file:
            return file.read(100)
    except FileNotFoundError:
        return ""


@contextlib.contextmanager
def in_use(folder: str) -> Iterator[None]:
    """Keeps other kernels from sweeping it. Raises BlockingIOError if one is using it."""
    with open(f"{folder}/owner", "ab") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.utime(file.fileno())
        try:
            yield
        finally:
            fcntl.flock(file, fcntl.LOCK_UN)  # a forked process may have the descriptor too


def run_files(folder: str) -> list[str]:
    return sorted(glob.glob(f"{glob.escape(folder)}/*.resume"))


def begin_attempt(folder: str, data: str, **more: str) -> Attempt:
    """As run_job.c does. The command will be a child of this process, and inherit its environment."""
    path = f"{folder}/attempt-{os.urandom(16).hex()}"
    os.mkdir(path, 0o700)
    variables = " ".join(str(job.hash_entry(name + b"=" + value)) for name, value in os.environb.items())
    settings = {"pid": str(os.getpid()), "data": data, "variables": variables, "cell": "1"}
    if "PYTHONPATH" in os.environ:
        settings["pythonpath"] = os.environ["PYTHONPATH"]
    settings.update(more)
    with open(f"{path}/job", "wb") as file:
        file.write(os.fsencode("\0".join(f"{name}={value}" for name, value in settings.items())))
    return Attempt(path)


def _running_members(folder: str) -> list[Member]:
    attempts = [Attempt(os.path.dirname(path)) for path in glob.glob(f"{glob.escape(folder)}/attempt-*/job")]
    return [member for attempt in attempts for member in attempt.members() if member.is_running_here()]


def signal_and_wait(members: list[Member], number: int, seconds: float) -> None:
    for member in members:
        with contextlib.suppress(ProcessLookupError):
            os.kill(member.pid, number)
    deadline = time.monotonic() + seconds
    while any(member.is_running_here() for member in members) and time.monotonic() < deadline:
        time.sleep(POLL_S)


def end_leftovers(folder: str) -> bool:
    """Returns whether there were any. Children may outlive their shell, and ranks their launcher."""
    members = _running_members(folder)
    signal_and_wait(members, signal.SIGKILL, KILL_S)
    return bool(members)


def release(folder: str, data: str) -> None:
    """Deletes the folder and the savepoints of its runs, unless one is running."""
    if _running_members(folder):
        return
    if files := run_files(folder):
        attempt = begin_attempt(folder, data)
        for path in files:
            step = Step(attempt.path, "", path.removesuffix(".resume"), is_discarded=True)
            words, environment = step.command(path, [sys.executable], [os.devnull])
            subprocess.run(words, env=environment, stdin=subprocess.DEVNULL, capture_output=True,
                           timeout=RELEASE_S, check=True)
    shutil.rmtree(folder)


def _is_obsolete(folder: str, needed: Keys) -> bool:
    token = token_of(folder)
    if not token:
        return time.time() - os.path.getmtime(folder) > UNOWNED_S
    return token.partition(" ")[0] not in needed()


def sweep(data: str, lineage: str, needed: Keys) -> None:
    """needed() returns the keys of this notebook's unfinished executions. Raises its errors too."""
    for folder in glob.glob(f"{glob.escape(data)}/children/{lineage}/*.resume.d"):
        with contextlib.suppress(BlockingIOError, FileNotFoundError):  # another kernel has it, or was faster
            if _is_obsolete(folder, needed):
                with in_use(folder):
                    release(folder, data)
