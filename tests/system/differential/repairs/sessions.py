"""Builds the session of a seed: a program, its faults, and what the user does about each."""

from dataclasses import dataclass, replace
from random import Random

from repairs import faults, programs
from repairs.outcomes import ANY, CONTINUES, UNASKED
from repairs.programs import DATA_CELLS, LONG_CELL, MODULE, STEPS
from repairs.users import ASK_FIRST

ORDERS = "same process", "kill, repair", "repair, kill", "kill before the fault", "kill after continuing"
DELIVERIES = "metadata", "below the command", "notebook file"
FREE_EDITS = {"comment", "comment inside", "inserted after the loop"}


@dataclass(frozen=True)
class Cell:
    name: str  # that of the program's cell or module, or of the kind of later cell
    source: str
    is_kept: bool = False  # plain Python runs it at the savepoint; the others must leave no trace
    error: str = ""


@dataclass(frozen=True)
class Round:
    """The long cell runs until the fault or a kill stops it. The user then runs `cells`, and continues."""

    fault: faults.Fault
    saves: tuple  # the steps after which this run takes a savepoint
    saved: int  # the step before the latest savepoint, which may be an earlier run's
    order: str
    cells: tuple

    @property
    def options(self):
        """Returns how the user tries to continue. The user declines a repair without effect."""
        if self.fault.is_spent:
            return ("",)
        return ASK_FIRST

    def is_certain(self):
        """Returns whether the user only corrects a line that has yet to run."""
        if self.fault.kind != "typo" or self.fault.site not in ("after", "caller"):
            return False
        return FREE_EDITS.issuperset(self.fault.edits) and not self.cells


@dataclass(frozen=True)
class Session:
    program: programs.Program
    rounds: tuple
    revisions: tuple  # the program's sources at first, and after each repair
    delivery: str  # how the corrected long cell reaches the kernel

    @property
    def is_script(self):
        return self.delivery == "script"

    def allowed(self, number):
        """Returns the outcomes that pass in a round."""
        rounds = self.rounds[:number + 1]
        if all(each.is_certain() and not self.program.is_in_module(each.fault.site) for each in rounds):
            return UNASKED
        return CONTINUES if all(each.fault.is_common for each in rounds) else ANY

    def labels(self, number):
        each = self.rounds[number]
        yield "repair", f"{each.fault.kind}: {each.fault.how}"
        yield "site", each.fault.site
        yield "loop in", self.program.host
        yield "shape", self.program.shape
        yield "order", each.order
        yield "delivery", self.delivery
        if self.program.is_timed:
            yield "shape", "%%time"
        if number:
            yield "order", "second fault"
        for name in each.fault.edits:
            yield "edit", name

    def cells_before(self, revision):
        """Returns the cells that the user runs before this revision of the long cell."""
        if revision:
            return self.rounds[revision - 1].cells
        return [Cell(name, source) for name, source in self.revisions[0].items() if name != LONG_CELL]

    def long_cell(self, revision):
        return "%%time\n" * self.program.is_timed + self.revisions[revision][LONG_CELL]

    def attempts(self, revision):
        """The savepoints and the kill of each run of the long cell after `revision` repairs."""
        rounds, attempts = self.rounds, []
        if revision and rounds[revision - 1].order == "kill after continuing":
            attempts.append(((), rounds[revision - 1].saved + 1))
        if revision == len(rounds):
            return [*attempts, ((), None)]
        coming = rounds[revision]
        kill = coming.saved + 1 if coming.order == "kill before the fault" else None
        return [*attempts, (coming.saves, kill)]

    def __str__(self):
        first = {**self.revisions[0], LONG_CELL: self.long_cell(0)}
        parts = [f"# -- {name}\n{source}" for name, source in first.items()]
        for number, each in enumerate(self.rounds, 1):
            parts.append(f"# ==== savepoints after {each.saves}; {each.fault.error} in step {each.fault.step}; "
                         f"{each.order}\n")
            parts += [f"# -- {cell.name}\n{cell.source.rstrip()}\n" for cell in each.cells]
            if self.is_script:
                parts += [f"# -- {name}\n{source}" for name, source in self.revisions[number].items()
                          if name != LONG_CELL and source != self.revisions[number - 1][name]]
            is_edited = self.long_cell(number) != self.long_cell(number - 1)
            parts.append(f"# -- %reitos continue ({self.delivery})\n" + self.long_cell(number) * is_edited)
        return "".join(parts)


