"""A continued run compares the steps that it repeats with those of its first attempt."""

import re
import signal
import textwrap
from pathlib import Path

import pytest
import run_status
from cli import REPO, Cli
from cuda_double import ML_PYTHON
from long_cells import LongCellNotebook, install_cues, start_daemon
from waiting import scaled

RUN = "run", "train.py", "--resume"
SETUP = """\
import os, random, time
import numpy as np
from autosave_cues import first_time, is_compared, kill_if, kill_once_witnessed, pause_now, save_if
class Layer:
    def __init__(self):
        self.w = np.zeros(4)
layer, rng, target = Layer(), np.random.default_rng(0), np.arange(4.0)
scales = {id(layer): 1.0}  # a restored layer has another ID, unless it gets the same address
def batches(count):
    for _ in range(count):
        yield rng.normal(size=(8, 4))
def is_continued():
    return os.path.exists("cue-kill")
"""
STEP = """\
error = x @ (layer.w - target)
loss = float(np.mean(error ** 2))
layer.w -= 0.01 * x.T @ error
"""
CUES = "save_if(step == 3)\nkill_if(step == 9)\n"


def program(extra="", loop="for step, x in enumerate(batches(14)):", setup="", step=STEP, cues=CUES):
    body = textwrap.indent(step + extra + "\n" + cues, "    ")
    return f"{SETUP}{setup}\n{loop}\n{body}print('done')\n"


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
    made.env["REITOS_CONTINUE"] = "restore"  # a difference would otherwise make it rebuild; see test_rebuild.py
    yield made
    made.close()


def kill_and_continue(cli, source, rc=0):
    """Returns the result in the run's status, after checking that the notice is the same line."""
    (cli.work / "train.py").write_text(source)
    cli(*RUN, rc=-signal.SIGKILL)
    return continue_run(cli, rc=rc)


def continue_run(cli, *options, rc=0):
    done = cli(*RUN, *options, rc=rc)
    [status] = run_status.read_all(cli.data)
    result = status["verification"]
    assert "cannot " not in (cli.data / "run/scripts.log").read_text()
    start = result["text"].partition(". To go on")[0]
    assert done.err.count(f"reitos: {start}") == (result["code"] != "witness-not-needed"), done.err
    return result


LOOPS = {
    "for": "for step, x in enumerate(batches(14)):",
    "while": "step = -1\nwhile step < 14:\n    step += 1\n    x = next(batches(1))",
    "without a position": "step = -1\nfor x in batches(14):\n    step = step + 1",
}


@pytest.mark.parametrize("name", LOOPS)
def test_unchanged_loop_is_verified(cli, name):
    result = kill_and_continue(cli, program(loop=LOOPS[name]))
    assert result == {"state": "verified", "code": "witness-verified", "steps": 5, "stopped": False,
                      "text": "Verified: 5 repeated steps match."}


def test_loop_is_followed_into_the_next_call(cli):
    source = (f"{SETUP}def train(start):\n    for step, x in enumerate(batches(6), start):\n"
              f"{textwrap.indent(STEP + CUES, ' ' * 8)}for epoch in range(3):\n    train(6 * epoch)\n")
    assert kill_and_continue(cli, source)["text"] == "Verified: 5 repeated steps match."


def test_count_names_its_loop_if_that_is_within_a_step(cli):
    source = program(f"for k in range(4):\n    score = loss + k\n{textwrap.indent(CUES, '    ')}", cues="")
    line = source.splitlines().index("    for k in range(4):") + 1
    text = kill_and_continue(cli, source)["text"]
    assert text.endswith(f"steps match (counting iterations of the loop on line {line} in train.py)."), text


VOLATILE = """\
now = time.perf_counter()
dt, last = now - last, now
total += dt
times[step] = dt
history.append(dict(step=step, pid=os.getpid(), seconds=dt))
meter.add(dt)
rate = 8 / dt
pid = os.getpid()
descriptor = os.open(os.devnull, os.O_RDONLY)  # the continued run has others, because they stay open
if now - reported_at > 0:
    reports += 1 + is_continued()
"""
VOLATILE_SETUP = """\
last, total, times, history, pid = time.perf_counter(), 0.0, np.zeros(14), [], 0
reported_at, reports = last, 0
history.append(dict(step=-1, pid=0, seconds=0.0))
class Meter:
    sum = 0.0
    def add(self, value):
        self.sum += value
meter = Meter()
"""
PLAIN_STEP = "w = 0.9 * w + 0.1 * random.random()\n"


