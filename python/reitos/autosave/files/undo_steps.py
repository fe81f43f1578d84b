"""Decides how to return files to a savepoint. Nothing here changes a file.

An undo compares what each recorded path named at the savepoint with what it names now, so it does not depend
on the order of the cell's changes, or on how far an earlier undo came. A path with an *obstacle* stays as
it is, and so does what depends on it: a file that was renamed from it, or a folder around it. All others
return. A new folder also stays if it holds a file that the run has not written.
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field

from reitos.autosave.files import databases
from reitos.autosave.files.nodes import FILE, Node, free_bytes, is_folder, node_at, survey
from reitos.autosave.files.records import (
    IGNORED,
    OTHER_WRITER,
    TOO_LARGE,
    UNSEEN_WRITER,
    Changes,
    Name,
    Original,
)
from reitos.state.common import file_prefix, locked_files
from reitos.state.common.ignored_paths import is_incidental

SAME, CUT, REWRITE = "same", "cut", "rewrite"


class _Obstacle(Exception):
    pass


@dataclass
class UndoSteps:
    obstacles: dict[str, str] = field(default_factory=dict)  # path -> why it does not return
    vacate: dict[str, Node] = field(default_factory=dict)  # what is at a path where it does not belong
    fill: dict[str, Node] = field(default_factory=dict)  # what belongs at a path and is not there
    content: dict[str, tuple[Original, str]] = field(default_factory=dict)  # CUT or REWRITE, once in place
    modes: dict[str, int] = field(default_factory=dict)
    homes: dict[str, list[str]] = field(default_factory=dict)  # inode of an original -> its present paths


def homes_of(changes: Changes, now: dict[str, Node | None]) -> dict[str, list[str]]:
    homes: dict[str, list[str]] = {}
    for path, node in now.items():
        if node is not None and changes.living_original(node):
            homes.setdefault(node.inode, []).append(path)
    return homes


def kept_link(original: Original, log_folder: str) -> str | None:
    """None unless the log still has the file itself, as it does not after the data folder was copied."""
    path = os.path.join(log_folder, original.link)
    node = node_at(path) if original.link else None
    return path if node is not None and node.inode == original.node.inode else None


def _have_same_content(path: str, copy: str) -> bool:
    """filecmp would be one more import in every kernel, and caches its answers. Copies are small."""
    with locked_files.reading(path) as file, open(copy, "rb") as other:
        content = other.read()
        return file.read(len(content) + 1) == content


class StepFinder:
    """obstacles: those that are known already. log_folder: where the copies and links are."""

    def __init__(self, changes: Changes, log_folder: str, obstacles: dict[str, str]) -> None:
        self._changes, self._folder, self._obstacles = changes, log_folder, dict(obstacles)
        self._now = survey(changes.names)
        self._homes = homes_of(changes, self._now)
        self._remedies: dict[str, str] = {}  # by inode
        self._stranded: dict[str, str] = {}  # inode -> why that file cannot return to its name

    def run(self) -> UndoSteps:
        """An obstacle can cause further ones, so it plans again until it finds no new one."""
        names = [name for name in self._changes.names.values() if not self._is_only_others(name)]
        while True:
            steps = self._plan([name for name in names if name.path not in self._obstacles])
            if len(steps.obstacles) == len(self._obstacles):
                return steps
            self._obstacles = steps.obstacles

    def _plan(self, names: list[Name]) -> UndoSteps:
        steps = UndoSteps(dict(self._obstacles), homes=self._homes)
        self._remedies.clear()
        for path, why in self._obstacles.items():
            if original := self._changes.original_of(path):
                self._stranded[original.node.inode] = why
        for name in names:
            try:
                self._add(name, steps)
            except (_Obstacle, OSError) as error:
                steps.obstacles[name.path] = getattr(error, "strerror", None) or str(error)
        self._check_folders(steps)
        self._check_space(steps)
        return steps

    def _is_only_others(self, name: Name) -> bool:
        """Whether the cell left the file as it was, and somebody else has changed it since."""
        now = self._now[name.path]
        if name.obstacle or name.in_use or name.was is None or name.left != name.was or now is None:
            return False
        if name.is_database:
            return self._changes.has_same_rows(name)
        return now.kind == FILE and now != name.left and not self._changes.was_running(now.mtime_ns)

    def _is_in_place(self, name: Name) -> bool:
        was, now = name.was, self._now[name.path]
        if was is None or now is None:
            return was is now
        is_same = (was.kind, was.inode, was.target) == (now.kind, now.inode, now.target)
        return is_same and (was.kind != FILE or self._changes.living_original(now) is not None)

    def _add(self, name: Name, steps: UndoSteps) -> None:
        path, was, now = name.path, name.was, self._now[name.path]
        if was is None and now is None and name.obstacle in ("", OTHER_WRITER, UNSEEN_WRITER):
            return
        if name.obstacle:
            raise _Obstacle(name.obstacle)
        if now is not None and now.inode in self._stranded and self._changes.living_original(now):
            raise _Obstacle(self._stranded[now.inode])
        if not name.in_use and not name.is_as_left(now):
            raise _Obstacle(OTHER_WRITER)
        is_in_place = self._is_in_place(name)
        if original := self._changes.original_of(path):
            self._add_content(path, original, steps)
        if not is_in_place and now is not None:
            steps.vacate[path] = now
        if not is_in_place and was is not None:
            steps.fill[path] = was
        if was is not None and was.mode and (not is_in_place or now is None or now.mode != was.mode):
            steps.modes[path] = was.mode

    def _add_content(self, path: str, original: Original, steps: UndoSteps) -> None:
        inode = original.node.inode
        if inode in self._remedies:  # under another of its names
            return
        source = next(iter(self._homes.get(inode, ())), None) or kept_link(original, self._folder)
        if source is None:
            self._check_copy(original)
            remedy = SAME  # it is created from the copy
        else:
            remedy = self._remedy(original, source)
        self._remedies[inode] = remedy
        if remedy != SAME:
            steps.content[path] = original, remedy

    def _check_copy(self, original: Original) -> None:
        path, size = os.path.join(self._folder, original.copy), original.node.size
        if not size:
            return
        if not original.copy:
            raise _Obstacle(original.obstacle or "it is gone")
        if original.is_database:
            is_intact = os.path.isfile(path) and databases.digest_of_copy(path) == original.digest
        else:
            is_intact = file_prefix.matches(path, size, original.digest) and os.path.getsize(path) == size
        if not is_intact:
            raise _Obstacle("its copy is damaged")

    def _remedy(self, original: Original, source: str) -> str:
        status, was = os.stat(source), original.node
        is_untouched = (status.st_size, status.st_mtime_ns) == (was.size, was.mtime_ns)
        if original.is_database:
            if original.copy and databases.digest(source) == original.digest:
                return SAME
            wal = node_at(source + "-wal")
            if not original.copy and is_untouched and not (wal and wal.size):
                return SAME
        elif original.copy:
            self._check_copy(original)
            if _have_same_content(source, os.path.join(self._folder, original.copy)):
                return SAME
        elif is_untouched:
            return SAME
        elif not original.obstacle:
            if not was.size or original.digest and file_prefix.matches(source, was.size, original.digest):
                return CUT if status.st_size > was.size else SAME
            raise _Obstacle("its earlier content has changed")
        self._check_copy(original)
        return REWRITE

    def _check_folders(self, steps: UndoSteps) -> None:
        for folder in sorted((path for path, node in steps.vacate.items() if is_folder(node)), reverse=True):
            if all(self._leaves(os.path.join(folder, entry), steps) for entry in os.listdir(folder)):
                continue
            del steps.vacate[folder]
            if folder in steps.fill:
                steps.obstacles[folder] = OTHER_WRITER
        for path in steps.vacate.keys() | steps.fill.keys():
            folder = os.path.dirname(path)
            if folder in steps.fill or folder in steps.modes:
                continue
            if not is_folder(node_at(folder)) or not os.access(folder, os.W_OK):
                steps.obstacles.setdefault(path, "its folder is missing or read-only")

    def _leaves(self, path: str, steps: UndoSteps) -> bool:
        """Returns whether an entry of a new folder is set aside, on its own or with the folder."""
        if path in self._now:
            return path in steps.vacate
        is_ignored = path in self._changes.places[IGNORED] or is_incidental(path)
        return is_ignored or databases.main_file(path) in steps.vacate

    def _check_space(self, steps: UndoSteps) -> None:
        """For the copies of what the undo cuts or rewrites."""
        needed = 0
        for path, (original, remedy) in steps.content.items():
            now = self._now[path]
            needed += max(0, (now.size if now else 0) - original.node.size * (remedy == CUT))
            if needed > free_bytes(path):
                steps.obstacles[path] = TOO_LARGE
