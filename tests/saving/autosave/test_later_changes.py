"""`%reitos continue` keeps what later cells changed, and `%reitos open` shows a savepoint."""

import contextlib
import json
import random
import re
from pathlib import Path

import pytest
from in_memory.client import also_in_kernel, only_in_kernel
from long_cells import LongCellNotebook, start_daemon
from version_history import collect_garbage
from waiting import code_setting_timers, wait_until

FAILS = "assert i < 6 or os.path.exists('fixed')"
DIES = "kill_if(i == 6)"
TOYS = """
import argparse, dataclasses, random, sys
class Optimizer:
    def __init__(self, lr): self.lr, self.steps = lr, 0
    def step(self): self.steps += 1; done.append(self.lr)
@dataclasses.dataclass
class Arguments:
    size: int
"""
# All instances share their attributes, as those of Accelerate's AcceleratorState do.
LIBRARY = """
class State:
    shared = {}
    def __init__(self, **settings):
        self.__dict__ = self.shared
        self.__dict__.update(settings)
def clear(): State.shared.clear()
def replace(): State.shared = {}
_level = 0
def set_level(level):
    global _level
    _level = level
options, flags = {'size': 0, 'mode': 0}, {'default'}
def probe_level(): set_level(2)
def probe_size(): options['size'] = 2
def count():
    set_level(_level + 1)
    return _level
"""


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="json")
    Path(started.env["PYTHONPATH"], "shared_state.py").write_text(LIBRARY)
    yield started
    started.close()


class Repair(LongCellNotebook):
    def stop(self, cell, ending=FAILS):
        """Runs a cell that takes a savepoint after iteration 3, and ends at END in iteration 6."""
        cell = cell.replace("END", f"save_if(i == 3); {ending}")
        if ending == FAILS:
            self.run(cell, "error")
            (self.folder / "fixed").touch()
        else:
            self.run_until_killed(cell)

    def go_on(self, options=""):
        return self.shown(self.run(f"%reitos continue {options}"))

    def accept(self, *codes, version=""):
        """Checks that continuing stops with notes of these codes, and accepts. Returns the plan's lines."""
        lines = self.doubts(version)
        assert set(codes) <= set(lines.values()), lines
        self.go_on(f"{version} --apply")
        return lines

    def count_of(self, code):
        return self.run(code).reply["execution_count"]


@pytest.fixture
def nb(open_notebook, memory_server):
    Path(memory_server.site, "shared_state.py").write_text(LIBRARY)
    notebook = open_notebook(Repair)
    notebook.run("import os\ndone, rate = [], 1" + TOYS)
    return notebook


both_endings = pytest.mark.parametrize("ending", [FAILS, DIES], ids=["error", "crash"])


@both_endings
@also_in_kernel
def test_what_only_later_cells_changed_is_kept(nb, ending):
    nb.run("state, spare = {'step': 0, 'scale': 1, 'old': 0}, [1]\nrng = random.Random(1); random.seed(2)")
    nb.stop("size = 1\nfor i in range(9):\n    x = i; state['step'] += 1\n"
            "    done.append((x, rate, size, state['scale'], os.environ.get('MODE'), random.random())); END",
            ending)
    nb.run("rate = size = state['scale'] = 2; del spare, state['old']\nimport string")
    nb.run("analysis = [done]")
    nb.run("for i in range(50): x = random.random(), rng.random()\n"
           "sys.path.append('/more'); os.mkdir('sub')")
    nb.run("os.environ['MODE'] = 'safe'")
    shown = nb.go_on()
    assert nb.value("[row[:5] for row in done]") == str([(i, 1, 1, 1, None) for i in range(4)]
                                                        + [(i, 2, 2, 2, "safe") for i in range(4, 9)])
    draws = random.Random(2)
    assert nb.value("[row[5] for row in done]") == str([draws.random() for _ in range(9)])
    assert nb.value("rng.random() == random.Random(1).random()") == "True"
    assert nb.value("state, 'spare' in globals(), analysis[0] is done, string.digits[1], sys.path[-1]") == str(
        ({"step": 9, "scale": 2}, False, True, "1", "/more"))
    assert "Kept from later cells: " in shown and "rate" in shown
    assert "without the later changes: the random generators, i, x, rng." in shown


@both_endings
def test_changes_in_place_reach_the_frames(nb, ending):
    nb.run("""
samples, options, arguments = list(range(11)), argparse.Namespace(lr=1), Arguments(8)
class Trainer:
    def __init__(self, args, config): self.args, self.config, self.steps = args, config, 0
    def train(self, items, options):
        for i in items:
            self.steps += 1; done.append((i, options.lr, self.args.size, self.config['k']))
            END
trainer = Trainer(arguments, {'k': 0})""".replace("END", f"save_if(i == 3); {ending}"))
    nb.stop("trainer.train(samples, options)", ending)
    nb.run("samples.remove(1); samples.remove(6); options.lr = 2; arguments.size = 4; trainer.config['k'] = 1")
    assert nb.accept()["samples"] == "list-edited-under-loop"
    assert nb.value("done") == str([(i, 1, 8, 0) for i in range(4)]
                                   + [(i, 2, 4, 1) for i in (5, 7, 8, 9, 10)])  # as in plain Python
    assert nb.value("trainer.args is arguments, trainer.steps") == "(True, 9)"