@pytest.mark.parametrize("step", [STEP, PLAIN_STEP], ids=["arrays", "numbers"])
def test_times_and_process_ids_do_not_count(cli, step):
    source = program(VOLATILE, setup=VOLATILE_SETUP + "w = 0.0", step=step)
    source += "print(total, times, history, pid)"
    assert kill_and_continue(cli, source)["state"] == "verified"


HIDDEN = {
    "array": (STEP, "layer.w *= 1 + 1e-6 * (is_continued() and step >= 6)",
              "in repeated step 3 (step=6), `layer.w` has other values"),
    "number": (PLAIN_STEP, "w += os.getpid() % 100003", "in repeated step 1 (step=4), `w` is "),
    "batch": (STEP, "if is_continued() and step == 4: rng.random(); x = -x",
              "in repeated step 1 (step=4), the batch `x` has other values"),
    "generator": (STEP, "random.random() + (is_continued() and random.random())",
                  "in repeated step 1 (step=4), the random generator `random` has another state"),
    "time that reaches the weights": (STEP, "layer.w *= 1 + time.perf_counter() % 1e-3", "`layer.w` has other"),
}


@pytest.mark.parametrize("name", HIDDEN)
def test_first_difference_is_named_and_stops_nothing(cli, name):
    step, extra, words = HIDDEN[name]
    result = kill_and_continue(cli, program(extra, setup="w = 0.0", step=step))
    assert (result["state"], result["stopped"]) == ("differs", False)
    assert words in result["text"]


LAST_STEP = "(is_continued() and step == 8)"
WEIGHTS = {
    "changes that cancel": ("v = np.ones(8)", f"v[::4] += np.array([1, -1]) * (1 + {LAST_STEP})", "v"),
    "float beside an array": ("layer.b = 0.0", f"layer.w += x[0]\nlayer.b += 0.1 + {LAST_STEP}", "layer.b"),
    "closure": ("def make(v):\n    return lambda amount: v.__iadd__(amount)\nlearn = make(np.ones(3))",
                f"learn(0.1 + {LAST_STEP})", "learn.v"),
    "named like a parameter": (VOLATILE_SETUP + "w = 0.0",
                               f"meter.add(time.time())\nvalue = 0.1 + {LAST_STEP}\nw += value", "w"),
}


@pytest.mark.parametrize("name", WEIGHTS)
def test_weights_are_compared_without_a_loss(cli, name):
    setup, step, variable = WEIGHTS[name]
    result = kill_and_continue(cli, program(setup=setup, step=step + "\n"))
    assert result["state"] == "differs" and f"in repeated step 5 (step=8), `{variable}`" in result["text"]


HIDDEN_SCORE = "0.5 + step + is_continued()"
RESULTS = {
    "number": ("", f"score = {HIDDEN_SCORE}", "score"),
    "meter beside one for times": ("scores = Meter()", f"scores.add({HIDDEN_SCORE})", "scores.sum"),
    "record with a time": ("rows = []", f"rows.append({{'step': step, 'dt': dt, 'score': {HIDDEN_SCORE}}})",
                           "rows[-1]['score']"),
    "name with the letters of a time": ("", f"sentiment = {HIDDEN_SCORE}", "sentiment"),
    "assigned after the savepoint": ("", f"if step > 3: score = {HIDDEN_SCORE}", "score"),
    "empty at the savepoint": ("scores = []", f"if step > 3: scores.append({HIDDEN_SCORE})", "scores"),
    "lacking in the second attempt": ("", "score = None if is_continued() else 0.5 + step", "score"),
}


@pytest.mark.parametrize("name", RESULTS)
def test_result_that_differs_beside_equal_weights_is_named(cli, name):
    setup, extra, variable = RESULTS[name]
    result = kill_and_continue(cli, program(VOLATILE + extra, setup=VOLATILE_SETUP + setup))
    assert result["state"] == "differs"
    assert result["text"] == (f"The weights match, but `{variable}` differs from the first attempt "
                              "in repeated step 1 (step=4).")


