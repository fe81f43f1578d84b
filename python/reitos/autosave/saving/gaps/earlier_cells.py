"""Chooses the earlier cells that belong to the set-up of a notebook's cell, and runs them again.

A cell's set-up starts with the variables from before it. Those that no version has completely are made again by
the cells that `%reitos recompute` would choose. Two rules differ, because the savepoint is loaded afterwards:
a training that has only used such a variable is left out, and the cells run among the present variables, so
that what they make refers to those.
"""

from __future__ import annotations

import inspect
import itertools
import os
from dataclasses import dataclass, field

from reitos.analysis.names import own_accesses
from reitos.analysis.source import compiled
from reitos.autosave import NotResumable
from reitos.autosave.records import history
from reitos.autosave.records.history import Version
from reitos.resources import known_keys
from reitos.state.common import continue_options
from reitos.state.common.command_cells import ONLY_COMMAND
from reitos.state.common.host import Host
from reitos.state.common.record import text_of
from reitos.state.common.restored import abridged
from reitos.state.process import ambient
from reitos.state.restoring import recompute
from reitos.state.restoring.checkout import Checkout
from reitos.state.restoring.other_histories import Ask
from reitos.state.saving.effects import names_of
from reitos.wording.messages import message, reason_of

STOPS = "KeyboardInterrupt", "CellPaused"  # a cell that has ended with one would now run further than it did


def find_replaced(source: str, host: Host) -> set[str]:
    """Returns the variables of earlier cells that a cell reads, and then assigns or deletes."""
    code = compiled(host.to_python(source))
    return set() if code is None else set.intersection(*own_accesses(code))


def find_accesses(source: str, host: Host) -> tuple[set[str], set[str]]:
    """Returns the variables that a cell may take from earlier cells, and those that it makes for itself."""
    code = compiled(host.to_python(source))
    if code is None:
        return set(), set()
    looked, bound = own_accesses(code)
    own = bound - looked
    return (names_of(code, host.namespace)[0] | looked) - own, own


class Past:
    """The versions before the first attempt of the run `key`. `last` is one of them, or a later one."""

    def __init__(self, ask: Ask, last: int | None, key: str, count: int) -> None:
        line = history.before_run(history.line_up_to(ask, last), key)
        while line and line[-1]["kind"] == "savepoint" and line[-1]["execution_count"] == count:
            line.pop()  # of the cell's own reitos.savepoint()
        unsaved = list(itertools.takewhile(lambda version: version.get("coalesced"), reversed(line)))
        self.saved = line[:len(line) - len(unsaved)]
        self.unsaved = unsaved[::-1]  # the last cells, which were to share a save with this one

    @property
    def start(self) -> int | None:
        """The last version that has variables."""
        return self.saved[-1]["version"] if self.saved else None

    @property
    def missing(self) -> set[str]:
        return set(self.saved[-1].get("missing") or ()) if self.saved else set()


@dataclass
class EarlierCells:
    """A plan. `cells` start from the version `base`, and `unsaved` from the variables of Past.start."""

    names: set[str] = field(default_factory=set)  # that `cells` are to make
    cells: list[recompute.Cell] = field(default_factory=list)
    unsaved: list[recompute.Cell] = field(default_factory=list)
    base: int | None = None
    touched: set[str] = field(default_factory=set)  # the variables that have changed since `base`
    outdated: set[str] = field(default_factory=set)  # those of them that other cells have changed last

    @property
    def counts(self) -> tuple[int, ...]:
        return tuple(cell.count for cell in (*self.cells, *self.unsaved))

    def run(self, checkout: Checkout) -> None:
        """Runs the cells on the variables of Past.start. Raises NotResumable."""
        if self.cells:
            self._make_variables(checkout)
        for cell in self.unsaved:
            _execute(cell, checkout.host)

    def _make_variables(self, checkout: Checkout) -> None:
        namespace = checkout.host.namespace
        present = {name: namespace[name] for name in self.outdated & namespace.keys()}
        settings, environment = ambient.capture(), dict(os.environ)
        inputs: set[str] = set()
        bound: set[str] = set()
        for cell in self.cells:
            inputs |= (cell.reads - bound) & self.touched
            bound |= cell.writes
        for name in self.names:
            namespace.pop(name, None)
        if inputs:
            with continue_options.preserved():
                earlier = recompute.load_base(checkout, self.base)
            namespace.update((name, earlier[name]) for name in inputs & earlier.keys())
        for cell in self.cells:
            _execute(cell, checkout.host)
        if lacking := self.names - namespace.keys():
            raise NotResumable(message("recompute-not-created", names=abridged(sorted(lacking))))
        for name in self.outdated:
            namespace.pop(name, None)
        namespace.update(present)
        made = dict(os.environ)
        ambient.restore(settings, parts=ambient.EARLY + ambient.OPTIONS + tuple(ambient.STREAMS))
        os.environ.update(made | environment)


