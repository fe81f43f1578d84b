"""A cell does not continue with an object that was restored inexactly, unless the user accepts that."""

import re
from pathlib import Path

import pytest
from daemon import VENV
from long_cells import LongCellNotebook, start_daemon

LIBRARY = """import io, os, pickle, socket, tempfile, zlib
class World:
    "Its reducer starts over."
    def __init__(self, size):
        self.size, self.engine = size, zlib.compressobj()
    def __reduce__(self):
        return World, (self.size,)
class Clock:
    "That its reducer resets plain data shows only in the restore."
    def __init__(self):
        self.time, self.link = 1, socket.socket()
    def __reduce__(self):
        return Clock, ()
class Net:
    def __init__(self):
        self.history = []
    def __getstate__(self):
        return {"packed": pickle.dumps(self.history)}
    def __setstate__(self, state):
        self.history = pickle.load(io.BytesIO(state["packed"]))
    def fit(self, step):
        history = self.history
        for i in range(6):
            history.append(i); step(i)
    def refit(self, step):
        for i in range(6):
            self.history.append(i); step(i)
class ConnectedNet(Net):
    def __setstate__(self, state):
        self.history, self.link = pickle.loads(state["packed"]), socket.socket()
class Tracker:
    def __init__(self):
        os.makedirs("runs", exist_ok=True)
        self.folder, self.rows = os.path.join(tempfile.mkdtemp(dir="runs"), "events"), []
        os.mkdir(self.folder)
class Coach:
    "It drops its tracker, and starts another."
    def __init__(self):
        self.__setstate__({})
    def __getstate__(self):
        return {**vars(self), "tracker": None}
    def __setstate__(self, state):
        vars(self).update(state, tracker=Tracker())
def rows():
    engine = zlib.compressobj()
    while engine:
        yield 1
"""
LOOP = """for i in range(6):
    done.append((i, box[0].size))
    with open("log", "a") as log: log.write(str(i))
    save_if(i == 2); kill_if(i == 4)"""
REASON = "box cannot be restored exactly (simulator's World does not pickle its engine)"


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="json", python=VENV / "bin/python")
    Path(started.env["PYTHONPATH"], "simulator.py").write_text(LIBRARY)
    yield started
    started.close()


@pytest.fixture
def nb(daemon, request):
    notebook = LongCellNotebook(daemon, re.sub(r"\W", "-", request.node.name))
    notebook.only_restore()
    notebook.run("import simulator\nworld = simulator.World(3)\nbox, done = [world], []")
    yield notebook
    notebook.close()


def test_needed_object_is_an_obstacle_until_accepted(nb):
    nb.run_until_killed(LOOP)
    assert "`%reitos continue --inexact`" in nb.shown(nb.run("pass"))
    assert REASON in nb.run("%reitos continue", "error").text
    assert "savepoint-inexact" in nb.run("%reitos continue --dry-run --json").text
    assert "[--inexact]" in nb.run("%reitos continue --inexactly", "error").text
    assert nb.value("done") == "[]"
    assert "results may differ" in nb.shown(nb.run("%reitos continue --apply"))
    assert nb.value("len(done), open('log').read()") == "(6, '012345')"


def test_object_with_a_dropped_attribute_is_made_again_by_its_cell(nb):
    nb.run("%env REITOS_CONTINUE=")
    nb.run("coach = simulator.Coach(); coach.tracker.engine = simulator.zlib.compressobj()")
    nb.calm(compared=False)
    nb.run_until_killed("for i in range(6):\n    coach.tracker.rows.append(i)\n"
                        "    save_if(i == 2); kill_if(i == 4)")
    assert "Not restored exactly: coach" not in nb.shown(nb.run("%reitos continue"))
    assert nb.value("coach.tracker.rows, coach.tracker.engine.flush()[:1]") == "([0, 1, 2, 3, 4, 5], b'x')"


def test_dropped_attribute_is_saved_and_its_substitute_leaves_no_folder(nb):
    nb.run("coach = simulator.Coach(); rows = coach.tracker.rows")
    nb.run_until_killed("for i in range(6):\n    coach.tracker.rows.append(i)\n"
                        "    save_if(i == 2); kill_if(i == 4)")
    nb.run("%reitos continue")
    assert nb.value("rows, rows is coach.tracker.rows") == "([0, 1, 2, 3, 4, 5], True)"
    assert [repr(str(path.relative_to(nb.folder))) for path in nb.folder.glob("runs/*")] == [
        nb.value("simulator.os.path.relpath(simulator.os.path.dirname(coach.tracker.folder))")]


