"""Lists what users do to settings and data before they continue, each with its meaning in plain Python.

A habit takes the experiment and returns an Edit, or None if it does not fit that experiment. The meanings are
written by hand, as statements that the twin runs at the savepoint. None of them depends on what REITOS says.
"""

import functools
from dataclasses import dataclass, replace

from repairs.experiments import Experiment
from repairs.outcomes import ANY, ASKS, CONTINUES, STOPS, UNASKED, Outcome
from repairs.programs import lines

HELD_OUT = "held_out[:] = features[-3:]"
# The values that a setting may get, and the field that receives it.
FIELDS = {
    "batch_size": ((1, 2, 3), "loader.batch_size"),
    "rate": ((0.125, 0.0625, 0.5), "optimizer.groups[0]['rate']"),
    "epochs": ((3, 4, 5), "arguments.epochs"),
    "monitor": (("loss", "size"), "best.monitor"),
    "clip": ((8.0, 1.0, 0.5), "arguments.clip"),
    "penalty": ((0.5, 0.25, 2.0), "_penalty"),
}


@dataclass(frozen=True)
class Edit:
    after: Experiment
    meanings: tuple  # a continued run must equal one of these
    allowed: frozenset = CONTINUES
    new_cell: str = ""
    repeated: tuple = ()  # the names of unchanged cells that run again


def with_setting(experiment, name, value):
    """Returns the edited experiment, and the statement that changes only the setting's own variable."""
    after = replace(experiment, settings={**experiment.settings, name: value})
    if experiment.source == "literal":
        return after, ""
    return after, f"{experiment.setting(name)} = {value!r}"


def other_value(experiment, random, name):
    return random.choice([value for value in FIELDS[name][0] if value != experiment.settings[name]])


def has_globals(experiment):
    """Returns whether a new cell can reach the objects."""
    return not experiment.is_script and experiment.host != "main"


def derived_data(experiment):
    """Returns the statements that update what the set-up has made from `raw`."""
    return lines(f"features[:] = [prepare(value, {experiment.settings['scale']}) for value in raw]", HELD_OUT)


def new_data(after):
    """Returns the statements that give all holders of the data its new values."""
    return lines(f"raw[:], labels[:] = {after.columns()}", derived_data(after))


def setting(name, experiment, random):
    value = other_value(experiment, random, name)
    after, assignment = with_setting(experiment, name, value)
    return Edit(after, (lines(assignment, f"{FIELDS[name][1]} = {value!r}"),))


def two_settings(experiment, random):
    names = random.sample(list(FIELDS), 2)
    first = setting(names[0], experiment, random)
    second = setting(names[1], first.after, random)
    return Edit(second.after, (lines(*first.meanings, *second.meanings),))


def added_callback(experiment, random):
    after = replace(experiment, callbacks=f"{experiment.callbacks}, Tracker('size')")
    return Edit(after, ("callbacks.append(Tracker('size'))",))


def rescaled_data(experiment, random):
    after, assignment = with_setting(experiment, "scale", experiment.settings["scale"] * 2)
    return Edit(after, (lines(assignment, new_data(after), after.library_option(), after.cache()),))


def corrected_preparation(experiment, random):
    after = replace(experiment, offset=experiment.offset + 100)
    return Edit(after, (lines(after.prepare(), new_data(after)),))


def corrected_sample(experiment, random):
    wrong = random.choice(list(filter(None, experiment.rows)))
    right = random.choice([(wrong[0] + 40, wrong[1]), (wrong[0], 1 - wrong[1])])
    after = replace(experiment, rows=tuple(right if row == wrong else row for row in experiment.rows))
    return Edit(after, (new_data(after),))


def deleted_sample(experiment, random):
    """The pass goes on at the same sample. A loader that counts by itself may keep its count, as in Python."""
    index, broken = random.choice(list(enumerate(filter(None, experiment.rows))))
    after = replace(experiment, rows=tuple(None if row == broken else row for row in experiment.rows))
    meanings = [lines(new_data(after), f"_position -= {index} < _position")]
    if experiment.feed == "while loader":
        meanings.append(new_data(after))
    return Edit(after, tuple(meanings))


def other_split(experiment, random):
    if not experiment.is_split_seeded:
        return None
    return Edit(with_setting(experiment, "split_seed", 2)[0], (), STOPS)


def other_shape(experiment, random):
    return Edit(with_setting(experiment, "width", 3)[0], (), STOPS)


def other_initial_weights(experiment, random):
    after, assignment = with_setting(experiment, "initial", experiment.settings["initial"] + 1)
    return Edit(after, (assignment,), ASKS)


def line_above_the_place(experiment, random):
    return Edit(replace(experiment, boost=experiment.boost + 1), ("_boost += 1",), ASKS)


def no_edit(experiment, random):
    return Edit(experiment, ("",), UNASKED)


