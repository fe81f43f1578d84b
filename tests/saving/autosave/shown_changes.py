"""Checks that a plan and the continued run show what has changed. test_plans_in_memory.py runs these."""

import re

from in_memory.runs import Notebook, Script

START = "from step_cues import tick\nimport dataclasses, types\nrates = []"
LOOP = "for step in range(8):\n    rates.append({})\n    tick(step, rates[-1])"
TRAIN = "def train(lr):\n    for step in range(8):\n        rates.append(lr)\n        tick(step, rates[-1])"
CONFIG = "@dataclasses.dataclass\nclass Config:\n    lr: float"

# The cells after START, and the name of the plan's line with both values. Code has only its changed lines.
SETTINGS = {
    "variable": (["lr = 0.05", LOOP.format("lr")], "lr"),
    "optimizer": (["lr = 0.05", "optimizer = types.SimpleNamespace(lr=lr)", LOOP.format("optimizer.lr")], "lr"),
    "dict": (["config = {'lr': 0.05, 'size': 3}", LOOP.format("config['lr']")], "config['lr']"),
    "dataclass": ([CONFIG, "config = Config(0.05)", LOOP.format("config.lr")], "config.lr"),
    "parameter": (["lr = 0.05", TRAIN, "train(lr)"], "lr"),
    "same cell": (["lr = 0.05\n" + LOOP.format("lr")], "lr"),
    "argument": ([TRAIN, "train(lr=0.05)"], None),
    "default": (["def rate(lr=0.05):\n    return lr", LOOP.format("rate()")], None),
    "class": (["class Config:\n    lr = 0.05", LOOP.format("Config.lr")], None),
    "constant in the loop": ([LOOP.format("0.05")], None),
}


def check_setting(name, way, fault):
    """`way` is "script", "cell has run" or "cell has not run"."""
    cells, row = SETTINGS[name]
    if way == "script":
        run = Script("\n".join([START, *cells]), fault)
        run.edit("0.05", "0.01")
    else:
        run = Notebook([START, *cells], fault)
        run.edit("0.05", "0.01", runs=way == "cell has run")
    with run:
        preview = run.run(REITOS_DRY_RUN="1") if way == "script" else run.run("%reitos continue --dry-run")
        result = run.resume("" if run.plan()["outcome"] == "continues" else "apply")
    assert result.steps[0] == [5, 0.01], result.output
    [edited] = [line for cell in cells for line in cell.splitlines() if "0.05" in line]
    for output in preview.output, result.output:
        assert f"- {edited}\n" in output and f"+ {edited.replace('0.05', '0.01')}\n" in output, output
        assert row is None or re.search(rf" {re.escape(row)} +0\.05 -> 0\.01", output), output


def check_values_of_a_new_cell():
    cells = [START, "import numpy\nconfig = {'lr': 1, 'size': 3}\nsteps = [1, 2]\nclip = numpy.float64(1)",
             LOOP.format("[config['lr'], steps[0], float(clip)]")]
    with Notebook(cells) as run:
        run.run("config = {'lr': 2, 'size': 3}\nsteps = [3, 4]\nclip = numpy.float64(0.5)")
        result = run.resume("apply")
    assert result.steps[:1] == [[5, [2, 3, 0.5]]], result.output
    for row in r"config\['lr'\] +1 -> 2", r"steps +\[1, 2\] -> \[3, 4\]", r"clip .*1\.0.* -> .*0\.5":
        assert re.search(row, result.output), result.output


def check_edit_after_the_plan_changes_its_id():
    with Notebook([START, LOOP.format("0.05")]) as run:
        run.edit("0.05", "0.01")
        first = run.plan()
        run.edit("0.01", "0.02")
        second = run.plan()
    assert first["changes"] == second["changes"] and first["id"] != second["id"]


def check_comment_is_no_change():
    with Notebook([START, "lr = 0.05", LOOP.format("lr")]) as run:
        run.edit("0.05", "0.05  # small", runs=False)
        plan = run.plan()
    assert (plan["changes"], plan["edits"]) == ([], {}), plan


def check_typed_secrets_are_hidden():
    old, new = "hf_" + "aB3d" * 8, "hf_" + "Zy7x" * 8
    loop = "password = 'hunter2'\n" + LOOP.format("len(keys + [password])")
    with Notebook([START, f"keys = ['{old}']", loop]) as run:
        run.edit(old, new)
        run.edit("hunter2", "hunter3")
        output = run.run("%reitos continue --dry-run").output + run.resume("apply").output
    assert "+ (hidden)" in output and "step: [5, 2]" in output, output
    assert old not in output and new not in output and "hunter" not in output, output


def check_reset_variables(is_edited):
    lists = [f"list{number}" for number in range(7)]
    counters = "lr = 0.05\nbest = 9\ncount = 0\n" + "\n".join(f"{name} = []" for name in lists)
    loop = LOOP.format("lr") + "".join(f"\n    {name}.append(1)" for name in lists)
    loop += "\n    best -= 1\n    count += 1"
    with Notebook([START, counters, loop + "\nprint('counted', count, best, len(list6))"]) as run:
        run.edit("0.05", "0.01" if is_edited else "0.05")
        plan = run.plan()
        result = run.resume("apply" if is_edited else "")
    names = [name for line in plan["changes"] for name in line["name"].split(", ")]
    assert sorted(names) == sorted(["best", "count", *lists, *["lr"] * is_edited]), plan
    assert "counted 8 1 8" in result.output, result.output


def check_cell_that_runs_on_the_savepoint():
    with Notebook([START, "count = 0", LOOP.format("count") + "\n    count += 1"]) as run:
        run.run("count = 100")
        plan = run.run("%reitos continue --rerun 4 --dry-run --json").plan
        result = run.run("%reitos continue --rerun 4")
    [line] = plan["changes"]
    assert line["name"] == "count" and line["old"].isdecimal() and line["new"] == "100", plan
    assert f"count   {line['old']} -> 100" in result.output and result.steps[0][1] >= 100, result.output
