"""A setting that a notebook's set-up has used reaches the savepoint, however the user has changed it."""

import json
import re

import pytest
from in_memory.client import also_in_kernel, only_in_kernel
from long_cells import LongCellNotebook, start_daemon
from waiting import wait_until

extended = pytest.mark.extended
CELLS = {
    "library": """import os, random
class Optimizer:
    def __init__(self, lr):
        self.lr, self.used = lr, []
    def step(self):
        self.used.append(self.lr)
def scaled(value):
    return 10 * value""",
    "settings": "rate = 1\nlabel = 'first'",
    "data": "ids = random.sample(range(100), 100)\ntrain_ids, test_ids = ids[:80], ids[80:]\nlr = scaled(rate)",
    "model": "optimizer = Optimizer(lr)\nseen = set()",
    "report": "for_later = {'lr': lr}",
    "train": """for i in range(12):
    optimizer.step(); seen.update(train_ids); last = label
    save_if(i == 3); kill_if(i == 5 and os.path.exists('crashes'))
    assert i < 6 or os.path.exists('fixed')
    save_if(i == 7, 'next'); assert i < 9 or not os.path.exists('fails')""",
}
RESULT = "optimizer.used, for_later['lr'], len(seen), seen.isdisjoint(test_ids)"
DOUBLED = str(([10] * 4 + [20] * 8, 20, 80, True))
UNCHANGED = str(([10] * 12, 10, 80, True))


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="json")
    yield started
    started.close()


class EditedNotebook(LongCellNotebook):
    has_ids = True

    def fail(self, **cells):
        """Runs all cells, with these instead of the usual ones. The last fails after a savepoint."""
        self.cells = CELLS | cells
        self.run_cells(*list(self.cells)[:-1])
        self.run_cells("train", status="error")
        (self.folder / "fixed").touch()

    def run_cells(self, *names, status="ok"):
        for name in names:
            self.run(self.cells[name], status, cell_id=name if self.has_ids else None)

    def edit(self, name, old, new):
        """Edits a cell, and saves the notebook file."""
        assert old in self.cells[name]
        self.cells[name] = self.cells[name].replace(old, new)
        cells = [{"cell_type": "code", "id": key, "source": source, "metadata": {}, "outputs": [],
                  "execution_count": None} for key, source in self.cells.items()]
        (self.folder / "a.ipynb").write_text(
            json.dumps({"cells": cells, "metadata": {}, "nbformat": 4, "nbformat_minor": 5}))


@pytest.fixture
def nb(open_notebook):
    return open_notebook(EditedNotebook)


@pytest.mark.parametrize("names, has_ids", [
    ("library settings data model report", True),
    pytest.param("settings", True, marks=extended),
    pytest.param("settings data model", False, marks=extended),
    pytest.param("", False, marks=extended)], ids=["all", "one", "without_ids", "none"])
@also_in_kernel
def test_an_edited_setting_applies_whichever_cells_have_run(nb, names, has_ids):
    nb.has_ids = has_ids
    nb.fail()
    nb.edit("settings", "rate = 1", "rate = 2")
    nb.run_cells(*names.split())
    nb.run("%reitos continue --apply")
    assert nb.value(RESULT) == DOUBLED


def test_an_edit_in_the_saved_notebook_is_shown_without_a_question(nb):
    nb.fail()
    nb.edit("settings", "'first'", "'second'")
    assert re.search(r"label +'first' -> 'second'", nb.shown(nb.run("%reitos continue")))
    assert nb.value("last") == "'second'"


def test_a_setting_that_a_plan_has_written_takes_a_second_edit(nb):
    nb.fail()
    nb.edit("settings", "'first'", "'second'")
    (nb.folder / "fails").touch()
    assert nb.run("%reitos continue", "error").reply["ename"] == "AssertionError"
    (nb.folder / "fails").unlink()
    nb.edit("settings", "'second'", "'third'")
    nb.run_cells("settings")
    assert re.search(r"label +'second' -> 'third'", nb.shown(nb.run("%reitos continue")))
    assert nb.value("last") == "'third'"


@only_in_kernel
def test_the_plan_lists_what_the_cells_of_a_restarted_kernel_have_reset(nb):
    nb.fail()
    savepoint = nb.autosaves()[0]["version"]
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart")
    nb.run_cells("library", "settings", "data", "model")
    plan = nb.run(f"%reitos continue {savepoint} --dry-run").text
    assert re.search(r"\n +optimizer, seen +A cell that ran again has reset this", plan), plan


