"""The runs of the ranks that one parent starts: their files, their commands and their release.

They are in a folder beside the parent's run file, or in the data folder for a notebook:

    ranks-KEY-LAUNCH/rankN.resume   run files. KEY is that of the parent's execution.
    ranks-KEY-LAUNCH/meeting-ID/    where the ranks of one start meet (ranks/local_meeting.py)

A release that fails leaves its files, and is tried again by the next one. The store finds the runs of a
deleted parent by these paths (src/saving/history/child_runs.h).
"""

from __future__ import annotations

import contextlib
import glob
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING

from reitos import programs
from reitos.script import step
from reitos.script.job import Member, read_json, write_json
from reitos.script.ranks.launch import Job
from reitos.script.step import Step

if TYPE_CHECKING:
    from reitos.script.run import Run

RELEASE_S, KILL_S, POLL_S = 300, 10, 0.02
SUFFIX = ".resume.d"  # keeps a folder out of the file undo


def note_ranks(job: Job, pids: list[int]) -> None:
    with contextlib.suppress(OSError):  # a leftover rank's lock then refuses the next attempt
        write_json(f"{job.folder}/processes", {str(pid): asdict(Member.of_process("", pid)) for pid in pids})


def _kill_leftovers(meeting: str) -> None:
    """Ranks may outlive their parent. They would hold the run files, and go on writing."""
    ranks = [Member(**fields) for fields in (read_json(f"{meeting}/processes") or {}).values()]
    for rank in filter(Member.is_running_here, ranks):
        with contextlib.suppress(ProcessLookupError):
            os.kill(rank.pid, signal.SIGKILL)
    deadline = time.monotonic() + KILL_S
    while any(map(Member.is_running_here, ranks)) and time.monotonic() < deadline:
        time.sleep(POLL_S)


@dataclass
class Runs:
    folder: str
    options: list[str]  # of `reitos run`
    start_over: str  # what to delete for that

    def launch_folder(self, name: str) -> str:
        return f"{self.folder}/ranks-{name}"

    def run_file(self, name: str, rank: int) -> str:
        return f"{self.launch_folder(name)}/rank{rank}.resume"

    def has_runs(self, name: str) -> bool:
        return os.path.exists(self.run_file(name, 0))

    def has_script_ranks(self, key: str) -> bool:
        return os.path.exists(self.script_record(key))

    def script_record(self, key: str) -> str:
        """See same_script.py."""
        return f"{self.launch_folder(f'{key}-script')}/commands.json"

    def new_job(self, name: str, size: int, is_repeated: bool) -> Job:
        """Returns rank 0's."""
        folder = self.launch_folder(name)
        os.makedirs(self.folder, 0o700, exist_ok=True)
        os.makedirs(folder, 0o700, exist_ok=True)
        for old in glob.glob(f"{glob.escape(folder)}/meeting-*"):
            _kill_leftovers(old)
            shutil.rmtree(old, ignore_errors=True)
        meeting = tempfile.mkdtemp(prefix="meeting-", dir=folder)
        return Job(0, size, 0, 0, "", folder=meeting, is_repeated=is_repeated, start_over=self.start_over)

    def command(self, run_file: str, python: list[str], script: list[str],
                described: Step) -> tuple[list[str], dict[str, str]]:
        """Returns the arguments of the `reitos run` that starts it, and the variable to add."""
        words = [programs.find_program("reitos"), "run", "--resume", "-o", run_file, *self.options, "--"]
        return [*words, *python, *script], {step.VARIABLE: f"{len(python)} {json.dumps(asdict(described))}"}

    def release(self, is_obsolete: Callable[[str], bool]) -> None:
        """Deletes the savepoints and files of the launches with such names. Raises OSError."""
        for folder in glob.glob(f"{glob.escape(self.folder)}/ranks-*"):
            if is_obsolete(os.path.basename(folder).removeprefix("ranks-")):
                self._discard(glob.glob(f"{glob.escape(folder)}/rank*.resume"))
                shutil.rmtree(folder)
        with contextlib.suppress(OSError):  # it is not empty
            os.rmdir(self.folder)

    def _discard(self, run_files: list[str]) -> None:
        """Only a process of a run can release its savepoints."""
        processes = []
        for run_file in run_files:
            words, added = self.command(run_file, [sys.executable], [os.devnull],
                                        Step("", "", "", is_discarded=True))
            processes.append(subprocess.Popen(words, env={**os.environ, **added}, stdin=subprocess.DEVNULL))
        try:
            codes = [process.wait(RELEASE_S) for process in processes]
        except subprocess.TimeoutExpired as error:
            raise TimeoutError(f"it took more than {RELEASE_S} s") from error
        if any(codes):
            raise OSError(f"reitos run exited with code {next(filter(None, codes))}")


script: Run | None = None  # this process, if it is a script's and no rank
of_script: Runs | None = None


def beside(run_file: str, name: str, data: str, mirror: str) -> Runs:
    """name: the run file's, as the user knows it."""
    options = [f"--data={os.path.abspath(data)}"]
    if mirror:
        is_path = mirror != "none" and "://" not in mirror
        options.append(f"--mirror={os.path.abspath(mirror) if is_path else mirror}")
    return Runs(run_file.removesuffix(".resume") + SUFFIX, options, name)


def of_notebook(data: str, lineage: str) -> Runs:
    folder = f"{data}/ranks{SUFFIX}/{lineage}"
    return Runs(folder, [f"--data={data}"], folder)
