"""What typical trainings print of ours in each attempt: where the run continues, one result, and a stop."""

import contextlib
import json
import re
import signal
import subprocess

import pytest
from cli import Cli
from cuda_double import ML_PYTHON
from long_cells import install_cues
from rank_jobs import RankJob

HEAD = """\
import os, multiprocessing, torch
from autosave_cues import first_time, kill_if, save_if, stop_now
from torch.utils.data import DataLoader, TensorDataset
from tqdm import tqdm
torch.manual_seed(0)
data = TensorDataset(torch.randn(40, 4), torch.randn(40, 1))
def cues(step):
    save_if(step == 7)
    kill_if(step == 13)
    if step == 22 and first_time("stop"):
        stop_now("pause")
"""
# The savepoint is in the evaluation after step 7, which has five passes for each step.
LOOP = """
def main():
    model = torch.nn.Linear(4, 1)
    optimizer, step = torch.optim.Adam(model.parameters()), 0
    EXTRA
    for epoch in range(3):
        for x, y in tqdm(DataLoader(data, 4), mininterval=0):
            loss = (model(x) - y).square().mean()
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            step += 1
            with open("log.csv", "a") as log:
                print(step, loss.item(), file=log)
            score = 0.0
            for new_pos, (x, y) in enumerate(DataLoader(data, 8)):
                score += (model(x) - y).abs().sum().item()
                cues(step)
    print(model.extra)
main()
"""
UNLOADABLE = """\
import os
class Handle:
    def __reduce__(self):
        return make, (os.getpid(),), {"is_broken": True}
def make(pid):
    raise RuntimeError("only the constructor can make one")
"""
LIGHTNING = """
import lightning
class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(4, 1)
    def training_step(self, batch):
        cues(self.global_step + 1)
        return (self.layer(batch[0]) - batch[1]).square().mean()
    def validation_step(self, batch):
        self.log("score", self.layer(batch[0]).sum())
    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters())
lightning.Trainer(max_epochs=3, accelerator="cpu").fit(Model(), DataLoader(data, 4), DataLoader(data, 2))
"""
TRAINER = """
import transformers
class Model(torch.nn.Linear):
    def forward(self, x, labels):
        cues(trainer.state.global_step + 1)
        return {"loss": (super().forward(x) - labels).square().mean()}
arguments = transformers.TrainingArguments("out", per_device_train_batch_size=4, report_to=[], use_cpu=True)
trainer = transformers.Trainer(Model(4, 1), arguments, train_dataset=[{"x": x, "labels": y} for x, y in data])
trainer.train()
"""
ACCELERATE = """\
import torch, rank_cues
from accelerate import Accelerator
from torch.utils.data import DataLoader, TensorDataset
from tqdm import tqdm
torch.manual_seed(0)
accelerator, model, step = Accelerator(cpu=True), torch.nn.Linear(4, 1), 0
data = DataLoader(TensorDataset(torch.randn(80, 4), torch.randn(80, 1)), 4, shuffle=True)
model, optimizer, loader = accelerator.prepare(model, torch.optim.Adam(model.parameters()), data)
for epoch in range(3):
    for x, y in tqdm(loader, disable=not accelerator.is_main_process):
        loss = (model(x) - y).square().mean()
        optimizer.zero_grad()
        accelerator.backward(loss)
        optimizer.step()
        step += 1
        with open(f"log{accelerator.process_index}.csv", "a") as log:
            print(step, loss.item(), file=log)
        rank_cues.step(saves=step == 7)
accelerator.end_training()
"""
CONTINUING = r"Continuing at epoch \d, (step|batch) \d+ \([\d:]+\)\."
REBUILT = CONTINUING + r" The set-up ran again first; `reitos runs show RUN` says why\."
# Six steps lie between the savepoint and the kill, of which the last ones may not be recorded.
VERIFIED = r"Verified: ([2-6] repeated steps match|1 repeated step matches)\."
STOPPED = r"The same command continues at the savepoint from [\d:]+, at epoch \d, \w+ \d+\."
PAUSED = r"Paused on request\. " + STOPPED
slow = pytest.mark.extended


def loop(extra):
    return LOOP.replace("EXTRA", f"model.extra = {extra}")


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000",
                    REITOS_PYTHON=str(ML_PYTHON))
    yield made
    made.close()


def attempt(cli, rc, *expected):
    """Runs the script, with both streams in one log as in a batch job, and checks all of our lines."""
    assert_lines(cli("run", "train.py", "--resume", rc=rc, stderr=subprocess.STDOUT).out, expected)


def assert_lines(log, expected):
    lines = [line for line in log.splitlines() if "reitos:" in line]
    assert len(lines) == len(expected), lines
    for line, pattern in zip(lines, expected, strict=True):
        assert re.fullmatch(f"reitos: {pattern}", line), lines


def show(cli):
    [run] = json.loads(cli("runs", "--json").out)["runs"]
    return cli("runs", "show", run["id"]).out


@pytest.mark.parametrize("source", [pytest.param(loop("None"), id="loop"),
                                    pytest.param(LIGHTNING, id="Lightning", marks=slow),
                                    pytest.param(TRAINER, id="Trainer", marks=slow)])
def test_restored_training_prints_two_lines_and_its_stop(cli, source):
    (cli.work / "train.py").write_text(HEAD + source)
    attempt(cli, -signal.SIGKILL)
    attempt(cli, 75, CONTINUING, VERIFIED, PAUSED)
    if "log.csv" in source:
        assert "Files returned to the savepoint: log.csv. What was written after it is kept" in show(cli)
    attempt(cli, 0, CONTINUING)


@slow
def test_rebuilt_training_has_its_reasons_in_the_details(cli):
    (cli.work / "train.py").write_text(HEAD + loop("multiprocessing.Value('i', 0)"))
    attempt(cli, -signal.SIGKILL)
    assert "would run its set-up again, because model in main() could not be saved" in show(cli)
    attempt(cli, 75, REBUILT, VERIFIED, PAUSED)
    shown = show(cli)
    assert "Running the set-up again to continue" in shown and "The savepoint lacks model.extra" in shown


@slow
def test_training_that_goes_on_as_from_a_checkpoint_says_that_it_may_differ(cli):
    (cli.work / "handles.py").write_text(UNLOADABLE)
    (cli.work / "train.py").write_text(HEAD + "import handles" + loop("handles.Handle()"))
    attempt(cli, -signal.SIGKILL)
    attempt(cli, 75, REBUILT + " The (results may|order of samples will) differ.*", PAUSED)
    assert "because it cannot continue exactly" in show(cli)


@slow
def test_two_ranks_of_accelerate_print_each_line_once():
    with contextlib.closing(RankJob()) as job:
        job.write("", [[["rank", 1, "step", 13]], [["stop", 0, "step", 15]]])
        (job.work / "train.py").write_text(ACCELERATE)
        launcher = ["-m", "accelerate.commands.launch", "--multi_gpu", "--num_processes=2",
                    "--main_process_ip=127.0.0.1", f"--main_process_port={job.port}"]
        logs = [job.launch(launcher).err for _ in range(3)]
    for log, expected in zip(logs, [(), (CONTINUING, VERIFIED, STOPPED), (CONTINUING,)], strict=True):
        assert_lines(log, expected)
