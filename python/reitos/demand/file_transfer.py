"""Moves files between the local disks of two hosts, through copies in a shared folder.

The folder has `manifest.json`, and each copy under `root/` at its absolute path. A host *packs* its files, and
the next one *unpacks* them. Size and modification time identify a version of a file.

Unpacking replaces or deletes only a version that was packed earlier. If it finds another, both are kept. A
file that cannot be unpacked keeps its copy, and the next host tries again.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import itertools
import json
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

EARLIER_MAX = 10
Version = list[int]  # size and modification time in ns; empty for a folder


@dataclasses.dataclass
class Entry:
    version: Version | None  # None: the notebook has deleted it
    mode: int
    host: str  # the last one that had this version
    on_server: Version | None = None  # the version that stayed behind there
    earlier: list[Version] = dataclasses.field(default_factory=list)  # those that stayed on other hosts

    def supersedes(self, version: Version) -> bool:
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
    with _replacing(target) as temporary:
        if os.path.islink(source):
            os.symlink(os.readlink(source), temporary)
        else:
            Path(temporary).touch(0o600, exist_ok=False)
            shutil.copyfile(source, temporary)
            os.chmod(temporary, entry.mode)
        os.utime(temporary, ns=(entry.version[1], entry.version[1]), follow_symlinks=False)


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
    """Of one kernel. Raises OSError if the folder is unusable, and load() ValueError if it is damaged."""

    def __init__(self, folder: str, host: str, is_server: bool) -> None:
        self._folder, self._host, self._is_server = folder, host, is_server
        self._manifest = Path(folder, "manifest.json")
        self.copies = os.path.join(folder, "root")
        self.entries: dict[str, Entry] = {}
        self.left: dict[str, str] = {}  # what was not packed -> its host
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

    def pack(self, files: dict[str, os.stat_result], left: list[str]) -> dict[str, str]:
        """`left`: paths that stay here. Returns the files that could not be copied, with the reasons."""
        for path, entry in list(self.entries.items()):
            if entry.host == self._host and path not in files:
                self._forget(path, entry)
        failures = {}
        for path, status in sorted(files.items()):
            try:
                self._pack_one(path, status)
            except OSError as error:
                failures[path] = error.strerror or str(error)
        self.left = dict.fromkeys([*left, *failures], self._host)
        self._store()
        return failures

    def _forget(self, path: str, entry: Entry) -> None:
        if os.path.lexists(path) and not self._is_server:
            return  # it is now beyond the limit, and its last copy is better than none
        if entry.version:
            self._remove_copy(path)
        entry.version = None
        if self._is_server or entry.on_server is None:
            del self.entries[path]

    def _pack_one(self, path: str, status: os.stat_result) -> None:
        old, copy = self.entries.get(path), self.copies + path
        new = Entry(version_of(status), stat.S_IMODE(status.st_mode), self._host)
        if old:
            new.on_server, new.earlier = old.on_server, old.earlier
        if self._is_server:
            new.on_server = new.version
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

    # ---- arriving ----

    def unpack(self, is_here: Callable[[str], bool]) -> tuple[list[str], dict[str, str]]:
        """Returns the names of the older files of conflicts, and the failures with their reasons.

        is_here: whether this host sees the server's own file.
        """
        conflicts, failures = [], {}
        foreign = [path for path, entry in sorted(self.entries.items()) if entry.host != self._host]
        deleted = [path for path in reversed(foreign) if self.entries[path].version is None]
        for path in dict.fromkeys(deleted + foreign):
            entry = self.entries[path]
            if entry.version and entry.version not in entry.earlier:
                entry.earlier = [entry.version, *entry.earlier][:EARLIER_MAX]
            if entry.version == entry.on_server and is_here(path):  # unchanged since it left the server
                if self._is_server:
                    entry.host = self._host
                continue
            try:
                conflicts += self._unpack_one(path, entry)
                entry.host = self._host
            except OSError as error:
                failures[path] = error.strerror or str(error)
        self._store()
        for path in self.entries if self._is_server else ():
            if path not in failures and self.entries[path].version:
                self._remove_copy(path)
        return conflicts, failures

    def _unpack_one(self, path: str, entry: Entry) -> list[str]:
        found = _version_at(path)
        if entry.version is None:
            if found and entry.supersedes(found):
                os.unlink(path)
            elif found == [] and not os.listdir(path):
                os.rmdir(path)
            return []
        _make_parents(path)
        if found == entry.version:
            return []
        if not entry.version:
            os.mkdir(path, entry.mode | stat.S_IRWXU)
            return []
        if found is None or entry.supersedes(found):
            _copy(self.copies + path, path, entry)
            return []
        older = _free_name(path)
        if found and found[1] > entry.version[1]:
            _copy(self.copies + path, older, entry)
        else:
            os.rename(path, older)
            _copy(self.copies + path, path, entry)
        return [older]
