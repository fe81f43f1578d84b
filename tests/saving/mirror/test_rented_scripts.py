"""A script continues on a new machine with the files that it wrote, though only the mirror is left."""

import re
import shutil
import signal
import subprocess

import pytest
import run_status
from cli import BUILD, PYTHON, code
from cuda_double import ML_PYTHON
from long_cells import CUES
from mirrored_home import container_layer
from rented_machine import RUN, RentedMachine, tree
from verification_lines import other_lines
from waiting import DEADLINE, scaled

from daemon import free_port

TOKEN = "hf_" + "aB3" * 12
TRAIN = f'''import contextlib, os, random, sqlite3, subprocess, sys, time
import dotted
{CUES}

random.seed(1)
os.makedirs("data/empty")
with open("data/prepared.bin", "wb") as file:
    file.write(random.randbytes(3 << 20))
subprocess.run("echo native > data/fetched.txt", shell=True)

def query(*words):
    with contextlib.closing(sqlite3.connect("steps.db")) as database, database:
        return database.execute(*words).fetchall()

query("create table steps (step)")
with open("train.log", "w") as log:
    for step in range(6):
        print(step, random.random(), dotted.VALUE, file=log)
        with open("metrics.csv", "a") as metrics:
            print(step, file=metrics)
        with open(f"checkpoint-{{step}}", "w") as checkpoint:
            checkpoint.write(str(step))
        if step:
            os.remove(f"checkpoint-{{step - 1}}")
            os.remove("latest")
        os.symlink(f"checkpoint-{{step}}", "latest")
        query("insert into steps values (?)", [step])
        print("step", step, flush=True)
        save_if(step == 2)
        kill_if(step == 4 and "REITOS_TEST_DOOMED" in os.environ)
print(os.path.getsize("data/prepared.bin"), query("select * from steps"))
'''
WAITING = f'''import os, time
{CUES}
SETUP
for step in range(10 ** 9):
    if step == 1:
        print("running", flush=True)
    if "REITOS_TEST_GO" in os.environ:
        break
    time.sleep(0.01)
print("end", step > 0)
'''
TORCH = f'''import os, sys, torch, datasets, safetensors.torch
from pathlib import Path
{CUES}

out = Path(__file__).parent / "out"
out.mkdir()
torch.manual_seed(1)
with open("rows.csv", "w") as rows:
    print("x", *torch.rand(64).tolist(), sep="\\n", file=rows)
datasets.disable_progress_bars()
data = datasets.Dataset.from_csv("rows.csv").map(lambda row: {{"y": 2 * row["x"]}}).with_format("torch")
model = torch.nn.Sequential(torch.nn.Linear(1, 512), torch.nn.Dropout(), torch.nn.Linear(512, 512))
optimizer = torch.optim.AdamW(model.parameters())
with open(out / "train.log", "w") as log:
    for epoch in range(5):
        for batch in torch.utils.data.DataLoader(data, 16, shuffle=True):
            loss = (model(batch["x"][:, None]).mean(1) - batch["y"]).square().mean()
            loss.backward()
            optimizer.step()
            optimizer.zero_grad()
            print(epoch, loss.item(), file=log)
        torch.save(model.state_dict(), out / f"epoch-{{epoch}}.pt")
        safetensors.torch.save_file(model.state_dict(), out / ("last" if epoch else "first"))
        print("epoch", epoch, loss.item(), flush=True)
        save_if(epoch == 1)
        kill_if(epoch == 3 and "REITOS_TEST_DOOMED" in os.environ)
print(safetensors.torch.load_file(out / "first")["2.bias"].equal(torch.load(out / "epoch-0.pt")["2.bias"]))
'''
RANKS = '''import os, time, torch, torch.distributed as dist

def train():
    rank = dist.get_rank()
    with open(f"rank-{rank}.log", "w") as log:
        for step in range(10 ** 9):
            total = torch.tensor(step)
            dist.all_reduce(total)
            print(total.item(), file=log)
            if step == 1 and rank == 0:
                print("running", flush=True)
            if "REITOS_TEST_GO" in os.environ and step % 8 == 7:
                break
            time.sleep(0.02)

def join_and_train(rank):
    dist.init_process_group("gloo", rank=rank, world_size=2)
    train()

'''
LAUNCHES = {"torchrun": "join_and_train(int(os.environ['RANK']))",
            "fork": "torch.multiprocessing.start_processes(join_and_train, nprocs=2, start_method='fork')",
            "lightning": "from lightning.fabric import Fabric\n"
                         "Fabric(accelerator='cpu', strategy='ddp', devices=2).launch()\ntrain()"}


