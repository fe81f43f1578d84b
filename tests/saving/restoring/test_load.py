"""reitos.load() and `%reitos restore` take variables out of a version, with the globals that they read."""

import os
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from cli import BUILD, PYTHON, REPO, Cli
from long_cells import CUES, LongCellNotebook, install_cues, start_daemon
from waiting import DEADLINE, scaled, wait_until

MODEL = """import socket, xml.dom.minidom
SCALE, unread, sock = 3, "unread", socket.socket()
def shift(x): return x + OFFSET[0]
class Layer:
    def __call__(self, x): return shift(x * SCALE)
    def __hash__(self): return SEED
class Model:
    def __init__(self): self.layers, self.offset = {Layer()}, OFFSET
    def predict(self, x): return sum(layer(x) for layer in self.layers)
    def document(self): return xml.dom.minidom.parseString("<a/>").firstChild.tagName
SEED, OFFSET = 7, [1]
model = Model()
def send(): sock.send(b"")
"""
TRAIN = f"""import contextlib, os, shutil, tempfile
import helper
{CUES}
RATE = 2
class Model:
    weight = 0
    def predict(self, x): return self.weight * x * RATE + helper.bias
class Lock:
    def __del__(self): os.remove("lock")
@contextlib.contextmanager
def scratch():
    os.mkdir("scratch")
    try:
        yield
    finally:
        shutil.rmtree("scratch")
def train(model, step):
    with scratch(), open("log.txt", "w") as log, tempfile.TemporaryDirectory(dir="."):
        with tempfile.NamedTemporaryFile(dir="."):
            for step in range(step, 8):
                model.weight += 1
                print(step, file=log, flush=True)
                save_if(step == 2)
                kill_if(step == 4)
    return step
def main():
    model, lock, step, helper.bias = Model(), Lock(), 0, 100
    open("lock", "w").close()
    train(model, step)
    print(model, lock, step)
main()
"""
PRELUDE = """import reitos, warnings
warnings.showwarning = lambda text, *_: print("warning:", text)
def fails(source, name):
    try:
        reitos.load(source, name)
    except (LookupError, RuntimeError) as error:
        print(type(error).__name__, error)
"""


def run_python(code, folder, data, python=PYTHON):
    env = {"PATH": os.environ["PATH"], "HOME": str(folder), "PYTHONPATH": str(BUILD / "python"),
           "REITOS_DATA": str(data), "PYTHONDONTWRITEBYTECODE": "1"}
    done = subprocess.run([python, "-c", PRELUDE + code], cwd=folder, env=env, capture_output=True, text=True,
                          timeout=scaled(120), check=False)
    assert done.returncode == 0 and not done.stderr, done.stderr
    return done.stdout.splitlines()


def contents(folder):
    return {path: path.is_file() and path.read_bytes() for path in Path(folder).rglob("*")}


@pytest.fixture(scope="module")
def daemon():
    with closing(start_daemon(preload="json")) as started:
        yield started


@pytest.fixture
def cli():
    with closing(Cli()) as made:
        made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
        yield made


@pytest.fixture(scope="module")
def trained(daemon):
    with closing(LongCellNotebook(daemon, "trained")) as notebook:
        notebook.run(MODEL)
        notebook.run("%reitos tag first")
        notebook.run("SCALE = 5")
        notebook.calm(compared=False)
        yield notebook


def test_a_process_loads_a_variable_with_its_globals(daemon, trained):
    log = trained.log()
    lines = run_python("""
SCALE = 10
before = dict(globals())
print(reitos.load("a.ipynb:first", "model").predict(4), reitos.load("a.ipynb", "SCALE"))
model = reitos.load("a.ipynb", "model")
own = model.predict.__globals__, next(iter(model.layers)).__call__.__globals__
print(model.predict(4), model.document(), own[1]["OFFSET"] is model.offset, "unread" in own[0])
print(SCALE, sorted(globals().keys() - before.keys()))
reitos.load("a.ipynb", "send")
fails("a.ipynb", "sock")
fails("a.ipynb", "modle")
fails("a.ipynb:99", "model")
fails("b.ipynb", "model")
fails("nothing.py", "model")
""", trained.folder, daemon.data)
    assert lines[:3] == ["13 5", "21 a True False", "10 ['before', 'model', 'own']"]
    warning, unsaved, misspelt, version, notebook, script = lines[3:]
    assert warning.startswith("warning: send") and "sock (socket" in warning
    assert unsaved.startswith("RuntimeError Cannot load sock") and "socket" in unsaved
    assert misspelt.startswith("LookupError Cannot load modle") and "Model, SEED, OFFSET, model" in misspelt
    assert "no version 99" in version and "first, " in version
    assert "b.ipynb" in notebook and "nothing.py is not a file" in script
    assert trained.log() == log


