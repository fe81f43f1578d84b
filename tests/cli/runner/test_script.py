"""`reitos run SCRIPT.py --resume` behaves as plain Python, and continues after a kill."""

import signal
import subprocess

import pytest
from cli import PYTHON, Cli
from long_cells import CUES, install_cues
from run_status import notes_of
from waiting import DEADLINE

RUN = "run", "train.py", "--resume"
TRAIN = f'''"""The docstring."""
from __future__ import annotations
import argparse, atexit, logging, os, random, signal, sys
import helper
{CUES}, first_time

class Model:
    weight: Undefined = 0.0

def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--steps", type=int, default=8)
    args = parser.parse_args()
    random.seed(1)
    logging.basicConfig(level=logging.INFO, format="log %(message)s")
    atexit.register(print, "at exit")
    model, words = Model(), set("abcdefghijklmnop")
    order = list(words), hash("a")
    with open("steps.log", "w") as log:
        for step in range(args.steps):
            model.weight += random.random()
            helper.calls += 1
            print(step, file=log, flush=True)
            print("step", step)
            save_if(step == 2)
            if step == 4 and first_time("stop"):
                STOP
    logging.info("end")
    print(model.weight, helper.calls, order == (list(words), hash("a")), sys.argv, __doc__, __name__)

if __name__ == "__main__":
    main()
    def later(value: Undefined): ...
'''


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
    for name in "PYTHONUNBUFFERED", "PYTHONHASHSEED":
        made.env.pop(name, None)
    (made.work / "helper.py").write_text("calls = 0\n")
    yield made
    made.close()


def write_training(cli, stop="kill_if(True)"):
    (cli.work / "train.py").write_text(TRAIN.replace("STOP", stop))


def plainly(cli, *words, **options):
    done = subprocess.run([PYTHON, *words], cwd=cli.work, env=cli.env, capture_output=True, text=True,
                          timeout=DEADLINE, check=False, **options)
    return done.returncode, done.stdout, done.stderr


def assert_continues(cli, *options):
    done = cli(*RUN, *options)
    assert "reitos: Continuing at " in done.err and done.err.endswith("log end\n")
    *steps, result, last = done.out.splitlines()
    assert steps == [f"step {step}" for step in range(3, 8)] and last == "at exit"
    assert result == "4.385884101504624 8 True ['train.py'] The docstring. __main__"
    assert (cli.work / "steps.log").read_text().split() == list("01234567")
    assert not (cli.work / "train.resume").exists()


def test_notice_keeps_the_name_of_a_file(cli):
    source = TRAIN.replace("STOP", "kill_if(True)").replace("steps.log", "notes on the cell.csv")
    (cli.work / "train.py").write_text(source)
    cli(*RUN, rc=-signal.SIGKILL)
    cli(*RUN)
    assert "Files returned to the savepoint: notes on the cell.csv" in notes_of(cli.data)


SAME = {
    "identity": "import sys, os\n"
                "print(sys.argv, sys.orig_argv[1:], sys.path, __file__, __name__, __spec__, __package__)\n"
                "print(sorted(globals()), type(__loader__), __builtins__, 'IPython' in sys.modules)\n"
                "print(os.getcwd(), sorted(os.environ.keys() - {'REITOS_STATE_AUTOSAVE', 'REITOS_WRITES'}))",
    "streams": "import os, subprocess, sys\nprint(input(), flush=True)\nos.write(1, b'native\\n')\n"
               "subprocess.run(['echo', 'child'])\nsys.stderr.write('\\r50%')\nprint(sys.stdin.read())",
    "exit code": "import atexit, sys\natexit.register(print, 'bye')\nsys.exit(7)",
    "exit text": "raise SystemExit('failed')",
    "traceback": "def f():\n    try: 1 / 0\n    except Exception as e: raise KeyError(1) from e\nf()",
    "own hook": "import sys, traceback\n"
                "sys.excepthook = lambda *error: print(traceback.extract_tb(error[2]))\n1 / 0",
    "interrupt": "import signal\nsignal.raise_signal(signal.SIGINT)",
    "syntax": "print(1)\nreturn",
    "warning": "print(1 is 1, '\\d')",
    "threads": "import asyncio, os, threading\n"
               "print(asyncio.run(asyncio.sleep(0, 1)), threading.active_count())\n"
               "threading.Timer(0.01, print, ['late']).start()\n"
               "try: os.wait()\nexcept ChildProcessError: pass",
    "workers": "import multiprocessing as mp\ndef f(x): return x * x\nif __name__ == '__main__':\n"
               "    for kind in 'fork', 'spawn':\n"
               "        with mp.get_context(kind).Pool(1) as pool: print(pool.map(f, [2]))",
    "own module": "import csv\nprint(csv.MINE)",
}


