"""A script takes new settings by running its set-up again, which changes nothing else."""

import json
import os
import select
import signal
import socket
import socketserver
import tempfile
import threading

import pytest
import run_status
from cli import REPO, Cli
from cuda_double import ML_PYTHON, CudaDouble
from long_cells import CUES, install_cues
from older_isolation import each_version, simulate
from waiting import DEADLINE, wait_until

RUN = "run", "train.py", "--resume"
CLASSES = f"""{CUES}
class Batches:
    def __init__(self, size):
        self.size = size
"""
LOOP = """
sizes = []
for epoch in range(4):
    sizes.append(batches.size)
    save_if(epoch == 1); kill_if(epoch == 2)
print(sizes)
"""


class Project:
    def __init__(self):
        self.cli = Cli()
        self.work = self.cli.work
        self.cli.env.update(PYTHONPATH=install_cues(self.cli.home), REITOS_STATE_AUTOSAVE="1000000",
                            PYTHONDONTWRITEBYTECODE="1")

    def start(self, script, *arguments):
        (self.work / "train.py").write_text(script)
        self.cli(*RUN, "--", *arguments, rc=-signal.SIGKILL)

    def edit(self, old, new, name="train.py"):
        text = (self.work / name).read_text()
        assert old in text
        (self.work / name).write_text(text.replace(old, new))

    def plan(self, *arguments):
        """Returns the verdict and the note's codes of each line, by name."""
        shown = self.cli(*RUN, "--dry-run", "--json", "--", *arguments)
        return {line["name"]: f"{line['verdict']} {json.dumps(line['note'])}"
                for line in json.loads(shown.out)["changes"]}

    def finish(self, word, *arguments, rc=0):
        return self.cli(*RUN, "--", *arguments, env={**self.cli.env, "REITOS_CONTINUE": word}, rc=rc)

    def files(self):
        return {path: path.is_file() and path.read_bytes() for path in self.work.rglob("*")}


@pytest.fixture
def project():
    made = Project()
    yield made
    made.cli.close()


BUSY = """
import datetime, glob, os, pathlib, random, shutil, socket, sqlite3, subprocess, sys, tempfile, time, uuid
print("setting up")
shutil.rmtree("old", ignore_errors=True)
assert not os.path.exists("old")
os.makedirs("old/inner")
os.mkdir("once")
with open("log.txt", "a") as log:
    log.write("started")
folder = pathlib.Path("runs", datetime.datetime.now().strftime("%M%S%f"))
(folder / "part").mkdir(parents=True)
(folder / "part/a.txt").write_text("a")
os.rename(folder / "part", folder / "whole")
shutil.copy2(folder / "whole/a.txt", folder / "b.txt")
assert sorted(path.name for path in folder.rglob("*")) == ["a.txt", "b.txt", "whole"]
home = os.getcwd()
os.chdir(folder)
assert os.getcwd() == f"{home}/{folder}" and glob.glob("*/*") == ["whole/a.txt"]
os.remove("b.txt")
assert os.listdir() == ["whole"]
os.chdir(home)
sqlite3.connect("runs.db").execute(f"create table t{folder.name} (a)").connection.close()
os.system("echo a >> commands.txt")
subprocess.run("echo b >> commands.txt", shell=True, check=True)
with socket.socket(type=socket.SOCK_DGRAM) as line:
    line.sendto(b"started", ("127.0.0.1", int(sys.argv[1])))
del line, log
noise = [time.time(), time.perf_counter(), uuid.uuid4().hex, random.random(), random.Random().random(),
         time.thread_time(), os.getpid(), tempfile.mktemp(), list({"a", "b", "c", "d"})]
batches = Batches(64)
"""


def test_set_up_has_no_side_effects_and_no_noise(project):
    with socket.socket(type=socket.SOCK_DGRAM) as tracker:
        tracker.bind(("127.0.0.1", 0))
        port = str(tracker.getsockname()[1])
        project.start(CLASSES + BUSY + LOOP + "len(noise)", port)
        assert tracker.recv(99, socket.MSG_DONTWAIT) == b"started"
        project.edit("Batches(64)", "Batches(32)")
        before = project.files()
        assert [name for name in project.plan(port) if not name.startswith("line ")] == ["batches.size"]
        assert project.files() == before
        assert project.finish("apply", port).out == "[64, 64, 32, 32]\n"
        with pytest.raises(BlockingIOError):
            tracker.recv(99, socket.MSG_DONTWAIT)


