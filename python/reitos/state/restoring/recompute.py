"""%reitos recompute: makes anew what could not be saved, by running the cells that made it.

plan() chooses cells from the versions' records: those that bound a name last, those that used or changed
it since, and what these needed. Other unsaved variables of those cells may be parts of the same native object,
like a document and its page, so they join the plan.

run() puts the notebook's names aside, takes the state before the first
of those cells, runs them, and puts everything back but the plan's names. The dict of the
notebook's names stays the same one all along, so that functions and generators made meanwhile see it.
"""

import contextlib
import functools
import os
import re
import sys
import types
from io import open  # the notebook may wrap the builtin one

from reitos import _state
from reitos.analysis.names import own_accesses
from reitos.analysis.source import compiled
from reitos.resources import known_keys
from reitos.state.common.names import user_names
from reitos.state.common.record import GAP_MARK
from reitos.state.daemon.channel import memory_file
from reitos.state.objects import substitutes
from reitos.state.process import ambient, modules
from reitos.state.restoring.recompute_parts import restored_part_differs
from reitos.state.saving.coalesce import expand_history
from reitos.state.saving.effects import ANYTHING
from reitos.wording.messages import message

PAGE = 100                  # versions asked for at a time
COMPARED_MAX = 64 << 20     # bytes of other names that are compared
OWN = re.compile(r"\s*%reitos[ \t]+recompute\b[^\n]*\s*")
RESULTS = {"_", "__", "___", "Out", "_oh"}  # of the cell before, whichever that is now

running = False


class NoPlan(Exception):
    """Why something cannot be recomputed."""


class Earlier(Exception):
    """Versions before those that are known are needed."""


class Cell:
    """What a version tells of its cell."""

    def __init__(self, v):
        self.version, self.parent, self.seconds = v["version"], v.get("parent"), v.get("seconds") or 0
        self.count, self.status = v.get("execution_count"), v.get("status")
        self.source, self.kind = (v.get("cell") or {}).get("source", ""), v.get("kind")
        self.changed, self.removed, self.missing = (
            set(v.get(k) or ()) for k in ("changed", "removed", "missing"))
        self.writes = set(v["writes"]) if "writes" in v else self.changed & self.words()
        reads = set(v.get("reads") or ())
        self.reads = reads - {ANYTHING} | self.words() if ANYTHING in reads or "writes" not in v else reads
        self.effects, self.notes = v.get("effects") or {}, v.get("notes") or ()
        self.files = v.get("files")  # None if they were not recorded, as by earlier releases
        self.coalesced = bool(v.get("coalesced"))
        self.shares_save = self.coalesced or bool(v.get("includes"))
        self.follows_attempt = False  # it was continued, and its parent has the state of a later moment
        self.own = bool(OWN.fullmatch(self.source))
        self.gap = self.version - (self.parent or 0) > 1  # there may have been versions in between

    def add(self, other):
        """Another version of the same cell: one from its middle, or one for what changed after it."""
        self.changed |= other.changed
        self.removed |= other.removed
        self.gap |= other.gap

    def words(self):
        return set(re.findall(r"[^\W\d]\w*", self.source))

    def leaves(self, name):
        return name in self.changed or name in self.missing


def cells_of(versions):
    """Of a line of versions, oldest first: one Cell for each that ran."""
    cells = []
    for c in map(Cell, expand_history(versions)):
        last = cells[-1] if cells else None
        if last and c.kind == "idle":
            last.add(c)
            last.missing = c.missing
        elif last and last.kind == "savepoint" and (last.count, last.source) == (c.count, c.source):
            c.add(last)
            c.parent = last.parent
            c.shares_save |= last.shares_save
            cells[-1] = c
        else:
            c.follows_attempt = bool(last and last.kind == "savepoint" and last.count == c.count
                                     and last.source.startswith("%reitos continue"))
            cells.append(c)
    return cells


class Plan:
    """Names, the Cells to run in order, and the version whose state they begin with (None: none). `touched`:
    names that are not as they were then; `settled`: names that these cells were the last to change;
    `gaps`: sentences on cells in between that are in no version; `related`: the unsaved ones of the names."""

    def __init__(self, names, cells, base, touched, settled, gaps, related=()):
        self.names, self.cells, self.base, self.gaps = names, cells, base, gaps
        self.touched, self.settled, self.related = touched, settled, related
        self.seconds = sum(c.seconds for c in cells)
        self.effects = {}
        for c in cells:
            for kind, whats in c.effects.items():
                self.effects.setdefault(kind, {}).update(dict.fromkeys(whats))


