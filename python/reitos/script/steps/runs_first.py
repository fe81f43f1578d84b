"""Lets a command's runs save after SIGTERM before their launchers act on it (run_job.c calls main()).

A launcher may kill its program within seconds, as `accelerate launch` does. The launchers are suspended
meanwhile, so that none uses a signal that it has already, and no shell starts its next step. The caller resumes
the command's own process, after it has passed the signal on. The signals that stop a job stay blocked here.

Ranks are left to their launcher, whose store they need for their last savepoint (common/torchrun_grace.py).
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import sys

from reitos.script.common import callers, job, torchrun_grace

PIPE_BYTES = 1 << 20  # the most that Linux allows by default


def _enlarge_pipes(pid: int) -> None:
    """Makes space for a run's output, which a suspended launcher may be meant to read."""
    for stream in 1, 2:
        with contextlib.suppress(OSError):  # it is no pipe
            fd = os.open(f"/proc/{pid}/fd/{stream}", os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
            fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, PIPE_BYTES)  # this process's exit closes it


def main() -> None:
    """Takes the attempt's folder, and "relayed" unless the whole process group has the signal."""
    path, signalled = sys.argv[1:]
    members = []
    with contextlib.suppress(OSError):  # the command has removed the job's folder
        members = [each for each in job.Attempt(path).members() if each.step and each.is_running_here()]
    if any(each.size > 1 for each in members):
        return
    launch = os.environ[job.ORIGIN_VARIABLE]
    launchers = {each for member in members for each in callers.of_process(member.pid, launch)}
    if not launchers:
        return
    runs = set(filter(None, (callers.read_process(member.pid) for member in members))) - launchers
    for launcher in launchers:
        launcher.send(signal.SIGSTOP)
    for run in runs:
        _enlarge_pipes(run.pid)
        if signalled == "relayed" or run.group != os.getpgrp():
            run.send(signal.SIGTERM)
    callers.await_end(list(runs), torchrun_grace.find_allowed_seconds())
    for launcher in launchers:
        if launcher.parent != os.getppid():
            if signalled == "relayed":  # an inner shell would otherwise start its next step
                launcher.send(signal.SIGTERM)
            launcher.send(signal.SIGCONT)
