"""Where the ranks of a job on several hosts are, what those hosts share, and what is lost without that."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from dataclasses import dataclass

from reitos.wording.messages import message

# Any other type may be shared.
LOCAL_TYPES = re.compile(r"ext[234]|xfs|btrfs|zfs|f2fs|bcachefs|tmpfs|ramfs|overlay")


def undo_folder(step: str) -> str:
    """The undo logs must outlast a host, and rank 0 reads them all."""
    return f"{step}.ranks/undo"


def _find_mount(path: str) -> tuple[str, str]:
    """Returns the mount point and the type. The path is resolved, and need not exist."""
    point, kind = "", ""
    with open("/proc/self/mounts", errors="surrogateescape") as mounts:
        for _, escaped, each_kind, *_ in map(str.split, mounts):
            each = re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), escaped)
            if os.path.join(path, "").startswith(os.path.join(each, "")) and len(each) >= len(point):
                point, kind = each, each_kind
    return point, kind


def is_local(path: str) -> bool:
    return bool(LOCAL_TYPES.fullmatch(_find_mount(path)[1]))


def is_private(path: str, shared: str) -> bool:
    """Whether other hosts cannot reach it. They reach `shared`, which may be a volume or an exported disk."""
    return is_local(path) and _find_mount(path) != _find_mount(shared)


@dataclass(frozen=True)
class Place:
    """Of one rank."""

    machine: str  # ranks with the same one see the same processes and disks
    data: str
    mirror: str  # empty if it has none
    has_private_mirror: bool


def name_machine() -> str:
    with open("/proc/sys/kernel/random/boot_id") as file:
        return f"{file.read().strip()} {os.uname().nodename}"  # containers share the ID


def find_place(data: str, mirror: str, step: str) -> Place:
    has_private_mirror = os.path.isabs(mirror) and is_private(os.path.realpath(mirror), os.path.realpath(step))
    return Place(name_machine(), data, mirror, has_private_mirror)


@dataclass(frozen=True)
class Hosts:
    places: list[Place]  # by rank; empty if there is only one launcher
    shared: str  # a resolved path in the job's folder; empty if they do not share that

    def first_beside(self, rank: int) -> int:
        """Returns the lowest rank on the same machine."""
        machines = [place.machine for place in self.places]
        return machines.index(machines[rank]) if machines else 0

    def count_nodes(self) -> int:
        """Returns the number of hosts. Nodes with data folders of their own may be on one machine."""
        return len({(place.machine, place.data) for place in self.places})

    def all_reach(self, paths: Iterable[str]) -> bool:
        """Returns whether there are several hosts, and all of them see these resolved paths."""
        if not self.shared or self.count_nodes() < 2:
            return False
        return not any(is_private(folder, self.shared) for folder in set(map(os.path.dirname, paths)))

    def describe_gap(self) -> str:
        """Empty if the job continues wherever its ranks are placed."""
        if not self.shared:
            return message("hosts-lack-shared-folder")
        if self.count_nodes() == 1:
            return ""
        mirrors = {place.mirror for place in self.places}
        servers = {place.machine for place in self.places if place.has_private_mirror}  # one may export it
        if len(mirrors) > 1 or "" in mirrors or len(servers) > 1:
            return message("hosts-lack-shared-mirror")
        return ""
