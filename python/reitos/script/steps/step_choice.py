"""Chooses which of several equal steps a process is. A sweep over a settings file has many with one name.

They are numbered in the order in which they start. A number is passed over if its process has finished or is
running, or if its unfinished run has read other input than the command has now prepared. So a failed step that
the command repeats continues, and the next setting does not. Of a launcher's ranks, the first chooses for all.

Call these functions under the attempt's lock. A wrong doubt starts a step from its beginning, with a notice,
and keeps the unfinished run.
"""

from __future__ import annotations

import glob
import itertools
import os

from reitos.script.back import of_job
from reitos.script.common import launch, outcomes
from reitos.script.common.job import DONE, FILES, Attempt, Member, read_json, write_json
from reitos.wording import losses
from reitos.wording.messages import message


def _run_files(step: str) -> list[str]:
    return sorted(glob.glob(f"{glob.escape(step)}.*resume"))


class Choice:
    """`name` is that of the equal steps, and `suffix` that of this process's rank."""

    def __init__(self, attempt: Attempt, name: str, suffix: str) -> None:
        self._attempt, self._name, self._suffix = attempt, name, suffix
        self._first = f"{attempt.folder}/{name}"
        self._passed: dict[str, str] = {}  # unfinished steps, and the input that has changed for each

    def claim(self, member: Member) -> None:
        """Records the member under its step."""
        is_rank = member.size > 1 or "TORCHELASTIC_RUN_ID" in os.environ
        if is_rank and member.launcher:
            self.adopt(member, self._choose_for_ranks(member.launcher))
        else:
            self.adopt(member, self._choose([]))
        self._note_deaths(member)

    def adopt(self, member: Member, step: str) -> None:
        """Records the member under a step that is already chosen."""
        member.step = step
        member.name = os.path.basename(member.step) + self._suffix
        member.run_file = f"{member.step}{self._suffix}.resume"
        if self._suffix in ("", ".rank0"):  # rank 0 and a single process continue each other's run
            paths = f"{step}.resume", f"{step}.rank0.resume"
            member.run_file = next(filter(launch.has_saved, (member.run_file, *paths)), member.run_file)
        self._attempt.record(member)

    def _note_deaths(self, member: Member) -> None:
        """What the command writes from now on is not the work of the steps that it has left unfinished."""
        members = self._attempt.members()
        living = {each.step for each in members if each.host != member.host or each.is_running_here()}
        for each in members:
            if each.outcome or each.step in living or not os.path.exists(each.step + FILES):
                continue
            if each.step and self._attempt.is_first(f"{each.name}.{each.pid}.dead"):
                from reitos.script.steps import step_files  # slow to import
                step_files.note_death(each.step)

    def _choose_for_ranks(self, launcher: str) -> str:
        """A rank's n-th start of the program is the same step in all ranks, and after each restart."""
        topic, restarts = f"{launcher}.{self._name}", os.environ.get("TORCHELASTIC_RESTART_COUNT", "")
        path = f"{self._attempt.path}/{topic}.steps"
        steps: list[str] = (read_json(path) or {}).get("steps", [])
        for index in itertools.count():
            is_new = self._attempt.is_first(f"{topic}{self._suffix}.{restarts}.{index}")
            if index == len(steps):
                steps.append(self._choose(steps))
                write_json(path, {"steps": steps})
                break
            if is_new or self._is_repeated(steps[index]):
                break
        return steps[index]

    def _is_repeated(self, step: str) -> bool:
        """A launcher need not count its restarts, and torchrun does not when a node joins."""
        earlier = self._attempt.member(os.path.basename(step) + self._suffix)
        return not (earlier and earlier.outcome) and self._is_free(step)

    def _choose(self, taken: list[str]) -> str:
        later = (f"{self._first}-{count}" for count in itertools.count(2))
        step = next(each for each in itertools.chain([self._first], later)
                    if each not in taken and self._is_free(each))
        if not os.path.exists(step + DONE):
            return step
        from reitos.script.steps import step_files  # slow to import
        for path in sorted(glob.glob(f"{glob.escape(self._first)}-*{FILES}")):
            other = path.removesuffix(FILES)
            if other in taken or not _run_files(other) or not self._is_free(other):
                continue
            if step_files.fits_better(other, step, self._attempt.started_ns):
                return other  # the command itself has left out the settings that are finished
        return step

    def _is_free(self, step: str) -> bool:
        earlier = self._attempt.member(os.path.basename(step) + self._suffix)
        if earlier and (earlier.outcome == "finished" or earlier.is_running_here()):
            return False
        if earlier and earlier.is_task and earlier.outcome and outcomes.have_all_succeeded(step):
            return False  # its savepoints stay until the job succeeds
        if not os.path.exists(step + FILES) or not (earlier or _run_files(step)):
            return True
        if earlier is None and of_job.version_for(self._attempt, step):  # its plan decides about its input
            return True
        changed = self._find_other_input(step, earlier)
        if changed and not (earlier and earlier.error):  # after an exception, new input is no surprise
            self._passed[step] = changed
        return not changed

    def _is_no_sweep(self, step: str) -> bool:
        return step == self._first and not glob.glob(f"{glob.escape(self._first)}*{DONE}")

    def _find_other_input(self, step: str, earlier: Member | None) -> str:
        """Between attempts the order of the steps is evidence too, so only a certain difference counts."""
        from reitos.script.steps import step_files  # slow to import
        from reitos.state.common import continue_options
        since_ns = self._attempt.started_ns
        if earlier:  # its exception, or the start of a process that was killed
            since_ns = os.stat(f"{self._attempt.path}/{earlier.name}.process").st_mtime_ns
        elif continue_options.CHANGED_INPUTS in continue_options.chosen():
            return ""
        elif continue_options.chosen() & {continue_options.APPLY, continue_options.AS_SAVED}:
            if self._is_no_sweep(step):
                return ""
        for rewrite in step_files.find_rewrites(step, since_ns, self._first):
            if earlier and earlier.error:
                return rewrite.name
            if rewrite.was_read and (earlier or rewrite.has_other_content):
                return rewrite.name
        return ""

    def report_other_runs(self, member: Member, title: str) -> None:
        """Says why a program starts from the beginning, although it has an unfinished run."""
        attempt = self._attempt
        if _run_files(member.step):
            return
        for step, changed in self._passed.items():
            if files := _run_files(step):
                text = message("step-inputs-differ", program=title, path=os.path.relpath(files[0]),
                               changed=changed)
                if self._is_no_sweep(step) and not attempt.member(os.path.basename(step) + self._suffix):
                    text = losses.join([text, message("accept-changed-inputs")], " ")
                attempt.report_once(f"{os.path.basename(step)}.passed", text)
                return
