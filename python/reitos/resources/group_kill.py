"""Finds out whether a lack of memory kills another process together with this one.

Linux kills a whole control group of version 2, with those below it, if its `memory.oom.group` is 1. Kubernetes
sets that for each container. Slurm's OOMKillStep ends all processes of a job step, under either version.
"""

from __future__ import annotations

import os
from pathlib import Path, PurePosixPath


def _read_group(root: Path, process: int | str) -> PurePosixPath | None:
    """Returns a process's control group of version 2, as this process sees it, or None if it is unknown."""
    try:
        lines = os.fsdecode((root / f"proc/{process}/cgroup").read_bytes()).splitlines()
    except OSError:
        return None
    return next((PurePosixPath(line.removeprefix("0::")) for line in lines if line.startswith("0::")), None)


def _is_killed_whole(root: Path, group: PurePosixPath) -> bool:
    try:
        return (root / f"sys/fs/cgroup{group}/memory.oom.group").read_bytes().strip() == b"1"
    except OSError:  # it has no memory controller, or this container does not see that level
        return False


def includes(pid: int, root: Path = Path("/")) -> bool:
    """Returns whether that process may be killed with this one. If its group is unknown, it counts as ours."""
    if os.environ.get("SLURM_OOM_KILL_STEP") == "1":
        return True
    ours = _read_group(root, "self")
    if ours is None:
        return False
    theirs = _read_group(root, pid) or ours
    if ".." in theirs.parts:  # it is outside this container
        return False
    return any(_is_killed_whole(root, group) for group in (ours, *ours.parents) if theirs.is_relative_to(group))
