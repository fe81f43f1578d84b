"""`reitos run --resume -- COMMAND` protects the Python programs of a command, and changes nothing else."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
import run_status
from cli import BUILD, PYTHON, Cli
from cuda_double import ML_PYTHON
from long_cells import CUES, install_cues
from waiting import DEADLINE, scaled, wait_until

RUN = "run", "--resume", "--"
LOOP = f"""import sys
{CUES}
def main():
    for step in range(4):
        print("step", step, flush=True)
        save_if(step == 1); kill_if(step == 2)
"""
CONTINUED = "step 2\nstep 3\n"


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000",
                    PATH=f"{os.path.dirname(PYTHON)}:{made.env['PATH']}")
    made.env.pop("PYTHONHASHSEED", None)
    yield made
    made.close()


def write(cli, files):
    for name, text in files.items():
        path = cli.work / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)


def assert_same_as_plain(cli, *command):
    write(cli, {"input": "one\ntwo\n"})
    with open(cli.work / "input") as first, open(cli.work / "input") as second:
        plain = subprocess.run(command, cwd=cli.work, env=cli.env, capture_output=True, text=True, stdin=first,
                               timeout=DEADLINE, check=False)
        done = cli(*RUN, *command, stdin=second, rc=plain.returncode)
    assert done.out.split(" ") == plain.stdout.split(" ") and done.err == plain.stderr
    assert not list(cli.work.glob("*.resume*"))
    return done


IDENTITY = '''"""Text."""
import os, subprocess, sys
print(sys.argv, sys.orig_argv, sys.path, sys.flags.optimize, sys.warnoptions, sys.executable, input())
print(__file__, __name__, __package__, __spec__ and __spec__.name, __doc__, sorted(globals()), type(__loader__))
os.environ.pop("REITOS_STATE_AUTOSAVE", "")
os.environ.pop("REITOS_WRITES", "")
print(sorted(os.environ.items()), getattr(sys, "customized", 0), sys.modules["sitecustomize"].__file__)
subprocess.run([sys.executable, "child.py"])
def fail(): 1 / 0
fail()
'''


@pytest.mark.parametrize("command", ["python -uOWerror::BytesWarning -m lab.show -m", "python -m lab a",
                                     "./show -x", "sh job.sh"])
def test_same_as_plain_python(cli, command):
    write(cli, {"lab/__init__.py": "import sys\nprint(sys.argv)", "lab/show.py": IDENTITY,
                "lab/__main__.py": IDENTITY, "show": f"#!{PYTHON}\n{IDENTITY}",
                "child.py": "import sys\nprint('reitos' in sys.modules)",
                "job.sh": "python -c 'import sys; print(sys.path, sys.customized)'\npython show\nexit 7",
                "site/sitecustomize.py": "import sys\nsys.customized = getattr(sys, 'customized', 0) + 1"})
    cli.env["PYTHONPATH"] += f":{cli.work}/site"
    assert "ZeroDivisionError" in assert_same_as_plain(cli, *command.split()).err


@pytest.mark.parametrize("command", ["python -m lab.train", "./train", "python train"])
def test_continues(cli, command):
    write(cli, {"lab/__init__.py": "", "lab/train.py": "from .loop import main\nmain()", "lab/loop.py": LOOP,
                "train": f"#!{PYTHON}\nimport sys\nfrom installed import main\nsys.exit(main())"})
    (cli.home / "site-packages/installed.py").write_text(LOOP)
    cli(*RUN, *command.split(), rc=-signal.SIGKILL)
    assert cli(*RUN, *command.split()).out == CONTINUED
    assert not list(cli.work.glob("*.resume*"))


def test_script_needs_no_suffix(cli):
    write(cli, {"train": f"#!/usr/bin/env python\n{LOOP}\nmain()"})
    cli("run", "train", "--resume", rc=-signal.SIGKILL)
    assert (cli.work / "train.resume").exists()
    assert cli("run", "train", "--resume").out == CONTINUED


STEP = f"""import os, sys, helper
{CUES}
name = sys.argv[1]
data = open(name + ".in").read() + os.environ.get("RATE", "")
for step in range(2):
    save_if(step == 0, os.urandom(4).hex())
