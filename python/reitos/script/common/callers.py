"""Finds the processes of a command that wait for this one, and would run on or start it again after a pause.

They are shells, launchers, and scripts that have started ranks. A process belongs to a command if it has
started with the command's *launch* in its environment, which is the value of REITOS_RUN_ORIGIN. The shell in
which the user has typed `reitos run` therefore never belongs to it.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import time
from typing import NamedTuple

from reitos.script.common.job import ORIGIN_VARIABLE

DRAIN_S = 2  # for `tee` and the like to finish
POLL_S = 0.02
TEE_DESCRIPTORS = range(3, 64)
OUTPUT_OPTION = re.compile(rb"\0(-o|--output[=\0])")  # of `srun`

_launch = ""


class Process(NamedTuple):
    pid: int
    birth: int  # tells it from a later process with the same ID
    parent: int
    group: int
    name: bytes

    def is_running(self) -> bool:
        now = read_process(self.pid)
        return now is not None and now.birth == self.birth

    def send(self, number: int) -> None:
        """Sends a signal, unless the process has ended or is another user's, as `sudo` is."""
        if self.is_running():
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(self.pid, number)


def read_entry(pid: int, name: str) -> bytes:
    """Returns a file of the process's folder in /proc, or nothing."""
    try:
        with open(f"/proc/{pid}/{name}", "rb") as file:
            return file.read()
    except OSError:  # it has ended, or is another user's
        return b""


def read_process(pid: int) -> Process | None:
    """Returns the process, or None if it has ended."""
    start, _, rest = read_entry(pid, "stat").rpartition(b")")
    fields = rest.split()
    if not fields or fields[0] in (b"Z", b"X"):
        return None
    return Process(pid, int(fields[19]), int(fields[1]), int(fields[2]), start.partition(b"(")[2])


def all_processes() -> list[Process]:
    """Returns those that are running on this host."""
    pids = [int(name) for name in os.listdir("/proc") if name.isdecimal()]
    return [process for pid in pids if (process := read_process(pid))]


def ancestors(pid: int) -> list[Process]:
    """Returns those of a process, from its parent outwards."""
    found: list[Process] = []
    process = read_process(pid)
    while process is not None and process not in found:
        found.append(process)
        process = read_process(process.parent)
    return found[1:]


def _launch_of(process: Process) -> str:
    entries = b"\0" + read_entry(process.pid, "environ")
    return os.fsdecode(entries.partition(f"\0{ORIGIN_VARIABLE}=".encode())[2].partition(b"\0")[0])


def take_launch() -> None:
    """Removes the launch from the environment, which the script is to find as under plain Python."""
    global _launch
    _launch = os.environ.pop(ORIGIN_VARIABLE, "")


def find_launch() -> str:
    """Returns the launch of this process, or that of the script that has started it. Empty if there is none."""
    if launch := _launch or os.environ.get(ORIGIN_VARIABLE):  # before take_launch()
        return launch
    return next(filter(None, map(_launch_of, ancestors(os.getpid()))), "")


def find_retry() -> tuple[str, int]:
    """Returns the ID of the command's supervisor, if it has one, and the number of its earlier attempts."""
    with contextlib.suppress(ValueError, KeyError):
        supervisor, number = json.loads(find_launch())["supervisor"].split()
        return supervisor, int(number)
    return "", 0


def of_process(pid: int, launch: str) -> list[Process]:
    """Returns the ancestors of a process that belong to the command, the outermost first."""
    assert launch
    found = ancestors(pid)
    while found and _launch_of(found[-1]) != launch:
        found.pop()
    return found[::-1]


def of_srun(launch: str) -> list[Process]:
    """Returns the callers of the command's `srun`, whose tasks are children of Slurm. It ends with them."""
    found = []
    for process in all_processes():
        if process.name == b"srun":
            found += [each for each in of_process(process.pid, launch) if each.name != b"srun"]
    return found


def _read_descriptor(pid: int, number: int) -> str:
    """Returns the path or the pipe that a process has open, or "" if it has ended or is another user's."""
    try:
        return os.readlink(f"/proc/{pid}/fd/{number}")
    except OSError:
        return ""


def _is_jobs_srun(process: Process) -> bool:
    job = f"SLURM_JOB_ID={os.environ.get('SLURM_JOB_ID')}\0".encode()
    return process.name == b"srun" and job in read_entry(process.pid, "environ")


def has_hidden_log() -> bool:
    """Returns whether Slurm may have emptied a log of this task that find_piped_logs() cannot find.

    That is so if `srun` runs on another host, or has an option that names the log.
    """
    if "SLURM_STEP_ID" not in os.environ or os.environ.get("SLURM_OPEN_MODE") == "a" or os.isatty(1):
        return False
    commands = (read_entry(each.pid, "cmdline") for each in filter(_is_jobs_srun, all_processes()))
    return all(map(OUTPUT_OPTION.search, commands))


def find_piped_logs(stream: int = 1) -> dict[str, bytes]:
    """Returns the files on this host that get our standard output or error, each with the name of its writer.

    The writers are this process, the rest of its pipeline, and the job's `srun`, which gets a task's output
    from Slurm.
    """
    processes = all_processes()
    sources = [each for each in processes if each.pid == os.getpid() or _is_jobs_srun(each)]
    writers = sources.copy()
    logs = {}
    for writer in writers:
        output = _read_descriptor(writer.pid, stream if writer in sources else 1)
        logs[output] = writer.name
        if writer.name == b"tee":
            logs |= {_read_descriptor(writer.pid, number): writer.name for number in TEE_DESCRIPTORS}
        if output.startswith("pipe:"):
            writers += [each for each in processes
                        if _read_descriptor(each.pid, 0) == output and each not in writers]
    return {path: name for path, name in logs.items() if os.path.isfile(path)}


def await_end(processes: list[Process], seconds: float) -> None:
    """Waits until the processes have ended, for at most `seconds`."""
    deadline = time.monotonic() + seconds
    while any(process.is_running() for process in processes) and time.monotonic() < deadline:
        time.sleep(POLL_S)


def end_leftovers() -> None:
    """Ends what a paused command has started in the background. For a child of its `reitos run`."""
    launch = os.environ.get(ORIGIN_VARIABLE)
    group = os.getpgid(os.getppid())  # a daemon has left it, and may serve others
    left = [process for process in all_processes()
            if process.group == group and process.pid != os.getpid() and _launch_of(process) == launch]
    await_end(left, DRAIN_S)
    for process in left:
        process.send(signal.SIGTERM)
