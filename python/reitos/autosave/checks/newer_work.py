"""Finds the files that a run wrote long after its last savepoint, which continuing there would displace.

Such files are often the program's own checkpoints, from which plain Python would resume. unsaved_time.py has
marked the savepoint as stale, and its undo log and the search for unseen changes give the files. A host that
lacks the log finds nothing. Nothing here changes a file or needs the savepoint to be loaded.
"""

from __future__ import annotations

from dataclasses import dataclass

from reitos.autosave.checks import evidence, outputs, unsaved_time
from reitos.autosave.checks.evidence import Gather
from reitos.autosave.files import unseen_changes
from reitos.autosave.files.nodes import FILE, survey
from reitos.autosave.files.rewind import shown
from reitos.autosave.files.written_files import WrittenFiles
from reitos.state.common import continue_options
from reitos.state.common.restored import abridged
from reitos.wording.messages import message

PATHS_MAX = 1000  # of each rank


@dataclass(frozen=True)
class NewerWork:
    paths: list[str]  # each rank's newest first
    supersedes: bool  # False if the savepoint holds far more work, so that only the user can give it up

    def describe(self, saved_at: str) -> str:
        """Returns the reason and the choice, to follow "cannot continue because"."""
        return message("savepoint-stale", time=saved_at, files=self._list_files())

    def describe_plain_start(self, saved_at: str) -> str:
        return message("savepoint-superseded", time=saved_at, files=self._list_files())

    def describe_reversible_start(self, saved_at: str) -> str:
        return message("savepoint-in-reserve", time=saved_at, files=self._list_files())

    def _list_files(self) -> str:
        return str(abridged([shown(path) for path in self.paths]))


def _find_written(folder: str | None, files: WrittenFiles, since_ns: int, ignored: set[str]) -> list[str]:
    changes = evidence.read_log(folder, files.crashed_by_ns)
    if changes is None:
        return []
    unseen = unseen_changes.Search(changes, (), files.data).run()
    times = {}
    for path, node in survey({*changes.names, *unseen} - ignored).items():
        if node is None or node.kind != FILE or not node.size:
            continue
        if node.mtime_ns >= since_ns and outputs.is_result(path):
            times[path] = node.mtime_ns
    return sorted(times, key=times.__getitem__, reverse=True)[:PATHS_MAX]


def find(log: str, files: WrittenFiles, gather: Gather = evidence.alone) -> NewerWork | None:
    """Returns the newer work, if the savepoint with this undo log is stale. All ranks get the same result."""
    folder = files.find_log(log)
    marks = unsaved_time.read_marks(folder)
    names = gather("marks", list(marks))
    if not names:
        return None
    since_ns = min(map(int, gather("unsaved since", [str(time_ns) for time_ns in marks.values()])))
    ignored = set(gather("ignored files", list(files.ignored)))
    paths = gather("newer files", _find_written(folder, files, since_ns, ignored))
    if not paths:
        return None
    return NewerWork(list(dict.fromkeys(paths)), unsaved_time.SUPERSEDED in names)


def find_unless_waived(log: str, files: WrittenFiles, gather: Gather = evidence.alone) -> NewerWork | None:
    """Returns the result of find(), or None if the user has told any rank to use a stale savepoint."""
    if continue_options.STALE in gather("options", list(continue_options.chosen())):
        return None
    return find(log, files, gather)