def test_an_argument_is_replaced_in_an_opened_savepoint(nb):
    nb.run("items = [1]\ndef train(items):\n    for i in range(9):\n"
           f"        done.append(items[0]); save_if(i == 3); {FAILS}")
    nb.stop("train(items)")
    nb.run("%reitos open")
    nb.run("train_locals.items = (2,)")
    nb.go_on()
    assert nb.value("done") == str([1] * 4 + [2] * 5)


def test_an_edited_copy_reaches_the_running_loop(nb):
    nb.run("samples, config = [[n] for n in range(9)], {'lr': 1}\n"
           "def train(items, settings):\n    for [i] in items:\n"
           "        done.append((i, settings['lr'])); save_if(i == 3); assert i != 6")
    nb.run("train(samples, config)", "error")
    nb.run("samples = [s for s in samples if s != [6]]\nconfig = {'lr': 2}")
    nb.accept()
    assert nb.value("done") == str([(i, 1) for i in range(4)] + [(i, 2) for i in (4, 5, 7, 8)])


@pytest.mark.parametrize("change", [
    "optimizer.lr *= 2", "alias = optimizer\nalias.lr = 2", "for i in [optimizer]: i.lr = 2",
    "def latest(of, lr): of.lr = lr\nlatest(optimizer, 2)"], ids=["relative", "alias", "loop", "function"])
def test_an_intended_conflict_applies_once_it_is_accepted(nb, change):
    nb.run("optimizer, extra, total = Optimizer(1), [0, 1, 2], 0")
    nb.stop("for i in range(9):\n    optimizer.step(); total += 1; END")
    nb.run(change + "\nextra.pop(); total += 100")
    assert nb.accept() == {"optimizer.lr": "trained-object-changed", "total": "conflict-repeats-statement"}
    assert nb.value("done, optimizer.steps, extra, total") == str(([1] * 4 + [2] * 5, 9, [0, 1], 109))


@both_endings
def test_accepting_after_an_evaluation_leaves_the_progress_as_saved(nb, ending):
    nb.run("table = [1, 2]\noptimizer, total = Optimizer(len(table)), 0\n"
           "def set_up(of): of.steps += 10; of.lr = 0")
    nb.stop("for i in range(9):\n    optimizer.step(); total += 1; END", ending)
    nb.run("total = 0\nfor i in range(3): set_up(optimizer); total += 1\ntable = list(done)")
    assert nb.accept() == dict.fromkeys(["optimizer", "total"], "conflict-left-out")
    assert nb.value("done, optimizer.steps, total") == str(([2] * 9, 9, 9))


@also_in_kernel
def test_a_rerun_may_change_but_not_replace_what_was_trained(nb):
    nb.run("optimizer = Optimizer(1)")
    nb.stop("for i in range(9):\n    optimizer.step(); END")
    changing, replacing = nb.count_of("optimizer.lr = 2"), nb.count_of("optimizer = Optimizer(3)")
    assert "would replace optimizer" in nb.run(f"%reitos continue --rerun {replacing}", "error").text
    assert f"Ran cell [{changing}] again" in nb.go_on(f"--as-saved --rerun {changing}")
    assert nb.value("done, optimizer.steps") == str(([1] * 4 + [2] * 5, 9))


@both_endings
def test_later_aliases_follow_the_run(nb, ending):
    nb.run("import numpy\nhistory, weights = {'loss': [], 'batch': [-1]}, numpy.zeros((2, 2))")
    nb.stop("for i in range(9):\n    history['loss'].append(i); history['batch'] = [i]; weights += 1; END",
            ending)
    nb.run("losses, row, failed = history['loss'], weights[1], history['batch']")
    failed = nb.value("failed")
    nb.go_on()
    assert nb.value("losses is history['loss'], row.tolist()") == "(True, [9.0, 9.0])"
    assert nb.value("failed") == failed


def test_a_rerun_that_fails_changes_nothing(nb):
    nb.stop("for i in range(9):\n    done.append(rate); END")
    count = nb.count_of("rate = 2; seen = done[6]")
    assert f"cell [{count}] failed on the savepoint (IndexError" in nb.run(
        f"%reitos continue --rerun {count}", "error").text
    assert "no later cell [99]" in nb.run("%reitos continue --rerun 99", "error").text
    assert nb.value("len(done), rate") == "(7, 2)"
    nb.accept("scratch-cell-changes-run")
    assert nb.value("done") == str([1] * 4 + [2] * 5)


def test_values_that_the_set_up_has_used_apply_once_accepted(nb):
    nb.run("lr, size, epochs, width = 0.1, 8, 9, 2\noptimizer = Optimizer(lr)\n"
           "def build(): return [0] * width\nlayers = build()\n"
           "def train(batch):\n    for i in range(epochs):\n"
           f"        optimizer.step(); save_if(i == 3); {FAILS}; last = batch, layers")
    nb.stop("train(size)")
    nb.run("lr, size, epochs, width = 0.01, 4, 20, 3")
    nb.accept()
    assert nb.value("done, optimizer.steps, layers") == str(([0.1] * 4 + [0.01] * 16, 20, [0] * 3))