def cell_run_again(experiment, random):
    if not has_globals(experiment) or experiment.layout != "apart":
        return None
    return Edit(experiment, ("",), repeated=(random.choice(list(experiment.set_up())),))


def redrawn_split(experiment, random):
    """The new draw is an accident, so the run must keep its own."""
    if not has_globals(experiment) or experiment.layout == "long cell" or experiment.is_split_seeded:
        return None
    return Edit(experiment, ("",), ANY, repeated=("split", "build"))


def assigned_field(experiment, random):
    name = random.choice(("rate", "monitor", "clip"))
    statement = f"{FIELDS[name][1]} = {other_value(experiment, random, name)!r}"
    cell = statement
    if experiment.has_noise:  # through a function, whose name suggests that it only looks
        cell = f"def evaluate():\n    {statement}\nevaluate()"
    return Edit(experiment, (statement,), new_cell=cell)


def assigned_setting(experiment, random):
    """An object has received the old value. The assignment alone has no effect, so the run must ask."""
    if experiment.source == "literal":
        return None
    edit = setting(random.choice(("rate", "clip", "batch_size")), experiment, random)
    assignment = edit.meanings[0].splitlines()[0]
    return Edit(experiment, (*edit.meanings, assignment), ASKS, assignment)


def rebuilt_object(experiment, random):
    name, cell = random.choice([("batch_size", "loader"), ("rate", "optimizer"), ("monitor", "callbacks"),
                                ("clip", "arguments"), ("epochs", "arguments")])
    edit = setting(name, replace(experiment, source="literal", has_noise=False), random)
    return Edit(experiment, edit.meanings, new_cell=edit.after.set_up()[cell])


def another_experiment(experiment, random):
    """Accepting may take the other rate, but never the untrained model."""
    cell = "model = Model(2, 3.0)\noptimizer = Optimizer(model.weights, 0.75)"
    return Edit(experiment, (f"{FIELDS['rate'][1]} = 0.75",), ASKS, cell)


def data_edited_in_place(experiment, random):
    statement = f"features[{random.randrange(8)}] = 0.75"
    return Edit(experiment, (statement,), new_cell=statement)


def data_edited_too_late(experiment, random):
    statement = f"raw[{random.randrange(8)}] = 0"
    return Edit(experiment, (statement, lines(statement, derived_data(experiment))), ASKS, statement)


def lists_edited_under_iterators(experiment, random):
    if experiment.feed != "zip":
        return None
    statement = random.choice([f"for broken in 8, {random.randrange(8)}:\n"
                               "    del features[broken], labels[broken]",
                               "features.insert(0, 0.75)\nlabels.insert(0, 1)",
                               "features.reverse()\nlabels.reverse()"])
    return Edit(experiment, (statement, lines(statement, HELD_OUT)), ASKS, statement)


def later_alias(experiment, random):
    statement = random.choice(("losses = history['loss']", "row = model.weights[0]",
                               "state = model.state_dict()"))
    return Edit(experiment, (statement,), new_cell=statement)


def look(experiment, random):
    """The model changes its mode and its caches, and draws random numbers. None of that may reach the run."""
    cell = random.choice(("model.predict(held_out)", "print(model.predict(features), optimizer.velocity)",
                          "for part in loader:\n    model.predict([pair[0] for pair in part])"))
    return Edit(experiment, ("",), UNASKED, cell)


def scratch(experiment, random):
    """A cell reuses what the loop reads for its own purpose. The run must ask, and the user declines."""
    cell = random.choice(("features.sort(reverse=True)\nprint(features[0])",
                          "arguments.clip = 0.25\nprint(arguments.clip * 2)",
                          "print(__import__('gettext').textdomain('probe'))"))  # sets a library's global
    return Edit(experiment, (), frozenset({Outcome.DECLINED}), cell)


HABITS = {f"new {name}": functools.partial(setting, name) for name in FIELDS} | {
    habit.__name__.replace("_", " "): habit for habit in (
        two_settings, added_callback, rescaled_data, corrected_preparation, corrected_sample, deleted_sample,
        other_split, other_shape, other_initial_weights, line_above_the_place, no_edit, cell_run_again,
        redrawn_split, assigned_field, assigned_setting, rebuilt_object, another_experiment,
        data_edited_in_place, data_edited_too_late, lists_edited_under_iterators, later_alias)}
WEIGHTS = {"new batch_size": 3, "new rate": 2, "deleted sample": 2, "corrected sample": 2, "rebuilt object": 2,
           "redrawn split": 3, "lists edited under iterators": 4, "later alias": 2}


def choose(experiment, random):
    """Returns the name of a habit that fits the experiment, and its edit."""
    while True:
        name = random.choices(list(HABITS), [WEIGHTS.get(name, 1) for name in HABITS])[0]
        edit = HABITS[name](experiment, random)
        if edit is None:
            continue
        if has_globals(experiment) or not edit.new_cell:
            return name, edit
