"""Chooses the savepoint of a process that was started with `--from VERSION`.

Each savepoint holds a copy of the run file, so a run that has finished can get its file back. That file is
written only once the savepoint is loaded and its files have returned. A refusal therefore changes nothing.

A scheduler or a launcher repeats the command, including its `--from`. So the run file, and with it each later
savepoint, records where the run went back to. If the last savepoint stems from going back to VERSION:

| The command                                         | The run                                              |
| Has other arguments or code, outside a batch job    | Goes back again                                      |
| Has REITOS_CONTINUE=back-again, and is no restart   | Goes back again                                      |
| Is any other                                        | Continues at its last savepoint, and applies nothing |

Methods that ask the store raise Refusal or Closed.
"""

from __future__ import annotations

import json
import os
from dataclasses import replace
from typing import Any

from reitos.autosave.files.inputs.arguments import masked
from reitos.autosave.records.savepoint import Details
from reitos.autosave.saving.timeline.execution import key_of, savepoint_names
from reitos.autosave.saving.timeline.savepoints import Autosave
from reitos.kernel.keeper import Keeper
from reitos.resources import job_values
from reitos.script import Refused, report
from reitos.script.back import fork_request, of_job
from reitos.script.common import callers, run_file, runs
from reitos.script.common.run_file import RunFile
from reitos.script.common.source import Script
from reitos.script.common.step import Step
from reitos.script.common.step_command import digest
from reitos.state.common import continue_options
from reitos.state.daemon.link import Refusal
from reitos.wording.messages import message


def describe_run(file: RunFile) -> dict[str, Any]:
    """Returns the run file for the record of a savepoint, as JSON text, because a name need not be UTF-8."""
    record = {**file.record, "arguments": masked(file.record["arguments"]), "saved_on": os.uname().nodename}
    for name in "kept", "failed_ways", "own_error":  # they serve only this machine's run file
        record.pop(name, None)
    command = record.pop("command", None)  # the next attempt writes it again
    if command:
        record["place"] = of_job.place_of(command)
    record.pop("fork_start", None)
    described: dict[str, Any] = {"file": json.dumps(record), "hash_seed": fork_request.read_hash_seed()}
    if fork := record.get("fork"):
        described["forked_from"] = {name: fork[name] for name in ("id", "name", "version", "position", "loss")}
    return described


