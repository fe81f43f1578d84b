"""Which savepoint is offered, and for how long."""

import re

import pytest
from long_cells import LongCellNotebook, start_daemon
from waiting import wait_until

LOOP = "for i in range(9):\n    done.append(rate); save_if(i == 3)\n    "


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="json")
    yield started
    started.close()


@pytest.fixture
def nb(daemon, request):
    notebook = LongCellNotebook(daemon, request.node.name)
    notebook.run("import os\ndone, rate = [], 1")
    yield notebook
    notebook.close()


def test_savepoint_of_an_earlier_attempt_needs_its_number(nb):
    cell = LOOP + "kill_if(i == 6); kill_if(rate == 2, 'early')"
    nb.run_until_killed(cell)
    nb.run("rate = 2")
    nb.run_until_killed(cell)
    command = re.search(r"`(%reitos continue \d+)` to return to the earlier run", nb.shown(nb.run("pass")))[1]
    assert command in nb.run("%reitos continue", "error").text
    assert nb.value("rate, done") == "(2, [])"
    nb.run(command + " --as-saved")
    assert nb.value("done") == str([1] * 9)


def test_savepoint_outlives_an_exception_and_its_repair(nb):
    nb.run(LOOP + "assert i < 6 or os.path.exists('fixed')", "error")
    nb.run("os.mkdir('fixed')")
    assert "Cell [3] raised an error. Run `%reitos continue" in nb.text("%reitos status")
    nb.run("%reitos continue")
    assert nb.value("len(done)") == "9"
    nb.calm(compared=False)
    assert nb.autosaves() == []


def test_previous_savepoint_continues_with_its_files(nb):
    nb.run_until_killed(LOOP + "open('log', 'a').write(str(i)); save_if(i % 2, i); kill_if(i == 8)")
    _, previous = nb.autosaves()
    nb.run(f"%reitos continue {previous['version']}")
    assert (nb.folder / "log").read_text() == "012345678" and nb.value("len(done)") == "9"


def test_status_shows_that_the_running_cell_can_continue(nb):
    request, release = nb.start_blocked(LOOP + "pass")
    wait_until(nb.running, "the status of the running cell")
    assert nb.running()["can_continue"]
    release()
    nb.collect(request)
    assert nb.running() is None
