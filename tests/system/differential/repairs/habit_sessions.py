"""Builds the session of a seed: an experiment, where it stops, and one or two habits of its user."""

import difflib
from dataclasses import dataclass, replace
from random import Random

from repairs import experiments, habits
from repairs.outcomes import Outcome
from repairs.programs import LONG_CELL, lines
from repairs.users import ASK_FIRST, Cues

ORDERS = {"error": 6, "kill": 2, "kill after continuing": 1}
NOTEBOOK_ORDERS = {**ORDERS, "kill after the edit": 1}
GOING_BACK = "back after a kill", "back after the end"
REACHES = {"the edited cell": 4, "the following cells too": 3, "all cells": 1, "no cell": 1}


@dataclass(frozen=True)
class Round:
    """The run is saved after the step `saved`, and stops. The user edits, runs `cells` and continues."""

    habit: str
    edit: habits.Edit
    saved: int
    order: str
    reach: str
    cells: tuple
    options: tuple  # with which the user tries to continue

    def cues(self):
        if self.order in GOING_BACK:  # enough later savepoints that only the timeline keeps the first
            saves = tuple(range(self.saved, self.saved + 4))
            return Cues(saves, kill=saves[-1] + 1 if self.order == "back after a kill" else None)
        if self.order == "pause":
            return Cues(pause=self.saved)
        if self.order == "kill":
            return Cues((self.saved,), kill=self.saved + 1)
        return Cues((self.saved,), fail=self.saved + 2)


@dataclass(frozen=True)
class Session:
    experiment: experiments.Experiment
    rounds: tuple
    delivery: str

    @property
    def is_script(self):
        return self.experiment.is_script

    def allowed(self, number):
        """Returns the outcomes that pass in a round."""
        return self.rounds[number].edit.allowed

    def labels(self, number):
        each = self.rounds[number]
        yield "habit", each.habit
        yield "set in", self.experiment.source
        yield "loop in", self.experiment.host
        yield "feed", self.experiment.feed
        yield "order", each.order
        if not self.is_script:
            yield "ran", each.reach
        if number:
            yield "order", "second edit"

    def __str__(self):
        before = describe(self.experiment)
        parts = [before]
        for each in self.rounds:
            after = describe(each.edit.after)
            changes = list(difflib.unified_diff(before.splitlines(), after.splitlines(), n=0, lineterm=""))
            parts += [f"# ==== savepoint after step {each.saved}; {each.order}; {each.habit}",
                      *(line for line in changes[2:] if not line.startswith("@@")), each.edit.new_cell,
                      f"# runs {each.cells} ({self.delivery}); in plain Python: {each.edit.meanings}"]
            before = after
        return lines(*parts) + "\n"


def describe(experiment):
    command = [*map("=".join, experiment.environment().items()), "train.py", *experiment.arguments()]
    units = {**experiment.files(), **experiment.cells()}
    if experiment.is_script:
        units["command"] = " ".join(command)
    return lines(*(f"# -- {name}\n{text}" for name, text in units.items()))


def cells_to_run(before, edit, reach):
    """Returns the names of the cells that the user runs. A cell that reads an edited file counts as edited."""
    old, new = before.cells(), edit.after.cells()
    names = [name for name in new if name != LONG_CELL]
    files = {f"'{path.partition('/')[0]}'" for path, _ in before.files().items() ^ edit.after.files().items()}
    edited = [name for name in names
              if old[name] != new[name] or name in edit.repeated or any(file in new[name] for file in files)]
    if not edited or before.is_script or reach == "no cell":
        return ()
    return tuple({"the edited cell": edited, "all cells": names}.get(reach, names[names.index(edited[0]):]))


def draw(random, weights):
    return random.choices(list(weights), list(weights.values()))[0]


def choose_options(random, edit):
    """Returns how the user answers. Some pass --apply at once, where the question itself is not under test."""
    if not edit.allowed >= {Outcome.EQUAL, Outcome.APPLIED}:
        return draw(random, {ASK_FIRST: 4, ("",): 1})
    return draw(random, {ASK_FIRST: 4, ("",): 1, ("--apply",): 6 if edit.after.is_script else 1})


def generate(seed, is_script=False, is_edited=True):
    random = Random(f"{seed} {is_script}")
    first = before = experiments.generate(random, is_script)
    saved = random.randint(1, 7)
    rounds = []
    for _ in range(random.choice((1, 1, 1, 2))):
        habit, edit = habits.choose(before, random)
        if not is_edited or (rounds and (rounds[0].edit.new_cell or random.random() < 0.25)):
            habit, edit = "no edit", habits.no_edit(before, random)  # an accepted change must last
        reach = "the edited cell" if edit.repeated else draw(random, REACHES)
        order = draw(random, ORDERS if is_script else NOTEBOOK_ORDERS)
        if order == "kill" and edit.new_cell and before.layout == "long cell":
            order = "error"  # after a kill, the objects that the new cell uses would not exist
        rounds.append(Round(habit, edit, saved, order, reach, cells_to_run(before, edit, reach),
                            choose_options(random, edit)))
        before = edit.after
        saved += random.randint(2, 3)
    delivery = random.choice(("metadata", "notebook file"))
    if any(each.reach == "no cell" for each in rounds):
        delivery = "notebook file"
    return Session(first, tuple(rounds), "script" if is_script else delivery)


def generate_going_back(seed):
    """Returns a script's session in which the run goes on, and the user first returns to its savepoint 1."""
    session = generate(seed, is_script=True)
    first = replace(session.rounds[0], order=GOING_BACK[seed % 2])
    return replace(session, rounds=(first, *session.rounds[1:]))


def generate_looking(seed):
    """Returns a session in which a later cell only looks. A pause leaves no step after the savepoint."""
    random = Random(f"{seed} looking")
    experiment = replace(experiments.generate(random, is_script=False), layout=("long cell", "apart")[seed % 2],
                         host=random.choice([host for host in experiments.HOSTS if host != "main"]))
    order = ("pause", "error")[seed // 2 % 2]
    only = Round("a later cell only looks", habits.look(experiment, random), random.randint(1, 7), order,
                 "the edited cell", (), ASK_FIRST)
    return Session(experiment, (only,), "metadata")


def generate_scratch(seed):
    """Returns a session in which a scratch cell changes what the loop reads."""
    session = generate_looking(seed)
    only = replace(session.rounds[0], habit="a scratch cell", options=("",),
                   edit=habits.scratch(session.experiment, Random(f"{seed} scratch")))
    return replace(session, rounds=(only,))
