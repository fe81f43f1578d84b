"""A notebook's cell with gaps runs its set-up again, with the earlier cells that belong to it."""

import contextlib
import random
import re
from pathlib import Path

import pytest
from cli import Cli, code, text_of
from daemon import VENV
from long_cells import CUES, LongCellNotebook, install_cues, start_daemon
from waiting import code_setting_timers

LIBRARY = """import ctypes, threading
class Table(dict):
    def __init__(self, name): self.name = name
    def __reduce__(self): return Table, (), vars(self)
class Handle:
    def __reduce__(self): return int, (f"process {id(self)}",)
class Game:
    def __init__(self): self.emulator, self.turns = ctypes.pointer(ctypes.c_int()), 0
    def step(self): self.turns += 1
    reset = render = step
class Monitor:
    def __init__(self):
        self.steps, self.thread = 0, threading.Thread(target=threading.Event().wait, daemon=True)
        self.thread.start()
"""
IMPORTS = """import os, random, socket
from autosave_cues import first_time, pause_now
class Learner:
    def __init__(self, rate):
        self.near, self.far = socket.socketpair()
        self.rate, self.weight = rate, 0.0
    def step(self, x):
        self.near.send(b"x")
        self.weight += self.rate * x * len(self.far.recv(1)) + random.random()"""
CELLS = ("rate, data = 2, [1, 2, 3, 4, 5, 6]", "learner = Learner(rate); print('made')",
         "random.seed(1); print('other')")
TRAINING = """data = [x * 10 for x in data]
for i in range(6):
    learner.step(data[i])
    {}
result = learner.weight, data"""
KILLED = TRAINING.format("save_if(i == 1); kill_if(i == 3)")


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="json", python=VENV / "bin/python")
    Path(started.env["PYTHONPATH"], "things.py").write_text(LIBRARY)
    yield started
    started.close()


@pytest.fixture
def nb(daemon, request):
    notebook = LongCellNotebook(daemon, re.sub(r"\W", "-", request.node.name))
    notebook.run(IMPORTS)
    yield notebook
    notebook.close()


def run_cells(nb):
    """Returns the count of the cell that makes the learner."""
    counts = []
    for cell in CELLS:
        counts.append(nb.run(cell).reply["execution_count"])
        nb.calm(compared=False)
    return counts[1]


def expected():
    generator, weight = random.Random(1), 0.0
    for x in range(10, 70, 10):
        weight += 2 * x + generator.random()
    return repr((weight, list(range(10, 70, 10))))


def test_crash_runs_only_the_cell_that_made_the_object(nb):
    count = run_cells(nb)
    nb.run_until_killed(KILLED)
    assert f"first runs cell [{count}] and the lines before its loop again" in nb.shown(nb.run("added = 1"))
    result = nb.run("%reitos continue")
    assert "made" in result.text and "other" not in result.text
    assert f"The set-up includes cell [{count}]" in nb.shown(result) and "Verified" in nb.shown(result)
    assert nb.value("result") == expected() and nb.value("added") == "1"
    nb.calm(compared=False)
    nb.kill(nb.pid())
    assert "learner.near" in nb.shown(nb.run("pass")) and nb.value("result") == expected()


def test_second_crash_starts_from_the_same_variables(nb):
    run_cells(nb)
    cues = "save_if(i == 0); kill_if(i == 1); save_if(i == 3, 'b'); kill_if(i == 4, 'c')"
    nb.run_until_killed(TRAINING.format(cues))
    nb.run("added = 1")
    nb.run_until_killed("%reitos continue")
    nb.run("%reitos continue")
    assert nb.value("result") == expected()


def test_pause_keeps_the_live_objects(nb):
    run_cells(nb)
    descriptor = nb.value("id(learner.near)")
    nb.run(TRAINING.format("if i == 2 and first_time('pause'): pause_now()"), "error")
    assert "made" not in nb.run("%reitos continue").text
    assert nb.value("result") == expected() and nb.value("id(learner.near)") == descriptor


