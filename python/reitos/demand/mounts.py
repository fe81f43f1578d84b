"""Which paths are on a disk that only this host, job or pod can see."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

# An unknown type counts as local, which at worst costs a needless copy.
NETWORK_TYPES = re.compile(r"nfs4?|lustre|gpfs|beegfs|ceph|cifs|smb3|panfs|wekafs|afs|9p|virtiofs|dvs|gfs2"
                           r"|ocfs2|pvfs2|autofs|fuse(?!.*overlay)(\..*)?")


class Mount(NamedTuple):
    boot: str
    device: str
    root: str
    point: str
    kind: str


def is_below(path: str, folder: str) -> bool:
    return path == folder or path.startswith(os.path.join(folder, ""))


def _parse(*files: str) -> list[Mount]:
    """Together, the files have a boot ID and then the lines of /proc/self/mountinfo."""
    boot, *lines = os.fsdecode(b"".join(Path(file).read_bytes() for file in files)).rstrip("\n").split("\n")
    mounts = []
    for line in lines:
        device, root, point = line.split(" ")[2:5]
        point = re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), point)
        mounts.append(Mount(boot, device, root, point, line.partition(" - ")[2].partition(" ")[0]))
    return mounts


def read_own() -> list[Mount]:
    return _parse("/proc/sys/kernel/random/boot_id", "/proc/self/mountinfo")


def mount_of(path: str, mounts: list[Mount]) -> Mount | None:
    """A later mount hides an earlier one at the same point."""
    return max((mount for mount in reversed(mounts) if is_below(path, mount.point)),
               key=lambda mount: len(mount.point), default=None)


class Mounts:
    """Paths are absolute and resolved. `shared`: folders that all hosts see, whatever their file system."""

    def __init__(self, cluster_folder: str, shared: Iterable[str]) -> None:
        self._own = read_own()
        self._servers = _parse(os.path.join(cluster_folder, "server-mounts"))
        self._shared = [(folder, mount_of(folder, self._own)) for folder in (cluster_folder, *shared)
                        if folder != os.sep]

    def is_shared(self, path: str) -> bool:
        mount = mount_of(path, self._own)
        if mount is not None and NETWORK_TYPES.fullmatch(mount.kind):
            return True
        return any(is_below(path, folder) and mount == its_mount for folder, its_mount in self._shared)

    def server_sees(self, path: str) -> bool:
        return self.is_shared(path) or mount_of(path, self._own) == mount_of(path, self._servers)
