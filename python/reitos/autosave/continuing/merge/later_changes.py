"""Applies what later cells changed to a savepoint that was just loaded.

LaterChanges saves the present state as a marker (markers.py) and remembers it. The caller loads the savepoint.
merge() then applies each step of history.py, and changes only the namespace, the settings of the process and
the savepoint's objects, all of which a failed load reverts. commit() edits the present objects that were kept,
and cannot fail. In between, doubts.py adds the changes to the plan, which may stop the load. If the load fails,
abandon() takes the marker out of the kernel's history.

The user learns of the merge in two ways:

- The plan, before a notebook's cell continues. setup/notebook.py passes `outcome` to doubts.py, and sets
  `explained` to the paths whose lines need consent.
- `notes`, once the load has succeeded. commit() completes them from `outcome`, without the `explained` paths.

So a fact for the plan is a field of Outcome that doubts.py reads, and any other can be a message in
`outcome.notes`. merge() and commit() each replace `outcome`, so prepare() writes directly to `notes`.
"""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Callable, Collection

from reitos.autosave.continuing.comparing import fields
from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.autosave.continuing.merge import rerun, statements
from reitos.autosave.continuing.merge.frame_locals import FrameLocals
from reitos.autosave.continuing.merge.loop_code import LoopCode, Position
from reitos.autosave.continuing.merge.outcome import Outcome, Present
from reitos.autosave.continuing.merge.process import ProcessMerge
from reitos.autosave.continuing.merge.stored import Stored
from reitos.autosave.continuing.merge.variables import VariableMerge
from reitos.autosave.records import history, markers
from reitos.autosave.records.history import Cells, History, Opening
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.record import Savepoint, text_of
from reitos.state.common.reflection import ABSENT
from reitos.state.common.restored import abridged, excerpt
from reitos.state.daemon.streaming import StreamError
from reitos.state.frames import NotResumable
from reitos.state.restoring.checkout import DURABLE_S, Checkout
from reitos.wording.messages import message


