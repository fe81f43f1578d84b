"""Applies what later cells changed to a savepoint that was just loaded.

LaterChanges saves the present state as a marker (markers.py) and remembers it. The caller loads the savepoint.
merge() then applies each step of history.py, and changes only the namespace, the settings of the process and
the savepoint's objects, all of which a failed load reverts. commit() edits the present objects that were kept,
and cannot fail. If the load fails, abandon() takes the marker out of the kernel's history.
"""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Callable

from reitos.autosave.merge import history, markers, no_effect
from reitos.autosave.merge.frame_locals import FrameLocals
from reitos.autosave.merge.history import Cells, History, Opening
from reitos.autosave.merge.loop_code import LoopCode, Position, parse
from reitos.autosave.merge.process import ProcessMerge
from reitos.autosave.merge.stored import Stored
from reitos.autosave.merge.variables import Outcome, Present, VariableMerge, is_redefinition, variable_in
from reitos.state.common.held_interrupts import shielded
from reitos.state.common.record import Savepoint, text_of
from reitos.state.common.reflection import ABSENT
from reitos.state.common.restored import abridged, excerpt
from reitos.state.daemon.streaming import StreamError
from reitos.state.frames import NotResumable
from reitos.state.restoring.checkout import DURABLE_S, Checkout
from reitos.wording import losses
from reitos.wording.messages import message

SETTER = re.compile("assign|set_")
SEEDING = re.compile(r"seed\w*\s*\(")
INSIDE = re.compile(r"(\._|\['_).*")  # the private part of a path


def _label(path: str) -> str:
    public, last = INSIDE.sub("", path), no_effect.LAST_KEY.search(path)
    if public == path or last is None or INSIDE.match(last[0]):
        return public
    return f"{public}...{last[0].removeprefix('.')}"