LOGS_SETUP = """\
import json, logging
logging.basicConfig(filename="train.log", format="%(asctime)s %(process)d %(message)s", level="INFO")
scores = open("scores.csv", "w")
durations = open("durations.csv", "w")
"""
LOGS = """\
logging.info("step %d has the loss %f", step, loss)
logging.info("%s took %s", step, dt)
print(step, rate, file=durations, flush=True)
with open("latest.json", "w") as latest:
    json.dump({"step": step, "loss": loss}, latest)
time.sleep(0.02)
"""
WRITES = {
    "scores.csv": "print(step, {}, file=scores, flush=True)",
    "at5.npy": "np.save(f'at{{step}}.npy', [{}])",
    "at5.txt": "with open(f'at{{step}}.txt', 'w') as file: file.write(str({}))",
}


@pytest.mark.parametrize("name", WRITES)
def test_file_that_differs_is_named_in_each_continuation(cli, name):
    write = WRITES[name].format("0.5 + is_continued() * (step >= 5)")
    cues = CUES + "kill_if(is_continued() and step == 7, 'second kill')\n"
    (cli.work / "train.py").write_text(program(f"{write}\n{VOLATILE}{LOGS}", setup=VOLATILE_SETUP + LOGS_SETUP,
                                               cues=cues))
    cli(*RUN, rc=-signal.SIGKILL)
    cli(*RUN, rc=-signal.SIGKILL)
    result = continue_run(cli)
    assert result["state"] == "differs"
    assert result["text"].startswith(f"The variables match, but {name} differs")


@pytest.mark.parametrize("publish", ["shutil.copy2", "os.replace"])
def test_file_that_got_its_name_after_the_compared_steps_does_not_count(cli, publish):
    """Both calls give the file the modification time of the step before."""
    extra = (f"if step: {publish}('last.txt', 'previous.txt')\nkill_if(step == 9)\n"
             "with open('last.txt', 'w') as file: print(step, file=file)\ntime.sleep(0.05)")
    source = program(extra, setup="import shutil", cues="save_if(step == 3)\n")
    assert kill_and_continue(cli, source)["state"] == "verified"


def test_times_in_files_do_not_count(cli):
    writes = "\n".join(write.format("loss") for write in WRITES.values())
    source = program(f"{writes}\n{VOLATILE}{LOGS}", setup=VOLATILE_SETUP + LOGS_SETUP)
    assert kill_and_continue(cli, source)["state"] == "verified"


TRACKER = """\
import json
def log(row):
    with open("tracked.jsonl", "a") as file:
        print(json.dumps(row), file=file)
def save(state, path):
    with open(path, "wb") as file:
        file.write(b"\\0" + repr(state).encode())
"""
WORDLESS = """\
tracker.log({"step": step, "dt": dt})
tracker.save({"dt": dt}, checkpoint)
with open("rows.jsonl", "a") as lines:
    json.dump([step, dt], lines)
    lines.write(json.dumps([step, dt]) + "\\n")
sys.stdout.write(str(dt))
with open(output, "a") as table:
    print(step, "intersection", 0.5 + AMOUNT * is_continued(), file=table)
"""


@pytest.mark.parametrize(("amount", "start"), [("0", "Verified"), ("1", "The variables match, but scores.txt")])
def test_call_without_words_excuses_only_the_files_that_it_can_reach(cli, amount, start):
    Path(cli.env["PYTHONPATH"], "tracker.py").write_text(TRACKER)
    setup = VOLATILE_SETUP + "import json, sys, tracker\ncheckpoint, output = 'last.pt', 'scores.txt'"
    source = program(VOLATILE + WORDLESS.replace("AMOUNT", amount), setup=setup)
    assert kill_and_continue(cli, source)["text"].startswith(start)


@pytest.mark.parametrize(("use", "code"), [("time.sleep({})", "witness-differs"),
                                           ("layer.w += {}", "witness-changed")])
def test_changed_variable_excuses_only_what_it_can_cause(cli, use, code):
    (cli.work / "train.py").write_text(program(use.format("float(os.environ['AMOUNT'])") +
                                               "\nlayer.w += 1e-3 * is_continued()"))
    cli.env["AMOUNT"] = "0.001"
    cli(*RUN, rc=-signal.SIGKILL)
    cli.env["AMOUNT"] = "0.002"
    assert continue_run(cli, "--apply")["code"] == code


