"""Finds the step of a command that `--from VERSION` means.

Each step numbers its own versions. VERSION is one of those that `reitos runs show` lists, which are the last
step's that has savepoints. The normal path:

1. Before the command starts, run_job.c calls main(), which records that step as the attempt's *target*. If
   there is no such savepoint, the command does not start.
2. The program that has the target's place in the command becomes that step, whatever its arguments are now. It
   is not skipped, even if it has finished.
3. Once it has gone back, the job's folder has the target too, until the command succeeds. A requeued command
   then means the same step, although a later one may have savepoints by now.

If the command never reaches the target, its end says so.
"""

from __future__ import annotations

import contextlib
import glob
import json
import os
import sys
from dataclasses import asdict, dataclass
from typing import Any

from reitos import programs
from reitos.script import Refused, report
from reitos.script.common import job, run_file
from reitos.script.common.job import Attempt
from reitos.script.common.step import Step
from reitos.wording import messages
from reitos.wording.messages import message, reason_of, render

TARGET = "from.json"  # in the attempt's folder
SUFFIX = ".from"  # of its copy among the step's files
RUN_VARIABLE = "REITOS_FROM_RUN"  # the ID that `reitos runs continue` means; commands may share a folder
FIRST_RANK = ".rank0"
QUERY_S = 3600  # a new machine first fetches the mirror's records


@dataclass
class Target:
    version: int
    name: str  # of the step
    lineage: str  # its history, or that of its first rank
    size: int  # its number of ranks
    place: list[Any]  # see place_of()
    record: dict[str, Any]  # of its run file

    @classmethod
    def load(cls, path: str) -> Target | None:
        """Returns the target in a file, unless that is missing or damaged."""
        try:
            return cls(**job.read_json(path) or {})
        except TypeError:
            return None

    @classmethod
    def read(cls, attempt: str) -> Target | None:
        """Returns the target of an attempt, if it has one."""
        return cls.load(f"{attempt}/{TARGET}")


def place_of(command: dict[str, Any]) -> list[Any]:
    """Returns what identifies a step apart from its arguments. `command` is an encoded StepCommand."""
    return [command["program"], command["position"]]


def _refuse(version: int, why: str) -> Refused:
    return Refused(message("cannot-go-back", version=version, why=why))


# ---- before the command ----

