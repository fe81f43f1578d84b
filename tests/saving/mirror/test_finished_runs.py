"""A finished run leaves its files in the mirror, and the same command returns them on a new machine."""

import json
import re
import runpy
import signal
import threading
from pathlib import Path

import pytest
from cli import PYTHON, code
from cuda_double import ML_PYTHON
from long_cells import CUES
from rented_machine import RUN, RentedMachine, tree
from s3_proxy import S3Proxy, refusal
from s3_server import client_env
from variations import quick_and_extended
from waiting import DEADLINE, scaled

from daemon import free_port

TEXTS = runpy.run_path(str(Path(__file__).parents[3] / "python/reitos/wording/catalogue.py"))["TEXTS"]
TRAIN = f'''import json, os, subprocess, sys
import network
{CUES}
settings = json.load(open("settings.json"))
rows = subprocess.check_output(["cat", *(f"data/{{name}}" for name in sorted(os.listdir("data")))])
for step in range(3):
    save_if(step == 0 and os.path.exists("../doomed.log"))
    kill_if(step == 1 and os.path.exists("../doomed.log"))
print("trained")
os.makedirs("out", exist_ok=True)
with open("out/model.txt", "w") as file:
    print(network.WIDTH, settings, rows, os.environ["RATE"], os.environ.get("DECAY"), file=file)
unclosed = open("metrics.csv", "w")
unclosed.write(os.urandom(8).hex())
'''
INPUTS = {"network.py": "WIDTH = 1", "settings.json": "1", "data/a": "a", "data/b": "b"}
STEP = '''import sys
print("ran", sys.argv[2])
with open(sys.argv[2], "w") as file:
    file.write(open(sys.argv[1]).read() + "+")
'''
LOOP = '''import time
for step in range(10 ** 9):
    if step == 1:
        print("running", flush=True)
    time.sleep(0.01)
'''
RANKS = '''import os, torch.distributed as dist
dist.init_process_group("gloo")
print("trained")
with open(f"shard-{dist.get_rank()}", "wb") as file:
    file.write(os.urandom(100))
dist.barrier()  # the other rank may still be connecting
dist.destroy_process_group()
'''
TORCH = f'''import os, torch
{CUES}
torch.manual_seed(1)
model = torch.nn.Sequential(torch.nn.Linear(8, 2048), torch.nn.Dropout(), torch.nn.Linear(2048, 2048))
optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
for epoch in range(5):
    model(torch.rand(4, 8)).square().mean().backward()
    optimizer.step()
    optimizer.zero_grad()
    print("epoch", epoch, flush=True)
    save_if(epoch == 1)
    kill_if(epoch == 3 and "REITOS_TEST_DOOMED" in os.environ)
torch.save(model.state_dict(), "model.pt")
'''


def has_notice(text, name):
    """A script prints no codes, so this looks for the catalogue's text."""
    return bool(re.search(".*".join(map(re.escape, re.split(r"\{\w+\}", TEXTS[name]))), text))


def put(machine, files):
    for name, text in files.items():
        if text is not None:
            (machine.work / name).parent.mkdir(exist_ok=True)
            (machine.work / name).write_text(text)


def replace(machine, changes=None):
    machine.replace()
    put(machine, INPUTS | (changes or {}))


@pytest.fixture
def rent(tmp_path):
    machines = []

    def make(script, **env):
        env = {"REITOS_MIRROR": str(tmp_path / "bucket"), "RATE": "1", "PYTHONDONTWRITEBYTECODE": "1", **env}
        machines.append(RentedMachine(tmp_path, script, **env))
        put(machines[-1], INPUTS)
        return machines[-1]

    yield make
    for machine in machines:
        machine.close()


@pytest.fixture
def link(bucket, tmp_path):
    """A proxy in front of the bucket, with the environment that uses it."""
    proxy = S3Proxy(bucket.server.port, tmp_path / "fault")
    yield proxy, {"REITOS_MIRROR": bucket.url, **client_env(proxy.port)}
    proxy.close()


def test_a_run_without_a_savepoint_returns_its_files_once(rent):
    machine = rent(TRAIN)
    machine(*RUN)
    (machine.work / "out/model.txt").unlink()
    assert machine(*RUN).out == "trained\n"  # it was deleted, and not lost
    files = tree(machine.work)
    replace(machine)
    done = machine(*RUN)
    assert done.out == "" and has_notice(done.err, "result-returned"), done.err
    assert tree(machine.work) == files
    assert machine(*RUN).out == "trained\n"
    assert tree(machine.work)[".after-savepoint/out/model.txt.after-savepoint"] == files["out/model.txt"]


