"""Starts `reitos run --resume` again after a failure that may pass, and requeues its Slurm job in time.

The normal path:

1. It starts an attempt, which shares its streams and process group, and relays the signals that come to it
   alone.
2. Once a second it reads the status of the attempt's runs. With retries, it kills a stalled attempt, and stops
   one whose loss has diverged. Near the end of a Slurm job, it asks the attempt to pause.
3. When the attempt has ended, it kills what is left of a failed one. outcome.py says whether the failure may
   pass, and base/retry_policy.h whether a retry is left. None follows that would repeat a finished run, or
   lack some of its input (inputs.py). It waits longer each time, unless the attempt has come further than the
   last, which shows that the last cause has passed.

A signal to stop ends the supervision, and only a preemption is requeued after one. If this process is killed,
the attempt runs on. The lock of its run file then keeps any other attempt out.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import shlex
import signal
import subprocess
import time

from reitos import _state
from reitos.autosave.saving.status import attempts, record_file, stalls
from reitos.autosave.saving.status.record_file import Record
from reitos.resources import known_keys
from reitos.script import report
from reitos.script.common.notify import notify
from reitos.script.supervision import outcome
from reitos.script.supervision.attempt import RELAYED, STOPPING, Attempt, Interrupted, Signals
from reitos.script.supervision.inputs import Inputs, cut_output
from reitos.script.supervision.outcome import Failure
from reitos.script.supervision.slurm_job import SlurmJob
from reitos.script.supervision.witness import Witness
from reitos.wording.messages import message

VARIABLE = "REITOS_SUPERVISOR"  # its ID, and the number of earlier attempts; see src/cli/runner/run_origin.c
DELAYS_S = 1, 3, 10, 30, 100, 300  # before a retry, by the attempts in a row that have come no further
FURTHER_S = 2  # of work; the samples of two attempts at one step differ by less
REVIEW_S = 1
CONFIRM_S = 5  # for the runs of a job that was suspended to notice that, and for all to publish their stacks
ASK_S = 60  # for `reitos runs`
PAUSE_AGAIN_S = 5
TERMINATE_S = 30  # before the job's end, a run that has not paused gets SIGTERM
LAST_CALL_S = 5  # and then the job is requeued in any case
EXIT_DIVERGED = EXIT_UNFINISHED = 1


class Supervisor:
    """`retries` is None without --retry, and `job` without --requeue. For a process with one thread."""

    def __init__(self, command: list[str], data: str, notify_command: str, retries: int | None,
                 job: SlurmJob | None) -> None:
        self._command = command
        self._data = data
        self._notify_command = notify_command
        self._retries = retries
        self._job = job
        self._id = os.urandom(8).hex()
        self._started = time.monotonic()
        self._signals = Signals(stopping=STOPPING | RELAYED)
        self._witness = Witness()
        self._inputs = Inputs()
        self._finished: set[str] = set()  # the run files of the steps that have counted as progress
        self._is_stopped = False  # by a signal
        self._is_job_ending = False
        self._has_terminated = False  # for the job's end
        self._paused_at = -float(PAUSE_AGAIN_S)
        self._stalled_at: float | None = None
        self._fruitless = 0  # attempts in a row without a savepoint beyond the last crash
        self._stuck = 0  # those in a row that have not even passed it
        self._lost_s = 0.0
        self._last_place: tuple[str, str] | None = None

    def run(self) -> int:
        """Returns the exit code of the last attempt, or the negative number of its signal."""
        number = 0
        failed: set[str] = set()  # the run files of the failed runs that no retry has started
        while True:
            output_size = os.fstat(1).st_size
            attempt = self._start(f"{self._id} {number}")
            failure = self._follow(attempt)
            records = list(attempt.read_status().values())
            failed -= {each["run_file"] for each in records}
            if diverged := self._find_divergence(records):
                self._report_divergence(attempt, diverged)
                return EXIT_DIVERGED
            if attempt.exit_code is None:  # the job is about to end, or a process cannot be killed
                self._requeue(attempt, records)
                return 1
            if failure is None and not self._is_stopped and not self._is_job_ending:
                failure = outcome.judge(attempt.exit_code, records, attempt.find_killed())
            if failure is None or not self._prepare_retry(attempt, failure, number):
                self._requeue(attempt, records)
                if not attempt.exit_code and (skipped := next(filter(os.path.exists, failed), None)):
                    self._give_up(message("retry-skipped-run", path=skipped))
                    return EXIT_UNFINISHED
                if failure is None and not attempt.exit_code:  # the command has done without these runs
                    for killed in itertools.filterfalse(outcome.has_finished, attempt.find_killed()):
                        report(message("retry-skipped-run", path=killed["run_file"]))
                return attempt.exit_code
            unfinished = [each["run_file"] for each in records if not outcome.has_finished(each)]
            failed.update(unfinished)
            if unfinished and len(records) == 1:
                cut_output(unfinished[0], output_size)
            number += 1

    # ---- while an attempt runs ----

    def _start(self, mark: str) -> Attempt:
        return Attempt(self._command, {VARIABLE: mark}, self._data, self._signals,
                       lambda record: record.get("supervisor") == mark)

    def _on_signal(self, attempt: Attempt | None, number: int) -> None:
        has_spread = self._witness.has_received(number)
        if number == signal.SIGUSR1 and self._job:  # of `sbatch --signal`
            self._is_job_ending = True
            return
        self._is_stopped |= number in STOPPING
        if attempt and not has_spread:
            attempt.send(number)

    def _follow(self, attempt: Attempt) -> Failure | None:
        """Waits for the attempt's end, or ends it. Returns its stall, if it had one."""
        reviewed_at = 0.0
        self._stalled_at = None
        while attempt.exit_code is None:
            try:
                attempt.wait()
            except Interrupted as interruption:
                self._on_signal(attempt, interruption.number)
            if attempt.exit_code is not None or time.monotonic() - reviewed_at < REVIEW_S:
                continue
            if time.monotonic() - reviewed_at > CONFIRM_S:  # this process was suspended too
                self._stalled_at = None
            reviewed_at = time.monotonic()
            records = attempt.read_status()
            if self._job and not self._follow_job(self._job, attempt, records):
                break
            if self._is_stopped or self._retries is None:
                continue
            if self._find_divergence(list(records.values())):
                attempt.stop()
            elif failure := self._find_stall(records):
                attempt.kill()
                return failure
        return None

    def _ask_runs(self, *words: str) -> Record:
        """Returns the JSON of `reitos runs`, which is empty if that fails."""
        stores = [word for word in self._command[:self._command.index("--")] if word.startswith("--mirror=")]
        command = [self._command[0], "runs", *words, "--json", f"--data={self._data}", *stores]
        try:
            done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=ASK_S,
                                  check=True)
            return dict(json.loads(done.stdout))
        except (OSError, subprocess.SubprocessError, ValueError) as error:
            report(message("supervisor-cannot-ask", why=error))
            return {}

    def _show_run(self, record: Record) -> Record:
        return self._ask_runs("show", record["run_file"])

    def _find_stall(self, records: dict[str, Record]) -> Failure | None:
        now = time.time()
        found = [(ranks, stall) for ranks in stalls.group(records.values())
                 if (stall := stalls.judge(ranks, now))]
        if not found:
            self._stalled_at = None
            return None
        self._stalled_at = self._stalled_at or time.monotonic()
        if time.monotonic() - self._stalled_at < CONFIRM_S:
            return None
        ranks, stall = found[0]
        if self._show_run(ranks[0]).get("state") == "waiting":  # in the queue, with the GIL held
            self._stalled_at = None
            return None
        for record in ranks:
            if stack := (record.get("stall") or {}).get("stack"):
                who = f"Rank {record['progress']['rank']}" if len(ranks) > 1 else "The program"
                report(message("stalled-stack", who=who, stack="\n  ".join(["", *stack])))
        return Failure(stall.describe(now, ranks[0].get("position")), True, outcome.place_of(ranks))

    def _find_divergence(self, records: list[Record]) -> Record | None:
        if self._retries is None or self._is_stopped:
            return None
        return next((each for each in records if each.get("divergence") and each["state"] != "finished"), None)

    # ---- Slurm ----

    def _follow_job(self, job: SlurmJob, attempt: Attempt, records: dict[str, Record]) -> bool:
        """Stops the attempt before the job's end. Returns False once that cannot be waited for any longer."""
        gaps = [each["progress"]["longest_gap"] for each in records.values() if each.get("progress")]
        if not self._is_job_ending and (self._is_stopped or not job.is_ending(max(gaps, default=0))):
            return True
        self._is_job_ending = True
        left = job.end - time.time()
        live = {path: each for path, each in records.items() if each["state"] in outcome.LIVE_STATES}
        is_pausing = any(each["state"] in ("pausing", "paused") for each in records.values())
        has_asked = self._paused_at > 0
        if is_pausing or self._has_terminated or time.monotonic() - self._paused_at < PAUSE_AGAIN_S:
            return left > LAST_CALL_S
        if (has_asked or not live) and (left <= TERMINATE_S or left == float("inf")):
            self._terminate(job, attempt)
        elif live:
            self._paused_at = time.monotonic()
            latest = max(live, key=lambda path: live[path]["started_at"])
            with contextlib.suppress(OSError):  # the run then gets SIGTERM
                record_file.send_request(latest, os.urandom(8).hex())
        return left > LAST_CALL_S

    def _terminate(self, job: SlurmJob, attempt: Attempt) -> None:
        self._has_terminated = True
        if not attempt.has_program(b"srun") or job.terminate_steps():
            attempt.send(signal.SIGTERM)

    def _requeue(self, attempt: Attempt, records: list[Record]) -> None:
        """Requeues the job if its end has stopped the attempt."""
        job = self._job
        states = {each["state"] for each in records}
        if job is None or (attempt.exit_code == 0 and states <= {"finished"}):
            return
        failure = outcome.judge(attempt.exit_code or 0, records)
        if failure and not failure.may_pass and "failed" in states:
            return
        job.ask()
        if not job.is_preempted() and (self._is_stopped or not self._is_job_ending):
            return
        if not job.is_preempted() and outcome.measure_work(records)[0] < 0:
            self._give_up(message("job-saved-nothing", job=job.name))
            return
        report(message("job-requeueing", job=job.name))
        if error := job.requeue():
            self._give_up(message("job-not-requeued", job=job.name, why=error))

    # ---- after a failure ----

    def _notify(self, event: str, text: str) -> None:
        if self._notify_command:
            words = self._command[self._command.index("--") + 1:] or self._command[-2:-1]
            name = shlex.join(known_keys.hide_arguments(words))
            notify(self._notify_command, self._data, name, int(time.monotonic() - self._started), text, event)

    def _give_up(self, text: str) -> None:
        report(text)
        self._notify("failed", text)

    def _record_cause(self, attempt: Attempt, cause: str) -> None:
        """Writes it into the status of the attempt's runs, whose processes have ended."""
        for path, record in attempt.read_status().items():
            if record["state"] == "finished" or stalls.is_alive(record):
                continue
            attempts.set_cause(record, cause)
            try:
                with contextlib.closing(record_file.RecordFile(path)) as file:
                    file.write(record)
            except OSError as error:
                report(message("cause-not-recorded", why=error))

    def _report_divergence(self, attempt: Attempt, record: Record) -> None:
        attempt.kill()
        self._record_cause(attempt, record["divergence"])
        finite = [each for each in self._show_run(record).get("savepoints", [])
                  if each["execution"] == record["execution"] and each["resumable"] and not each["damaged"]
                  and each["loss"] and not isinstance(each["loss"]["value"], str)]
        if not finite:
            self._give_up(message("stopped-without-finite-loss", cause=record["divergence"]))
            return
        end = self._command.index("--")
        options = [word for word in self._command[2:end]
                   if not word.startswith(("--from=", "--as-saved", "--apply"))]
        back = ["reitos", "run", f"--from={finite[-1]['version']}", "--apply", *options,
                *known_keys.hide_arguments(self._command[end:])]
        self._give_up(message("stopped-for-divergence", cause=record["divergence"], command=shlex.join(back)))

    def _prepare_retry(self, attempt: Attempt, failure: Failure, number: int) -> bool:
        """Clears up after a failed attempt, and waits. Returns whether another one is to follow."""
        if self._retries is None:
            return False
        records = list(attempt.read_status().values())
        is_gone = attempt.kill()
        self._record_cause(attempt, failure.cause)
        if not failure.may_pass:
            if records:  # otherwise the run was refused, which has been said
                report(message("retry-pointless", cause=failure.cause))
            return False
        if finished := outcome.find_repeated(records):
            program = os.path.basename(finished["script"])
            self._give_up(message("retry-would-repeat", program=program, cause=failure.cause))
            return False
        for record in records:
            if record.get("consumed") and not record.get("saved_at") and not outcome.has_finished(record):
                self._give_up(message("retry-input-removed", path=record["consumed"], cause=failure.cause))
                return False
        if not self._inputs.rewind():
            self._give_up(message("retry-lacks-input", cause=failure.cause))
            return False
        new = [each for each in records if each["run_file"] not in self._finished]
        self._finished.update(each["run_file"] for each in records if each["state"] == "finished")
        saved_s, lost_s = outcome.measure_work(new)
        is_allowed = self._retries > 0
        if number:
            self._fruitless, is_allowed = _state.count_crash(self._fruitless, saved_s, self._lost_s,
                                                             self._retries)
            has_passed = max(saved_s, 0) + lost_s > self._lost_s + FURTHER_S
            self._stuck = 0 if has_passed or not self._fruitless else self._stuck + 1
        is_repeat = self._fruitless > 0 and failure.place is not None and failure.place == self._last_place
        self._lost_s = lost_s
        self._last_place = failure.place
        if is_repeat or not is_allowed or not is_gone:
            self._give_up(self._explain(failure, is_repeat, is_gone))
            return False
        delay = DELAYS_S[min(self._stuck, len(DELAYS_S) - 1)]
        notice = message("retrying", cause=failure.cause, seconds=delay, number=self._fruitless + 1,
                         retries=self._retries)
        report(notice)
        if left := [path for each in records if not each.get("saved_at")
                    for path in each.get("outputs", ()) if os.path.isfile(path)]:
            report(message("retry-finds-outputs", files=", ".join(left)))
        self._notify("continued", notice)
        return self._wait(delay)

    def _explain(self, failure: Failure, is_repeat: bool, is_gone: bool) -> str:
        if not is_gone:
            return message("retry-process-left", cause=failure.cause)
        if is_repeat and failure.place:
            return message("retry-same-step", cause=failure.cause, position=failure.place[1])
        return message("retries-used-up", cause=failure.cause, retries=self._retries)

    def _wait(self, seconds: float) -> bool:
        """Returns False if a signal or the job's end has cut the wait short."""
        deadline = time.monotonic() + seconds
        while not self._is_stopped and not self._is_job_ending and time.monotonic() < deadline:
            try:
                self._signals.wait(min(REVIEW_S, max(0, deadline - time.monotonic())))
            except Interrupted as interruption:
                self._on_signal(None, interruption.number)
            self._is_job_ending |= bool(self._job and self._job.is_ending(0))
        return not self._is_stopped and not self._is_job_ending
