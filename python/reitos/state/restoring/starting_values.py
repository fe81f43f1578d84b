"""Applies the notebook's own changes of sys.path, the environment and the working directory to the values with
which this process started. It is a three-way merge, whose base is the start of the process that saved."""

from __future__ import annotations

import hashlib
import os
import re
from typing import Any

from reitos.state.common.restored import abridged
from reitos.state.process import environment, moved_folder, scratch_folders, secret_values
from reitos.wording.messages import message

SEPARATORS = ": "  # in search paths and in lists of options
LEASED = "CUDA_VISIBLE_DEVICES"  # its starting value follows the kernel's leases

Origin = tuple[str, int, int]  # a starting value's digest, and its span in the notebook's value (-1: none)


def _digest(name: str, value: str) -> str:
    if secret_values.is_secret_variable(name, value):
        return ""
    return hashlib.sha256(os.fsencode(value)).hexdigest()[:16]


def _origin(name: str, value: str) -> Origin:
    start = environment.start["environ"].get(name, "")
    separators = SEPARATORS if start else os.pathsep
    found = re.search(f"(?<![^{separators}]){re.escape(start)}(?![^{separators}])", value)
    if found and value and (start or found.start() in (0, len(value))):
        return _digest(name, start), found.start(), found.end()
    return _digest(name, start), -1, -1


def capture() -> dict[str, Any]:
    """The base of the merge, for what the notebook has changed."""
    base: dict[str, Any] = {}
    if environment.capture_path() is not None:
        base["path"] = [entry for entry in environment.start["path"] if isinstance(entry, str)]
    captured = environment.capture_environment()
    if changed := {**captured["changed"], **dict.fromkeys(captured["removed"], "")}:
        base["environment"] = {name: _origin(name, value) for name, value in changed.items() if name != LEASED}
    if folders := scratch_folders.capture():
        base["scratch"] = folders
    return base


def merge_path(base: list[str], saved: list[str], start: list[str]) -> list[str]:
    """Added entries stay in front, at the end, or else after the entry that they followed."""
    if base == start:
        return saved
    import difflib  # a plain kernel starts without it
    blocks = difflib.SequenceMatcher(None, base, saved, autojunk=False).get_matching_blocks()
    inherited = [block.b + n for block in blocks for n in range(block.size)]
    removed = set(base).difference(saved[n] for n in inherited)
    merged, position = [entry for entry in start if entry not in removed], 0
    for n, entry in enumerate(saved):
        if inherited and n > inherited[-1]:
            merged.append(entry)
        elif n not in inherited:
            merged.insert(position, entry)
            position += 1
        elif entry in merged[position:]:
            position = merged.index(entry, position) + 1
    return merged


def _merge_environment(origins: dict[str, Origin], changed: dict[str, str]) -> list[str]:
    """Updates `changed`. Returns the variables in conflict."""
    conflicts = []
    for name, (digest, begin, end) in origins.items():
        start, value = environment.start["environ"].get(name, ""), changed.get(name, "")
        if _digest(name, start) == digest or start == value:
            continue
        if begin < 0:
            if start:
                conflicts.append(name)
        elif start:
            changed[name] = value[:begin] + start + value[end:]
        else:  # an empty entry of a search path would mean the working directory
            changed[name] = (value[:begin] + value[end + 1:]).rstrip(SEPARATORS)
    return conflicts


def merge(state: dict[str, Any]) -> list[str]:
    """Updates the ambient state before it is restored. Returns sentences for the user."""
    base, notes = state.get("starting_values", {}), []
    if not secret_values.is_incomplete([base, state.get("path"), state.get("environment")]):
        if "path" in base and "path" in state:
            state["path"] = merge_path(base["path"], state["path"], environment.start["path"])
        if "environment" in base and "environment" in state:
            if conflicts := _merge_environment(base["environment"], state["environment"]["changed"]):
                notes.append(message("environment-overridden", names=abridged(conflicts)))
    return notes + moved_folder.follow(state)


def follow_notebook(state: dict[str, Any], shell: Any) -> list[str]:
    """After a resume, which has imported the user's modules from where they were: changes the working directory
    if the notebook has moved without its folder. Returns sentences for the user."""
    identity, old, start = state.get("folder_identity", ()), state.get("folder"), moved_folder.start_folder()
    if len(identity) < 3 or not isinstance(old, str) or not start:
        return []
    old_start = identity[2]
    if not os.path.isdir(old_start) or os.path.samefile(old_start, start) or old == start:
        return []
    relative, code = os.path.relpath(old, old_start), "\n".join(shell.user_ns["_ih"])
    new = os.path.normpath(os.path.join(start, relative))
    is_near = moved_folder.is_below(old, old_start) or moved_folder.is_below(old_start, old) or relative in code
    if new == old:
        return []
    if old == old_start or is_near and old not in code and os.path.isdir(new):
        os.chdir(new)
        return [message("working-directory-moved", new=new, old=old)]
    return [message("working-directory-stayed", new=start, old=old)]
