"""Continues a notebook's cell by rebuilding.

The normal path:

1. The kernel returns to the variables from before the cell. After a pause or an interrupt in this process, it
   keeps its live objects instead, and no earlier cell runs.
2. attempt.py checks the savepoint, and starts to follow the set-up.
3. The earlier cells make the incomplete variables again (earlier_cells.py).
4. The cell runs from its first line, and attempt.py loads the savepoint at its loop.

A kernel cannot replace its process. A failure raises RebuildFailed in the cell, and end() then puts back the
variables from before step 1. Edits and later changes are refused, because the saved values would undo them. A
savepoint without gaps is then restored instead.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

from reitos.autosave import NotResumable
from reitos.autosave.continuing import continuation
from reitos.autosave.continuing.merge.later_changes import LaterChanges
from reitos.autosave.continuing.rebuild import notebook_way
from reitos.autosave.continuing.rebuild.attempt import Attempt
from reitos.autosave.records import markers, ways
from reitos.autosave.records.command import Command
from reitos.autosave.records.history import Cells
from reitos.autosave.saving.gaps import earlier_cells
from reitos.autosave.saving.gaps.earlier_cells import EarlierCells, Past
from reitos.autosave.saving.running_cell import RunningCell
from reitos.autosave.saving.timeline.execution import key_of
from reitos.autosave.saving.timeline.savepoints import Autosave, Savepoints
from reitos.state.common import continue_options
from reitos.state.common.names import cell_sources, find_deleted, user_names
from reitos.state.common.record import text_of
from reitos.state.common.restored import abridged, counted
from reitos.state.objects import open_files, substitutes
from reitos.state.process import ambient, library_state
from reitos.state.restoring import recompute
from reitos.state.restoring.checkout import Checkout
from reitos.wording import losses
from reitos.wording.messages import message, reason_of


class RebuildFailed(BaseException):
    """No Exception, which the set-up may catch in order to go on."""

    def _render_traceback_(self) -> list[str]:
        """IPython shows this instead of the frames. The reason follows once the cell has ended."""
        return ["RebuildFailed: the set-up was stopped"]


class Edited(NotResumable):
    """The cell, or an earlier one, has other code than at the savepoint."""


@contextlib.contextmanager
def _outside_savepoint() -> Iterator[None]:
    """Surrounds the load of an earlier version, whose open files must not return to the savepoint."""
    reopening, open_files.reopening = open_files.reopening, None
    try:
        with continue_options.preserved():
            yield
    finally:
        open_files.reopening = reopening


class CellRebuild:
    """One attempt, for the main thread. Call end() once the cell has ended, unless prepare() has raised."""

    def __init__(self, checkout: Checkout, savepoints: Savepoints, autosave: Autosave, cell: RunningCell,
                 command: Command, attempt: Attempt) -> None:
        self._checkout = checkout
        self._savepoints = savepoints
        self._autosave = autosave
        self._cell = cell
        self._command = command
        self._attempt = attempt
        self._undo = contextlib.ExitStack()  # puts the variables back if it exits with an exception
        self._added: dict[str, Any] = {}  # the variables of later cells, which the savepoint does not have
        self._plan = EarlierCells()
        self._error: RebuildFailed | None = None
        self._why = ""  # the reason in that

    # ---- before anything runs ----

    def prepare(self, why: str) -> None:
        """Takes steps 1 and 2. Raises NotResumable, with the variables as they were."""
        self._require_unedited()
        checkout, autosave, cell = self._checkout, self._autosave, self._cell
        request = markers.Marker(markers.CONTINUE, autosave.version, self._command.as_saved, (),
                                 key_of(autosave.name))
        later = LaterChanges(checkout, request)
        with contextlib.ExitStack() as undo:
            present = undo.enter_context(continuation.merging(checkout, later))
            self._keep_later_work(later)
            past = Past(checkout.saver.ask, later.savepoint["parent"], key_of(autosave.name), autosave.count)
            with _outside_savepoint():
                if self._has_live_objects(later):
                    self._take_back_assignments(past, later.head)
                else:
                    self._return_to_start(past, later.head)
            cell.rebuilding.fail = self._fail
            cell.rebuilding.cells = self._plan.counts
            left = notebook_way.list_ways(autosave, notebook_way.list_failures(autosave)).ways
            may_restore = continue_options.RESTORE in left and losses.code_of(why) != "restoring-fails"
            self._attempt.may_take_floor = ways.FLOOR in left and not may_restore
            self._attempt.begin(why, self._plan.counts)
            self._savepoints.live_key = ""
            if present.version and self._plan.counts:
                present.free_saved()  # the cells make their objects a second time
            cell.rebuilding.loaded.subscribe(self._on_loaded)
            self._undo = undo.pop_all()

    def _require_unedited(self) -> None:
        command = self._command
        if self._cell.source != self._autosave.source:
            raise Edited(message("rebuild-takes-no-changes", what="its code"))
        if command.earlier_cells or command.unrun or command.rerun:
            raise Edited(message("rebuild-takes-no-changes", what="an earlier cell"))

    def _keep_later_work(self, later: LaterChanges) -> None:
        """Remembers the variables that later cells have added. Raises NotResumable if they changed others."""
        saved = {entry["name"] for entry in later.savepoint["names"]}
        deleted = find_deleted([self._cell.source, *cell_sources(self._cell.namespace)]) - ambient.excluded
        changed: set[str] = set()
        for step in later.history.steps:
            if not isinstance(step, Cells):
                continue
            if not self._autosave.gaps and ways.is_allowed(continue_options.RESTORE):  # that way merges them
                raise NotResumable(message("rebuild-takes-no-changes", what="the notebook"))
            changed |= {name for name in step.touched() if name.startswith(library_state.STATE)} & saved
            used = {name for cell in step.executed() for name in cell.get("reads", ())}
            touched = {name for name in step.touched() if counted(name)}
            touched = {name for name in touched if name.partition(".")[0] in used | step.assigned()}
            changed |= touched - step.assigned() if step.is_on_savepoint else set()
            changed |= touched & saved
            deleted -= step.assigned()
        if changed:
            raise NotResumable(message("rebuild-takes-no-changes", what=abridged(sorted(changed))))
        variables = user_names(self._cell.namespace, self._cell.host.ipython)
        self._added = {name: value for name, value in variables.items()
                       if name not in saved and name not in deleted}

    def _has_live_objects(self, later: LaterChanges) -> bool:
        """Returns whether the cell has stopped in this process, and has left its unsaveable objects usable."""
        gaps, namespace = self._autosave.gaps, self._cell.namespace
        if not gaps or not gaps.cells or self._savepoints.live_key != key_of(self._autosave.name):
            return False
        if not all(isinstance(step, Cells) for step in later.history.steps):
            return False
        if not namespace.keys() >= set(gaps.variables):
            return False
        variables = {name: namespace[name] for name in gaps.variables}
        return not (substitutes.find_partial(variables) or any(map(substitutes.is_closed, variables.values())))

    def _take_back_assignments(self, past: Past, head: int) -> None:
        """Keeps the live objects, except where the cell has replaced its own inputs, as `x = x / 255` does."""
        checkout, namespace = self._checkout, self._cell.namespace
        assert self._autosave.gaps is not None
        replaced = earlier_cells.find_replaced(self._cell.source, self._cell.host)
        replaced -= checkout.changes.connected(self._autosave.gaps.variables)
        if replaced and past.unsaved:  # no version has their earlier values
            self._return_to_start(past, head)
            return
        if replaced:
            earlier = recompute.load_base(checkout, past.start)
            namespace.update((name, earlier[name]) for name in replaced & earlier.keys())
        checkout.stand_at(head)
        checkout.changes.forget()

    def _return_to_start(self, past: Past, head: int) -> None:
        """Loads the variables from before the cell, and plans the cells that complete them."""
        checkout, host, gaps = self._checkout, self._cell.host, self._autosave.gaps
        namespace = host.namespace
        lost: set[str] = set()
        if past.start:
            lost.update(checkout.replace(past.start, head)[0])
        else:
            for name in user_names(namespace, host.ipython):
                del namespace[name]
            checkout.stand_at(head)
            checkout.changes.forget()
        lost.update(substitutes.find_partial(user_names(namespace, host.ipython)))
        wanted = earlier_cells.find_accesses(self._cell.source, host)[0]
        if gaps:
            wanted.update(gaps.variables)
            lost.update(gaps.incomplete)
        self._plan = earlier_cells.plan(past, wanted, lost, host)

    # ---- the set-up ----

    def run_earlier_cells(self, unobserved: Callable[[], contextlib.AbstractContextManager[None]]) -> None:
        """Takes step 3, within unobserved(), which keeps their code from counting as the cell's own."""
        try:
            with unobserved(), _outside_savepoint():
                self._plan.run(self._checkout)
        except NotResumable as error:
            self._cell.rebuilding.give_up(reason_of(error))
        except (Exception, KeyboardInterrupt) as error:
            self._cell.rebuilding.give_up(message("load-raised", error=text_of(error)))

    def _fail(self, why: str) -> NoReturn:
        if self._error is None:
            self._why = why
            self._error = RebuildFailed(message("cannot-continue", why=why))
            self._cell.pause.stop(self._error)  # which raises it again if a bare `except` swallows it
        raise self._error

    def _on_loaded(self) -> None:
        namespace = self._cell.namespace
        namespace.update((name, value) for name, value in self._added.items() if name not in namespace)
        self._added = {}
        self._undo.close()

    def end(self, error: BaseException | None) -> str | None:
        """Returns why the set-up has failed, if it has, and then puts the variables back.

        `error` is the exception that has ended the cell.
        """
        rebuilding = self._cell.rebuilding
        if not rebuilding.is_setting_up:
            return None
        if self._error is None:
            why = message("rebuild-exited")
            if error is not None:
                why = message("cell-set-up-raised", error=text_of(error))
            with contextlib.suppress(RebuildFailed):
                rebuilding.give_up(why)
        assert self._error is not None
        rebuilding.is_setting_up = False
        self._attempt.close()
        with _outside_savepoint():
            self._undo.__exit__(RebuildFailed, self._error, None)
        # The floor would not help a set-up that raises by itself, and the user may remove the cause.
        is_own_error = error is not None and not isinstance(error, RebuildFailed)
        if not isinstance(error, KeyboardInterrupt) and not (is_own_error and self._autosave.gaps):
            notebook_way.note_failure(self._cell, self._why)
            if not notebook_way.list_ways(self._autosave, notebook_way.list_failures(self._autosave)).ways:
                self._cell.protection.on_failed_continuation(self._why)
        return losses.join([reason_of(self._error), notebook_way.describe_ways_out(self._autosave)], ". ")
