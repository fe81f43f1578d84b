"""Decides, as Python starts, what a process of a job is: a helper, a launcher, a finished step or a run.

step_identity.py finds the step that a command stands for, and step_choice.py its place among equal steps.
Whatever fails here, the program still runs, without savepoints and with a notice.
"""

from __future__ import annotations

import atexit
import glob
import hashlib
import os
import shlex
import sys

from reitos import programs
from reitos.patches.patching import Patch
from reitos.resources import known_keys
from reitos.script import report
from reitos.script.back import fork_request, of_job
from reitos.script.common import dry_run, invocation, job, launch, torchrun_grace
from reitos.script.common.invocation import Invocation
from reitos.script.common.job import Attempt, Member
from reitos.script.common.step import FALLBACK, Step
from reitos.script.ranks import tasks
from reitos.script.running import in_cell
from reitos.script.steps import job_end
from reitos.script.steps.step_choice import Choice
from reitos.script.steps.step_identity import Identity, follow_earlier_outputs
from reitos.wording.messages import message

LAUNCHER = Patch("Exit handlers of torchrun and other launchers",
                 "Releases the savepoints of the ranks when their launcher has succeeded.")


class Unprotected(Exception):
    """The program runs without savepoints. Its message says why."""


def enter(attempt_path: str, hook: str) -> None:
    """Returns if Python is to start the program as usual."""
    called = invocation.parse(sys.orig_argv[1:])
    starts_ranks = called.is_launcher() and invocation.RANK_LAUNCHERS.fullmatch(called.name)
    try:
        _enter_process(attempt_path, hook, called)
    finally:
        if job.VARIABLE not in os.environ:  # neither this process nor its children become runs
            os.environ.pop(job.ORIGIN_VARIABLE, None)
        if request := os.environ.get(fork_request.VARIABLE):  # plain Python would start from the first line
            fork_request.exit_refused(fork_request.refuse(request, message("fork-needs-script")))
        if dry_run.is_requested() and not starts_ranks:
            dry_run.exit_unstarted()


def _enter_process(attempt_path: str, hook: str, called: Invocation) -> None:
    try:
        attempt = Attempt(attempt_path)
        in_cell.adopt(attempt)
        if called.is_launcher():
            _enter_launcher(attempt, called)
            return
        member = Member.of_this_process("")
        _remove_hook(attempt, hook)
        if called.kind != "other" and not called.is_tool():
            _enter_step(attempt, called, member)
        elif attempt.is_command():
            raise Unprotected(message("not-own-program"))
    except Unprotected as error:
        topic = hashlib.sha256(os.fsencode(str(error))).hexdigest()[:16]
        attempt.report_once(topic, message("program-unprotected", program=_title(called), why=error))
    except OSError as error:
        os.environ.pop(job.VARIABLE, None)
        reason = str(error)
        if not os.path.exists(f"{attempt_path}/job"):
            reason = message("command-has-ended")
        report(message("program-unprotected", program=_title(called), why=reason))


def _title(called: Invocation) -> str:
    return f"python {called.target}" if called.kind == "other" else called.name


def _remove_hook(attempt: Attempt, hook: str) -> None:
    """Leaves PYTHONPATH as the command would have made it without us."""
    os.environ.pop(job.VARIABLE)
    os.environ.pop(job.LAUNCHER_VARIABLE, None)
    original, folders = attempt.settings.get("pythonpath"), os.environ.get("PYTHONPATH", "").split(":")
    if os.environ.pop(job.EXTENDED_VARIABLE, "") or original:
        folders = [folder for folder in folders if folder != hook]
    else:
        folders = ["" if folder == hook else folder for folder in folders]
    os.environ["PYTHONPATH"] = ":".join(folders)
    if original is None and not os.environ["PYTHONPATH"]:
        del os.environ["PYTHONPATH"]


def _enter_launcher(attempt: Attempt, called: Invocation) -> None:
    member = Member.of_this_process(f"launcher-{os.urandom(6).hex()}")
    member.is_alone = attempt.is_command() and bool(invocation.RANK_LAUNCHERS.fullmatch(called.name))
    attempt.record(member)
    os.environ[job.LAUNCHER_VARIABLE] = member.name
    if invocation.RANK_LAUNCHERS.fullmatch(called.name):
        torchrun_grace.extend(called.arguments)

    def at_exit() -> None:
        """A launcher fails with an exception, or because a rank has failed."""
        if os.getpid() == member.pid and not hasattr(sys, "last_value"):
            job_end.finish_ranks(attempt, member.name)
        elif os.getpid() == member.pid:
            job_end.await_stores(attempt, member.name)

    LAUNCHER.install(atexit.register, at_exit)


