"""A plan takes overwritten values from the history, instead of running costly cells again."""

import json
import re
from pathlib import Path

import pytest
from daemon import Daemon
from live_notebook import Notebook
from stale_editor import Editor

SET_UP = "import random, time, types\nrandom.seed(1)\nsettings = types.SimpleNamespace(uses=0)"
MODEL = "model = types.SimpleNamespace(settings=settings, weight=1.0)"
# Writing a file makes a cell as costly as a long run time does. The sleep only keeps that time above zero.
TRAINING = "time.sleep(0.01)\nmodel.weight *= random.random()\nprint('.', end='', file=open(log, 'a'))"
SAMPLE = "settings.uses += 1\nprint(model.settings.uses, model.weight * {}, random.random())"
FRAGILE = """
import os
def load():
    if os.path.exists("broken"):
        raise OSError("it is broken")
    return Fragile()
class Fragile:
    def __reduce__(self):
        return load, ()
"""


@pytest.fixture(scope="module")
def shared():
    daemon = Daemon()
    try:
        daemon.start()
        Path(daemon.root, "fragile.py").write_text(FRAGILE)
        yield daemon
    finally:
        daemon.close()


@pytest.fixture
def trained(shared, tmp_path):
    """Runs a notebook whose cell 2 trains and whose cell 3 samples, and edits the latter."""
    notebook = Notebook(shared, f"{tmp_path.name}.ipynb")

    def run(*later, model=MODEL, sample=SAMPLE):
        set_up = f"{SET_UP}\nlog = {str(tmp_path / 'log')!r}"
        tab = Editor(notebook, [set_up, model, TRAINING, sample.format(1), *later])
        tab.cell(3)["source"] = sample.format(2)
        return tab

    yield run
    notebook.server.stop_kernel(notebook.kid)


def clean_output(tab):
    """Returns what the sampling cell prints when all cells run in order."""
    for number in range(4):
        tab.run(number)
    return tab.outputs[3]


@pytest.mark.parametrize("earlier_runs", [0, 2])
def test_edit_after_the_training_gives_the_clean_result_without_training(trained, tmp_path, earlier_runs):
    tab = trained("unrelated = 5")
    for _ in range(earlier_runs):
        tab.run(3)
    assert "from before cell [4] ran" in tab.ask()["rewind"]["text"]
    assert (tab.run_stale(), tab.causes(), tab.ask()["differences"]) == ([3, 4], {}, [])
    tab.cell(3)["source"] = SAMPLE.format(3)
    assert (tab.run_stale(), (tmp_path / "log").read_text()) == ([3, 4], ".")
    assert tab.outputs[3] == clean_output(tab)


def test_random_generator_comes_from_the_history_too(trained):
    tab = trained(sample="print(random.random() * {})")
    assert tab.run_stale() == [3]
    assert tab.outputs[3] == clean_output(tab)


def test_training_runs_if_a_variable_does_not_load(trained, shared):
    tab = trained(model=f"import fragile\n{MODEL}\nmodel.part = fragile.Fragile()")
    Path(shared.root, "broken").touch()
    result = tab.notebook.run(f"%reitos stale --rewind {tab.ask()['rewind']['version']}", "error")
    assert "No variable was replaced" in result.of("execute_reply")[0]["content"]["evalue"]
    assert tab.notebook.text("print(model.settings is settings, settings.uses)") == "True 1"
    assert tab.run_stale() == [0, 1, 2, 3]


@pytest.mark.parametrize("later", [
    "print('sent', file=open(log + '.mail', 'a'))",
    "stream = (n for n in range(9) for _ in range(1))\nnext(stream)",
], ids=["side effect", "unsaved object"])
def test_no_rewind_over_what_a_checkout_cannot_revert(trained, later):
    reply = trained(later).ask()
    assert (reply["rewind"], len(reply["run"])) == (None, 4)


def test_client_that_ignores_the_rewind_still_gets_the_clean_result(trained):
    tab = trained()
    assert tab.run_stale(rewinds=False) == [3, 0, 1, 2, 3]
    assert tab.outputs[3] == clean_output(tab)


def test_rewind_is_offered_again_after_the_user_has_declined_it(trained):
    tab = trained()
    assert tab.ask()["rewind"]
    tab.run(3)
    assert tab.causes() == {3: "input"}
    assert tab.run_stale() == [3]


def test_magic_names_the_command_and_what_it_discards(trained, shared):
    tab = trained()
    tab.notebook.run("scratch = [1]")
    cells = [{**cell, "cell_type": "code"} for cell in tab.cells]
    Path(shared.disk, "edited.ipynb").write_text(json.dumps({"cells": cells}))
    report = tab.notebook.text("%reitos stale edited.ipynb")
    assert "discards the changes to scratch" in report and "time.sleep" not in report
    returned = tab.notebook.text(re.search("`(.*)`", report)[1])
    assert tab.notebook.text("print(settings.uses, 'scratch' in dir())") == "0 False"
    tab.notebook.run(re.search("`(.*)`", returned)[1])
    assert tab.notebook.text("print(settings.uses, scratch)") == "1 [1]"
