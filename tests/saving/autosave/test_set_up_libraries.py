"""Set-ups that use libraries get through the scratch processes. The GPU and other ranks are simulated."""

import os
import socket
import subprocess

import pytest
from cli import REPO
from cuda_double import ML_PYTHON
from older_isolation import simulate
from waiting import scaled

pytestmark = [pytest.mark.extended, pytest.mark.timeout(900)]

# Runs a script as both sides, up to the loop that it ends with, and prints what differs or why it has failed.
DRIVER = """
import ast, os, pickle, sys
from reitos.autosave.continuing.first_start.first_view import RunOutputs
from reitos.autosave.sandbox import devices
from reitos.autosave.continuing.setup import pair
from reitos.autosave.continuing.setup.job import Job, Side
from reitos.autosave.continuing.setup.program import ScriptProgram, SetUpFailed
from reitos.autosave.continuing.following.route import RouteStep
from reitos.state.process import ambient
from reitos.wording.losses import code_of

text = sys.argv[1] + "\\nfor _ in range(1): pass"
loop = len(ast.parse(text).body)
route = [RouteStep("<module>", ("next item", loop), is_cut=True)]
sides = [Side(ScriptProgram(os.path.abspath("train.py"), text, ["train.py", word]), route) for word in "12"]
try:
    work = Job(*sides, sys.path, sys.argv[2:], [devices.TYPICAL_GPU], RunOutputs({}, [], []))
    control, edited = pair.run(work, os.getcwd())
    print("differences:", pickle.loads(edited.differences[0]).found)
except SetUpFailed as failure:
    print(code_of(failure.why), failure.why)
"""

PYTORCH = """
import torch
from torch.utils.data import DataLoader
from torch.utils.tensorboard import SummaryWriter
assert torch.cuda.is_available() and torch.cuda.get_device_name(0)
torch.cuda.set_device(0)
torch.cuda.manual_seed_all(1)
device = torch.device("cuda", 0)
model = torch.nn.DataParallel(torch.nn.Linear(2, 1)).cuda().to(device)
torch.save(model.state_dict(), "first.pt")
model.load_state_dict(torch.load("first.pt", map_location=device))
loader = DataLoader(torch.randn(8, 2, device="cuda"), 4, shuffle=True, num_workers=1, pin_memory=True)
with torch.autocast("cuda"):
    sample = model(next(iter(loader)).to(0, non_blocking=True)).detach()
scaler = torch.amp.GradScaler()
assert scaler.is_enabled()
writer = SummaryWriter()
writer.add_scalar("memory", torch.cuda.memory_allocated())
"""

TRAINERS = """
import contextlib, datasets, lightning, mlflow, transformers
mlflow.set_tracking_uri("http://127.0.0.1:PORT")
mlflow.set_experiment("trial")
mlflow.log_param("size", 1)
with open("rows.csv", "w") as file:
    file.write("x\\n1\\n2\\n3\\n4\\n")
rows = datasets.load_dataset("csv", data_files="rows.csv")["train"].map(lambda row: {"input": [row["x"], 0.5]})

class Started(Exception):
    pass

class Stop(transformers.TrainerCallback):
    def on_epoch_begin(self, *args, **named):
        raise Started

class Module(lightning.LightningModule):
    def configure_optimizers(self):
        return torch.optim.AdamW(model.parameters())
    def training_step(self, batch):
        pass
    def on_train_start(self):
        raise Started

arguments = transformers.TrainingArguments("out", fp16=True, report_to="tensorboard")
with contextlib.suppress(Started):
    transformers.Trainer(model.module, arguments, train_dataset=rows, callbacks=[Stop()]).train()
with contextlib.suppress(Started):
    lightning.Trainer(accelerator="gpu", precision="16-mixed", max_epochs=1).fit(Module(), loader)
"""

RANK = """
import sys, torch, torch.distributed as dist
dist.init_process_group("nccl", init_method="file://" + __file__ + ".meeting", rank=1, world_size=2)
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(2, 1).cuda(), device_ids=[0])
assert list(torch.utils.data.DistributedSampler(range(4), shuffle=False)) == [1, 3]
dist.barrier()
dist.all_reduce(torch.ones(1))
dist.broadcast_object_list([sys.argv[1]])
"""

EARLIER_PHASE = """
import torch
optimizer = torch.optim.Adam(torch.nn.Linear(2, 1).cuda().parameters())
while True:
    optimizer.step()
"""


def run_pair(folder, script, *preload, system=None):
    env = {**os.environ, "PYTHONPATH": str(REPO / "build/python"), "HF_HOME": str(folder / "cache"),
           **(system or {})}
    done = subprocess.run([ML_PYTHON, "-c", DRIVER, script, *preload], cwd=folder, env=env, text=True,
                          stdout=subprocess.PIPE, timeout=scaled(800), check=True)
    assert not list(folder.iterdir())
    return done.stdout.strip()


def test_gpu_code_caches_and_trackers(tmp_path):
    preload = "torch", "datasets", "transformers.trainer", "lightning.pytorch", "mlflow"
    with socket.create_server(("127.0.0.1", 0)) as tracker:
        said = run_pair(tmp_path, PYTORCH + TRAINERS.replace("PORT", str(tracker.getsockname()[1])), *preload)
        assert said == "differences: []", said
        tracker.setblocking(False)
        with pytest.raises(BlockingIOError):
            tracker.accept()


def test_rank_runs_alone_but_must_send_the_same(tmp_path):
    said = run_pair(tmp_path, RANK, "torch._dynamo")
    assert said.startswith("set-up-needs-other-ranks"), said


def test_earlier_training_is_not_repeated(tmp_path):
    said = run_pair(tmp_path, EARLIER_PHASE)
    assert said.startswith("set-up-trains"), said


OPTIONS = """
import multiprocessing, numpy, pandas, torch
from reitos.autosave.planning.changes import ChangePlan
from reitos.autosave.continuing.setup import library_options

def edited_set_up():
    torch.set_num_threads(torch.get_num_threads() + 1)
    torch.backends.cuda.matmul.allow_tf32 = True
    numpy.seterr(all="raise")
    pandas.set_option("display.max_rows", 7)
    return library_options.capture()

saved = library_options.capture()
with multiprocessing.get_context("fork").Pool(1) as pool:
    edited = pool.apply(edited_set_up)
for old, new in (saved, edited), (edited, saved):
    ChangePlan(1, "", list(library_options.find_changes(old, new))).apply()
    assert library_options.capture() == new != old
"""


def test_library_options_become_exactly_those_of_the_edited_set_up():
    subprocess.run([ML_PYTHON, "-c", OPTIONS], env=os.environ | {"PYTHONPATH": str(REPO / "build/python")},
                   timeout=scaled(300), check=True)


NATIVE_WRITER = """
import ctypes, multiprocessing
ctypes.CDLL(None).creat(b"native", 0o600)
open("plain", "w").close()
multiprocessing.Lock()
"""


def test_native_code_writes_nothing_without_landlock(tmp_path):
    assert run_pair(tmp_path, NATIVE_WRITER, system=simulate(0)) == "differences: []"


def test_set_up_does_not_start_without_any_protection(tmp_path):
    said = run_pair(tmp_path, NATIVE_WRITER, system=simulate(0, "namespaces"))
    assert said.startswith("set-up-unprotected"), said