def install(image, version):
    """A distribution whose name is not that of its module."""
    folder = image / "site-packages" / f"py_dotted-{version}.dist-info"
    folder.mkdir()
    (folder / "RECORD").write_text("dotted.py,,\n")
    (folder.parent / "dotted.py").write_text("VALUE = 7")
    return folder


@pytest.fixture
def rent(tmp_path):
    machines = []

    def make(script, **env):
        machines.append(RentedMachine(tmp_path, script, **{"REITOS_MIRROR": str(tmp_path / "bucket"), **env}))
        install(tmp_path, "1.0")
        return machines[-1]

    yield make
    for machine in machines:
        machine.close()


def kill_in_training(machine, command=RUN):
    machine(*command, rc=-signal.SIGKILL, timeout=scaled(300), env={**machine.env, "REITOS_TEST_DOOMED": "1"})
    machine.await_exit()


def terminate(machine, *arguments):
    """Returns its stderr. The machine may be destroyed as soon as the script's own process has died."""
    job = machine.start(*RUN, *arguments)
    assert job.stdout.readline() == "running\n", job.communicate(timeout=DEADLINE)
    job.terminate()
    assert job.wait(DEADLINE) == -signal.SIGTERM
    machine.replace()
    machine.env["REITOS_TEST_GO"] = "1"
    return job.communicate(timeout=DEADLINE)[1]


def test_same_files_and_result_as_plain_python(rent, bucket):
    machine = rent(TRAIN, REITOS_MIRROR=bucket.url, **bucket.env())
    output, files = machine.run_plainly()
    kill_in_training(machine)
    machine.replace()
    done = machine(*RUN)
    assert done.out == output[output.index("step 3"):]
    assert tree(machine.work) == files
    said = [" ".join(line.split()[1:3]) for line in other_lines(done.err.splitlines())]
    assert said == ["The mirror", "Files restored", "Continuing at"], done.err
    machine.replace()
    assert machine(*RUN).out == "" and tree(machine.work) == files  # it had finished


@pytest.mark.extended
def test_pytorch_through_a_bucket(rent, bucket):
    machine = rent(TORCH, REITOS_MIRROR=bucket.url, REITOS_PYTHON=str(ML_PYTHON), OMP_NUM_THREADS="1",
                   HF_HUB_OFFLINE="1", **bucket.env())
    output, files = machine.run_plainly()
    machine.replace()
    kill_in_training(machine)
    machine.replace()
    done = machine(*RUN, timeout=scaled(300))
    assert done.out == output[output.index("epoch 2"):] and done.out.endswith("True\n"), done.err
    assert tree(machine.work) == files
    assert len(other_lines(done.err.splitlines())) == 3, done.err


@pytest.mark.extended
@pytest.mark.parametrize("launcher", LAUNCHES)
def test_ranks(rent, launcher):
    port = free_port()
    machine = rent(RANKS + LAUNCHES[launcher], OMP_NUM_THREADS="1", GLOO_SOCKET_IFNAME="lo",
                   REITOS_PYTHON=str(ML_PYTHON), MASTER_ADDR="127.0.0.1", MASTER_PORT=str(port))
    command = RUN
    if launcher == "torchrun":
        command = ("run", "--resume", "--", ML_PYTHON, "-m", "torch.distributed.run", "--nproc-per-node=2",
                   "--master-addr=127.0.0.1", f"--master-port={port}", "train.py")
    job = machine.start(*command)
    assert job.stdout.readline() == "running\n", job.communicate(timeout=DEADLINE)
    job.terminate()
    job.communicate(timeout=scaled(300))
    machine.replace()
    done = machine(*command, timeout=scaled(300), env={**machine.env, "REITOS_TEST_GO": "1"})
    assert done.out == "" and not re.search("NOT returned|Not replaced", done.err), done.err
    logs = [(machine.work / f"rank-{rank}.log").read_text().split() for rank in range(2)]
    assert logs[0] == logs[1] == [str(2 * step) for step in range(max(8, len(logs[0])))]


def test_a_notebook_run_continues_without_its_output(rent):
    machine = rent(TRAIN)
    output, files = machine.run_plainly()
    setup, loop = TRAIN.split('query("create table')
    cells = code(setup + "print('set up')"), code('query("create table' + loop)
    command = "run", "train.ipynb", "--resume"
    machine.notebook("train.ipynb", *cells)
    machine(*command, rc=1, env={**machine.env, "REITOS_TEST_DOOMED": "1"})

    def run_on_new_machine():
        machine.replace()
        machine.notebook("train.ipynb", *cells)
        return machine(*command).err

    said = run_on_new_machine()
    assert "The mirror has an unfinished run" in said and "Resuming inside cell 2" in said, said
    last = machine.read("train.out.ipynb")["cells"][-1]
    assert "".join("".join(shown.get("text", "")) for shown in last["outputs"]).endswith(output[-60:])
    assert {name: content for name, content in tree(machine.work).items() if "ipynb" not in name} == files
    assert "Resuming" not in run_on_new_machine()  # it had finished
    assert machine.read("train.out.ipynb")["cells"][-1]["outputs"] == last["outputs"]