open(name + ".out", "w").write(data)
print("ran", name)
"""
JOB = """set -e
echo same > a.in
python short.py
python step.py a
cp a.out b.in
python step.py b
test -e last
"""


@pytest.mark.parametrize("is_thorough", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_finished_steps_are_skipped_unless_that_could_change_the_result(cli, is_thorough):
    write(cli, {"step.py": STEP, "helper.py": "", "short.py": "print('ran short')", "job.sh": JOB})

    def steps_run(rc=1):
        return cli(*RUN, "sh", "job.sh", rc=rc).out.replace("ran", "").split()

    assert steps_run() == ["short", "a", "b"]
    assert steps_run() == ["short"]
    write(cli, {"job.sh": JOB.replace("same", "other")})
    assert steps_run() == ["short", "a", "b"]
    if is_thorough:
        (cli.work / "b.out").unlink()
        assert steps_run() == ["short", "b"]
        write(cli, {"helper.py": "edited = True"})
        assert steps_run() == ["short", "a", "b"]
        cli.env["RATE"] = "2"
        assert steps_run() == ["short", "a", "b"]
    write(cli, {"job.sh": JOB.replace("same", "other").replace("step.py b", "step.py b | cat"), "last": ""})
    assert steps_run(rc=0) == ["short", "b"]
    assert not list(cli.work.glob("*.resume*"))


def test_a_steps_outputs_are_what_it_has_written(cli):
    step = """import atexit, ctypes, os, autosave_cues
print('ran')
ctypes.CDLL(None).creat(os.fsencode('../' + 'evitan'[::-1]), 0o600)
atexit.register(lambda: open('etal'[::-1], 'w').close())
for number in range(2):
    autosave_cues.save_now()
"""
    write(cli, {"step.py": step, "job.sh": "python step.py; false"})
    assert cli(*RUN, "sh", "job.sh", rc=1).out == "ran\n"
    for output in cli.home / "native", cli.work / "late":
        output.unlink()
        assert f"{output.name} has changed" in cli(*RUN, "sh", "job.sh", rc=1).err


def test_unseen_changes_of_inputs_run_a_step_again(cli):
    write(cli, {"data/a": "", "rate": "1", "job.sh": "python first.py data\nfalse",
                "first.py": f"""import os, time
{CUES}
rate, has_extra = open("rate").read(), os.path.exists("extra.csv")
for _ in "ab": save_if(True, os.urandom(4).hex())
print("read", flush=True)
while not os.path.exists("edited"): time.sleep(0.01)
"""})
    job = cli.start(*RUN, "sh", "job.sh")
    assert job.stdout.readline() == "read\n"
    write(cli, {"rate": "2", "edited": ""})
    job.communicate(timeout=DEADLINE)
    assert "because rate has changed" in cli(*RUN, "sh", "job.sh", rc=1).err
    for name in "extra.csv", "data/b":
        write(cli, {name: ""})
        assert f"because {name} is new" in cli(*RUN, "sh", "job.sh", rc=1).err


def test_a_sweep_does_not_continue_the_failed_step_before(cli):
    write(cli, {"job.sh": "for rate in 0 2; do echo $rate > rate; python a.py; done", "a.py": f"""{CUES}
rate = int(open("rate").read())
for step in range(3):
    save_if(step == 0)
print(4 / rate)
"""})
    assert cli(*RUN, "sh", "job.sh").out == "2.0\n"


SWEPT = f"""import sys
{CUES}
SETTING
for step in range(3):
    with open("log" + str(rate), "a") as log: log.write(f"{{rate}}{{step}} ")
    save_if(step == 0, f"save{{rate}}"); kill_if(step == 1 and rate == int(sys.argv[1]))
