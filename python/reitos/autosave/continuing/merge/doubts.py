"""Turns the outcome of a merge into lines of the plan.

A kept change is certain unless the running code would miss it, or is in the middle of what it changed. A
conflict always asks. Accepting it repeats a direct edit such as `patience = 0` on the savepoint. Whatever else
has changed the loop's progress, as an evaluation or further training does, is left out.
"""

from __future__ import annotations

import functools
import gc
import itertools
import types
from collections.abc import Iterator
from typing import Any

from reitos.autosave.continuing.comparing import fields, kinds
from reitos.autosave.continuing.comparing.live import LiveComparer
from reitos.autosave.continuing.comparing.paths import FieldPath
from reitos.autosave.continuing.merge import frame_locals, rerun
from reitos.autosave.continuing.merge.loop_code import LoopCode, Position
from reitos.autosave.continuing.merge.outcome import ENTRIES_MAX, Kept, Outcome
from reitos.autosave.continuing.merge.stored import Stored
from reitos.autosave.planning import changed_lines
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.records.history import Cells
from reitos.state.common import reach
from reitos.state.common.host import Host
from reitos.state.common.reflection import ABSENT, is_a, lookup
from reitos.state.common.restored import abridged
from reitos.state.objects.attributes import instance_dict
from reitos.state.process import credentials, secret_values
from reitos.wording.messages import message

LIST_ITERATORS: tuple[type, ...] = type(iter([])), type(reversed([]))
TEXT_MAX = 80  # characters of a value or statement in the plan


def shown(name: str, text: str) -> str:
    """Returns a text about a variable as the plan may show it: on one short line, and without secrets."""
    if credentials.is_secret_attribute(name) or changed_lines.masked(text) != text:
        return "..."
    line = " ".join(text.split())
    return line if len(line) <= TEXT_MAX else line[:TEXT_MAX] + "..."


def _shown_value(path: FieldPath, value: object) -> str:
    items = tuple(value) if type(value) is list else value
    if not kinds.is_literal(items) and not isinstance(value, float):  # such as infinity, or NumPy's float64
        return ""
    if isinstance(value, str) and secret_values.is_secret_variable(str(path).upper(), value):
        return "..."
    return shown(str(path), repr(value))


def _computes_rates_from_base(scheduler: object, optimizer: object) -> bool:
    """Returns whether a scheduler ignores the optimizer's present rate, as LambdaLR does."""
    get_lr = lookup(type(scheduler), "get_lr")
    if not isinstance(get_lr, types.FunctionType):
        return False
    if instance_dict(scheduler).get("optimizer") is not optimizer:
        return False
    return not {"base_lrs", "_schedule_phases"}.isdisjoint(get_lr.__code__.co_names)