def test_table_of_runs_says_how_to_get_the_files(rent):
    machine = rent(f"{CUES}\nfor step in range(3):\n    print(step)\n    save_if(step == 0)\n"
                   "open('model.txt', 'w').close()")
    machine(*RUN)
    assert machine("runs", "show", "train.py").err == ""
    machine.await_exit()
    replace(machine)
    (row,) = json.loads(machine("runs", "--json").out)["runs"]
    assert (row["state"], row["last_line"]) == ("finished", None)  # the savepoint's line was not the last
    for action, *rest in ["show"], ["continue"], ["export", "step", "step.pkl"]:
        done = machine("runs", action, "train.py", *rest, rc=2 if action == "continue" else 0)
        assert "To restore the output files" in done.err


CHANGES = {"script": {"train.py": TRAIN + "pass"}, "module": {"network.py": "WIDTH = 2"},
           "settings": {"settings.json": "2"}, "data": {"data/a": "A"}, "more data": {"data/c": "c"},
           "less data": {"data/b": None}}


@pytest.mark.parametrize("change", quick_and_extended(CHANGES, ["script", "module", "data"]))
def test_other_code_or_input_runs(rent, change):
    machine = rent(TRAIN)
    machine(*RUN)
    replace(machine, CHANGES[change])
    done = machine(*RUN)
    assert done.out == "trained\n" and not has_notice(done.err, "files-restored"), done.err
    assert has_notice(done.err, "result-not-used") == (change != "script")


def test_each_list_of_arguments_has_its_own_result(rent):
    machine = rent(TRAIN)
    machine(*RUN, "--", "a")
    files = tree(machine.work)
    replace(machine)
    assert machine(*RUN, "--", "b").out == "trained\n"
    replace(machine)
    assert machine(*RUN, "--", "a").out == ""
    assert tree(machine.work) == files


def test_other_variables_never_pass_for_the_same_run(rent):
    machine = rent(TRAIN)
    machine(*RUN)
    replace(machine)
    done = machine(*RUN, rc=2, env=machine.env | {"DECAY": "1"})
    assert has_notice(done.err, "result-in-doubt") and (machine.work / "out/model.txt").exists()
    replace(machine)
    assert machine(*RUN, env=machine.env | {"RATE": "2"}).out == "trained\n"


@pytest.mark.extended
def test_settings_that_a_continued_run_never_read_do_not_get_its_result(rent):
    machine = rent(TRAIN)
    (machine.work.parent / "doomed.log").touch()
    machine(*RUN, rc=-signal.SIGKILL)
    machine.await_exit()
    replace(machine, {"settings.json": "2"})
    assert "Continuing" in machine(*RUN, env=machine.env | {"REITOS_CONTINUE": "as-saved"}).err
    replace(machine, {"settings.json": "2"})
    assert machine(*RUN).out == "trained\n"


def test_files_return_without_the_data_and_beside_the_users_own(rent):
    machine = rent(TRAIN)
    machine(*RUN)
    replace(machine, {"metrics.csv": "mine", "data/a": None, "data/b": None})
    done = machine(*RUN)
    assert done.out == "" and has_notice(done.err, "files-not-replaced"), done.err
    assert (machine.work / "metrics.csv").read_text() == "mine" and (machine.work / "out/model.txt").exists()


@pytest.mark.extended
def test_an_incomplete_result_is_no_success(rent):
    machine = rent(TRAIN + "open('large', 'w').truncate(2 << 30)")
    assert has_notice(machine(*RUN, rc=3).err, "result-not-mirrored")
    replace(machine)
    assert has_notice(machine(*RUN, rc=2).err, "result-in-doubt")
    assert machine(*RUN, rc=3).out == "trained\n"


TOO_LARGE = "with open('large', 'w') as file: file.truncate(2 << 30)\n"


def test_a_script_whose_file_stays_behind_fails_after_its_finalizers(rent):
    machine = rent(TOO_LARGE + "class Last:\n    def __del__(self): print('finalized')\nlast = Last()")
    done = machine(*RUN, rc=3)
    assert done.out == "finalized\n" and has_notice(done.err, "result-not-mirrored"), done.err
    machine(*RUN, env=machine.env | {"REITOS_MIRROR_FILES": "off"})


def test_a_command_whose_file_stays_behind_fails_after_its_last_step(rent):
    done = rent(TOO_LARGE)("run", "--resume", "--", "sh", "-c", f"{PYTHON} train.py && echo uploaded", rc=3)
    assert done.out == "uploaded\n" and has_notice(done.err, "result-not-mirrored"), done.err


