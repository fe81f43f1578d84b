"""Connects a script's run file with the record of its inputs (autosave/files/inputs).

The savepoint decides whether a run may continue. The run file repeats its arguments and the names of the
variables that it has read, so that step_identity.py can choose among runs without loading any.
"""

from __future__ import annotations

import os
import re
import shlex
import time

from reitos.autosave.files.inputs import arguments, recorder, variable_reads
from reitos.autosave.files.inputs.arguments import CommandLine
from reitos.autosave.saving.running_cell import RunningCell
from reitos.resources import job_values, known_keys
from reitos.script import Refused, report
from reitos.script.common import job, restarts, step_command
from reitos.script.common.run_file import RunFile
from reitos.script.common.source import Script
from reitos.script.common.step import Step
from reitos.state.common import continue_options, mark
from reitos.state.process import moved_folder
from reitos.wording.messages import message

ENTRY_POINT = re.compile(r"^from (\w+)[\w.]* import \w+$", re.MULTILINE)  # in an installed command
FOLDERS_MAX = 100
OFFER_NS = 600 * 10 ** 9  # after so long, a step's own run is worth more than the one that --apply would take


def announce(script: Script, file: RunFile) -> None:
    """Tells the record of inputs how this process was started."""
    values = job_values.present()
    if job.is_named(file.path):
        values[os.getcwd()] = "checkout"
    arguments.given = CommandLine(list(script.arguments), values)
    if script.module:
        variable_reads.own_packages.add(script.module.partition(".")[0])
    elif not script.name.endswith(".py") and "sys.exit(" in script.text:
        variable_reads.own_packages.update(ENTRY_POINT.findall(script.text)[-1:])


def _checkouts(file: RunFile) -> list[str]:
    return [file.record["folder"], *file.record.get("checkouts", ())]


def note_earlier(file: RunFile, has_savepoint: bool) -> None:
    """Prepares the loading of the unfinished run's savepoint, also in another checkout."""
    if not has_savepoint:
        return
    arguments.of_run_file = file.record["arguments"]
    here = os.getcwd()
    earlier = _checkouts(file)
    if set(earlier) == {here}:
        return
    moved_folder.relocated = dict.fromkeys([*earlier, here], here)
    working = file.record.get("working_folder", earlier[0])
    if not os.path.isdir(working):
        moved_folder.carried = working, here


def note_savepoint(file: RunFile, cell: RunningCell | None) -> None:
    """Brings the run file up to date with the savepoint that has just been taken."""
    assert cell is not None and recorder.current is not None
    record = recorder.current.record
    fields: dict[str, object] = {"arguments": known_keys.hide_arguments(cell.inputs.command_line.words),
                                 "variables": sorted(record.encode_variables()),
                                 "prefixes": sorted(record.prefixes)}
    fields["variable_digests"] = {name: restarts.digest_variable(value, cell.inputs.command_line.job)
                                  for name, (value, _) in record.encode_variables().items()}
    if moved_folder.relocated:
        fields["checkouts"] = list(moved_folder.relocated)[-FOLDERS_MAX:]
        if not os.path.isdir(file.record.get("working_folder", file.record["folder"])):
            fields["working_folder"] = mark.script_folder
    _update(file, **fields)
    if time.time_ns() - file.record.get("started_ns", 0) > OFFER_NS:
        withdraw_offer(file)


def _update(file: RunFile, **fields: object) -> None:
    try:
        file.update(**fields)
    except OSError as error:
        report(message("run-file-not-updated", path=file.name, why=error))


def note_submission(file: RunFile, is_restart: bool) -> None:
    """Records which job and launcher have started the attempt that is about to run."""
    if any(name in os.environ for name in restarts.VARIABLES):
        _update(file, submission=restarts.describe_submission(is_restart))


def note_command(file: RunFile, step: Step, has_continued: bool) -> None:
    """Records the command of a step that is about to run, unless the user has declined its changes."""
    if has_continued and continue_options.AS_SAVED in continue_options.chosen():
        return
    command = job.read_json(step_command.path_of(step.attempt, step.path))
    if command is None:  # its parent has started it, or the job has ended
        return
    _update(file, command=command)


def withdraw_offer(file: RunFile) -> None:
    """Makes --apply refer to this run, and no longer to the one in whose place it has started."""
    if command := file.record.get("command"):
        _update(file, command=command | {"instead_of": ""})


def require_same_arguments(script: Script, file: RunFile) -> None:
    """Raises Refused for other arguments. It is for a script that cannot pass them on to its ranks."""
    if continue_options.AS_SAVED in continue_options.chosen():
        return
    saved = CommandLine(file.record["arguments"], file.record.get("job", {}))
    if saved.spelled_as(arguments.given) != script.arguments:
        raise Refused(message("run-has-other-arguments",
                              arguments=shlex.join(arguments.masked(saved.words)) or "none",
                              start_over=message("start-over-or-separately", path=file.pattern)))