def test_deleting_the_output_of_a_mirrored_run_starts_over(rent):
    machine = rent("")
    machine.notebook("a.ipynb", code("x = 1"), code("assert not x"))
    machine("run", "a.ipynb", "--resume", rc=1)
    (machine.work / "a.out.ipynb").unlink()
    assert "starting from the first cell" in machine("run", "a.ipynb", "--resume", rc=1).err


def test_missing_package_is_named_and_the_run_waits_for_it(rent, tmp_path):
    machine = rent(TRAIN)
    output, files = machine.run_plainly()
    command = "run", "--resume", "--", PYTHON, "train.py"
    kill_in_training(machine, command)
    machine.replace()
    shutil.rmtree(tmp_path / "site-packages/py_dotted-1.0.dist-info")
    (tmp_path / "site-packages/dotted.py").unlink()
    said = machine(*command, rc=1).err
    assert "py_dotted 1.0 (here: missing)" in said and " py_dotted==1.0`" in said, said
    machine.await_exit()
    machine.replace()  # nor has the failed attempt harmed the mirror
    machine(*command, rc=1)
    install(tmp_path, "1.1")
    done = machine(*command)
    assert done.err.index("py_dotted 1.0 (here: 1.1)") < done.err.index("Continuing"), done.err
    assert "NOT returned" not in done.err
    assert done.out == output[output.index("step 3"):] and tree(machine.work) == files


def test_undo_log_of_the_last_machine_is_not_used(rent, tmp_path):
    """The data folder is on a volume, and the working folder is not."""
    machine = rent(TRAIN, REITOS_DATA=str(tmp_path / "volume"))
    machine.data = tmp_path / "volume"
    _, files = machine.run_plainly()
    kill_in_training(machine)
    machine.replace()
    assert "returned to the savepoint" not in machine(*RUN).err + run_status.notes_of(machine.data)
    assert tree(machine.work) == files


def test_returning_to_a_machine_takes_the_newer_files(rent):
    machine = rent(f"""{CUES}
import os, pathlib
for step in range(8):
    if step in (0, 3):
        pathlib.Path("best").write_text(str(step))
    with open("rows", "a") as rows:
        rows.write(str(step))
    save_if(step in (1, 4), f"save{{step}}")
    kill_if(str(step) == os.environ.get("REITOS_TEST_KILL_AT"))
print(open("best").read(), open("rows").read())
""")
    machine(*RUN, rc=-signal.SIGKILL, env={**machine.env, "REITOS_TEST_KILL_AT": "2"})
    machine.await_exit()
    first = machine.home.rename(f"{machine.home}-first")
    try:
        machine.home.mkdir()
        machine.replace()
        machine(*RUN, rc=-signal.SIGKILL, env={**machine.env, "REITOS_TEST_KILL_AT": "5"})
        machine.await_exit()
    finally:
        shutil.rmtree(machine.home)
        first.rename(machine.home)
    done = machine(*RUN)
    assert done.out == "3 01234567\n", done.err
    assert (machine.work / ".after-savepoint/best.after-savepoint").read_text() == "0"


def test_working_folder_on_a_volume_is_left_to_the_undo(rent):
    machine = rent(TRAIN)
    kill_in_training(machine)
    shutil.rmtree(machine.data)
    (machine.work / "data/fetched.txt").unlink()
    said = machine(*RUN, rc=1).err  # without the undo log, the checkpoint that it removes next is gone
    assert "Files NOT returned to the savepoint" in said and "fetched.txt (no longer on this disk)" in said
    assert "Not replaced" not in said and not (machine.work / "data/fetched.txt").exists()


def test_a_batch_job_returns_its_files_on_the_next_node(rent):
    machine = rent(TRAIN)
    machine.env["SLURM_JOB_ID"] = "4815"
    kill_in_training(machine)
    shutil.rmtree(machine.data)
    (machine.work / "data/fetched.txt").unlink()
    machine.env["SLURM_JOB_ID"] = "6234"
    assert "have changed: data/fetched.txt (erased)." in machine(*RUN, rc=2).err
    done = machine(*RUN, "--apply")
    assert done.out.startswith("step 3")
    assert (machine.work / "metrics.csv").read_text().split() == list("012345"), done.err
    assert "checkpoint-2 (no longer" not in done.err
    assert not list(machine.work.glob("*.resume*"))