def test_object_of_the_cell_itself_needs_no_earlier_cell(nb):
    nb.run(f"{CELLS[0]}; {CELLS[2]}")
    nb.run_until_killed(f"%%time\n{CELLS[1]}\n{KILLED}")
    assert "first runs the lines before its loop again" in nb.shown(nb.run("pass"))
    nb.run("%reitos continue")
    assert nb.value("result") == expected()


@pytest.mark.parametrize("before", ["assert not os.path.exists('cue-kill')",
                                    "if not os.path.exists('cue-kill'):"],
                         ids=["raises", "goes_another_way"])
def test_failed_set_up_puts_the_variables_back(nb, before):
    run_cells(nb)
    loop = "for i in range(6): learner.step(1); save_if(i == 1); kill_if(i == 3)"
    nb.run_until_killed(f"data.append(7)\n{before}\n{' ' * before.endswith(':')}{loop}\nhas_ended = True")
    refusal = nb.run("%reitos continue", "error").reply["evalue"]
    assert "set-up could not run again" in refusal
    assert nb.value("len(data), 'has_ended' in globals()") == "(6, False)"
    nb.run(re.search("`(%reitos open .*)`", refusal)[1])
    assert nb.value("i, len(data), learner.weight > 4") == "(1, 7, True)"


def test_set_up_cannot_catch_the_failure(nb):
    nb.run_until_killed("""try:
    link = None if os.path.exists("cue-kill") else socket.socket()
    for i in range(6): link.fileno(); save_if(i == 1); kill_if(i == 3)
except Exception:
    print("caught")""")
    result = nb.run("%reitos continue", "error")
    assert "has not made what link needs" in result.reply["evalue"] and "caught" not in result.text


def test_changes_are_refused_and_not_undone(nb):
    run_cells(nb)
    nb.run_until_killed(KILLED)
    assert "its code changed" in nb.run(f"%reitos continue\n{KILLED}\nmore = 1", "error").text
    nb.run("rate = 3")
    assert "rate changed" in nb.run("%reitos continue", "error").text
    assert nb.value("rate") == "3"
    nb.run("%reitos continue --as-saved")
    assert nb.value("result") == expected()


def test_object_of_an_interrupted_cell_leaves_the_cell_unprotected(nb):
    nb.run(CELLS[0])
    nb.run(f"{CELLS[1]}\nraise KeyboardInterrupt", "error")
    nb.calm(compared=False)
    nb.run_until_killed(KILLED)
    assert "cannot continue by itself because learner" in nb.run("%reitos continue", "error").text
    assert nb.value("i") == "1"


def test_earlier_training_does_not_run_again(nb):
    run_cells(nb)
    nb.run("print('warm-up')\nfor n in range(3): learner.step(0); save_if(n == 0, 'first')")
    nb.run("learner.weight = 0.0; random.seed(1)")
    nb.calm(compared=False)
    nb.run_until_killed(KILLED)
    assert "warm-up" not in nb.run("%reitos continue").text
    assert nb.value("result") == expected()


@pytest.mark.parametrize(("name", "status"), [("loss", "ok"), ("output", "error")])
def test_only_a_training_continues_with_fresh_workers(nb, name, status):
    nb.run_until_killed("near, far = __import__('multiprocessing').Pipe()\nfor i in range(5):\n"
                        f"    far.send(i); {name} = near.recv(); save_if(i == 1); kill_if(i == 3)")
    assert ("The order of samples" in nb.shown(nb.run("%reitos continue", status))) == (status == "ok")


def test_option_rebuilds_a_cell_without_gaps(nb):
    nb.run_until_killed("print('set-up'); seen = []\n"
                        "for i in range(5): seen += [i]; save_if(i == 1); kill_if(i == 3)")
    nb.run("os.environ['REITOS_CONTINUE'] = 'rebuild'")
    assert "set-up" in nb.run("%reitos continue").text
    assert nb.value("seen") == "[0, 1, 2, 3, 4]"