class Planner:
    """`cells`: a line of versions, oldest first. `whole`: the first one has no parent."""

    def __init__(self, cells, whole):
        self.cells, self.whole = cells, whole

    def maker(self, name, end):
        """Place of the cell that bound a name last, before place `end`."""
        for i in reversed(range(end)):
            c = self.cells[i]
            if c.own or not c.leaves(name):
                continue
            if name in c.writes:
                return i
            if c.gap and name in c.missing and i > 0 and name not in self.cells[i - 1].missing:
                raise NoPlan(message("recompute-pruned", name=name))
        if not self.whole:
            raise Earlier
        raise NoPlan(message("recompute-unrecorded", name=name))

    def concerns(self, i, objects, later):
        """Whether a cell changed or used one of the objects, or bound what cells after it use."""
        c = self.cells[i]  # what is in no version may have been changed by whoever mentions it
        return (c.changed - c.writes) & objects or (c.reads | c.writes) & objects & c.missing \
            or c.writes & later

    def add_concerned(self, chosen, names, first):
        """Adds to `chosen` until nothing is left that matters to it."""
        size = 0
        while size != len(chosen):
            size = len(chosen)
            self.add_uses_of_handles(chosen, names, first)
            objects = names.union(*(self.cells[i].reads for i in chosen))
            later = set()
            for i in reversed(range(first, len(self.cells))):
                c = self.cells[i]
                deleted = any(n in c.writes and not c.leaves(n) for n in names)
                if not c.own and not deleted and self.concerns(i, objects, later):
                    chosen.add(i)
                if i in chosen:
                    later.update(*(self.cells[j].reads for j in chosen if j <= i))

    def add_uses_of_handles(self, chosen, names, first):
        """Adds the cells that used an unsaved object of a chosen cell, which may have changed the others.
        Returns the variables that were last known to hold such objects."""
        handles, makers = set(), {n: self.maker(n, len(self.cells)) for n in names}
        for i in range(first, len(self.cells)):
            c = self.cells[i]
            if c.own or any(i > makers[n] for n in names & c.writes):  # it deleted what is asked for
                continue
            if any(c.leaves(n) or n in c.writes for n in c.reads & handles):
                chosen.add(i)
            handles -= c.writes | (c.changed - c.missing)
            if i in chosen:
                handles |= (c.reads | c.writes) & c.missing
        return handles

    def lacking(self, chosen, first):
        """Names that the chosen cells use before they bind them, and that no state has."""
        gone, bound, found = self.cells[first - 1].missing if first else set(), set(), set()
        for i in sorted(chosen):
            found |= self.cells[i].reads & gone - bound
            bound |= self.cells[i].writes
        return found

    def plan(self, names):
        names = set(names)
        chosen = {self.maker(n, len(self.cells)) for n in names}
        while True:
            first = min(chosen)
            while first and self.cells[first - 1].coalesced:  # it has no state to start from
                first -= 1
                chosen.add(first)
            if not first and not self.whole and self.cells[0].shares_save:
                raise Earlier
            self.add_concerned(chosen, names, first)
            lacking = self.lacking(chosen, first)
            if not lacking:
                break
            chosen |= {self.maker(n, first) for n in lacking}
        cells = [self.cells[i] for i in sorted(chosen)]
        touched = set().union(*(c.changed | c.removed | c.missing for c in self.cells[first:]))
        last = {n: i for i in range(first, len(self.cells)) for n in self.cells[i].changed}
        settled = {n for n, i in last.items() if i in chosen}
        gaps = [n for c in self.cells[first:] for n in c.notes if GAP_MARK in n]
        related = self.add_uses_of_handles(chosen, names, first)
        return Plan(sorted(names | related), cells, self.cells[first].parent, touched, settled, gaps, related)


def partial_variables(shell, changes):
    changes.load_all()
    return {*changes.lost, *substitutes.find_partial(user_names(shell.user_ns, shell))}


def plan(names, ask, partial=()):
    """`ask(what, **arguments)` gives the daemon's answer. `partial`: variables that have placeholders, and
    so count as missing from every version. Raises NoPlan."""
    versions, version = [], "head"
    while True:
        answer = ask("history", version=version, limit=PAGE)
        versions = answer["versions"][::-1] + versions
        if answer.get("unread"):
            raise NoPlan(answer["unread"])
        version = versions[0].get("parent")
        cells = cells_of(versions)
        for cell in cells:
            cell.missing.update(partial)
        with contextlib.suppress(Earlier):
            return Planner(cells, version is None).plan(names)


# ---- running ----