EDITED = SETUP + """\
def report():
    print('reported')
def evaluate():
    return 'evaluated'
def train(start):
    for step, x in enumerate(batches(7), start):
""" + textwrap.indent(STEP + "layer.w += 1e-3 * is_continued()\n" + CUES, " " * 8) + """\
    print('trained')
def main():
    for epoch in range(2):
        train(7 * epoch)
        evaluate()
    print('finished')
    report()
main()
print('done')
"""
EDITS = {
    "after the call": ("'done'", "'end'", "witness-differs"),
    "after the loop": ("'finished'", "'end'", "witness-differs"),
    "function after the loop": ("'reported'", "'end'", "witness-differs"),
    "function in the loop": ("'evaluated'", "'end'", "witness-changed"),
    "after the inner loop": ("'trained'", "'end'", "witness-changed"),
    "import": ("def report", "import this\ndef report", "witness-changed"),
}


@pytest.mark.parametrize("name", EDITS)
def test_edit_excuses_a_difference_only_if_it_may_have_run(cli, name):
    old, new, code = EDITS[name]
    (cli.work / "train.py").write_text(EDITED)
    cli(*RUN, rc=-signal.SIGKILL)
    (cli.work / "train.py").write_text(EDITED.replace(old, new))
    assert continue_run(cli, "--apply")["code"] == code


def test_edit_after_the_loop_excuses_the_steps_of_a_later_loop(cli):
    later = ("rate = 1.0\nfor turn in range(10 ** 6):\n    layer.w += rate\n    time.sleep(0.001)\n"
             "    kill_once_witnessed(turn > 3)\n    if is_compared(): break\n")
    source = program(cues="save_if(step == 3)\n") + later
    (cli.work / "train.py").write_text(source)
    cli(*RUN, rc=-signal.SIGKILL)
    (cli.work / "train.py").write_text(source.replace("rate = 1.0", "rate = 2.0"))
    assert continue_run(cli, "--apply")["code"] == "witness-changed"


@pytest.mark.parametrize(("sampling", "start"), [
    ("random.random() + (is_continued() and step == 7 and random.random())", "Close: the first 3 "),
    ("x = x + (is_continued() and step == 7)", "Not verified: floats differ by rounding")])
def test_sampling_may_differ_after_rounding(cli, sampling, start):
    source = program(f"if is_continued(): layer.w = np.nextafter(layer.w, 9)\n{sampling}")
    assert kill_and_continue(cli, source)["text"].startswith(start)


def test_other_version_of_a_library_explains_other_floats(cli):
    (cli.work / "train.py").write_text(program("layer.w += 1e-3 * is_continued()"))
    cli(*RUN, rc=-signal.SIGKILL)
    [path] = cli.home.rglob("witness")
    path.write_text(re.sub('"numpy":"[^"]+"', '"numpy":"1.0"', path.read_text()))
    assert continue_run(cli)["text"].startswith("Not verified: numpy has changed from 1.0 to ")


def test_counter_of_a_thread_does_not_count(cli):
    setup = """\
import threading
w, loaded = 0.0, 0
def load(has_loaded, may_end):
    global loaded
    loaded += 1 + is_continued()
    has_loaded.set()
    may_end.wait()
def start():
    has_loaded = threading.Event()
    threading.Thread(target=load, args=(has_loaded, threading.Event()), daemon=True).start()
    has_loaded.wait()
"""
    source = program("if step == 5: start()\nprint(loaded)", setup=setup, step=PLAIN_STEP)
    assert kill_and_continue(cli, source)["state"] == "verified"


# TensorFlow's thread is behind the training in the first attempt, and ahead of it in the second.
KERAS_READ_AHEAD = SETUP + """\
import keras
keras.utils.set_random_seed(0)
class Batches(keras.utils.PyDataset):
    def __len__(self):
        return 16
    def __getitem__(self, index):
        time.sleep(0 if is_continued() else 0.1)
        return np.random.rand(4, 2), np.ones(4)
class Cues(keras.callbacks.Callback):
    def on_train_batch_begin(self, step, logs=None):
        time.sleep(0.1 if is_continued() else 0)
        save_if(step == 3)
        kill_if(step == 12)
model = keras.Sequential([keras.Input((2,)), keras.layers.Dense(1)])
model.compile("sgd", "mse")
model.fit(Batches(), callbacks=[Cues()], verbose=0)
"""


