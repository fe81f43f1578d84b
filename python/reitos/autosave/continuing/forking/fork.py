"""The steps that a fork adds to continuing a savepoint (continuation.py).

1. Before the load, the savepoint's record of its outputs is read. The load opens none of them for writing: each
   open file is a private copy in memory, and one that native code would open is refused.
2. The plan gets the lines of layout.py.
3. Once the plan is applied, the run file is written, the outputs are copied, and the open files move to them.

Only step 3 writes, and only to paths that do not exist. After a kill in it, or before the fork's first
savepoint, the next attempt removes those paths and forks again (script/back/fork.py).
"""

from __future__ import annotations

import contextlib
import logging
import os
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict, replace

from reitos.autosave import NotResumable
from reitos.autosave.continuing.forking import set_up
from reitos.autosave.continuing.forking.held_paths import HeldPaths
from reitos.autosave.continuing.forking.layout import Layout, list_files
from reitos.autosave.continuing.forking.moves import Moves, may_be_path
from reitos.autosave.continuing.forking.saved_files import SavedFiles
from reitos.autosave.continuing.setup.job import Outcome
from reitos.autosave.files import without_log
from reitos.autosave.files.first_states import CREATED, DOWNLOADED, PREPARED, State, origin_of
from reitos.autosave.files.inputs import arguments
from reitos.autosave.files.rewind import shown
from reitos.autosave.files.stored import Written
from reitos.autosave.frames.position import Position
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.records.fork_point import ForkPoint
from reitos.autosave.records.savepoint import SavedCell
from reitos.autosave.saving.running_cell import VARIABLE, RunningCell
from reitos.autosave.walk import graph
from reitos.state.common import file_prefix, native_files
from reitos.state.common.user_code import own_modules
from reitos.state.daemon.channel import close_all, memory_file
from reitos.state.objects import open_files
from reitos.state.objects.open_files import Content
from reitos.state.restoring.checkout import Checkout
from reitos.wording.losses import code_of
from reitos.wording.messages import message

TRACKERS = {"mlflow": "MLflow", "trackio": "Trackio", "comet_ml": "Comet", "neptune": "Neptune",
            "clearml": "ClearML", "aim": "Aim"}


def _read_written(checkout: Checkout, point: ForkPoint, version: int) -> Written:
    """Returns the savepoint's record of its files, without loading any of its objects."""
    image = checkout.saver.ask("checkout", version=version, lineage=point.lineage)[1]
    try:
        outline = graph.read_outline(image[0], image[1:], VARIABLE)
    finally:
        close_all(image)
    running = SavedCell.from_record(outline.variables.get(VARIABLE, {}))
    if running.written is None or running.written.first is None or not running.inputs.record:
        raise NotResumable(message("fork-of-old-savepoint"))
    return running.written


def _find_tracker() -> str:
    """Returns the name of a tracker in which the loaded savepoint may have an open run, or an empty string."""
    run = getattr(sys.modules.get("wandb"), "run", None)
    if run is not None and not run.disabled:
        return "W&B"
    return next((name for module, name in TRACKERS.items() if module in sys.modules), "")


