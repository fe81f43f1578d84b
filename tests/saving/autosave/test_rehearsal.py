"""A long run learns whether it is protected: by a rehearsal, or by a notice that it has no savepoint."""

import json
import re
import select
import socket
import struct
from contextlib import closing
from pathlib import Path

import pytest
from cli import PYTHON, Cli
from jupyter_ws import Result
from long_cells import LongCellNotebook, start_daemon
from older_isolation import each_version, simulate
from waiting import scaled, wait_until

REPO = Path(__file__).resolve().parents[3]
ML_PYTHON = REPO / "build/venv-ml/bin/python"
ENV = {"REITOS_STATE_AUTOSAVE": "0.3"}
LIBRARY = '''
import os, socket, subprocess, time
from reitos.autosave import service
from reitos.state.common.timers import timers
timers.set(rehearsal_after_s=1e6, overdue_min_s=1e6)

def goes_on(name="stop"):
    execution = service._active.execution
    if vars(execution).setdefault("before_loop", execution.last_name) != execution.last_name:
        timers.set(rehearsal_after_s=0)  # no savepoint of the set-up is rehearsed
    time.sleep(0.02)
    return not os.path.exists(name)

def count_trials():
    """Returns how many rehearsals of this attempt have ended, are running or are due."""
    rehearsals = service._active.rehearsals
    rehearsals._not_before = 0
    return (rehearsals._is_wanted() or rehearsals._running is not None) + rehearsals._count

def until_saved(count):
    """Returns an iterator that ends after this many savepoints of its loop."""
    return iter(Savepoints(count), False)

class Savepoints:
    def __init__(self, count):
        self.count, self.name = count + 1, None
    def __call__(self):
        name, self.name = self.name, service._active.execution.last_name
        self.count -= name != self.name
        return goes_on() and self.count > 0

class Table(dict):
    def __init__(self, name):
        self.name = name
    def __reduce__(self):
        return Table, (), vars(self)

class Loading(dict):
    """Runs its code when it is loaded, and hides the cause of any error."""
    def __init__(self, code):
        self.code = code
    def __reduce__(self):
        return Loading, ('',), self.code
    def __setstate__(self, code):
        self.code = code
        try:
            exec(self.code)
        except OSError:
            raise TypeError("no") from None
'''
LOOP = "while things.goes_on():\n    id(value)\n"


def verdicts(data):
    files = Path(data).glob("protection/" + "?" * 16)
    return [json.loads(file.read_text()) for file in files]


def await_outcomes(data, count=1):
    def read():
        return [each for each in verdicts(data) if each["version"]]

    wait_until(lambda: len(read()) == count, "the rehearsal", scaled(900))
    return read()


def notices(result):
    return [each["content"]["metadata"]["reitos"] for each in result.of("display_data")]


@pytest.fixture
def nb():
    with closing(start_daemon({**ENV, "REITOS_CONTINUE": "restore"}, preload="json")) as daemon:
        notebook = LongCellNotebook(daemon, "a")
        notebook.library = Path(daemon.env["PYTHONPATH"], "things.py")
        notebook.library.write_text(LIBRARY)
        notebook.run("import os, subprocess, things")
        yield notebook


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        site = made.home / "site-packages"
        site.mkdir()
        (site / "things.py").write_text(LIBRARY)
        made.env.update(ENV, PYTHONPATH=str(site))
        yield made


def await_status(nb, **expected):
    def has_it():
        try:
            return expected.items() <= (nb.running() or {}).get("protection", {}).items()
        except ValueError:  # the kernel is writing it
            return False

    wait_until(has_it, f"the status {expected}")


def rehearse(cli, script, command=("train.py",), count=1):
    """Returns the verdicts, and the standard error of the run, which must succeed."""
    (cli.work / "train.py").write_text(f"import os, things\n{script}")
    process = cli.start("run", "--resume", *command)
    try:
        found = await_outcomes(cli.data, count)
    finally:
        (cli.work / "stop").touch()
        errors = process.communicate(timeout=scaled(120))[1]
        print(errors)
    assert process.returncode == 0, errors
    return found, errors


