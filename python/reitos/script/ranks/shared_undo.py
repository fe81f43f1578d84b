"""Returns a job's files to its savepoint once: rank 0 merges the undo logs of all ranks, while the others wait.

The rank that first touched a path knows what it was at the savepoint. The undo itself is that of one process
(autosave/files), which keeps whatever it cuts or replaces. The ranks cannot tell each other's writes to a
shared file from those of a third process while the job ran, so those are cut, and kept, too.

Across hosts, the logs are in the job's folder. Rank 0 cannot reach the files on another host's own disks, so
the first rank of that host undoes those.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Any

from reitos.autosave.files import records
from reitos.autosave.files.nodes import FILE, Node, node_at
from reitos.autosave.files.records import IGNORED, OTHER_WRITER, Changes, Name, Original, Place, Run
from reitos.script.exchange.meeting import Meeting
from reitos.script.ranks import hosts
from reitos.state.frames import NotResumable
from reitos.wording.messages import message

LOAD_S = 3600  # for the slowest rank to load its savepoint, and for rank 0 to undo
OUT_OF_REACH = "on a network file system, and the hosts do not share the working folder"


def _first_sight(names: Sequence[Name]) -> Name:
    """Of a file that several held open, the last has seen the rows that all flushed for the savepoint."""
    if held := [name for name in names if name.is_held]:
        return max(held, key=lambda name: name.seen_ns)
    return min(names, key=lambda name: name.seen_ns)


def _merge_name(names: Sequence[Name], changes: Changes) -> Name:
    first = _first_sight(names)
    if len(names) == 1:
        return first
    now = node_at(first.path)
    is_ours = now is None or now.kind != FILE or now == first.was or changes.was_running(now.mtime_ns)
    obstacle = "" if first.obstacle == OTHER_WRITER else first.obstacle
    if not is_ours:
        obstacle = obstacle or OTHER_WRITER
    return replace(first, left=now, in_use=False, left_digest="", obstacle=obstacle,
                   is_database=any(name.is_database for name in names))


def _merge_original(was: Node, logs: Sequence[tuple[str, Changes]]) -> Original:
    """Any rank may have been the one to keep the file, or to delete it."""
    merged = Original(was)
    for folder, changes in logs:
        original = changes.originals.get(was.inode)
        if original is None:
            continue
        merged.is_gone |= original.is_gone
        if original.link:
            merged.link = os.path.join(folder, original.link)
        if original.node == was and not merged.copy:
            merged.digest = original.digest or merged.digest
            merged.obstacle, merged.is_database = original.obstacle, original.is_database
            merged.copy = original.copy and os.path.join(folder, original.copy)
    return merged


def merge(logs: Sequence[tuple[str, Changes]]) -> Changes:
    """logs: each rank's folder and records. In the result, copies and links have absolute paths."""
    merged = Changes()
    sightings: dict[str, list[Name]] = {}
    for _, changes in logs:
        merged.runs.update(changes.runs)
        for role, places in changes.places.items():
            merged.places[role] = {**places, **merged.places[role]}
        for path, name in changes.names.items():
            sightings.setdefault(path, []).append(name)
    for names in sightings.values():
        merged.add(_merge_name(names, merged))
    merged.shared = {path for path, names in sightings.items() if len(names) > 1}
    for name in sorted(merged.names.values(), key=lambda name: name.seen_ns):
        if name.was is not None and name.was.kind == FILE and name.was.inode not in merged.originals:
            merged.add(_merge_original(name.was, logs))
    return merged


def _read(folder: str, text: str) -> Changes:
    if not text:
        with open(os.path.join(folder, "changes")) as file:
            text = file.read()
    return records.decode(text)


def select(changes: Changes, folders: Collection[str], are_wanted: bool) -> Changes:
    """Keeps either the paths directly in `folders`, or the others. The rest is left to another host."""
    part = Changes(changes.runs.values())
    part.places = {role: dict(places) for role, places in changes.places.items()}
    for path, name in changes.names.items():
        if (os.path.dirname(path) in folders) != are_wanted:
            part.add(Place(path, IGNORED))
            continue
        part.add(name)
        if name.was is not None and name.was.kind == FILE:
            part.add(changes.originals[name.was.inode])
    return part


class SharedUndo:
    """Implements written_files.Ranks. on_loaded() is called first, once this rank's variables are loaded."""

    def __init__(self, meeting: Meeting, rank: int, on_loaded: Callable[[], None]) -> None:
        self._meeting, self._rank, self._on_loaded = meeting, rank, on_loaded
        self.kept_log = ""
        self.hosts = hosts.Hosts([], os.sep)

    def before_undo(self, changes: Changes, folder: str | None, ignored: set[str]) -> Changes:
        self._on_loaded()
        text = ""
        if folder is None:
            parts: list[records.Record] = [Run(0, 1), *changes.runs.values()]  # a log has at least one run
            parts += [*changes.originals.values(), *changes.names.values()]
            text = "".join(map(records.encode, parts))
        posts = self._await_all("loaded", [folder or "", text, sorted(ignored), self._find_private(changes)])
        has_work = any(private for rank, (*_, private) in enumerate(posts)
                       if self.hosts.first_beside(rank) == self._rank)
        if self._rank != 0 and not has_work:
            self._await_all("undone", [])
            return Changes()
        try:
            merged = merge(self._read_own_parts(posts))
        except ValueError as error:
            raise OSError(f"a rank's undo log is damaged: {error}") from error
        for _, _, paths, _ in posts:
            for path in paths:
                merged.add(Place(path, IGNORED))
        if self._rank != 0 and not self.hosts.shared:
            for name in merged.names.values():
                if not hosts.is_local(name.path):
                    name.obstacle = name.obstacle or OUT_OF_REACH
        return merged

    def _find_private(self, changes: Changes) -> list[str]:
        """Returns the folders of this rank's files that rank 0 cannot undo."""
        if self.hosts.first_beside(self._rank) == 0:
            return []
        folders = sorted(set(map(os.path.dirname, changes.names)))
        if not self.hosts.shared:
            return folders
        return [folder for folder in folders if hosts.is_private(folder, self.hosts.shared)]

    def _read_own_parts(self, posts: list[Any]) -> list[tuple[str, Changes]]:
        parts = []
        for rank, (folder, text, _, private) in enumerate(posts):
            is_beside = self.hosts.first_beside(rank) == self._rank
            if not is_beside and not self.hosts.shared:
                continue
            folders = set(private) if is_beside or self._rank == 0 else set()
            parts.append((folder, select(_read(folder, text), folders, are_wanted=self._rank != 0)))
        return parts

    def after_undo(self) -> None:
        self._await_all("undone", [])

    def gather(self, topic: str, values: list[str]) -> list[str]:
        """Implements checks.evidence.Gather. A topic that is used again returns its first result."""
        return [value for post in self._await_all(topic, list(values)) for value in post]

    def _await_all(self, topic: str, value: list[object]) -> list[Any]:
        posts = self._meeting.exchange(topic, value, LOAD_S)
        if None in posts:
            raise NotResumable(message("rank-load-timeout", rank=posts.index(None)))
        return posts