def test_edited_module_new_lines_and_library_settings(project):
    (project.work / "config.py").write_text(
        "import types\nSIZE = 64\nshared = types.SimpleNamespace(size=SIZE)")
    project.start(CLASSES + "import config, os, sys\nbatches = Batches(config.SIZE // 2)\n"
                  "held = [config.shared]" + LOOP)
    project.edit("64", "8", "config.py")
    project.edit("sizes = []", "sizes = []\nos.makedirs('out')\nsys.setrecursionlimit(1234)\nlast = Batches(7)")
    project.edit("print(sizes)", "print(sizes, last.size, held[0].size, config.SIZE, "
                                 "os.listdir('out'), sys.getrecursionlimit())")
    assert project.finish("apply").out == "[32, 32, 4, 4] 7 8 8 [] 1234\n"


OPTIONS = """import csv, decimal, sys
def configure(precision):
    decimal.getcontext().prec = precision
digits = int(sys.argv[1])
configure(digits)
csv.field_size_limit(digits)
batches = Batches(64)"""


def test_library_wide_option_gets_its_new_value_or_is_named(project):
    project.start(CLASSES + OPTIONS + LOOP + "print(decimal.Decimal(1) / 3)", "2")
    plan = project.plan("4")
    assert "set-up-sets-option" in plan["decimal: prec"]
    assert "library-has-old-value" in plan["csv.field_size_limit(digits)"]
    assert project.finish("apply", "4").out.endswith("\n0.3333\n")


REGISTERS_AND_MOVES = """
import contextlib, ctypes, os, pathlib, struct, subprocess, tempfile
with contextlib.suppress(PermissionError):
    subprocess.run(["bash", "-c", "echo new >/dev/tcp/127.0.0.1/PORT"], capture_output=True)
with contextlib.suppress(PermissionError):
    os.waitpid(os.posix_spawnp("bash", ["bash", "-c", "echo new >/dev/tcp/127.0.0.1/PORT"], os.environ), 0)
if NATIVE:
    address = struct.pack("H", 2) + struct.pack("!H4B8x", PORT, 127, 0, 0, 1)
    ctypes.CDLL(None).connect(ctypes.CDLL(None).socket(2, 1, 0), address, len(address))
os.makedirs("out/inner", exist_ok=True)
pathlib.Path("size.part").write_text("64 and more")
pathlib.Path("size.part").replace("out/size")
os.truncate("out/size", 2)
os.link("out/size", "out/inner/size")
with tempfile.TemporaryDirectory() as temporary:
    os.mkdir(temporary + "/inner")
    pathlib.Path(temporary, "a").write_text(pathlib.Path("out/inner/size").read_text())
    os.rename(temporary + "/a", temporary + "/inner/a")
    batches = Batches(int(pathlib.Path(temporary, "inner/a").read_text()) // 1)
os.remove("out/inner/size")
"""


def check_plan_leaves_no_trace(project, system, connects_natively):
    project.cli.env.update(system)
    with socket.create_server(("127.0.0.1", 0)) as server:
        script = REGISTERS_AND_MOVES.replace("PORT", str(server.getsockname()[1]))
        project.start(CLASSES + script.replace("NATIVE", str(connects_natively)) + LOOP)
        for _ in range(2 + connects_natively):
            server.accept()[0].close()
        project.edit("// 1", "// 2")
        before = project.files()
        plan = project.plan()
        assert "set-up-denied" in plan["the set-up"] and "batches.size" in plan, plan
        assert project.files() == before
        assert select.select([server], [], [], 0)[0] == []


@pytest.mark.parametrize("version", each_version(1))
def test_plan_moves_files_and_reaches_no_server_on_simulated_landlock(project, version):
    check_plan_leaves_no_trace(project, simulate(version), connects_natively=True)


def test_plan_starts_no_program_on_a_simulated_system_without_seccomp(project):
    check_plan_leaves_no_trace(project, simulate(3, "seccomp"), connects_natively=False)