def test_a_new_kind_that_does_not_load_withdraws_the_offer_until_it_is_fixed(nb):
    pid = nb.pid()
    request = nb.c.execute_async(f"while things.goes_on('next'): pass\nvalue = things.Table('a')\n{LOOP}")
    await_status(nb, state="checked")
    (nb.folder / "next").touch()
    await_status(nb, state="failed")
    wait_until(lambda: any(each["autosave"].get("protection", {}).get("state") == "failed"
                           for each in nb.autosaves()), "a savepoint with the verdict")
    nb.kill(pid)
    result = Result(nb.c.collect(request))
    [notice] = [each for each in notices(result) if each.get("code") == "check-failed"]
    assert notice["fields"]["why"]["fields"]["name"] == "value"
    assert "%reitos continue" not in str(result.of("error"))
    command = re.search("`(%reitos continue \\d+)` tries again", nb.text("%reitos status"))[1]
    nb.run(command, "error")
    nb.library.write_text(LIBRARY.replace("self, name)", "self, name='')"))
    nb.kill(nb.pid())
    (nb.folder / "stop").touch()
    nb.run(f"{command} --apply")
    assert nb.value("value.name") == "'a'"


@pytest.mark.parametrize("is_killed, trials", [(True, "0"), (False, "1")])
def test_only_a_continuation_in_a_new_kernel_stands_in_for_the_trial(nb, is_killed, trials):
    nb.run("%env REITOS_PROTECTION_CHECKS=off")  # so the first attempt has none
    stop = "kill_if(i == 2)" if is_killed else "assert i != 2 or os.path.exists('fixed')"
    cell = f"for i in range(6): save_if(i in (1, 3), i); {stop}\ntrials = things.count_trials()"
    if is_killed:
        nb.run_until_killed(cell)
    else:
        nb.run(cell, "error")
    (nb.folder / "fixed").touch()
    nb.run("%reitos continue")
    assert nb.value("trials") == trials


def test_a_failed_continuation_is_not_offered_again(nb):
    nb.run("%env REITOS_PROTECTION_CHECKS=off")
    nb.run_until_killed("value = things.Table('a')\n"
                        "for i in range(4): save_if(i == 1); kill_if(i == 3); id(value)")
    assert "to resume it" in nb.text("%reitos status")
    nb.run("%reitos continue", "error")
    assert "tries again" in nb.text("%reitos status")


def test_each_cause_of_a_blocked_cell_gets_one_notice(nb):
    nb.run("os.mkfifo('first'); os.mkfifo('second')")
    request = nb.c.execute_async("things.timers.set(overdue_min_s=0)\n"
                                 "subprocess.run(['cat', 'first'])\nos.open('second', os.O_RDONLY)")
    for pipe, code in ("first", "waiting-for-program"), ("second", "not-in-loop"):
        await_status(nb, state="unprotected", code=code)
        (nb.folder / pipe).write_text("")
    causes = [each["fields"]["why"]["code"] for each in notices(Result(nb.c.collect(request)))]
    assert len(causes) == 2 and "waiting-for-program" in causes


def test_a_cell_has_the_verdict_of_its_program(nb):
    (nb.folder / "train.py").write_text(f"import things\nvalue = things.Table('a')\n{LOOP}")
    request = nb.c.execute_async(f"!{PYTHON} train.py")
    await_status(nb, state="failed", code="needed-variable-not-restored")
    (nb.folder / "stop").touch()
    nb.c.collect(request)


def test_inexact_is_not_proposed_if_a_library_needs_the_lost_state(nb):
    nb.library.with_name("tracker.py").write_text(
        "import socket\nlink = None\ndef init():\n    global link\n    link = socket.socket()\n"
        "def log():\n    link.fileno()\n")
    nb.library.with_name("coach.py").write_text(
        "import tracker\nclass Coach:\n    def __init__(self):\n        self.tracker = tracker\n"
        "        tracker.init()\n    def step(self):\n        self.tracker.log()\n")
    nb.run("import coach\nnet = coach.Coach()")
    nb.run_until_killed("for i in range(4): save_if(i == 1); kill_if(i == 3); net.step()")
    refusal = nb.run("%reitos continue", "error").text
    assert "library state tracker.link" in refusal and "--inexact" not in refusal