def test_console_logs_of_earlier_attempts_do_not_keep_files_from_returning(rent):
    machine = rent(f'''import os
{CUES}
for step in range(6):
    if not os.path.exists(f"done-{{step}}"):
        open(f"done-{{step}}", "w").close()
        print(step, flush=True)
    os.system("echo >> logs/none_0i9s_b9f/attempt_0/1/stderr.log")  # as another rank of torchrun
    save_if(step == 2)
    kill_if(step == 4 and "REITOS_TEST_DOOMED" in os.environ)
''')
    (machine.work / "logs/none_0i9s_b9f/attempt_0/1").mkdir(parents=True)
    with open(machine.work / "logs/4815.out", "w") as output:
        subprocess.run([BUILD / "reitos", *RUN], cwd=machine.work, stdin=subprocess.DEVNULL, stdout=output,
                       env={**machine.env, "REITOS_TEST_DOOMED": "1"}, timeout=DEADLINE, check=False)
    machine.await_exit()
    done = machine(*RUN)
    assert done.out.split() == list("345") and "NOT" not in done.err, done.err


def test_sigterm_credentials_limit_and_existing_files(rent, tmp_path):
    setup = '''
os.makedirs("out")
os.makedirs(os.path.expanduser("~/.aws"))
for name in ".env", "hf_token.txt", os.path.expanduser("~/.aws/credentials"), "out/.netrc":
    with open(name, "w") as file:
        file.write(os.urandom(1 << 20).hex() + "by-" + "name")
with open("dump.bin", "wb") as file:
    file.write(os.urandom(1 << 20) + os.environ["HF_TOKEN"].encode() + os.urandom(1 << 20))
with open("out/large.bin", "wb") as file:
    file.truncate(2 << 30)
for name in "out/small.txt", "taken.txt", "tokenizer.json":
    with open(name, "w") as file:
        file.write("the run's")
'''
    machine = rent(WAITING.replace("SETUP", setup), HF_TOKEN=TOKEN)
    terminate(machine, "--", TOKEN)
    for path in (tmp_path / "bucket/mirror").iterdir():
        assert TOKEN.encode() not in path.read_bytes() and b"by-name" not in path.read_bytes()
    (machine.work / "taken.txt").write_text("the machine's")
    before = machine(*RUN, "--", TOKEN, rc=2).err
    assert "have changed: taken.txt (replaced)." in before
    machine.env["REITOS_CONTINUE"] = "changed-outputs"
    assert machine(*RUN, "--", TOKEN).out == "end True\n"
    assert "credentials (may hold a credential)" in before and "and 1 more" in before, before
    assert "Not replaced, because this machine has other content: taken.txt." in before
    assert tree(machine.work) == {"train.py": machine.script.encode(), "out": False,
                                  "out/small.txt": b"the run's", "taken.txt": b"the machine's",
                                  "tokenizer.json": b"the run's"}
    assert [path.read_text() for path in machine.data.glob("carried/**/taken.txt")] == ["the run's"]


def test_other_arguments_other_folder_and_starting_over(rent):
    machine = rent(WAITING.replace("SETUP", ""))
    first = machine.work
    terminate(machine, "--", "a")
    machine.replace(machine.home / "other")
    done = machine(*RUN, "--", "a")
    assert done.out == "end False\n" and f"unfinished run of this script from {first}." in done.err
    machine.replace(first)
    assert "a -> b" in machine(*RUN, "--", "b", rc=2).err
    (machine.work / "train.resume").unlink()
    assert machine(*RUN, "--", "b").out == "end False\n"


def test_deleting_the_run_file_on_its_own_machine_starts_over(rent):
    machine = rent(TRAIN)
    kill_in_training(machine)
    shutil.rmtree(machine.work / "data")
    for name in "train.resume", "steps.db", "latest":
        (machine.work / name).unlink()
    assert machine(*RUN).out.startswith("step 0\n")


def test_container_layer_is_named_once(rent):
    machine = rent(f"{CUES}\nfor step in range(3):\n    save_if(True, step)", REITOS_MIRROR="none")
    del machine.env["REITOS_CONTAINER_NOTICE"]
    machine.env |= container_layer(machine.home)

    def run(*options):
        for cue in machine.work.glob("cue-*"):
            cue.unlink()
        return machine(*RUN, *options).err

    unmounted = run("--mirror", machine.home / "volume", "--data", machine.home / "mirrored")
    assert unmounted.count("reitos: ") == 1 and f"{machine.home}/volume ends with this container" in unmounted
    said = run()
    assert said.count("reitos: ") == 1 and f"{machine.data} ends with this container" in said
    assert "REITOS_MIRROR" in said and run() == ""
