"""`reitos run --resume -- COMMAND`: a job, whose Python programs are its steps.

run_job.c starts the command with hook/ on PYTHONPATH. In each Python process, entry.py then leaves a helper
alone, lets a launcher pass the hook on, skips a finished step, or makes the program a run. A run passes
the hook on only to a launcher (front_ends/). job_end.py cleans up after a launcher and the command.

The job's folder has these files for each step, and a folder for each `reitos run` that is at work in it:

    STEP.resume, STEP.rankN.resume   run files, while the step is unfinished
    STEP.files, STEP.done            what it has read and written (step_files.py), until the job succeeds
    STEP.from                        that --from has taken it back (back/of_job.py), likewise
    tasks-ID.address                 while the tasks of srun or mpirun look for each other (ranks/roll_call.py)
    writes/                          what the command's own lines have destroyed (steps/command_files.py)
    attempt-ID/job, running          from run_job.c: settings, and a lock
    attempt-ID/earlier               when the unfinished attempts were at work (earlier_attempts.py)
    attempt-ID/NAME.process          a Member for each run and launcher that this attempt has started

Jobs may share the folder: each touches only the steps that it has started. If a record is lost, a step runs
again; it is never skipped by mistake.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from typing import Any

from reitos.script import report

VARIABLE = "REITOS_JOB"  # the attempt's folder
LAUNCHER_VARIABLE = "REITOS_LAUNCHER"  # the name of the nearest launcher's Member
EXTENDED_VARIABLE = "REITOS_PATH_EXTENDED"  # a front end has put the hook before its own PYTHONPATH
HOOK = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "hook")  # for PYTHONPATH
ORIGIN_VARIABLE = "REITOS_RUN_ORIGIN"  # see src/cli/runner/run_origin.h
FILES, DONE = ".files", ".done"
WRITES = "writes"  # run_job.c has this name too
NOT_MIRRORED = "not-mirrored"  # in the attempt's folder, once a finished step's files have stayed behind
EXIT_NOT_MIRRORED = 3  # src/cli/runner/run_origin.h has it too
NAMED_RUNS = "/reitos-runs/"  # in the path of each run with --name; see run_name.c


@dataclass(frozen=True)
class Rank:
    """One of several processes that run a step together."""

    number: int
    size: int
    step: str  # the start of the paths of the step's files
    attempt: str  # a folder that lasts as long as this `reitos run`


@dataclass
class Member:
    """A process of an attempt. A launcher has no step."""

    name: str
    host: str
    pid: int
    started: str  # tells it from a later process with the same ID
    launcher: str
    step: str = ""
    run_file: str = ""
    size: int = 1  # the number of ranks
    python: str = ""
    is_alone: bool = False  # a launcher that is the whole command, and starts one step
    outcome: str = ""  # "succeeded" at its exit, and "finished" once its savepoints are released
    error: str = ""
    is_task: bool = False  # a rank that srun or mpirun has started

    @classmethod
    def of_this_process(cls, name: str) -> Member:
        return cls.of_process(name, os.getpid())

    @classmethod
    def of_process(cls, name: str, pid: int) -> Member:
        return cls(name, os.uname().nodename, pid, _start_time(pid), os.environ.get(LAUNCHER_VARIABLE, ""))

    def is_running_here(self) -> bool:
        return self.host == os.uname().nodename and _start_time(self.pid) == self.started != ""


def _start_time(pid: int) -> str:
    """Empty if the process has exited."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            fields = file.read().rpartition(b")")[2].split()
    except OSError:
        return ""
    return "" if fields[0] == b"Z" else fields[19].decode()


def write_json(path: str, value: object) -> None:
    """A reader gets all of it or none."""
    partial = f"{path}.{os.getpid()}.partial"
    with open(partial, "w", encoding="ascii") as file:
        json.dump(value, file)
    os.replace(partial, path)


def read_json(path: str) -> dict[str, Any] | None:
    """None if it is missing or damaged."""
    try:
        with open(path, "rb") as file:
            value = json.load(file)
    except (OSError, ValueError, RecursionError):
        return None
    return value if isinstance(value, dict) else None


def is_named(path: str) -> bool:
    """Returns whether a run file or a job's folder is that of a run with --name."""
    return NAMED_RUNS in path


def forget(step: str) -> None:
    for suffix in DONE, FILES:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(step + suffix)


def hash_entry(text: bytes) -> int:
    """As run_script_hash() in C."""
    value = 2166136261
    for byte in text:
        value = (value ^ byte) * 16777619 & 0xFFFFFFFF
    return value


class Attempt:
    """One `reitos run` of a job. Raises OSError if the command has removed its folder."""

    def __init__(self, path: str) -> None:
        self.path, self.folder = path, os.path.dirname(path)
        with open(f"{path}/job", "rb") as file:
            self.started_ns = os.fstat(file.fileno()).st_mtime_ns
            entries = os.fsdecode(file.read()).split("\0")
        self.settings = dict(entry.split("=", 1) for entry in entries)

    def is_command(self) -> bool:
        """Whether this process is the command itself."""
        return os.getppid() == int(self.settings["pid"])

    def has_stream(self, fd: int) -> bool:
        """Whether a standard stream of this process is the job's, or is discarded."""
        try:
            status = os.fstat(fd)
        except OSError:
            return False
        same = (1, 2) if fd else (0,)
        if f"{status.st_dev}:{status.st_ino}" in [self.settings.get(f"stream{each}") for each in same]:
            return True
        if "cell" in self.settings and os.isatty(fd):  # IPython makes a terminal for each command
            return True
        return os.path.samestat(status, os.stat(os.devnull))

    def own_variables(self) -> list[str]:
        """The environment variables that the command has set or changed for this process."""
        inherited = set(map(int, self.settings["variables"].split()))
        return sorted(os.fsdecode(name) for name, value in os.environb.items()
                      if hash_entry(name + b"=" + value) not in inherited)

    def store_options(self) -> list[str]:
        """Unless --data was given, each node of `srun` or `mpirun` chooses its own folder."""
        names = ["data", "mirror"]
        node = os.environ.get("SLURMD_NODENAME")
        host = os.uname().nodename  # mpirun passes the first node's variables on
        is_other_node = bool(node) and self.settings.get("data_node", node) != node
        if is_other_node or self.settings.get("data_host", host) != host:
            names.remove("data")
        return [f"--{name}={self.settings[name]}" for name in names if name in self.settings]

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Held for short decisions only. A holder's death releases it."""
        with open(f"{self.path}/lock", "ab") as file:
            with contextlib.suppress(OSError):  # a file system without locks
                fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def is_first(self, topic: str) -> bool:
        """True for one call in the attempt."""
        try:
            os.close(os.open(f"{self.path}/{topic}", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
        except FileExistsError:
            return False
        return True

    def report_once(self, topic: str, text: str) -> None:
        if self.is_first(topic):
            report(text)

    def record(self, member: Member) -> None:
        write_json(f"{self.path}/{member.name}.process", asdict(member))

    def member(self, name: str) -> Member | None:
        fields = read_json(f"{self.path}/{name}.process")
        return Member(**fields) if fields else None

    def members(self) -> list[Member]:
        names = [name.removesuffix(".process") for name in os.listdir(self.path) if name.endswith(".process")]
        return [member for name in sorted(names) if (member := self.member(name))]
