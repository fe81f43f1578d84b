"""Finds the files that the run has written, and chooses those that fit the limit of moves between nodes.

Linux does not record which process wrote a file. One counts if it changed during a cell, and lies below the
working directory or a path that the code has opened or named. It then counts for as long as it exists.
The search is bounded, and follows only a cell that may have written something.
"""

from __future__ import annotations

import collections
import contextlib
import ctypes
import glob
import os
import re
import stat
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from reitos.autosave.files.activity import Files, Periods
from reitos.carry.path_rules import PathRules, is_mapped_data
from reitos.demand import file_search
from reitos.demand.local_files import FILES_MAX, SCANNED_MAX
from reitos.state.common.ignored_paths import OUR_FOLDER_MARKS

PLACE_ENTRIES_MAX = 2 * FILES_MAX  # that are searched below one place
PLACES_MAX = 2000
SMALL_BYTES = 16 << 20
# A folder of more and smaller entries than these is a data set.
MANY_ENTRIES = 50
DATA_ENTRY_BYTES = 4 << 20
NOT_SEARCHED = "too many files to search"
FOLDER_MARKS = *OUR_FOLDER_MARKS, "conda-meta"
SHARED_MAPPING = re.compile(rb"^(\w+)-(\w+) rw.s [^/\n]*(/.*)", re.MULTILINE)
MS_SYNC = 4


def _mapped_data() -> set[str]:
    if "pyarrow" not in sys.modules:
        return set()
    with open("/proc/self/maps", "rb") as maps:
        paths = {os.fsdecode(line.split(None, 5)[5][:-1]) for line in maps if line.endswith(b".arrow\n")}
    return set(filter(is_mapped_data, paths))


def _flush_mappings(paths: set[str]) -> None:
    """Flushes the mappings of these files, since only the first write after a flush changes a file's times."""
    with open("/proc/self/maps", "rb") as maps:
        mappings = SHARED_MAPPING.findall(maps.read())
    for start, end, path in mappings:
        if os.fsdecode(path) in paths:  # it fails if another thread has just unmapped it
            length = int(end, 16) - int(start, 16)
            ctypes.CDLL(None).msync(ctypes.c_void_p(int(start, 16)), ctypes.c_size_t(length), MS_SYNC)


class Search:
    """Finds the run's files. `known` has the paths that count, whether or not they fit."""

    def __init__(self, rules: PathRules) -> None:
        self._rules = rules
        self.known: set[str] = set()
        self.unread: set[str] = set()  # places that are too large to search
        self._places: dict[str, None] = {}  # the most recent last
        self.cell_times = Periods()  # of the running cell, and those that may have written since the last run()

    @property
    def is_due(self) -> bool:
        return self.cell_times.is_open or self.cell_times.has_closed()

    def add_places(self, paths: Iterable[str], patterns: Iterable[str] = ()) -> None:
        for path in file_search.existing(paths, patterns, lambda path: not self._rules.is_shared(path)):
            self._places.pop(path, None)
            self._places[path] = None
        self._places = dict.fromkeys(list(self._places)[-PLACES_MAX:])

    def _is_from_cell(self, status: os.stat_result) -> bool:
        if status.st_uid != os.geteuid():
            return False
        return self.cell_times.contain(status.st_ctime_ns)

    def _may_enter(self, folder: str) -> bool:
        if not self._rules.is_carried(folder):
            return False
        if folder.endswith("/mirror") and glob.glob("*.manifest", root_dir=folder):
            return False
        return folder == os.getcwd() or not any(os.path.exists(f"{folder}/{mark}") for mark in FOLDER_MARKS)

    def _is_wanted(self, path: str, status: os.stat_result) -> bool:
        if not self._is_from_cell(status):
            return False
        return self._rules.may_travel(path) or self._rules.is_credential(path)  # the second is named

    def run(self, folders: set[str], writing: set[str]) -> None:
        """Adds to `known` what the cells have changed, and the open files in `writing`.

        `folders` are the working directories, which are searched but are not themselves the run's.
        """
        self.unread = set()
        searched: set[str] = set()
        entries_left = SCANNED_MAX
        for place in *sorted(folders), *sorted(self._places.keys() - folders):
            if place in searched or self._rules.is_shared(place):
                continue
            limit = min(entries_left, PLACE_ENTRIES_MAX)
            found, is_complete = file_search.walk(place, True, self._may_enter, limit)
            entries_left -= len(found)
            if is_complete:
                searched.update(found)
            elif os.access(place, os.W_OK):
                self.unread.add(place)
            self.known.update(path for path in found.keys() - self.known - folders
                              if self._is_wanted(path, found[path]))
        self.known.update(path for path in _mapped_data() | writing if self._rules.is_carried(path))
        self.cell_times.forget_closed()

    def survey(self) -> Files:
        """Returns the status of each known path, and forgets those that are gone."""
        files: Files = {}
        if self.known:
            _flush_mappings(self.known)
        for path in self.known:
            with contextlib.suppress(OSError):  # it has been removed
                files[path] = os.lstat(path)
        kinds = stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK
        files = {path: status for path, status in files.items() if stat.S_IFMT(status.st_mode) in kinds}
        self.known = set(files)
        return files


@dataclass
class _Group:
    """A file, or a folder with what counts below it."""

    path: str
    files: Files

    def __post_init__(self) -> None:
        self.size = sum(status.st_size for status in self.files.values() if stat.S_ISREG(status.st_mode))

    def rank(self) -> tuple[bool, int, str]:
        """Returns a sort key: small groups first, and then the newest, such as the last checkpoint."""
        if self.size < SMALL_BYTES:
            return False, self.size, self.path
        return True, -max(status.st_mtime_ns for status in self.files.values()), self.path

    def split(self) -> list[_Group]:
        prefix = os.path.join(self.path, "")
        parts = collections.defaultdict[str, Files](dict)
        for path, status in self.files.items():
            if path != self.path:
                parts[prefix + path.removeprefix(prefix).partition(os.sep)[0]][path] = status
        return sorted((_Group(path, files) for path, files in parts.items()), key=_Group.rank)


class Choice:
    """`chosen` fits `bytes_max`, and `left` has the outermost paths that do not.

    `first` are taken before all others. `folders` are split however many entries they have.
    """

    def __init__(self, files: Files, first: set[str], folders: set[str], bytes_max: int) -> None:
        self.chosen: Files = {}
        self._bytes_free = bytes_max
        self._folders = folders
        for group in sorted((_Group(path, {path: files[path]}) for path in first & files.keys()),
                            key=_Group.rank):
            self._take(group)
        rest = {path: status for path, status in files.items() if path not in self.chosen}
        self.left = list(self._place(_Group(os.sep, rest))) if rest else []

    def _take(self, group: _Group) -> bool:
        if group.size > self._bytes_free or len(self.chosen) + len(group.files) > FILES_MAX:
            return False
        self.chosen |= group.files
        self._bytes_free -= group.size
        return True

    def _place(self, group: _Group) -> Iterator[str]:
        """Takes as much of the group as fits, and yields the paths of the rest."""
        if self._take(group):
            return
        parts = group.split()
        if parts and group.path in group.files:  # the run expects its output folder
            self._take(_Group(group.path, {group.path: group.files[group.path]}))
        is_data_set = len(parts) > MANY_ENTRIES and group.size < len(parts) * DATA_ENTRY_BYTES
        is_indivisible = is_data_set and group.path not in self._folders  # a part would be worse than none
        if not parts or is_indivisible:
            yield group.path
            return
        for part in parts:
            yield from self._place(part)