def test_variables_that_the_cell_has_deleted_stay_deleted(nb):
    nb.run("raw = early = reused = [1]")
    nb.calm(compared=False)
    nb.run_until_killed("del raw, reused\nfor i in range(5):\n"
                        "    if i == 0: del early\n    save_if(i == 1); kill_if(i == 3)")
    nb.run("os.environ['REITOS_CONTINUE'] = 'rebuild'; reused = 2")
    assert "Running the set-up again" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("globals().keys() & {'raw', 'early'}, reused") == "(set(), 2)"


def test_savepoint_that_does_not_load_is_rebuilt(nb):
    nb.run("import things\nbox = things.Table('a'); box.total = 0")
    nb.calm(compared=False)
    nb.run_until_killed("for i in range(5): box.total += i; save_if(i == 1); kill_if(i == 3)")
    assert "its savepoint cannot be restored" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("box.total") == "10"


def test_restored_cell_that_raises_is_rebuilt_next(nb):
    nb.run_until_killed("os.dup2(os.pipe()[0], 200)\n"
                        "for i in range(5): os.fstat(200); save_if(i == 1); kill_if(i == 3)")
    assert nb.run("%reitos continue", "error").reply["ename"] == "OSError"
    assert "Running the set-up again" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("i") == "4"


LEARNING = """for epoch in range(2):
    for i in range(4):
        loss = weights[0] = weights[0] + random.random() + ({} is None)
        save_if(epoch == 1 and i < 2, f'save-{{i}}'); kill_if(epoch == 1 and i == 2)"""


def assert_learned(nb, result):
    generator, weight = random.Random(1), 0.0
    for _ in range(8):
        weight += generator.random()
    assert nb.value("weights[0]") == repr(weight) and "Verified" not in nb.shown(result)


def test_environment_starts_again_and_the_weights_stay(nb):
    nb.run("import things\nrandom.seed(1); weights, game = [0.0], things.Game()")
    nb.calm(compared=False)
    nb.run_until_killed(LEARNING.format("(game.step() or 0)"))
    result = nb.run("%reitos continue")
    assert re.search("Continuing .* The order of samples will differ", nb.shown(result))
    assert_learned(nb, result)
    assert nb.value("game.turns") == "2"


def test_floor_follows_in_the_same_set_up(nb):
    nb.run("random.seed(1); weights, link = [0.0], None")
    nb.run_until_killed(LEARNING.format("link").replace(
        "        loss =", "        link = link or socket.socket()\n        loss ="))
    result = nb.run("%reitos continue")
    assert "The saved state of `link` was not loaded" in nb.shown(result)
    assert_learned(nb, result)


def test_floor_follows_a_load_that_has_failed(nb):
    nb.run("import things\nrandom.seed(1); weights = [0.0]")
    nb.run_until_killed("handle = things.Handle()\n" + LEARNING.format("handle"))
    assert "Continue again" in nb.run("%reitos continue", "error").reply["evalue"]
    assert_learned(nb, nb.run("%reitos continue"))


def test_notice_names_the_environment_and_not_its_holder(nb):
    nb.run("import things, types\nweights, agent = [0.0], types.SimpleNamespace(games=[things.Game()])")
    nb.calm(compared=False)
    nb.run_until_killed(LEARNING.format("agent.games[0].step()"))
    assert "has started agent.games[0] again" in nb.shown(nb.run("%reitos continue"))