class LaterChanges:
    """The later changes for one load of a savepoint. Its methods raise NotResumable.

    `head` is the version that the kernel stands at once the savepoint is loaded.
    """

    def __init__(self, checkout: Checkout, request: markers.Marker, is_snapshot: bool = False,
                 lineage: str | None = None) -> None:
        """A snapshot gets no marker, because no cell continues from it.

        `lineage` is another history that has the savepoint. Nothing in this one counts as later then.
        """
        self._checkout = checkout
        self._host = checkout.host
        self.savepoint = checkout.saver.ask("show", version=request.savepoint, lineage=lineage)[0]
        self._is_fork = lineage is not None
        self._request = request
        self._verb = None if is_snapshot else request.verb
        self._before_marker: int | None = None
        self.head: int = 0 if lineage else self.savepoint["parent"] or 0
        self.history = History(self.head)
        self.present: Present | None = None  # until merge() frees its variables
        self.process = ProcessMerge()
        self.global_settings = fields.global_settings()  # as they were before the load
        self._edits: list[Callable[[], object]] = []
        self._code: LoopCode | None = None
        self.explained: set[FieldPath] = set()  # the paths that the plan reports, and so the notes do not
        self.outcome = Outcome()
        self.redefined: dict[str, object] = {}
        self.frames = FrameLocals([], ())
        self.notes: list[str] = []
        self.applied: list[str] = []  # the names that the notes list as kept, and the cells that ran again

    @property
    def has_steps(self) -> bool:
        return bool(self.history.steps)

    @property
    def runs_cells(self) -> bool:
        return any(isinstance(step, Cells) and step.must_rerun for step in self.history.steps)

    # ---- before the load ----

    def prepare(self) -> None:
        """Saves the present state and finds the steps, unless nothing has happened since the savepoint."""
        if self._is_fork:
            return
        checkout = self._checkout
        last = checkout.saver.ask("log", limit=0)[0]["head"] or 0
        only_loads = self._verb != markers.OPEN and not self._request.rerun  # the command itself adds no step
        is_unsaved = checkout.saver.off or checkout.queue.complaint
        # No version is later than the savepoint, and there are no accepted edits for a marker to record.
        if only_loads and not is_unsaved and last in (0, self.head) and not self._request.accepted:
            return
        # `--as-saved` leaves the later changes out, so it does not wait for a failing or a complete save.
        if only_loads and self._request.as_saved and (is_unsaved or checkout.changes.whole):
            return
        version = self._save_present(last)
        if version is None:
            raise NotResumable(message("later-changes-unsaved"))
        self.head = version
        self.history = history.read(checkout.saver.ask, self.savepoint, version, self._request)
        if self.history.repeated and not self._request.as_saved:
            cells = abridged([f"[{count}]" for count in self.history.repeated])
            self.notes.append(message("later-cells-repeated", cells=cells))
        if self._verb == markers.OPEN:
            self.history.steps.append(Opening())
        if self.has_steps:
            changes = checkout.changes
            variables = checkout.saver.variables()
            sharing = {name for name in changes.names if changes.names[name].imports or changes.users.get(name)}
            unsaved = changes.unsaved_names()
            self.present = Present(version, variables, set(self._host.namespace), unsaved, sharing | unsaved)

    def _save_present(self, last: int) -> int | None:
        """Saves the marker after the version `last`. Returns its version, or None if it cannot be saved."""
        checkout = self._checkout
        saver = checkout.saver
        queue = checkout.queue
        cells = checkout.cells
        if saver.off or not checkout.link.welcomed:
            return None
        source = self._request.source() if self._verb else cells.source
        record = Savepoint(source, cells.began, cells.count, self._host)
        record.execution_key = self._request.run
        seq = queue.seq
        try:
            with cells.unfinished(), shielded(in_cell=True):
                checkout.background.compare(cell=record)
                if self._verb and queue.seq == seq:
                    saver.save(record)
        except StreamError:  # as on a full disk; `%reitos status` has the reason
            return None
        self._before_marker = last
        if not queue.wait_until_durable(queue.seq, DURABLE_S) or queue.complaint:
            return None
        return queue.version

    def abandon(self) -> None:
        """Takes the marker out of the kernel's history, so that the command's options are forgotten."""
        if self._verb and self._before_marker is not None:
            self._checkout.stand_at(self._before_marker)
            self._checkout.changes.forget()

    # ---- after it ----

    def loop_code(self, position: Position | None) -> LoopCode:
        """Returns what the source of the loaded savepoint's cell shows. A snapshot has no `position`."""
        if self._code is None:
            self._code = LoopCode(self.savepoint["cell"]["source"], position, self._host)
            self._code.note_created(self.history.unsaved_before)
            for step in self.history.merged_steps():
                for cell in step.executed():
                    for statement in statements.of_cell(cell["cell"]["source"], self._host):
                        for path in statement.stores | statement.receivers:
                            self._code.edited_later |= set(path[1:])
        return self._code

    def merge(self, position: Position | None, pinned: Collection[str] = ()) -> None:
        """Applies the steps to the loaded savepoint, except for their changes to the `pinned` variables."""
        present = self.present
        self.present = None
        if present is None:
            return
        try:
            self._merge(present, position, set(pinned))
        except NotResumable:
            raise
        except Exception as error:
            raise NotResumable(message("later-changes-failed", why=text_of(error))) from error

    def _merge(self, present: Present, position: Position | None, pinned: set[str]) -> None:
        saver = self._checkout.saver
        saved = saver.variables()
        code = self.loop_code(position)
        self.frames = FrameLocals(position["functions"] if position else [], saved)
        with contextlib.closing(Stored(saver.ask, self._host.namespace)) as stored:
            variables = VariableMerge(self._host, stored, self.history, self.savepoint["version"], code,
                                      present, saved, pinned)
            self.outcome = outcome = variables.outcome
            for step in self.history.steps:
                self._apply(step, variables, stored, code)
        self._edits = variables.references.finish()
        self.redefined = outcome.redefined
        unknown = self.frames.write_back()
        if self._verb != markers.OPEN:
            for name in self.frames.holders:
                self._host.namespace.pop(name, None)
        self._report_pruned_opening(outcome)
        outcome.kept[:] = [change for change in outcome.kept if change.path not in unknown]
        outcome.summarize_data(self._host.namespace)
        if unknown:
            outcome.notes.append(message("no-such-local", names=abridged(list(map(str, unknown)))))

    def _report_pruned_opening(self, outcome: Outcome) -> None:
        """Reports holders of locals whose marker was pruned, since their changes can no longer be found."""
        if not any(isinstance(step, Cells) and step.has_gap for step in self.history.steps):
            return
        for name in self.frames.names:
            if name in outcome.added:
                outcome.added.remove(name)
                outcome.notes.append(message("opened-version-pruned", name=name))

    def _apply(self, step: Cells | Opening, variables: VariableMerge, stored: Stored, code: LoopCode) -> None:
        """Merges one step, or runs its cells again.

        They run again after `--rerun`, or if they ran on the opened savepoint, made a change that cannot be
        located, and pass rerun.may_run_unasked(). Each cell of step.executed() is a version: it has the keys
        "execution_count" and "status" itself, and its "source" below "cell".
        """
        if isinstance(step, Opening):
            self._host.namespace.update(self.frames.expose())
            variables.follow(dict(self.frames.holders), set())
            return
        incomparable = set()
        if step.is_on_savepoint and not step.must_rerun:
            incomparable = variables.find_incomparable(step)
        if step.must_rerun:
            rerun.require_no_rebinding(step, self._host, variables.is_trained)
        elif not incomparable or not rerun.may_run_unasked(step, self._host):
            variables.apply(step, incomparable)
            self._apply_process(step, stored)
            return
        for cell in rerun.run(step, self._host, self.outcome, code):
            count = cell["execution_count"]
            self.applied.append(f"cell [{count}]")
            self.notes.append(f"Ran cell [{count}] again: {excerpt(cell['cell']['source'])}")
        variables.refresh(self._checkout.saver.variables())

    def _apply_process(self, step: Cells, stored: Stored) -> None:
        self.process.apply(stored.process(step.base), stored.process(step.end))
        if any(map(history.has_used_generator, step.executed())):
            self.process.conflicts.append("the random generators")

    def commit(self) -> None:
        """Makes the kept present objects refer to the savepoint's, and completes `notes` and `applied`."""
        while self._edits:
            self._edits.pop()()
        self._note_kept()
        self._note_conflicts()
        self.notes += self.outcome.notes + self.process.notes
        self.outcome = Outcome()  # it holds the values that were replaced

    def _note_kept(self) -> None:
        """Adds the notes on what was kept, and on the holders of a copy that has missed a change."""
        names = []
        for change in self.outcome.kept:
            name = change.path.label()
            if change.new is ABSENT and change.path.public() == change.path:
                name = f"del {name}"
            if change.path not in self.explained:
                names.append(name)
        names += self.process.kept
        names += (name for name in self.outcome.added if not inspect.ismodule(self._host.namespace.get(name)))
        names = list(dict.fromkeys(names))
        if names:
            self.notes.append(message("later-changes-kept", names=abridged(names)))
        self.applied += names + sorted(map(str, self.explained))
        for name in sorted(self.outcome.copied.keys() - map(str, self.explained)):
            self.notes.append(message("changed-copy", name=name, holders=abridged(self.outcome.copied[name])))

    def _note_conflicts(self) -> None:
        """Adds a note on what stays as saved, incidental conflicts last. A variable stands for its fields."""
        outcome = self.outcome
        paths = [*outcome.conflicts, *map(FieldPath, sorted(outcome.diverged) + self.process.conflicts)]
        paths.sort(key=lambda path: path in outcome.incidental)
        names = {path.label(): path.variable for path in paths if path not in self.explained}
        outermost = [name for name, variable in names.items() if name == variable or variable not in names]
        if outermost:
            self.notes.append(message("later-changes-conflict", names=abridged(outermost)))