LARGE = """import helper
unread, table, helper.bias = bytes(range(256)) * (1 << 15), bytearray(b"t") * (2 << 20), 100
holder = {"table": table}
class Reader:
    def read(self): return len(holder["table"]) + helper.bias
    def __del__(self, say=print): say("finalized")
reader, rate = Reader(), 0.5
reader.tool = helper.Tool()
"""
COUNT_COPIES = """import os, reitos.loading
run_command = reitos.loading._run_command
def count(verb, *arguments, **options):
    result = run_command(verb, *arguments, **options)
    if verb == "export":
        print(os.fstat(options["output"].fileno()).st_size >> 20, "MiB")
    return result
reitos.loading._run_command = count
"""


def test_large_variables_are_copied_only_if_they_are_needed(daemon):
    with closing(LongCellNotebook(daemon, "large")) as notebook:
        Path(notebook.folder, "helper.py").write_text("bias = 0\nclass Tool: pass\n")
        notebook.run(LARGE)
        notebook.calm(compared=False)
        lines = run_python(COUNT_COPIES + """
print(reitos.load("a.ipynb", "rate"))
print(len(reitos.load("a.ipynb", "holder")["table"]))
reader = reitos.load("a.ipynb", "reader")
import gc
gc.collect()
print(reader.read(), flush=True)
os._exit(0)
""", notebook.folder, daemon.data)
    # The reader's code reads a variable that the first copy lacks.
    assert lines == ["0 MiB", "0.5", "2 MiB", str(2 << 20), "0 MiB", "10 MiB", str((2 << 20) + 100)]


def test_a_restored_variable_keeps_the_globals_of_its_notebook(daemon, trained):
    with closing(LongCellNotebook(daemon, "other")) as other:
        pid = int(other.text("import os, reitos; SCALE = 10; print(os.getpid())"))
        said = other.text("%reitos restore ../trained/a.ipynb:first model")
        assert "own copies of that notebook's OFFSET, SCALE, SEED." in said
        other.run("latest = reitos.load('../trained/a.ipynb', 'model'); model.offset[0] = 2")
        other.calm()
        other.kill(pid)
        values = other.value("model.predict(4), latest.predict(4), SCALE, 'OFFSET' in dir()")
        assert values == "(14, 21, 10, False)"
        refusal = other.run("%reitos restore ../trained/a.ipynb:first absent", "error").reply["evalue"]
        assert "no such variable" in refusal and "model" in refusal


def test_a_global_that_has_changed_is_named(daemon):
    with closing(LongCellNotebook(daemon, "own")) as notebook:
        notebook.run(MODEL)
        notebook.run("%reitos tag first")
        notebook.run("SCALE = 5; unread = 0")
        assert "have changed since: SCALE." in notebook.text("%reitos restore first model")
        assert "changed since" not in notebook.text("%reitos restore first model SCALE")
        assert notebook.value("model.predict(4)") == "13"


def test_a_local_variable_of_a_cell(daemon):
    with closing(LongCellNotebook(daemon, "local")) as notebook:
        notebook.run("data = list(range(100_000))\ndef fit(rows=data):\n    copy, seen = rows[:], []\n"
                     "    for i in range(9):\n        seen.append(i)\n"
                     "        save_if(i == 2)\n        assert i < 4\n    return seen")
        notebook.run("fit()", "error")
        notebook.calm(compared=False)
        version = wait_until(notebook.autosaves, "the savepoint")[0]["version"]
        lines = run_python(f"print(reitos.load('a.ipynb:{version}', 'fit.seen'))\n"
                           "print(reitos.load('a.ipynb', 'seen'))\n"
                           f"print(len(reitos.load('a.ipynb:{version}', 'rows')))\n"
                           f"fails('a.ipynb:{version}', 'copy')", notebook.folder, daemon.data)
        assert lines[0] == lines[2] == "[0, 1, 2]" and "taken from the last savepoint" in lines[1]
        assert lines[3] == "100000" and "fit() no longer needed it" in lines[4]
        notebook.run(f"%reitos restore {version} fit.seen")
        assert notebook.value("seen") == "[0, 1, 2]"