@both_endings
@also_in_kernel
def test_as_saved_and_undo(nb, ending):
    nb.stop("for i in range(9):\n    done.append(rate); END", ending)
    nb.run("rate, analysis = 2, 'kept'")
    before, savepoint = nb.value("done, rate, analysis"), nb.autosaves()[0]["version"]
    assert "Kept" not in nb.go_on("--as-saved")
    nb.run("%reitos undo")
    assert nb.value("done, rate, analysis") == before
    nb.go_on(f"{savepoint} --as-saved")
    assert nb.value("done, 'analysis' in globals()") == str(([1] * 9, False))


@pytest.mark.parametrize("again", [
    "kill_if(i == 7, 'again')", "save_if(i == 6, 'next'); kill_if(i == 7, 'again')",
    "assert i < 7 or os.path.exists('again')"], ids=["killed", "saved", "raised"])
def test_changes_survive_another_failure(nb, again):
    nb.run("config = {'a': 1, 'b': 1, 'late': 0}")
    nb.stop("for i in range(9):\n    END\n    done.append((rate, config['a'], config['b']))\n"
            f"    config['late'] += i == 7\n    {again}")
    nb.run("rate = config['a'] = 2; analysis = 'kept'")
    if "kill" in again:
        nb.run_until_killed("%reitos continue")
    else:
        nb.run("%reitos continue", "error")
        (nb.folder / "again").touch()
    assert nb.value("rate, analysis") == "(2, 'kept')"
    nb.run("config['b'] = config['a'] = 3")
    nb.go_on("--apply")  # a cell has read `rate` since it was changed
    between = 3 * ("next" in again)
    assert nb.value("done, config['late'], analysis") == str(
        ([(1, 1, 1)] * 4 + [(2, 2, 1)] * between + [(2, 3, 3)] * (5 - between), 1, "kept"))


@both_endings
@pytest.mark.parametrize("later, size", [("clear()", 1), ("clear(); State(size=2)", 2),
                                         ("replace(); State(size=2)", 1)], ids=["clear", "refill", "replace"])
def test_objects_keep_the_attributes_that_a_library_resets(nb, ending, later, size):
    nb.run("from shared_state import State, clear, replace\nstate = State(size=1, device='cpu')")
    nb.stop("for i in range(12):\n    done.append((state.size, state.device)); END\n"
            "    assert i < 7 or os.path.exists('again')\n"
            "    save_if(i == 8, 'next'); kill_if(i == 10, 'last')", ending)
    nb.run(later)
    option = "--apply" if size == 2 else ""  # a call has given the run another value
    if option:
        assert nb.doubts() == {"library state shared_state.State.shared": "scratch-cell-changes-run"}
    assert nb.run(f"%reitos continue {option}", "error").reply["ename"] == "AssertionError"
    (nb.folder / "again").touch()
    nb.run_until_killed("%reitos continue")
    nb.go_on()
    assert nb.value("done") == str([(1, "cpu")] * 4 + [(size, "cpu")] * 8)
    assert nb.value("vars(state) is State.shared") == str("replace" not in later)


@both_endings
@pytest.mark.parametrize("level, used", [(0, 1), (2, 2)], ids=["default", "another"])
def test_setting_of_a_library_is_kept_or_named(nb, ending, level, used):
    nb.run("import shared_state\nshared_state.set_level(1)")
    nb.stop("for i in range(9):\n    done.append(shared_state._level); END", ending)
    nb.run(f"shared_state.set_level({level})")
    assert ("reset a setting of shared_state" in nb.go_on()) == (level != used)
    assert nb.value("done") == str([1] * 4 + [used] * 5)


@pytest.mark.parametrize("later, read, used, is_named", [
    ("del state.device", "hasattr(state, 'device')", True, True),
    ("clear(); State(size=2)", "state.size, state.device", (2, "cpu"), True),
    ("clear(); State(size=2, device='gpu')", "state.size, state.device", (2, "gpu"), False),
    ("options['size'] = 0", "options['size'], options['mode']", (0, 1), False),
    ("options.update(size=0, mode=2)", "options['size'], options['mode']", (0, 2), False),
    ("flags.remove('a')", "sorted(flags)", ["b", "default"], False),
], ids=["deleted", "partly_refilled", "refilled", "one_key", "other_key_changed", "member"])
def test_partial_reset_of_a_library_is_kept_or_named(nb, later, read, used, is_named):
    nb.run("from shared_state import State, clear, flags, options\nstate = State(size=1, device='cpu')\n"
           "options.update(size=1, mode=1); flags.update('ab')")
    nb.stop(f"for i in range(9):\n    done.append(({read})); END")
    nb.run(later)
    is_call = later.endswith(")")
    if is_call:
        assert set(nb.doubts().values()) == {"scratch-cell-changes-run"}
    shown = nb.go_on("--apply" * is_call)
    assert (nb.value("done[-1]"), "reset a setting of shared_state" in shown) == (str(used), is_named)