open("result" + str(rate), "w").write(str(rate))
print("ran", rate)
"""
READS = "rate = int(open('rate').read())"
READS_NATIVELY = """import ctypes, os
file = ctypes.CDLL(None).open(os.path.join("data", "part").encode(), os.O_RDONLY)
rate = int(os.read(file, 9)); os.close(file)"""


def read_logs(cli):
    return "".join(path.read_text() for path in sorted(cli.work.glob("log?")))


@pytest.mark.parametrize(("setting", "prepare"), [
    (READS, "echo $rate > rate"),
    pytest.param(READS_NATIVELY, "mkdir -p data; echo $rate > data/part", marks=pytest.mark.extended),
    pytest.param(READS, "ln -sf rate$rate rate", marks=pytest.mark.extended),
    pytest.param("from settings import rate", "echo rate = $rate > settings.py", marks=pytest.mark.extended),
    pytest.param("rate = 0", 'sed -i "s/^rate = ./rate = $rate/" a.py', marks=pytest.mark.extended)])
def test_a_killed_step_of_a_sweep_is_continued_only_by_its_own_setting(cli, setting, prepare):
    write(cli, {"job.sh": f"for rate in 1 2; do {prepare}; python -B a.py 1; done",
                "a.py": SWEPT.replace("SETTING", setting), "rate1": "1", "rate2": "2"})
    for name in "rate1", "rate2":
        os.utime(cli.work / name, (1, 1))
    first = cli(*RUN, "sh", "job.sh")
    assert first.out == "ran 2\n" and read_logs(cli) == "10 11 20 21 22 ", first.err
    second = cli(*RUN, "sh", "job.sh")
    assert second.out == "ran 1\n" and second.err.count("Continuing") == 1, second.err
    assert read_logs(cli) == "10 11 12 20 21 22 ", second.err
    assert "They are back" not in second.err and not list(cli.work.glob("*.resume*"))


def test_a_job_ends_cleanly_if_another_host_removes_its_journal(cli):
    """The dangling link stands for a folder that vanishes just after the job has found it."""
    write(cli, {"a.py": LOOP + "main()",
                "job.sh": "python a.py && for d in *.resume.d/writes; do ln -sf gone/lock $d/lock; done"})
    cli(*RUN, "sh", "job.sh", rc=128 + signal.SIGKILL)
    done = cli(*RUN, "sh", "job.sh")
    assert done.out == CONTINUED and "Cannot clean up" not in done.err, done.err
    assert not list(cli.work.glob("*.resume*"))


def test_a_prepared_file_that_the_step_has_read_and_then_written_comes_back(cli):
    write(cli, {"a.py": SWEPT.replace("SETTING", READS + "; open('rate', 'w').write('used')"),
                "job.sh": "echo 1 > rate; python a.py 1"})
    cli(*RUN, "sh", "job.sh", rc=128 + signal.SIGKILL)
    assert "They are back: rate." in cli(*RUN, "sh", "job.sh").err
    assert (cli.work / "rate").read_text() == "used" and read_logs(cli) == "10 11 12 "


@pytest.mark.extended
def test_logs_and_files_beside_its_outputs_do_not_keep_a_step_from_continuing(cli):
    write(cli, {"a.py": SWEPT.replace("SETTING", "rate = 1; open(sys.argv[2] + '/head', 'w').close()"),
                "job.sh": "mkdir -p out data; echo $$ | tee out/started > data/copy.log\n"
                          "python a.py 1 out data"})
    cli(*RUN, "sh", "job.sh", rc=128 + signal.SIGKILL)
    assert "Continuing" in cli(*RUN, "sh", "job.sh").err and read_logs(cli) == "10 11 12 "


def test_a_sweep_that_leaves_out_finished_settings_continues_the_killed_one(cli):
    write(cli, {"a.py": SWEPT.replace("SETTING", READS), "job.sh": """set -e