def test_savepoint_without_a_way_is_not_offered_and_losses_are_named(nb):
    nb.run("import things\nrandom.seed(1); weights, preview = [0.0], things.Table('a')")
    nb.calm(compared=False)
    loop = LEARNING.format("link").replace("\n", "\n    ")
    nb.run_until_killed("print('setting up'); link = socket.socket()\n"
                        f"if not os.path.exists('cue-kill') or os.path.exists('.cache/fixed'):\n    {loop}")
    assert "Not restored: preview" in nb.shown(nb.run("%reitos continue", "error"))
    assert "setting up" in nb.run("%reitos continue", "error").text
    assert "It cannot continue from its savepoint" in nb.run("%reitos status").text
    refused = nb.run("%reitos continue", "error")
    assert "every way has failed" in refused.reply["evalue"] and "setting up" not in refused.text
    nb.run("os.makedirs('.cache/fixed')")
    retry = re.search("`(%reitos continue .*?)`", refused.reply["evalue"])[1]
    assert "Continue again" in nb.run(retry, "error").reply["evalue"]  # only the floor can leave `preview` out
    assert "`preview` was not loaded" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("epoch, i") == "(1, 3)"


def test_cells_that_shared_a_lost_save_run_again(nb):
    timers = code_setting_timers(large_save_bytes=1 << 20, defer_s=600, cooldown_max_s=600, cooldown_factor=1e9)
    nb.run(f"{timers}\n__import__('autosave_cues').misjudge_long_cells()\n"
           "x = __import__('numpy').zeros(500_000)")
    nb.calm(compared=False)
    for cell in CELLS:
        nb.run(f"x += 1; {cell}")
    nb.run_until_killed(KILLED)
    assert any(version.get("coalesced") for version in nb.log()["versions"])
    nb.run("%reitos continue")
    assert nb.value("result") == expected() and nb.value("int(x[0])") == "3"


def test_object_that_only_a_callback_names_is_made_again(nb):
    nb.run("link = socket.socket()")
    nb.run("class Sender:\n    def send(self): link.fileno()\ncallbacks = [Sender()]")
    nb.calm(compared=False)
    nb.run_until_killed("for i in range(5): callbacks[0].send(); save_if(i == 1); kill_if(i == 3)")
    nb.run("%reitos continue")
    assert nb.value("i, link.fileno() > 0") == "(4, True)"


@pytest.mark.parametrize("option", ["", "--inexact"])
def test_thread_of_a_library_needs_no_option(nb, option):
    nb.run("import things\nmonitor = things.Monitor(); print('made')")
    nb.calm(compared=False)
    nb.run_until_killed("for i in range(5): monitor.steps += 1; save_if(i == 1); kill_if(i == 3)")
    assert ("made" in nb.run(f"%reitos continue {option}").text) == (not option)
    assert nb.value("monitor.steps") == "5"


def test_crash_is_continued_automatically(nb):
    run_cells(nb)
    nb.server.api("POST", "reitos/api/auto-continue", {"on": True})
    try:
        result = nb.run(KILLED, cell_id="training")
    finally:
        nb.server.api("POST", "reitos/api/auto-continue", {"on": False})
    assert re.search(r"Ran cell \[\d\] again", nb.shown(result))
    assert nb.value("result") == expected()


@pytest.mark.parametrize("check", [
    "", pytest.param("assert 'FAIL' not in os.environ", marks=pytest.mark.extended),
], ids=["continues", "starts_again"])
def test_batch_notebook(check):
    with contextlib.closing(Cli()) as cli:
        cli.env.update(PYTHONPATH=install_cues(cli.home), REITOS_STATE_AUTOSAVE="1000000")
        cells = CUES, IMPORTS, *CELLS, f"{check}\n{KILLED}", "print(result)"
        cli.notebook("a.ipynb", *map(code, cells))
        cli("run", "a.ipynb", "--resume", rc=1)
        if check:
            cli.env["FAIL"] = "1"
            assert "set-up could not run again" in cli("run", "a.ipynb", "--resume", rc=1).err
            return
        assert "Resuming inside cell 6" in cli("run", "a.ipynb", "--resume").err
        assert text_of(cli.read("a.out.ipynb")["cells"][-1]).strip() == expected()