def test_dropped_attribute_with_a_part_that_cannot_be_saved_is_made_again(nb):
    nb.run("coach = simulator.Coach(); coach.tracker.rows.append(simulator.zlib.compressobj())")
    nb.run_until_killed("for i in range(6):\n    coach.tracker\n    save_if(i == 2); kill_if(i == 4)")
    assert "Coach does not pickle its tracker" in nb.run("%reitos continue", "error").text
    nb.run("%reitos continue --inexact")
    assert nb.value("i, coach.tracker.rows, simulator.os.path.isdir(coach.tracker.folder)") == "(5, [], True)"


def test_status_does_not_promise_to_continue(nb):
    nb.run(LOOP.replace("kill_if(i == 4)", "assert i < 4"), "error")
    status = nb.text("%reitos status")
    assert "`%reitos continue --inexact`" in status and REASON in status and "can continue" not in status


@pytest.mark.parametrize(("setup", "cell"), [
    ("%env REITOS_CONTINUE=inexact", LOOP), ("pass", "world.size\n" + LOOP.replace("box[0].size", "3"))],
    ids=["accepted", "unneeded"])
def test_no_obstacle(nb, setup, cell):
    nb.run_until_killed(cell)
    nb.run(setup)
    nb.run("%reitos continue")
    assert nb.value("len(done)") == "6"


def test_difference_that_only_the_restore_finds(nb):
    nb.run("clock = simulator.Clock()")
    nb.run_until_killed("for i in range(6):\n    clock.time += 1\n    save_if(i == 2); kill_if(i == 4)")
    assert "Clock does not pickle its time" in nb.run("%reitos continue", "error").text
    nb.run("%reitos continue --inexact")
    assert nb.value("i") == "5"


def test_difference_in_an_object_that_the_loop_only_reads(nb):
    nb.run("clock = simulator.Clock(); clock.time = 7")
    nb.calm()
    nb.run_until_killed("for i in range(6):\n    now = clock.time\n    save_if(i == 2); kill_if(i == 4)")
    for _ in range(2):
        assert "Clock does not pickle its time" in nb.run("%reitos continue", "error").text


def test_restore_names_a_native_attribute_that_the_constructor_has_reset(nb):
    nb.calm()
    nb.run_until_killed("for i in range(6):\n    save_if(i == 2); kill_if(i == 4)")
    assert "box, world (World does not pickle its engine)" in nb.shown(nb.run("%reitos continue"))


def test_continuing_names_an_inexact_variable_that_the_cell_does_not_use(nb):
    nb.run("clock = simulator.Clock(); clock.time = 7; shared = []; box = [clock, shared]; other = [shared]")
    nb.calm()
    nb.run_until_killed("for i in range(6):\n    save_if(i == 2); kill_if(i == 4)")
    assert "Not restored exactly: box, clock" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("box[0] is clock, box[1] is shared is other[0]") == "(True, True)"


@pytest.mark.parametrize(("option", "where"), [("", "the end of fold 0"), ("--inexact", "fold 1, i = 7")])
def test_exact_savepoint_outlives_inexact_ones(nb, option, where):
    nb.run_until_killed("""def fit(fold):
    own = simulator.World(fold)
    for i in range(9):
        with open("log", "a") as log: log.write(str(own.size))
        save_if(fold == 1 and i < 8, f"save{i}"); kill_if((fold, i) == (1, 8))
for fold in [0, 1]:
    fit(fold)
    save_if(fold == 0)""")
    assert "Add `--inexact`" in nb.shown(nb.run("pass"))
    assert f"Continuing at {where} (" in nb.shown(nb.run(f"%reitos continue {option}"))
    assert (nb.folder / "log").read_text() == "0" * 9 + "1" * 9


def test_refusal_names_the_loop_and_the_library(nb):
    nb.run_until_killed("pass\nfor i, _ in enumerate(simulator.rows()):\n    save_if(i == 2); kill_if(i == 4)")
    refusal = nb.run("%reitos continue --inexact", "error").text
    assert "the iterator of `enumerate(simulator.rows())` could not be saved (simulator's rows(): " in refusal


FIT = "def step(i):\n    save_if(i == 2); kill_if(i == 4)\nnet.fit(step)"


def test_reducer_with_its_own_pickler_does_not_separate_a_frame_from_its_object(nb):
    nb.run("net = simulator.Net()")
    nb.run_until_killed(FIT)
    nb.run("%reitos continue")
    assert nb.value("net.history") == "[0, 1, 2, 3, 4, 5]"


@pytest.mark.parametrize(("method", "name"), [("fit", "history in fit()"), ("refit", "net")])
def test_indispensable_reducer_with_its_own_pickler_is_inexact(nb, method, name):
    nb.run("net = simulator.ConnectedNet()")
    nb.run_until_killed(FIT.replace("fit", method))
    assert (f"because {name} cannot be restored exactly (simulator's ConnectedNet pickles a separate copy of "
            "its history)") in nb.run("%reitos continue", "error").text
