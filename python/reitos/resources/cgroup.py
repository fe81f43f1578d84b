"""The memory limits of this process's control groups, version 1 or 2. All sizes are bytes."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple


class Group(NamedTuple):
    folder: Path
    is_v2: bool
    limit: int


def limited_groups(root: Path = Path("/")) -> Iterator[Group]:
    """This process's control group and its ancestors, as far as they have a memory limit."""
    try:
        membership = os.fsdecode((root / "proc/self/cgroup").read_bytes())
    except FileNotFoundError:  # Linux without control groups
        return
    for line in membership.splitlines():
        _, controllers, group = line.split(":", 2)
        is_v2 = not controllers
        if not is_v2 and "memory" not in controllers.split(","):
            continue
        mount = root / "sys/fs/cgroup" / ("" if is_v2 else "memory")
        leaf = Path(group.lstrip("/"))
        for folder in (mount / level for level in (leaf, *leaf.parents)):
            try:
                limit = int((folder / ("memory.max" if is_v2 else "memory.limit_in_bytes")).read_text())
            except (OSError, ValueError):
                continue  # "max", or a level that this container does not see
            yield Group(folder, is_v2, limit)


def memory_limit(root: Path = Path("/")) -> int:
    """The memory that this process may use: the host's, or the smallest limit of its groups."""
    host = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return min([host, *(group.limit for group in limited_groups(root))])
