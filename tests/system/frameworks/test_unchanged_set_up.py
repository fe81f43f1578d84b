"""Running the set-up of any framework scenario again finds no setting but the one that was edited."""

import json
import os
import shutil
import signal

import pytest
import upload_mock
from cli import Cli
from keras_runs import KERAS
from lightning_runs import LIGHTNING
from long_cells import install_cues
from matrix import FOR_KERNELS, HERE, IMPORTS, PYTHON, SETTINGS, Framework, Run, search_path
from trainer_runs import TRAINER
from waiting import scaled

CUES = """
import autosave_cues
steps = []
def cue(point):
    if point == "step":
        steps.append(point)
        autosave_cues.kill_if(autosave_cues.service._active.execution.where is not None)
        if len(steps) >= 3:
            autosave_cues.save_now()
"""
UNSEEDED = """
import time, torch, tqdm
from torch.utils.data import DataLoader, TensorDataset, random_split
from torch.utils.tensorboard import SummaryWriter
train, valid = random_split(TensorDataset(torch.randn(20, 4), torch.randn(20, 1)), [16, 4])
loader = DataLoader(train, 4, shuffle=True, num_workers=1)
model = torch.nn.Sequential(torch.nn.BatchNorm1d(4), torch.nn.Linear(4, 1))
optimizer = torch.optim.AdamW(model.parameters())
schedule = torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.1, 4 * len(loader))
writer, started = SummaryWriter(), time.time()
torch.save(model.state_dict(), "first.pt")
"""
PLAIN_LOOP = """
for epoch in tqdm.trange(4):
    for x, y in loader:
        cue("step")
        (model(x) - y).square().mean().backward()
        optimizer.step(); schedule.step(); optimizer.zero_grad()
        writer.add_scalar("seconds", time.time() - started)
"""
PYTORCH = Framework("pytorch", preload="", stock="", excluded={}, setup="", training=PLAIN_LOOP, result="",
                    runs=[Run("unseeded", "", UNSEEDED)])
RUNS = [pytest.param(framework, run, id=f"{framework.name}-{run.name}")
        for framework in (KERAS, LIGHTNING, PYTORCH, TRAINER) for run in framework.runs if not run.refusal]


@pytest.fixture
def cli():
    made = Cli()
    with upload_mock.receiving() as uploads:
        made.env.update(SETTINGS, SERVICE_URL=uploads.url, HF_ENDPOINT=uploads.url, REITOS_PYTHON=PYTHON,
                        FRAMEWORK_PLAN="absent", REITOS_STATE_AUTOSAVE="1000000")
        yield made
    made.close()


@pytest.mark.extended
@pytest.mark.timeout(scaled(1500))
@pytest.mark.parametrize(("framework", "run"), RUNS)
def test_plan_has_no_noise(cli, framework, run):
    libraries = install_cues(cli.home)
    for name in FOR_KERNELS:
        shutil.copy(HERE / name, libraries)
    cli.env["PYTHONPATH"] = os.pathsep.join([libraries, *search_path(run.overlay or framework.overlay)])
    text = "\n".join([IMPORTS, CUES, framework.setup, run.code, framework.training])
    script = cli.work / "train.py"
    script.write_text(f"witness = list('a')\n{text}")  # its line shows that the set-up has run
    cli("run", "train.py", "--resume", rc=-signal.SIGKILL, timeout=scaled(500))
    script.write_text(f"witness = list('b')\n{text}")
    shown = cli("run", "train.py", "--resume", "--dry-run", "--json", timeout=scaled(900))
    changes = json.loads(shown.out)["changes"]
    assert [change["name"] for change in changes if change["kind"] != "code"] == ["witness"], changes
