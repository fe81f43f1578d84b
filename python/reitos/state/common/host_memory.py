"""How much host memory this process may still allocate. All sizes are bytes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from reitos.resources import cgroup

RESERVE = 0.1  # fraction of each limit that is left for other allocations
# usage, and the reclaimable part of usage in memory.stat
CGROUP_V1 = "memory.usage_in_bytes", "total_inactive_file"
CGROUP_V2 = "memory.current", "inactive_file"


def read_counters(path: Path) -> dict[str, int]:
    rows = (line.split() for line in path.read_text().splitlines())
    return {row[0].rstrip(":"): int(row[1]) for row in rows}


def cgroup_limits(root: Path, all_cache: bool = False) -> Iterator[tuple[int, int]]:
    """(limit, free) of this process's control group and of each ancestor that has a limit. `all_cache`:
    recently used page cache counts as free too."""
    for group in cgroup.limited_groups(root):
        usage_file, cache = CGROUP_V2 if group.is_v2 else CGROUP_V1
        try:
            used = int((group.folder / usage_file).read_text())
            counters = read_counters(group.folder / "memory.stat")
        except (OSError, ValueError):
            continue  # some sandboxes show only the limit
        used -= counters.get(cache, 0)
        used -= counters.get(cache.replace("inactive", "active"), 0) if all_cache else 0
        yield group.limit, group.limit - used


def available(root: Path = Path("/"), all_cache: bool = False) -> int:
    """The smallest free amount among the host and the control groups, less a reserve."""
    host = read_counters(root / "proc/meminfo")
    limits = [(host["MemTotal"] << 10, host["MemAvailable"] << 10), *cgroup_limits(root, all_cache)]
    host_total = limits[0][0]
    return max(0, min(int(free - min(limit, host_total) * RESERVE) for limit, free in limits))


def free_share(root: Path = Path("/")) -> float:
    """The smallest fraction that is free or page cache, among the host and the control groups."""
    host = read_counters(root / "proc/meminfo")
    groups = (free / max(limit, 1) for limit, free in cgroup_limits(root, all_cache=True))
    return min([host["MemAvailable"] / host["MemTotal"], *groups])


def own_mib() -> int:
    """What this process holds, apart from mapped files, which Linux can read again."""
    with open("/proc/self/status", "rb") as file:
        sizes = [line.split()[1] for line in file if line.startswith((b"RssAnon:", b"RssShmem:", b"VmSwap:"))]
    return sum(map(int, sizes)) >> 10
