"""Watches the process that loads a savepoint (loading.py), and cleans up after it.

It runs none of the user's code, so it always responds. It kills the loading process when the run ends or sends
SIGTERM, when that process has taken half of the spare memory, or when it has stopped computing. A busy machine
only makes a rehearsal longer.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import shutil
import signal
from pathlib import Path
from typing import Any, NoReturn

from reitos.autosave.rehearsal.job import Job, StartKernel, birth_of
from reitos.autosave.setup import session
from reitos.autosave.verdict import UNCHECKED
from reitos.state.common import host_memory
from reitos.wording.messages import message, to_record

NICENESS = 5  # with the lowest priority, a training that uses every core would delay the verdict for long
POLL_S = 0.05
ASLEEP_S_MAX = 120  # in total, as when it waits for a lock that the run holds
CPU_S_MAX = 900
RESULT = "result"  # the file that the loading process writes


def _close_other_files(kept: set[int]) -> None:
    """Closes what the run had left inheritable, such as a pipe whose reader waits for its end."""
    for fd in set(map(int, os.listdir("/proc/self/fd"))) - kept - {0, 1, 2}:
        with contextlib.suppress(OSError):  # the one that has listed them
            os.close(fd)


class Supervisor:
    def __init__(self, job: Job, start_kernel: StartKernel) -> None:
        self._job = job
        self._start_kernel = start_kernel
        self._image_bytes = os.fstat(job.image[0]).st_blocks * 512
        self._peak_bytes = 0
        self._asleep_s = 0.0

    def _fork(self) -> int:
        pid = os.fork()
        if pid:
            return pid
        try:
            os.close(self._job.lock)
            signal.pthread_sigmask(signal.SIG_SETMASK, [])
            from reitos.autosave.rehearsal import loading
            loading.main(self._job, self._start_kernel, os.path.join(self._job.folder, RESULT))
        finally:
            os._exit(0)  # finalizers of the loaded objects would delete what the run still uses

    def _check_limits(self, pid: int) -> str | None:
        """Returns why the loading process has to be stopped, or None."""
        resident, mapped = map(int, Path(f"/proc/{pid}/statm").read_bytes().split()[1:3])
        used = (resident - mapped) * os.sysconf("SC_PAGE_SIZE") + self._image_bytes
        self._peak_bytes = max(self._peak_bytes, used)
        if used > host_memory.available(all_cache=True):
            return message("check-lacks-memory")
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        if fields[session.STATE] == b"S":
            self._asleep_s += POLL_S
        cpu_s = sum(map(int, fields[session.TIMES])) / os.sysconf("SC_CLK_TCK")
        if self._asleep_s > ASLEEP_S_MAX or cpu_s > CPU_S_MAX:
            return message("check-stalled")
        return None

    def _wait(self, pid: int) -> str:
        """Waits until the loading process has ended or has to. Returns the reason in case it left no result."""
        while not signal.sigtimedwait([signal.SIGTERM], POLL_S):
            if birth_of(pid) is None or birth_of(self._job.run_pid) != self._job.run_birth:
                break
            if problem := self._check_limits(pid):
                return problem
        return message("check-died")

    def run(self) -> dict[str, Any]:
        pid = self._fork()
        try:
            problem = self._wait(pid)
        finally:
            session.kill(os.getpid())
            os.waitpid(pid, 0)
        cost = {"cpu_s": sum(os.times()[:4]), "bytes": self._peak_bytes + (host_memory.own_mib() << 20)}
        try:
            return {**json.loads(Path(self._job.folder, RESULT).read_bytes()), **cost, "was_cut_short": False}
        except (FileNotFoundError, ValueError):
            return {"state": UNCHECKED, "why": to_record(problem), **cost, "was_cut_short": True}


def main(file: int, start_kernel: StartKernel) -> NoReturn:
    """Replaces the job in this file with the result. All signals are blocked."""
    assert os.getsid(0) == os.getpid(), "it kills the other processes of its session"
    job = Job(**json.loads(os.pread(file, os.fstat(file).st_size, 0)))
    os.ftruncate(file, 0)
    _close_other_files({file, job.lock, *job.image})
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # the run may ignore it
    os.nice(NICENESS)
    with contextlib.suppress(OSError):  # where Linux shares the CPU among sessions, only this has an effect
        Path("/proc/self/autogroup").write_text(str(NICENESS))
    shutil.rmtree(job.folder, ignore_errors=True)  # of a supervisor that was killed
    os.mkdir(job.folder, 0o700)
    try:
        os.pwrite(file, json.dumps(Supervisor(job, start_kernel).run()).encode(), 0)
    finally:
        shutil.rmtree(job.folder, ignore_errors=True)
        fcntl.flock(job.lock, fcntl.LOCK_UN)  # a process that the run has forked may share the descriptor
    os._exit(0)
