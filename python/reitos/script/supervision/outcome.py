"""Judges how an attempt has ended, from its exit code and the status of its runs. Nothing here has effects."""

from __future__ import annotations

import os
import signal
from collections.abc import Sequence
from typing import NamedTuple

from reitos.autosave.saving.status.record_file import Record
from reitos.script.common import failures, job
from reitos.wording.messages import message

LIVE_STATES = "running", "waiting", "stepped-aside", "pausing"
STOP_SIGNALS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGPIPE
EXIT_PAUSED = 75


class Failure(NamedTuple):
    cause: str  # a clause
    may_pass: bool
    place: tuple[str, str] | None = None  # the run file and its position, if both are known


def _signal_of(exit_code: int) -> int:
    """Returns the signal that has ended a process, also as a shell reports it, or 0."""
    number = -exit_code if exit_code < 0 else exit_code - 128
    return number if 0 < number < signal.NSIG else 0


def _rank_of(record: Record) -> int | None:
    progress = record.get("progress") or {}
    return int(progress["rank"]) if progress.get("job") else None


def place_of(records: list[Record]) -> tuple[str, str] | None:
    """Returns where the first unfinished run was. A sample of quick steps does not say."""
    for record in sorted(records, key=lambda each: str(each["run_file"])):
        is_exact = record["state"] == "failed" or record.get("is_position_exact")
        if record["state"] != "finished" and record.get("position") and is_exact:
            return record["run_file"], record["position"]
    return None


def has_finished(record: Record) -> bool:
    """Returns whether a run's program has succeeded, whatever has happened to its process afterwards."""
    if record["state"] in LIVE_STATES and not record.get("failure"):
        return not os.path.exists(record["run_file"])  # it is removed before the last version is stored
    return bool(record["state"] == "finished")


def find_repeated(records: list[Record]) -> Record | None:
    """Returns a finished run that another attempt would start again, because it cannot be skipped.

    If a later run is unfinished, a step without a savepoint counts as the set-up for that, unless both run the
    same script, as in a sweep. If a rank or a child has ended beside an unfinished run, that one's savepoint
    answers for it.
    """
    finished = list(filter(has_finished, records))
    unfinished = [each for each in records if each not in finished]
    for record in finished:
        is_setup = not record.get("saved_at") and any(each["script"] != record["script"] for each in unfinished)
        is_dependent = any(max(record["ranks"], each["ranks"]) > 1 or record["parent"] == each["pid"]
                           for each in unfinished if record["updated_at"] > each["started_at"])
        if is_setup or is_dependent:
            continue
        done = job.read_json(record["step"] + job.DONE)
        if done is None or done.get("obstacles"):
            return record
    return None


def _find_cause(exit_code: int, records: list[Record], killed: Sequence[Record]) -> tuple[str, bool] | None:
    number = _signal_of(exit_code)
    errors = {each.get("failure"): each.get("error") for each in records if each["state"] == "failed"}
    if number in STOP_SIGNALS and not errors:
        return None
    if number and not errors:
        return message("attempt-killed", signal=signal.strsignal(number) or number), True
    live = [each for each in records if each["state"] in LIVE_STATES]
    if ranks := [rank for each in live if (rank := _rank_of(each)) is not None]:  # the others fail after it
        return message("attempt-rank-killed", rank=min(ranks)), True
    if killed:  # a later step may have failed for lack of its results
        return message("attempt-run-killed", program=os.path.basename(killed[0]["script"])), True
    for kind in failures.ORDINARY, failures.PASSING, failures.RELAYED:
        if kind in errors:
            return message("attempt-raised", error=str(errors[kind]).rstrip(". ")), kind == failures.PASSING
    if any(each["state"] in ("interrupted", "paused") for each in records):
        return None
    return message("attempt-exited", status=exit_code), False


def judge(exit_code: int, records: list[Record], killed: Sequence[Record] = ()) -> Failure | None:
    """Returns None if the command has succeeded, or somebody has stopped it.

    `records` and `killed` (Attempt.find_killed()) must be from before the remaining processes are killed.
    """
    if exit_code == 0:  # as of `python train.py | tee log`, unless the command has done without that run
        last_success = max((each["started_at"] for each in records if has_finished(each)), default=0)
        killed = [each for each in killed if each["started_at"] > last_success]
    if exit_code == EXIT_PAUSED or (exit_code == 0 and not killed):
        return None
    found = _find_cause(exit_code, records, killed)
    return Failure(*found, place_of(records)) if found else None


def measure_work(records: list[Record]) -> tuple[float, float]:
    """Returns the seconds of work that an attempt has saved, or -1 for none, and those that it has lost."""
    saved, lost = -1.0, 0.0
    for record in records:
        if not record.get("attempts") or _rank_of(record):
            continue
        own = record["attempts"]["list"][-1]
        if record["state"] == "finished":  # a step that the next attempt skips
            saved = max(saved, 0) + own["work_to"] - own["work_from"]
            continue
        saved_work = max(record.get("saved_work") or 0, own["work_from"])
        if saved_work > own["work_from"]:
            saved = max(saved, 0) + saved_work - own["work_from"]
        lost = max(lost, own["work_to"] - saved_work)
    return saved, lost