def test_a_notebook_whose_file_stays_behind_fails(rent):
    machine = rent("")
    machine.notebook("train.ipynb", code(TOO_LARGE))
    command = "run", "train.ipynb", "--resume"
    for _ in range(2):
        said = machine(*command, rc=3).err
        assert has_notice(said, "result-not-mirrored") and "Cannot exchange" not in said, said
    (machine.work / "large").write_text("smaller")
    machine(*command)
    assert not list(machine.work.glob("*.unsent"))
    replace(machine)
    machine.notebook("train.ipynb", code(TOO_LARGE))
    assert has_notice(machine(*command).err, "result-returned")
    assert (machine.work / "large").read_text() == "smaller"


def test_no_output_stays_behind_without_a_message(rent):
    """The helper of W&B writes its file without being observed, as this test does."""
    machine = rent("""import os
print("predictions")
for path in "report.ipynb", "wandb/offline-run-1/files/config.yaml", "~/.cache/own/model", "~/.own/weights":
    path = os.path.abspath(os.path.expanduser(path))
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "w") as file:
        file.write("result")
os.utime("wandb/offline-run-1")
""")
    (machine.work / "wandb/offline-run-1").mkdir(parents=True)
    put(machine, {"wandb/offline-run-1/run-1.wandb": "rows"})
    with open(machine.work / "out.csv", "w") as output:
        said = machine(*RUN, stdout=output).err
    assert has_notice(said, "files-not-mirrored") and "own/model" in said and ".own/weights" in said, said
    files = tree(machine.work)
    replace(machine)
    assert has_notice(machine(*RUN).err, "result-returned")
    assert tree(machine.work) == files and files["out.csv"] == b"predictions\n"


def test_the_log_folders_of_libraries_are_named(rent):
    said = rent("""import os
for folder in "catboost_info/learn", "wandb/run-1-online/files":
    os.makedirs(folder)
    with open(f"{folder}/rows", "w") as file:
        file.write("result")
""")(*RUN).err
    assert has_notice(said, "files-not-mirrored"), said
    assert "catboost_info (" in said and "wandb/run-1-online (" in said, said


@pytest.mark.parametrize(("log", "command"), [
    ("slurm-7.out", RUN), ("steps.log", ("run", "--resume", "--", "sh", "job.sh"))], ids=["Slurm", "steps"])
def test_a_console_log_that_stays_behind_is_named(rent, log, command):
    machine = rent("print('score', flush=True)")
    put(machine, {"job.sh": f"{PYTHON} train.py one\n{PYTHON} train.py two\n"})
    with open(machine.work / log, "w") as output:
        said = machine(*command, stdout=output).err
    assert has_notice(said, "files-not-mirrored") and log in said, said


def test_the_log_of_a_pipe_is_named(rent):
    machine = rent("import os\nprint('score', flush=True)\nwhile not os.path.exists('log') "
                   "or not os.path.getsize('log'): pass")
    said = machine("run", "--resume", "--", "sh", "-c", f"{PYTHON} train.py | tee log").err
    assert has_notice(said, "files-not-mirrored") and "log (" in said, said


def test_a_withheld_credential_or_temporary_file_is_no_failure(rent, tmp_path):
    (tmp_path / "scratch").mkdir()
    script = f"import os\nopen('.env', 'w').close()\nos.chdir(os.environ['TMPDIR'])\n{TOO_LARGE}"
    said = rent(script, TMPDIR=str(tmp_path / "scratch"))(*RUN).err
    assert has_notice(said, "files-not-mirrored") and ".env" in said and "large" in said, said


def test_finished_steps_stay_skipped_on_the_new_machine(rent):
    machine = rent(STEP)
    job = {"job.sh": f"{PYTHON} train.py data/a one\n{PYTHON} train.py one two\n"
                     f'echo "captured $({PYTHON} train.py two three)"\nexit 1'}
    command = "run", "--resume", "--", "sh", "job.sh"
    put(machine, job)
    machine(*command, rc=1)
    replace(machine, job)
    for _ in range(2):
        done = machine(*command, rc=1)
        assert done.out == "captured ran three\n", done.err
        assert (machine.work / "three").read_text() == "a+++"