@pytest.mark.extended
def test_generator_that_keras_draws_from_in_a_native_thread_does_not_count(cli):
    [packages] = REPO.glob("build/venv-tensorflow/lib/*/site-packages")
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), PYTHONPATH=f"{cli.env['PYTHONPATH']}:{packages}")
    assert kill_and_continue(cli, KERAS_READ_AHEAD)["state"] == "verified"


KERAS_NAN = """\
import keras, numpy as np
model = keras.Sequential([keras.Input((2,)), keras.layers.Dense(1)])
model.compile("sgd", "mse")
model.fit(np.full((400, 2), np.nan), np.ones(400), batch_size=1, epochs=10**6, verbose=0)
"""


@pytest.mark.extended
def test_variables_of_keras_are_weights_that_confirm_a_divergence(cli):
    [packages] = REPO.glob("build/venv-tensorflow/lib/*/site-packages")
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), PYTHONPATH=f"{cli.env['PYTHONPATH']}:{packages}",
                   REITOS_STATE_AUTOSAVE="0.5")
    (cli.work / "train.py").write_text(KERAS_NAN)
    assert "loss has been nan" in cli(*RUN, "--retry", "1", rc=1, timeout=scaled(150)).err


BLOCKED_THREAD = """\
import ctypes, threading
def block():
    threading.Event().wait()
def stop_a_blocked_thread():
    thread = threading.Thread(target=block, daemon=True)
    thread.start()
    time.sleep(0.05)
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident), ctypes.py_object(SystemExit))
"""


def test_exception_for_a_blocked_thread_does_not_hang_a_traced_loop(cli):
    source = program("if step in (1, 5): stop_a_blocked_thread()", setup=BLOCKED_THREAD)
    assert kill_and_continue(cli, source)["state"] == "verified"


def test_tracing_may_stop_between_an_event_and_its_callback(cli):
    """A pending call can run at the callback's first instruction. Its error would end a healthy run."""
    (cli.work / "train.py").write_text("import sys\nfrom reitos.autosave.frames.watcher import Watcher\n"
                                       "Watcher(print, print).on_offset(sys._getframe())\nprint('done')")
    assert cli(*RUN).out == "done\n"


def test_rounding_is_close(cli):
    result = kill_and_continue(cli, program("if is_continued(): layer.w = np.nextafter(layer.w, 9)"))
    assert result["text"] == "Close: 5 repeated steps match, except for rounding, as in `layer.w`."


def test_fault_that_follows_rounding_differs(cli):
    extra = "if is_continued(): layer.w = np.nextafter(layer.w, 9) * (1 + 0.3 * (step == 7))"
    assert "repeated step 4 (step=7), `layer.w`" in kill_and_continue(cli, program(extra))["text"]


def test_equal_batches_alone_verify_nothing(cli):
    source = program(step="Layer.bias += x.sum()\n", setup="Layer.bias = 0.0")
    assert kill_and_continue(cli, source)["code"] == "witness-without-values"


@pytest.mark.parametrize("loop", ["for step, x in enumerate(batches(10 ** 9)):",
                                  "step = -1\nfor x in batches(10 ** 9):\n    step = step + 1"],
                         ids=["by position", "by count"])
@pytest.mark.parametrize("state", ["verified", "differs"])
def test_late_steps_are_compared(cli, loop, state):
    extra = f"time.sleep(0.002)\nlayer.w += 1e-3 * (is_continued() and step >= 30 and {state == 'differs'})"
    cues = "save_if(step == 3)\nkill_once_witnessed(step >= 30)\nif is_compared(): break\n"
    result = kill_and_continue(cli, program(extra, loop, cues=cues))
    assert result["state"] == state and result["steps"] > 26


EPOCHS = """\
import os, sys, time, torch
from autosave_cues import is_compared, kill_once_witnessed, save_if
weight = torch.nn.Parameter(torch.zeros(4))
optimizer = torch.optim.SGD([weight], lr=0.001)
def train(epoch):
    for batch in range(50):
        step = 50 * epoch + batch
        optimizer.zero_grad()
        fault = 0.05 * (os.path.exists("cue-kill") and step >= FAULT_FROM)  # too small to stop the run
        loss = (weight - 1 - fault).square().sum()
        loss.backward()
        optimizer.step()
        time.sleep(0.002)
        if os.path.exists("cue-kill") and step > 3 and not is_compared() and sys.gettrace() is None:
            print("untraced")
        save_if(step == 3)
        kill_once_witnessed(step >= 300)
for epoch in range(10 ** 9):
    train(epoch)
    if os.path.exists("cue-kill") and is_compared():
        break
"""