def test_a_script_does_not_notice_its_rehearsal(cli):
    (cli.work / "own.py").write_text("open('imports', 'a').write('x')\nclass Model: pass")
    (cli.work / "kept").touch()
    [verdict], errors = rehearse(cli, """import own, signal
signal.signal(signal.SIGCHLD, lambda *_: os._exit(3))
def train(*values):
    with open("log", "w") as log:
        log.write("start")
        while things.goes_on():
            id(values)
            try:
                os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                continue
            os._exit(4)
train(own.Model(), things.Loading("os.remove('kept'); open('log', 'w')"))""")
    assert (verdict["state"], errors) == ("checked", "")
    assert [(cli.work / name).read_text() for name in ("imports", "log", "kept")] == ["x", "start", ""]
    assert not verdicts(cli.data)


def test_each_run_of_a_script_is_rehearsed(cli):
    for _ in range(2):
        (cli.work / "stop").unlink(missing_ok=True)
        [verdict], _ = rehearse(cli, f"value = {{}}\n{LOOP}")
        assert verdict["state"] == "checked"
    assert (cli.data / "run/scripts.log").read_text().count("rehearsal of version") == 2


def test_a_new_class_of_the_standard_library_gets_no_second_trial(cli):
    (cli.work / "train.py").write_text("""import fractions, things
value = savepoints = things.until_saved(2)
while things.goes_on() and not things.service._active.rehearsals._count:
    id(value)
value = fractions.Fraction(1, 3)
for _ in savepoints:
    id(value)
print(things.count_trials())""")
    assert cli("run", "--resume", "train.py").out == "1\n"


@pytest.mark.parametrize("later, trials", [("None", 0), ("things.Loading('')", 1)])
def test_a_continued_script_gets_a_trial_only_for_a_class_that_it_has_not_loaded(cli, later, trials):
    (cli.work / "train.py").write_text(f"""import os, things
class Model: pass
value = Model()
for _ in things.until_saved(2):
    id(value)
if not things.service._active.execution.continued_from:
    things.service._active._queue.wait_until_durable(things.service._active._queue.seq, 120)
    os.kill(os.getpid(), 9)
value.part = {later}
for _ in things.until_saved(2):
    id(value)
print(min(things.count_trials(), 1))""")
    killed = cli.start("run", "--resume", "train.py")
    killed.communicate(timeout=scaled(120))
    result = cli("run", "--resume", "train.py")
    assert "Continuing" in result.err and result.out == f"{trials}\n"


@pytest.mark.parametrize("code", [
    "socket.socket(socket.AF_UNIX).connect('own.sock')",
    "raise RuntimeError('No CUDA GPUs are available')",
    "type('Config', (), {'has': os.access})().has('.', 0)",  # only the sandbox's becomes a method
    *(pytest.param(code, marks=pytest.mark.extended)
      for code in ("open('rotated')", "assert os.path.exists('rotated')", "raise MemoryError", "os._exit(1)")),
])
def test_what_the_rehearsal_may_have_caused_is_no_failure(cli, code):
    [verdict], _ = rehearse(cli, f"value = things.Loading({code!r})\n{LOOP}")
    assert verdict["state"] == "unchecked"
    assert verdict["why"]["code"] in ("check-inconclusive", "check-lacked-gpu", "check-died")
    assert ("lacked the GPU" in verdict["why"]["text"]) == ("CUDA" in code)


def test_an_error_about_a_memoryview_is_no_lack_of_memory(cli):
    [verdict], _ = rehearse(cli, f"value = things.Loading(\"memoryview(b'').cast('=f')\")\n{LOOP}")
    assert (verdict["why"]["code"], verdict["way"]) == ("restoring-fails", "rebuild")


def rehearse_native_code(cli, system):
    """Returns the verdict on a value whose loading empties and removes a file, and connects to a server."""
    cli.env.update(system)
    (cli.work / "kept").write_text("kept")
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = struct.pack("H", 2) + struct.pack("!H4B8x", server.getsockname()[1], 127, 0, 0, 1)
        code = ("import ctypes; c = ctypes.CDLL(None); c.truncate(b'kept', None); c.unlink(b'kept'); "
                f"c.connect(c.socket(2, 1, 0), {address}, 16)")
        [verdict], _ = rehearse(cli, f"value = things.Loading({code!r})\n{LOOP}")
        assert select.select([server], [], [], 0)[0] == []
    assert (cli.work / "kept").read_text() == "kept"
    return verdict