def test_set_up_runs_without_isolation_only_on_request(project):
    project.cli.env.update(simulate(0, "namespaces"))
    project.start(CLASSES + "batches = Batches(64)" + LOOP)
    project.edit("64", "32")
    line = project.plan()["the set-up"]
    assert line.startswith("confirm") and "set-up-unprotected" in line
    assert project.finish("apply").out == "[64, 64, 32, 32]\n"


def test_failing_set_up_is_refused_and_the_saved_code_still_continues(project):
    (project.work / "config.py").write_text("SIZE = 64\ndef name():\n    return 'old'")
    project.start(CLASSES + "import config\nbatches = Batches(64)" + LOOP + "print(config.SIZE, config.name())")
    project.edit("Batches(64)", "Batches(1 / 0)")
    project.edit("print(sizes)", "print('edited')")
    project.edit("64", "1", "config.py")
    project.edit("old", "new", "config.py")
    line = project.plan()["the set-up"]
    assert line.startswith("refused") and "set-up-raised" in line and "ZeroDivisionError" in line
    assert project.finish("as-saved").out == "[64, 64, 64, 64]\n64 old\n"


NATIVE_WRITER = """
import ctypes, os
os.makedirs("out", exist_ok=True)
open("out/best", "w").close()
assert ctypes.CDLL(None).creat(b"out/best", 0o600) > 0
SIZE = 64
batches = Batches(SIZE)
for epoch in range(4):
    with open("out/best", "a") as file:
        print(batches.size, file=file)
    save_if(epoch == 1); kill_if(epoch == 2)
"""


def test_set_up_that_the_sandbox_cannot_run_takes_effect_and_spares_the_outputs(project):
    project.start(CLASSES + NATIVE_WRITER)
    project.edit("64", "32")
    line = project.plan()["the set-up"]
    assert line.startswith("confirm") and "set-up-unseen" in line
    project.finish("apply")
    assert (project.work / "out/best").read_text().split() == ["64", "64", "32", "32"]


CACHES = """
import os, pathlib, time
SIZE = 3
os.makedirs(f"runs/{time.time_ns()}")
for folder in "parts", f"cache{SIZE}":
    if not os.path.isdir(folder):
        os.mkdir(folder)
        for part in range(SIZE):
            pathlib.Path(folder, f"{part}.txt").write_text(str(SIZE))
os.system(f"cat parts/0.txt > copy{SIZE}")
pathlib.Path("history").write_text(f"size {SIZE}:")
# more
for epoch in range(4):
    paths = [*pathlib.Path("parts").glob("*"), *pathlib.Path(folder).glob("*"), pathlib.Path(f"copy{SIZE}")]
    with open("history", "a") as file:
        file.write(" " + "".join(path.read_text() for path in paths))
    save_if(epoch == 1); kill_if(epoch == 2)
"""


def test_accepted_set_up_writes_its_caches_and_runs_its_programs(project):
    project.start(CLASSES + CACHES)
    project.edit("SIZE = 3", "SIZE = 2")
    before = project.files()
    plan = project.plan()
    assert "set-up-keeps-files" in plan["history"] and "set-up-runs-really" in plan["the set-up"]
    assert project.files() == before
    project.finish("apply")
    assert (project.work / "history").read_text() == "size 3: 3333333 3333333 22222 22222"
    assert len(os.listdir(project.work / "runs")) == 1


PREPARING = """
import os, pathlib
SIZE = 3
os.makedirs("data", exist_ok=True)
os.system(f"rm -rf out; mkdir -p out; echo {SIZE} > data/tokens; echo initial > data/best")
for epoch in range(4):
    os.system(f"cp data/tokens out/{epoch}" + "; echo trained > data/best" * (epoch == 0))
    save_if(epoch == 1); kill_if(epoch == 2)
"""


def test_program_of_an_accepted_set_up_prepares_data_again_and_destroys_no_result(project):
    project.start(CLASSES + PREPARING)
    project.edit("SIZE = 3", "SIZE = 2")
    project.finish("apply")
    assert "other contents are kept" in run_status.notes_of(project.cli.data)
    assert [(project.work / f"out/{epoch}").read_text() for epoch in range(4)] == ["3\n", "3\n", "2\n", "2\n"]
    assert (project.work / "data/best").read_text() == "trained\n"