def test_changes_survive_a_crash_before_the_command(nb):
    nb.stop("for i in range(9):\n    done.append(rate); END")
    nb.run("rate = 2")
    nb.run("sys.setrecursionlimit(3333)")
    nb.run_until_killed("kill_if(True, 'other')")
    nb.go_on(nb.autosaves()[0]["version"])
    assert nb.value("done, sys.getrecursionlimit()") == str(([1] * 4 + [2] * 5, 3333))


def test_modules_of_the_notebook_and_objects_of_its_classes(nb):
    (nb.folder / "settings.py").write_text("LR = 1\nTABLE = {'k': 1}\n")
    nb.run("import settings\noptimizer = Optimizer(1)")
    nb.stop("for i in range(9):\n    optimizer.steps += 1; done.append(settings.LR + settings.TABLE['k']); END")
    nb.run("settings.LR = settings.TABLE['k'] = 2\nother = Optimizer(5); step = optimizer.step; failed = [i]")
    nb.go_on()
    assert nb.value("done, type(other) is Optimizer, step.__self__ is optimizer, failed") == str(
        ([2] * 4 + [4] * 5, True, True, [6]))


@pytest.mark.parametrize("crashes", [False, True])
@only_in_kernel
def test_open_shows_and_changes_local_variables(nb, crashes):
    nb.run("def train(lr):\n    optimizer = Optimizer(lr)\n    for i in range(9):\n"
           f"        optimizer.step(); done.append(lr); save_if(i == 3); save_if(i == 5, 'next'); {FAILS}\n"
           "    return optimizer")
    nb.stop("result = train(1)")
    nb.run("analysis = 'kept'")
    earlier = nb.autosaves()[-1]["version"]
    assert re.search("train_locals: .*optimizer", nb.text(f"%reitos open {earlier}"))
    assert nb.value("train_locals.optimizer.steps, len(done), analysis") == "(4, 8, 'kept')"
    nb.run("train_locals.optimizer.lr = 2; train_locals.lr = 3; train_locals.typo = 0; done[0] = 0")
    if crashes:
        nb.run_until_killed("kill_if(True, 'other')")
    nb.calm(compared=False)
    offer = json.loads(nb.file("status").read_bytes().partition(b"\0")[0])["unfinished"]
    assert offer["command"] == f"%reitos continue {earlier}"
    assert "no effect: train_locals.typo" in nb.go_on()
    assert nb.value("done, result.steps, analysis, 'train_locals' in globals()") == str(
        ([0] + [1] * 7 + [2, 3] * 5, 9, "kept", False))


def test_a_snapshot_keeps_later_changes(nb):
    nb.run_until_killed("import itertools\nfor i, _ in itertools.pairwise(range(9)):\n"
                        "    done.append(rate); save_if(i == 3); kill_if(i == 6)")
    nb.run("rate, analysis = 2, 'kept'")
    assert "Kept from later cells: rate, analysis." in nb.run("%reitos continue", "error").text
    assert nb.value("done, rate, analysis") == str(([1] * 4, 2, "kept"))


@only_in_kernel
def test_changes_survive_automatic_continuing(nb):
    nb.run("optimizer = Optimizer(1)")
    nb.stop("for i in range(9):\n    END\n    optimizer.step(); done.append(rate); kill_if(i == 7)")
    count = nb.count_of("optimizer.lr = 3")
    nb.run("rate = 2")
    nb.server.api("POST", "reitos/api/auto-continue", {"on": True})
    try:
        nb.c.execute(f"%reitos continue --rerun {count}")
        wait_until(lambda: nb.value("len(done)") == "18", "the end of the continued cell")
    finally:
        nb.server.api("POST", "reitos/api/auto-continue", {"on": False})
    assert nb.value("done") == str([1, 1] * 4 + [3, 2] * 5)


def test_settings_and_code_change_together(nb):
    setup = """import functools
class Config: offset = 0
class Model:
    steps = 0
    def step(self): self.steps += 1; return 1
@functools.lru_cache
def cached(): return 1
def plus(x): return x + 1
def minus(x): return x - 1
pick, scale = plus, lambda x: x
"""
    nb.run(setup + "model = Model()")
    nb.stop("%%time\nsize = 1\nfor i in range(9):\n"
            "    done.append((model.step(), cached(), Config.offset, pick(0), scale(1), size)); END")
    nb.run(setup.replace("return 1", "return 2") + "model, other = Model(), Model()")
    nb.run("Config.offset = 2; pick = minus; scale = lambda x: 2 * x; size = 2")
    nb.accept("built-again")
    assert nb.value("done") == str([(1, 1, 0, 1, 1, 1)] * 4 + [(2, 2, 2, -1, 2, 2)] * 5)
    assert nb.value("model.steps, type(model) is type(other) is Model, plus(0)") == "(9, True, 1)"


def test_a_change_that_was_taken_back_stays_so(nb):
    nb.run("config = {'lr': 1}")
    nb.stop("for i in range(9):\n    done.append(config['lr']); assert config['lr'] == 1; END")
    nb.run("config['lr'] = 2")
    nb.run("%reitos continue", "error")
    nb.run("config['lr'] = 1")
    nb.go_on()
    assert nb.value("done") == str([1] * 9)