class Fork:
    """One attempt to fork, on the main thread. Its methods are called in order, and raise NotResumable."""

    def __init__(self, checkout: Checkout, cell: RunningCell, point: ForkPoint, version: int) -> None:
        self._cell = cell
        self._point = point
        self._written = _read_written(checkout, point, version)
        self._saved = SavedFiles(self._written, point.log)
        self._held_natively: set[str] = set()
        self._moves: Moves  # these two are set by draft()
        self._layout: Layout

    # ---- loading ----

    @contextlib.contextmanager
    def loading(self) -> Iterator[None]:
        """Surrounds the load, and keeps it from opening the original's files for writing."""
        assert open_files.reopening is not None
        with contextlib.ExitStack() as copies:
            open_files.reopening.locate_writable = lambda content: self._copy_privately(content, copies)
            native_files.before_reopening = self._refuse_if_written
            try:
                yield
            except NotResumable:
                self._require_none_held()
                raise
            finally:
                native_files.before_reopening = None
        self._require_none_held()
        if tracker := _find_tracker():
            raise NotResumable(message("fork-shares-tracker", tracker=tracker))

    def _copy_privately(self, content: Content, copies: contextlib.ExitStack) -> str:
        """Returns the path of a file that stands in for an open one. Only a small one is ever read."""
        path, size, *_ = content
        if path == os.devnull:
            return path
        self._saved.note_open(content)
        saved = self._saved.describe(path)
        assert saved is not None
        file = copies.enter_context(open(memory_file("fork"), "wb"))  # noqa: SIM115
        if size <= file_prefix.COPY_BYTES_MAX and self._saved.find_source(path, saved):  # or the plan refuses
            self._saved.copy(path, saved, file)
        return f"/proc/self/fd/{file.fileno()}"

    def _refuse_if_written(self, path: str) -> None:
        path = os.path.realpath(path)
        is_known = path in self._saved.first or path in self._saved.list_earlier() | self._saved.list_later()
        origin = origin_of(path, self._saved.first)
        if origin == PREPARED:  # a data set, unless the original has gone on writing it
            is_known = path in self._saved.list_later()
        if origin == CREATED or (is_known and origin != DOWNLOADED):
            self._held_natively.add(path)
            raise PermissionError(path)

    def _require_none_held(self) -> None:
        assert open_files.reopening is not None
        mapped = {each.content[0] for each in open_files.reopening.files if each.file is None}
        if held := self._held_natively | mapped:
            raise NotResumable(message("fork-holds-files", files=list_files(held)))

    # ---- planning ----

    def with_later_outputs(self) -> Written:
        """Returns the record of files for comparing inputs, which must exclude the original's later outputs."""
        signatures = {**dict.fromkeys(self._saved.list_later(), []), **self._written.signatures}
        return replace(self._written, signatures=signatures)

    def describe_written(self) -> Written:
        """Returns the record of files for the set-ups, which must not see the original's later files either."""
        return replace(self._written, first=self._saved.first)

    def draft(self, plan: ChangePlan, outcomes: tuple[Outcome, Outcome] | None,
              old_arguments: list[str] | None) -> None:
        """Adds the lines for the fork's files. `outcomes` are those of ForkSetUp."""
        if plan.has_programs:
            raise NotResumable(message("fork-of-parent"))
        if outcomes is None and plan.has(Verdict.REFUSED):  # the places are unknown
            return
        control, edited = outcomes or (Outcome(), Outcome())
        words = arguments.given.words
        pairs = {(each.old, each.new) for each in arguments.differences(old_arguments or words, words)}
        self._moves = Moves(pairs | set_up.list_changed_texts(edited), self._cell.source,
                            {*edited.written, *edited.folders} - {*control.written, *control.folders})
        try:
            self._layout = Layout(self._point, self._saved, self._moves, control, edited)
            plan.changes[:] = [*filter(None, map(self._correct_line, plan.changes)), *self._layout.describe()]
            if not (self._layout.moved or self._moves.may_name_place() or plan.has(Verdict.REFUSED)):
                note = message("fork-has-no-place", run=self._point.name)
                plan.add(Change(Kind.FILE, "outputs", Verdict.CONFIRM, note=note, notice=note))
        except OSError as error:
            note = message("fork-files-failed", why=error)
            plan.add(Change(Kind.FILE, "outputs", Verdict.REFUSED, note=note))

    def _correct_line(self, change: Change) -> Change | None:
        """Returns the line of the plan as it holds for a fork, whose paths move, or None to leave it out."""
        code = code_of(change.note)
        old = set_up.read_quoted(change.old)
        if code not in ("setting-keeps-file", "setting-kept") or not may_be_path(old):
            return change
        path = self._layout.find_saved_path(os.path.realpath(old))
        if path is None:
            return change
        moved = replace(change, old=repr(shown(path)), new=repr(shown(self._layout.moved[path])))
        if code == "setting-kept":
            is_restamped = path != os.path.realpath(old)
            return replace(moved, note=message("fork-keeps-stamp")) if is_restamped else change
        assert open_files.reopening is not None
        if all(each.content[0] != path for each in open_files.reopening.files):  # it is closed
            return None
        return replace(moved, note=message("fork-moves-open-file")) if path in self._layout.copies else change

    # ---- applying ----

    def _is_meant(self, text: str) -> bool:
        """Returns whether the fork's own command or script spells out this path."""
        if any(text in (word, word.partition("=")[2]) for word in arguments.given.words):
            return True
        return f'"{text}"' in self._cell.source or f"'{text}'" in self._cell.source

    def _replace_held_paths(self, position: Position) -> None:
        modules = [vars(sys.modules[name]) for name in own_modules if name in sys.modules]
        functions = [(saved["variables"], saved["cells"]) for saved in position["functions"]]
        roots = [self._cell.namespace, *modules, *functions, logging.root]
        HeldPaths(self._layout.moved, self._moves, self._is_meant).replace_in(roots)

    def _move_open_files(self) -> None:
        """Names the fork's copy in each open file. Returning the files then connects its descriptor."""
        assert open_files.reopening is not None
        for each in open_files.reopening.files:
            path, *rest = each.content
            if each.file is not None and path in self._layout.copies:
                each.content = (self._layout.moved[path], *rest)  # type: ignore[assignment]
                each.file.name = self._moves.respell(os.fsdecode(each.file.name), each.content[0])

    def _describe_own(self, log: str, folders: list[str]) -> Written:
        """Returns the record of files that a savepoint of the fork would have now."""
        files = self._layout.list_new_files()
        first: dict[str, State] = {path: state for path, state in self._saved.first.items()
                                   if state == DOWNLOADED}
        for path in (*folders, *files):
            if path in folders or not origin_of(path, first):
                first[path] = CREATED
        saved = self._written
        signatures = {path: without_log.signature(path) for path in files if not os.path.islink(path)}
        return Written(log, time.time_ns(), final=True, signatures=signatures, first=first,
                       removed=[self._moves.find(path) for path in saved.removed], seconds=saved.seconds,
                       loss_name=saved.loss_name)

    @contextlib.contextmanager
    def creating(self, running: SavedCell, position: Position) -> Iterator[None]:
        """Makes the loaded savepoint the fork's own. The block must return its files, or they are removed."""
        cell, layout = self._cell, self._layout
        cell.execution.key = self._point.key
        cell.execution.continued_from = 0  # it is no version of this history
        log = f"{self._point.key}-{time.time_ns()}"
        if layout.moved:
            self._replace_held_paths(position)
        self._move_open_files()
        cell.inputs.forget(lambda path: layout.guard.is_originals(path) and path in layout.moved)
        folders = layout.list_new_folders()
        try:
            with contextlib.ExitStack() as files:
                with cell.files.unobserved():
                    self._point.commit(asdict(layout.guard), [*folders, *layout.list_new_files()], log)
                    files.enter_context(layout.creating())
                running.written = self._describe_own(log, folders)
                cell.files.guard = layout.guard.check
                try:
                    yield
                except BaseException:
                    cell.files.guard = None
                    raise
        except OSError as error:
            raise NotResumable(message("fork-files-failed", why=error)) from error
        cell.schedule.early = True  # until its first savepoint, the fork depends on the original's