def test_set_up_that_fails_outside_the_sandbox_leaves_the_saved_files(project):
    project.start(CLASSES + CACHES)
    project.edit("SIZE = 3", "SIZE = 2")
    project.edit("# more", "assert not os.path.exists('copy2')")
    assert "AssertionError" in project.finish("apply", rc=2).err
    assert not (project.work / "cache2").exists()
    project.finish("as-saved")
    assert (project.work / "history").read_text() == "size 3:" + " 3333333" * 4


@pytest.mark.parametrize("is_reversed", [False, True])
def test_kill_during_the_real_set_up_leaves_no_partial_cache(project, is_reversed):
    """A file system lists the killed attempt's folders in any order."""
    hook = project.cli.home / "hook"
    hook.mkdir()
    (hook / "sitecustomize.py").write_text(
        "import glob\nplain = glob.glob\n"
        f"glob.glob = lambda *args, **named: sorted(plain(*args, **named), reverse={is_reversed})")
    project.cli.env["PYTHONPATH"] += f":{hook}"
    project.start(CLASSES + CACHES)
    project.edit("SIZE = 3", "SIZE = 2")
    project.edit("# more", "while os.path.exists('copy2'): time.sleep(1)")
    process = project.cli.start(*RUN, "--apply")
    wait_until((project.work / "copy2").exists, "the real set-up")
    process.kill()
    process.communicate(timeout=DEADLINE)
    wait_until(lambda: not project.cli.processes(), "the scratch processes to end")
    project.finish("as-saved")
    assert not (project.work / "cache2").exists()
    assert (project.work / "history").read_text() == "size 3:" + " 3333333" * 4


@pytest.mark.extended
def test_replaced_files_need_no_second_answer_after_a_kill(project):
    project.start(CLASSES + CACHES)
    project.edit("SIZE = 3", "SIZE = 2")
    project.edit("kill_if(epoch == 2)", "kill_if(epoch == 2, 'again')")
    project.finish("apply", rc=-signal.SIGKILL)
    project.cli(*RUN)
    assert (project.work / "history").read_text() == "size 3: 3333333 3333333 22222 22222"


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_plan_uses_a_free_simulated_gpu(project):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:  # where the sandbox can write, as to a device
        variables = project.cli.env | CudaDouble(folder, memory_mib=4096).env
        project.cli.env = {name: value for name, value in variables.items() if value is not None}
        project.cli.env["REITOS_PYTHON"] = str(ML_PYTHON)
        project.start(CLASSES + "import torch\nweights = torch.ones(2).cuda()\nassert weights.is_cuda\n"
                      "batches = Batches(64)" + LOOP)
        project.edit("64", "32")
        plan = project.plan()
        assert "batches.size" in plan and "the set-up" not in plan, plan


ASKS_SERVER = """
import socket, sys
try:
    with socket.create_connection(("127.0.0.1", PORT)) as line:
        words = line.recv(99).split()
    del line
except OSError:
    words = []
batches = Batches(len(words[:int(sys.argv[1])]))
"""


def test_fallback_of_the_sandbox_is_not_taken_for_the_effect(project):
    with socketserver.TCPServer(("127.0.0.1", 0), lambda line, *_: line.sendall(b"a b c")) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            project.start(CLASSES + ASKS_SERVER.replace("PORT", str(server.server_address[1])) + LOOP, "2")
            assert "set-up-denied" in project.plan("9")["the set-up"]
            assert project.finish("apply", "9").out == "[2, 2, 3, 3]\n"
        finally:
            server.shutdown()


OWN_CHECKPOINT = """
import pathlib, sys
checkpoint = pathlib.Path("checkpoint")
start = int(checkpoint.read_text()) if checkpoint.exists() else 0
seen = []
for epoch in range(start, int(sys.argv[1])):
    seen.append(epoch)
    checkpoint.write_text(str(epoch + 1))
    save_if(epoch == 1); kill_if(epoch == 2)
print(seen)
"""


