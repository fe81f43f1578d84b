"""Carries out the steps of an undo. Whatever it takes from a file or a folder is first kept under another name.

Each step is announced to the undo logs like a change of the cell, so an undo that is killed or fails with
OSError leaves a state from which a new undo reaches the same result.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import shutil
from collections.abc import Callable, Iterable
from typing import NamedTuple

from reitos.autosave.files import aside, databases, kept_copies
from reitos.autosave.files.events import ALL_BYTES, CONNECT, NAME, REMOVE, RENAME, WRITE, Change
from reitos.autosave.files.kept_copies import SUFFIX
from reitos.autosave.files.nodes import FILE, FOLDER, LINK, Node, node_at
from reitos.autosave.files.undo_steps import CUT, UndoSteps, kept_link
from reitos.autosave.files.records import Changes, Original
from reitos.state.common.ignored_paths import is_shared
from reitos.state.common.restored import abridged
from reitos.wording import losses, stored_reasons
from reitos.wording.messages import message


def shown(path: str) -> str:
    return path.removeprefix(os.getcwd() + os.sep)


def list_files(paths: Iterable[str]) -> str:
    """Returns the first of these paths, for a message."""
    return str(abridged([*map(shown, dict.fromkeys(paths))]))


def _outermost(paths: list[str], folders: set[str]) -> list[str]:
    """Leaves out what is in one of the folders, and the empty ones that libraries make in /tmp."""
    parents = {path: set(map(str, pathlib.Path(path).parents)) for path in paths}
    empty = folders.difference(*parents.values())
    return [path for path in paths if folders.isdisjoint(parents[path])
            and not (path in empty and is_shared(os.path.dirname(path)))]


def _last_change(path: str) -> float:
    """Returns when the path got its present contents, at the latest, in seconds since the epoch.

    A rename, a link and shutil.copy2() give it an older modification time, so the inode's time counts too.
    """
    status = os.lstat(path)
    return max(status.st_mtime, status.st_ctime)


class TakenBack(NamedTuple):
    """What an undo has taken from a file: `kept` has the bytes of `path` from `start` on."""

    path: str
    kept: str
    start: int
    changed_at: float | None  # last, in seconds since the epoch; None if the run has only appended to it


class Rewind:
    """log_folder: where the copies and links are. announce(change) is called before each step."""

    def __init__(self, steps: UndoSteps, changes: Changes, log_folder: str,
                 announce: Callable[[Change], None]) -> None:
        self._steps, self._changes, self._log_folder = steps, changes, log_folder
        self._announce = announce
        self._homes = {inode: list(paths) for inode, paths in steps.homes.items()}
        self._spare: dict[str, list[str]] = {}  # inode -> names of it that must go, and may be renamed
        self._kept: list[str] = []
        self.set_aside: dict[str, str] = {}  # the kept name of each path that was vacated
        self.taken: list[TakenBack] = []

    def run(self) -> None:
        steps = self._steps
        for path, mode in steps.modes.items():  # the cell may have made a folder read-only
            if path not in steps.fill:
                self._set_mode(path, mode)
        for path in sorted(steps.vacate, reverse=True):
            self._vacate(path, steps.vacate[path])
        for path in sorted(steps.fill):
            self._fill(path, steps.fill[path])
        for path in [path for paths in self._spare.values() for path in paths]:
            self._remove_spare(path)
        for path, (original, remedy) in steps.content.items():
            self._set_mode(path, original.node.mode | 0o600)
            self._restore_content(path, original, remedy)
            self._set_mode(path, original.node.mode)
        for path in sorted(steps.modes, reverse=True):
            self._set_mode(path, steps.modes[path])
        for path in steps.vacate:
            aside.remove_empty_folders(path)

    def notices(self) -> list[str]:
        steps = self._steps
        folders = {path for path, node in (*steps.vacate.items(), *steps.fill.items()) if node.kind == FOLDER}
        vacated = [path for path in steps.vacate if SUFFIX not in path]
        parts = []
        if changed := _outermost(sorted({*vacated, *steps.fill, *steps.content, *steps.modes}), folders):
            parts.append(message("files-returned", files=list_files(changed)))
        if self._kept:
            parts.append(message("later-writes-kept", paths=list_files(kept_copies.summarize(self._kept, 1))))
        if steps.obstacles:
            causes = abridged([f"{shown(path)} ({stored_reasons.describe_file(why)})"
                               for path, why in steps.obstacles.items()])
            parts.insert(0, message("files-not-returned", causes=causes))
        return [losses.join(parts, " ")] if parts else []

    # ---- names ----

    def _set_mode(self, path: str, mode: int) -> None:
        node = node_at(path)
        if node is not None and node.kind != LINK and node.mode != mode:
            self._announce(Change(WRITE, path, ALL_BYTES))
            os.chmod(path, mode)

    def _rename(self, source: str, target: str) -> None:
        assert not os.path.lexists(target)
        self._announce(Change(RENAME, source, target=target))
        os.rename(source, target)

    def _set_aside(self, path: str) -> None:
        """Ends the log's record of the file: a kept copy is the user's."""
        kept = kept_copies.name_for(path)
        sidecars = [suffix for suffix in databases.SIDECARS if os.path.lexists(path + suffix)]
        is_database = path in self._changes.names and self._changes.names[path].is_database
        for suffix in sidecars * is_database:
            shutil.move(path + suffix, kept + suffix)
        if path in self._changes.names:
            self._announce(Change(REMOVE, path))
        shutil.move(path, kept)
        self.set_aside[path] = kept
        self._kept.append(kept)

    def _vacate(self, path: str, node: Node) -> None:
        if node.kind == FOLDER:
            for entry in os.listdir(path):  # caches and earlier kept copies
                self._set_aside(os.path.join(path, entry))
            self._announce(Change(REMOVE, path))
            os.rmdir(path)
        elif node.inode in self._homes:
            self._park(path, node.inode)
        elif node.kind == LINK or node.kind == FILE and not node.size and not os.path.lexists(path + "-wal"):
            self._announce(Change(REMOVE, path))
            os.unlink(path)
        else:
            changed_at = _last_change(path)
            self._set_aside(path)
            if node.kind == FILE:
                self.taken.append(TakenBack(path, self._kept[-1], 0, changed_at))

    def _park(self, path: str, inode: str) -> None:
        """An original under a wrong name keeps it until it is renamed back, unless that name is in the way."""
        parked, folder = path, os.path.dirname(path)
        if path in self._steps.fill or folder in self._steps.vacate:
            while folder in self._steps.vacate:
                folder = os.path.dirname(folder)
            parked = os.path.join(folder, f"returning-{os.urandom(4).hex()}-{os.path.basename(path)[:60]}")
            self._rename(path, parked)
        self._homes[inode].remove(path)
        self._spare.setdefault(inode, []).append(parked)

    def _remove_spare(self, path: str) -> None:
        """A hard link that the cell has made."""
        if os.lstat(path).st_nlink == 1:
            self._set_aside(path)
        else:
            self._announce(Change(REMOVE, path))
            os.unlink(path)

    def _fill(self, path: str, node: Node) -> None:
        if spare := self._spare.get(node.inode):
            self._rename(spare.pop(), path)
        else:
            self._announce(Change(NAME, path))
            if node.kind == FOLDER:
                os.mkdir(path, node.mode | 0o700)
            elif node.kind == LINK:
                os.symlink(node.target, path)
            else:
                self._recreate(path, self._changes.originals[node.inode])
        if node.kind == FILE:
            self._homes.setdefault(node.inode, []).append(path)

    def _recreate(self, path: str, original: Original) -> None:
        source = next(iter(self._homes.get(original.node.inode, ())), None)
        if source := source or kept_link(original, self._log_folder):
            os.link(source, path)
            return
        # Under another name first, so that a later undo never finds half a file.
        unfinished = os.path.join(os.path.dirname(path), f".{os.urandom(4).hex()}{SUFFIX}")
        with open(unfinished, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(self._saved_content(original))
            file.flush()
            os.fsync(file.fileno())
        _set_time(unfinished, original)
        os.rename(unfinished, path)

    # ---- content ----

    def _saved_content(self, original: Original) -> bytes:
        if not original.copy:
            assert not original.node.size
            return b""
        with open(os.path.join(self._log_folder, original.copy), "rb") as copy:
            return copy.read()

    def _restore_content(self, path: str, original: Original, remedy: str) -> None:
        """In place, because the restored variables may have the file open, and it may have other names."""
        node, size = node_at(path), original.node.size
        if node is None or node.inode != original.node.inode:
            raise OSError(f"{shown(path)} was replaced meanwhile")
        if original.is_database and databases.digest(path):
            self._restore_database(path, original)
            return
        start = size if remedy == CUT else 0
        content = b"" if remedy == CUT else self._saved_content(original)
        if node.size > start:
            changed_at = None if remedy == CUT else _last_change(path)
            self._kept.append(aside.keep_copy(path, start))
            self.taken.append(TakenBack(path, self._kept[-1], start, changed_at))
        self._announce(Change(WRITE, path, start))
        with open(os.open(path, os.O_WRONLY | os.O_NOFOLLOW), "wb") as file:
            file.seek(start)
            file.write(content)
            file.truncate()
        _set_time(path, original)

    def _restore_database(self, path: str, original: Original) -> None:
        kept = kept_copies.name_for(path)
        aside.copy_database(path, kept)
        self._kept.append(kept)
        self._announce(Change(CONNECT, path))
        databases.copy(os.path.join(self._log_folder, original.copy), path, is_durable=True)


def _set_time(path: str, original: Original) -> None:
    """For code that compares times to decide what to redo. A log of format 1 has none."""
    if original.node.mtime_ns:
        with contextlib.suppress(PermissionError):  # only the owner may set it
            os.utime(path, ns=(original.node.mtime_ns, original.node.mtime_ns))