class LaterChanges:
    """`head` is the version that the kernel stands at once the savepoint is loaded. Raises NotResumable."""

    def __init__(self, checkout: Checkout, request: markers.Marker, is_snapshot: bool = False) -> None:
        """A snapshot gets no marker, because no cell continues from it."""
        self._checkout, self._host = checkout, checkout.host
        self._savepoint = checkout.saver.ask("show", version=request.savepoint)[0]
        self._request, self._verb = request, None if is_snapshot else request.verb
        self._before_marker: int | None = None
        self.head: int = self._savepoint["parent"] or 0
        self._history = History(self.head)
        self._present: Present | None = None
        self._process = ProcessMerge()
        self._edits: list[Callable[[], object]] = []
        self.redefined: dict[str, object] = {}
        self.frames = FrameLocals([], ())
        self.notes: list[str] = []
        self.applied: list[str] = []  # the names that the notes list as kept, and the cells that ran again

    @property
    def has_steps(self) -> bool:
        return bool(self._history.steps)

    @property
    def runs_cells(self) -> bool:
        return any(isinstance(step, Cells) and step.must_rerun for step in self._history.steps)

    # ---- before the load ----

    def prepare(self) -> None:
        checkout = self._checkout
        last = checkout.saver.ask("log", limit=0)[0]["head"] or 0
        is_plain = self._verb != markers.OPEN and not self._request.rerun
        is_unsaved = checkout.saver.off or checkout.queue.complaint
        if is_plain and not is_unsaved and last in (0, self.head):
            return
        if is_plain and self._request.as_saved and (is_unsaved or checkout.changes.whole):
            return
        version = self._save_present(last)
        if version is None:
            raise NotResumable(message("later-changes-unsaved"))
        self.head = version
        self._history = history.read(checkout.saver.ask, self._savepoint, version, self._request)
        if self._history.repeated and not self._request.as_saved:
            cells = abridged([f"[{count}]" for count in self._history.repeated])
            self.notes.append(message("later-cells-repeated", cells=cells))
        if self._verb == markers.OPEN:
            self._history.steps.append(Opening())
        if self.has_steps:
            changes, variables = checkout.changes, checkout.saver.variables()
            sharing = {name for name in changes.names if changes.names[name].imports or changes.users.get(name)}
            unsaved = changes.unsaved_names()
            self._present = Present(version, variables, set(self._host.namespace), unsaved, sharing | unsaved)

    def _save_present(self, last: int) -> int | None:
        checkout = self._checkout
        saver, queue, cells = checkout.saver, checkout.queue, checkout.cells
        if saver.off or not checkout.link.welcomed:
            return None
        source = self._request.source() if self._verb else cells.source
        record, seq = Savepoint(source, cells.began, cells.count, self._host), queue.seq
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
        if self._verb and self._before_marker is not None:
            self._checkout.stand_at(self._before_marker)
            self._checkout.changes.forget()

    # ---- after it ----

    def merge(self, position: Position | None) -> None:
        """`position`: None for a snapshot."""
        present, self._present = self._present, None
        if present is None:
            return
        try:
            self._merge(present, position)
        except NotResumable:
            raise
        except Exception as error:
            raise NotResumable(message("later-changes-failed", why=text_of(error))) from error

    def _merge(self, present: Present, position: Position | None) -> None:
        checkout, saved = self._checkout, self._checkout.saver.variables()
        code = LoopCode(self._savepoint["cell"]["source"], position, self._host)
        code.note_created(self._history.unsaved_before)
        self.frames = FrameLocals(position["functions"] if position else [], saved)
        stored = Stored(checkout.saver.ask, self._host.namespace)
        try:
            variables = VariableMerge(self._host, stored, self._history, self._savepoint["version"], code,
                                      present, saved)
            for step in self._history.steps:
                self._apply(step, variables, stored, code)
        finally:
            stored.close()
        outcome = variables.outcome
        self._edits, self.redefined = variables.references.finish(), outcome.redefined
        unknown = self.frames.write_back()
        if self._verb != markers.OPEN:
            for name in self.frames.holders:
                self._host.namespace.pop(name, None)
        self._report_pruned_opening(outcome)
        outcome.kept[:] = [change for change in outcome.kept if change.path not in unknown]
        self.notes = self._describe(outcome) + outcome.notes + self._process.notes
        if unknown:
            self.notes.append(message("no-such-local", names=abridged(unknown)))
        if position:
            inputs = self._host.namespace.get("_ih", [])[:self._savepoint["execution_count"]]
            self.notes += no_effect.Search(self._host, code, position, self.frames, inputs, outcome).notes()

    def _report_pruned_opening(self, outcome: Outcome) -> None:
        """Without its marker, nothing tells which savepoint was opened, or what was changed in its frames."""
        if not any(isinstance(step, Cells) and step.has_gap for step in self._history.steps):
            return
        for name in self.frames.names:
            if name in outcome.added:
                outcome.added.remove(name)
                outcome.notes.append(message("opened-version-pruned", name=name))

    def _apply(self, step: Cells | Opening, variables: VariableMerge, stored: Stored, code: LoopCode) -> None:
        if isinstance(step, Opening):
            self._host.namespace.update(self.frames.expose())
            variables.follow(dict(self.frames.holders), set())
            return
        incomparable = set()
        if step.is_on_savepoint and not step.must_rerun:
            incomparable = variables.find_incomparable(step)
        if step.must_rerun or incomparable and self._assigns_parts(step):
            self._rerun(step, variables.outcome, code)
            variables.refresh(self._checkout.saver.variables())
        else:
            variables.apply(step, incomparable)
            conflicts = len(self._process.conflicts)
            self._process.apply(stored.process(step.base), stored.process(step.end))
            cells = [version["execution_count"] for version in step.executed()]
            for label in self._process.conflicts[conflicts:]:
                variables.outcome.conflicts[label] = variables.outcome.intended[label] = cells
            for version in step.executed():
                is_random = any(name.endswith(" generator") for name in version.get("settings", ()))
                if is_random and SEEDING.search(version["cell"]["source"]):
                    variables.outcome.conflicts.setdefault("the random seed", []).append(
                        version["execution_count"])

    def _assigns_parts(self, step: Cells) -> bool:
        """Whether the cells set an attribute or item, and so do more than look at an object.

        Cells that have written files do not count, because they must not run again unasked.
        """
        if any(cell.get("effects", {}).get("files") for cell in step.executed()):
            return False
        statements = [node for cell in step.executed() for node in parse(cell["cell"]["source"], self._host)]
        return any(isinstance(node, (ast.Attribute, ast.Subscript)) and not isinstance(node.ctx, ast.Load)
                   or isinstance(node, ast.Attribute) and SETTER.match(node.attr)
                   for statement in statements for node in ast.walk(statement))

    def _rerun(self, step: Cells, outcome: Outcome, code: LoopCode) -> None:
        """The cells see the corrected functions, and cannot move the running loops."""
        namespace = self._host.namespace
        before = dict(namespace)
        namespace.update(outcome.redefined)
        for version in step.executed():
            count = version["execution_count"]
            if version["status"] != "ok" and not step.must_rerun:
                continue
            try:
                source = self._host.to_python(version["cell"]["source"])
                exec(compile(source, f"<cell [{count}]>", "exec", dont_inherit=True), namespace)
            except Exception as error:
                raise NotResumable(message("later-cell-failed", count=count, why=text_of(error))) from None
            self.applied.append(f"cell [{count}]")
            self.notes.append(f"Ran cell [{count}] again: {excerpt(version['cell']['source'])}")
        for name, saved in before.items():
            new = namespace.get(name, ABSENT)
            if new is not saved and is_redefinition(name, saved, new):
                outcome.redefined[name], namespace[name] = new, saved
            elif name in code.targets:
                namespace[name] = saved

    def commit(self) -> None:
        while self._edits:
            self._edits.pop()()

    def _describe(self, outcome: Outcome) -> list[str]:
        lines = [*self.notes]
        kept = [f"del {path}" if new is ABSENT and _label(path) == path else _label(path)
                for path, _, new in outcome.kept]
        added = [name for name in outcome.added if not inspect.ismodule(self._host.namespace.get(name))]
        if names := list(dict.fromkeys([*kept, *self._process.kept, *added])):
            self.applied += names
            lines.append(message("later-changes-kept", names=abridged(names)))
        if not outcome.conflicts:
            return lines
        paths = list(dict.fromkeys(map(_label, outcome.intended | outcome.conflicts)))
        paths = [path for path in paths if path == variable_in(path) or variable_in(path) not in paths]
        counts = sorted({count for counts in outcome.intended.values() for count in counts})
        counts = counts or sorted({count for counts in outcome.conflicts.values() for count in counts})[-1:]
        conflict, offer = message("later-changes-conflict", names=abridged(paths)), ""
        if counts and self._verb:
            listed = ",".join(map(str, counts))
            cells = "cell" + "s" * (len(counts) > 1) + " " + ", ".join(f"[{count}]" for count in counts)
            offer = message("rerun-on-savepoint", cells=cells, verb=self._verb,
                            version=self._savepoint["version"], counts=listed)
        return [*lines, losses.join([conflict, offer], " ")]
