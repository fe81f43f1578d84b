"""Answers a script's plan where nobody is there to answer, or where the user has answered already.

| The attempt                                              | Its answer                                     |
| Follows a kill that came just after accepted changes     | Those changes apply again, and any other asks  |
| Is a restart by Slurm, torchrun or --retry               | It continues as saved, and reports the changes |
| Is anything else, with or without a terminal             | Only the user's own                            |

The run file records the job and the launcher that last ran the script, with their counts of restarts. Without
that record, torchrun's restart of an attempt that has stopped for an answer would take the question away.
"""

from __future__ import annotations

import contextlib
import os
from typing import Any

import reitos.script
from reitos.autosave.files.inputs import arguments, recorder
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.kernel.keeper import Keeper
from reitos.resources import job_values
from reitos.script.common import callers, dry_run, step_command
from reitos.script.common.run_file import RunFile
from reitos.state.common import continue_options
from reitos.state.common.continue_options import APPLY, AS_SAVED, CHANGED_CODE, CHANGED_MODULES, EARLIER_PLAN

VARIABLES = "SLURM_JOB_ID", "SLURM_RESTART_COUNT", "TORCHELASTIC_RESTART_COUNT"
ACCEPTING = APPLY, CHANGED_CODE, CHANGED_MODULES


def describe_submission(is_restart: bool) -> dict[str, Any]:
    """Returns the run file's field `submission` for this attempt."""
    return {"job": os.environ.get("SLURM_JOB_ID", ""), "requeues": os.environ.get("SLURM_RESTART_COUNT", "0"),
            "launcher": [os.uname().nodename, os.getppid()], "restarted": os.getpid() if is_restart else 0,
            "restarts": os.environ.get("TORCHELASTIC_RESTART_COUNT", "0"),
            "supervisor": callers.find_retry()[0]}


def digest_variable(value: str | None, job: job_values.Values) -> list[str]:
    """Returns digests of a variable's value, with and without what differs in the next job."""
    text = value or ""
    return [step_command.digest(text), step_command.digest(job_values.generalize(text, job))]


def _is_same_command(record: dict[str, Any]) -> bool:
    """Returns whether the arguments, and the variables that the run has read, are those in the run file.

    An argument such as runs/$(date +%s) counts as the same, since a restart evaluates it again.
    """
    present = recorder.inherited()
    for name, digests in record.get("variable_digests", {}).items():
        if set(digests).isdisjoint(digest_variable(present.get(name), arguments.given.job)):
            return False
    saved = arguments.CommandLine(record["arguments"], record.get("job", {}))
    return step_command.differ_only_by_clock(saved.spelled_as(arguments.given), arguments.given.words)


def _is_restart(record: dict[str, Any]) -> bool:
    """Returns whether this attempt has been started automatically. `record` is the run file's."""
    if not _is_same_command(record):  # it may be another line of a sweep
        return False
    last = record.get("submission", {})
    now = describe_submission(is_restart=True)
    if now == last:  # this process has replaced its program, to continue in another way
        return True
    if now["launcher"] == last.get("launcher") and now["restarts"] not in ("0", last["restarts"]):
        return True
    if callers.find_retry()[1]:
        return now["supervisor"] == last.get("supervisor") or continue_options.chosen().isdisjoint(ACCEPTING)
    if now["requeues"] == "0" or os.isatty(0) or reitos.script.notices_file:  # a person may work inside a job
        return False
    if now["job"] == last.get("job"):
        return bool(now["requeues"] != last["requeues"])
    return continue_options.chosen().isdisjoint(ACCEPTING)  # the job has not used its answer yet


def answer(found: Autosave, keeper: Keeper, file: RunFile, source: str, loading: contextlib.ExitStack) -> bool:
    """Sets the answer until `loading` is closed. Returns whether a restart continues as saved.

    All ranks must call it, and they get the same answer.
    """
    from reitos.autosave.continuing import acceptance  # a new run does not need its imports

    def for_any_rank(topic: str, is_true: bool) -> bool:
        return bool(keeper.gather(topic, [topic] if is_true else []))

    if dry_run.is_requested():
        return False
    earlier = acceptance.read(keeper.files, found)
    is_restart = for_any_rank("restarted", not found.is_earlier and _is_restart(file.record))
    has_changes = for_any_rank("continued with changes", bool(earlier.command))
    is_accepted = for_any_rank("accepted", bool(earlier.lines) and earlier.holds(source))
    chosen = continue_options.chosen()
    if AS_SAVED in chosen:
        return is_restart
    if is_restart and not has_changes:
        loading.enter_context(continue_options.answering(AS_SAVED, "", without=ACCEPTING))
        return True
    if APPLY in chosen:
        is_accepted = is_restart  # the option was meant for the plan of the job's first attempt
    if is_accepted:
        loading.enter_context(continue_options.answering(APPLY, EARLIER_PLAN))
    return False
