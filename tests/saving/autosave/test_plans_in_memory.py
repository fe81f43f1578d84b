"""Checks plans for continuing without a daemon or a kernel; see tests/lib/in_memory."""

from pathlib import Path

import pytest
from cuda_double import ML_PYTHON
from in_memory import sessions
from lib_state import PYTHON, python
from variable_repairs import CASES, TENSOR_CASES

HERE = Path(__file__).parent
SEEDS = len(sessions.KINDS)  # so many have each repair on each host


def extended(*values):
    return pytest.param(*values, marks=pytest.mark.extended)


def run(code, interpreter=PYTHON):
    python("-c", f"import sys; sys.path += {[str(HERE), str(HERE.parents[1] / 'lib')]}\n{code}",
           interpreter=interpreter, seconds=330)  # one process has many cases, and 30 CPU-seconds of work


@pytest.mark.parametrize("first", [first if first < SEEDS else extended(first)
                                   for first in range(0, SEEDS * len(sessions.LOOPS), 5)])
def test_properties_of_seeded_plans(first):
    run(f"from in_memory import properties; sys.exit(properties.main({first}, 5))")


@pytest.mark.parametrize(("host", "scope"), [("script", "top level"), ("script", "function"),
                                             extended("notebook", "top level"),
                                             extended("notebook", "function")])
def test_new_and_split_variables_get_their_values(host, scope):
    run(f"import variable_repairs\nfor name in {list(CASES)}:\n"
        f"    print(name); variable_repairs.check(name, {host!r}, {scope!r})")


@pytest.mark.extended
@pytest.mark.parametrize(("host", "scope"), [("script", "function"), ("notebook", "top level")])
def test_saved_tensors_follow_an_edited_append(host, scope):
    run(f"import torch, variable_repairs\nfor name in {list(TENSOR_CASES)}:\n"
        f"    print(name); variable_repairs.check(name, {host!r}, {scope!r})", ML_PYTHON)


@pytest.mark.parametrize(("way", "fault", "names"), [
    ("cell has not run", "error", '["variable"]'), ("cell has run", "kill", '["dict", "argument"]'),
    extended("cell has not run", "kill", "SETTINGS"), extended("cell has run", "error", "SETTINGS"),
    extended("script", "kill", "SETTINGS")])
def test_changed_setting_is_shown_in_the_plan_and_the_output(way, fault, names):
    run(f"from shown_changes import SETTINGS, check_setting\nfor name in {names}:\n"
        f"    print(name); check_setting(name, {way!r}, {fault!r})")


@pytest.mark.parametrize("check", [
    "values_of_a_new_cell()", "edit_after_the_plan_changes_its_id()", "comment_is_no_change()",
    "typed_secrets_are_hidden()", "reset_variables(True)", "reset_variables(False)",
    "cell_that_runs_on_the_savepoint()"])
def test_plan_shows_what_has_changed(check):
    run(f"import shown_changes; shown_changes.check_{check}")


@pytest.mark.parametrize("module", ["tools.sizes", "tools.inner.sizes"])
def test_an_edit_in_a_package_without_an_init_file_reaches_the_set_up(module):
    path = module.replace(".", "/") + ".py"
    text = "calls = []\ndef build():\n    return {'size': 8}\n"
    program = f"""import step_cues
from {module} import build, calls
options = build()
for step in range(8):
    calls.append(step)
    step_cues.tick(step, options["size"], len(calls))
"""
    run(f"""from in_memory.runs import Script
with Script({program!r}, files={{{path!r}: {text!r}}}) as script:
    (script.folder / {path!r}).write_text({text.replace("8", "16")!r})
    assert script.plan()["outcome"] == "needs-consent"
    result = script.resume("apply")
assert result.steps[0] == [5, 16, 6], result.output
""")


VOCABULARY = """import collections, json, os, numpy, step_cues
lines = json.load(open("lines.json"))
os.makedirs("out/run", exist_ok=True)
assert not os.path.exists("out/run/checkpoint")
if not (IS_CACHED and os.path.exists("out/words.json")):
    ranked = collections.Counter(" ".join(lines).split()).most_common()
    with open("out/words.json", "w") as file:
        json.dump({word: number for number, (word, _) in enumerate(ranked)}, file)
words = json.load(open("out/words.json"))
table = numpy.zeros((len(words), 2))
for step, line in enumerate(lines):
    table[words[line.split()[0]]] += 1
    open("out/run/checkpoint", "w").close()
    step_cues.tick(step, line, words["k"])
"""


@pytest.mark.parametrize("is_cached", [True, False])
def test_a_deleted_sample_keeps_the_numbers_of_a_vocabulary_that_the_program_reuses(is_cached):
    run(f"""import json
from in_memory.runs import Script
lines = [*"abcdef", "k k", *"ghijklmnopqrstuvwxyz"]
program = {VOCABULARY.replace("IS_CACHED", str(is_cached))!r}
with Script(program, files={{"lines.json": json.dumps(lines)}}) as script:
    lines.remove("k k")
    (script.folder / "lines.json").write_text(json.dumps(lines))
    codes = [line["note"].get("code") for line in script.plan()["changes"]]
    result = script.resume("apply")
if {is_cached}:
    assert "set-up-reuses-files" in codes, codes
    assert result.steps[:2] == [[5, "f", 0], [6, "g", 0]], result.output
else:
    assert "setting-renumbered" in codes and not result.steps, result.output
""")


def test_a_pipe_that_was_deleted_after_the_savepoint_is_named_and_stops_nothing():
    program = """import os, step_cues
os.mkfifo("commands")
for step in range(8):
    if step == 5 and os.path.exists("commands"):
        os.unlink("commands")
    step_cues.tick(step)
"""
    run(f"from in_memory.runs import Script\nwith Script({program!r}) as script: result = script.resume()\n"
        "assert result.steps == [[5], [6], [7]] and 'commands' in result.output, result.output")
