"""Finds the working directory again if it, or a folder above it, was renamed after the last save."""

from __future__ import annotations

import contextlib
import os
from typing import Any

from reitos.state.common.disk_walk import DiskWalk
from reitos.state.process import traits
from reitos.wording.messages import message

ENTRIES_MAX = 50_000  # of the search

carried: tuple[str, str] | None = None  # the old and new folder of the files that a mirror has brought
relocated: dict[str, str] = {}  # from each earlier checkout of a run with --name to the present one


def start_folder() -> str:
    """Where this process started, which is the notebook's folder; empty without a shell."""
    return getattr(traits.shell_now(), "starting_dir", "")


def identity() -> tuple[int, int, str] | None:
    try:
        status = os.stat(".")
    except OSError:
        return None
    return status.st_dev, status.st_ino, start_folder()


def is_below(path: str, folder: str) -> bool:
    return (path + os.sep).startswith(folder.rstrip(os.sep) + os.sep)


def after_arrival(path: str) -> str:
    """Where a file of the version that is being loaded is on this machine."""
    if carried is None or not is_below(path, carried[0]):
        return path
    return carried[1].rstrip(os.sep) + path.removeprefix(carried[0].rstrip(os.sep))


def after_move(path: str) -> str:
    """Returns where an input or a module is now. Unlike an output, it is in a named run's present checkout."""
    for old in sorted(relocated, key=len, reverse=True):
        if is_below(path, old):
            return relocated[old] + path.removeprefix(old)
    return after_arrival(path)


def after_rename(path: str) -> str:
    """Returns where an output is now, if the checkout of a named run has been renamed."""
    for old in relocated:
        if is_below(path, old) and not os.path.isdir(old):
            return after_move(path)
    return path


def _relocate(state: dict[str, Any]) -> None:
    """Takes the code from the present checkout. The run stays in its working directory if that still exists."""
    if "path" in state:
        state["path"] = [after_move(path) for path in state["path"]]
    if "elsewhere" in state:
        state["elsewhere"] = {name: after_move(file) for name, file in state["elsewhere"].items()}
    if not os.path.isdir(state["folder"]):
        state["folder"] = after_move(state["folder"])


def inode_of(path: str) -> int | None:
    try:
        return os.stat(path).st_ino
    except OSError:
        return None


def beside_notebook(old: str, inode: int, old_start: str) -> str | None:
    """The folder that has the place of `old` relative to the notebook, if the two moved together."""
    start = start_folder()
    # A kernel whose folder is gone starts in one above it.
    if not old_start or not start or is_below(old_start, start) and inode_of(start) != inode:
        return None
    new = os.path.normpath(os.path.join(start, os.path.relpath(old, old_start)))
    both_gone = not os.path.isdir(old) and not os.path.isdir(old_start) and is_below(old, old_start)
    return new if new != old and os.path.isdir(new) and (both_gone or inode_of(new) == inode) else None


def search(lost: str, device: int, inode: int) -> str | None:
    """Breadth-first, from the nearest folder above `lost` that still exists."""
    while not os.path.isdir(lost):
        lost = os.path.dirname(lost)
    devices = device, os.stat(lost).st_dev  # each machine numbers a shared file system itself
    walk = DiskWalk([lost], ENTRIES_MAX, skipped_errors=(OSError,))
    for entry in (entry for _, entries in walk for entry in entries if not entry.name.startswith(".")):
        with contextlib.suppress(OSError):
            if entry.is_dir(follow_symlinks=False) and entry.stat().st_dev in devices:
                if entry.stat().st_ino == inode:
                    return entry.path
                walk.enter(entry.path)
    return None


def follow(state: dict[str, Any]) -> list[str]:
    """Updates the paths in the ambient state. Returns sentences for the user."""
    old, wanted = state.get("folder"), state.get("folder_identity")
    if not old or not wanted:
        return []
    if relocated:
        _relocate(state)
        return [message("named-run-moved", folder=state["folder"])]
    device, inode = wanted[:2]
    old_start = wanted[2] if len(wanted) > 2 else ""  # older images have no start folder
    if inode_of(old) == inode:
        return []
    new = beside_notebook(old, inode, old_start)
    if not new and not os.path.isdir(old):
        new = search(old, device, inode)
    if not new:
        return []
    state["folder"], note = new, message("working-directory-renamed", old=old, new=new)
    while os.path.basename(old) == os.path.basename(new):  # to the folder that was itself renamed
        parents = os.path.dirname(old), os.path.dirname(new)
        if os.path.isdir(parents[0]):
            break
        old, new = parents

    def moved(path: str) -> str:
        return new + path[len(old):] if is_below(path, old) else path

    if "path" in state:
        state["path"] = [moved(path) for path in state["path"]]
    if "elsewhere" in state:
        state["elsewhere"] = {name: moved(file) for name, file in state["elsewhere"].items()}
    return [note]