def test_a_notebook_returns_with_its_output_unless_its_input_differs(rent):
    machine = rent("")

    def run_on_new_machine(changes=None):
        replace(machine, changes)
        machine.notebook("train.ipynb", code(TRAIN), code("print(os.urandom(8).hex())"))
        return machine("run", "train.ipynb", "--resume").err

    def read_result():
        return machine.read("train.out.ipynb"), (machine.work / "metrics.csv").read_text()

    run_on_new_machine()
    result = read_result()
    said = run_on_new_machine()
    assert has_notice(said, "result-returned") and read_result() == result, said
    assert "Resuming after cell 2" in machine("run", "train.ipynb", "--resume").err
    said = run_on_new_machine({"network.py": "WIDTH = 2"})
    assert has_notice(said, "result-not-used") and read_result() != result, said


@pytest.mark.extended
def test_a_torchrun_job_returns_the_files_of_all_ranks(rent):
    machine = rent(RANKS, OMP_NUM_THREADS="1", GLOO_SOCKET_IFNAME="lo")
    command = ("run", "--resume", "--", ML_PYTHON, "-m", "torch.distributed.run", "--nproc-per-node=2",
               "--master-addr=127.0.0.1", f"--master-port={free_port()}", "train.py")
    assert machine(*command, timeout=scaled(300)).out.count("trained") == 2
    files = tree(machine.work)
    replace(machine)
    done = machine(*command, timeout=scaled(300))
    assert done.out == "" and tree(machine.work) == files, done.err


@pytest.mark.extended
def test_killed_continued_finished_and_returned_through_a_bucket(rent, bucket):
    machine = rent(TORCH, REITOS_MIRROR=bucket.url, REITOS_PYTHON=str(ML_PYTHON), OMP_NUM_THREADS="1",
                   **bucket.env())
    output, files = machine.run_plainly()
    machine(*RUN, rc=-signal.SIGKILL, timeout=scaled(300), env=machine.env | {"REITOS_TEST_DOOMED": "1"})
    machine.await_exit()
    machine.replace()
    assert machine(*RUN, timeout=scaled(300)).out == output[output.index("epoch 2"):]
    machine.replace()
    done = machine(*RUN)
    assert done.out == "" and has_notice(done.err, "result-returned"), done.err
    assert tree(machine.work) == files


def hold_uploads(proxy):
    """Returns the event that lets them pass."""
    released = threading.Event()

    def rule(request):
        if request.method == "PUT" and ".pack" in request.target:
            released.wait(DEADLINE)

    proxy.rule = rule
    return released


@pytest.mark.extended
def test_a_slow_copy_shows_progress_and_outlasts_sigterm(rent, link):
    proxy, env = link
    machine = rent(TRAIN, **env)
    released = hold_uploads(proxy)
    job = machine.start(*RUN)
    assert has_notice(job.stderr.readline(), "result-copying")
    job.terminate()
    released.set()
    assert "savepoint" not in job.communicate(timeout=DEADLINE)[1]
    replace(machine)
    assert has_notice(machine(*RUN).err, "result-returned")


@pytest.mark.extended
def test_a_failing_mirror_is_reported_at_the_end(rent, link):
    proxy, env = link
    proxy.rule = lambda request: refusal(403, "AccessDenied") if ".pack" in request.target else None
    assert has_notice(rent(TRAIN, **env)(*RUN, rc=3).err, "result-not-mirrored")


@pytest.mark.extended
def test_sigterm_promises_nothing_that_the_mirror_lacks(rent, link):
    proxy, env = link
    machine = rent(LOOP, REITOS_STOP_TIMEOUT="12", **env)
    released = hold_uploads(proxy)
    job = machine.start(*RUN)
    assert job.stdout.readline() == "running\n"
    job.terminate()
    assert job.wait(DEADLINE) == -signal.SIGTERM
    released.set()
    said = job.communicate(timeout=DEADLINE)[1]
    assert has_notice(said, "savepoint-copying"), said
    assert "continues at" not in said and "no new savepoint" not in said


def test_a_refusal_names_the_python_that_saved(rent, tmp_path):
    """The run file claims another Python, and a missing package stands for what that makes unloadable."""
    script = f"import gone\n{CUES}\nfor step in range(2):\n    save_if(not step)\n    kill_if(step)\ngone.x"
    machine = rent(script, REITOS_MIRROR="none")
    (tmp_path / "site-packages/gone.py").write_text("x = 1")
    machine(*RUN, rc=-signal.SIGKILL)
    machine.await_exit()
    (tmp_path / "site-packages/gone.py").unlink()
    run_file = machine.work / "train.resume"
    run_file.write_text(json.dumps(json.loads(run_file.read_text()) | {"python": "3.9"}))
    refused = machine(*RUN, rc=2, env=machine.env | {"REITOS_CONTINUE": "kept"})
    assert has_notice(refused.err, "script-needs-other-python")
    assert "It needs Python 3.9" in machine(*RUN, rc=1).err
