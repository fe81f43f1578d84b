"""Generates a small training program and a repair from a seed. Each `$role` in a text stands for a name."""

import itertools
import string
import textwrap
from dataclasses import dataclass
from random import Random

ROLES = ("rate", "size", "optimizer", "losses", "crop", "lower", "show", "main", "outer", "inner", "extra",
         "value")
NEUTRAL_NAMES = {role: f"q{letter}q" for role, letter in zip(ROLES, string.ascii_lowercase, strict=False)}
# A rule that guesses from names would take these for something.
SUGGESTIVE_NAMES = ("use_latest_rate", "evaluate", "train", "fold", "seed", "tmp", "epoch", "test", "predict",
                    "setup", "build", "config", "lr", "model", "best", "batch_size", "plot", "trial", "update")

SET_UP = [
    "from step_cues import tick",
    "$rate = 2",
    "$size = 8",
    """class Optimizer:
    def __init__(self, value):
        self.pace = value
        self.weight = 0
    def train(self):
        self.weight += self.pace""",
    """def $crop(row, length=$size):
    return row[:length]""",
    """def $lower():
    $optimizer.pace = 1
def $show():
    print($optimizer.pace, $losses)""",
    "$optimizer = Optimizer($rate * 10)\n$losses = []",
]
STEP = """$optimizer.train()
$losses.append($optimizer.weight)
$value = 100
tick(len($losses) - 1, $losses[:5], {"$rate": $rate, "$size": $size, "$optimizer.pace": $optimizer.pace,
                                     "length": len($crop([0] * 20)), "constant": $value})"""
FLAT = "for $inner in range(9):\n" + textwrap.indent(STEP, "    ")
INNER = textwrap.indent(FLAT.replace("range(9)", "range(3)"), "    ")
LOOPS = {
    "flat": FLAT,
    "nested": f"for $outer in range(3):\n{INNER}",
    "repeated": f"for $outer in range(3):\n    $optimizer = Optimizer($rate * 10)\n{INNER}",
    "function": f"def $main():\n{textwrap.indent(FLAT, '    ')}\n$main()",
}


@dataclass(frozen=True)
class Repair:
    """`effects` has what the next step must see differently, by the keys in STEP."""

    effects: dict
    edit: tuple = ()  # the old and the new text
    later_cell: str = ""
    is_unrun: bool = False  # the edited cell of a notebook does not run again


REPAIRS = {
    "nothing": Repair({}),
    "comment": Repair({}, ("$rate = 2", "$rate = 2  # small")),
    "derived setting": Repair({"$rate": 3, "$optimizer.pace": 30}, ("$rate = 2", "$rate = 3")),
    "setting that has not run": Repair({"$rate": 3, "$optimizer.pace": 30}, ("$rate = 2", "$rate = 3"),
                                       is_unrun=True),
    "default argument": Repair({"$size": 4, "length": 4}, ("$size = 8", "$size = 4")),
    "function": Repair({"length": 7}, ("row[:length]", "row[1:length]")),
    "function that has not run": Repair({}, ("print($optimizer.pace,", "print(-$optimizer.pace,")),
    "loop": Repair({"constant": 101}, ("$value = 100", "$value = 101")),
    "later setting": Repair({"$rate": 3, "$optimizer.pace": 30}, later_cell="$rate = 3"),
    "later field": Repair({"$optimizer.pace": 5}, later_cell="$optimizer.pace = 5"),
    "later call that writes": Repair({"$optimizer.pace": 1}, later_cell="$lower()"),
    "later call that reads": Repair({}, later_cell="$show()"),
    "later variable": Repair({}, later_cell="$extra = len($losses)"),
}
KINDS = [(host, name) for name, host in itertools.product(REPAIRS, ("script", "notebook"))
         if host == "notebook" or not (REPAIRS[name].later_cell or REPAIRS[name].is_unrun)]


@dataclass(frozen=True)
class Session:
    host: str
    repair: str
    loop: str
    fault: str
    names: dict  # by role

    def spell(self, text):
        return string.Template(text).substitute(self.names)

    def cells(self):
        return list(map(self.spell, [*SET_UP, LOOPS[self.loop]]))


def generate(seed):
    """Returns a session with suggestive names. Any len(KINDS) seeds in a row have each repair on each host."""
    random = Random(seed)
    host, repair = KINDS[seed % len(KINDS)]
    loop = list(LOOPS)[seed % len(LOOPS)]
    names = dict(zip(ROLES, random.sample(SUGGESTIVE_NAMES, len(ROLES)), strict=True))
    return Session(host, repair, loop, random.choice(("kill", "error")), names)
