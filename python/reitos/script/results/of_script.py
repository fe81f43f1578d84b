"""The result of a script, of a step of a command, or of a launcher's ranks on one machine.

A script ends with one version, which has its files, no variables, and releases its savepoints. The mirror
therefore has either a savepoint or the result at all times.

A rank cannot know whether its job will succeed, so it leaves a list of its files in the attempt's folder. The
process that later releases rank 0's savepoints (job_end.py) sends the files of all. On another machine, rank 0
decides whether the job runs, and the others wait for its decision. If none comes, they run.
"""

from __future__ import annotations

import json
import os
import sys
import time
from typing import Any

from reitos.autosave.files.inputs import recorder
from reitos.carry.manifest import FOLDER
from reitos.kernel.keeper import Keeper
from reitos.resources import job_values
from reitos.script import Refused, report
from reitos.script.common import callers, job, launch
from reitos.script.common.job import Attempt
from reitos.script.common.run_file import RunFile
from reitos.script.common.source import Script
from reitos.script.common.step import Step
from reitos.script.ranks.shared_undo import SharedUndo
from reitos.script.recovery import other_machine
from reitos.script.results import sending
from reitos.script.results.inputs import Inputs
from reitos.script.results.label import Label, identify_command
from reitos.script.results.lookup import Lookup
from reitos.script.steps import step_files
from reitos.state.common.record import Cell
from reitos.state.process import secret_values
from reitos.wording.messages import from_record, message, reason_of, to_record

START_S, DOWNLOAD_S = 120, 3600  # for rank 0 to start, and to get the files
POLL_S = 0.02
DECIDING, RUNS, RETURNED, REFUSED = "deciding", "runs", "returned", "refused"


class LastCell(Cell):
    """The record of a script that has finished."""

    label: Label

    def record(self, notes: list[str]) -> dict[str, Any]:
        return self.label.add_to(super().record(notes))


def _in_attempt(step: Step, suffix: str) -> str:
    return f"{step.attempt}/{os.path.basename(step.path)}.{suffix}"


def _await_decision(path: str) -> bool:
    """Returns whether rank 0 has returned the job's files. Raises Refused if it did."""
    started = time.monotonic()
    while True:
        decision = job.read_json(path) or {}
        state = decision.get("state")
        if state == REFUSED:
            raise Refused(from_record(decision))
        if state in (RUNS, RETURNED):
            return bool(state == RETURNED)
        if time.monotonic() - started > (DOWNLOAD_S if state else START_S):
            return False
        time.sleep(POLL_S)


