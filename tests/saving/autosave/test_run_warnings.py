"""A warning that a cell is not protected is revised when a savepoint follows, and when the cell ends."""

import re
from pathlib import Path

import pytest
from cli import PYTHON
from long_cells import CUES, LongCellNotebook

SET_UP = """from reitos.autosave import service
def make_overdue():
    protection = service._active.protection
    protection._saved_at = float("-inf")
    protection.poll()
"""


@pytest.fixture
def nb(cue_daemon, request):
    notebook = LongCellNotebook(cue_daemon, request.node.originalname)
    notebook.run(SET_UP)
    return notebook


def history_of_warning(result):
    """Returns the successive texts of the cell's only warning."""
    [first] = result.of("display_data")
    contents = [each["content"] for each in (first, *result.of("update_display_data"))]
    assert len({each["transient"]["display_id"] for each in contents}) == 1
    assert all(each["metadata"]["reitos"]["notice"] for each in contents)  # so that a saved notebook omits it
    return ["".join(each["data"].values()) and each["data"]["text/plain"] for each in contents]


def test_a_finished_cell_keeps_no_warning(nb):
    shown, last = history_of_warning(nb.run("make_overdue()"))
    assert "It keeps running" in shown and last == ""


def test_a_failed_cell_keeps_the_cause_in_the_past_tense(nb):
    shown, last = history_of_warning(nb.run("make_overdue()\n1 / 0", "error"))
    cause = shown.partition("because ")[2].partition(" It keeps running")[0]
    assert cause and last == f"This cell was not protected when it stopped, because {cause}"


def test_a_savepoint_withdraws_the_warning_until_the_next_one_is_overdue(nb):
    cell = "make_overdue()\nfor i in range(3):\n    save_if(i == 0)\nmake_overdue()"
    texts = history_of_warning(nb.run(cell))
    assert [text[:32] for text in texts] == [
        "So far, this cell could not cont", "", "This cell has taken no savepoint", ""]


@pytest.mark.parametrize("code", [0, 1])
def test_a_command_keeps_its_warning_only_if_it_fails(nb, code):
    is_old = "service._active.protection._started = float('-inf')\n"
    (nb.folder / "load.py").write_text(f"{SET_UP}{is_old}make_overdue()\nraise SystemExit({code})")
    shown, *later = history_of_warning(nb.run(f"!{PYTHON} load.py"))
    assert "No savepoint was taken" in shown
    assert later == ([] if code else [""])


def test_a_script_gets_no_warning_in_the_first_minutes_of_its_set_up(nb):
    (nb.folder / "load.py").write_text(f"{SET_UP}make_overdue()")
    assert not nb.run(f"!{PYTHON} load.py").of("display_data")


def test_a_command_that_has_a_savepoint_is_told_its_time(nb):
    loop = "for i in range(3):\n    save_if(i == 0)\n    if i == 2:\n        make_overdue()"
    (nb.folder / "train.py").write_text(f"{CUES}\n{SET_UP}{loop}")
    shown, last = history_of_warning(nb.run(f"!{PYTHON} train.py"))
    assert re.match(r"train.py: This script has taken no savepoint since \d\d:\d\d, because ", shown), shown
    assert last == ""


@pytest.mark.parametrize("start", ["thread = threading.Thread(target=train)\nthread.start()\nthread.join()",
                                   "with ThreadPoolExecutor() as pool: list(pool.map(train, [0]))"],
                         ids=["thread", "executor"])
def test_a_loop_in_a_thread_is_named_as_the_cause(nb, start):
    result = nb.run("""import sys, threading, time
from concurrent.futures import ThreadPoolExecutor
def train(seed=0):
    protection, deadline = service._active.protection, time.monotonic() + 30
    while not protection._cause and time.monotonic() < deadline:
        time.sleep(0.05)
        if sys._current_frames()[threading.main_thread().ident].f_globals["__name__"] == "threading":
            make_overdue()
""" + start)
    assert "only the main thread's loops take savepoints" in history_of_warning(result)[0]


def test_a_slow_import_gets_no_warning(nb, cue_daemon):
    Path(cue_daemon.env["PYTHONPATH"], "slow_library.py").write_text(f"{SET_UP}make_overdue()")
    assert not nb.run("import slow_library").of("display_data")


@pytest.mark.parametrize("is_late", [False, True])
def test_a_loop_is_not_blamed_for_the_time_before_it(nb, is_late):
    result = nb.run(f"""protection = service._active.protection
protection._saved_at -= 1.5 * service._active.schedule.interval
protection.poll()
for i in range(1):
    protection._outside_loops_at -= {is_late} * 3 * service._active.schedule.interval
    make_overdue()""")
    markers = [each["content"]["metadata"]["reitos"] for each in result.of("display_data")]
    assert [each["fields"]["why"]["code"] for each in markers] == ["iteration-not-ended"] * is_late
