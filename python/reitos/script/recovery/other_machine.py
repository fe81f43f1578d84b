"""Finds a script's unfinished run in the mirror when its run file was lost with its machine.

Each savepoint holds a copy of the run file. Deleting that file still starts over, because a run is adopted only
if it was saved on other disks, and only once in each folder.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterator
from dataclasses import astuple
from typing import Any

from reitos.autosave.files.inputs.arguments import masked
from reitos.autosave.records.savepoint import Details
from reitos.autosave.saving.timeline.execution import Ask
from reitos.carry.origin import Origin
from reitos.carry.service import Carrier
from reitos.script import report
from reitos.script.back.choice import describe_run
from reitos.script.common import job, run_file, runs
from reitos.script.common.run_file import RunFile
from reitos.script.common.source import Script
from reitos.state.daemon.link import Refusal
from reitos.state.process import secret_values
from reitos.wording import losses
from reitos.wording.messages import message


def _owner(file: RunFile) -> str:
    """Of a program that a cell started. A cell that runs again has a new one, and starts over."""
    return runs.token_of(os.path.dirname(file.path)) if ".resume.d/" in file.path else ""


def describe(file: RunFile, carrier: Carrier) -> dict[str, Any]:
    """For the record of a savepoint. The fields are JSON text, because a name need not be UTF-8."""
    ranks = job.read_json(runs.of_script.script_record(file.key)) if runs.of_script else None
    return {**describe_run(file), "origin": json.dumps(astuple(carrier.origin)),
            "owner": _owner(file), "ranks": secret_values.masked_json(ranks, {})}


def _unfinished(ask: Ask, file: RunFile,
                lineage: str | None = None) -> Iterator[tuple[dict[str, Any], dict[str, str]]]:
    """Yields the run file's record and the result of describe() for each savepoint, the latest first."""
    try:
        names = ask("log", limit=0, lineage=lineage)[0].get("autosaves") or {}
    except Refusal as error:
        if error.is_absence:
            return
        raise
    for version in sorted(names.values(), reverse=True):
        details = Details.from_record(ask("show", version=version, lineage=lineage)[0])
        if details and details.run.get("owner") == _owner(file):
            if record := run_file.of_savepoint(details.run):
                yield record, details.run


def has_unfinished(ask: Ask, file: RunFile, script: Script) -> bool:
    """Returns whether a run with the script's arguments has a savepoint. Raises Refusal or Closed."""
    return any(masked(record["arguments"]) == masked(script.arguments) for record, _ in _unfinished(ask, file))


def _restore_commands(text: str, key: str) -> None:
    """Of the ranks that the script has started itself; see children/same_script.py."""
    ranks = json.loads(text)
    if ranks is None or runs.of_script is None or not key.isalnum():
        return
    for command in ranks["commands"]:
        command["words"] = masked(command["words"])  # the store has put this machine's keys back
    path = runs.of_script.script_record(key)
    os.makedirs(os.path.dirname(path), 0o700, exist_ok=True)
    job.write_json(path, ranks)


def adopt(ask: Ask, file: RunFile, script: Script, carrier: Carrier, is_first_rank: bool) -> None:
    """For a run file that is new. Raises Refusal, Closed or OSError."""
    if carrier.rules.is_shared(os.path.realpath(file.path)):  # it was deleted, and not lost
        return
    latest = next(_unfinished(ask, file), None)
    if latest is None:
        _report_other_folder(ask, file, script)
        return
    record, run = latest
    mark = f"run {carrier.origin.folder_id} {record['reitos_run']}"
    if carrier.marks.is_local(Origin(*json.loads(run["origin"]))) or carrier.marks.time_of(mark):
        return
    _restore_commands(run["ranks"], record["reitos_run"])
    file.adopt(record)
    carrier.marks.add(mark)
    text = message("unfinished-run-in-mirror", host=record["saved_on"])
    if not run["owner"]:
        text = losses.join([text, " ", file.start_over, "."], "")
    if is_first_rank:
        report(text)


def _report_other_folder(ask: Ask, file: RunFile, script: Script) -> None:
    """Variables have absolute paths, and the hash seed depends on the run file's."""
    arguments = masked(script.arguments)
    for other in ask("notebook")[0].get("namesakes", ()):
        with contextlib.suppress(Refusal):  # that history is damaged, and this run does not need it
            for record, _ in _unfinished(ask, file, other["lineage"]):
                is_same = record["sha256"] == script.digest() and masked(record["arguments"]) == arguments
                if is_same and record["folder"] != os.getcwd():
                    report(message("unfinished-run-elsewhere", folder=record["folder"]))
                    return