def runnable(cell):
    """Its source without a resource request, which the shim grants only to the running cell."""
    from reitos.resources.resource_requests import without_request  # needs IPython, which planning does not
    return without_request(cell.source)


def check(plan, shell):
    """Cells that use the result of the one before would take another one."""
    for c in plan.cells:
        if c.kind == "savepoint":
            raise NoPlan(message("recompute-process-exited", count=c.count))
        if c.follows_attempt:
            raise NoPlan(message("recompute-cell-continued", count=c.count))
        known_keys.require(c.source, NoPlan)
        code = compiled(shell.transform_cell(runnable(c)))
        if code is not None and RESULTS & own_accesses(code, deleting_reads=False)[0]:
            raise NoPlan(message("recompute-uses-result", count=c.count))


@contextlib.contextmanager
def aside(shell):
    """The notebook's names and the state of the process are put away, and come back."""
    global running
    ns, environment, path, excluded = shell.user_ns, dict(os.environ), list(sys.path), set(ambient.excluded)
    kept, captured, left = dict(ns), ambient.capture(), modules.collect(ns, shell)
    running = True
    try:
        for name in user_names(ns, shell):
            del ns[name]
        yield kept
    finally:
        running = False
        ns.clear()
        ns.update(kept)
        ambient.reset(captured)
        ambient.restore(captured, parts=ambient.EARLY + ambient.OPTIONS + ambient.PARTS)
        modules.put_back(left, ns, shell)
        os.environ.clear()
        os.environ.update(environment)
        sys.path[:] = path
        ambient.excluded.clear()
        ambient.excluded.update(excluded)


def load_base(checkout, version):
    """The names of a version, and its state of the process."""
    made = {}
    if version is not None:
        checkout.load_version(version, into=made)
    return made


def run_cells(plan, shell):
    for c in plan.cells:
        result = shell.run_cell(runnable(c), store_history=False, silent=True)
        if not result.success and c.status != "error":
            error = result.error_before_exec or result.error_in_exec
            raise NoPlan(message("recompute-cell-failed", count=c.count, error=type(error).__name__))


def encoded(name, value, namespace):
    """Equal for equal values; None when it cannot be told."""
    fd = memory_file("compared")
    try:
        report = _state.encode({name: value}, fd, {"globals": namespace})
        if report[name][0] != "exact":
            return None
        with open(fd, "rb", closefd=False) as f:
            f.seek(0)
            return f.read()
    finally:
        os.close(fd)


def compare(name, a, b, namespace):
    """equal, different or unknown"""
    if a is b:
        return "equal"
    one = encoded(name, a, namespace)
    other = one and encoded(name, b, namespace)
    return "unknown" if not other else "equal" if one == other else "different"


def run(plan, shell, source, ask, checkout):
    """Binds the plan's names. {name: verdict} of them, and of what else the cells made and is still there as
    they had left it. `source`: of the running cell."""
    # Then the notebook's names are those of its newest version, and the cells may have the very objects that
    # nobody has changed since.
    share = bool(OWN.fullmatch(source))
    ns = shell.user_ns
    check(plan, shell)
    sizes = {n["name"]: n["bytes"] for n in ask("show", version="head")[0]["names"]}
    with aside(shell) as kept:
        made = load_base(checkout, plan.base)
        if share and made:
            own = ask("sharing", version=plan.base, names=sorted(plan.touched))[0]["names"]
            made.update({n: kept[n] for n in made if n in kept and n not in own and n not in plan.touched})
        ns.update(made)
        run_cells(plan, shell)
        there = dict(ns)
    lost = [n for n in plan.names if n not in there]
    if lost:
        raise NoPlan(message("recompute-not-created", names=", ".join(lost)))
    verdicts = compared(plan, there, kept, ns, sizes)
    for name in plan.names:
        if verdicts.setdefault(name, "unknown") != "equal" or name in plan.related:
            ns[name] = there[name]
    return verdicts


def compared(plan, there, kept, ns, sizes):
    verdicts, left = {}, COMPARED_MAX
    for name in [*plan.names, *sorted(plan.settled - set(plan.names))]:
        if name not in there or name not in kept or isinstance(kept[name], (type, types.FunctionType)):
            continue  # code tells the process that it was compiled in
        left -= sizes.get(name, 0)
        if name in plan.names or left >= 0:
            verdicts[name] = compare(name, there[name], kept[name], ns)
    for name in substitutes.find_partial({n: kept[n] for n in plan.names if verdicts.get(n) == "unknown"}):
        if restored_part_differs(kept[name], there[name], functools.partial(compare, name, namespace=ns)):
            verdicts[name] = "different"
    return verdicts