@pytest.mark.parametrize(("fault_from", "state"), [
    (299, "differs"), pytest.param(10 ** 9, "verified", marks=pytest.mark.extended)])
def test_steps_between_the_compared_ones_are_not_traced(cli, fault_from, state):
    cli.env["REITOS_PYTHON"] = str(ML_PYTHON)
    (cli.work / "train.py").write_text(EPOCHS.replace("FAULT_FROM", str(fault_from)))
    cli(*RUN, rc=-signal.SIGKILL)
    assert "untraced" in cli(*RUN).out
    [status] = run_status.read_all(cli.data)
    assert status["verification"]["state"] == state and status["verification"]["steps"] > 295


def test_count_that_depends_on_the_clock_is_no_position(cli):
    extra = "time.sleep(0.002)\nif time.time() and step > 12 and (step + is_continued()) % 2: reports += 1"
    cues = "save_if(step == 3)\nkill_once_witnessed(step >= 30)\nif is_compared(): break\n"
    loop = "step, reports = -1, 0\nfor x in batches(10 ** 9):\n    step = step + 1"
    result = kill_and_continue(cli, program(extra, loop, cues=cues))
    assert result["state"] == "verified" and result["steps"] > 26


def test_no_savepoint_replaces_one_that_is_being_verified(cli):
    (cli.work / "train.py").write_text(program("if is_continued() and step == 4: time.sleep(1)\n"
                                               "kill_if(is_continued() and step == 7, 'second kill')"))
    cli(*RUN, rc=-signal.SIGKILL)
    cli.env["REITOS_STATE_AUTOSAVE"] = "0.05"
    cli(*RUN, rc=-signal.SIGKILL)
    assert "Continuing at the end of step 3" in cli(*RUN).err


DAMAGE = "if is_continued(): layer.w -= 9"


def test_damage_stops_the_run_until_apply_overrules_that(cli):
    source = program(DAMAGE, step="try:\n" + textwrap.indent(STEP, "    ") + "except BaseException: pass\n")
    for result in kill_and_continue(cli, source, rc=1), continue_run(cli, rc=1):
        assert (result["state"], result["stopped"], result["steps"]) == ("differs", True, 4)
        assert result["text"].startswith("Stopped: in repeated step 4 (step=7), `loss` is ")
    result = continue_run(cli, "--apply")
    assert (result["state"], result["stopped"]) == ("differs", False)


def test_value_that_is_only_named_like_a_loss_stops_nothing(cli):
    source = program("cost = step / 100 + (9 if is_continued() else 1)", step=STEP.replace("loss", "spread"))
    result = kill_and_continue(cli, source)
    assert (result["state"], result["stopped"]) == ("differs", False)


def test_damage_stops_an_accepted_plan_once(cli):
    source = program().replace("0.01 *", "RATE *").replace("class Layer", "RATE = 0.01\nclass Layer")
    (cli.work / "train.py").write_text(source)
    cli(*RUN, rc=-signal.SIGKILL)
    (cli.work / "train.py").write_text(source.replace("RATE = 0.01", "RATE = 3.0"))
    assert continue_run(cli, "--apply", rc=1)["stopped"]
    assert continue_run(cli, "--apply")["code"] == "witness-changed"


def test_new_exception_is_reported_and_keeps_the_savepoint(cli):
    source = program("if is_continued() and step == 6 and first_time('error'): raise KeyError(1)")
    assert "repeated step 3 has raised KeyError" in kill_and_continue(cli, source, rc=1)["text"]
    assert continue_run(cli)["state"] == "verified"