@pytest.mark.parametrize("name", SAME)
def test_same_as_plain_python(cli, name):
    (cli.work / "src").mkdir()
    (cli.work / "src/a.py").write_text(SAME[name])
    (cli.work / "src/csv.py").write_text("MINE = 1")
    (cli.work / "input").write_text("one\ntwo\n")
    arguments = "--resume", "-o", "a b", "--", ""
    with open(cli.work / "input") as first, open(cli.work / "input") as second:
        code, *output = plainly(cli, "./src/a.py", *arguments, stdin=first)
        done = cli("run", "./src/a.py", "--resume", "--", *arguments, stdin=second, rc=code)
    assert [done.out, done.err] == output
    assert code < 0 or not (cli.work / "a.resume").exists()


@pytest.mark.parametrize(("start", "encoding", "newline"), [
    ("", "utf-8-sig", "\r\n"), ("# coding: latin-1\n\f\n", "latin-1", "\n"), ("", "utf-8", "\r")])
def test_encodings(cli, start, encoding, newline):
    text = (f"{start}{CUES}\ndef main():\n    for i in range(3):\n        print(i, ascii('''é\n'''))\n"
            "        kill_if(i == 1); save_if(i == 0)\nmain()")
    (cli.work / "train.py").write_bytes(text.replace("\n", newline).encode(encoding))
    cli(*RUN, rc=-signal.SIGKILL)
    assert cli(*RUN).out == "1 '\\xe9\\n'\n2 '\\xe9\\n'\n"


@pytest.mark.parametrize(("stop", "code"), [
    ("kill_if(True)", -signal.SIGKILL), ("raise MemoryError", 1),
    ("signal.signal(15, lambda *_: sys.exit(0)); signal.raise_signal(15)", 0),
    ("signal.signal(10, lambda *_: sys.exit(0)); signal.raise_signal(10)", 0)])
def test_continues(cli, stop, code):
    write_training(cli, stop)
    assert cli(*RUN, rc=code).out.startswith("step 0\nstep 1\nstep 2\n")
    assert_continues(cli)
    if code < 0:
        assert cli(*RUN).out.startswith("step 0\n")


@pytest.mark.parametrize("stream", ["open('out.log', 'w', buffering=1)", "Tee()"])
def test_replaced_stdout_continues(cli, stream):
    (cli.work / "train.py").write_text(f"""import sys
{CUES}
class Tee:
    def __init__(self): self.files = sys.stdout, open('out.log', 'w')
    def write(self, text): [file.write(text) for file in self.files]
    def flush(self): [file.flush() for file in self.files]
sys.stdout = {stream}
for i in range(5):
    print(i, flush=True)
    kill_if(i == 3); save_if(i == 1)""")
    cli(*RUN, rc=-signal.SIGKILL)
    assert cli(*RUN).out == "2\n3\n4\n" * (stream == "Tee()")
    assert (cli.work / "out.log").read_text().split() == list("01234")


def test_handlers_continue(cli):
    (cli.work / "helper.py").write_text("import atexit\natexit.register(print, 'imported')\n"
                                        "def start(): atexit.register(print, 'started')")
    (cli.work / "train.py").write_text(f"""import helper, signal
{CUES}
helper.start()
for number in signal.SIGINT, signal.SIGTERM:
    signal.signal(number, lambda number, frame: print(number))
for i in range(3):
    kill_if(i == 1); save_if(i == 0)
signal.raise_signal(signal.SIGINT); signal.raise_signal(signal.SIGTERM)""")
    cli(*RUN, rc=-signal.SIGKILL)
    assert cli(*RUN).out.split() == ["2", "15", "started", "imported"]


def test_sigterm_takes_a_savepoint_for_another_host(cli):
    (cli.work / "train.py").write_text(
        "import os, time\nn = 0\nwhile not os.path.exists('go'):\n    n += 1\n"
        "    if n == 1: print('start', flush=True)\n    time.sleep(0.01)\nprint('end', n > 0)")
    mirror = "--mirror", cli.home / "mirror"
    job = cli.start(*RUN, *mirror)
    assert job.stdout.readline() == "start\n"
    job.terminate()
    assert "The same command continues" in job.communicate(timeout=DEADLINE)[1]
    assert job.returncode == -signal.SIGTERM
    (cli.work / "go").touch()
    refused = cli(*RUN, "--data", cli.home / "alone", rc=2, env=cli.env | {"REITOS_CONTINUE": "kept"})
    assert "give every run the same --mirror" in refused.err
    assert cli(*RUN, *mirror, "--data", cli.home / "other").out == "end True\n"


