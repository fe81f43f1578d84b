"""Decides which files a fork gets, and then creates them.

| A file of the original                                   | The fork                                     |
| Has another path with the fork's settings                | Gets a copy as it was at the savepoint       |
| The same, and has only what the set-up wrote             | Gets what its own set-up writes              |
| Keeps its path, and both set-ups write exactly its bytes | Shares it, as it does a download             |
| Keeps its path, and a child made it before the savepoint | Shares it, since it may be a data set        |
| Keeps its path otherwise                                 | Is refused                                   |

Nothing that exists is ever replaced. If creating the files fails, those that were created are removed.
"""

from __future__ import annotations

import collections
import contextlib
import os
import re
import zlib
from collections.abc import Collection, Iterator

from reitos.autosave.continuing.forking.moves import Moves
from reitos.autosave.continuing.forking.saved_files import SavedFiles
from reitos.autosave.continuing.setup.job import Outcome
from reitos.autosave.files import rewind
from reitos.autosave.files.checks.outputs import is_result
from reitos.autosave.files.first_states import CREATED, DOWNLOADED, PREPARED, origin_of
from reitos.autosave.files.checks.fork_guard import ForkGuard, remove_created
from reitos.autosave.files.nodes import FILE, FOLDER, LINK, Node, walk
from reitos.autosave.files.views.overlay import checksum_of
from reitos.autosave.planning.changes import Change, Kind, Verdict
from reitos.autosave.records.fork_point import ForkPoint
from reitos.state.common.ignored_paths import is_cached_data, is_incidental
from reitos.state.process.moved_folder import is_below
from reitos.wording.messages import message

STAMP = re.compile(r"[0-9a-f][0-9a-f_:T.-]{4,}[0-9a-f]")  # a time, or a random ID
DIGITS = re.compile(r"\d+")


def list_files(paths: Collection[str]) -> str:
    """Returns the first of these paths, for a message."""
    return rewind.list_files(sorted(paths))


def is_output(path: str) -> bool:
    """Returns whether it is a result. TensorBoard's files count, or the curves of both runs would mix."""
    return is_result(path.replace("tfevents", ""))


def _is_scratch(path: str) -> bool:
    """Returns whether it lies in a temporary folder with a generated name, which only its run uses."""
    is_hidden_at_home = path.startswith(os.path.realpath(os.path.expanduser("~")) + "/.")
    return not is_output(path) and not is_incidental(path) and not is_hidden_at_home


def _is_restamped(fresh: str, saved: str) -> bool:
    """Returns whether a repeated set-up may use the path `fresh` where its first run has used `saved`."""
    if fresh.count(os.sep) != saved.count(os.sep):
        return False
    (folder, name), (saved_folder, saved_name) = os.path.split(fresh), os.path.split(saved)
    if STAMP.sub("*", name) != STAMP.sub("*", saved_name):
        return False
    while not os.path.lexists(folder):  # the name of a new folder may be generated in any way
        folder, saved_folder = os.path.dirname(folder), os.path.dirname(saved_folder)
    return folder == saved_folder


def _select_outermost(paths: Collection[str]) -> list[str]:
    selected: list[str] = []
    for path in sorted(paths, key=lambda path: path.split(os.sep)):
        if not selected or not is_below(path, selected[-1]):
            selected.append(path)
    return selected


