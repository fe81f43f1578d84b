"""How a job has started one of its steps. Run files and the records of finished steps store it as "command"."""

from __future__ import annotations

import hashlib
import json
import os
import re
import time
from dataclasses import asdict, dataclass, field
from typing import Any

from reitos.resources import job_values, known_keys
from reitos.script.common import job
from reitos.script.common.invocation import Invocation
from reitos.script.common.job import Attempt

RANK_ARGUMENT = re.compile(r"--local[-_]rank=\d+")
SUFFIX = ".command"  # of a step's file in the attempt's folder
# MPI's launchers, and the logins through which they reach a node, give these another value on each node.
OF_ONE_NODE = re.compile(r"MPI_LOCAL(RANKID|NRANKS)|MPICH_INTERFACE_HOSTNAME|DBUS_SESSION_BUS_ADDRESS"
                         r"|(HYDI|MPIR_CVAR|I_MPI|MV2|PALS|ORTE|PRTE|SSH|XDG_SESSION)_\w+")

# Seconds since 1970, or a date that starts with its year, perhaps with a time of day.
TIME_STAMP = re.compile(r"(?<!\d)(1\d{9}|20\d\d(?:[-_.]?\d\d){2}(?:[-_T ]?\d\d(?:[-_:.]?\d\d){1,2})?)(?!\d)")
RECENT_S = 3600  # a job script may read the clock some time before it starts the step


def digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()[:10]


def _is_present_time(text: str) -> bool:
    if not TIME_STAMP.fullmatch(text):
        return False
    digits = re.sub(r"\D", "", text)
    form = "%s" if text.startswith("1") else "%Y%m%d%H%M%S"
    first, last = (time.strftime(form, time.localtime(time.time() - ago)) for ago in (RECENT_S, 0))
    return first[:len(digits)] <= digits <= last


def differ_only_by_clock(saved: list[str], present: list[str]) -> bool:
    """Returns whether two lists of arguments are equal, except where `present` has the present time.

    Any other date may be a setting, as in a sweep over days.
    """
    old, new = (TIME_STAMP.split("\0".join(words)) for words in (saved, present))
    return len(old) == len(new) and all(a == b or _is_present_time(b) for a, b in zip(old, new, strict=True))


def _is_of_one_node(name: str) -> bool:
    """Returns whether a variable would keep the ranks of several torchruns from naming their step alike."""
    if "TORCHELASTIC_RUN_ID" not in os.environ:
        return False
    if os.environ.get("LOCAL_WORLD_SIZE") == os.environ.get("WORLD_SIZE"):
        return False
    return bool(OF_ONE_NODE.fullmatch(name))


@dataclass
class StepCommand:
    program: list[str]  # its kind, its file or module, and its working directory
    arguments: list[str]
    variables: dict[str, list[str]]  # that the job has set: digests of the value, with and without `job`
    job: job_values.Values
    exact: str  # a digest of all that, which earlier releases used as the step's name
    attempt: str
    position: int = 0  # among the different commands for this program in the attempt
    first_job: job_values.Values = field(default_factory=dict)  # in which the run started
    instead_of: str = ""  # the name of an unfinished run that the user may have meant to continue

    @classmethod
    def of_this_process(cls, called: Invocation, attempt: Attempt, as_released: bool = False) -> StepCommand:
        """Returns the present command. `as_released` counts a node's own variables, as earlier releases did."""
        arguments = [word for word in called.arguments if not RANK_ARGUMENT.fullmatch(word)]
        own = {name: os.environ[name] for name in attempt.own_variables()
               if not job_values.PLACEMENT.fullmatch(name)}
        if not as_released:
            own = {name: value for name, value in own.items() if not _is_of_one_node(name)}
        exact = digest([called.kind, called.target, arguments, os.getcwd(), own])
        values = job_values.present()
        program = [called.kind, called.target, os.getcwd()]
        if job.is_named(attempt.folder):
            values[attempt.settings["folder"]] = "checkout"
            program = [job_values.generalize(part, values) for part in program]
        variables = {name: [digest(value), digest(job_values.generalize(value, values))]
                     for name, value in own.items()}
        return cls(program, known_keys.hide_arguments(arguments), variables, values,
                   exact, attempt.path, first_job=values)

    @classmethod
    def decode(cls, fields: Any) -> StepCommand | None:
        """Returns None for a record that is damaged, or that an earlier release has written."""
        try:
            command = cls(**fields)
            command.arguments = known_keys.hide_arguments(command.arguments)  # an earlier release hid less
            command.general_digest()
        except (TypeError, AttributeError, LookupError):
            return None
        return command

    def encode(self) -> dict[str, Any]:
        return asdict(self)

    def general_digest(self) -> str:
        """Returns a digest that is the same in the next job."""
        variables = {name: digests[1] for name, digests in self.variables.items()}
        return digest([self.program, job_values.generalize_arguments(self.arguments, self.job), variables])

    def has_job_values(self) -> bool:
        """Returns whether the next job would give an argument or a variable another value."""
        if any(exact != general for exact, general in self.variables.values()):
            return True
        return job_values.generalize_arguments(self.arguments, self.job) != self.arguments

    def arguments_as_in(self, other: StepCommand) -> list[str]:
        """Returns the arguments as the other's job would have spelled them."""
        return job_values.translate(self.arguments, self.job, other.arguments, other.job)

    def other_variables(self, other: StepCommand) -> list[str]:
        """Returns the names of the variables that the two commands set differently."""
        names = [name for name in sorted(self.variables | other.variables) if not _is_of_one_node(name)]
        return [name for name in names
                if set(self.variables.get(name, ())).isdisjoint(other.variables.get(name, ()))]

    def job_ids(self) -> set[str]:
        return {value for value, kind in self.job.items() if kind == "job"}


def path_of(attempt: str, step: str) -> str:
    """Returns the file in which an attempt keeps its command for a step, and for the steps that equal it."""
    return f"{attempt}/{name_of(step)}{SUFFIX}"


def name_of(path: str) -> str:
    """Returns "train-0123456789" for the path of any file of that step, or of an equal one."""
    stem, _, rest = os.path.basename(path).partition("-")
    return f"{stem}-{rest[:10]}"
