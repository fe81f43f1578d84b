"""Finds the earlier run that a step's command stands for, also in a new job.

| The command, compared with an earlier one for the program    | The step                                     |
| Differs only in a job's ID, host, port or scratch path       | Is that step                                 |
| Also sets other variables, which the run has not read        | Is that step, if it has its place in the job |
| Has other arguments, or other variables that were read       | Starts its own run, and names the difference |
| The same with --apply, --as-saved or --name, or in a cell    | Is the nearest step, and its plan decides    |
| Differs only in the present time, after a requeue or a retry | Is the nearest step, and continues as saved  |
| Has the place of the step that --from means                  | Is that step, and its plan decides           |

The nearest step must be unfinished, unique, and at the same place in the job, so that a sweep's settings keep
their own runs. A step that a running job or another command of this attempt has taken is never chosen. A
damaged record matches nothing. Use this module under the attempt's lock; the first rank decides for all.
"""

from __future__ import annotations

import fcntl
import glob
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace

from reitos.resources import job_values
from reitos.script.back.of_job import Target, place_of
from reitos.script.common import callers, job, step_command
from reitos.script.common.invocation import Invocation
from reitos.script.common.job import DONE, Attempt, read_json, write_json
from reitos.script.common.step_command import StepCommand, differ_only_by_clock, digest, name_of
from reitos.wording import losses
from reitos.wording.messages import message

ANSWERS = {"apply", "as-saved"}  # see continue_options.py, which is slow to import
SOURCE_BYTES_MAX = 1 << 20


@dataclass
class Earlier:
    """A step that has a run file or is finished, and how the present command differs from its own."""

    path: str
    command: StepCommand
    arguments: list[str]  # as the present job would spell them
    read_variables: list[str]
    unread_variables: list[str]
    is_edited: bool = False  # its script has changed since it started

    @property
    def name(self) -> str:
        return name_of(self.path)

    @property
    def is_finished(self) -> bool:
        return self.path.endswith(DONE)


def _has_answer() -> bool:
    return not ANSWERS.isdisjoint(os.environ.get("REITOS_CONTINUE", "").replace(",", " ").split())


