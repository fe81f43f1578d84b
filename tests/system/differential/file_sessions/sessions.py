"""Builds the session of a seed: a set-up cell, a long cell, and where that is saved and killed."""

import itertools
import re
import textwrap
from dataclasses import dataclass, replace
from random import Random

from file_sessions.imports import IMPORTS, with_import
from file_sessions.operations import OPERATIONS, PRELUDE, Kind, pool_operation

ITERATIONS = 8
LAST_KILL = ITERATIONS - 3  # so that a rotation ends with files that were written after the last kill
NAMES = (*OPERATIONS, "pool")


@dataclass(frozen=True)
class Crash:
    saves: tuple  # the iterations after which a savepoint is taken; none: the previous one is used again
    kill: tuple  # (iteration, number of the cue)


@dataclass(frozen=True)
class Session:
    setup: str
    cell: str
    crashes: tuple
    operations: tuple  # their names
    reversible: bool

    def __str__(self):
        return f"{self.setup.partition(PRELUDE)[2]}\n# ---- {self.crashes}\n{self.cell}"


def choose_operations(random):
    def named(*kinds):
        return [name for name, operation in OPERATIONS.items() if operation.kind in kinds]

    if random.random() < 0.1:
        names = [random.choice(named(Kind.IRREVERSIBLE))]
        names += random.sample(named(Kind.REPEATABLE), random.randint(1, 4))
    else:
        names = random.sample(named(Kind.REPEATABLE, Kind.NEEDS_UNDO), random.randint(1, 5))
        names += ["pool"] * (random.random() < 0.4)
    random.shuffle(names)
    return names


def choose_crashes(random, cues):
    crashes, saved = [], -1
    for _ in range(random.choice((1, 1, 1, 2))):
        possible = range(saved + 1, LAST_KILL)
        count = random.choice((0, 1) if crashes else (1, 1, 2))
        saves = sorted(random.sample(possible, min(count, len(possible))))
        saved = max([saved, *saves])
        crashes.append(Crash(tuple(saves), (random.randint(saved + 1, LAST_KILL), random.randint(1, cues))))
    return tuple(crashes)


def indent(code):
    return textwrap.indent(code, "  ")


def lines(parts):
    return "".join(part.strip() + "\n" for part in parts if part)


def long_cell(operations, in_function):
    """Returns its source and its number of cues."""
    body = re.sub(r"\n(?! )", "\nCUE\n", lines(operation.body for operation in operations))
    numbers = itertools.count(1)
    body, cues = re.subn("CUE", lambda _: f"cue(i, {next(numbers)})", body)
    code = "for i in range(ITERATIONS):\n" + indent(f"print(i)\n{body}end_of(i)\n")
    if items := [operation.around for operation in operations if operation.around]:
        code = f"with {', '.join(items)}:\n{indent(code)}"
    code = lines([*(each.before for each in operations), code, *(each.after for each in operations)])
    return f"def work():\n{indent(code)}work()\n" if in_function else code, cues


def operation_named(name, random):
    if name in IMPORTS:
        return with_import(IMPORTS[name], random)
    return pool_operation(random, ITERATIONS) if name == "pool" else OPERATIONS[name]


def generate(seed, names=None):
    """`names` replaces the seed's choice of operations."""
    random = Random(seed)
    chosen = choose_operations(random)
    names, operations = names or chosen, []
    for name in names:
        operation = operation_named(name, random)
        code = {part: text.replace("NAME", name) for part, text in vars(operation).items() if part != "kind"}
        operations.append(replace(operation, **code))
    setup = lines([*(f"os.mkdir({name!r})" for name in names), *(each.setup for each in operations)])
    cell, cues = long_cell(operations, in_function=random.random() < 0.25)
    return Session(f"ITERATIONS = {ITERATIONS}\n{PRELUDE}{setup}", cell, choose_crashes(random, cues),
                   tuple(names), all(each.kind is not Kind.IRREVERSIBLE for each in operations))
