"""Moves files between the local disks of two hosts, through copies in a shared folder.

The folder has `manifest.json`, and each copy under `root/` at its absolute path. A host *packs* its files, and
the next one *unpacks* them. Size and modification time identify a version of a file.

Unpacking replaces or deletes only a version that the kernel wrote or brought along, or a file of the server
whose copy the kernel has changed. Any other file stays as it is, because another job may be using it. A file
that cannot be unpacked, for this or another reason, keeps its copy, and the next host tries again.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import filecmp
import itertools
import json
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

EARLIER_MAX = 10
SERVER_DISK = ""  # other disks have the name of their node
Version = list[int]  # size and modification time in ns; empty for a folder


@dataclasses.dataclass
class Entry:
    version: Version | None  # None: the notebook has deleted it
    mode: int
    host: str  # the last one that had this version
    on_server: Version | None = None  # the version that stayed behind there
    earlier: list[Version] = dataclasses.field(default_factory=list)  # those that stayed on other hosts
    is_own: bool = False  # the kernel is known to have made the last change
    foreign: dict[str, Version] = dataclasses.field(default_factory=dict)  # by disk: maybe another program's

    def supersedes(self, version: Version, disk: str) -> bool:
        """Whether this entry may replace or delete the version that `disk` has at its path."""
        if version == self.foreign.get(disk):
            return self.is_own and disk == SERVER_DISK and version == self.on_server
        return version == self.on_server or version in self.earlier


def version_of(status: os.stat_result) -> Version:
    return [] if stat.S_ISDIR(status.st_mode) else [status.st_size, status.st_mtime_ns]


def _version_at(path: str) -> Version | None:
    return version_of(os.lstat(path)) if os.path.lexists(path) else None


@contextlib.contextmanager
def _replacing(path: str) -> Iterator[str]:
    temporary = os.path.join(os.path.dirname(path), f".reitos-{os.urandom(8).hex()}")
    try:
        yield temporary
        os.replace(temporary, path)
    finally:
        Path(temporary).unlink(missing_ok=True)


def _copy(source: str, target: str, entry: Entry) -> None:
    assert entry.version
    before = _version_at(target)
    with _replacing(target) as temporary:
        if os.path.islink(source):
            os.symlink(os.readlink(source), temporary)
        else:
            Path(temporary).touch(0o600, exist_ok=False)
            shutil.copyfile(source, temporary)
            os.chmod(temporary, entry.mode)
        os.utime(temporary, ns=(entry.version[1], entry.version[1]), follow_symlinks=False)
        if _version_at(target) != before:
            raise FileExistsError(errno.EEXIST, "another program wrote it during the copy")


def has_same_contents(copy: str, path: str) -> bool:
    if os.path.islink(copy) and os.path.islink(path):
        return os.readlink(copy) == os.readlink(path)
    if os.path.islink(copy) or os.path.islink(path):
        return False
    return filecmp.cmp(copy, path, shallow=False)


def _make_parents(path: str) -> None:
    """In /tmp, another user may have taken a name first."""
    for part in *reversed(Path(path).parents), Path(path):
        if not os.path.lexists(part):
            if part != Path(path):
                part.mkdir(0o700)
        elif part.parent.stat().st_mode & stat.S_IWOTH and part.lstat().st_uid not in (0, os.geteuid()):
            raise PermissionError(errno.EACCES, f"{part} belongs to another user")


def _free_name(path: str) -> str:
    return next(name for n in itertools.count(1) if not os.path.lexists(name := f"{path}.conflict-{n}"))


class FileTransfer:
    """Of one kernel. Raises OSError if the folder is unusable, and load() ValueError if it is damaged.

    `host` is NODE:ID, where ID tells the jobs on one node apart.
    """

    def __init__(self, folder: str, host: str, is_server: bool) -> None:
        self._folder, self._host, self._is_server = folder, host, is_server
        self._disk = SERVER_DISK if is_server else host.partition(":")[0]
        self._manifest = Path(folder, "manifest.json")
        self.copies = os.path.join(folder, "root")
        self.entries: dict[str, Entry] = {}
        self.left: dict[str, str] = {}  # what was not packed -> its host
        self._occupants: dict[str, Version | None] = {}  # this host's files that were in the way
        self._stored = self._dump()

    def _dump(self) -> str:
        return json.dumps({"entries": self.entries, "left": self.left}, default=vars)

    def load(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            self._stored = self._manifest.read_text()
        try:
            manifest = json.loads(self._stored)
            self.entries = {path: Entry(**entry) for path, entry in manifest["entries"].items()}
            self.left = dict(manifest["left"])
        except (KeyError, TypeError, AttributeError, ValueError) as error:
            raise ValueError(f"{self._manifest} is damaged") from error

    def _store(self) -> None:
        if (text := self._dump()) != self._stored:
            os.makedirs(self._folder, 0o700, exist_ok=True)
            with _replacing(str(self._manifest)) as temporary:
                Path(temporary).write_text(text)
            self._stored = text

    def _remove_copy(self, path: str) -> None:
        if os.path.isdir(copy := self.copies + path) and not os.path.islink(copy):
            shutil.rmtree(copy)
        elif os.path.lexists(copy):
            os.unlink(copy)

    # ---- leaving ----

    def pack(self, files: dict[str, os.stat_result], left: list[str],
             is_own: Callable[[str], bool]) -> dict[str, str]:
        """Returns the files that could not be copied, with the reasons.

        left: paths that stay here.
        is_own: whether the kernel is known to have made the last change at a path.
        """
        for path, entry in list(self.entries.items()):
            if entry.host == self._host and path not in files:
                self._forget(path, entry, is_own)
        failures = {}
        for path, status in sorted(files.items()):
            try:
                if not self._is_occupant(path, status, is_own):
                    self._pack_one(path, status, is_own)
            except OSError as error:
                failures[path] = error.strerror or str(error)
        self.left = dict.fromkeys([*left, *failures], self._host)
        self._store()
        return failures

    def _forget(self, path: str, entry: Entry, is_own: Callable[[str], bool]) -> None:
        if os.path.lexists(path) and not self._is_server:
            return  # it is now beyond the limit, and its last copy is better than none
        if entry.version:
            self._remove_copy(path)
        if entry.version is not None:
            entry.version, entry.is_own = None, is_own(path)
        if self._is_server or entry.on_server is None:
            del self.entries[path]

    def _is_occupant(self, path: str, status: os.stat_result, is_own: Callable[[str], bool]) -> bool:
        """Whether the path still has the file that kept the kernel's from being unpacked."""
        if path not in self._occupants:
            return False
        if version_of(status) == self._occupants[path]:
            return True
        return self._is_server and not is_own(path)  # a job's disk may vanish, so any change there is packed

    def _next_entry(self, path: str, status: os.stat_result, is_own: Callable[[str], bool]) -> Entry:
        old, version = self.entries.get(path), version_of(status)
        new = Entry(version, stat.S_IMODE(status.st_mode), self._host)
        if old:
            new.on_server, new.earlier, new.foreign = old.on_server, old.earlier, dict(old.foreign)
        if old and old.version == version:
            new.is_own = old.is_own
        elif is_own(path):
            new.is_own = True
        else:
            new.foreign[self._disk] = version
            if path in self._occupants:  # it does not stem from the kernel's file
                new.on_server, new.earlier = None, []
        if self._is_server:
            new.on_server = version
        return new

    def _pack_one(self, path: str, status: os.stat_result, is_own: Callable[[str], bool]) -> None:
        old, copy = self.entries.get(path), self.copies + path
        new = self._next_entry(path, status, is_own)
        if old and old.version != new.version and old.host != self._host and os.path.isfile(copy):
            os.rename(copy, _free_name(copy))  # it was never unpacked
        if not (old and old.version == new.version and os.path.lexists(copy)):
            os.makedirs(self._folder, 0o700, exist_ok=True)
            if not new.version:
                if old and old.version:
                    self._remove_copy(path)
                os.makedirs(copy, exist_ok=True)
            else:
                os.makedirs(os.path.dirname(copy), exist_ok=True)
                _copy(path, copy, new)
        self.entries[path] = new
        self._occupants.pop(path, None)

    # ---- arriving ----

    def unpack(self, is_here: Callable[[str], bool]) -> tuple[list[str], dict[str, str]]:
        """Returns the paths at which this host has another file, and the failures with their reasons.

        is_here: whether this host sees the server's own file.
        """
        failures = {}
        arriving = [path for path, entry in sorted(self.entries.items()) if entry.host != self._host]
        deleted = [path for path in reversed(arriving) if self.entries[path].version is None]
        for path in dict.fromkeys(deleted + arriving):
            entry = self.entries[path]
            if entry.version and entry.version not in entry.earlier:
                entry.earlier = [entry.version, *entry.earlier][:EARLIER_MAX]
            if entry.version == entry.on_server and is_here(path):  # unchanged since it left the server
                if self._is_server:
                    entry.host = self._host
                continue
            try:
                if self._unpack_one(path, entry):
                    entry.host = self._host
                else:
                    self._occupants[path] = _version_at(path)
            except OSError as error:
                failures[path] = error.strerror or str(error)
        self._store()
        for path, entry in self.entries.items() if self._is_server else ():
            if entry.host == self._host and entry.version:
                self._remove_copy(path)
        return list(self._occupants), failures

    def _unpack_one(self, path: str, entry: Entry) -> bool:
        """Returns False if another file is in the way."""
        found = _version_at(path)
        if entry.version is None:
            if found is not None and entry.supersedes(found, self._disk):
                if found:
                    os.unlink(path)
                elif not os.listdir(path):
                    os.rmdir(path)
            return True
        _make_parents(path)
        if found == entry.version:
            return True
        if not entry.version:
            os.mkdir(path, entry.mode | stat.S_IRWXU)
        elif found is None or entry.supersedes(found, self._disk):
            _copy(self.copies + path, path, entry)
        elif has_same_contents(self.copies + path, path):
            entry.version = entry.foreign[self._disk] = found
        else:
            return False
        return True
