"""Recognizes a task of `srun`, `mpirun` or `deepspeed` by its environment. roll_call.py makes it a rank.

The innermost launcher counts: mpirun starts its daemons with srun, and either may start torchrun or
deepspeed. The batch script itself is no task, although it has SLURM_NTASKS and SLURM_PROCID. Every Python of a
job imports this.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import NamedTuple

from reitos.script.common import callers


class Variables(NamedTuple):
    """The names with which one launcher describes a task."""

    size: str
    rank: str
    local_rank: str
    local_size: str
    launch: tuple[str, ...]  # they tell one start of the launcher from another


OPEN_MPI = Variables("OMPI_COMM_WORLD_SIZE", "OMPI_COMM_WORLD_RANK", "OMPI_COMM_WORLD_LOCAL_RANK",
                     "OMPI_COMM_WORLD_LOCAL_SIZE", ("PMIX_NAMESPACE", "OMPI_MCA_orte_precondition_transports"))
MPICH = Variables("PMI_SIZE", "PMI_RANK", "MPI_LOCALRANKID", "MPI_LOCALNRANKS", ())
SLURM = Variables("SLURM_STEP_NUM_TASKS", "SLURM_PROCID", "SLURM_LOCALID", "SLURM_STEP_TASKS_PER_NODE",
                  ("SLURM_JOB_ID", "SLURM_STEP_ID", "SLURM_RESTART_COUNT"))
DEEPSPEED = Variables("WORLD_SIZE", "RANK", "LOCAL_RANK", "LOCAL_SIZE", ("MASTER_ADDR", "MASTER_PORT"))
# Only if torchrun does not share its store. PyTorch 2.16 lets a host join an elastic job only then.
ELASTIC = DEEPSPEED._replace(local_size="LOCAL_WORLD_SIZE")
LAUNCHERS = {OPEN_MPI: "mpirun", MPICH: "mpirun", SLURM: "srun", DEEPSPEED: "deepspeed", ELASTIC: "elastic"}


@dataclass(frozen=True)
class Task:
    launcher: str  # a value of LAUNCHERS
    rank: int
    size: int
    local_rank: int
    is_on_one_host: bool
    launch: str  # the same for the tasks that were started together; empty if the launcher does not say


def _read_number(name: str) -> int:
    """Returns -1 if the variable is missing or is no number."""
    text = os.environ.get(name, "")
    return int(text) if text.isdecimal() else -1


def find_variables() -> Variables | None:
    """Returns those of the launcher that has started this process as one of several, if any has."""
    if os.environ.get("TORCHELASTIC_USE_AGENT_STORE") == "False":
        variables = ELASTIC
    elif "CROSS_SIZE" in os.environ and DEEPSPEED.local_size in os.environ:
        variables = DEEPSPEED
    elif OPEN_MPI.size in os.environ:
        variables = OPEN_MPI
    elif MPICH.local_size in os.environ or SLURM.size not in os.environ:  # `srun --mpi=pmi2` sets PMI_SIZE too
        variables = MPICH
    else:
        variables = SLURM
    return variables if _read_number(variables.size) > 1 else None


def _find_mpiexec_address() -> str:
    """Returns the address of MPICH's mpiexec, which only the command line of its proxy has, or ""."""
    for process in callers.ancestors(os.getpid()):
        words = os.fsdecode(callers.read_entry(process.pid, "cmdline")).split("\0")
        if words[0].endswith("pmi_proxy") and "--control-port" in words[:-1]:
            return words[words.index("--control-port") + 1]
    return ""


def find() -> Task | None:
    """Returns None unless this process is one of several tasks."""
    variables = find_variables()
    if variables is None or ("TORCHELASTIC_RUN_ID" in os.environ and variables is not ELASTIC):
        return None
    if variables is SLURM and "SLURM_PTY_PORT" in os.environ:  # only one task has the user's terminal
        return None
    rank = _read_number(variables.rank)
    size = _read_number(variables.size)
    if not 0 <= rank < size:
        return None
    world_size = _read_number("WORLD_SIZE")
    if world_size == 1:
        return None
    if "RANK" in os.environ and world_size not in (-1, size):  # the task has started ranks of its own
        return None
    launch = " ".join(os.environ.get(name, "") for name in variables.launch).strip()
    if variables is MPICH:
        launch = _find_mpiexec_address()
    return Task(LAUNCHERS[variables], rank, size, _read_number(variables.local_rank),
                _read_number(variables.local_size) == size, launch)