for rate in 1 2 3; do test -e result$rate || { echo $rate > rate; python a.py 2; }; done"""})
    cli(*RUN, "sh", "job.sh", rc=128 + signal.SIGKILL)
    done = cli(*RUN, "sh", "job.sh")
    assert done.out == "ran 2\nran 3\n" and read_logs(cli) == "10 11 12 20 21 22 30 31 32 ", done.err


@pytest.mark.extended
def test_another_setting_does_not_continue_an_earlier_attempt(cli):
    write(cli, {"a.py": SWEPT.replace("SETTING", READS), "job.sh": "cp wanted rate; python a.py 1",
                "wanted": "1"})
    cli(*RUN, "sh", "job.sh", rc=128 + signal.SIGKILL)
    write(cli, {"wanted": "2"})
    other = cli(*RUN, "sh", "job.sh")
    assert other.out == "ran 2\n" and "has read another rate, and is kept" in other.err
    write(cli, {"wanted": "1"})
    assert "Continuing" in cli(*RUN, "sh", "job.sh").err


def test_a_step_runs_again_if_its_files_in_a_cache_are_gone(cli):
    cache = cli.home / "models"
    cli.env["HF_HOME"] = str(cache)
    (cli.home / "site-packages/hub.py").write_text("""import os
def download():
    part = os.environ["HF_HOME"] + "/part"
    os.makedirs(part)
    open(part + "/weights", "w").close()
    os.rename(part, part.replace("part", "model"))
""")
    write(cli, {"job.sh": "python a.py\nfalse",
                "a.py": f"import hub\n{CUES}\nfor _ in 'ab': save_if(True)\nhub.download()"})
    cli(*RUN, "sh", "job.sh", rc=1)
    (cache / "unrelated").touch()
    assert "Skipping a.py" in cli(*RUN, "sh", "job.sh", rc=1).err
    (cache / "model/weights").unlink()
    assert "model/weights has changed" in cli(*RUN, "sh", "job.sh", rc=1).err
    assert (cache / "model/weights").exists()


def test_a_step_that_is_left_in_the_background_runs(cli):
    write(cli, {"a.py": "print('ran')",
                "job.sh": "python a.py &\nuntil test -e *.d/attempt-*/a-*.process; do sleep 0.01; done"})
    done = cli(*RUN, "sh", "job.sh")  # it reads the output to its end
    assert (done.out, done.err) == ("ran\n", "")


def test_children_are_refused_with_the_remedy(cli):
    write(cli, {"a.py": "import subprocess\nsubprocess.run(['head', '-1'])"})
    cli.env.update(REITOS_STATE_AUTOSAVE="0.1")
    with open(cli.home / "err", "w") as err, cli.start("run", "a.py", "--resume", stdin=subprocess.PIPE,
                                                       stderr=err):
        wait_until(lambda: "`reitos run --resume -- COMMAND`" in (cli.home / "err").read_text(), "the remedy")


def test_a_savepoint_withdraws_the_warning_that_there_is_none(cli):
    write(cli, {"a.py": """import os, threading, time
lock = threading.Lock()
with lock:
    while not os.path.exists("warned"):
        time.sleep(0.01)
while True:
    time.sleep(0.01)
"""})
    cli.env.update(REITOS_STATE_AUTOSAVE="0.1", REITOS_CONTINUE="restore")  # the lock would be a gap
    errors = cli.home / "err"
    with open(errors, "w") as err, cli.start("run", "a.py", "--resume", stderr=err) as run:
        try:
            wait_until(lambda: "lock that is held" in errors.read_text(), "the warning")
            assert "has passed" not in errors.read_text()
            (cli.work / "warned").touch()
            wait_until(lambda: "has passed" in errors.read_text(), "its withdrawal")
        finally:
            run.kill()


def test_the_line_about_a_skipped_step_has_no_secret_argument(cli):
    """A job's log often lies in the working folder."""
    write(cli, {"step.py": STEP, "helper.py": "", "a.in": "",
                "job.sh": "python step.py a --token SyntheticToken0123\nexit 1"})
    cli(*RUN, "sh", "job.sh", rc=1)
    skipped = cli(*RUN, "sh", "job.sh", rc=1)
    assert skipped.out == "" and "step.py a --token '********'" in skipped.err


