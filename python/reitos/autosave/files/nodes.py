"""What a path names: a file, a folder or a symbolic link. No function here follows a link."""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

FILE, FOLDER, LINK, SPECIAL = "file", "folder", "link", "special"

_mount_points: dict[int, str] = {}


@dataclass(frozen=True)
class Node:
    kind: str
    mode: int = 0
    inode: str = ""  # of a file; see inode_of()
    size: int = 0
    mtime_ns: int = 0
    target: str = ""  # of a link


def inode_of(path: str, device: int, number: int) -> str:
    """Names the file system by its mount point, because device numbers differ between boots and hosts."""
    if device not in _mount_points:
        folder = os.path.dirname(path)
        while _device(folder) is None:  # it has been removed since
            path, folder = folder, os.path.dirname(folder)
        top = path
        while top != os.sep and _device(os.path.dirname(top)) == device:
            top = os.path.dirname(top)
        # In an overlay, a file has another device than its folder, and `top` is the file.
        _mount_points[device] = top if top != path else f"device {device}"
    return f"{number} {_mount_points[device]}"


def _device(path: str) -> int | None:
    try:
        return os.stat(path).st_dev
    except OSError:
        return None


def node_at(path: str) -> Node | None:
    """The path must be absolute, with no link among its folders."""
    try:
        status = os.lstat(path)
    except OSError:
        return None
    if stat.S_ISLNK(status.st_mode):
        return Node(LINK, target=os.readlink(path))
    return node_of(path, status.st_mode, status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns)


def node_of(path: str, mode: int, device: int, number: int, size: int, mtime_ns: int) -> Node:
    """Takes the status that a path has or had, unless that is a link's."""
    if stat.S_ISREG(mode):
        return Node(FILE, stat.S_IMODE(mode), inode_of(path, device, number), size, mtime_ns)
    return Node(FOLDER if stat.S_ISDIR(mode) else SPECIAL, stat.S_IMODE(mode))


def survey(paths: Iterable[str]) -> dict[str, Node | None]:
    """A path whose folder has become a link names nothing: the file behind it is another one."""
    is_real: dict[str, bool] = {}
    found = {}
    for path in paths:
        folder = path.rpartition(os.sep)[0] or os.sep
        if folder not in is_real:
            is_real[folder] = os.path.realpath(folder) == folder
        found[path] = node_at(path) if is_real[folder] else None
    return found


def is_folder(node: Node | None) -> bool:
    return node is not None and node.kind == FOLDER


def is_real_folder(path: str) -> bool:
    """Returns False for a link to a folder."""
    return os.path.isdir(path) and not os.path.islink(path)


def delete(real: str) -> None:
    """Removes a file, or a folder with its contents."""
    if is_real_folder(real):
        shutil.rmtree(real)
    else:
        os.unlink(real)


def with_parents(path: str) -> list[str]:
    """Returns the path and the folders above it, innermost first, without the root."""
    found = []
    while path:
        found.append(path)
        path = path.rpartition("/")[0]
    return found


def walk(top: str) -> Iterator[str]:
    """Yields the paths below a folder, each folder before its entries."""
    for folder, folders, files in os.walk(top):
        for name in folders + files:
            yield os.path.join(folder, name)


def os_error(number: int, path: str) -> OSError:
    return OSError(number, os.strerror(number), path)


def free_bytes(path: str) -> int:
    """On the file system that holds `path`, or would hold it."""
    while not os.path.isdir(path):
        path = os.path.dirname(path)
    status = os.statvfs(path)
    return status.f_bavail * status.f_frsize if status.f_blocks else 1 << 62  # some report no size