class Doubts:
    """Create it after the merge. `position` has the frames that will run, and `aliases` names their locals."""

    def __init__(self, host: Host, code: LoopCode, outcome: Outcome, position: Position, aliases: list[str],
                 plan: ChangePlan) -> None:
        self._host = host
        self._code = code
        self._outcome = outcome
        self._position = position
        self._frames = dict(zip(aliases, position["functions"], strict=True))
        self._plan = plan
        self.explained: set[FieldPath] = set()  # the paths that have a line which needs consent

    def _ask(self, name: str, note: str, **details: Any) -> None:
        self._plan.add(Change(Kind.VARIABLE, name, Verdict.CONFIRM, note=note, **details))

    def _used_values(self) -> dict[str, object]:
        """Returns what the running code holds or will read, by the names that users know."""
        namespace = self._host.namespace
        used = {name: namespace[name] for name in self._code.needs & namespace.keys()}
        for frame in self._frames.values():
            function = frame["function"].__name__
            used.update((f"{name} in {function}()", value) for name, value in frame_locals.read(frame).items())
        used["the running loop"] = [frame["stack"]
                                    for frame in (*self._position["top_levels"], *self._frames.values())]
        return used

    def _read(self, path: FieldPath) -> object:
        """Returns the value at a path as the running code will see it, or ABSENT."""
        frames = {name: types.SimpleNamespace(**frame_locals.read(frame))
                  for name, frame in self._frames.items()}
        return path.read(self._host.namespace | frames)

    def _has_value(self, path: FieldPath, value: object) -> bool:
        """Reads a path back from the running code. A path through a key without a name counts as read."""
        found = self._read(path)
        if found is ABSENT or found is value:
            return True
        return kinds.is_literal(value) and type(found) is type(value) and found == value

    # ---- changes that were kept ----

    def _write(self, deferred: list[Kept]) -> None:
        """Gives each field its new value, unless a line of the set-up has done so."""
        for change in deferred:
            place = change.path.place_in(self._host.namespace)
            assert place is not None
            if place.get() is change.old:
                place.set(change.new)

    def add_kept(self, remarks: dict[FieldPath, str], deferred: list[Kept]) -> None:
        """Adds lines for the kept changes, and lines that make the `deferred` ones. `remarks` has doubts."""
        self._outcome.kept += deferred
        changes: dict[FieldPath, Kept] = {}
        for change in self._outcome.kept:
            first = changes.pop(change.path, change)
            changes[change.path] = change._replace(old=first.old)
        doubts = remarks | self._find_iterated(changes) | self._find_holders(changes)
        doubts |= self._find_scheduled(changes)
        unwritten = {change.path for change in deferred}
        last = {path.variable: path for path in changes}  # an earlier change may have been overwritten
        lines: dict[str, Change] = {}
        of_set_up = {line.name for line in self._plan.changes}
        for path, change in changes.items():
            name = path.label()
            if path not in doubts and (name in lines or name in of_set_up):
                continue
            check = None
            if last[path.variable] == path:
                check = functools.partial(self._has_value, path, change.new)
            write = functools.partial(self._write, deferred) if path in unwritten else None
            old = "" if change.is_in_place else _shown_value(path, change.old)
            lines[name] = Change(Kind.VARIABLE, name, Verdict.CONFIRM if path in doubts else Verdict.CERTAIN,
                                 old, _shown_value(path, change.new), doubts.get(path, ""), apply=write,
                                 is_in_effect=check)
            lines |= {line.name: line for line in self._list_entries(change) if line.name not in of_set_up}
        self.explained.update(doubts)
        self._plan.changes[:0] = [line for line in lines.values() if not line.apply]  # before their effects
        self._plan.changes += [line for line in lines.values() if line.apply]  # the set-up needs the old values

    def _list_entries(self, change: Kept) -> Iterator[Change]:
        """Yields a line for each entry in which a new dict or dataclass differs from the one before."""
        if not kinds.is_settings(change.old):
            return
        comparer = LiveComparer(self._host.namespace, lambda value: value)
        changed = comparer.changed_fields(change.path, change.old, change.new)
        for path, old, new in itertools.islice(changed, ENTRIES_MAX):
            if path != change.path:
                yield Change(Kind.VARIABLE, path.label(), Verdict.CERTAIN, _shown_value(path, old),
                             _shown_value(path, new))

    def add_global_settings(self, present: dict[str, object]) -> None:
        """Asks about each field of settings such as `wandb.config` that had another value before the load.

        They are stored with whichever variable reaches them first, so no version shows who changed them.
        """
        saved = fields.global_settings()
        comparer = LiveComparer(self._host.namespace, lambda value: value)
        listed = {line.name for line in self._plan.changes}
        for name in sorted(saved.keys() & present.keys()):
            for path, old, new in comparer.changed_fields(FieldPath(name), saved[name], present[name]):
                place = path.place_in(saved)
                if place and path.is_source and new is not ABSENT and str(path) not in listed:
                    self.explained.add(path)
                    self._ask(str(path), "", old=_shown_value(path, old), new=_shown_value(path, new),
                              apply=functools.partial(place.set, new))

    def _find_iterated(self, changes: dict[FieldPath, Kept]) -> dict[FieldPath, str]:
        """Returns a note for each list that was edited while a loop is in the middle of it."""
        lists = {id(change.new): change for change in changes.values()
                 if change.is_in_place and is_a(change.new, list) and not change.is_on_savepoint}
        if not lists:
            return {}
        notes: dict[FieldPath, str] = {}
        for holder in gc.get_referrers(*(change.new for change in lists.values())):
            if type(holder) in LIST_ITERATORS:
                _, [items], index = holder.__reduce__()
                notes[lists[id(items)].path] = message("list-edited-under-loop", index=index)
        return notes

    def _find_scheduled(self, changes: dict[FieldPath, Kept]) -> dict[FieldPath, str]:
        """Returns a note for each new rate that a scheduler overwrites."""
        notes: dict[FieldPath, str] = {}
        if any("base_lrs" in path.names for path in changes):
            return notes
        for path in changes:
            if "param_groups" not in path.names[1:] or path.names[-1] != "lr":
                continue
            optimizer = FieldPath(path.variable, path.keys[:path.names[1:].index("param_groups")])
            if scheduler := self._find_scheduler(optimizer):
                notes[path] = message("scheduler-overwrites-rate", scheduler=scheduler, name=optimizer)
        return notes

    def _find_holders(self, changes: dict[FieldPath, Kept]) -> dict[FieldPath, str]:
        """Returns a note for each object that was replaced, although the running code still holds it."""
        notes: dict[FieldPath, str] = {
            FieldPath(name): message("changed-copy", name=name, holders=abridged(holders))
            for name, holders in self._outcome.copied.items()}
        replaced = {id(change.old): path for path, change in changes.items() if self._is_replacement(change)}
        if not replaced:
            return notes
        found = reach.find(self._used_values(), {*replaced, id(self._host.namespace)})
        for identity, path in replaced.items():
            if holders := sorted(name for name in found if identity in found[name]):
                notes.setdefault(path, message("holders-keep-old-value", name=path, holders=abridged(holders)))
        return notes

    @staticmethod
    def _is_replacement(change: Kept) -> bool:
        if change.is_in_place or change.old is ABSENT or change.new is ABSENT:
            return False
        return change.path.is_variable and not kinds.is_immutable(change.old)

    # ---- changes that conflict with the loop's ----

    def add_conflict(self, path: FieldPath, count: int, steps: list[Cells], stored: Stored) -> None:
        """Adds the lines for a path that both the loop and cell [count] have changed."""
        self.explained.add(path)
        name = path.label()
        edits = []
        for step in steps:
            arguments = path, step, self._host, stored
            if edit := rerun.find_direct_edit(*arguments) or rerun.find_group_edit(*arguments):
                edits.append(edit)
        if not edits:
            self._ask(name, message("conflict-left-out", count=count))
        note = message("conflict-repeats-statement", count=count)
        if scheduler := self._find_scheduler(path):
            note = message("scheduler-overwrites-rate", scheduler=scheduler, name=name)
        for edit in edits:
            self._ask(name, note, new=shown(name, edit.source),
                      apply=functools.partial(edit.run, self._host.namespace))

    def _find_scheduler(self, optimizer: FieldPath) -> str:
        """Returns the name of a scheduler that would overwrite the optimizer's rate, or ""."""
        for name, value in self._used_values().items():
            if _computes_rates_from_base(value, self._read(optimizer)):
                return name
        return ""