def test_a_step_with_a_rewritten_input_continues_as_the_notice_offers(cli):
    write(cli, {"train.py": f"""{CUES}
rate = open("rate").read()
for step in range(3):
    kill_if(step == 0 and __import__("os").path.exists(".again"), "again")
    print(step, end=" ", flush=True)
    save_if(step == 0); kill_if(step == 1)
""", "job.sh": "set -e\necho $$ > rate\npython train.py"})
    cli(*RUN, "sh", "job.sh", rc=128 + signal.SIGKILL)
    (cli.work / ".again").touch()
    assert "add --as-saved" in cli(*RUN, "sh", "job.sh", rc=128 + signal.SIGKILL).err
    (cli.work / ".again").unlink()
    assert cli("run", "--as-saved", *RUN[1:], "sh", "job.sh").out == "1 2 "


def test_a_step_is_skipped_while_the_next_extends_its_log(cli):
    write(cli, {"first.py": f"{CUES}\nfor _ in 'ab': save_if(True, 'first')\n"
                            "with open('log', 'w') as log: log.write('head ')\nprint('first')",
                "second.py": f"""{CUES}
rate = open("rate").read()
for step in range(3):
    with open("log", "a") as log: log.write(f"{{step}} ")
    save_if(step == 0); kill_if(step == 1)
""", "job.sh": "set -e\necho $$ > rate\npython first.py\npython second.py"})
    cli(*RUN, "sh", "job.sh", rc=128 + signal.SIGKILL)
    load = subprocess.run([PYTHON, "-c", "import reitos; print(reitos.load('second.py', 'step'))"],
                          cwd=cli.work, env={**cli.env, "PYTHONPATH": str(BUILD / "python")},
                          capture_output=True, timeout=DEADLINE, check=True)
    assert load.stdout == b"0\n"
    cli.env["REITOS_CONTINUE"] = "changed-inputs"
    done = cli(*RUN, "sh", "job.sh")
    assert done.out == "" and "An earlier step has changed rate" in done.err
    assert (cli.work / "log").read_text() == "head 0 1 2 ", done.err


@pytest.mark.extended
def test_equal_steps_are_separate_runs(cli):
    write(cli, {"train.py": f"""import os
{CUES}
for step in range(3):
    print(os.environ["FOLD"], step, flush=True)
    save_if(step == 0, os.urandom(4).hex()); kill_if(step == 1 and os.path.exists("second"))
""", "job.sh": "set -e\nexport FOLD=x\npython train.py\ntouch second\npython train.py\nFOLD=y python train.py"})
    cli(*RUN, "sh", "job.sh", rc=128 + signal.SIGKILL)
    [record] = cli.work.glob("job.resume.d/*.done")
    assert len(list(cli.work.glob("job.resume.d/*-2.resume"))) == 1
    record.write_text('{"obstacles": 1')
    done = cli(*RUN, "sh", "job.sh")
    assert "is damaged" in done.err
    assert done.out.split("\n") == ["x 0", "x 1", "x 2", "x 1", "x 2", "y 0", "y 1", "y 2", ""]


WAITING = """import os, time
for step in range(10**6):
    print(step, flush=True)
    if os.path.exists("end"): break
    time.sleep(0.01)
"""


@pytest.mark.parametrize("send", [os.kill, os.killpg])
def test_sigterm_to_a_shell_script_takes_a_savepoint(cli, send):
    write(cli, {"train.py": WAITING, "job.sh": "python train.py\necho after"})
    job = cli.start(*RUN, "sh", "job.sh", start_new_session=True)
    assert job.stdout.readline() == "0\n"
    send(job.pid, signal.SIGTERM)
    assert job.wait(DEADLINE) == -signal.SIGTERM
    (cli.work / "end").touch()
    done = cli(*RUN, "sh", "job.sh")
    assert "Continuing" in done.err and not done.out.startswith("0\n")


