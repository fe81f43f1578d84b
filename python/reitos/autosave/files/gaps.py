"""Decides which files are *later*: their content comes from a time that a continued run has skipped.

Each continuation adds a *gap*, from its savepoint to the moment of continuing. A file's time stamps show
whether it last changed in a gap, so no search is needed. The gaps are stored in every further savepoint,
because the run may only reach the final model of its earlier attempt after several more crashes.

A new start adds a gap for the unfinished attempts before it, so that it keeps their files in the same way.

Going back makes every file later that the undo does not touch, however old: the best model of the abandoned
run may date from before the savepoint.

A doubt counts as "later", which costs only a needless copy.
"""

from __future__ import annotations

import os
from typing import Any, NamedTuple

from reitos.autosave.files.kept_copies import SUFFIX
from reitos.autosave.files.nodes import Node

GAPS_MAX = 100
OWN_MAX = 200_000


class Gap(NamedTuple):
    """Times are those of file_clock.py. A period excludes its start."""

    start_ns: int
    end_ns: int
    # Where it starts for status times, which also show mv and `cp -p`. It is 0 for going back.
    status_start_ns: int
    # The interrupted attempt, whose work the run now repeats.
    repeated_start_ns: int = 0
    repeated_end_ns: int = 0
    # The run has started from its first line, and the period is that of unfinished attempts before it.
    is_unfinished: bool = False


class Gaps:
    """Of one run. saved: the result of capture() at the savepoint from which it continues."""

    def __init__(self, saved: dict[str, Any] | None = None) -> None:
        saved = saved or {"gaps": [], "inodes": []}
        self._gaps = [Gap(*fields) for fields in saved["gaps"]]
        self._later: set[str] = set(saved["inodes"])  # later files whose time stamps no longer show it
        self._own: set[str] = set()  # inodes that are not later, whatever their time stamps show

    def __bool__(self) -> bool:
        return bool(self._gaps)

    @property
    def has_gone_back(self) -> bool:
        return any(gap.status_start_ns == 0 for gap in self._gaps)

    def capture(self) -> dict[str, Any]:
        return {"gaps": [list(gap) for gap in self._gaps], "inodes": sorted(self._later)}

    def add(self, gap: Gap) -> None:
        self._gaps.append(gap)
        if len(self._gaps) > GAPS_MAX:
            first, second = self._gaps[:2]
            self._gaps[:2] = [Gap(min(first.start_ns, second.start_ns), second.end_ns,
                                  min(first.status_start_ns, second.status_start_ns))]

    def span(self) -> tuple[int, int]:
        """Returns a period that contains all gaps, also for status times. It is empty without a gap."""
        starts = [min(gap.start_ns, gap.status_start_ns) for gap in self._gaps]
        return min(starts, default=0), max((gap.end_ns for gap in self._gaps), default=0)

    def was_modified_in_gap(self, node: Node) -> bool:
        return any(gap.start_ns < node.mtime_ns <= gap.end_ns for gap in self._gaps)

    def is_later(self, path: str, node: Node, changed_ns: int | None = None) -> bool:
        """changed_ns: the status time of a file that has changed since `node` was read."""
        if node.inode in self._later or SUFFIX in path.removeprefix(os.getcwd()):
            return True
        if node.inode in self._own:
            return False
        if self.was_modified_in_gap(node):
            return True
        try:
            changed_ns = changed_ns or os.lstat(path).st_ctime_ns
        except FileNotFoundError:  # another process has just deleted it
            return False
        return any(gap.status_start_ns < changed_ns <= gap.end_ns for gap in self._gaps)

    def find_first_result_ns(self) -> int | None:
        """Returns when the first gap starts whose files the run may not produce again."""
        return min((gap.start_ns for gap in self._gaps if gap.is_unfinished or gap.status_start_ns == 0),
                   default=None)

    def is_repeated(self, node: Node) -> bool:
        """Returns whether an interrupted attempt wrote the file, so that the run will produce it again."""
        return any(gap.repeated_start_ns < node.mtime_ns <= gap.repeated_end_ns for gap in self._gaps)

    def is_of_unfinished_run(self, node: Node) -> bool:
        return any(gap.is_unfinished and gap.start_ns < node.mtime_ns <= gap.end_ns for gap in self._gaps)

    def mark_later(self, node: Node) -> None:
        self._later.add(node.inode)

    def mark_own(self, node: Node) -> None:
        """Disregards the file's time stamps from now on. It does not reverse mark_later()."""
        if len(self._own) >= OWN_MAX:
            self._own.clear()
        self._own.add(node.inode)

    def release(self, node: Node) -> None:
        """Lets the run change the file freely, as when it has been copied."""
        self._later.discard(node.inode)
        self.mark_own(node)
