"""Ends an attempt of a job (run_job.c calls main()), and the ranks of a launcher.

Only success releases anything. After a failure or a signal, the run files and the records of finished steps
stay for the next attempt. An error here is reported, leaves files behind, and does not change an exit status.
This process exits with EXIT_NOT_MIRRORED if the command is to fail because a step's files have stayed behind.
"""

from __future__ import annotations

import contextlib
import fcntl
import glob
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import replace

from reitos import programs
from reitos.script import report
from reitos.script.back import of_job
from reitos.script.common import callers, earlier_attempts, job, outcomes, run_file
from reitos.script.common.earlier_attempts import EarlierAttempts
from reitos.script.common.job import DONE, VARIABLE, WRITES, Attempt, Member, forget
from reitos.script.common.notify import notify
from reitos.script.common.step import Step
from reitos.wording.messages import message

STOP_S = 900  # the longest that a run takes to save and exit after SIGTERM (kernel/final_save.py)
RELEASE_S = 2400  # it includes the wait for the mirror (mirror_wait.py)
STORE_S = 900  # to write a savepoint from memory, and then two minutes for the mirror
POLL_S = 0.02
ATTEMPT_NAME = re.compile(r"attempt-[0-9a-f-]{36}")
RECORD_NAME = re.compile(r"[\w.]+-[0-9a-f]{10}(-\d+)?\.(done|files|from|address)")


def _remove(path: str) -> None:
    with contextlib.suppress(FileNotFoundError):  # another task's attempt was first
        if os.path.isdir(path) and not os.path.islink(path):
            shutil.rmtree(path, ignore_errors=True)  # two that remove it at once would otherwise both give up
            shutil.rmtree(path)
        else:
            os.unlink(path)


def _list(folder: str) -> list[str]:
    try:
        return os.listdir(folder)
    except FileNotFoundError:  # another node's attempt has removed it
        return []


def _release(attempt: Attempt, rank: Member, seals: bool) -> None:
    """Only a process of the run can release its savepoints."""
    step = Step(attempt.path, rank.name, rank.step, is_discarded=True, seals=seals)
    words, environment = step.command(rank.run_file, [rank.python], [os.devnull])
    environment.pop(VARIABLE, None)
    subprocess.run(words, env=environment, stdin=subprocess.DEVNULL, timeout=RELEASE_S, check=True)


def _finish_step(attempt: Attempt, ranks: list[Member]) -> None:
    step = ranks[0].step
    is_whole = len(ranks) == ranks[0].size  # otherwise the other nodes might not agree to skip it
    is_whole &= not ranks[0].is_task  # it may have ended long ago, and its files have changed since
    for rank in outcomes.claim(ranks):
        _release(attempt, rank, seals=is_whole and rank is ranks[0])
        rank.outcome = "finished"
        attempt.record(rank)
    _remove_shared_files(step)


def _remove_shared_files(step: str) -> None:
    if not glob.glob(f"{glob.escape(step)}.*resume"):
        for path in glob.glob(f"{glob.escape(step)}.ranks*"):
            _remove(path)


def finish_ranks(attempt: Attempt, launcher: str) -> None:
    """Finishes each step whose ranks have all succeeded. `launcher` is empty for those that had none."""
    try:
        ranks = [member for member in attempt.members() if member.size > 1 and member.launcher == launcher]
        for step in sorted({rank.step for rank in ranks}):
            together = [rank for rank in ranks if rank.step == step]
            if all(rank.outcome == "succeeded" for rank in together):
                _finish_step(attempt, together)
    except (OSError, subprocess.SubprocessError) as error:
        report(message("finished-ranks-not-released", why=error))


def _release_former_ranks(attempt: Attempt) -> None:
    """Releases the runs of the ranks that a finished step had before it continued with fewer."""
    members = attempt.members()
    for last in {member.step: member for member in members if member.step}.values():
        if not any(os.path.exists(each.run_file) for each in members if each.step == last.step):
            for path in glob.glob(f"{glob.escape(last.step)}.rank*.resume"):
                if int(path.rpartition(".rank")[2].removesuffix(".resume")) >= last.size:
                    _release(attempt, replace(last, run_file=path), seals=False)
            _remove_shared_files(last.step)


def await_stores(attempt: Attempt, launcher: str | None = None) -> None:
    """Waits until the stores of killed programs have exited: those of `launcher`, or else all.

    They may still be writing a savepoint to the disk or the mirror, and the end of the job would kill them.
    """
    deadline = time.monotonic() + STORE_S
    with contextlib.suppress(OSError):  # the command has removed the job's folder
        for member in attempt.members():
            if launcher not in (None, member.launcher) or member.is_running_here():
                continue
            while run_file.is_being_stored(member.run_file) and time.monotonic() < deadline:
                if run_file.is_running(member.run_file):  # on another host, or in another attempt
                    break
                time.sleep(POLL_S)


def _await_members(running: list[Member]) -> None:
    deadline = time.monotonic() + STOP_S
    while any(member.is_running_here() for member in running) and time.monotonic() < deadline:
        time.sleep(POLL_S)


