"""Returns a script's earlier output to a log that `> log` has emptied before the script continues.

The shell empties the file before this process starts, and a continued script does not print again what came
before its savepoint. So before each savepoint, the log's new bytes go to a copy beside the undo logs, and the
run file records the log's size. An attempt that finds the same log shorter than that writes the copy to it.

A notice names the log if the copy is missing or incomplete: on another host, above BYTES_MAX, or after a failed
write. A log behind a pipe or `srun` gets no copy, because it may still lack the last lines at the savepoint.
Other notices say that a log may have lines twice, or that it cannot be found from this host.
"""

from __future__ import annotations

import contextlib
import functools
import os
import shutil
from pathlib import Path

from reitos.kernel.keeper import Keeper
from reitos.script import report
from reitos.script.common import callers
from reitos.script.common.run_file import RunFile
from reitos.script.common.step_command import digest
from reitos.state.common.descriptor_origins import find_receiver, is_hosts
from reitos.state.common.user_code import is_own_module
from reitos.wording.messages import message

BYTES_MAX = 64 << 20


class ConsoleLogs:
    """For the main thread. Create it before the script runs, which may redirect its streams."""

    def __init__(self, keeper: Keeper, file: RunFile) -> None:
        self._keeper = keeper
        self._file = file
        self.streams = {os.path.realpath(f"/proc/self/fd/{fd}"): fd for fd in (2, 1)}
        self.files = set(filter(os.path.isfile, self.streams))
        self.knows_output = False  # restore() has found the standard output's log of the last attempt
        self._copied: set[str] = set()  # the logs whose copies this process has started

    @functools.cached_property
    def _piped(self) -> dict[str, bytes]:
        """The logs of both streams. They are read late, so that the pipeline's programs have started."""
        return callers.find_piped_logs(2) | callers.find_piped_logs()

    def _copy_of(self, path: str) -> Path:
        return Path(self._keeper.files.lineage_folder(), f".output-{digest(path)}")

    def check_redirection(self) -> None:
        """Makes the run rebuild if its own code has redirected a stream's descriptor, which no restore does."""
        cell = self._keeper.running_cell
        for fd in 1, 2:
            with contextlib.suppress(OSError):  # the program has closed it
                status = os.fstat(fd)
                if is_hosts(1, status) or is_hosts(2, status):  # merging the two streams loses nothing
                    continue
                if cell and is_own_module(find_receiver(fd, status)):
                    cell.rebuilding.require(message("made-by-set-up", name="os.dup2()"))

    def record(self) -> None:
        """Brings the copies up to date. Call it before a savepoint, once the streams are flushed."""
        try:
            with self._keeper.files.unobserved():
                # A program that buffers may have written nothing yet, and its log can still be emptied later.
                sizes = {path: os.path.getsize(path) or 1 for path in self._piped}
                self._file.update(logs=sizes | {path: os.path.getsize(path) for path in self.files})
                for path in self.files:
                    self._extend_copy(path)
        except OSError:
            self._keeper.notices.log_error("cannot copy the script's log")

    def _extend_copy(self, path: str) -> None:
        if os.path.getsize(path) > BYTES_MAX:
            return
        target = self._copy_of(path)
        os.makedirs(target.parent, 0o700, exist_ok=True)
        with open(path, "rb") as log, open(target, "ab" if path in self._copied else "wb") as copy:
            log.seek(copy.tell())
            shutil.copyfileobj(log, copy)
        self._copied.add(path)

    def restore(self) -> None:
        """Refills or names each log that has been emptied. Call it before the savepoint is loaded."""
        writes_file = 1 in map(self.streams.get, self.files)
        if "logs" in self._file.record and not writes_file and callers.has_hidden_log():
            report(message("log-hidden"))
        for path, size in self._file.record.get("logs", {}).items():
            if path not in {*self.files, *self._piped}:
                continue
            is_output = self.streams.get(path) == 1 or self._piped.get(path) == b"tee"
            self.knows_output |= is_output
            # A log that has the standard error too gets the line that says where the script continues.
            if is_output and os.path.getsize(path) > size and path not in callers.find_piped_logs(2):
                report(message("log-repeats", path=path))
            if os.path.getsize(path) < size and not self._refill(path, size):
                report(message("log-emptied", path=path))

    def _refill(self, path: str, size: int) -> bool:
        """Returns whether it has succeeded. What a job script has printed again is not written twice."""
        try:
            earlier = self._copy_of(path).read_bytes()
            if len(earlier) < size or path not in self.files:
                return False
            with open(self.streams[path], "wb", closefd=False) as stream:
                stream.write(earlier.removeprefix(Path(path).read_bytes()))
        except OSError:
            return False
        return True