def test_changes_are_refused(cli):
    write_training(cli)
    cli(*RUN, rc=-signal.SIGKILL)
    said = cli(*RUN, "--", "--steps", 1, rc=2).err
    assert "--steps" in said and "delete train.resume" in said and "--as-saved" in said
    assert cli(*RUN, "-o", "other", "--", "--help").out.startswith("usage: train.py")
    for name, place in ("train.py", "weight -= random.random()`) of main()"), ("helper.py", "helper.py"):
        text = (cli.work / name).read_text()
        (cli.work / name).write_text(text.replace("+= random", "-= random") + "X = 1\n")
        said = cli(*RUN, rc=2).err
        assert place in said and "--apply" in said
        (cli.work / name).write_text(text)
    assert_continues(cli)


def test_deleting_the_run_file_starts_over(cli):
    write_training(cli)
    cli(*RUN, rc=-signal.SIGKILL)
    (cli.work / "train.resume").unlink()
    assert cli(*RUN, "--", "--steps", 1).out.startswith("step 0\n")


def test_one_process_for_each_run_file(cli):
    (cli.work / "train.py").write_text("print('start', flush=True)\nprint(input())")
    first = cli.start(*RUN, stdin=subprocess.PIPE)
    assert first.stdout.readline() == "start\n"
    assert "another run is using" in cli(*RUN, rc=3).err
    task = cli.start(*RUN, stdin=subprocess.PIPE, env={**cli.env, "SLURM_ARRAY_TASK_ID": "7"})
    assert task.stdout.readline() == "start\n" and (cli.work / "train.7.resume").exists()
    for run in first, task:
        assert run.communicate("end\n", timeout=DEADLINE) == ("end\n", "")


@pytest.mark.parametrize("is_killed", [False, True])
def test_outlives_the_run_that_served_the_store(cli, is_killed):
    (cli.work / "train.py").write_text(f"""import os, sys, time
{CUES}, kernel
for step in range(3):
    assert kernel.keeper.queue.flush({DEADLINE})  # unlike the cues, it waits for the store's next server
    print(step, flush=True)
    while step == 1 and not os.path.exists(sys.argv[1]): time.sleep(0.01)
    save_if(step == 0 or step == 1 and os.path.exists('crash'), sys.argv[1] + str(step))
    kill_if(step == 2 and os.path.exists('crash'))""")
    jobs = {}
    for name in "first", "second":
        jobs[name] = cli.start(*RUN, "-o", f"{name}.resume", "--", name)
        assert [jobs[name].stdout.readline() for _ in range(2)] == ["0\n", "1\n"]
    for name, job in jobs.items():
        (cli.work / name).touch()
        assert job.communicate(timeout=DEADLINE) == ("2\n", "")
        if is_killed:
            (cli.work / "crash").touch()
    if is_killed:
        assert cli(*RUN, "-o", "second.resume", "--", "second").out == "2\n"


def test_partly_read_input_prevents_savepoints(cli):
    (cli.work / "train.py").write_text(
        f"import sys\n{CUES}\nfor line in sys.stdin:\n    print(line[0])\n    kill_if(line[0] == 'b')\n"
        "    save_if(True)")
    (cli.work / "input").write_text("a\nb\n")
    with open(cli.work / "input") as first, open(cli.work / "input") as second:
        assert "it is reading its standard input" in cli(*RUN, stdin=first, rc=-signal.SIGKILL).err
        done = cli(*RUN, stdin=second)
    assert done.out == "a\nb\n" and "Starting from the beginning" in done.err


def test_wrong_uses(cli):
    (cli.work / "train.py").write_text("import sys\nprint(sys.argv)")
    assert cli("run", "train.py", "x").out == "['train.py', 'x']\n"
    assert "--resume -- torchrun" in cli("run", "torchrun", "--nproc-per-node", 2, "train.py", rc=2).err
    assert "under torchrun" in cli(*RUN, env={**cli.env, "TORCHELASTIC_RUN_ID": "none"}, rc=2).err
    for option in "--epochs", "--seed":
        assert "arguments after --" in cli(*RUN, option, 1, rc=2).err
    assert "is not a run file" in cli(*RUN, "-o", "helper.py", rc=2).err
    assert (cli.work / "helper.py").read_text() == "calls = 0\n"


@pytest.mark.parametrize("data", [b"[]", b"\xff", b'{"reitos_run": 1}', b"[" * 100_000], ids=len)
def test_damaged_run_file_is_left_alone(cli, data):
    (cli.work / "train.py").touch()
    (cli.work / "train.resume").write_bytes(data)
    assert "is not a run file" in cli(*RUN, rc=2).err
    assert (cli.work / "train.resume").read_bytes() == data
