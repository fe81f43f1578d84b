"""Returns files to their state at a savepoint. Whatever it removes from a file is first kept beside it."""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
from collections.abc import Callable

from reitos.autosave.undo_log import OTHER_WRITER, Entry, signature
from reitos.state.common import file_prefix
from reitos.state.common.restored import abridged

SUFFIX = ".after-savepoint"
SCANNED_MAX, SCANNED_PER_FOLDER = 5000, 500


def shown(path: str) -> str:
    return path.removeprefix(os.getcwd() + os.sep)


def _disguised(path: str) -> str:
    """Libraries find files by name: Trainer each folder checkpoint-*, TensorBoard each *tfevents*."""
    folder, name = os.path.split(path)
    if os.path.isdir(path):
        name = "_" + name
    return os.path.join(folder, name.replace("tfevents", "tf-events"))


def _unused_name(path: str) -> str:
    path = _disguised(path)
    names = itertools.chain([path + SUFFIX], (f"{path}{SUFFIX}-{n}" for n in itertools.count(2)))
    return next(name for name in names if not os.path.lexists(name))


def _keep(path: str, start: int) -> str:
    """Copies the file from byte `start`, durably and with its permissions."""
    kept, mode = _unused_name(path), os.stat(path).st_mode & 0o777
    with open(path, "rb") as source, open(kept, "xb", opener=lambda p, flags: os.open(p, flags, mode)) as copy:
        source.seek(start)
        shutil.copyfileobj(source, copy)
        copy.flush()
        os.fsync(copy.fileno())
    return kept


def report_unseen(since_ns: int, known: set[str]) -> list[str]:
    """Native code and other processes raise no audit events, so this searches the working directory."""
    folders, changed, scanned = [os.getcwd()], [], 0
    while folders and scanned < SCANNED_MAX:
        with contextlib.suppress(OSError), os.scandir(folders.pop(0)) as items:  # unreadable, or just removed
            for item in itertools.islice(items, SCANNED_PER_FOLDER):
                scanned += 1
                is_ours = item.path in known or SUFFIX in item.name or item.name.endswith(".ipynb")
                if is_ours or item.name.startswith((".", "__pycache__")) or item.is_symlink():
                    continue
                if item.is_dir():
                    if not os.path.exists(os.path.join(item.path, "on-demand.json")):  # our logs and mirror
                        folders.append(item.path)
                elif item.stat().st_size and item.stat().st_mtime_ns > since_ns:
                    changed.append(shown(item.path))
    if not changed:
        return []
    return [f"Also changed since the savepoint, and NOT returned to it: {abridged(sorted(changed))}."]


class Rewind:
    """copies: the folder of the undo log. before_change(path) is called before each change of a file."""

    def __init__(self, entries: list[Entry], copies: str, before_change: Callable[[str], None]) -> None:
        self._files = [entry for entry in entries if not entry.flags & os.O_DIRECTORY]
        self._folders = {entry.path: _unused_name(entry.path) for entry in entries
                         if entry.flags & os.O_DIRECTORY}  # new ones, and where their files are kept
        self._new_files = sum(entry.size is None and os.path.isfile(entry.path) for entry in self._files)
        self._removed_empty = [entry for entry in self._files if entry.size == 0 and not signature(entry.path)]
        self._copies, self._before_change = copies, before_change
        self._rewound: list[str] = []
        self._kept: list[str] = []
        self.left: dict[str, str] = {}  # path -> why

    def run(self) -> None:
        for entry in self._files:
            try:
                if why := self._rewind(entry):
                    self.left[entry.path] = why
            except OSError as error:
                self.left[entry.path] = error.strerror or str(error)
        for folder in sorted(filter(os.path.isdir, self._folders), reverse=True):
            try:
                os.rmdir(folder)
            except OSError as error:
                self.left[folder] = error.strerror or str(error)

    def notices(self) -> list[str]:
        lines = []
        if self._rewound:
            lines.append(f"Files returned to the savepoint: {abridged([*map(shown, self._rewound)])}.")
        if self._kept:
            lines.append(f"What was written after it is kept in {abridged([*map(shown, self._kept)])}.")
        if self.left:
            files = abridged([f"{shown(path)} ({why})" for path, why in self.left.items()])
            lines.append(f"Files NOT returned to the savepoint, so output may be repeated or missing: {files}.")
        return lines

    def _rewind(self, entry: Entry) -> str | None:
        """Returns why the file is left as it is, if so."""
        if entry.obstacle:
            return entry.obstacle
        if entry.size is None and not os.path.lexists(entry.path):
            return None
        if entry.closed_as != signature(entry.path):
            return OTHER_WRITER
        if entry.size is None:
            return self._move_aside(entry)
        if entry.copy:
            with open(os.path.join(self._copies, entry.copy), "rb") as copy:
                content = copy.read()
            if len(content) != entry.size:
                return "its copy is damaged"
            self._replace(entry.path, content)
        elif entry.size == 0:
            if self._is_flag(entry):
                return "empty, and removed"
            self._replace(entry.path, b"")
        elif not file_prefix.matches(entry.path, entry.size, entry.digest):
            return "its earlier content has changed"
        elif os.path.getsize(entry.path) > entry.size:
            self._kept.append(_keep(entry.path, entry.size))
            self._before_change(entry.path)
            os.truncate(entry.path, entry.size)
            self._rewound.append(entry.path)
        return None

    def _is_flag(self, entry: Entry) -> bool:
        """Whether the cell has removed this empty file and no other, as code does to acknowledge a request."""
        return self._removed_empty == [entry] and os.path.isdir(os.path.dirname(entry.path))

    def _move_aside(self, entry: Entry) -> str | None:
        path = entry.path
        may_be_flag = self._new_files == 1 and not entry.flags & (os.O_APPEND | os.O_EXCL)
        if may_be_flag and not os.path.getsize(path):  # such a file often guards what must happen only once
            return "new and empty"
        kept, parent = _unused_name(path), os.path.dirname(path)
        while parent in self._folders:
            kept = _disguised(self._folders[parent] + path.removeprefix(parent))
            parent = os.path.dirname(parent)
        os.makedirs(os.path.dirname(kept), os.stat(os.path.dirname(path)).st_mode, exist_ok=True)
        self._before_change(path)
        os.rename(path, kept)
        self._kept.append(kept)
        self._rewound.append(path)
        return None

    def _replace(self, path: str, content: bytes) -> None:
        """In place, because the restored variables have the file open."""
        if os.path.exists(path):
            with open(path, "rb") as present:
                if present.read(len(content) + 1) == content:
                    return
            self._kept.append(_keep(path, 0))
        self._before_change(path)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
            file.write(content)
            file.truncate()
        self._rewound.append(path)