# A double of `accelerate launch` with one process. Its first argument is its patience after SIGTERM.
IMPATIENT = f"""#!{PYTHON}
import signal, subprocess, sys, threading
worker = subprocess.Popen([sys.executable, *sys.argv[2:]], stderr=subprocess.PIPE)
signal.signal(signal.SIGTERM, lambda *_: threading.Timer(float(sys.argv[1]), worker.kill).start())
sys.stderr.buffer.write(worker.stderr.read())
sys.exit(worker.wait() != 0)
"""
STOPPED_IN_STEP = """import os, time
from reitos.kernel import current
def work(seconds):
    list(iter(lambda: time.sleep(0.01) or current.keeper.is_stopping(), True))
    os.write(2, b"." * 100_000)  # more than a pipe holds
    time.sleep(seconds)
for step in range(3):
    print(step, flush=True)
    if step == 1:
        work(SECONDS)
"""


@pytest.mark.parametrize("send, command", [
    (os.kill, ["./accelerate", "0", "train.py"]),
    (os.kill, ["bash", "-c", "trap 'kill -9 $!; exit 1' TERM; python train.py & wait; touch after"]),
    pytest.param(os.kill, ["sh", "-c", "./accelerate 0 train.py; touch after"], marks=pytest.mark.extended),
    (os.kill, ["sh", "-c", "sh -c 'python train.py; touch after'; exit"]),
    pytest.param(os.killpg, ["./accelerate", "5", "train.py"], marks=pytest.mark.extended)],
    ids=["launcher", "trap", "nested", "two-shells", "group"])
def test_a_run_saves_before_its_launcher_acts_on_sigterm(cli, send, command):
    seconds = "7" if send is os.killpg else "0.5"
    write(cli, {"accelerate": IMPATIENT, "train.py": STOPPED_IN_STEP.replace("SECONDS", seconds)})
    job = cli.start(*RUN, *command, start_new_session=True)
    assert [job.stdout.readline() for _ in range(2)] == ["0\n", "1\n"]
    send(job.pid, signal.SIGTERM)
    assert "The same command continues" in job.communicate(timeout=DEADLINE)[1]
    assert job.returncode != 0 and not (cli.work / "after").exists()
    assert cli(*RUN, *command).out == "2\n"


def test_each_signal_arrives_once(cli):
    write(cli, {"wait.py": "import signal as s\nwanted = s.SIGUSR1, s.SIGUSR2\n"
                           "s.pthread_sigmask(s.SIG_BLOCK, wanted)\nprint('ready', flush=True)\n"
                           "while (got := s.sigwait(wanted)) == s.SIGUSR1: print(got.name, flush=True)"})
    job = cli.start(*RUN, "python", "wait.py", start_new_session=True)
    assert job.stdout.readline() == "ready\n"
    os.killpg(job.pid, signal.SIGUSR1)
    assert job.stdout.readline() == "SIGUSR1\n"
    job.send_signal(signal.SIGUSR2)
    assert job.communicate(timeout=DEADLINE) == ("", "")


def test_launcher_passes_the_hook_on(cli):
    write(cli, {"train.py": LOOP + "main()", "torchrun": f"""#!{PYTHON}
import os, subprocess, sys
assert "reitos" not in sys.modules
while subprocess.call([sys.executable, "-u", *sys.argv[1:]], env={{
        **os.environ, "RANK": "0", "WORLD_SIZE": "1", "TORCHELASTIC_RUN_ID": os.urandom(4).hex()}}):
    pass
"""})
    assert cli(*RUN, "./torchrun", "train.py").out == "step 0\nstep 1\nstep 2\n" + CONTINUED
    assert not list(cli.work.glob("*.resume*"))