def test_set_up_does_not_resume_from_the_runs_own_checkpoint(project):
    project.start(CLASSES + OWN_CHECKPOINT, "4")
    assert project.finish("apply", "6").out == "[0, 1, 2, 3, 4, 5]\n"


@pytest.fixture
def counter():
    """Yields lines for a set-up, and a function that counts their runs. Native code may write in /dev/shm."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        yield (f"import ctypes\nctypes.CDLL(None).mkdtemp(ctypes.create_string_buffer(b'{folder}/XXXXXX'))\n",
               lambda: len(os.listdir(folder)))


@pytest.mark.parametrize(("is_outdated", "runs", "size"), [(False, 2, 32), (True, 3, 16)])
def test_plan_and_its_application_repeat_no_known_side(project, counter, is_outdated, runs, size):
    lines, count = counter
    (project.work / "size.txt").write_text("32")
    project.start(CLASSES + lines + "batches = Batches(64)" + LOOP)
    project.edit("Batches(64)", "Batches(int(open('size.txt').read()))")
    project.finish("", rc=2)
    if is_outdated:
        (project.work / "size.txt").write_text("16")
        assert "not shown before" in project.finish("apply", rc=2).err
    assert project.finish("apply").out == f"[64, 64, {size}, {size}]\n"
    assert count() - 1 == runs


def test_outline_with_a_secret_is_not_kept(project):
    secret = project.cli.env["SERVICE_TOKEN"] = "k3Jx9QwZp7Lm2Vb8Rt5Yh"
    project.start(CLASSES + "import os\ntoken = os.environ['SERVICE_TOKEN']\nbatches = Batches(64)" + LOOP)
    project.edit("64", "32")
    assert "batches.size" in project.plan()
    [kept] = project.cli.home.rglob(".outcomes")
    assert secret.encode() not in kept.read_bytes()


LARGE_FILE = """
import pathlib
data = [int(word) for word in pathlib.Path("data.bin").read_text().split()]
batches = Batches(4)
lr = 8.0
seen = []
for start in range(0, len(data), batches.size):
    seen.append(data[start:start + batches.size])
    lr /= 2
    save_if(start == 0); kill_if(start == 4)
print(seen, lr)
"""


@pytest.mark.extended
def test_file_that_was_not_kept_changes_together_with_settings(project):
    (project.work / "data.bin").write_text("1 2 3 4 5 6 7 8" + " " * (20 << 20))
    project.start(CLASSES + LARGE_FILE)
    project.edit("7", "70", "data.bin")
    project.edit("Batches(4)\nlr = 8.0", "Batches(2)\nlr = 16.0")
    assert "set-up-input-not-kept" in project.plan()["the set-up"]
    assert project.finish("apply").out == "[[1, 2, 3, 4], [5, 6], [70, 8]] 2.0\n"


NOISY = """
import datetime, os, random, uuid
data = [int(word) for word in open('data.bin').read().split()]
name = f'{datetime.datetime.now()}-{os.getpid()}'
token = uuid.uuid4().hex
probe = [random.random() for _ in range(40)]
seen = set()
totals = []
for epoch in range(4):
    seen.add((name, token, sum(probe)))
    totals.append(sum(data))
    save_if(epoch == 1); kill_if(epoch == 2)
print(len(seen), totals)
"""


def test_noise_stays_when_a_file_was_not_kept(project):
    (project.work / "data.bin").write_text("1 2 3" + " " * (20 << 20))
    project.start(CLASSES + NOISY)
    project.edit("3", "30", "data.bin")
    assert project.finish("apply").out == "1 [6, 6, 33, 33]\n"


FOLDS = """
import functools, sys
def logged(function):
    @functools.wraps(function)
    def call(*arguments):
        return function(*arguments)
    return call

@logged
def train(size, count):
    batches = Batches(size)
    for epoch in range(count):
        sizes.append(batches.size)
        save_if(len(sizes) == 5); kill_if(len(sizes) == 6)

sizes = []
train(1, 1)
base = int(sys.argv[1])
for fold in FOLDS:
    size = base + fold
    train(size, 3)
