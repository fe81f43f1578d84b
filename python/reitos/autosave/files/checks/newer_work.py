"""Finds the files that a run wrote long after its last savepoint, which continuing there would displace.

Such files are often the program's own checkpoints, from which plain Python would resume. unsaved_time.py has
marked the savepoint as stale, and its undo log and the search for unseen changes give the files. A host that
lacks the log finds nothing. The program's own state files count as soon as its next savepoint is late.
Nothing here changes a file or needs the savepoint to be loaded.
"""

from __future__ import annotations

import glob
from dataclasses import dataclass

from reitos.autosave.files.checks import evidence, outputs, state_files, unsaved_time
from reitos.autosave.files.checks.evidence import Gather
from reitos.autosave.files.nodes import FILE, survey
from reitos.autosave.files.rewind import list_files
from reitos.autosave.files.written_files import WrittenFiles
from reitos.state.common import continue_options
from reitos.wording.messages import message

PATHS_MAX = 1000  # of each rank
WORDS = continue_options.STALE, continue_options.KEPT  # either one chooses a stale savepoint


@dataclass(frozen=True)
class NewerWork:
    paths: list[str]  # each rank's newest first
    supersedes: bool  # False if the savepoint holds far more work, so that only the user can give it up

    def describe(self, saved_at: str) -> str:
        """Returns the note of its line in the plan."""
        return message("savepoint-stale", time=saved_at, files=list_files(self.paths))

    def describe_plain_start(self, saved_at: str) -> str:
        return message("savepoint-superseded", time=saved_at, files=list_files(self.paths))

    def describe_reversible_start(self, saved_at: str, version: int) -> str:
        return message("savepoint-in-reserve", time=saved_at, version=version, files=list_files(self.paths))


def _find_written(folder: str | None, files: WrittenFiles, since_ns: int, ignored: set[str]) -> list[str]:
    changes = evidence.read_log(folder, files.crashed_by_ns)
    if changes is None:
        return []
    times = {}
    for path, node in survey(changes.names.keys() - ignored).items():
        if node is None or node.kind != FILE or not node.size:
            continue
        if node.mtime_ns >= since_ns and outputs.is_result(path):
            times[path] = node.mtime_ns
    return sorted(times, key=times.__getitem__, reverse=True)[:PATHS_MAX]


def find_written_since(log: str, files: WrittenFiles, since_ns: int, gather: Gather) -> list[str]:
    """Returns the results that any rank has written since then, as far as this undo log shows."""
    ignored = set(gather("ignored files", list(files.ignored)))
    paths = gather(f"files since {since_ns}", _find_written(files.find_log(log), files, since_ns, ignored))
    return list(dict.fromkeys(paths))


def _find_state(log: str, files: WrittenFiles, listed: list[str], gather: Gather) -> list[str]:
    """Returns those of the ranks' listed state files that have changed since the savepoint."""
    known = set(gather("state files", listed))
    if not known:
        return []
    return [path for path in find_written_since(log, files, 0, gather) if path in known]


def has_newer_state(log: str, files: WrittenFiles, gather: Gather) -> bool:
    """Returns whether the run has written a state file since this savepoint, which need not be its last."""
    listed = []
    if folder := files.find_log(log):
        own_logs = glob.glob(glob.escape(folder.rpartition("-")[0]) + "-*")
        listed = [path for each in own_logs for path in state_files.read_list(each)]
    return bool(_find_state(log, files, listed, gather))


def find(log: str, files: WrittenFiles, gather: Gather = evidence.alone) -> NewerWork | None:
    """Returns the newer work, if the savepoint with this undo log is stale. All ranks get the same result."""
    folder = files.find_log(log)
    marks = unsaved_time.read_marks(folder)
    names = gather("marks", [*marks, *[unsaved_time.BEHIND] * unsaved_time.is_marked_behind(folder)])
    if unsaved_time.BEHIND in names:
        if paths := _find_state(log, files, state_files.read_list(folder), gather):
            return NewerWork(paths, supersedes=True)
    if set(names) <= {unsaved_time.BEHIND}:
        return None
    since_ns = min(map(int, gather("unsaved since", [str(time_ns) for time_ns in marks.values()])))
    paths = find_written_since(log, files, since_ns, gather)
    if not paths:
        return None
    return NewerWork(paths, unsaved_time.SUPERSEDED in names)


def find_unless_waived(log: str, files: WrittenFiles, gather: Gather = evidence.alone) -> NewerWork | None:
    """Returns the result of find(), or None if the user has told any rank to use a stale savepoint."""
    options = gather("options", list(continue_options.chosen()))
    if any(word in options for word in WORDS):
        return None
    return find(log, files, gather)
