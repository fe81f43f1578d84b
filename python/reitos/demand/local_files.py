"""Lets the files that a notebook wrote on a host's own disk, as in /tmp, follow its kernel.

The server's kernel packs them when it leaves. A job may be lost at any time, so its kernel also packs them
after each cell. The next process unpacks them before it restores variables, which may open them.

A file or folder that exceeds the limit, or cannot be copied, stays as a whole. The next host names it. In a
job, which may take its disk with it, it is also named at once, and keeps the kernel there for as long as the
job may run. Nothing here fails a cell.

Linux does not record which process wrote a file. A change counts as the kernel's own if it happened during a
cell, at or below a path that the notebook refers to. Other changes travel too, but may be another job's.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
from pathlib import Path
from typing import Any

from reitos.autosave.files import file_clock, named_files
from reitos.autosave.files.activity import FileActivity, Files, Periods
from reitos.daemon_client import DaemonUnavailable, request
from reitos.demand import file_search
from reitos.demand.file_transfer import FileTransfer
from reitos.demand.mounts import Mounts, is_below
from reitos.state.common.notices import Notices
from reitos.state.common.restored import abridged
from reitos.state.saving.effects import Watch
from reitos.wording import messages
from reitos.wording.messages import message

BYTES_MAX = 1 << 30
FILES_MAX = 10_000
TOO_LARGE = "over the limit of 1 GiB in 10,000 files"
SERVER = "server"  # its node's name
SCANNED_MAX = 50_000  # of one folder


def _describe(problems: dict[str, str]) -> str:
    return f"{abridged(file_search.outermost(set(problems)))} ({next(iter(problems.values()))})"


def _size(files: Files) -> int:
    return sum(status.st_size for status in files.values())


class LocalFiles:
    """Packs and unpacks the files of one kernel, on the main thread.

    `folder` and `settings` are the cluster's, and `data` is this node's folder.
    """

    def __init__(self, folder: str, settings: dict[str, Any], data: str, in_job: bool, shell: Any, watch: Watch,
                 notices: Notices) -> None:
        self._data = os.path.realpath(data)
        self._in_job = in_job
        self._shell = shell
        self._watch = watch
        self._notices = notices
        assert watch.files is not None
        self._activity: FileActivity = watch.files.activity
        self._mounts = Mounts(folder, [settings.get("root", folder), os.getcwd()])
        self._owns_disk = settings.get("private_disks", False)  # as a pod does
        self._host = f"{os.uname().nodename}:{data}"
        self._folder = Path(folder, "files", os.environ["REITOS_KERNEL_ID"])
        self._transfer = FileTransfer(str(self._folder), self._host, not in_job)
        self._since_ns = file_clock.now()
        self._scanned_ns = self._since_ns  # when the last search for unnamed files started
        self._places: set[str] = set()  # files and folders to search
        self._unnamed: set[str] = set()  # likewise, but possibly another program's
        self._patterns: dict[str, list[str]] = {}  # by the source of a cell
        self._reported = ""
        self._unread: set[str] = set()  # folders that are too large to search
        self._has_named_unread = False
        self._cell_times = Periods()

    def unpack(self) -> None:
        """Puts the packed files in place. Raises OSError or ValueError if the manifest is unusable."""
        transfer = self._transfer
        transfer.load()
        self._unpack(transfer)
        self._places.update(filter(self._is_wanted, file_search.outermost({*transfer.entries, *transfer.left})))
        left = [path for path, host in transfer.left.items() if host != self._host and self._is_wanted(path)]
        if left:
            self._notices.tell(message("job-files-left", files=abridged(left)), True)
        try:
            if Path(self._data, "node").read_text() == SERVER:
                self._unpack_for_stopped_kernels()
        except (OSError, ValueError, DaemonUnavailable):  # their copies stay
            self._notices.log_error("cannot unpack the files of stopped kernels")

    def _unpack(self, transfer: FileTransfer) -> bool:
        conflicts, failures = transfer.unpack(self._mounts.server_sees)
        if conflicts:
            text = message("job-files-conflict", files=abridged(conflicts), folder=transfer.copies)
            self._notices.tell(text, True)
        if failures:
            text = message("job-files-not-placed", files=_describe(failures), folder=transfer.copies)
            self._notices.tell(text, True)
        return not failures

    def _unpack_for_stopped_kernels(self) -> None:
        """Unpacks the files of kernels that were stopped in a job, and so have no next process."""
        others = [path.parent for path in self._folder.parent.glob("*/manifest.json")
                  if path.parent != self._folder and not path.parent.suffix]
        if not others or (response := request(self._data, "GET", "api/kernels")).status != 200:
            return
        running = {kernel["id"] for kernel in json.loads(response.body)}
        for folder in (folder for folder in others if folder.name not in running):
            claimed = folder.rename(folder.with_suffix(".stopped"))  # fails if another kernel was faster
            transfer = FileTransfer(str(claimed), self._host, True)
            transfer.load()
            if self._unpack(transfer) and not any(path.is_file() for path in Path(transfer.copies).rglob("*")):
                shutil.rmtree(claimed)

    def on_cell_start(self, info: object = None) -> None:
        if not self._cell_times.is_open:  # cells can nest
            self._cell_times.open(file_clock.now())

    def on_cell_end(self, result: object = None) -> None:
        self._cell_times.close()
        if self._in_job:
            self.pack_and_report()
        else:
            self._add_named(file_search.existing(self._activity.written_paths(), (), self._is_wanted))

    def pack_and_report(self) -> None:
        problem = self._pack()
        if problem and problem != self._reported and self._in_job:
            self._notices.show(message("job-files-at-risk", files=problem), True)
        self._reported = problem
        if self._unread and self._in_job and not self._has_named_unread:
            self._has_named_unread = True
            folders = abridged(file_search.outermost(self._unread))
            self._notices.show(message("job-files-not-searched", folders=folders), True)

    def before_exit(self) -> list[str]:
        """Packs the files between cells. Returns reasons to stay."""
        problem = self._pack()
        if not problem or not self._in_job:
            return []
        return [f"only this {messages.worker}'s disk has {problem} (move or delete it)"]

    def _is_wanted(self, path: str) -> bool:
        is_safe = self._mounts.server_sees if self._in_job else self._mounts.is_shared
        return not is_safe(path) and not is_below(path, self._data)

    def _add_named(self, paths: set[str]) -> None:
        self._places |= paths
        self._transfer.named |= paths

    def _is_own(self, path: str) -> bool:
        """Returns whether the last change at `path`, which may be its removal, counts as the kernel's."""
        upwards = [path, *map(str, Path(path).parents)]
        if not self._owns_disk and self._transfer.named.isdisjoint(upwards):
            return False
        changed_ns = os.lstat(next(filter(os.path.lexists, upwards))).st_ctime_ns
        return self._cell_times.contain(changed_ns)

    def _find_places(self) -> list[str]:
        """Updates the files and folders to search, and returns the outermost ones."""
        sources = [*self._shell.history_manager.input_hist_raw, getattr(self._watch.info, "raw_cell", "")]
        for source in set(sources) - self._patterns.keys():
            self._patterns[source] = named_files.patterns_in(source)
        paths = [os.readlink("/proc/self/cwd"), *self._activity.places(self._shell.user_ns)]
        self._places = set(filter(os.path.lexists, self._places))
        self._transfer.named &= {*self._places, *self._transfer.entries}
        self._add_named(file_search.existing(paths, set().union(*self._patterns.values()), self._is_wanted))
        if self._in_job or self._owns_disk:
            self._unnamed = set(filter(os.path.lexists, self._unnamed)) | self._find_unnamed()
        return file_search.outermost(self._places | self._unnamed)

    def _find_unnamed(self) -> set[str]:
        """Returns what has appeared since the last call, as after `!cd /tmp && wget URL`."""
        home = os.path.realpath(os.path.expanduser("~"))
        roots = *file_search.temporary_folders(), *self._mounts.points(), home
        known = self._places | self._unnamed
        now_ns = file_clock.now()
        changed, unread = file_search.changed_since(self._scanned_ns, roots, known, self._is_wanted)
        self._unread |= unread
        found = file_search.existing(changed, (), self._is_wanted) - known
        self._scanned_ns = now_ns
        if not found:
            return set()
        return found - self._of_other_kernels()

    def _of_other_kernels(self) -> set[str]:
        paths: set[str] = set()
        for folder in set(self._folder.parent.glob("*")) - {self._folder}:
            other = FileTransfer(str(folder), self._host, not self._in_job)
            with contextlib.suppress(OSError, ValueError):  # at worst, both kernels carry a file
                other.load()
            hosts = other.left | {path: entry.host for path, entry in other.entries.items()
                                  if entry.version is not None}
            paths.update(path for path, host in hosts.items() if host == self._host or not self._in_job)
        return paths

    def _search(self, place: str) -> Files:
        """Returns the files at or below `place` that should travel."""
        takes_old = place in self._transfer.left
        if not self._in_job and file_search.is_temporary(place):
            takes_old = True  # an earlier kernel may have downloaded what this one found in place
        found, is_complete = file_search.walk(place, place in self._places, self._is_wanted, SCANNED_MAX)
        user = os.geteuid()
        if not is_complete and os.access(place, os.W_OK):
            self._unread.add(place)
        owned = {path: status for path, status in found.items() if status.st_uid == user}
        if takes_old:
            return owned
        return {path: status for path, status in owned.items()
                if status.st_ctime_ns >= self._since_ns or path in self._transfer.entries}

    def _pack(self) -> str:
        """Packs what fits, and returns a description of what stays."""
        try:
            chosen, left = self._choose({place: self._search(place) for place in self._find_places()})
            if not self._owns_disk:  # named once: the data of the user's other jobs must not keep this one
                self._unnamed.difference_update(left)
            problems = dict.fromkeys(left, TOO_LARGE) | self._transfer.pack(chosen, left, self._is_own)
        except OSError as error:
            self._notices.log_error("cannot pack local files")
            if not self._in_job:
                raise
            problems = dict.fromkeys(self._places | self._unnamed, str(error))
        return _describe(problems) if problems else ""

    @staticmethod
    def _choose(places: dict[str, Files]) -> tuple[Files, list[str]]:
        """Returns the files that fit the limit, and the places that do not.

        The smallest places come first. Each is taken whole, because part of a data set is worse than none.
        """
        chosen: Files = {}
        left = []
        total = 0
        for place, files in sorted(places.items(), key=lambda item: _size(item[1])):
            if total + _size(files) > BYTES_MAX or len(chosen) + len(files) > FILES_MAX:
                left.append(place)
            else:
                chosen |= files
                total += _size(files)
        return chosen, left