print(sizes)
"""


@pytest.mark.parametrize("folds", ["range(3)", pytest.param("[0, 1, 2]", marks=pytest.mark.extended)])
def test_running_fold_takes_the_setting(project, folds):
    project.start(CLASSES + FOLDS.replace("FOLDS", folds), "60")
    assert project.finish("apply", "30").out == "[1, 60, 60, 60, 61, 31, 31, 32, 32, 32]\n"


@pytest.mark.extended
def test_plan_names_what_the_running_iteration_keeps(project):
    project.start(CLASSES + FOLDS.replace("FOLDS", "map(int, '012')"), "60")
    project.edit("Batches(size)", "Batches(-size)")
    plan = project.plan("30")
    assert "setting-stale" in plan["batches"]
    assert "edit-from-next-iteration" in plan["line 15 (`batches = Batches(-size)`) of train() in train.py"]


@pytest.mark.extended
def test_set_up_that_objects_to_its_own_output(project):
    project.start(CLASSES + "import os\nassert not os.path.exists('out')\nos.mkdir('out')\n"
                  "open('out/log', 'w').close()\nbatches = Batches(64)" + LOOP)
    project.edit("Batches(64)", "Batches(32)")
    assert project.finish("apply").out == "[64, 64, 32, 32]\n"


@pytest.mark.extended
def test_endless_wait_is_ended(project):
    project.start(CLASSES + "import time\nbatches = Batches(64)" + LOOP)
    project.edit("sizes = []", "sizes = []\nwhile batches:\n    time.sleep(600)")
    assert "set-up-waits" in project.plan()["the set-up"]


@pytest.mark.extended
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_interrupted_set_up_leaves_no_process_or_file(project, number):
    scratch = project.cli.home / "scratch"
    scratch.mkdir()
    project.cli.env["TMPDIR"] = str(scratch)
    project.start(CLASSES + "import os, signal\nbatches = Batches(64)" + LOOP)
    project.edit("sizes = []", "sizes = []\nos.fork(); open('waits', 'w').close(); signal.pause()")
    process = project.cli.start(*RUN)
    wait_until(lambda: any("waits" in names for _, _, names in os.walk(scratch)), "the edited set-up")
    process.send_signal(number)
    process.communicate(timeout=DEADLINE)
    wait_until(lambda: not project.cli.processes(), "the scratch processes to end")
    assert not list(scratch.glob("*/*"))
    assert project.finish("as-saved").out == "[64, 64, 64, 64]\n"


@pytest.mark.extended
def test_hydra_takes_an_override_and_an_edited_file(project):
    [packages] = (REPO / "build/venv-launchers").glob("lib/*/site-packages")
    project.cli.env["PYTHONPATH"] += os.pathsep + str(packages)
    (project.work / "config.yaml").write_text("size: 60\nextra: 4\nstamp: ${now:%H%M%S%f}\n")
    project.start(CLASSES + "import hydra\n@hydra.main('.', 'config', None)\ndef main(config):\n"
                  "    batches = Batches(config.size + config.extra)" + LOOP.replace("\n", "\n    ")
                  + "print(config.size)\nmain()", "hydra.job.chdir=True")
    project.edit("60", "30", "config.yaml")
    assert project.finish("apply", "hydra.job.chdir=True", "extra=2").out == "[64, 64, 32, 32]\n30\n"
    assert len(list(project.work.glob("outputs/*/*"))) == 1


@pytest.mark.extended
def test_omegaconf_takes_new_keys_items_and_interpolated_values(project):
    [packages] = (REPO / "build/venv-launchers").glob("lib/*/site-packages")
    project.cli.env["PYTHONPATH"] += os.pathsep + str(packages)
    (project.work / "config.yaml").write_text("base: 64\nsteps: [1]\ndata:\n  size: ${base}\n")
    project.start(CLASSES + "from omegaconf import OmegaConf\nconfig = OmegaConf.load('config.yaml')\n"
                  "batches = config.data" + LOOP + "print(config.steps, config.more)")
    project.edit("64\nsteps: [1]", "32\nsteps: [2, 3]\nmore: ${data.size}", "config.yaml")
    assert project.finish("apply").out == "[64, 64, 32, 32]\n[2, 3] 32\n"