def test_changes_that_cannot_be_saved_are_not_dropped(nb):
    nb.stop("for i in range(9):\n    done.append(rate); END")
    nb.run("import socket\nconnection = socket.socket(); os.environ['HF_TOKEN'] = 'hf_' + 'aB3' * 11")
    nb.run("%reitos off")
    nb.run("rate = 2")
    assert "--as-saved" in nb.run("%reitos continue", "error").text
    nb.run("%reitos on")
    nb.accept("scratch-cell-changes-run")  # no version shows which cell has set it
    assert nb.value("done, connection.fileno() > 0, len(os.environ['HF_TOKEN'])") == str(
        ([1] * 4 + [2] * 5, True, 36))


@only_in_kernel
def test_a_restarted_kernel_keeps_what_the_loop_has_not_changed(nb):
    nb.run("data = [1]")
    nb.stop("for i in range(9):\n    done.append(rate + data[0]); END", DIES)
    savepoint = nb.autosaves()[0]["version"]
    nb.server.api("POST", f"api/kernels/{nb.kid}/restart")
    nb.run("done, rate, data, analysis = [], 2, [5], 'kept'")
    nb.accept(version=savepoint)
    assert nb.value("done, analysis") == str(([2] * 4 + [7] * 5, "kept"))


@both_endings
def test_objects_that_pickle_cannot_compare(nb, ending):
    nb.run("""import sqlite3, threading
def database(value):
    made = sqlite3.connect(':memory:'); made.execute(f'create table t as select {value}'); made.commit()
    return made
edited, replaced, config = database(1), database(1), {'db': database(1), 'lock': threading.Lock()}
""")
    nb.stop("log = open('log', 'w')\nfor i in range(9):\n    print(i, file=log, flush=True); END\n"
            "    done.append([db.execute('select * from t').fetchone()[0] "
            "for db in (edited, replaced, config['db'])])", ending)
    nb.run("edited.execute('update t set \"1\" = 2'); edited.commit()\n"
           "replaced, config['db'], log = database(2), database(2), open('other', 'w')")
    assert "log" in nb.accept()
    assert nb.value("done, log.name") == str(([[1] * 3] * 4 + [[2] * 3] * 5, "log"))


def test_the_variable_of_a_scratch_loop_is_no_setting(nb):
    nb.stop("n = 1\nfor i in range(9):\n    done.append(n + rate); END")
    nb.run("for n in range(5): pass\ndel rate")
    assert "without the later changes: rate, n." in nb.go_on()
    assert nb.value("done") == str([2] * 9)


@only_in_kernel
def test_a_failed_save_does_not_turn_the_loops_changes_into_later_ones(nb):
    nb.run("""late = []
def fail_next_save():
    from reitos.kernel import current
    saver = current.keeper.saver
    def fail(*_):
        del saver.captured
        raise OSError('the disk is full')
    saver.captured = fail""")
    nb.stop("for i in range(9):\n    done.append(rate)\n    if i == 5: late.append(i)\n"
            "    if i == 6 and not os.path.exists('fixed'): fail_next_save()\n    END")
    assert "was NOT saved: OSError" in nb.text("%reitos status")
    nb.run("rate = 2")
    nb.go_on()
    assert nb.value("done, late") == str(([1] * 4 + [2] * 5, [5]))


def test_a_continued_cell_is_not_recomputed_on_top_of_its_failed_run(nb):
    nb.stop("for i in range(9):\n    done.append(rate); END\nimport socket\nconnection = socket.socket()")
    nb.go_on()
    assert "was continued after an error" in nb.run("%reitos recompute connection --yes", "error").text


def test_change_in_place_that_cannot_reach_a_holder_is_named(nb):
    nb.run("import array, collections\nqueue, numbers = collections.deque([1]), array.array('i', [1])\n"
           "box = [queue, numbers]")
    nb.stop("for i in range(8):\n    END")
    nb.run("queue.append(2); numbers.append(2)")
    assert nb.accept()["numbers"] == "changed-copy"
    assert nb.value("list(box[0]), box[0] is queue, list(numbers)") == "([1, 2], True, [1, 2])"


@only_in_kernel
def test_cells_run_again_if_their_change_to_an_opened_object_cannot_be_located(nb):
    nb.run("optimizer = Optimizer(1); optimizer.data = bytearray(70 << 20)")
    nb.stop("for i in range(8):\n    optimizer.step(); END")
    nb.run("%reitos open")
    nb.run("optimiser.lr *= 2", "error")
    nb.run("optimizer.lr *= 2")
    assert "again: optimizer.lr *= 2" in nb.go_on()
    assert nb.value("done") == repr([1] * 4 + [2] * 4)


@pytest.mark.parametrize("size", [10, 70 << 20], ids=["small", "too_large_to_compare"])
@only_in_kernel
def test_holder_of_a_variable_that_a_later_cell_replaced(nb, size):
    define = f"class Model:\n    def __init__(self):\n        self.steps, self.data = 0, bytearray({size})\n"
    nb.run(define + "class Holder: pass\nmodel, late = Model(), True")
    nb.run("holder = Holder(); holder.model = model\nfor i in range(8):\n    holder.model.steps += 1\n"
           "    save_if(i == 2)\n    assert i < 6 or not late", "error")
    nb.run("model, late = Model(), False")
    nb.accept("built-again")
    assert nb.value("holder.model.steps, holder.model is model") == "(8, True)"


