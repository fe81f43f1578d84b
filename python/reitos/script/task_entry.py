"""Makes a task of `srun` or `mpirun` a rank, as Python starts. entry.py does so for all other programs.

Task 0 chooses the step, because the tasks' arguments and variables may hold their ranks. If the tasks do not
meet (ranks/roll_call.py), the program runs without savepoints. It is refused instead if it has some and a task
is merely missing, because a start from the beginning would overwrite the saved run's files.

No process of ours sees the launcher succeed, so such a step is never skipped. It keeps its savepoints until the
whole command succeeds, and a later attempt repeats only the work after the last one.
"""

from __future__ import annotations

import contextlib
import glob
import json
import os
import shlex
import sys
from dataclasses import asdict
from typing import Any

from reitos.resources import known_keys
from reitos.script.back import of_job
from reitos.script.common import job, launch, step_command
from reitos.script.common.invocation import Invocation
from reitos.script.common.job import Attempt, Member
from reitos.script.common.step import Step
from reitos.script.ranks.roll_call import Apart, RollCall
from reitos.script.ranks.tasks import Task
from reitos.script.steps.step_choice import Choice
from reitos.script.steps.step_identity import Identity, follow_earlier_outputs
from reitos.wording.messages import message, reason_of


def _has_savepoints(attempt: Attempt, source: str) -> bool:
    """Returns whether an earlier attempt has saved this program as several ranks."""
    target = of_job.Target.read(attempt.path)
    if target and target.record["script"] == source:
        return True
    for path in glob.glob(f"{glob.escape(attempt.folder)}/*.rank0.resume"):
        record = job.read_json(path) or {}
        is_earlier = attempt.member(os.path.basename(path).removesuffix(".resume")) is None
        if is_earlier and record.get("saved_on") and record.get("script") == source:
            return True
    return False


def _choose_step(attempt: Attempt, called: Invocation, member: Member, source: str) -> dict[str, Any]:
    """Records task 0 under its step, and returns what the other tasks need for _adopt_step()."""
    title = shlex.join([called.target, *known_keys.hide_arguments(called.arguments)])
    with attempt.locked():
        identity = Identity(attempt, called, source)
        choice = Choice(attempt, identity.choose_name(), ".rank0")
        choice.claim(member)
        choice.report_other_runs(member, title)
        identity.report_passed_run(title)
        if not glob.glob(f"{glob.escape(member.step)}.*resume"):
            job.forget(member.step)
    return {"name": os.path.basename(member.step), "attempt": attempt.path,
            "command": job.read_json(step_command.path_of(attempt.path, member.step))}


def _adopt_step(attempt: Attempt, member: Member, rank: int, chosen: dict[str, Any]) -> None:
    step = f"{attempt.folder}/{chosen['name']}"
    if chosen["attempt"] != attempt.path:  # each task has a `reitos run` of its own
        job.write_json(step_command.path_of(attempt.path, step), chosen["command"])
    Choice(attempt, step_command.name_of(step), f".rank{rank}").adopt(member, step)


def _report_apart(attempt: Attempt, called: Invocation, error: Apart, is_continuing: bool) -> None:
    """Says that the program runs without savepoints, or refuses it and exits."""
    is_refused = is_continuing and error.is_timeout
    text = message("program-unprotected", program=called.name, why=reason_of(error))
    if is_refused:
        text = message("tasks-cannot-continue", program=called.name, why=reason_of(error),
                       start_over=message("start-run-over", path=os.path.relpath(attempt.folder)))
    if error.is_news:
        attempt.report_once(f"{step_command.digest(called.name)}.apart", text)
    if is_refused:
        os._exit(2)


def enter(attempt: Attempt, task: Task, called: Invocation, member: Member, source: tuple[str, str]) -> None:
    """Returns only if the program is to run without savepoints. Raises OSError."""
    module, path = source
    member.is_task = True
    member.launcher = ""  # one such as `conda run` has started only this task
    with contextlib.closing(RollCall(attempt, task, called)) as call:
        is_continuing = call.is_first_of_program() and _has_savepoints(attempt, path)
        try:
            started = call.hold(is_continuing)
            if task.rank == 0:
                call.announce(_choose_step(attempt, called, member, path))
            else:
                _adopt_step(attempt, member, task.rank, call.await_step())
        except Apart as error:
            _report_apart(attempt, called, error, is_continuing)
            return
        except OSError as error:
            why = message("task-unreachable", why=error) if task.rank else str(error)
            _report_apart(attempt, called, Apart(why, is_news=True, is_timeout=True), is_continuing)
            return
    step = Step(attempt.path, member.name, member.step, module, sys.orig_argv, task.rank, task.size,
                attempt.is_command(), from_version=of_job.version_for(attempt, member.step))
    arguments = follow_earlier_outputs(attempt, member.step, called.arguments)
    words, environment = step.command(member.run_file, [sys.executable, *called.options], [path, *arguments])
    environment[launch.VARIABLE] = json.dumps(asdict(started))
    os.execve(words[0], words, environment)