def _is_running(attempt: str) -> bool:
    try:
        with open(f"{attempt}/running", "rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


class Identity:
    """Names the step that this process is about to become. `source` is the program's file."""

    def __init__(self, attempt: Attempt, called: Invocation, source: str) -> None:
        self._attempt = attempt
        self._source = source
        self._command = StepCommand.of_this_process(called, attempt)
        self._released_digest = StepCommand.of_this_process(called, attempt, as_released=True).exact
        self._stem = re.sub(r"[^\w.]", "_", called.name.removesuffix(".py"), flags=re.ASCII)[:60]
        self._passed: Earlier | None = None  # the unfinished run that this step does not continue

    def choose_name(self) -> str:
        """Returns the name that this step shares with equal ones, and records its command in the attempt."""
        attempt = self._attempt
        own = dict(self._read_commands(glob.escape(attempt.path)))
        for name, command in own.items():
            if command.exact == self._command.exact:
                return name
        self._command.position = len(own)
        taken = {*own, *self._taken_by_other_jobs()}
        steps = [step for step in self._read_earlier() if step.name not in taken]
        target = Target.read(attempt.path)
        if target and target.place == place_of(self._command.encode()):
            name = name_of(target.name)
            self._command.first_job = target.record.get("job", {})
        elif found := self._find(steps):
            name = found.name
            self._command.first_job = found.command.first_job
        else:
            name = self._name_new(taken | {step.name for step in steps})
        write_json(step_command.path_of(attempt.path, name), self._command.encode())
        return name

    # ---- reading the job's folder ----

    def _read_commands(self, attempts: str) -> Iterator[tuple[str, StepCommand]]:
        for path in glob.glob(f"{attempts}/{self._stem}-*{step_command.SUFFIX}"):
            if command := StepCommand.decode(read_json(path)):
                yield name_of(path), command

    def _taken_by_other_jobs(self) -> Iterator[str]:
        """Yields the steps of jobs that run beside this one. The hosts of one job share theirs."""
        if job.is_named(self._attempt.folder):
            return
        for name, command in self._read_commands(f"{glob.escape(self._attempt.folder)}/attempt-*"):
            if command.exact == self._command.exact:
                continue
            is_same_job = bool(command.job_ids() & self._command.job_ids())
            if is_same_job and command.arguments == self._command.arguments and "RANK" in os.environ:
                continue
            if _is_running(command.attempt):
                yield name

    def _read_earlier(self) -> Iterator[Earlier]:
        start = f"{glob.escape(self._attempt.folder)}/{self._stem}-*"
        for path in sorted(glob.glob(f"{start}.resume")) + sorted(glob.glob(start + DONE)):
            try:
                step = self._read_step(path)
            except (TypeError, LookupError, AttributeError):  # the record is damaged
                continue
            if step and step.command.program == self._command.program:
                yield step

    def _read_step(self, path: str) -> Earlier | None:
        """Returns None for a run that was stopped as it started, because an answer cannot be meant for it."""
        record = read_json(path) or {}
        present = self._command
        command = StepCommand.decode(record.get("command"))
        if command is None:  # only its name tells which variables it had
            if _has_answer() and not record.get("saved_on") and not path.endswith(DONE):
                return None
            if name_of(path).endswith(self._released_digest):
                return Earlier(path, present, present.arguments, [], [])
            command = replace(present, arguments=record["arguments"], job={}, first_job={},
                              program=[*present.program[:2], record["folder"]], exact="")
            return Earlier(path, command, command.arguments_as_in(present), [], [])
        step = Earlier(path, command, command.arguments_as_in(present), [], [])
        step.is_edited = os.stat(self._source).st_mtime_ns > record.get("started_ns", 0)
        for name in command.other_variables(present):
            is_read = name in record.get("variables", ()) or name.startswith(tuple(record.get("prefixes", ())))
            if is_read or self._may_read_unseen(name):
                step.read_variables.append(name)
            else:
                step.unread_variables.append(name)
        return step

    def _may_read_unseen(self, name: str) -> bool:
        """Returns whether a worker or a library may compute with the variable, without a recorded read."""
        from reitos.state.process import credentials  # slow to import
        if not job_values.is_setting(name) or credentials.is_withheld(name, os.environ.get(name, "")):
            return False
        if "SEED" in name:
            return True
        with open(self._source, errors="replace") as file:
            return bool(re.search(rf"""["'$]{re.escape(name)}\b""", file.read(SOURCE_BYTES_MAX)))

    # ---- choosing ----

    def _is_same(self, step: Earlier) -> bool:
        if not step.command.exact or step.read_variables or step.arguments != self._command.arguments:
            return False
        return not step.unread_variables or step.command.position == self._command.position

    def _distance(self, step: Earlier) -> int:
        words = set(zip(["", *step.arguments], step.arguments, strict=False))
        present = set(zip(["", *self._command.arguments], self._command.arguments, strict=False))
        return len(words ^ present) + 2 * len(step.read_variables)

    def _find(self, steps: list[Earlier]) -> Earlier | None:
        same = sorted(filter(self._is_same, steps), key=lambda step: (
            len(step.unread_variables), bool(step.command.instead_of),
            step.command.exact != self._command.exact))
        if same:
            return self._find_meant(same[0], steps)
        nearest = self._find_nearest(steps)
        is_one_run = job.is_named(self._attempt.folder) or "cell" in self._attempt.settings
        if nearest and (is_one_run or _has_answer() or self._restarts(nearest)):
            return nearest
        if nearest:
            self._command.instead_of = nearest.name
        unfinished = [step for step in steps if not step.is_finished]
        self._passed = nearest or min(unfinished, key=self._distance, default=None)
        return None

    def _restarts(self, step: Earlier) -> bool:
        """Returns whether Slurm or --retry repeats the step's command, which has read the clock again."""
        if os.environ.get("SLURM_RESTART_COUNT", "0") == "0" and not callers.find_retry()[1]:
            return False
        return not step.read_variables and differ_only_by_clock(step.arguments, self._command.arguments)

    def _find_meant(self, same: Earlier, steps: list[Earlier]) -> Earlier:
        """Returns the run that a notice has offered, if the user has stopped `same` to follow that advice."""
        if not _has_answer() or same.is_finished or same.is_edited:
            return same
        offered = (step for step in steps if step.name == same.command.instead_of and not step.is_finished)
        return next(offered, same)

    def _find_nearest(self, steps: list[Earlier]) -> Earlier | None:
        names = {step.name for step in steps if not step.is_finished}
        steps = [step for step in steps if step.is_finished or step.command.instead_of not in names]
        least = min(map(self._distance, steps), default=0)
        nearest = {step.name: step for step in steps if not step.is_finished
                   and self._distance(step) == least and step.command.position == self._command.position}
        if len(nearest) != 1:
            return None
        return nearest.popitem()[1]

    def _name_new(self, occupied: set[str]) -> str:
        """Returns a free name. The mirror finds a run by it, so there it must not depend on the job."""
        command = self._command
        ending = command.exact
        if "mirror" in self._attempt.settings and command.has_job_values():
            ending = command.general_digest()
        if job.is_named(self._attempt.folder):
            ending = digest([command.program, command.position])
        while f"{self._stem}-{ending}" in occupied:
            ending = digest([ending, command.exact])
        return f"{self._stem}-{ending}"

    # ---- after the choice ----

    def has_finished_as(self, step: str) -> bool:
        """Returns whether a finished step had this command. After --apply, it may have had another."""
        command = StepCommand.decode((read_json(step + DONE) or {}).get("command"))
        return command is None or command.arguments_as_in(self._command) == self._command.arguments

    def report_passed_run(self, title: str) -> None:
        """Says why the program starts from the beginning, if it has an unfinished run."""
        step = self._passed
        if step is None:
            return
        from reitos.autosave.files.inputs import arguments  # slow to import
        parts = [f"{each.name} {each.old} -> {each.new}"
                 for each in arguments.differences(step.arguments, self._command.arguments)]
        parts += [f"${name}" for name in step.read_variables or step.unread_variables]
        path = os.path.relpath(step.path)
        lines = [message("step-arguments-differ", program=title, path=path)]
        if parts:
            lines.append(message("step-differences", differences=", ".join(parts)))
        if self._command.instead_of:
            lines.append(message("continue-other-command"))
        topic = f"{self._stem}.others{self._command.instead_of}"
        self._attempt.report_once(topic, losses.join(lines, " "))


def _has_contents(path: str) -> bool:
    if os.path.isdir(path):
        return any(files for _, _, files in os.walk(path))
    return os.path.exists(path)


def follow_earlier_outputs(attempt: Attempt, step: str, words: list[str]) -> list[str]:
    """Returns a step's arguments with the paths that the steps before it have kept from an earlier job.

    After train.py has continued in runs/48151, `evaluate.py runs/$SLURM_JOB_ID` finds nothing in job 62342.
    """
    replacements = []
    for path in sorted(glob.glob(f"{glob.escape(attempt.path)}/*{step_command.SUFFIX}")):
        command = StepCommand.decode(read_json(path))
        if command is None or name_of(path) == name_of(step):
            continue
        earlier = [value for value, kind in command.first_job.items() if kind == "job"]
        replacements += [{new: old} for new in sorted(command.job_ids()) for old in earlier if old != new]
    followed = list(words)
    for index, word in enumerate(words):
        option, equals, given = word.rpartition("=")
        for replacement in replacements:
            kept = job_values.replace(given, replacement)
            if kept != given and _has_contents(kept) and not _has_contents(given):
                followed[index] = option + equals + kept
                attempt.report_once(digest(kept), message("earlier-job-path-used", path=kept, given=given))
                break
    return followed