def test_an_empty_attribute_dict_is_no_later_change(nb):
    """These objects create it when it is first read, as REITOS does too, and then pickle differently."""
    define = "def hook(): return 1\n"
    nb.run(define + "import functools, io\nheld = [functools.partial(hook), ValueError(hook), io.BytesIO()]")
    nb.stop("for i in range(9):\n    done.append(hook()); END")
    nb.run(define + "list(map(vars, held));")
    assert "Kept from later cells" not in nb.go_on()
    assert nb.value("held[0].func is held[1].args[0] is hook") == "True"


@pytest.mark.parametrize("order", [1, -1], ids=["earlier first", "later first"])
@only_in_kernel
def test_result_of_another_continued_cell_is_a_later_change(nb, order):
    nb.run("other = []; " + code_setting_timers(quick_cell_s=600))  # on a busy machine, the loops take seconds
    for name in "done", "other":
        nb.run(f"for i in range(9):\n    {name}.append(rate); save_if(i == 3, {name!r}); {FAILS}", "error")
    (nb.folder / "fixed").touch()
    nb.run("rate = 2")
    nb.calm()
    first, second = sorted(each["version"] for each in nb.autosaves())[::order]
    nb.go_on(first)
    nb.go_on(f"{second} --apply" if order < 0 else second)  # a new cell has read `rate` since it was changed
    assert nb.value("done, other") == str(([1] * 4 + [2] * 5,) * 2)


@both_endings
def test_data_of_classes_and_functions(nb, ending):
    nb.run("class CFG:\n    lr, skipped, steps = 1, [], 0\n    def rate(self): return self.lr\n"
           "def scale(): return scale.factor\nscale.factor = 1\ndef tune(config): config.lr = 2\n"
           "optimizer = Optimizer(CFG.lr)")
    nb.stop("for i in range(9):\n    CFG.steps += 1; optimizer.steps += 1\n"
            "    done.append((CFG().rate(), len(CFG.skipped), scale())); END", ending)
    nb.run("tune(CFG); CFG.skipped.append(6); CFG.steps = 99; scale.factor = 3")
    nb.accept("conflict-repeats-statement")
    assert nb.value("done, CFG.steps, optimizer.lr") == str(([(1, 0, 1)] * 4 + [(2, 1, 3)] * 5, 104, 2))


def test_default_argument_gets_the_new_value(nb):
    nb.run("def evaluate(size=rate): return size")
    nb.stop("for i in range(9):\n    done.append(evaluate()); END")
    nb.run("rate = 2")
    nb.go_on("--apply")
    assert nb.value("done") == str([1] * 4 + [2] * 5)


def test_refused_cell_is_no_later_cell(nb):
    nb.stop("log = open('log', 'a')\nfor i in range(9):\n    print(i, file=log); END")
    nb.run("%reitos continue\nlog = open('log', 'a')", "error")
    assert "later changes" not in nb.go_on()


@only_in_kernel
def test_files_return_after_the_corrected_cell_was_started_by_mistake(nb):
    cell = ("with open('log', 'w') as log:\n    for i in range(9):\n"
            "        print(i, file=log, flush=True); save_if(i == 3); assert i != 6")
    nb.run(cell, "error", cell_id="long")
    nb.run(cell.replace("6", "1"), "error", cell_id="long")
    nb.run(cell.replace("9", "2"), cell_id="long")
    assert not list(Path(nb.d.data, "undo", nb.log()["lineage"]).glob("*/*/spare"))
    nb.go_on("\n" + cell.replace("6", "9"))
    assert (nb.folder / "log").read_text().split() == list("012345678")


def test_pruned_versions_do_not_hide_whose_change_it_was():
    with contextlib.closing(start_daemon(preload="json", history_limit=1)) as daemon:
        nb = Repair(daemon, "pruned")
        nb.run("import os\ndone, rate, strikes = [], 1, 0\ndef train(lr):\n    global weights, strikes\n"
               "    for i in range(9):\n        weights = os.urandom(2 << 20); strikes += i == 5\n"
               f"        done.append(rate); save_if(i == 3); {FAILS}")
        nb.stop("train(1)")
        nb.run("rate = 2; del weights")
        nb.calm()
        collect_garbage(nb)
        nb.run("%reitos open")
        assert nb.value("strikes, rate") == "(0, 2)"
        nb = Repair(daemon, "opened")
        nb.run("import os\ndef train(lr):\n    global weights\n    for i in range(9):\n"
               f"        weights = os.urandom(2 << 20); save_if(i == 3); {FAILS}")
        nb.stop("train(1)")
        nb.run("%reitos open")
        nb.run("train_locals.lr = 2")
        nb.calm()
        collect_garbage(nb)
        assert "Changes to train_locals have no effect" in nb.go_on()