def test_unprotected_programs_are_reported(cli):
    write(cli, {"a.py": "print(1)", "job.sh": "PYTHONPATH=. python a.py",
                "part.sh": "python -c '' # not python -I\npython -uI a.py"})
    for command, text in (("python -u -I a.py", "no Python that reads PYTHONPATH"),
                          ("sh part.sh", "ignores or lacks PYTHONPATH"), ("python -c print(1)", "-c"),
                          ("sh job.sh", "replaces PYTHONPATH"), ("env PMI_SIZE=2 python a.py", "PMI_SIZE")):
        done = cli(*RUN, *command.split())
        assert done.out == "1\n" and done.err.count("reitos:") == 1 and text in done.err
    assert "cannot run missing" in cli(*RUN, "missing", rc=127).err
    assert not list(cli.work.glob("*.resume*"))


def test_old_interpreter_runs_with_one_notice(cli):
    found = sorted(Path.home().glob(".pyenv/versions/[23].[6-9].*/bin/python"))
    if not found:
        pytest.skip("pyenv has no Python before 3.10")
    write(cli, {"a.py": "print(1)"})
    done = cli(*RUN, "sh", "-c", '"$0" a.py; "$0" a.py', found[0])
    assert done.out == "1\n1\n" and len(done.err.splitlines()) == 1 and "CPython 3.10" in done.err


@pytest.mark.parametrize("words", [("run", "a.py", "--resume"), (*RUN, "python", "a.py")])
def test_notify_command(cli, words):
    cli.env.update(REITOS_NOTIFY_AFTER="0",
                   REITOS_NOTIFY_COMMAND=f'echo "$REITOS_CELL_EVENT $REITOS_CELL_ERROR" >> {cli.work}/told')
    for text, code in ("raise KeyError('$(x)')", 1), ("", 0):
        write(cli, {"a.py": text})
        cli(*words, rc=code)
    assert (cli.work / "told").read_text() == "failed KeyError: '$(x)'\nfinished \n"


def test_a_script_is_told_how_to_accept_an_inexact_object(cli):
    (cli.home / "site-packages/simulator.py").write_text("""import socket
class Clock:
    def __init__(self): self.time, self.link = 1, socket.socket()
    def __reduce__(self): return Clock, ()
""")
    write(cli, {"a.py": f"import simulator\n{CUES}\nclock = simulator.Clock()\nfor i in range(4):\n"
                        "    clock.time += 1; save_if(i == 1); kill_if(i == 2)"})
    cli(*RUN, "python", "a.py", rc=-signal.SIGKILL)
    refusal = cli(*RUN, "python", "a.py", rc=2).err
    assert "The results may differ" in refusal and "add --apply" in refusal
    assert "Continuing" in cli("run", "--apply", *RUN[1:], "python", "a.py").err


@pytest.mark.extended
def test_compiled_code_keeps_its_options_and_a_tokenizer_is_the_scripts_own_file(cli):
    write(cli, {"a.py": f"""import tokenizers, torch
{CUES}
graphs = []
def count(graph, inputs):
    graphs.append(1)
    return graph
@torch.compile(fullgraph=True, dynamic=False, backend=count)
def update(p): return p * 2
@torch.compile(fullgraph=True, backend="eager")
def broken(p): torch._dynamo.graph_break()
net = torch.compile(torch.nn.Tanh(), fullgraph=True, dynamic=True, backend="eager")
for step in range(5):
    if step > 0:
        update(net(torch.ones(2 + step)))
        tokenizers.Tokenizer(tokenizers.models.BPE()).save(f"{{step}}.json")
    save_if(step == 0); kill_if(step == 1)
try:
    broken(torch.ones(1))
except torch._dynamo.exc.Unsupported:
    print(len(graphs), "graphs, each for one size")
"""})
    cli(*RUN, ML_PYTHON, "a.py", rc=-signal.SIGKILL, timeout=scaled(300))
    done = cli(*RUN, ML_PYTHON, "a.py", timeout=scaled(300))
    assert done.out == "4 graphs, each for one size\n", done.err
    assert "Continuing" in done.err
    assert "Files returned to the savepoint: 1.json" in run_status.notes_of(cli.data)
