"""How this process was launched, and whether that fits the job's earlier attempts."""

from __future__ import annotations

import contextlib
import glob
import json
import os
from dataclasses import dataclass, field, replace

from reitos import script
from reitos.script.common import run_file
from reitos.script.common.job import Attempt
from reitos.script.common.step import Step
from reitos.wording import losses
from reitos.wording.messages import message

VARIABLE = "REITOS_RANK"  # the Job of a task (tasks.py), or of a rank that its parent has started
RESTARTS_PER_RETURN = 1_000_000  # keeps a return from the queue apart from the launcher's next restart
RESTARTS_PER_FAILED_LOAD = 100_000  # likewise


def _number(variable: str) -> int:
    text = os.environ.get(variable, "")
    return int(text) if text.isdecimal() else 0


@dataclass(frozen=True)
class Job:
    rank: int
    size: int
    restarts: int  # by the launcher, whose store outlives them
    port: int  # of that store
    obstacle: str  # why the job cannot be saved at all; it completes "because"
    host: str = "127.0.0.1"  # of the launcher's store
    spans_hosts: bool = False  # or may: no one launcher watches all ranks, and each reports its own end
    is_first_on_host: bool = False
    folder: str = ""  # where the ranks meet, if their parent has started them
    is_repeated: bool = False  # that parent has started them before
    start_over: str = ""  # what to delete so that it does
    launcher: str = "parent"  # or "torchrun", "srun", "mpirun", "deepspeed" or "elastic"
    local_rank: int = -1  # among the ranks of its host; by default, all ranks are on one
    task_port: int = 0  # of task_store.py, under srun and mpirun; `port` is then 0
    secret: str = field(default="", repr=False)  # admits a task to that store

    def __post_init__(self) -> None:
        if self.local_rank < 0:
            object.__setattr__(self, "local_rank", self.rank)


def find(returns: int = 0, failed_loads: int = 0) -> Job | None:
    """Returns None for a process that runs alone, without torchrun.

    `returns` is how often this process has stepped aside, and `failed_loads` how often it has replaced itself
    after a savepoint did not load. The launcher notices neither.
    """
    if described := os.environ.pop(VARIABLE, ""):
        job = Job(**json.loads(described))
        return replace(job, restarts=job.restarts + failed_loads * RESTARTS_PER_FAILED_LOAD)
    size, rank = _number("WORLD_SIZE"), _number("RANK")
    port, obstacle = _number("MASTER_PORT"), ""
    local_rank = _number("LOCAL_RANK")
    has_store = os.environ.get("TORCHELASTIC_USE_AGENT_STORE") == "True" and 0 < port < 1 << 16
    if size == 0 or (size == 1 and not has_store):
        return None
    if not has_store:
        obstacle = message("ranks-without-launcher")
    elif _number("LOCAL_WORLD_SIZE") != size:
        return Job(rank, size, 0, port, "", host=os.environ.get("MASTER_ADDR", ""), spans_hosts=True,
                   is_first_on_host=local_rank == 0, launcher="torchrun", local_rank=local_rank)
    restarts = _number("TORCHELASTIC_RESTART_COUNT") + returns * RESTARTS_PER_RETURN
    restarts += failed_loads * RESTARTS_PER_FAILED_LOAD
    return Job(rank, size, restarts, port, obstacle, launcher="torchrun", local_rank=local_rank)


def describe_exits(intact: str, pattern: str) -> str:
    """The end of a refusal. intact: a run file that has a savepoint, if any does."""
    load = message("load-saved-variable", path=os.path.relpath(intact)) if intact else ""
    return losses.join([load, message("start-run-over", path=pattern)], " ")


def describe_other_size(saved: int, size: int, intact: str, pattern: str) -> str:
    return message("rank-count-differs", saved=saved, ranks="ranks" if saved > 1 else "rank", size=size,
                   advice=describe_exits(intact, pattern))


def has_saved(path: str) -> bool:
    with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
        record = run_file.parse(file.read(run_file.BYTES_MAX))
        return bool(record and record["saved_on"])
    return False


def has_any_rank_saved(step: str) -> bool:
    return any(map(has_saved, glob.glob(f"{glob.escape(step)}.*resume")))


def is_first_to_refuse(step: Step, job: Job | None) -> bool:
    """One rank says why, however often the launcher restarts them."""
    if job and job.task_port:  # each task may have an attempt of its own
        return script.is_news("refused")
    try:
        return Attempt(step.attempt).is_first(f"{os.path.basename(step.path)}.refused")
    except OSError:
        return True