def test_later_variable_that_does_not_fit_leaves_a_way_to_continue():
    with contextlib.closing(start_daemon(preload="json", state_quota=48)) as daemon:
        nb = Repair(daemon, "full")
        nb.run("import os\ndone = []")
        nb.stop("for i in range(9):\n    done.append(i); END")
        nb.run("large = os.urandom(80 << 20)")
        assert "add `--as-saved`" in nb.run("%reitos continue", "error").text
        assert nb.value("len(large) >> 20") == "80"
        nb.go_on("--as-saved")
        assert nb.value("done") == str(list(range(9)))


def test_rows_that_were_taken_from_a_table_stop_the_run(nb):
    nb.run("import pandas\ntable = pandas.DataFrame({'x': range(9)})\nholder = [table]")
    nb.stop("for i, row in table.iterrows():\n    done.append(len(holder[0])); END")
    nb.run("table.loc[6, 'x'] = 0")
    assert nb.doubts()


@both_endings
@only_in_kernel
def test_a_local_variable_that_cannot_be_saved_does_not_lose_the_others(nb, ending):
    nb.only_restore()
    nb.run("import socket\ndef train():\n    link, model, peer = socket.socket(), [], [socket.socket()]\n"
           "    for i in range(9):\n        model.append(i); save_if(i == 3)\n"
           f"        link.fileno(), peer[0].fileno(); {ending}")
    nb.stop("train()", ending)
    version = nb.autosaves()[0]["version"]
    obstacle = "link in train() could not be saved (socket)"
    refusal = nb.run("%reitos continue --inexact", "error").text
    assert obstacle in refusal and f"`%reitos open {version}`" in refusal
    assert "train.link (socket), part of train.peer (socket)" in nb.text(f"%reitos restore {version} model")
    assert nb.value("model") == "[0, 1, 2, 3]"
    assert "socket" in nb.run(f"%reitos restore {version} train.link", "error").text
    nb.calm(compared=False)
    assert nb.autosaves()[0]["version"] == version  # it has the only copy of the local variables

    opened = nb.text(f"%reitos open {version}")
    assert f"It cannot continue from there, because {obstacle}" in opened and "resumes" not in opened
    assert "train_locals.link (socket)" in opened and "__reitos" not in opened + refusal
    assert nb.value("train_locals.model") == "[0, 1, 2, 3]"
    assert obstacle in nb.run("%reitos continue", "error").text
    assert nb.value("model, train_locals.model") == str(([0, 1, 2, 3],) * 2)
    assert "__reitos" not in nb.text(f"%reitos checkout {version}")


NET = "class Net:\n    def output(self): return 1"


@pytest.mark.parametrize("link, later", [
    ("net.trainer = trainer", ""),
    ("net.progress = trainer.progress", "trainer.label = 'second'"),
    ("alias = trainer", "alias.label = 'second'"),
], ids=["held", "shared", "alias"])
@only_in_kernel
def test_progress_that_is_stored_with_another_variable_is_no_later_change(nb, link, later):
    """A record that only refers to the objects of another variable is the same at every step."""
    nb.run(NET)
    nb.run("class Trainer:\n    def __init__(self): self.progress, self.label = {'steps': 0}, 'first'")
    nb.stop(f"net = Net(); trainer = Trainer(); {link}\nfor i in range(9):\n"
            "    trainer.progress['steps'] += 1; done.append(net.output()); END")
    nb.run(NET.replace("1", "2"))
    if later:
        nb.run(later)
    nb.go_on("--apply" if later else "")
    assert nb.value("trainer.progress, done") == str(({"steps": 9}, [1] * 4 + [2] * 5))
    assert nb.value("trainer.label") == repr("second" if later else "first")


@pytest.mark.parametrize("cells, name", [
    (["rate = 5\nprint(done[:rate])"], "rate"),
    (["rate = 5", "print(scaled(1))"], "rate"),
    (["rate = 5; print(scaled(1))"], "rate"),
    (["rate, _ = divmod(11, 2)"], "rate"),
    (["table.sort(); print(table[0])"], "table"),
    (["width = 5; print('-' * width)"], "width"),
], ids=["reused", "used_later", "used_by_function", "computed", "in_place", "through_set_up"])
def test_a_scratch_cell_does_not_change_the_run_unasked(nb, cells, name):
    nb.run("table, width = [2, 1], 1\ndef scaled(x): return x * rate")
    nb.run("area = width * width")
    nb.stop("for i in range(9):\n    done.append(scaled(table[0] * area)); END")
    for cell in cells:
        nb.run(cell)
    assert nb.doubts() == {name: "scratch-cell-changes-run"}
    nb.run("%reitos continue", "error")
    nb.go_on("--as-saved")
    assert nb.value("done") == str([2] * 9)


SETTINGS = """
import decimal, shared_state
def helper(): return 1
def use_mode(): os.environ['MODE'] = '2'
class Part:
    def size(self): return 1
def total(part):
    return (helper() * part.size() * int(os.environ.get('MODE', 1)) * (shared_state._level or 1)
            * 28 // decimal.getcontext().prec)
"""
SETTING_CHANGES = {
    "helper": "def helper(): return 2",
    "Part": "class Part:\n    def size(self): return 2",
    "os.environ['MODE']": "use_mode()",
    "the decimal context": "decimal.getcontext().prec = 14",
    "library state shared_state._level": "shared_state.set_level(2)"}