def test_a_local_socket_does_not_hide_the_model(daemon):
    with closing(LongCellNotebook(daemon, "local_socket")) as notebook:
        notebook.run("import socket\ndef fit():\n    link, model = socket.socket(), []\n"
                     "    for i in range(9):\n        model.append(i); link.fileno()\n"
                     "        save_if(i == 2)\n        assert i < 4")
        notebook.run("fit()", "error")
        notebook.calm(compared=False)
        version = wait_until(notebook.autosaves, "the savepoint")[0]["version"]
        lines = run_python(f"print(reitos.load('a.ipynb:{version}', 'model'))\n"
                           f"fails('a.ipynb:{version}', 'link')", notebook.folder, daemon.data)
        warning, model, link = lines
        assert model == "[0, 1, 2]" and "could not be saved: fit.link (socket)" in warning
        assert link.startswith("RuntimeError Cannot load link") and "socket" in link


def test_a_killed_script_gives_its_locals_and_no_file_changes(cli):
    (cli.work / "train.py").write_text(TRAIN)
    (cli.work / "helper.py").write_text("bias = 0\n")
    cli("run", "train.py", "--resume", rc=-9)
    wait_until(lambda: not cli.processes(), "the end of the store's process", DEADLINE)
    before = contents(cli.work), contents(cli.data / "store")
    lines = run_python("""
print(reitos.load("work/train.py", "model").predict(1), reitos.load("work/train.resume", "main.step"))
import helper
helper.bias = 0
print(reitos.load("work/train.py", "train.model").predict(1))
fails("work/train.py", "step")
fails("work/train.py", "log")
fails("work/train.py", "modle")
fails("work/helper.py", "bias")
""", cli.home, cli.data)
    assert (contents(cli.work), contents(cli.data / "store")) == before
    assert (lines[0], lines[2]) == ("106 0", "6") and "were not set: helper.bias" in lines[1]
    ambiguous, file, misspelt, no_run = lines[3:]
    assert "use main.step or train.step" in ambiguous and "open file" in file
    assert "RATE" in misspelt and "main.model" in misspelt and "no unfinished run" in no_run


def test_adapters_can_be_imported_first(tmp_path):
    code = "from reitos.adapters import Adapter\nprint(Adapter.__name__)\nfails('a.ipynb', 'x')\n"
    name, failure, function = run_python(code + "print(reitos.state.save.__name__)", tmp_path, tmp_path)
    assert (name, function) == ("Adapter", "save") and "no saved versions" in failure


@pytest.mark.extended
def test_a_pytorch_model_is_taken_from_a_training_loop(cli):
    python = REPO / "build/venv-ml/bin/python"
    cli.env["REITOS_PYTHON"] = str(python)
    (cli.work / "train.py").write_text(f"""{CUES}
import torch, torch.nn.functional as F
from tqdm import tqdm
TEMPERATURE = 0.5
class Block(torch.nn.Linear):
    def forward(self, x): return F.relu(super().forward(x)) / TEMPERATURE
def main():
    model = torch.nn.Sequential(Block(4, 8), torch.nn.BatchNorm1d(8), torch.nn.Linear(8, 1))
    optimizer = torch.optim.Adam(model.parameters())
    for step, x in enumerate(tqdm(torch.utils.data.DataLoader(torch.randn(32, 4), 4, shuffle=True))):
        optimizer.zero_grad()
        model(x).square().mean().backward()
        optimizer.step()
        print(model.eval()(torch.ones(1, 4)).item(), flush=True)
        model.train()
        save_if(step == 2)
        kill_if(step == 4)
main()
""")
    printed = cli("run", "train.py", "--resume", rc=-9, timeout=scaled(120)).out.splitlines()
    lines = run_python("model = reitos.load('train.py', 'model')\nimport torch\n"
                       "print(model.eval()(torch.ones(1, 4)).item())", cli.work, cli.data, python)
    assert lines == [printed[2]]
