"""Compares the files and folders that a savepoint's run has read with the disk.

| On the disk                                          | Result                                          |
| The same contents, whatever the time                 | No change                                       |
| The run itself has written it since the savepoint    | No change                                       |
| A data file or a whole folder is gone                | No change: the savepoint has what was read      |
| Other contents, or other names in a folder           | A change                                        |
| The same size and another time, but no saved digest  | Unchecked, unless the whole data set was copied |
| The same size and samples, and another time          | Unchecked, unless a new job has copied it       |
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field

from reitos.autosave.files.checks.evidence import Gather
from reitos.autosave.files.inputs import file_states
from reitos.autosave.files.inputs.file_states import DOTENV_NAME, SETTINGS_NAME, FileState
from reitos.autosave.files.inputs.record import Record
from reitos.autosave.files.records import OTHER_WRITER, Changes
from reitos.autosave.files.undo_log import HORIZON_NS
from reitos.resources import job_values
from reitos.state.common import fingerprints, ignored_paths
from reitos.state.common.fingerprints import Match
from reitos.state.process.moved_folder import is_below

COPIES_MIN = 100  # so many equal files with new times show that a data set was copied
TEMPORARY_FOLDERS = {"/tmp", "/var/tmp", "/dev/shm"}  # noqa: S108 - nothing is created there


@dataclass
class FileChanges:
    changed: list[str] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)
    sampled: list[str] = field(default_factory=list)  # a new job's copies, which have equal samples
    folders: dict[str, tuple[list[str], list[str]]] = field(default_factory=dict)  # removed and added names


def _is_newer_than_job(path: str) -> bool:
    """Returns whether a file was written after the start of this job. Only Slurm reports that time."""
    try:
        return os.stat(path).st_ctime >= int(os.environ["SLURM_JOB_START_TIME"])
    except (OSError, KeyError, ValueError):
        return False


class Comparison:
    """Gives equal entries of `saved` their present times, and removes those that have become outputs.

    `log` has what the run did after the savepoint, and `outputs` the files that it wrote before. `jobs` has the
    values of the saved job and of the present one. `is_other_disk` says that the run has come from a mirror.
    """

    def __init__(self, saved: Record, log: Changes, outputs: set[str],
                 jobs: tuple[job_values.Values, job_values.Values], is_same_host: bool,
                 is_other_disk: bool) -> None:
        self._saved = saved
        self._log = log
        self._outputs = outputs | log.names.keys()
        self._jobs = jobs
        self._is_same_host = is_same_host
        self._is_other_disk = is_other_disk
        self._found = FileChanges()
        self._copies = 0

    def run(self, gather: Gather) -> FileChanges:
        """Returns the changes. All ranks of a job must call it, since one may write what another has read."""
        found = self._found
        for path, state in self._saved.files.items():
            self._compare_file(path, state)
        if self._copies >= COPIES_MIN and not found.changed:
            found.sampled += (path for path in found.unchecked if self._saved.files[path].digest)
            found.unchecked.clear()
        for path in self._saved.folders:
            self._compare_folder(path)
        suspects = gather("changed inputs", [*found.changed, *found.unchecked, *found.folders])
        if not suspects:
            return found
        own = set(gather("own inputs", list(filter(self._is_own, suspects))))
        found.changed = [path for path in found.changed if path not in own]
        found.unchecked = [path for path in found.unchecked if path not in own]
        for path in own:
            found.folders.pop(path, None)
            self._saved.folders.pop(path, None)
            self._saved.files.pop(path, None)
        return found

    def _compare_file(self, path: str, state: FileState) -> None:
        now = FileState.examine(path)
        match = file_states.compare(path, state)
        if match is Match.GONE:
            if self._is_deleted_setting(path):
                self._found.changed.append(path)
        elif match is Match.CHANGED and not self._differs_only_by_job(path, state):
            self._found.changed.append(path)
        elif match is Match.SAME_SIZE:
            self._found.unchecked.append(path)
        elif match is Match.SAME_SAMPLES and not self._is_copy_for_new_job(path):
            self._found.unchecked.append(path)
        elif now is not None:
            if match is Match.SAME_SAMPLES:
                self._found.sampled.append(path)
            self._copies += not state.has_signature_of(now)
            state.size = now.size
            state.mtime_ns = now.mtime_ns

    def _is_copy_for_new_job(self, path: str) -> bool:
        """Returns whether a file's new time comes from copying it for this job or to this machine."""
        if self._is_other_disk:
            return True
        saved, present = self._jobs
        is_new_job = any(kind == "job" and value not in saved for value, kind in present.items())
        is_requeued = os.environ.get("SLURM_RESTART_COUNT", "0") != "0"  # it keeps its ID
        if self._is_same_host and not is_new_job and not is_requeued:
            return False
        if _is_newer_than_job(path):
            return True
        scratch = {value for value, kind in present.items() if kind == "scratch"} - TEMPORARY_FOLDERS
        if not is_below(path, os.getcwd()):  # a project may itself lie in /tmp
            scratch |= TEMPORARY_FOLDERS
        return any(is_below(path, folder) for folder in scratch)

    def _is_deleted_setting(self, path: str) -> bool:
        if not SETTINGS_NAME.search(path) or DOTENV_NAME.search(path):
            return False
        return self._is_same_host and is_below(path, os.getcwd())

    def _differs_only_by_job(self, path: str, state: FileState) -> bool:
        if state.contents is None or not SETTINGS_NAME.search(path):
            return False
        old = job_values.generalize(os.fsdecode(state.contents), self._jobs[0])
        return old == job_values.generalize(os.fsdecode(file_states.read_small(path) or b""), self._jobs[1])

    def _compare_folder(self, path: str) -> None:
        state = self._saved.folders[path]
        names = fingerprints.list_folder(path)
        if not names or state.names is None:
            return
        removed = self._relevant(path, set(state.names).difference(names))
        added = self._relevant(path, set(names).difference(state.names))
        if removed or added:
            self._found.folders[path] = removed, added
        else:
            state.mtime_ns = file_states.folder_time(path) or 0

    def _relevant(self, folder: str, names: set[str]) -> list[str]:
        """Returns the names that may be data. A folder for everything has only the kinds that were read."""
        paths = {name: os.path.join(folder, name.rstrip(os.sep)) for name in names if not name.startswith(".")}
        names = {name for name, path in paths.items()
                 if file_states.is_input_name(path) and ignored_paths.is_followed(path)}
        if names and (is_below(os.getcwd(), folder) or ignored_paths.is_shared(folder)):
            kinds = {os.path.splitext(path)[1] for path in self._saved.files
                     if os.path.dirname(path) == folder and not SETTINGS_NAME.search(path)}
            names = {name for name in names if os.path.splitext(name)[1] in kinds - {""}}
        return sorted(names)

    def _is_own(self, path: str) -> bool:
        """Returns whether the run has written this file, or writes into this folder."""
        real = os.path.realpath(path)
        if not os.path.isdir(path):
            if real in self._outputs:
                return not self._is_edited_database(real)
            return not file_states.is_text(path) and self._has_changed_during_run(path)
        inside = os.path.join(real, "")
        if any(output.startswith(inside) for output in self._outputs):
            return True
        _, added = self._found.folders.get(path, ([], []))
        return any(self._has_changed_during_run(os.path.join(path, name)) for name in added)

    def _is_edited_database(self, path: str) -> bool:
        """Returns whether someone else has changed a database, which is in the log merely for being open."""
        name = self._log.names.get(path)
        if name is None or not name.is_database or name.was is None:
            return False
        return name.obstacle == OTHER_WRITER or self._log.has_same_rows(name)

    def _has_changed_during_run(self, path: str) -> bool:
        """Returns whether native code or a child may have written it. A killed run's end is not exact."""
        try:
            time_ns = os.stat(path).st_ctime_ns
        except OSError:
            return False
        if not self._log.was_running(time_ns):
            return False
        return self._log.has_run_programs() or self._log.was_running(time_ns + HORIZON_NS)
