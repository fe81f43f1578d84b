"""Finds the files that the run has written, and chooses those that fit the limit of moves between nodes.

A path counts once it is in the list of written paths, or open for writing, and then for as long as it exists.
"""

from __future__ import annotations

import collections
import ctypes
import functools
import glob
import itertools
import os
import re
import stat
import sys
from collections.abc import Iterator
from dataclasses import dataclass

from reitos.autosave.files.activity import Files
from reitos.autosave.files.written_paths import PathReader
from reitos.carry.path_rules import PathRules, is_mapped_data
from reitos.demand import file_search
from reitos.demand.local_files import FILES_MAX
from reitos.state.common.ignored_paths import OUR_FOLDER_MARKS

SMALL_BYTES = 16 << 20
# A folder of more and smaller entries than these is a data set.
MANY_ENTRIES = 50
DATA_ENTRY_BYTES = 4 << 20
NOT_OBSERVED = "what an unobserved program may have written"
FOLDER_MARKS = *OUR_FOLDER_MARKS, "conda-meta"
SHARED_MAPPING = re.compile(rb"^(\w+)-(\w+) rw.s [^/\n]*(/.*)", re.MULTILINE)
MS_SYNC = 4
OFFLINE_RUN = re.compile(r"/wandb/offline-run-[^/]+$")  # a static Go program writes there, and is not observed
LOG_FOLDER = re.compile(r".*/(catboost_info|wandb/run-[^/]+)(?=/|$)")  # the second is an online run's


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


def _is_marked(folder: str) -> bool:
    """Returns whether it is a mirror, a data folder or an environment."""
    if folder.endswith("/mirror") and glob.glob("*.manifest", root_dir=folder):
        return True
    return any(os.path.exists(f"{folder}/{mark}") for mark in FOLDER_MARKS)


class RunFiles:
    """Follows the run's files. `known` has the paths that count, whether or not they fit."""

    def __init__(self, rules: PathRules, news: PathReader) -> None:
        self._rules = rules
        self._news = news
        self.known: set[str] = set()
        self.hidden: set[str] = set()  # see PathRules.is_hidden_data() and LOG_FOLDER

    @property
    def is_complete(self) -> bool:
        return self._news.is_complete

    def _is_wanted(self, path: str) -> bool:
        if path in self.known or self._rules.is_shared(path):
            return False
        return self._rules.may_travel(path) or self._rules.is_credential(path)  # the second is named

    def update(self, folders: set[str], writing: set[str]) -> None:
        """Adds to `known` what has been written since the last call, and the open files in `writing`.

        `folders` are the working directories, which are not themselves the run's.
        """
        written = self._news.take()
        if written:
            self._rules.read_environment()
        is_marked = functools.cache(_is_marked)
        for path in file_search.outputs(written, self._is_wanted) - folders:
            upwards = itertools.takewhile(lambda each: each not in folders, [path, *file_search.parents(path)])
            if not any(map(is_marked, upwards)):
                self.known.add(path)
        self.hidden.update(filter(self._rules.is_hidden_data, written))
        self.hidden.update(match[0] for match in map(LOG_FOLDER.match, written) if match)
        for folder in list(filter(OFFLINE_RUN.search, self.known)):
            self.known.update(file_search.walk(folder, self._rules.may_travel, FILES_MAX))
        self.known.update(path for path in _mapped_data() | writing if self._rules.is_carried(path))

    def survey(self) -> Files:
        """Returns the status of each known path, and forgets those that are gone."""
        if self.known:
            _flush_mappings(self.known)
        files = file_search.statuses(self.known)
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