class ScriptResult:
    """Create it before the savepoint is loaded. For the main thread."""

    def __init__(self, keeper: Keeper, script: Script, file: RunFile, step: Step | None) -> None:
        self._keeper = keeper
        self._script = script
        self._file = file
        self._step = step
        self._has_all_ranks = step is None or str(step.size) in ("1", os.environ.get("LOCAL_WORLD_SIZE"))
        if launch.VARIABLE in os.environ:  # a task of srun or mpirun, whose script may have set that variable
            self._has_all_ranks = False
        words = json.loads(secret_values.masked_json(script.arguments, {}))
        self._command = identify_command(script.digest(), words, step.size if step else 1, sys.flags.optimize)
        ignored = {*keeper.files.ignored, os.path.normpath(script.path)}
        self._watch = sending.follow_inputs(keeper, script.text, script.arguments, ignored)

    def return_files(self) -> bool:
        """Returns whether the mirror's result stands in for this run. Raises Refused, Refusal or Closed."""
        step = self._step
        if step is None or step.size == 1:
            return self._decide()
        if not self._has_all_ranks:
            return False
        path = _in_attempt(step, "decision")
        if step.number > 0 or os.path.exists(path):  # it holds if the launcher restarts its ranks
            return _await_decision(path)
        decision = {"state": RUNS}
        job.write_json(path, {"state": DECIDING})
        try:
            if self._decide():
                decision = {"state": RETURNED}
        except Refused as error:
            decision = {"state": REFUSED, **to_record(reason_of(error))}
            raise
        finally:
            job.write_json(path, decision)
        return decision["state"] == RETURNED

    def _decide(self) -> bool:
        keeper, script, step = self._keeper, self._script, self._step
        if other_machine.has_unfinished(keeper.ask, self._file, script):  # it is newer than any result
            return False
        lookup = Lookup(keeper, self._watch, self._command, script.module or script.name, report)
        if self._file.earlier:
            lookup.unfinished_run = self._file.key
        if step is None or step.is_alone:
            return lookup.return_files() is not None
        lookup.is_step = True
        lookup.how_to_run = "repeat the command once it has succeeded"
        lookup.obstacle = step_files.find_redirection(Attempt(step.attempt))
        manifest = lookup.return_files()
        if manifest is None:
            return False
        inputs = Inputs.decode(manifest.inputs)
        step_files.seal_returned(step.path, step.size, {os.path.normpath(script.path), *inputs.files},
                                 {item.path for item in manifest.items if item.kind != FOLDER},
                                 self._watch.variable_names)
        return True

    def has_local_files(self) -> bool:
        """Returns whether the finished run has files that end with this machine."""
        return bool(self.finish()) and not self._are_files_on_cluster()

    def _are_files_on_cluster(self) -> bool:
        """Returns whether the nodes of a batch job share all of the run's files, which then outlast the job."""
        ranks = self._keeper.files.ranks
        if not isinstance(ranks, SharedUndo) or not job_values.is_batch_job():
            return False
        manifest = self._keeper.require_carrier().manifest
        return ranks.hosts.all_reach([*(item.path for item in manifest.items), *manifest.left])

    def finish(self) -> Label | None:
        """Lists the files of the finished run. Returns their label, or None if there are none."""
        carrier = self._keeper.require_carrier()
        assert recorder.current is not None
        recorder.current.unaudited.collect()
        console_logs = self._keeper.files.console_logs
        logs = set(filter(carrier.rules.is_carried, console_logs))
        if self._step and not self._step.is_alone:  # a log that all steps share must not stand in for one
            logs.clear()
        sending.list_files(carrier, logs, report, *console_logs, *callers.find_piped_logs())
        if not carrier.manifest.items and not carrier.manifest.left:
            return None
        return Label.of_this_run(self._command, self._file.key, carrier.origin)

    def leave_to_launcher(self) -> None:
        """Records this rank's part of the result, for gather_ranks(). Raises OSError."""
        assert self._step is not None and self._step.size > 1
        if not self._has_all_ranks:
            # This node's exit code stays 0, or the cluster would kill the nodes that are still finishing.
            if self.has_local_files():
                report(message("result-not-mirrored", why=message("result-of-several-launchers")))
            return
        carrier = self._keeper.require_carrier()
        self.finish()
        job.write_json(_in_attempt(self._step, f"result{self._step.number}"), {
            "command": self._command, "size": self._step.size, "inputs": carrier.manifest.inputs,
            "paths": [item.path for item in carrier.manifest.items],
            "withheld": carrier.manifest.left | carrier.find_secrets()})


def gather_ranks(keeper: Keeper, step: Step, file: RunFile) -> Label | None:
    """Does what ScriptResult.finish() does, for all ranks. Returns None unless each has left its part."""
    first = job.read_json(_in_attempt(step, "result0"))
    if first is None or not file.earlier:
        return None
    inputs = Inputs.decode(first["inputs"])
    paths: set[str] = set()
    withheld: dict[str, str] = {}
    for number in range(first["size"]):
        part = job.read_json(_in_attempt(step, f"result{number}"))
        if part is None:
            return None
        inputs.add_files(Inputs.decode(part["inputs"]))
        paths.update(part["paths"], part["withheld"])
        withheld |= part["withheld"]
    keeper.require_carrier().describe_inputs = inputs.encode
    keeper.require_carrier().finish(paths, withheld)
    return Label.of_this_run(first["command"], file.key, keeper.require_carrier().origin)


def send(keeper: Keeper, label: Label, source: str, savepoints: list[str], drops_timeline: bool) -> str:
    """Saves the result, which releases the named savepoints. Waits and returns as await_arrival() does."""
    cell = LastCell(source, keeper.cell_began, None, keeper.host)
    cell.label = label
    cell.error = None
    cell.drops_timeline = drops_timeline
    cell.autosave_names = dict.fromkeys(savepoints, False)
    keeper.save_files(cell)
    return sending.await_arrival(keeper, report)
