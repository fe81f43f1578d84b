"""The programs that a release runs. See record_jobs.py.

Each writes its results to out/ and takes a savepoint after step 2. Those in JOBS are killed in step 4, and the
fork in step 5. Their arithmetic is exact, so the results are the same on every CPU. An archive has its own copy
of the files and the command.
"""

import json
from typing import NamedTuple

from cli import code


class Job(NamedTuple):
    files: dict[str, str]
    plain: str  # the command without REITOS
    command: str  # the arguments of `reitos run`
    environment: str = "venv"
    original: str = ""  # for a fork, the arguments of the run that has finished before it


# It acts only under the recorded build, so the tests continue with exactly the same files and variables.
CUES = """\
import os, runpy, sys

def cue(file, function, *args):
    if "reitos" in sys.modules and sys.modules["reitos"].__file__.startswith(STAGE):
        runpy.run_path(os.path.join(os.path.dirname(__file__), file))[function](*args)

def note(text):
    os.makedirs(".cache", exist_ok=True)  # no undo concerns this folder
    with open(".cache/steps", "a") as file:
        print(text, file=file)

def step(name, number, saves=(2,), kill=4):
    note(f"{name} {number}")
    if number in saves:
        cue("autosave_cues.py", "save_now")
    if number == kill:
        cue("autosave_cues.py", "kill_now")

def fork_step(folder, number):
    if folder.endswith("base"):
        step("base", number, kill=None)
    else:
        step("fork", number, saves=(3,), kill=5)

def rank_step(rank, number):
    note(f"rank{rank} {number}")
    cue("child_cues.py", "step", rank, number)
"""

TRAIN = """\
import os, random, sys, cues

name = sys.argv[1]
random.seed(name)
os.makedirs(f"out/{name}/empty")
with open("rate.txt") as file:
    rate = int(file.read())
with open(f"out/{name}/prepared.bin", "wb") as file:
    file.write(bytes(range(251)) * 5000)
weight = 0
with open(f"out/{name}/held.log", "w") as held:
    for step in range(6):
        weight += rate * random.randrange(100)
        print(step, weight, file=held, flush=True)
        with open(f"out/{name}/metrics.csv", "a") as metrics:
            print(step, file=metrics)
        with open(f"out/{name}/checkpoint-{step}", "x") as checkpoint:
            print(weight, file=checkpoint)
        if step:
            os.remove(f"out/{name}/checkpoint-{step - 1}")
        else:
            os.symlink("prepared.bin", f"out/{name}/link")
        cues.step(name, step, kill=4 if name == "killed" else None)
"""
TRAINING_FILES = {"train.py": TRAIN, "rate.txt": "3\n"}
# The run is killed once its status says that a rehearsal has loaded its savepoint.
CHECKED_FILES = {**TRAINING_FILES, "train.py": TRAIN.replace("        cues.step(", """\
        if step == 4:
            cues.cue("checks.py", "await_check")
        cues.step(""")}
CHECKS = """\
import os, pathlib, time

def await_check():
    (status,) = pathlib.Path(os.environ["REITOS_DATA"], "run-status").glob("[!.]*")
    while b'"checked"' not in status.read_bytes():
        time.sleep(0.1)
"""
# The shared counter has a lock, which cannot be saved, so the run is rebuilt.
GAP_FILES = {**TRAINING_FILES, "train.py": TRAIN.replace("weight = 0\n", """\
import multiprocessing
weight, factor = 0, multiprocessing.Value("i", rate)
""").replace("+= rate", "+= factor.value")}
# The fork starts after step 2, and has a savepoint of its own after step 3.
FORK = """\
import argparse, os, random, cues

parser = argparse.ArgumentParser()
parser.add_argument("--out")
args = parser.parse_args()
random.seed(1)
os.makedirs(args.out)
weight = 0
for step in range(6):
    weight += random.randrange(100)
    with open(os.path.join(args.out, "metrics.csv"), "a") as metrics:
        print(step, weight, file=metrics)
    cues.fork_step(args.out, step)
"""
FORK_FILES = {"train.py": FORK, "both.sh": "python train.py --out out/base\npython train.py --out out/low\n"}
STEPS = "set -e\nfor name in first killed last; do\n    python train.py $name\ndone\n"

RANK = """\
import os, tempfile, torch, torch.distributed as dist, torch.multiprocessing as mp, cues

def train(rank, address):
    dist.init_process_group("gloo", init_method=address, rank=rank, world_size=2)
    net = torch.nn.Linear(3, 1, bias=False)
    torch.nn.init.ones_(net.weight)
    model = torch.nn.parallel.DistributedDataParallel(net)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.5, momentum=0.5)
    torch.manual_seed(rank)
    for step in range(6):
        model(torch.randint(8, [3]).float()).sum().backward()
        optimizer.step()
        optimizer.zero_grad()
        with open(f"out/rank{rank}.log", "a") as own, open("out/shared.log", "a") as shared:
            print(step, net.weight.tolist(), file=own)
            print("a step", file=shared)
        cues.rank_step(rank, step)
    dist.barrier()
    dist.destroy_process_group()

os.makedirs("out", exist_ok=True)
"""
LAUNCH = """\
cues.note("parent 0")
mp.start_processes(train, [f"file://{tempfile.mktemp()}"], 2, start_method="fork")
cues.note("parent 1")
"""
KILL_RANK = {".cache/stop": "4 SIGKILL rank"}  # see child_cues.py
NOTEBOOK = json.dumps({"cells": [code(RANK, id="setup"), code(LAUNCH, id="launch")], "metadata": {},
                       "nbformat": 4, "nbformat_minor": 5})
TORCHRUN = "python -m torch.distributed.run --standalone --local-addr=127.0.0.1 --nproc-per-node=2 train.py"

JOBS = {
    "steps": Job({**TRAINING_FILES, "job.sh": STEPS}, "bash job.sh", "--resume -- bash job.sh"),
    "ranks": Job({**KILL_RANK, "train.py": RANK + 'train(int(os.environ["RANK"]), "env://")\n'}, TORCHRUN,
                 f"--resume -- {TORCHRUN}", "venv-ml"),
    "children": Job({**KILL_RANK, "train.py": RANK + LAUNCH}, "python train.py", "train.py --resume",
                    "venv-ml"),
    "cell-children": Job({**KILL_RANK, "train.py": RANK + LAUNCH, "train.ipynb": NOTEBOOK}, "python train.py",
                         "train.ipynb --resume", "venv-ml"),
    "carried": Job(TRAINING_FILES, "python train.py killed", "train.py --resume --mirror ../mirror -- killed"),
    "bucket": Job(TRAINING_FILES, "python train.py killed",
                  "train.py --resume --mirror s3://reitos-test/compat -- killed"),
    "verdict": Job(CHECKED_FILES, "python train.py killed", "train.py --resume -- killed"),
    "witness": Job(TRAINING_FILES, "python train.py killed", "--resume -- python train.py killed"),
    "gaps": Job(GAP_FILES, "python train.py killed", "--resume -- python train.py killed"),
    "fork": Job(FORK_FILES, "bash both.sh",
                "--resume --name low --fork base --apply -- python train.py --out out/low",
                original="--resume --name base -- python train.py --out out/base"),
}
FINISHED = Job(TRAINING_FILES, "python train.py whole", "train.py --resume --mirror ../mirror -- whole")