@pytest.mark.parametrize("damage", ["missing", "other format", "cut"])
def test_witness_that_cannot_be_read(cli, damage):
    (cli.work / "train.py").write_text(program())
    cli(*RUN, rc=-signal.SIGKILL)
    [path] = cli.home.rglob("witness")
    text = path.read_text()
    path.unlink()
    if damage != "missing":
        path.write_text(text[:-20] if damage == "cut" else text.replace('"format":1', '"format":2'))
    result = continue_run(cli)
    assert (result["state"], result["steps"]) == (("verified", 4) if damage == "cut" else ("not-verified", 0))


def test_loop_without_readable_state_is_not_verified(cli):
    source = program(loop="for step in range(14):", step="count += 1\n", setup="count = 0")
    assert kill_and_continue(cli, source)["code"] == "witness-without-values"


@pytest.fixture(scope="module")
def server():
    daemon = start_daemon()
    yield daemon
    daemon.close()


def witness_notices(result):
    markers = [message["content"]["metadata"].get("reitos", {}) for message in result.of("display_data")]
    return [marker["code"] for marker in markers if marker.get("code", "").startswith("witness-")]


@pytest.mark.parametrize("magic", ["", "%%time\n"])
def test_cell_is_verified(server, magic):
    notebook = LongCellNotebook(server, f"verified{len(magic)}")
    notebook.run(SETUP)
    notebook.run_until_killed(magic + program().removeprefix(SETUP))
    assert witness_notices(notebook.run("%reitos continue")) == ["witness-verified"]
    assert notebook.value("__import__('sys').gettrace()") == "None"
    assert "has continued. Verified: 5 repeated steps match." in notebook.run("%reitos status").text
    status = notebook.server.api("GET", f"reitos/api/kernels/{notebook.kid}/status", expect=200).json()
    assert status["report"]["verification"]["state"] == "verified"
    notebook.close()


def test_damaged_cell_is_stopped(server):
    notebook = LongCellNotebook(server, "damaged")
    notebook.run(SETUP)
    notebook.run_until_killed(program(DAMAGE).removeprefix(SETUP))
    stopped = notebook.run("%reitos continue", status="error")
    assert witness_notices(stopped) == ["witness-differs", "witness-damage"]
    assert [message["content"]["ename"] for message in stopped.of("error")] == ["RunStopped"]
    assert "has continued, and was stopped. Stopped: in repeated step 4" in notebook.run("%reitos status").text
    assert "done" in notebook.run("%reitos continue --apply").text
    notebook.close()


def test_paused_cell_repeats_no_steps_and_says_so(server):
    notebook = LongCellNotebook(server, "paused")
    notebook.run(SETUP)
    notebook.run(program(cues="if step == 3: pause_now()\n").removeprefix(SETUP), status="error")
    assert witness_notices(notebook.run("%reitos continue")) == ["witness-not-needed"]
    notebook.close()


def test_excluded_variable_is_not_recorded(server):
    notebook = LongCellNotebook(server, "excluded")
    notebook.run(f"{SETUP}layer.hidden = private = np.ones(3)")
    notebook.run("%reitos exclude private")
    notebook.run_until_killed(program().removeprefix(SETUP))
    texts = [path.read_text() for path in Path(server.data).rglob("witness")]
    assert any('".w"' in text for text in texts)
    assert not any(word in text for text in texts for word in ("private", "hidden"))
    notebook.close()


def test_forgetting_a_variable_erases_its_samples(server):
    notebook = LongCellNotebook(server, "forgotten")
    notebook.run(f"{SETUP}hoard = np.ones(3)")
    notebook.run_until_killed(program("hoard += 1").removeprefix(SETUP))

    def has_samples():
        return any("hoard" in path.read_text() for path in Path(server.data).rglob("witness"))

    assert has_samples()
    notebook.run("%reitos forget hoard --force")
    assert not has_samples()
    notebook.close()


def test_loop_that_only_waits_is_not_compared(cli):
    """The first attempt waits in step 3, and the second only in step 5."""
    setup = ("polls = [0]\ndef is_ready():\n    save_if(step == 3)\n    polls[0] += 1\n"
             "    return step != (5 if is_continued() else 3) or polls[0] % 20 == 0\n")
    waiting = "while not is_ready():\n    assert step < 99\n    time.sleep(0.001)"
    (cli.work / "train.py").write_text(program(waiting, setup=setup, cues="kill_if(step == 9)\n"))
    cli(*RUN, rc=-signal.SIGKILL)
    notices = cli(*RUN).err
    assert "Not verified" in notices and "Differs" not in notices
