"""Finds the outputs from before a savepoint that were replaced or erased while the run was stopped.

An output is intact if it still has its saved content, perhaps with appended rows. Otherwise the undo log must
explain the difference: the run has overwritten, moved or deleted the file, and it is still as the run left it.
A change also needs no consent if its time falls in a period in which the run executed, because plain Python
would have met it too. Once the files have returned, find_unreturned() names what still differs.

Without a log, the run may have executed at any time since the savepoint, unless it exited there or the present
job had started. A change after UNLOGGED_S needs consent even so, because the run's own would show that the
savepoint is stale. A file that cannot be read counts as replaced. Nothing here changes a file.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from dataclasses import dataclass

from reitos.autosave.files.checks import evidence, outputs, rewritten
from reitos.autosave.files.checks.evidence import Gather
from reitos.autosave.files.checks.outputs import Output
from reitos.autosave.files.nodes import FILE, Node, node_at
from reitos.autosave.files.records import IGNORED, OTHER_WRITER, Changes, Name, Run
from reitos.autosave.files.rewind import shown
from reitos.autosave.files.stored import Written
from reitos.autosave.files.undo_log import HORIZON_NS, OVERFLOW
from reitos.autosave.files.written_files import WrittenFiles
from reitos.state.common import file_prefix, fingerprints
from reitos.state.common.restored import abridged
from reitos.state.objects.open_files import Reopening
from reitos.state.process.moved_folder import after_arrival, is_below

UNLOGGED_S = 3600  # twice the longest interval that the write budget causes
NUMBER = re.compile(r"\d+")
CHECKPOINT = re.compile(r"checkpoint|ckpt|\.(pth?|safetensors|keras|weights\.h5)$")


@dataclass(frozen=True)
class ReplacedOutputs:
    replaced: list[str]
    erased: list[str]
    old_checkpoints: list[str]  # erased too, which users do to free disk space

    def list_files(self) -> str:
        entries = [f"{shown(path)} (replaced)" for path in self.replaced]
        entries += [f"{shown(path)} (erased)" for path in self.erased]
        return str(abridged(entries))


def _signature(node: Node) -> tuple[int, int]:
    return node.size, node.mtime_ns


def _present(path: str) -> Node | None:
    """Returns what the run would find at the path, which may have become a link to the moved file."""
    return node_at(os.path.realpath(path))


class OwnChanges:
    """What one process has done to files since the savepoint.

    doubt_ns: how long before the recorded end of a run the process may have been dead already.
    """

    def __init__(self, changes: Changes, doubt_ns: int) -> None:
        self._changes = changes
        self._doubt_ns = doubt_ns
        self._last_paths = {name.left.inode: path for path, name in changes.names.items() if name.left}

    def explains(self, path: str) -> bool:
        """Returns whether the run itself has removed the saved content from this path."""
        if path in self._changes.places[IGNORED]:
            return True
        name = self._changes.names.get(path)
        now = _present(path)
        if now is None:
            return self._explains_absence(path, name)
        if name is not None and name.is_database:  # reading changes its file; the undo compares its rows
            return True
        if name is None or not self._may_have_written(name, now):
            return self._was_running(now.mtime_ns)
        if self._changes.was_running(now.mtime_ns) and name.obstacle == OTHER_WRITER:
            return True  # a child or another rank writes it too
        if name.left is not None and _signature(name.left) == _signature(now):
            return name.obstacle != OTHER_WRITER
        return self._was_running(now.mtime_ns)

    def _may_have_written(self, name: Name, now: Node) -> bool:
        """Returns whether the run's recorded use of the path can have changed its earlier content.

        A descriptor can write anywhere in its file without an event, but it cannot put another file there.
        """
        if name.was is None or name.was.inode == now.inode and now.size >= name.was.size:
            return True
        original = self._changes.original_of(name.path)
        return bool(original and (original.copy or original.obstacle)) or self._has_unlinked(name)

    def _has_unlinked(self, name: Name) -> bool:
        original = self._changes.original_of(name.path)
        if original is None:
            return False
        if name.is_deleted or original.link or original.is_gone:
            return True
        return self._last_paths.get(original.node.inode, name.path) != name.path

    def _explains_absence(self, path: str, name: Name | None) -> bool:
        folder = os.path.dirname(path)
        if name is not None and name.left is None and self._has_unlinked(name):
            return os.path.isdir(folder) or folder in self._changes.names
        if name is None and OVERFLOW in self._changes.names:
            return True
        while not os.path.isdir(folder):
            folder = os.path.dirname(folder)
        return self._was_running(os.stat(folder).st_mtime_ns)  # the deletion was no later than this

    def _was_running(self, time_ns: int) -> bool:
        if not self._changes.was_running(time_ns):
            return False
        return self._changes.was_running(time_ns + self._doubt_ns) or self._changes.has_run_programs()


def _is_intact(path: str, saved: Output, is_log: bool) -> bool:
    """Returns whether the file still has the saved content. is_log: the run has appended to it since."""
    now = _present(path)
    if now is None or now.kind != FILE or now.size < saved.size:
        return False
    if saved.has_signature(*_signature(now)):
        return True
    try:
        if now.size == saved.size:
            return saved.has_checksum(path)
        if saved.checksum is None:
            return is_log
        ends_with_row = fingerprints.read(path, saved.size - 1, saved.size) == b"\n"
        return (is_log or ends_with_row) and saved.has_checksum(path)
    except OSError:
        return False


def _has_only_appended(changes: Changes, path: str) -> bool:
    name = changes.names.get(path)
    if name is None or name.was is None or name.was.kind != FILE:
        return False
    digest = changes.originals[name.was.inode].digest
    return os.access(path, os.R_OK) and file_prefix.matches(path, name.was.size, digest)


def _read_outputs(written: Written) -> dict[str, Output]:
    """Returns the outputs that had content, by their paths here."""
    saved = {after_arrival(path): Output(*fields) for path, fields in written.outputs.items() if fields}
    return {path: output for path, output in saved.items() if output.size}


def _was_lost_before_rerun(path: str, saved: Output, changes: Changes, log: str) -> bool:
    """Returns whether a later run of the cell found other content at the path, which the undo would restore."""
    name = changes.names.get(path)
    if name is None or name.obstacle or name.is_held or len(changes.runs) < 2:
        return False
    original = changes.original_of(path)
    if name.was is None or original is None:
        return not changes.has_run_programs()
    if name.was.mtime_ns <= min(changes.runs):
        return False
    kept = original.copy or original.link
    return not kept or not _is_intact(os.path.join(log, kept), saved, is_log=False)


def _find_differing(saved: dict[str, Output], reopening: Reopening, changes: Changes) -> set[str]:
    """Returns the outputs that lack their saved content, for whatever reason."""
    differing = set()
    for path, output in saved.items():
        if not _is_intact(path, output, _has_only_appended(changes, path)):
            differing.add(path)
    for file in reopening.files:  # the savepoint has flushed these after it listed the outputs
        path, size, digest, _ = file.content
        if not file.writes or not size:
            continue
        if file_prefix.matches(path, size, digest):
            differing.discard(path)
        else:
            differing.add(path)
    return differing


def _assume_changes(written: Written, files: WrittenFiles, goes_back: bool) -> Changes:
    """Returns when the run may have executed on these disks, for a savepoint without an undo log."""
    if written.final or files.unlike_mirror is not None:
        return Changes()
    end_ns = files.crashed_by_ns
    if end_ns is not None and end_ns < written.time_ns:  # the job has restarted its own step
        end_ns = None
    if not goes_back:
        stale_ns = written.time_ns + int(UNLOGGED_S + max(written.delays)) * outputs.SECOND_NS
        end_ns = min(end_ns or stale_ns, stale_ns)
    return Changes([Run(written.time_ns, end_ns)])


def _is_expected(path: str, written: Written, files: WrittenFiles, reopening: Reopening) -> bool:
    """Returns whether the output should be on this machine as it was saved."""
    if path in files.ignored or not outputs.is_result(path):
        return False
    if any(is_below(path, folder) for folder in (files.data, *reopening.temporary_folders)):
        return False
    if files.unlike_mirror is not None:  # a notice has named the files that the mirror could not bring
        return path in files.unlike_mirror
    if written.host == os.uname().nodename or os.path.lexists(path):
        return True
    return is_below(path, os.getcwd())  # any other may be on the last host's own disk


def _select_old_checkpoints(erased: Iterable[str], saved: dict[str, Output]) -> list[str]:
    """Returns the erased files of a numbered series that has a newer file left, or is named as checkpoints are.

    A file such as best.pt belongs to no series, and the run may well read it at its end.
    """
    series: dict[str, list[str]] = {}
    for path in saved:
        series.setdefault(NUMBER.sub("0", path), []).append(path)
    old = []
    for path in erased:
        members = series[NUMBER.sub("0", path)]
        newest = max(members, key=lambda member: (saved[member].mtime_ns, member))
        is_numbered = len(members) > 1 or NUMBER.search(os.path.basename(path))
        if is_numbered and (_present(newest) or CHECKPOINT.search(shown(path))):
            old.append(path)
    return old


def find(written: Written, files: WrittenFiles, reopening: Reopening, trusts_times: bool, goes_back: bool,
         gather: Gather = evidence.alone) -> ReplacedOutputs:
    """Returns the outputs that something else has replaced or erased. All ranks get the same result.

    Call it once the savepoint is loaded, and before its files are returned.
    trusts_times: whether an unrecorded change just before the recorded end of the run counts as its own.
    """
    log = files.find_log(written.log)
    changes = evidence.read_log(log, files.crashed_by_ns)
    doubt_ns = 0 if trusts_times or changes is None else HORIZON_NS
    if changes is None:
        changes = _assume_changes(written, files, goes_back)
    own = OwnChanges(changes, doubt_ns)
    saved = _read_outputs(written)
    suspects = []
    for path in _find_differing(saved, reopening, changes):
        if not _is_expected(path, written, files, reopening):
            continue
        was_lost = log is not None and path in saved and _was_lost_before_rerun(path, saved[path], changes, log)
        if was_lost or not own.explains(path):
            suspects.append(path)
    all_suspects = set(gather("suspect outputs", suspects))
    if not all_suspects:
        return ReplacedOutputs([], [], [])
    # One rank may have overwritten or deleted what another had written.
    explained = [path for path in all_suspects.difference(suspects)
                 if path in changes.names and own.explains(path)]
    found = all_suspects.difference(gather("explained outputs", explained))
    erased = found.intersection(gather("erased outputs", [path for path in suspects if not _present(path)]))
    old = set(gather("old checkpoints", _select_old_checkpoints(erased & saved.keys(), saved)))
    return ReplacedOutputs(sorted(found - erased), sorted(erased - old), sorted(old))


def find_unreturned(written: Written, files: WrittenFiles, reopening: Reopening) -> set[str]:
    """Returns the outputs that lack their saved content after the undo, although its log does not name them.

    Another program has changed those, or one that could not be observed. The undo reports its own failures.
    """
    log = files.find_log(written.log)
    saved = _read_outputs(rewritten.leave_out(log, written))
    for file in reopening.files:  # the savepoint has flushed these after it listed the outputs
        saved.pop(file.content[0], None)
    differing = {path for path, output in saved.items() if not _is_intact(path, output, is_log=False)}
    changes = evidence.read_log(log, None) if differing else None
    if changes is None:
        return set()
    differing.difference_update(changes.names, changes.places[IGNORED])
    return {path for path in differing if _is_expected(path, written, files, reopening)}