def ask_reitos(*words: str) -> Any:
    """Returns the JSON that a command of `reitos` prints. Raises Refused with its error."""
    import subprocess  # slow to import, and each step imports this file
    # The run's mirror counts as configured, so that the command reads it through the run's own data folder.
    environment = dict(os.environ)
    for word in words:
        if word.startswith("--mirror="):
            environment["REITOS_MIRROR"] = word.removeprefix("--mirror=")
    try:
        done = subprocess.run([programs.find_program("reitos"), *words], stdin=subprocess.DEVNULL,
                              env=environment, capture_output=True, timeout=QUERY_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Refused(str(error)) from error
    if done.returncode != 0:
        raise Refused(done.stderr.decode(errors="replace").partition(": ")[2].strip())
    return json.loads(done.stdout)


def _query(version: int, *words: str) -> Any:
    """Returns what ask_reitos() does, for going back to `version`. Raises Refused."""
    try:
        return ask_reitos(*words)
    except Refused as error:
        raise _refuse(version, str(error)) from error


def _find_only_run(folder: str, version: int, store_options: list[str]) -> str:
    """Returns the ID of the one run in the job's folder that has savepoints. Raises Refused."""
    rows = _query(version, "runs", "--json", *store_options)["runs"]
    paths = folder, os.path.realpath(folder)
    ids: list[str] = [row["id"] for row in rows if row["savepoint_count"] and row["run_file"] in paths]
    if not ids:
        raise _refuse(version, message("savepoint-not-kept", run=os.path.relpath(folder)))
    if len(ids) > 1:
        raise _refuse(version, message("savepoint-of-several-runs", count=len(ids), version=version))
    return ids[0]


def find_target(folder: str, version: int, store_options: list[str]) -> Target:
    """Returns the step of the job in `folder` that has this savepoint. Raises Refused."""
    recorded = map(Target.load, glob.glob(f"{glob.escape(folder)}/*{SUFFIX}"))
    earlier = [target for target in recorded if target and target.version == version]
    named = os.environ.get(RUN_VARIABLE, "")
    if len(earlier) == 1 and not named:
        return earlier[0]
    run_id = named or _find_only_run(folder, version, store_options)
    run = _query(version, "runs", "show", run_id, "--json", *store_options)
    for target in earlier:
        if target.lineage in run["histories"]:
            return target
    return _describe_target(run, folder, version, store_options)


def _describe_target(run: dict[str, Any], folder: str, version: int, store_options: list[str]) -> Target:
    """Returns the target for a run as `reitos runs show` describes it. Raises Refused."""
    if version not in [savepoint["version"] for savepoint in run["savepoints"]]:
        raise _refuse(version, message("savepoint-not-kept", run=run["id"][:8]))
    path = run["history_file"]
    if os.path.realpath(os.path.dirname(path)) != os.path.realpath(folder):
        raise _refuse(version, message("ranks-started-by-program"))
    # Do not read this with Details. Importing that needs the extension, which this Python may not have.
    details = _query(version, "show", run["lineage"], str(version), "--output=json", *store_options)["autosave"]
    record = run_file.of_savepoint(details.get("run", {}))
    if "place" not in record:  # an earlier release took it
        record = job.read_json(path) or {}
        if "command" not in record:
            raise _refuse(version, message("savepoint-without-run-file"))
        record["place"] = place_of(record.pop("command"))
    name = os.path.basename(path).removesuffix(".resume")
    size = 1
    if name.endswith(FIRST_RANK):
        size = details.get("ranks", {}).get("size", 0)
    return Target(version, name.removesuffix(FIRST_RANK), run["lineage"], size, record["place"], record)


def main() -> None:
    """run_job.c passes the attempt's folder and the version."""
    attempt = Attempt(sys.argv[1])
    options = ["--mirror=none", *attempt.store_options()]
    try:
        target = find_target(attempt.folder, int(sys.argv[2]), options)
    except Refused as error:
        print("reitos run:", render(reason_of(error), messages.SCRIPT), file=sys.stderr)
        sys.exit(2)
    job.write_json(f"{attempt.path}/{TARGET}", asdict(target))


# ---- in its steps ----

def version_for(attempt: Attempt, step: str) -> int:
    """Returns the savepoint that this step is to go back to, or 0."""
    target = Target.read(attempt.path)
    if target and target.name == os.path.basename(step):
        return target.version
    return 0


def require_fitting(step: Step, script: str) -> None:
    """Raises Refused if the step would start over, or use another history, although it is to go back."""
    target = Target.read(step.attempt)
    if target is None:
        return
    if step.from_version and step.size != target.size:
        raise _refuse(target.version, message("savepoint-of-other-ranks", saved=target.size, size=step.size))
    is_same_program = os.path.realpath(script) == os.path.realpath(target.record["script"])
    if step.is_alone and is_same_program and not step.from_version:  # another program may be a front end
        raise _refuse(target.version, message("savepoint-of-other-program", program=target.record["script"],
                                              folder=target.record["folder"]))


def has_gone_back(step: Step) -> bool:
    """Returns whether an attempt of the unfinished command has taken this step back to its savepoint."""
    earlier = Target.load(step.path + SUFFIX)
    return earlier is not None and earlier.version == step.from_version


def note_gone_back(step: Step) -> None:
    """Records that the step is unfinished again. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(step.path + job.DONE)
    if target := Target.read(step.attempt):
        job.write_json(step.path + SUFFIX, asdict(target))


def after_command(attempt: Attempt) -> None:
    """Cleans up after a target that was refused, and reports one that was not reached. Raises OSError."""
    target = Target.read(attempt.path)
    if target is None:
        return
    members = [member for member in attempt.members() if os.path.basename(member.step) == target.name]
    for member in members:  # a launcher kills the other ranks as soon as the first has exited
        with contextlib.suppress(FileNotFoundError):
            if os.path.getsize(member.run_file) == 0 and not run_file.is_running(member.run_file):
                os.unlink(member.run_file)
    if not members:
        report(message("step-to-go-back-not-reached", version=target.version, program=target.record["script"]))