def _read_rank() -> tuple[int, int]:
    """Returns this process's rank, and the number of ranks."""
    number, size = os.environ.get("RANK", ""), os.environ.get("WORLD_SIZE", "")
    if size.isdecimal() and int(size) > 1:
        if not number.isdecimal() or int(number) >= int(size):
            raise Unprotected(message("rank-out-of-range", size=size))
        return int(number), int(size)
    if not size and (variables := tasks.find_variables()):
        raise Unprotected(message("other-launcher", variable=variables.size, value=os.environ[variables.size]))
    return 0, 1


def _find_source(called: Invocation) -> tuple[str, str] | None:
    """Returns the module's name, if any, and the file. None if Python will report that it is missing."""
    if called.kind == "file":
        if not os.path.exists(called.target):
            return None
        module, path = "", called.target
    elif found := invocation.find_module(called.target):
        module, path = found
    else:
        raise Unprotected(message("source-not-found"))
    if not os.path.isfile(path) or not os.access(path, os.R_OK):
        raise Unprotected(message("not-a-source-file"))
    with open(path, "rb") as file:
        if b"\0" in file.read(4096):
            raise Unprotected(message("not-a-source-file"))
    return module, path


def _is_skipped(attempt: Attempt, member: Member, title: str) -> bool:
    """The first rank decides for all."""
    mark = f"{attempt.path}/{os.path.basename(member.step)}.skipped"
    if os.path.exists(mark):
        return True
    if not os.path.exists(member.step + job.DONE):
        return False
    from reitos.script.steps import step_files  # slow to import; this process exits or is replaced next
    if reason := step_files.find_change(member.step, attempt, member.size):
        os.unlink(member.step + job.DONE)
        report(message("step-runs-again", program=title, why=reason))
        return False
    attempt.is_first(os.path.basename(mark))
    report(message("step-skipped", program=title))
    return True


def _find_task(attempt: Attempt) -> tasks.Task | None:
    """Returns the task that this process is. A cell's command is none merely because its kernel is."""
    variables = tasks.find_variables()
    if variables and "cell" in attempt.settings and variables.size not in attempt.own_variables():
        return None
    return tasks.find()


def _spans_hosts(task: tasks.Task | None) -> bool:
    if task:
        return not task.is_on_one_host
    started = launch.find()
    return bool(started and started.spans_hosts)


def _enter_step(attempt: Attempt, called: Invocation, member: Member) -> None:
    task = _find_task(attempt)
    number, member.size = (task.rank, task.size) if task else _read_rank()
    source = _find_source(called)
    if source is None or (fork_request.is_requested() and (task or member.size > 1)):
        return
    if "network_data" in attempt.settings and _spans_hosts(task):
        raise Unprotected(message("data-folder-shared"))
    try:
        programs.provide_extension()
    except ImportError as error:
        raise Unprotected(message("python-unsupported", python=sys.executable, why=error)) from error
    title = shlex.join([called.target, *known_keys.hide_arguments(called.arguments)])
    member.python = sys.executable
    if task:
        from reitos.script import task_entry  # slow to import
        task_entry.enter(attempt, task, called, member, source)
        return
    with attempt.locked():
        identity = Identity(attempt, called, source[1])
        choice = Choice(attempt, identity.choose_name(), f".rank{number}" if member.size > 1 else "")
        choice.claim(member)
        from_version = of_job.version_for(attempt, member.step)
        if not from_version and identity.has_finished_as(member.step) and _is_skipped(attempt, member, title):
            member.outcome = "finished"
            attempt.record(member)
            os._exit(0)
        choice.report_other_runs(member, title)
        identity.report_passed_run(title)
        is_new = not from_version and not glob.glob(f"{glob.escape(member.step)}.*resume")
        if is_new and attempt.is_first(f"{os.path.basename(member.step)}.started"):
            job.forget(member.step)
        launcher = attempt.member(member.launcher)
        is_alone = attempt.is_command() or bool(launcher and launcher.is_alone)
        step = Step(attempt.path, member.name, member.step, source[0], sys.orig_argv, number, member.size,
                    is_alone, from_version=from_version)
        python = [sys.executable, *called.options]
        arguments = follow_earlier_outputs(attempt, member.step, called.arguments)
        words, environment = step.command(member.run_file, python, [source[1], *arguments])
    may_run_plainly = "cell" in attempt.settings and not fork_request.is_requested()
    if may_run_plainly and member.size == 1 and not os.path.exists(member.run_file):
        environment[FALLBACK] = sys.executable  # nobody has asked for savepoints
    os.execve(words[0], words, environment)
