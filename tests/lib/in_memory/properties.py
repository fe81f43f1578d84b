"""Checks what must hold for every plan, on the sessions of a range of seeds.

    PYTHONPATH=build/python:tests/lib build/venv/bin/python -m in_memory.properties FIRST [COUNT]
"""

import re
import sys
from dataclasses import replace

from step_cues import SAVED_STEP

from in_memory import sessions
from in_memory.runs import Notebook, Script


def start_and_repair(session):
    if session.host == "script":
        run = Script("\n".join(session.cells()), session.fault)
    else:
        run = Notebook(session.cells(), session.fault)
    repair = sessions.REPAIRS[session.repair]
    if repair.is_unrun:
        run.edit(*map(session.spell, repair.edit), runs=False)
    elif repair.edit:
        run.edit(*map(session.spell, repair.edit))
    if repair.later_cell:
        result = run.run(session.spell(repair.later_cell))
        assert result.has_succeeded, result.output
    return run


def run_plainly(session):
    """Returns the steps of the unedited program in plain Python."""
    steps = []
    exec("\n".join(session.cells()[1:]), {"tick": lambda *values: steps.append(list(values))})
    return steps


def lines_of(plan, renamed):
    """Returns what a plan decides, with the `renamed` words replaced. Names may decide the order of a list."""
    def words(text):
        return sorted(renamed.get(word, word) for word in re.findall(r"\w+", text))

    return sorted((line["kind"], words(line["name"]), line["verdict"], words(line["old"]), words(line["new"]),
                   line["note"].get("code", "")) for line in plan["changes"])


def check_renaming_changes_no_plan(session, plan):
    with start_and_repair(replace(session, names=sessions.NEUTRAL_NAMES)) as run:
        neutral = run.plan()
    renamed = {sessions.NEUTRAL_NAMES[role]: name for role, name in session.names.items()}
    expected = neutral["outcome"], lines_of(neutral, renamed)
    found = plan["outcome"], lines_of(plan, {})
    assert found == expected, f"the plan is\n{found}\nbut with neutral names it is\n{expected}"


def check_nothing_changes(session, result):
    assert result.steps == run_plainly(session)[SAVED_STEP + 1:], f"the run has changed:\n{result.output}"


def check_applied_changes_hold(session, plan, result):
    """The next step sees each value of the plan and each effect of the repair, and is otherwise as it was."""
    *progress, seen = result.steps[0]
    *plain_progress, expected = run_plainly(session)[SAVED_STEP + 1]
    assert progress == plain_progress, f"the progress is lost:\n{result.output}"
    for line in plan["changes"]:
        if line["name"] in seen and line["new"].isdecimal():
            assert seen[line["name"]] == int(line["new"]), f"{line} does not hold:\n{result.output}"
    expected |= {session.spell(key): value for key, value in sessions.REPAIRS[session.repair].effects.items()}
    assert seen == expected, f"the next step should see {expected}:\n{result.output}"


def check_applied_changes_are_shown(session, plan, result):
    """The plan and the output have the old and new value of each changed variable, and each edited line."""
    repair = sessions.REPAIRS[session.repair]
    before = run_plainly(session)[SAVED_STEP + 1][-1]
    rows = [(line["old"], line["new"]) for line in plan["changes"]]
    for name, value in result.steps[0][-1].items():
        if name in session.names.values() and value != before[name]:
            assert (str(before[name]), str(value)) in rows, f"the plan lacks {name}: {plan}"
            assert f"{before[name]} -> {value}" in result.output, f"the output lacks {name}:\n{result.output}"
    if not repair.effects:
        return
    assert plan["changes"], f"the plan is empty: {plan}"
    edited = [line for lines in plan["edits"].values() for line in lines]
    for sign, text in zip("-+", map(session.spell, repair.edit), strict=False):
        lines = [line for line in edited if line.startswith(sign) and text in line]
        assert lines, f"the plan lacks {sign} {text}: {plan}"
        assert lines[0] in result.output, f"the output lacks {lines[0]}:\n{result.output}"


def answer_to(plan):
    """Accepts the plan, and follows its advice to run a cell again if it would leave its change out."""
    for line in plan["changes"]:
        if line["note"].get("code") == "conflict-left-out":
            return f"apply --rerun {line['note']['fields']['count']}"
    return "" if plan["outcome"] == "continues" else "apply"


def check(session):
    has_effects = bool(sessions.REPAIRS[session.repair].effects)
    with start_and_repair(session) as run:
        plan = run.plan()
        assert has_effects or plan["outcome"] == "continues", f"it asks needlessly: {plan}"
        result = run.resume(answer_to(plan))
    assert result.has_succeeded, result.output
    check_renaming_changes_no_plan(session, plan)
    check_applied_changes_hold(session, plan, result)
    check_applied_changes_are_shown(session, plan, result)
    if not plan["changes"] or not has_effects:
        check_nothing_changes(session, result)


def main(first, count=1):
    failures = 0
    for seed in range(first, first + count):
        session = sessions.generate(seed)
        try:
            check(session)
        except AssertionError as error:
            failures += 1
            print(f"seed {seed}: {session}\n{error}\n")
    print(f"{count - failures} of {count} sessions passed")
    return bool(failures)


if __name__ == "__main__":
    from in_memory import properties  # a script's process empties the main module

    sys.exit(properties.main(*map(int, sys.argv[1:])))