def _execute(cell: recompute.Cell, host: Host) -> None:
    """Runs a cell. One that has failed before may fail again. Raises NotResumable."""
    source = known_keys.require(recompute.runnable(cell), NotResumable)
    python = host.to_python(source)
    try:
        code = compile(python, host.register_source(python, source), "exec", host.compiler_flags(), True)
        exec(code, host.namespace)  # noqa: S102
    except (Exception, SystemExit) as error:
        if cell.status != "error":
            raise NotResumable(message("earlier-cell-failed", count=cell.count, error=text_of(error))) from None


def _was_stopped(version: Version) -> bool:
    cell = version.get("cell") or {}
    return str(cell.get("error", "")).startswith(STOPS)


def _has_run(version: Version) -> bool:
    """Returns False for a refusal, and for a command that only reads."""
    cell = version.get("cell") or {}
    return not history.was_refused(cell) and not ONLY_COMMAND.fullmatch(cell.get("source", ""))


def _drop_trainings(plan: EarlierCells, line: list[Version]) -> None:
    """Leaves out the long cells whose results no other cell of the plan needs."""
    long = {version["version"] for version in line if version.get("execution") or _was_stopped(version)}
    idle = {version["version"] for version in line if version["kind"] == "cell" and not _has_run(version)}
    needed = set(plan.names)
    for cell in reversed(list(plan.cells)):
        if cell.version in idle:
            plan.cells.remove(cell)
        elif cell.version in long and needed.isdisjoint(cell.writes - cell.reads):
            plan.cells.remove(cell)
            plan.outdated |= (cell.changed | cell.writes) - plan.names
        else:
            needed |= cell.reads


def _require_repeatable(plan: EarlierCells, past: Past, host: Host) -> None:
    """Raises NoPlan if the cells would do something else now, or would undo the work of other cells."""
    cells = [*plan.cells, *plan.unsaved]
    recompute.check(recompute.Plan([], cells, None, set(), set(), []), host.ipython)
    chosen = {cell.version for cell in cells}
    writers: dict[str, int] = {}  # of each file, the count of a chosen cell
    for version in *past.saved, *past.unsaved:
        written = (version.get("files") or {}).get("written", ())
        if version["version"] not in chosen:
            for path in filter(os.path.isfile, writers.keys() & written):
                raise recompute.NoPlan(message("earlier-cell-overwrites", count=writers[path], path=path))
            continue
        if _was_stopped(version):
            raise recompute.NoPlan(message("earlier-cell-stopped", count=version["execution_count"]))
        writers.update(dict.fromkeys(written, version["execution_count"]))
    for cell in cells:
        if _awaits(host.to_python(recompute.runnable(cell))):
            raise recompute.NoPlan(message("earlier-cell-awaits", count=cell.count))


def _awaits(python: str) -> bool:
    """Returns whether a cell awaits at its top level, which needs the event loop that the kernel is using."""
    code = compiled(python)
    return code is not None and bool(code.co_flags & inspect.CO_COROUTINE)


def _choose(past: Past, wanted: set[str], incomplete: set[str]) -> EarlierCells:
    plan = EarlierCells(unsaved=[recompute.Cell(version) for version in past.unsaved if _has_run(version)])
    for cell in reversed(plan.unsaved):
        wanted = wanted - cell.writes | cell.reads
    names = {name for name in wanted & (incomplete | past.missing) if name.isidentifier()}
    if not names:
        return plan
    cells = recompute.cells_of(past.saved)
    for cell in cells:
        cell.missing.update(incomplete)
    found = recompute.Planner(cells, True).plan(names)
    plan.names = names
    plan.cells = found.cells
    plan.base = found.base
    plan.touched = found.touched
    plan.outdated = found.touched - found.settled - {*found.names}
    _drop_trainings(plan, past.saved)
    return plan


def plan(past: Past, wanted: set[str], incomplete: set[str], host: Host) -> EarlierCells:
    """Returns the cells that make the `wanted` variables whole. Raises NotResumable if there are none.

    `incomplete` names the variables that Past.start has with placeholders, or that did not load from it.
    """
    try:
        found = _choose(past, wanted, incomplete)
        _require_repeatable(found, past, host)
    except recompute.NoPlan as error:
        raise NotResumable(reason_of(error)) from None
    return found