def _stop_members(attempt: Attempt, is_relayed: bool) -> None:
    """A shell dies of SIGTERM at once, but the job must last until its steps have saved."""
    running = [member for member in attempt.members() if member.is_running_here()]
    launchers = {member.name for member in running}
    for member in running:
        if member.launcher in launchers:  # which tells its own
            continue
        with contextlib.suppress(ProcessLookupError):
            if is_relayed or os.getpgid(member.pid) != os.getpgrp():
                os.kill(member.pid, signal.SIGTERM)
    _await_members(running)


def _has_ranks_elsewhere(path: str) -> bool:
    """Returns whether an attempt has unfinished ranks on another host, whose locks may not show here."""
    try:
        members = Attempt(path).members()
    except (OSError, ValueError, TypeError):  # it is starting or ending, or its records are damaged
        return False
    host = os.uname().nodename
    return any(each.size > 1 and each.host != host and os.path.exists(each.run_file) for each in members)


def _is_abandoned(path: str, attempt: Attempt) -> bool:
    if _has_ranks_elsewhere(path):
        return False
    try:
        with open(f"{path}/running", "r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return os.fstat(file.fileno()).st_mtime_ns < attempt.started_ns  # a new one is not locked yet
    except OSError:
        return False


def _clean_up(attempt: Attempt, has_succeeded: bool) -> None:
    with attempt.locked():  # no step starts after this
        members = attempt.members()
        os.unlink(f"{attempt.path}/job")
    is_finished = has_succeeded and not any(os.path.exists(member.run_file) for member in members)
    for step in {member.step for member in members if member.step}:
        is_needed = os.path.exists(step + DONE) or glob.glob(f"{glob.escape(step)}.*resume")
        if is_finished or not is_needed:
            forget(step)
        if is_finished:
            _remove(step + of_job.SUFFIX)
    _remove(attempt.path)
    for name in _list(attempt.folder):
        if ATTEMPT_NAME.fullmatch(name) and _is_abandoned(f"{attempt.folder}/{name}", attempt):
            _remove(f"{attempt.folder}/{name}")
    names = _list(attempt.folder)
    if is_finished and all(map(RECORD_NAME.fullmatch, names)):  # of steps that the command no longer has
        for name in names:
            _remove(f"{attempt.folder}/{name}")
    if any(member.step and member.is_running_here() for member in members):  # it may have no run file yet
        return
    with contextlib.suppress(OSError):  # it is not empty
        os.rmdir(attempt.folder)


def _record_outcome(attempt: Attempt, has_succeeded: bool) -> None:
    """Tells the next attempt which files to keep, and reports those that this one has kept."""
    attempts = EarlierAttempts(attempt.settings["data"], attempt.folder)
    has_runs = glob.glob(f"{glob.escape(attempt.folder)}/*.resume")
    if has_succeeded:
        attempts.finish(remaining=earlier_attempts.of_job(attempt.path) if has_runs else None)
    else:
        attempts.begin([attempt.started_ns])
    writes = f"{attempt.folder}/{WRITES}"
    if os.path.isdir(writes):
        programs.provide_extension()
        from reitos.script.steps import command_files  # it needs the extension
        try:
            command_files.settle(attempt)
        except FileNotFoundError as error:
            # Hosts share the folder, and the command of another may have settled and removed it meanwhile.
            if not str(error.filename).startswith(writes):
                raise
        if not has_runs:  # no step will ask for its files
            _remove(writes)


def _describe_failure(attempt: Attempt, code: int) -> str:
    if code == 0:
        return ""
    errors = [member.error for member in attempt.members() if member.error]
    if errors:
        return errors[0]
    return f"exit code {code}" if code > 0 else f"killed by signal {-code} ({signal.strsignal(-code)})"


def main() -> None:
    path, status, signalled, name, seconds, notify_command = sys.argv[1:]
    code = os.waitstatus_to_exitcode(int(status))
    lacks_result = False
    try:
        attempt = Attempt(path)
        if signalled in ("relayed", "terminated"):
            _stop_members(attempt, signalled == "relayed")
        if signalled == "paused":
            _await_members([member for member in attempt.members() if member.step])
            callers.end_leftovers()
        await_stores(attempt)
        of_job.after_command(attempt)
        if code == 0:
            finish_ranks(attempt, "")
            _release_former_ranks(attempt)
            lacks_result = os.path.exists(f"{path}/{job.NOT_MIRRORED}")
        if notify_command and (code == 0 or not signalled):
            failure = _describe_failure(attempt, code)
            notify(notify_command, attempt.settings["data"], name, int(seconds), failure)
        has_succeeded = code == 0 and not signalled
        if signalled != "dry-run":
            _record_outcome(attempt, has_succeeded)
        _clean_up(attempt, has_succeeded)
    except (OSError, subprocess.SubprocessError) as error:
        report(message("run-folder-not-removed", folder=os.path.dirname(path), why=error))
    if lacks_result:
        sys.exit(job.EXIT_NOT_MIRRORED)