def test_a_second_edit_builds_on_the_first(nb):
    nb.fail()
    nb.run("rate = 2")
    (nb.folder / "fails").touch()
    assert nb.run("%reitos continue --apply", "error").reply["ename"] == "AssertionError"
    (nb.folder / "fails").unlink()
    nb.edit("library", "10 *", "100 *")
    nb.run("%reitos continue --apply")
    assert nb.value("optimizer.used, scaled(1)") == str(([10] * 4 + [20] * 4 + [200] * 4, 100))


@only_in_kernel
def test_an_accepted_edit_survives_automatic_continuing(nb):
    nb.fail()
    nb.edit("settings", "rate = 1", "rate = 2")
    nb.edit("train", "last = label", "last = label * 2")
    (nb.folder / "crashes").touch()
    nb.server.api("POST", "reitos/api/auto-continue", {"on": True})
    try:
        nb.c.execute("%reitos continue --apply")
        wait_until(lambda: nb.value("i") == "11", "the end of the continued cell")
    finally:
        nb.server.api("POST", "reitos/api/auto-continue", {"on": False})
    assert (nb.folder / "cue-kill").exists()
    assert (nb.value(RESULT), nb.value("last")) == (DOUBLED, "'firstfirst'")


def test_data_that_was_drawn_again_stays_and_another_experiment_stops_the_run(nb):
    nb.fail()
    nb.run_cells("data")
    assert json.loads(nb.text("%reitos continue --dry-run --json"))["outcome"] == "continues"
    nb.run("label = 'second'")
    nb.run_cells("model")
    assert nb.doubts()["optimizer, seen"] == "built-again"
    nb.run("%reitos continue --apply")
    assert nb.value(RESULT) == UNCHANGED


def test_no_set_up_runs_for_a_value_that_the_loop_reads(nb):
    nb.fail(train="assert not os.path.exists('fixed')\n" + CELLS["train"])
    nb.edit("settings", "first", "second")
    nb.run_cells("library", "settings")
    nb.run("ids = dict(enumerate(optimizer.used))")  # a name of the set-up, for something else
    nb.run("%reitos continue")
    assert (nb.value(RESULT), nb.value("last")) == (UNCHANGED, "'second'")


def test_a_value_reaches_the_library_option_that_it_has_set(nb):
    nb.fail(settings=CELLS["settings"] + "\nimport decimal\ndigits = 2",
            report="decimal.getcontext().prec = digits",
            train=CELLS["train"].replace("= label", "= float(decimal.Decimal(1) / 3)"))
    nb.run("digits = 3")
    nb.run_cells("report")
    assert json.loads(nb.text("%reitos continue --dry-run --json"))["outcome"] == "continues"
    nb.run("digits = 4")
    assert nb.doubts()["decimal: prec"] == "set-up-sets-option"
    nb.run("%reitos continue --apply")
    assert nb.value("last") == "0.3333"


@extended
def test_a_line_that_has_seeded_a_library_is_named_only_if_its_value_changes(nb):
    nb.fail(settings="rate = 1\nconfig = {'seed': 5, 'label': 'first'}", report="random.seed(config['seed'])",
            train=CELLS["train"].replace("= label", "= config['label']"))
    nb.edit("settings", "first", "second")
    nb.run_cells("settings")
    assert json.loads(nb.text("%reitos continue --dry-run --json"))["outcome"] == "continues"
    nb.edit("settings", "5", "6")
    nb.run_cells("settings")
    assert nb.doubts()["random.seed(config['seed'])"] == "library-has-old-value"


def test_a_setting_reaches_only_its_variable_if_the_cells_cannot_run_again(nb):
    nb.fail(train="assert not os.path.exists('fixed')\n" + CELLS["train"])
    nb.run("rate = 2")
    assert nb.doubts() == {"the set-up": "cells-not-replayed"}
    nb.run("%reitos continue --apply")
    assert (nb.value(RESULT), nb.value("rate")) == (UNCHANGED, "2")


@extended
def test_rebuilt_objects_serve_if_the_cells_cannot_run_again(nb):
    nb.fail(train="assert not os.path.exists('fixed')\n" + CELLS["train"])
    nb.run("rate = 2")
    nb.run_cells("data", "model", "report")
    nb.run("%reitos continue --apply")
    assert nb.value(RESULT) == DOUBLED


@extended
def test_a_new_cell_changes_a_value_that_the_unfinished_cell_sets(nb):
    nb.fail(train="%%time\nfactor = 1; optimizer = Optimizer(lr * factor)\n" + CELLS["train"])
    nb.run("factor = 3")
    stopped = nb.run("%reitos continue", "error").text
    nb.run("%reitos continue --apply")
    assert nb.value("optimizer.used") == str([10] * 4 + [30] * 8), stopped