@pytest.mark.parametrize("version", each_version(0, 2))
def test_native_code_changes_nothing_on_simulated_landlock(cli, version):
    assert rehearse_native_code(cli, simulate(version))["state"] == "checked"


def test_no_rehearsal_on_a_simulated_system_that_cannot_protect_files(cli):
    assert rehearse_native_code(cli, simulate(0, "namespaces"))["why"]["code"] == "check-lacks-sandbox"


def test_a_local_variable_that_does_not_load_is_a_failure(cli):
    cli.env["REITOS_CONTINUE"] = "restore"
    [verdict], _ = rehearse(cli, "def main(value):\n    while things.goes_on(): id(value)\n"
                                 "main(things.Table('a'))")
    assert verdict["state"] == "failed" and verdict["why"]["fields"]["name"] == "value in main()"


def test_a_rehearsal_ends_with_a_run_that_is_killed(cli):
    (cli.work / "train.py").write_text(f"import things\nvalue = things.Loading('while 1: pass')\n{LOOP}")
    folder = cli.data / "run/rehearsal"
    with cli.start("run", "--resume", "train.py") as process:
        try:
            wait_until((folder / "upper").exists, "the rehearsal to start")
        finally:
            process.kill()
    wait_until(lambda: not folder.exists(), "the rehearsal to end")


TRAININGS = {
    "trainer": """import torch, transformers as t
class Stop(t.TrainerCallback):
    def on_step_end(self, args, state, control, **others):
        control.should_training_stop = not things.goes_on()
model = t.GPT2LMHeadModel(t.GPT2Config(vocab_size=8, n_embd=4, n_layer=1, n_head=1))
rows = [{"input_ids": torch.arange(4), "labels": torch.arange(4)}] * 8000
options = t.TrainingArguments("out", max_steps=10**6, report_to="tensorboard", dataloader_num_workers=1,
                              disable_tqdm=True)
t.Trainer(model, options, train_dataset=rows, callbacks=[Stop()]).train()""",
    "lightning": """import lightning, torch
class Model(lightning.LightningModule):
    def training_step(self, batch):
        self.trainer.should_stop = not things.goes_on()
        return self.layer(batch).sum()
    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters())
model = Model()
model.layer = torch.nn.Linear(2, 1)
loader = torch.utils.data.DataLoader(torch.ones(1000, 2), num_workers=1)
lightning.Trainer(max_epochs=1000, enable_progress_bar=False).fit(model, loader)""",
    "keras": """os.environ["KERAS_BACKEND"] = "torch"
import keras, numpy
class Stop(keras.callbacks.Callback):
    def on_epoch_end(self, epoch, logs=None):
        self.model.stop_training = not things.goes_on()
model = keras.Sequential([keras.layers.Dense(1)])
model.compile("adam", "mse")
model.fit(numpy.ones((8, 2)), numpy.ones(8), epochs=10**6, verbose=0,
          callbacks=[Stop(), keras.callbacks.CSVLogger("log.csv")])""",
}


@pytest.mark.extended
@pytest.mark.parametrize("name", TRAININGS)
def test_ordinary_trainings_are_checked(cli, name):
    cli.env.update(REITOS_PYTHON=str(ML_PYTHON), OMP_NUM_THREADS="1")
    if name == "keras":
        [packages] = REPO.glob("build/venv-trainers/lib/*/site-packages")
        cli.env["PYTHONPATH"] += f":{packages}"
    [verdict], _ = rehearse(cli, TRAININGS[name])
    print(verdict, (cli.data / "run/scripts.log").read_text())
    assert verdict["state"] == "checked", verdict


@pytest.mark.extended
def test_each_rank_is_checked_without_its_peers(cli):
    command = "--", ML_PYTHON, "-m", "torch.distributed.run", "--standalone", "--nproc-per-node=2"
    found, _ = rehearse(cli, """import torch, torch.distributed as dist
dist.init_process_group("gloo")
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(2, 2))
goes_on = torch.ones(1)
while goes_on:
    model(torch.ones(2)).sum().backward()
    dist.broadcast(goes_on.fill_(things.goes_on()), 0)
dist.destroy_process_group()""", (*command, "train.py"), count=2)
    assert [each["state"] for each in found] == ["checked"] * 2, found
