"""Runs a session of habit_sessions.py on REITOS, and judges it by the twin with the same changes."""

import itertools

from repairs import plain
from repairs.habit_sessions import GOING_BACK
from repairs.outcomes import Failure, Outcome, printed, reported, require_same
from repairs.programs import LONG_CELL, lines
from repairs.users import KILLED, Cues, write_source


def run_plain(experiment, cells, later):
    """Returns the printed lines and the report."""
    process = plain.run([*cells, experiment.code_reporting()], later, experiment.files(),
                        experiment.arguments(), experiment.environment())
    assert process.returncode == 0, process.stderr
    return printed(process.stdout), reported(process.stdout)


def expectations(experiment, rounds):
    """Yields the twin's result for each combination of the rounds' meanings."""
    for meanings in itertools.product(*(each.edit.meanings for each in rounds)):
        later = {each.saved: [meaning] for each, meaning in zip(rounds, meanings, strict=True)}
        yield run_plain(experiment, experiment.twin(), later)


def write(user, before, after):
    """Edits the files, and the script with its command or the text of the notebook."""
    for name in before.files().keys() - after.files().keys():
        (user.folder / name).unlink()
    for name, text in after.files().items():
        write_source(user.folder / name, text)
    if after.is_script:
        write_source(user.folder / "train.py", lines(*after.cells().values(), after.code_reporting()))
        user.arguments = after.arguments()
        user.environment = after.environment()
    else:
        user.cells.update(after.cells())


def make_edit(user, before, each):
    write(user, before, each.edit.after)
    for name in each.cells:
        user.run_cell(name, user.cells[name])
    if each.edit.new_cell:
        user.cells["new"] = each.edit.new_cell
        user.run_cell("new", each.edit.new_cell)
    if each.order == "kill after the edit":
        user.kill()


def check_ending(output, cues):
    expected = ""
    if cues.kill:
        expected = KILLED
    elif cues.fail:
        expected = "MemoryError"
    elif cues.pause:
        expected = "CellPaused"
    if output.error.partition(":")[0] != expected:
        raise Failure(f"the run ended with {output.error or 'no error'}, after {printed(output.stdout)[-1:]}")


def check_result(user, experiment, accepted, saved, output):
    """Judges the last run, which has continued after the step `saved` with the `accepted` rounds."""
    check_ending(output, Cues())
    report = reported(output.stdout) if experiment.is_script else user.observe(experiment.code_reporting())
    actual = printed(output.stdout), report
    results = [(text[saved:], variables) for text, variables in expectations(experiment, accepted)]
    if not results:
        raise Failure("it has continued with a change that spoils the run")
    if actual in results:
        return
    text, variables = next((result for result in results if result[0] == actual[0]), results[0])
    for expected, found in itertools.zip_longest(text, actual[0]):
        require_same({"output": expected}, {"output": found}, "the first line that differs:")
    require_same(variables, report, "at the end:")


def perform(user, session, outcomes):
    """Sets outcomes[number] for each round that it reaches. Raises Failure."""
    first = before = session.experiment
    rounds = session.rounds
    write(user, first, first)
    if not session.is_script:
        user.delivery = session.delivery
        for name, source in first.cells().items():
            if name != LONG_CELL:
                user.run_cell(name, source)
    cues = [*(each.cues() for each in rounds), Cues()]
    check_ending(user.run(cues[0]), cues[0])
    for number, each in enumerate(rounds):
        make_edit(user, before, each)
        before = each.edit.after
        if session.is_script:
            user.from_options = ["--from", "1"] if each.order in GOING_BACK else []
        attempts = [cues[number + 1]]
        if each.order == "kill after continuing":
            attempts.insert(0, Cues(kill=each.saved + 1))
        for attempt in attempts:
            outcome, output = user.resume(attempt, each.options)
            if outcome in (Outcome.STOPPED, Outcome.DECLINED):
                outcomes[number] = outcome
                check_result(user, first, rounds[:number], each.saved, output)
                return
            outcomes.setdefault(number, outcome)
            check_ending(output, attempt)
    check_result(user, first, rounds, rounds[-1].saved, output)
