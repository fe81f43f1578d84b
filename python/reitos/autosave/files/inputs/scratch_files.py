"""Compares what a script had in its job's scratch folders with what the next job has there.

A savepoint lists the first entries of each folder. In a new job, missing folders are made again. Missing files
block the plan, because the code that made them will not run again. Only a folder that the program has named
counts, or else the parts of it to which its paths lead. See state/process/scratch_folders.py.
"""

from __future__ import annotations

import json
import os
import re
from typing import TYPE_CHECKING, Any

from reitos.autosave.files.checks.evidence import Gather
from reitos.autosave.files.checks.outputs import GENERATED_NAME
from reitos.autosave.files.inputs import arguments, variable_reads
from reitos.autosave.files.inputs.record import Record
from reitos.autosave.files.stored import SavedInputs
from reitos.resources import job_values
from reitos.state.common import continue_options, names
from reitos.state.common.restored import abridged
from reitos.state.frames import NotResumable
from reitos.state.process import scratch_folders
from reitos.state.process.scratch_folders import SAMPLE_BYTES, Move
from reitos.wording.messages import from_record, message, to_record

if TYPE_CHECKING:
    from reitos.autosave.planning.changes import ChangePlan

PER_JOB_VARIABLES = "SLURM_TMPDIR", "PBS_JOBFS", "_CONDOR_SCRATCH_DIR"  # the scheduler empties these
USES_TEMPFILE = re.compile(r"\b(gettempdir|mkdtemp)\b")


def _job_ids() -> list[str]:
    return sorted(value for value, kind in job_values.present().items() if kind == "job")


def _allocation() -> list[str]:
    """Returns what differs in a new allocation. A requeued job keeps its ID, and perhaps its host."""
    return [os.uname().nodename, os.environ.get("SLURM_RESTART_COUNT", "0"), *_job_ids()]


def _is_per_job(move: Move) -> bool:
    return move.variable in PER_JOB_VARIABLES or any(job in move.old for job in _job_ids())


class ScratchFiles:
    """For one run of a script. A notebook has no scratch folders."""

    def __init__(self) -> None:
        self._named: set[str] = set()  # the variables whose folders an earlier process has named
        self._folders: list[str] = []  # that commit() makes
        self._notes: list[str] = []

    def _is_named(self, folder: str, variable: str, record: Record) -> bool:
        """Returns whether the program's own code has got the folder, or a path in it."""
        if variable in self._named:
            return True
        read = set(variable_reads.install().scratch_variables)
        if any(map(USES_TEMPFILE.search, names.script_sources)):
            read.add("TMPDIR")
        texts = [os.environ.get(name, "") for name in (*read, *record.variables.copy())]
        return any(folder in text for text in (*texts, *arguments.given.words))

    def capture(self, record: Record) -> list[dict[str, Any]]:
        """Returns the entry "scratch" of a savepoint's inputs."""
        saved = []
        for folder, variable in scratch_folders.capture().items():
            is_named = self._is_named(folder, variable, record)
            if is_named or variable != "TMPDIR":  # every library uses that one
                saved.append({"folder": folder, "is_named": is_named, "allocation": _allocation(),
                              "entries": "\0".join(scratch_folders.list_entries(folder))})
        return saved

    def draft(self, inputs: SavedInputs, plan: ChangePlan, gather: Gather) -> None:
        """Adds the moved folders to the plan, and asks for consent if any rank lacks its files."""
        from reitos.autosave.planning.changes import Change, Kind, Verdict
        settings = {contents[:SAMPLE_BYTES] for contents in inputs.contents.values()}
        problems = []
        for move in scratch_folders.moves:
            move.fixed -= settings  # our own copies of small files
            for saved in inputs.scratch:
                if saved["folder"] == move.new and (problem := self._compare(move, saved, plan)):
                    problems.append(json.dumps([move.variable, to_record(problem)]))
        problems = gather("scratch files", problems)
        if not problems:
            return
        variable, record = json.loads(problems[0])
        plan.add(Change(Kind.ENVIRONMENT, f"${variable}", Verdict.CONFIRM, note=from_record(record),
                        notice=message("scratch-loss-accepted", variable=f"${variable}"),
                        words=(continue_options.CHANGED_OUTPUTS,), is_unavoidable=True))

    def _compare(self, move: Move, saved: dict[str, Any], plan: ChangePlan) -> str:
        """Returns why the run cannot continue with this folder, or an empty string."""
        variable = f"${move.variable}"
        if saved["is_named"]:
            self._named.add(move.variable)
        if move.present == move.old and (saved["allocation"] == _allocation() or not _is_per_job(move)):
            return ""
        entries = _select_used(move, saved)
        self._folders += [os.path.join(move.new, name) for name in entries if name.endswith(os.sep)]
        absent = scratch_folders.find_absent_files(entries, move.new)
        if move.present not in ("", move.new):  # the run itself may have deleted the others since
            absent = [name for name in absent if os.path.lexists(os.path.join(move.present, name))]
        if saved["is_named"] or entries:
            self._folders.append(move.new)
            self._report(move, plan)
        if absent:
            return message("scratch-files-missing", variable=variable, folder=move.new, files=abridged(absent))
        if move.fixed and not os.path.isdir(move.old):
            return message("scratch-paths-fixed", variable=variable, old=move.old, new=move.new)
        return ""

    def _report(self, move: Move, plan: ChangePlan) -> None:
        from reitos.autosave.planning.changes import Change, Kind, Verdict
        variable = f"${move.variable}"
        if move.new != move.old:
            plan.add(Change(Kind.ENVIRONMENT, variable, Verdict.CERTAIN, move.old, move.new))
            self._notes.append(message("scratch-followed", variable=variable, old=move.old, new=move.new))
        elif move.present != move.old:
            self._notes.append(message("scratch-kept", variable=variable, old=move.old))

    def commit(self) -> list[str]:
        """Makes the missing folders, and returns notices. Raises NotResumable."""
        for folder in self._folders:
            try:
                os.makedirs(folder, exist_ok=True)
            except OSError as error:
                raise NotResumable(message("change-failed", name=folder, why=error)) from error
        return list(dict.fromkeys(self._notes))


def _select_used(move: Move, saved: dict[str, Any]) -> list[str]:
    """Returns the saved entries that the program may use again."""
    _, _, *job_ids = saved["allocation"]
    selected = []
    for name in filter(None, saved["entries"].split("\0")):
        top = name.partition(os.sep)[0]
        is_of_one_job = GENERATED_NAME.match(top) or any(job in top for job in job_ids)
        if top in move.used or (saved["is_named"] and not is_of_one_job):
            selected.append(name)
    return selected
