"""Lets the files that a notebook wrote on a host's own disk, as in /tmp, follow its kernel.

The server's kernel packs them when it leaves. A job may be lost at any time, so its kernel also packs them
after each cell. The next process unpacks them before it restores variables, which may open them.

A file or folder that exceeds the limit, or cannot be copied, stays as a whole. The next host names it. In a
job, which may take its disk with it, it is also named at once, and keeps the kernel there for as long as the
job may run. Nothing here fails a cell.

The files are those of the list of written paths. If a job's list is incomplete, a notice says so. The server
adds what the notebook names, since those may be its inputs. Only a change at a written path counts as the
kernel's own, so that a move does not replace or delete another job's file.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
import threading
import traceback
from pathlib import Path
from typing import Any

from reitos.autosave.files import events, file_clock, named_files
from reitos.autosave.files.activity import Files
from reitos.autosave.files.written_paths import PathReader
from reitos.daemon_client import DaemonUnavailable, request
from reitos.demand import file_search
from reitos.demand.file_transfer import FileTransfer, has_same_contents
from reitos.demand.mounts import Mounts, is_below
from reitos.patches.patching import Patch
from reitos.state.common.notices import Notices
from reitos.state.common.restored import abridged
from reitos.state.common.user_code import Owner, owner_of_file
from reitos.state.saving.effects import Watch
from reitos.wording import messages
from reitos.wording.messages import message

BYTES_MAX = 1 << 30
FILES_MAX = 10_000
TOO_LARGE = "over the limit of 1 GiB in 10,000 files"
SERVER = "server"  # its node's name
SCANNED_MAX = 50_000  # of one folder

CONFLICTS = Patch("An audit hook for open", "With GPU jobs on demand, stops a cell at a file that another "
                  "job has put in the place of the notebook's.")


def _is_called_by_user() -> bool:
    """In an audit hook. Returns whether the event comes from the user's code, perhaps through libraries."""
    owners = (owner_of_file(frame.f_code.co_filename) for frame, _ in traceback.walk_stack(sys._getframe(2)))
    return next((owner for owner in owners if owner in (Owner.USER, Owner.REITOS)), None) is Owner.USER


def _describe(problems: dict[str, str]) -> str:
    return f"{abridged(file_search.outermost(set(problems)))} ({next(iter(problems.values()))})"


def _size(files: Files) -> int:
    return sum(status.st_size for status in files.values())