def stop_with_settings(nb):
    nb.run(SETTINGS)
    nb.run("part = Part()")
    nb.stop("for i in range(9):\n    done.append(total(part)); END")


@pytest.mark.parametrize("option, used", [("--as-saved", 1), ("--apply", 2)])
@pytest.mark.parametrize("name", SETTING_CHANGES)
def test_a_scratch_cell_does_not_change_code_or_options_unasked(nb, name, option, used):
    stop_with_settings(nb)
    nb.run(SETTING_CHANGES[name] + "\nprint(total(Part()))")
    assert nb.doubts() == {name: "scratch-cell-changes-run"}
    nb.go_on(option)
    assert nb.value("done") == str([1] * 4 + [used] * 5)


@pytest.mark.parametrize("option, used", [("--as-saved", 0), ("--apply", 2)])
@pytest.mark.parametrize("call, name, read", [
    ("probe_level", "_level", "_level"), ("probe_size", "options", "options['size']")])
def test_a_scratch_cell_does_not_change_a_library_through_a_call_unasked(nb, call, name, read, option, used):
    nb.run("import shared_state")
    nb.stop(f"for i in range(9):\n    done.append(shared_state.{read}); END")
    nb.run(f"print(shared_state.{call}())")
    assert nb.doubts() == {f"library state shared_state.{name}": "scratch-cell-changes-run"}
    nb.go_on(option)
    assert nb.value("done") == str([0] * 4 + [used] * 5)


@pytest.mark.parametrize("look, doubts", [
    ("numpy.set_printoptions(precision=2)", {}),
    ("numpy.seterr(divide='raise')", {"NumPy options": "scratch-cell-changes-run"})], ids=["format", "errors"])
def test_only_options_that_can_change_results_need_an_answer(nb, look, doubts):
    nb.run("import numpy")
    nb.stop("for i in range(9):\n    done.append(i); END")
    nb.run(f"{look}; print(numpy.mean(done))")
    if doubts:
        assert nb.doubts() == doubts
    nb.go_on("--as-saved" * bool(doubts))
    assert nb.value("done") == str(list(range(9)))


def test_a_counter_of_a_library_that_the_loop_also_advances_needs_no_answer(nb):
    nb.run("import shared_state")
    nb.stop("for i in range(9):\n    done.append(shared_state.count()); END")
    nb.run("print(shared_state.count())")
    nb.go_on()
    assert nb.value("done") == str(list(range(1, 10)))


@pytest.mark.parametrize("change", [*SETTING_CHANGES.values(), "%env MODE=2"])
def test_a_cell_that_only_sets_code_or_an_option_needs_no_answer(nb, change):
    stop_with_settings(nb)
    for cell in "print(total(part))", change, "import shared_state; print(sum(done))":
        nb.run(cell)
    nb.go_on()
    assert nb.value("done") == str([1] * 4 + [2] * 5)


@pytest.mark.parametrize("change", ["rate *= 2", "print(done)\nrate = 2"], ids=["alone", "beside_a_look"])
def test_a_cell_that_only_sets_a_value_needs_no_answer(nb, change):
    nb.stop("for i in range(9):\n    done.append(rate); END")
    for cell in "print(rate)", change, "total = sum(done); print(total)":
        nb.run(cell)
    nb.go_on()
    assert nb.value("done") == str([1] * 4 + [2] * 5)


@pytest.mark.parametrize("kind", ["list", "numpy.array"])
def test_a_split_that_a_later_cell_has_drawn_again_is_refused(nb, kind):
    split = "mixed = random.Random({}).sample(rows, 20)\ntrain, test = KIND(mixed[:15]), KIND(mixed[15:])"
    nb.run("import numpy\nrows, seen = [n / 2 for n in range(20)], set()")
    nb.run(split.format(1).replace("KIND", kind))
    nb.stop("for i in range(9):\n    seen.update(train); END")
    nb.run(f"other = random.Random(2).sample(rows, 20)\ntrain, test = {kind}(other[:15]), {kind}(other[15:])")
    assert "Samples would move" in nb.run("%reitos continue --apply", "error").text
    nb.go_on("--as-saved")
    assert nb.value("len(seen), seen.isdisjoint(test)") == "(15, True)"


@pytest.mark.parametrize(("cell", "is_refused"), [
    ("train, test = [n * n for n in rows[:30]], [n * n for n in rows[30:]]", True),
    ("train, test = [n / 99 for n in train], [n / 99 for n in test]", False),
], ids=["other_values", "rescaled"])
def test_a_split_that_a_later_cell_has_made_untraceable_is_refused(nb, cell, is_refused):
    nb.run("rows = [n + 0.5 for n in range(40)]\ntrain, test = rows[10:], rows[:10]")
    nb.stop("for i in range(9):\n    done.append(train[0]); END")
    nb.run(cell)
    shown = nb.run("%reitos continue --apply", "error" if is_refused else "ok").text
    assert ("nothing shows that the new samples" in shown) == is_refused