class Layout:
    """`control` and `edited` are the set-ups' outcomes. The constructor only reads, and raises OSError."""

    def __init__(self, point: ForkPoint, saved: SavedFiles, moves: Moves, control: Outcome,
                 edited: Outcome) -> None:
        self._point = point
        self._saved = saved
        self._moves = moves
        self._control = control
        self._edited = edited
        self.moved: dict[str, str] = {}  # the fork's path for each of the original's that has one
        self.copies: dict[str, Node] = {}  # by the original's path
        self.contents: dict[str, bytes] = {}  # what the fork's set-up writes, by the fork's path
        self._clashes: set[str] = set()  # that both runs would write
        self._lacking: set[str] = set()  # whose saved content is gone
        self._too_large: set[str] = set()  # for the outcome of the set-up
        self._stale: set[str] = set()  # copies with the original's settings, where the fork's would differ
        # The files of the control that the original lacks, as those with a fresh time stamp.
        self._fresh = sorted(path for path in control.written if saved.describe(path) is None)

        self._folders = self._find_folders()  # of the original, which have another place in the fork
        self._own = list(map(moves.find, self._folders))
        present = {path for folder in self._folders for path in (folder, *walk(folder))}
        saved.read_log()  # after the walk, so that it has whatever a running original has created meanwhile
        outputs = self._list_outputs()
        for path in sorted(outputs.union(filter(self._is_unrecorded_output, present - outputs))):
            self._place(path)
        self._add_set_up_files()
        self.guard = self._make_guard(outputs)

    # ---- deciding ----

    def _is_output(self, path: str) -> bool:
        if self._saved.is_open(path):
            return True
        if self._saved.is_ignored(path) or origin_of(path, self._saved.first) == DOWNLOADED:
            return False
        return is_output(path)

    def _is_made(self, path: str) -> bool:
        """Returns whether the original or one of its children has created the path, or a folder above it."""
        return origin_of(path, self._saved.first) in (CREATED, PREPARED)

    def _list_outputs(self) -> set[str]:
        return set(filter(self._is_output, self._saved.list_earlier() | self._saved.list_later()))

    def _find_folders(self) -> list[str]:
        outputs = self._list_outputs()
        created = [path for path, state in self._saved.first.items() if state in (CREATED, PREPARED)]
        candidates = {*created, *self._moves.places, *map(os.path.dirname, outputs)}
        return _select_outermost([path for path in candidates if self._is_output_folder(path, outputs)])

    def _make_guard(self, outputs: set[str]) -> ForkGuard:
        created = [folder for folder in self._folders if self._is_made(folder)]
        guard = ForkGuard(self._point.name, [], created, self._own, self._point.own_name, self._point.logs)
        paths = outputs.union(filter(_is_scratch, self._saved.list_earlier()))
        guard.files = sorted(path for path in paths if not os.path.isdir(path) and not guard.is_originals(path))
        guard.shared = [path for path in guard.files if path not in self.moved]
        return guard

    def _is_output_folder(self, path: str, outputs: set[str]) -> bool:
        """Returns whether the fork has another folder in its place, which gets the unrecorded files too."""
        if is_below(os.getcwd(), path) or not os.path.isdir(path) or self._moves.find(path) == path:
            return False
        return self._is_made(path) or any(is_below(each, path) for each in outputs)

    def _is_unrecorded_output(self, path: str) -> bool:
        """Returns whether the original has made the path, although the savepoint lists only its last files."""
        if any(is_below(path, own) and not is_below(folder, own)
               for folder, own in zip(self._folders, self._own, strict=True)):
            return False
        is_needed = self._is_output(path) or is_cached_data(path)  # as in `out/.cache`
        return is_needed and (self._is_made(path) or path in self._folders)

    def _list_set_up_paths(self, path: str) -> list[str]:
        """Returns the paths under which the control may have written this file of the original."""
        if path in self._control.written:
            return [path]
        return [fresh for fresh in self._fresh if _is_restamped(fresh, path)]

    def _find_product(self, path: str, source: str | None, size: int) -> str | None:
        """Returns the control's path for a file that had exactly what the original's set-up writes."""
        candidates = self._list_set_up_paths(path)
        if source is None or not candidates or self._saved.is_open(path) or os.path.getsize(source) != size:
            return None
        checksum = checksum_of(source)
        found = [each for each in candidates if self._control.written[each] == checksum]
        return found[0] if len(found) == 1 else None

    def _depends_on_settings(self, written: str) -> bool:
        """Returns whether the fork's set-up writes other content than the control does to this path."""
        checksum = self._control.written[written]
        return self._edited.written.get(self._moves.find(written), checksum) != checksum

    def _take_contents(self, written: str, target: str) -> None:
        """Gives the fork, at `target`, the file that its set-up has written to the path `written`."""
        contents = self._edited.contents.get(written)
        if contents is None or zlib.crc32(contents) != self._edited.written[written]:
            self._too_large.add(target)
        else:
            self.contents[target] = contents

    def find_saved_path(self, path: str) -> str | None:
        """Returns the original's moved path for one that the control uses, perhaps with a fresh time stamp."""
        if path in self.moved:
            return path
        if path not in self._fresh and path not in self._control.folders:
            return None
        found = [saved for saved in self.moved if _is_restamped(path, saved)]
        return found[0] if len(found) == 1 else None

    def _place(self, path: str) -> None:
        saved = self._saved.describe(path)
        target = self._moves.find(path)
        is_file = saved is not None and saved.kind == FILE
        source = self._saved.find_source(path, saved) if saved and is_file else None
        product = self._find_product(path, source, saved.size) if saved else None
        if target == path:
            is_shared = product == path and self._edited.written.get(path) == self._control.written[path]
            is_shared |= origin_of(path, self._saved.first) == PREPARED
            if not os.path.isdir(path) and (not is_shared or path in self._saved.list_later()):
                self._clashes.add(path)
            return
        self.moved[path] = target
        if saved is None or product == path or saved.kind not in (FILE, FOLDER, LINK):
            return
        if product and self._moves.find(product) in self._edited.written:
            self._take_contents(self._moves.find(product), target)
            return
        if is_file and saved.size and source is None:
            self._lacking.add(path)
        else:
            self.copies[path] = saved
            differs = any(map(self._depends_on_settings, self._list_set_up_paths(path)))
            if differs and not self._saved.is_open(path):
                self._stale.add(path)

    def _move_absent(self, paths: Collection[str]) -> set[str]:
        """Returns the fork's paths for those that the original lacks, as one with a fresh time stamp."""
        return {self._moves.find(path) for path in paths if self._saved.describe(path) is None}

    def _add_set_up_files(self) -> None:
        """Adds what the fork's set-up writes, unless a copy takes its place or the original has removed it."""
        copied = {self.moved[path] for path in (*self.copies, *self._lacking)}
        removed = self._move_absent(self._control.written)
        for path, checksum in self._edited.written.items():
            if path in self._control.written or path in copied or path in removed:
                continue
            if os.path.isfile(path) and path not in self._point.leftovers and checksum_of(path) == checksum:
                continue
            self._take_contents(path, path)

    def _list_folders(self) -> set[str]:
        folders = {self.moved[path] for path, node in self.copies.items() if node.kind == FOLDER}
        unused = self._move_absent(self._control.folders)
        return folders | set(filter(is_output, self._edited.folders - self._control.folders - unused))

    def list_new_files(self) -> list[str]:
        """Returns the fork's paths of all files and links that it gets."""
        copied = [self.moved[path] for path, node in self.copies.items() if node.kind != FOLDER]
        return [*copied, *self.contents]

    def list_new_folders(self) -> list[str]:
        """Returns the folders that have to be made, outermost first."""
        missing = set()
        for folder in {*self._list_folders(), *map(os.path.dirname, self.list_new_files())}:
            while not os.path.lexists(folder):
                missing.add(folder)
                folder = os.path.dirname(folder)
        return sorted(missing)

    def _find_occupied(self) -> set[str]:
        """Returns the paths that exist, although the fork gets them or would write them later."""
        targets = {*self.moved.values(), *self.contents} - self._point.leftovers
        return {path for path in targets if os.path.lexists(path) and not os.path.isdir(path)}

    def describe(self) -> Iterator[Change]:
        """Yields the lines of the plan."""
        name = self._point.name
        clashes = self._clashes | set(filter(self.guard.is_originals, self.list_new_files()))
        lost_logs = set(filter(self._saved.is_open, self._lacking))
        for paths, note in ((clashes, message("fork-writes-original", run=name)),
                            (self._find_occupied() - clashes, message("fork-place-occupied")),
                            (lost_logs, message("fork-open-file-lost")),
                            (self._too_large, message("fork-set-up-file-too-large"))):
            if paths:
                yield Change(Kind.FILE, list_files(paths), Verdict.REFUSED, note=note)
        if lacking := self._lacking - lost_logs:
            yield Change(Kind.FILE, list_files(lacking), Verdict.CONFIRM, note=message("fork-lacks-files"),
                         notice=message("fork-started-without", files=list_files(lacking)))
        if self._stale:
            stale = list_files([self.moved[path] for path in self._stale])
            yield Change(Kind.FILE, stale, Verdict.CONFIRM, note=message("fork-copies-old-settings", run=name),
                         notice=message("fork-has-old-settings", files=stale, run=name))
        renamed = [path for path in self.copies
                   if self.moved.get(os.path.dirname(path)) != os.path.dirname(self.moved[path])
                   or os.path.basename(path) != os.path.basename(self.moved[path])]
        if renamed:
            targets = [self.moved[path] for path in renamed]
            yield Change(Kind.FILE, "outputs", Verdict.CERTAIN, old=list_files(renamed),
                         new=list_files(targets), note=message("fork-copies-files"))
        series = collections.Counter(DIGITS.sub("", path) for path in self.copies)
        doubtful = [self.moved[path] for path in self.copies
                    if self._moves.is_guess(path, series[DIGITS.sub("", path)] > 1)]
        if doubtful:
            note = message("fork-guesses-names", files=list_files(doubtful))
            yield Change(Kind.FILE, "outputs", Verdict.CONFIRM, note=note, notice=note)

    # ---- creating ----

    def _create_link(self, path: str, saved: Node) -> None:
        named = os.path.normpath(os.path.join(os.path.dirname(path), saved.target))
        target = self.moved.get(named, named)
        if not os.path.isabs(saved.target):
            target = os.path.relpath(target, os.path.dirname(self.moved[path]))
        os.symlink(target, self.moved[path])

    def _date_folders(self, created: set[str]) -> None:
        """Gives each new folder the time of its newest file, by which a script may order its checkpoints."""
        times: dict[str, int] = {}
        for path, saved in self.copies.items():
            folder = os.path.dirname(self.moved[path])
            if saved.kind == FILE and folder in created:
                times[folder] = max(times.get(folder, 0), saved.mtime_ns)
        for folder, time_ns in times.items():
            os.utime(folder, ns=(time_ns, time_ns))

    @contextlib.contextmanager
    def creating(self) -> Iterator[None]:
        """Creates the fork's files, which stay unless the block raises an exception. Raises OSError."""
        created: list[str] = []
        try:
            for folder in self.list_new_folders():
                os.makedirs(folder, exist_ok=True)  # another fork may be making a common parent
                created.append(folder)
            for path, contents in self.contents.items():
                with open(path, "xb") as file:
                    created.append(path)
                    file.write(contents)
            for path, saved in self.copies.items():
                target = self.moved[path]
                if saved.kind == LINK:
                    self._create_link(path, saved)
                    created.append(target)
                elif saved.kind == FILE:
                    with open(target, "xb") as file:
                        created.append(target)
                        self._saved.copy(path, saved, file)
                    os.chmod(target, saved.mode)
                    os.utime(target, ns=(saved.mtime_ns, saved.mtime_ns))  # a script may keep its newest files
            self._date_folders(set(created))
            yield
        except BaseException:
            remove_created(created)
            raise
