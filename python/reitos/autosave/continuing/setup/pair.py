"""Starts the scratch processes of a job (scratch.py), and waits for their outcomes.

A set-up may take any time while it computes or reads. It is ended if it does neither for STALL_S, or if memory
runs out. However the wait ends, also by an interrupt, no process or file remains.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import tempfile

from reitos.autosave.continuing.setup import effects, job
from reitos.autosave.continuing.setup.job import Job, Outcome
from reitos.autosave.continuing.setup.program import CellProgram, SetUpFailed
from reitos.autosave.files import journal
from reitos.scratch.process import NO_GPU, ScratchProcess, scratch_environment
from reitos.scratch.supervisor import Ending, Limits
from reitos.state.common.user_code import Owner, owner_of_module
from reitos.state.process import environment
from reitos.wording.messages import from_record, has_code, message

MODULE = "reitos.autosave.continuing.setup.scratch"
STALL_S = 300
FAILURES = {Ending.DIED: message("set-up-died"), Ending.STALLED: message("set-up-stalled", seconds=STALL_S),
            Ending.LACKED_MEMORY: message("set-up-lacks-memory")}
SANDBOX_CODES = {"set-up-unprotected", "set-up-waits", "set-up-raised", "set-up-missed-loop", "set-up-died"}
# Importing these starts no work that a fork would break, and reads no variable that changes what they build.
NUMERICAL = "numpy", "pandas", "scipy.stats", "sklearn.base", "torch", "torch._dynamo", "torchvision"
# These read variables, such as the place of their cache, which a program may set before it imports them.
CONFIGURED = "datasets", "transformers.trainer", "lightning.pytorch", "pytorch_lightning"
THEIR_VARIABLES = re.compile("HF_|HUGGING|TRANSFORMERS_|USE_|XDG_|UNSLOTH|RANK|LOCAL_RANK")


def choose_preload(changed_variables: list[str], has_free_gpus: bool) -> list[str]:
    """Returns the large libraries of this process that both sides can share."""
    changed = [*changed_variables, *environment.capture_environment()["changed"]]
    names = list(NUMERICAL)
    if has_free_gpus:  # the others may start the driver, which a fork then cannot use
        names = ["numpy", "torch"]
    elif not any(map(THEIR_VARIABLES.match, changed)):
        names += CONFIGURED
    return [name for name in names if owner_of_module(name) is Owner.LIBRARY]


def read_hash_seed() -> str:
    """Returns the seed with which this process has started, so that sets have the saved run's order."""
    with open("/proc/self/environ", "rb") as file:
        found = re.search(rb"(?:^|\0)PYTHONHASHSEED=(\d+)", file.read())
    return found[1].decode() if found else "0"


def _environment(folder: str, has_free_gpus: bool) -> dict[str, str]:
    """Returns the environment in which the program has started. devices.py hides the GPUs in another way."""
    gpus = os.environ if has_free_gpus else environment.start["environ"]
    variables = {name: value for name, value in scratch_environment(folder).items() if name not in NO_GPU}
    variables |= {name: gpus[name] for name in NO_GPU if name in gpus}
    return variables | {"PYTHONHASHSEED": read_hash_seed(), "HYDRA_FULL_ERROR": "1"}  # Hydra would hide errors


def run_sides(work: Job, directory: str) -> dict[str, Outcome]:
    """Runs a job in `directory`, and returns an outcome for each side. Raises SetUpFailed and OSError."""
    if work.known:  # the names of temporary files must stay the same
        folder = work.known.folder
        os.mkdir(folder, 0o700)
    else:
        folder = os.path.realpath(tempfile.mkdtemp(prefix="reitos-"))
    variables = _environment(folder, work.has_free_gpus)
    if work.real:
        journal.add_library(variables)
    try:
        process = ScratchProcess(MODULE, (work, directory), folder, Limits(STALL_S),
                                 files=work.control.image + work.edited.image,
                                 variables=variables)
        with contextlib.closing(process):
            report, outcomes = process.finish()
    finally:
        shutil.rmtree(folder, ignore_errors=True)  # unless the supervisor has done so
    if report.ending is not Ending.FINISHED:
        raise SetUpFailed(FAILURES[report.ending], may_be_sandbox=report.ending is Ending.STALLED)
    return dict(outcomes)


def require_control(control: Outcome) -> None:
    """Raises SetUpFailed unless there is something to compare the edited side with."""
    if not control.is_usable():
        why = from_record(control.failure)  # the saved run has got past that place
        raise SetUpFailed(why, may_be_sandbox=has_code(why, SANDBOX_CODES))


def require_edited(control: Outcome, edited: Outcome) -> None:
    """Raises SetUpFailed unless the edited side has shown what the edit does."""
    if edited.failure:
        why = from_record(edited.failure)
        reaches_outside = any([edited.denied, edited.skipped - control.skipped,
                               effects.list_changed(control, edited)])
        raise SetUpFailed(why, is_caused_by_edit=True,
                          may_be_sandbox=reaches_outside and has_code(why, SANDBOX_CODES))
    if edited.sent != control.sent:
        raise SetUpFailed(message("set-up-needs-other-ranks"), is_caused_by_edit=True)


def run(work: Job, directory: str) -> tuple[Outcome, Outcome]:
    """Runs both sides in the sandbox, and returns their outcomes in order. Raises SetUpFailed and OSError."""
    outcomes = run_sides(work, directory)
    control = work.known or outcomes[job.CONTROL]
    edited = outcomes[job.EDITED]
    is_hindered = any([control.denied, control.skipped, work.gpus, not control.folder])
    if isinstance(work.control.program, CellProgram) and not control.is_usable() and not is_hindered:
        raise SetUpFailed(from_record(control.failure))  # these cells cannot be replayed anywhere
    require_control(control)
    require_edited(control, edited)
    if control.lacks_input:
        if failure := outcomes[job.VARIED].failure:
            raise SetUpFailed(from_record(failure))
        edited.varied = outcomes[job.VARIED].differences
    return control, edited