class SavepointChoice:
    """`version` is 0 without --from. For the main thread."""

    def __init__(self, keeper: Keeper, file: RunFile, script: Script) -> None:
        self._keeper = keeper
        self._file = file
        self._script = script
        self._command = ""  # a digest of the arguments and the code
        self._step: Step | None = None
        self.version = 0
        self.is_repeated = False  # the run has gone back there before, and continues at its last savepoint
        self._is_pending = False  # the run file is yet to be written

    def request(self, version: int, step: Step | None) -> None:
        """Records the value of --from. Call it before the run is prepared."""
        self.version = version
        self._step = step
        if self.version:
            self._command = digest([self._script.digest(), masked(self._script.arguments)])

    # ---- choosing ----

    def read_log(self, limit: int) -> dict[str, Any]:
        """Returns the history's log, which is empty if nothing was ever saved."""
        try:
            return self._keeper.ask("log", limit=limit)[0]
        except Refusal as error:
            if error.is_absence:
                return {}
            raise

    def read_details(self, version: int) -> Details | None:
        """Returns None unless the version is a stored savepoint."""
        try:
            return Details.from_record(self._keeper.ask("show", version=version)[0])
        except Refusal as error:
            if error.is_absence:
                return None
            raise

    def read_round(self, version: int) -> dict[str, Any] | None:
        """Returns Details.ranks, or None if the version is no stored savepoint."""
        details = self.read_details(version)
        return details.ranks if details else None

    def _read_record(self, version: int) -> dict[str, Any]:
        details = self.read_details(version)
        return run_file.of_savepoint(details.run) if details else {}

    def _find_last(self) -> int:
        """Returns the savepoint with the progress that a repeated command must keep, or 0."""
        log = self.read_log(0)
        if self._file.earlier:
            names = log.get("autosaves") or {}
            return max(int(names.get(name, 0)) for name in savepoint_names(self._file.key)[:2])
        if self._step and of_job.has_gone_back(self._step):  # it has finished, but its command has not
            for version in sorted((log.get("timeline") or {}).values(), reverse=True):
                if (details := self.read_details(version)) and not details.obstacle:  # unlike its final state
                    return int(version)
        return 0

    def _repeats(self, went_back: dict[str, Any], is_restarted: bool) -> bool:
        if went_back.get("version") != self.version:
            return False
        if is_restarted or callers.find_retry()[1] or os.environ.get("SLURM_RESTART_COUNT", "0") != "0":
            return True
        if continue_options.BACK_AGAIN in continue_options.chosen():
            return False
        if job_values.is_batch_job() or continue_options.AS_SAVED in continue_options.chosen():
            return True
        return went_back.get("command") == self._command

    def resolve(self, is_restarted: bool = False) -> int:
        """Returns the version to go back to, or 0 if the run is to continue as it would without --from."""
        if not self.version:
            return 0
        last = self._find_last()
        if not last or not self._repeats(self._read_record(last).get("went_back", {}), is_restarted):
            return self.version
        self.is_repeated = True
        if self._file.earlier:
            return 0
        return last

    def refuse(self, why: str) -> Refused:
        return Refused(message("cannot-go-back", version=self.version, why=why))

    def take(self, version: int) -> Autosave:
        """Returns that savepoint, and makes its run the current one, so far only in memory. Raises Refused."""
        if not self.read_details(version):
            raise self.refuse(message("savepoint-not-kept", run=self._script.name))
        found = Autosave.read(self._keeper.ask, version)
        if found.obstacle:
            raise self.refuse(found.obstacle)
        file = self._file
        record = run_file.of_savepoint(found.run)
        key = record.get("reitos_run") or key_of(found.name)
        if file.earlier and file.key == key:
            record = file.record
        if not record:
            raise self.refuse(message("savepoint-without-run-file"))
        if "has_launched" in record:
            raise self.refuse(message("ranks-started-by-program"))
        file.switch_to(record)
        file.require_same(self._script)
        self._is_pending = True
        self._keeper.files.rewound.subscribe(self.commit)  # before anything tells the user that it continues
        return replace(found, name=found.name or key)

    def take_alone(self, version: int) -> Autosave:
        """Returns the result of take() for a process that is no rank. Raises Refused."""
        file = self._file
        has_children = runs.of_script and file.earlier and runs.of_script.has_launches(file.key)
        if has_children or self.read_round(version):
            raise self.refuse(message("ranks-started-by-program"))
        return self.take(version)

    def keep_progress(self, found: Autosave | None) -> None:
        """Withdraws --apply from a repeated command, whose changes were meant for the earlier savepoint."""
        if not self.is_repeated or found is None or found.version == self.version:
            return
        # Beside its run files, a step has the record of of_job.note_gone_back().
        path = f"{os.path.relpath(self._step.path)}.*" if self._step else self._file.pattern
        report(message("already-went-back", version=self.version, path=path))
        if continue_options.APPLY in continue_options.chosen():
            words = continue_options.chosen() - {continue_options.APPLY}
            os.environ[continue_options.VARIABLE] = ",".join(sorted(words))

    # ---- once nothing can be refused ----

    def commit(self) -> None:
        """Writes the run file of the savepoint that take() has returned, if any. Raises OSError."""
        if not self._is_pending:
            return
        self._is_pending = False
        file = self._file
        if file.earlier and file.earlier["saved_on"] and file.earlier["reitos_run"] != file.key:
            report(message("other-run-set-aside"))
        file.confirm_switch(went_back={"version": self.version, "command": self._command})
        if self._step and self._step.number == 0:
            of_job.note_gone_back(self._step)
