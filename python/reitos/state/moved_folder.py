"""Finds the working directory again if it, or a folder above it, was renamed after the last save."""

from __future__ import annotations

import collections
import contextlib
import os
from typing import Any

ENTRIES_MAX = 50_000  # of the search


def identity() -> tuple[int, int] | None:
    try:
        status = os.stat(".")
    except OSError:
        return None
    return status.st_dev, status.st_ino


def search(lost: str, wanted: tuple[int, int]) -> str | None:
    """Breadth-first, from the nearest folder above `lost` that still exists."""
    while not os.path.isdir(lost):
        lost = os.path.dirname(lost)
    todo, budget = collections.deque([lost]), ENTRIES_MAX
    while todo and budget > 0:
        with contextlib.suppress(OSError), os.scandir(todo.popleft()) as entries:
            for entry in entries:
                budget -= 1
                if entry.name.startswith(".") or not entry.is_dir(follow_symlinks=False):
                    continue
                status = entry.stat(follow_symlinks=False)
                if (status.st_dev, status.st_ino) == wanted:
                    return entry.path
                if status.st_dev == wanted[0]:
                    todo.append(entry.path)
    return None


def follow(state: dict[str, Any]) -> list[str]:
    """Updates the paths in the ambient state. Returns sentences for the user."""
    old, wanted = state.get("folder"), state.get("folder_identity")
    if not old or not wanted or os.path.isdir(old) or not (new := search(old, wanted)):
        return []
    state["folder"], note = new, f"The working directory {old} was renamed to {new}."
    while os.path.basename(old) == os.path.basename(new):  # to the folder that was itself renamed
        parents = os.path.dirname(old), os.path.dirname(new)
        if os.path.isdir(parents[0]):
            break
        old, new = parents

    def moved(path: str) -> str:
        return new + path[len(old):] if (path + os.sep).startswith(old + os.sep) else path

    if "path" in state:
        state["path"] = [moved(path) for path in state["path"]]
    if "elsewhere" in state:
        state["elsewhere"] = {name: moved(file) for name, file in state["elsewhere"].items()}
    return [note]