def later_cells(random, program, sources, number):
    """What a user runs between the fault and the continuation, besides the repair."""
    cells = [
        Cell("inspect", "print(len(history), options, rate, samples[:2])\nhistory[-2:]"),
        Cell("draw", "print(random.random(), rng.random())"),
        Cell("scratch", f"notes_{number} = ['kept', {number}]\ndef summary():\n    return {number}", True),
        Cell("scratch loop", "for step in range(3):\n    value = step", program.host != "cell"),
        Cell("rebind", f"rate = {random.choice((0.25, 0.125, 0.5))}", True),
        Cell("change in place", f"options['decay'] = {random.choice((0.25, 0.125, 0.5))}", True),
        Cell("change the loop's object", "history.append('stray')", True),
        Cell("mistype", "histroy", error="NameError"),
    ]
    if number == 0:
        cells.append(Cell("delete", "del unused", True))
    if definitions := [name for name in sources if name.startswith("define")]:
        name = random.choice(definitions)
        cells += [Cell(name, sources[name])] * 2
    return random.sample(cells, random.choice((0, 1, 1, 2, 3)))


def repair_cells(random, fault, before, after):
    """The module to write and the cells to run. The long cell comes with the command."""
    cells = [Cell("patch", fault.patch)] if fault.patch else []
    for name, source in after.items():
        if name == LONG_CELL or source == before[name] or (fault.patch and name in DATA_CELLS):
            continue
        cells.append(Cell(name, source))
        if name == MODULE and random.random() < 0.25:
            cells.append(Cell("reload", "__import__('importlib').reload(toolbox);"))
    return cells


def choose_faults(random):
    weighted = [*faults.SITES, *["loop"] * 7, *["after"] * 3, "helper", "method", "generator", "module"]
    sites = random.choices(weighted, k=random.choice((1, 1, 1, 2)))
    sites.sort(key=lambda site: {"after": 1, "caller": 2}.get(site, 0))  # the order in which they strike
    program = programs.generate(random, sites)
    steps = random.randint(3, 7), random.randint(9, STEPS - 1)
    return program, [faults.generate(random, program, site, steps[number], number, len(sites) == 1)
                     for number, site in enumerate(sites)]


def generate(seed):
    random = Random(seed)
    program, found = choose_faults(random)
    revisions = [program.render([fill for fault in found
                                 for fill in (fault.after if fault.number < repaired else fault.before)])
                 for repaired in range(len(found) + 1)]
    rounds, saved = [], -1
    for fault, before, after in zip(found, revisions, revisions[1:], strict=False):
        possible = range(saved + 1, fault.step - 1)  # a whole step follows, in which a kill can happen
        count = random.choice((0, 1, 1) if rounds else (1, 1, 2))
        saves = sorted(random.sample(possible, min(count, len(possible))))
        saved = max([saved, *saves])
        cells = repair_cells(random, fault, before, after)
        others = later_cells(random, program, after, fault.number)
        cells = cells + others if random.random() < 0.5 else others + cells
        order = random.choices(ORDERS, (5, 2, 2, 1, 1))[0]
        rounds.append(Round(fault, tuple(saves), saved, order, tuple(cells)))
    return Session(program, tuple(rounds), tuple(revisions), random.choices(DELIVERIES, (2, 1, 1))[0])


def generate_script(seed):
    """Returns the session as one script, without later cells. Every repair edits a file."""
    session = generate(seed)
    rounds = []
    for each in session.rounds:
        order = "after the error" if each.order == "same process" else "kill before the fault"
        rounds.append(replace(each, fault=replace(each.fault, is_spent=False), order=order, cells=()))
    program = replace(session.program, is_timed=False)
    return replace(session, program=program, rounds=tuple(rounds), delivery="script")