@extended
@only_in_kernel
def test_an_edit_applies_after_a_restart(nb):
    nb.fail()
    nb.calm()
    savepoint = nb.autosaves()[0]["version"]
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart")
    nb.edit("settings", "rate = 1", "rate = 2")
    nb.run_cells(*list(CELLS)[:-1])
    nb.run(f"%reitos continue {savepoint} --apply")
    assert nb.value(RESULT) == DOUBLED


@extended
def test_a_corrected_file_applies_without_running_its_cell(nb):
    (nb.folder / "rate.json").write_text("1")
    nb.fail(settings="with open('rate.json') as file:\n    rate = int(file.read())\nlabel = 'first'")
    (nb.folder / "rate.json").write_text("2")
    nb.run("%reitos continue --apply")
    assert nb.value(RESULT) == DOUBLED


@extended
def test_corrected_data_reaches_its_slices_and_copies(nb):
    nb.fail(report="import numpy\nx = numpy.arange(-1.0, 3) * 100\nx_train, x_test = x[:2], x[2:]\n"
                   "half = x / 2",
            train=CELLS["train"].replace("= label", "= x_train.tolist(), half.tolist()"))
    nb.edit("report", " * 100", "")
    nb.run_cells("report")
    nb.run("x[x < 0] = 0")
    nb.run("%reitos continue --apply")
    assert nb.value("last, x_test.tolist()") == str((([0.0, 0.0], [0.0, 0.0, 0.5, 1.0]), [1.0, 2.0]))


@extended
def test_a_value_that_the_running_pass_has_used_applies_to_its_rest(nb):
    nb.fail(report="size, rows = 2, []", train="""for epoch in range(1):
    for start in range(0, 8, size):
        rows.append(list(range(8))[start:start + size]); save_if(start == 2)
        assert start < 6 or os.path.exists('fixed')""")
    nb.run("size = 1")
    assert nb.doubts()
    nb.run("%reitos continue --apply")
    assert nb.value("rows") == "[[0, 1], [2, 3], [4], [5], [6], [7]]"


def test_a_value_reaches_the_file_that_the_set_up_has_written(nb):
    nb.fail(report="import pathlib\npathlib.Path('label').write_text(label)",
            train=CELLS["train"].replace("= label", "= pathlib.Path('label').read_text()"))
    nb.run("label = 'second'")
    nb.run("%reitos continue --apply")
    assert nb.value("last") == "'second'"


def test_an_edited_default_does_not_read_a_later_value(nb):
    nb.fail(train="size = 1\ndef get(value=size): return value\nsize = 5\n" + CELLS["train"] + "; get()")
    edited = nb.cells["train"].replace("value=size", "value=size + 1")
    assert "assigned again below" in nb.run(f"%reitos continue\n{edited}", "error").text


@extended
def test_a_later_change_outlasts_a_stop_and_a_dry_run(nb):
    nb.fail(train="limit = 1\n" + CELLS["train"])
    nb.run("rate = 2")
    edited = nb.cells["train"].replace("limit = 1", "limit = 2")
    nb.run(f"%reitos continue\n{edited}", "error")
    nb.run(f"%reitos continue --dry-run\n{edited}")
    nb.run(f"%reitos continue --apply\n{edited}")
    assert nb.value(RESULT) == DOUBLED


@pytest.mark.parametrize("reading", ["lr = 10 * globals()['ra' + 'te']",
                                     "def get(): return eval('ra' + 'te')\nlr = 10 * get()"])
def test_a_value_that_is_read_through_the_namespace_is_followed(nb, reading):
    nb.fail(data=CELLS["data"].replace("lr = scaled(rate)", reading))
    nb.run("rate = 2")
    nb.run("%reitos continue --apply")
    assert nb.value(RESULT) == DOUBLED


def test_a_slow_cell_that_keeps_its_old_result_is_named(nb):
    nb.fail(report="import time; time.sleep(2)  # makes it a slow cell\n" + CELLS["report"])
    nb.run("rate = 2")
    assert "what it made stays as saved" in nb.run("%reitos continue", "error").text


@pytest.mark.parametrize("is_used", [False, True])
def test_an_edited_function_needs_an_answer_only_if_a_cell_mentions_it(nb, is_used):
    nb.fail(settings=CELLS["settings"] + "\ndef title():\n    return 'old'",
            train=CELLS["train"].replace("= label", "= title()" if is_used else "= label"))
    nb.edit("settings", "'old'", "'new'")
    if is_used:
        assert "has not run since" in nb.run("%reitos continue", "error").text
        return
    nb.run("%reitos continue")
    assert nb.value(RESULT) == UNCHANGED
    assert nb.value("title()") == "'new'"
