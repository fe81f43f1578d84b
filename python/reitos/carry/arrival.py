"""Puts the files of another machine's version in place, as a move between nodes does (file_transfer.py).

Each is written to the data folder first. It then takes its path only if that is free, or has an unchanged file
that an earlier arrival has put there. Otherwise its copy stays in the data folder. A path that the rules would
not have let travel, or that leads through a symbolic link, is not written.

A run that returns to a machine finds the files that it left there. Those that are older than the version make
way for the mirror's, and are kept under another name.

The ranks of a job each bring all its files, as of slightly different moments. The newest version of each wins
among histories that were saved on one machine. Those of two machines have unrelated files at a path.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from reitos.autosave.files import kept_copies
from reitos.carry import contents
from reitos.carry.manifest import FILE, FOLDER, LINK, Item, Manifest
from reitos.carry.path_rules import PathRules
from reitos.demand.file_transfer import SERVER_DISK, Entry, FileTransfer, has_same_contents, version_of

ELSEWHERE, HERE = "elsewhere:", "here:"  # hosts, for FileTransfer
MACHINE = "machine"  # a file that says where a history's last arrival came from
NOT_ALLOWED = "its path is not allowed here"
BEHIND_LINK = "its folder is a symbolic link here"


def _is_later(path: str, time_ns: int) -> bool:
    return (version_at(path) or [0, 0])[1] > time_ns


def version_at(path: str) -> list[int] | None:
    try:
        return version_of(os.lstat(path))
    except (OSError, ValueError):
        return None


@contextlib.contextmanager
def exclusive(folder: str) -> Iterator[None]:
    """Among the arrivals of all histories of the data folder. `folder`: that of one."""
    os.makedirs(folder, 0o700, exist_ok=True)
    with open(os.path.join(os.path.dirname(folder), "lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _unchanged(transfer: FileTransfer) -> dict[str, Entry]:
    """The files that it has placed, and that nobody has changed since."""
    return {path: entry for path, entry in transfer.entries.items()
            if entry.host == HERE and entry.version and entry.supersedes(version_at(path) or [], SERVER_DISK)}


def placed_by_others(folder: str, machine: str) -> dict[str, Entry]:
    """The files that other histories have brought from that machine."""
    placed: dict[str, Entry] = {}
    for manifest in Path(folder).parent.glob("*/manifest.json"):
        if manifest.parent != Path(folder):
            other = FileTransfer(str(manifest.parent), HERE, True)
            with contextlib.suppress(OSError, ValueError):  # its files then count as this machine's own
                if (manifest.parent / MACHINE).read_bytes() == os.fsencode(machine):
                    other.load()
            placed |= _unchanged(other)
    return placed


class Arrival:
    """`read_contents` loads those of the items that are files. It raises ValueError with the reason.

    `is_repeat` tells the files that make way (repeats.py). Run it inside exclusive().
    """

    def __init__(self, folder: str, rules: PathRules, items: list[Item],
                 read_contents: Callable[[], Sequence[bytes]],
                 is_repeat: Callable[[str], bool] = lambda path: False) -> None:
        self._folder, self._rules, self._items, self._read_contents = folder, rules, items, read_contents
        self._transfer = FileTransfer(folder, HERE, True)
        self._links = {item.path for item in items if item.kind == LINK}
        self.copies = self._transfer.copies
        self._is_repeat = is_repeat
        self.placed: list[str] = []
        self.equal: dict[Item, list[int]] = {}  # the versions of this machine's files with the same content
        self.conflicts: list[str] = []
        self.failures: dict[str, str] = {}
        self.kept: list[str] = []  # later files that made way

    def _check(self, item: Item) -> None:
        """Raises ValueError with the reason."""
        path = item.path
        if "\0" in path + item.target or path != os.path.abspath(path) or path.startswith("//"):
            raise ValueError(NOT_ALLOWED)
        parent = os.path.dirname(path)
        if os.path.realpath(parent) != parent or not self._links.isdisjoint(map(str, Path(path).parents)):
            raise ValueError(BEHIND_LINK)
        if item.kind not in (FILE, FOLDER, LINK) or not self._rules.may_travel(path):
            raise ValueError(NOT_ALLOWED)
        if item.kind != FOLDER and self._rules.is_credential(path):
            raise ValueError(NOT_ALLOWED)

    def _stage(self, item: Item, index: int) -> None:
        """An earlier copy may be the only one of a file that was not placed, so it gets another name."""
        copy = Path(self.copies + item.path)
        content = contents.unwrap(self._read_contents()[index], item.size) if item.kind == FILE else None
        if os.path.realpath(copy.parent) != str(copy.parent):
            raise ValueError(BEHIND_LINK)
        copy.parent.mkdir(0o700, parents=True, exist_ok=True)
        if os.path.lexists(copy):
            copy.rename(copy.with_name(f"earlier-{os.urandom(4).hex()}-{copy.name[:60]}"))
        if content is None:
            copy.symlink_to(item.target)
        else:
            copy.write_bytes(content)

    def _keep_later(self, path: str) -> None:
        kept = kept_copies.name_for(path)
        shutil.copy2(path, kept, follow_symlinks=False)
        self.kept.append(kept)

    def _makes_way(self, path: str, manifest: Manifest, first_save_ns: int | None) -> bool:
        """Returns whether this machine's file is left over from another attempt of the same run."""
        if self._is_repeat(path):
            return True
        if first_save_ns is None or first_save_ns > manifest.time_ns:  # the run is not returning
            return False
        return os.lstat(path).st_uid == os.geteuid() and not _is_later(path, manifest.time_ns)

    def run(self, manifest: Manifest, first_save_ns: int | None = None) -> None:
        """Places the files. Raises OSError or ValueError.

        The manifest's removed paths must be this machine's, like the items.
        first_save_ns: when this machine first saved the history, if it has.
        """
        transfer = self._transfer
        transfer.load()
        ours, theirs = _unchanged(transfer), placed_by_others(self._folder, manifest.machine)
        Path(self._folder, MACHINE).write_bytes(os.fsencode(manifest.machine))
        indexes = {item: index for index, item in enumerate(item for item in self._items if item.kind == FILE)}
        transfer.entries = dict(ours)
        for path in ours.keys() & manifest.removed:  # any other may be the only copy, however it left the list
            if not _is_later(path, manifest.time_ns):
                transfer.entries[path] = Entry(None, 0, ELSEWHERE, earlier=ours[path].earlier)
        arriving = [item for item in self._items if version_at(item.path) != item.version]
        arriving = [item for item in arriving if item.path not in theirs
                    or item.version[::-1] > (version_at(item.path) or [])[::-1]]  # by time, then size
        replaceable = theirs | ours
        files = {item.path for item in arriving if item.kind != FOLDER} - replaceable.keys()
        repeated = {path: found for path in files
                    if (found := version_at(path)) and self._makes_way(path, manifest, first_save_ns)}
        for item in arriving:
            try:
                self._check(item)
                if item.kind != FOLDER:
                    self._stage(item, indexes.get(item, 0))
                if item.path in ours and _is_later(item.path, item.mtime_ns):
                    self._keep_later(item.path)
                if item.path in repeated and not has_same_contents(self.copies + item.path, item.path):
                    self._keep_later(item.path)
            except (OSError, ValueError, IndexError) as error:
                self.failures[item.path] = getattr(error, "strerror", None) or str(error)
                continue
            earlier = list(replaceable[item.path].earlier) if item.path in replaceable else []
            if item.path in repeated:
                earlier.append(repeated[item.path])
            transfer.entries[item.path] = Entry(item.version, item.mode & 0o777, ELSEWHERE, earlier=earlier)
        self.conflicts, failures = transfer.unpack(lambda path: False)
        self.failures |= failures
        for item in arriving:
            entry = transfer.entries.get(item.path)
            if entry and entry.version and entry.version != item.version and item.path not in self.failures:
                self.equal[item] = entry.version
        self.placed = [item.path for item in arriving
                       if item.kind != FOLDER and version_at(item.path) == item.version]