def _group(files: Files) -> dict[str, Files]:
    """Returns the files by the outermost one of them that is at or above each."""
    groups: dict[str, Files] = {}
    for path, status in files.items():
        above = [folder for folder in file_search.parents(path) if folder in files]
        groups.setdefault(above[-1] if above else path, {})[path] = status
    return groups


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
        self._news: PathReader = watch.files.files.follow()
        self._mounts = Mounts(folder, [settings.get("root", folder), os.getcwd()])
        self._host = f"{os.uname().nodename}:{data}"
        self._folder = Path(folder, "files", os.environ["REITOS_KERNEL_ID"])
        self._transfer = FileTransfer(str(self._folder), self._host, not in_job)
        self._since_ns = file_clock.now()
        self._written: set[str] = set()  # by this kernel, on this host's disk
        self._brought: set[str] = set()
        self._conflicts: set[str] = set()  # where this host has another file, and no cell has been stopped yet
        self._pid = os.getpid()
        self._patterns: dict[str, list[str]] = {}  # by the source of a cell
        self._reported = ""
        self._has_named_unobserved = False

    def unpack(self) -> None:
        """Puts the packed files in place. Raises OSError or ValueError if the manifest is unusable."""
        transfer = self._transfer
        transfer.load()
        self._unpack(transfer)
        self._brought.update(filter(self._is_wanted, transfer.entries))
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
            if transfer is self._transfer:
                self._conflicts = set(conflicts)
                CONFLICTS.install(sys.addaudithook, self._stop_at_conflict)
        if failures:
            text = message("job-files-not-placed", files=_describe(failures), folder=transfer.copies)
            self._notices.tell(text, True)
        return not failures

    def _stop_at_conflict(self, event: str, args: tuple[Any, ...]) -> None:
        """Raises once for each path at which the main thread would use another job's file for the kernel's.

        The error is no OSError, because code often takes that for a missing file and goes on.
        """
        if event != "open" or not self._conflicts or threading.get_native_id() != self._pid:
            return
        if isinstance(args[0], int) or args[2] & os.O_TRUNC or not _is_called_by_user():
            return
        path = os.path.realpath(os.fsdecode(args[0]))
        if path not in self._conflicts:
            return
        self._conflicts.remove(path)
        self._written |= file_search.outputs(self._news.take(), self._is_wanted)
        copy = self._transfer.copies + path
        if path in self._written or not os.path.isfile(path) or not os.path.isfile(copy):
            return
        if not has_same_contents(copy, path):
            raise RuntimeError(message("job-file-of-another", path=path, copy=copy))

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
        """Takes the files that restored variables hold open as written, since no cell opens those."""
        if self._brought:
            self._written |= self._brought & events.open_for_writing()

    def on_cell_end(self, result: object = None) -> None:
        if self._in_job:
            self.pack_and_report()

    def pack_and_report(self) -> None:
        problem = self._pack()
        if problem and problem != self._reported and self._in_job:
            self._notices.show(message("job-files-at-risk", files=problem), True)
        self._reported = problem
        if self._in_job and not self._news.is_complete and not self._has_named_unobserved:
            self._has_named_unobserved = True
            self._notices.show(message("job-files-not-observed"), True)

    def before_exit(self) -> list[str]:
        """Packs the files between cells. Returns reasons to stay."""
        problem = self._pack()
        if not problem or not self._in_job:
            return []
        return [f"only this {messages.worker}'s disk has {problem} (move or delete it)"]

    def _is_wanted(self, path: str) -> bool:
        is_safe = self._mounts.server_sees if self._in_job else self._mounts.is_shared
        return not is_safe(path) and not is_below(path, self._data)

    def _find_inputs(self) -> Files:
        """Returns the server's files at or below the paths that the notebook names, which a job may need."""
        sources = [*self._shell.history_manager.input_hist_raw, getattr(self._watch.info, "raw_cell", "")]
        for source in set(sources) - self._patterns.keys():
            self._patterns[source] = named_files.patterns_in(source)
        paths = [os.readlink("/proc/self/cwd"), *named_files.paths_in_variables(self._shell.user_ns),
                 *self._transfer.left]
        found: Files = {}
        named = file_search.existing(paths, set().union(*self._patterns.values()), self._is_wanted)
        for place in file_search.outermost(named):
            # An earlier kernel may have downloaded what this one found in a temporary folder.
            takes_old = place in self._transfer.left or file_search.is_temporary(place)
            for path, status in file_search.walk(place, self._is_wanted, SCANNED_MAX).items():
                if takes_old or status.st_ctime_ns >= self._since_ns:
                    found[path] = status
        return found

    def _find_files(self) -> Files:
        """Returns the files that should travel."""
        self._written |= file_search.outputs(self._news.take(), self._is_wanted)
        found = file_search.statuses(self._written | self._brought)
        self._written &= {*found, *self._transfer.entries}
        if not self._in_job:
            found |= self._find_inputs()
        return {path: status for path, status in found.items() if status.st_uid == os.geteuid()}

    def _pack(self) -> str:
        """Packs what fits, and returns a description of what stays."""
        try:
            chosen, left = self._choose(_group(self._find_files()))
            failures = self._transfer.pack(chosen, left, lambda path: path in self._written)
            problems = dict.fromkeys(left, TOO_LARGE) | failures
        except OSError as error:
            self._notices.log_error("cannot pack local files")
            if not self._in_job:
                raise
            problems = dict.fromkeys(filter(os.path.lexists, self._written), str(error))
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
