"""--retry continues a job of ranks after a kill and a deadlock, and PyTorch's scaler is no divergence."""

import json

from rank_jobs import HEADER
from waiting import scaled

FAULTS = '''
import os, signal, threading
from reitos.kernel import current

def strike(step):
    for name in "kill", "hang":
        path = f".cache/{name}{step}"
        if os.environ["RANK"] == "1" and os.path.exists(path):
            current.keeper.flush(60)
            os.unlink(path)
            os.kill(os.getpid(), signal.SIGKILL) if name == "kill" else threading.Event().wait()
'''
TRAIN = '''
import faults, time
dist.init_process_group("gloo")
net = make_net()
model = nn.parallel.DistributedDataParallel(net)
optimizer = torch.optim.AdamW(model.parameters(), 0.01)
torch.manual_seed(RANK)
for step in range(30):
    loss = model(torch.randn(8, 8)).square().mean()
    faults.strike(step)
    loss.backward()
    optimizer.step()
    optimizer.zero_grad()
    time.sleep(float(os.environ["STEP_S"]))
finish(os.environ["FOLDER"], net)
dist.destroy_process_group()
'''
SCALED = '''
import os, time, torch
net = torch.nn.Linear(2, 1)
optimizer, scaler = torch.optim.SGD(net.parameters(), 0.1), torch.amp.GradScaler("cpu")
for step in range(40):
    loss = net(torch.ones(2)).sum() * (float("nan") if step > 4 else 1)
    scaler.scale(loss).backward()
    scaler.step(optimizer)
    scaler.update()
    optimizer.zero_grad()
    time.sleep(0.1)
print("done")
'''
TRAINER = '''
import time, torch, transformers

class Net(torch.nn.Linear):
    def forward(self, x):
        time.sleep(0.05)
        return {"loss": super().forward(x).sum() * (float("nan") if trainer.state.global_step > 9 else 1)}

arguments = transformers.TrainingArguments("out", num_train_epochs=2000, per_device_train_batch_size=1,
                                           logging_steps=1, save_strategy="no", report_to=[], disable_tqdm=True)
trainer = transformers.Trainer(Net(2, 1), arguments, train_dataset=[{"x": torch.ones(2)}] * 2)
trainer.train()
'''
KILLED_TRAINER = '''
import torch, transformers, trainer_cues

class Net(torch.nn.Linear):
    def forward(self, x):
        trainer_cues.step(trainer.state.global_step)
        return {"loss": super().forward(x).sum()}

arguments = transformers.TrainingArguments("out", max_steps=50, per_device_train_batch_size=1,
                                           save_strategy="no", report_to=[], disable_tqdm=True)
trainer = transformers.Trainer(Net(2, 1), arguments, train_dataset=[{"x": torch.ones(2)}] * 50)
trainer.train()
'''
TRAINER_CUES = '''
import os, signal, time
from reitos.autosave import service
from reitos.kernel import current

def step(number):
    time.sleep(0.1)
    cell = service._active
    if number in (2, 30):
        cell.schedule.expire()
        cell.poll()
    if number >= 15 and cell.execution.witnessed_steps and not cell.execution.continued_from:
        current.keeper.flush(60)
        os.kill(os.getpid(), signal.SIGKILL)
'''


def run(job, *words, **variables):
    job.env.update(variables)
    process = job.start("run", "--resume", *words, "train.py")
    out, err = process.communicate(timeout=scaled(300))
    return process.returncode, out, err


def test_a_killed_rank_and_a_deadlock(job):
    (job.home / "site-packages/faults.py").write_text(FAULTS)
    (job.work / "train.py").write_text(HEADER + TRAIN)
    for folder in "plain", "run":
        (job.work / folder).mkdir()
    launcher = "--", job.python, *job.torchrun(2)
    assert run(job, "--name", "plain", *launcher, FOLDER="plain", STEP_S="0")[0] == 0
    (job.work / ".cache/kill10").touch()
    (job.work / ".cache/hang22").touch()
    code, _, err = run(job, "--retry", "2", "--stall", "20", *launcher, FOLDER="run", STEP_S="0.2",
                       REITOS_STATE_AUTOSAVE="0.3")
    assert code == 0, err
    assert job.results("run") == job.results("plain")
    assert "Rank 1 was stalled at" in err and " in strike" in err
    causes = [each["cause"] for each in json.loads(job("runs", "show", "train.py", "--json").out)["attempts"]]
    assert causes[0] == "rank 1 was killed" and causes[1].endswith("at step=22, and rank 1 lags")


def test_steps_that_a_scaler_skips_are_no_divergence(job):
    (job.work / "train.py").write_text(SCALED)
    code, out, err = run(job, "--retry", "1", "--", job.python, REITOS_STATE_AUTOSAVE="0.2")
    assert (code, out) == (0, "done\n") and "diverged" not in err
    (job.work / "train.py").write_text(SCALED.replace('"cpu"', '"cpu", enabled=False').replace("40", "2000"))
    code, _, err = run(job, "--retry", "1", "--", job.python)
    assert code == 1 and "loss has been nan" in err


def test_a_trainer_with_short_epochs_diverges_although_its_log_hides_that(job):
    (job.work / "train.py").write_text(TRAINER)
    code, _, err = run(job, "--retry", "1", "--", job.python, REITOS_STATE_AUTOSAVE="0.5")
    assert code == 1 and "loss has been nan" in err


def test_a_rebuilt_trainer_is_verified_and_saved_again(job):
    """Trainer calls its loop through a partial, which native code runs."""
    (job.home / "site-packages/trainer_cues.py").write_text(TRAINER_CUES)
    (job.work / "train.py").write_text(KILLED_TRAINER)
    code, _, err = run(job, "--retry", "1", "--", job.python, REITOS_CONTINUE="rebuild")
    assert code == 0 and "The set-up ran again" in err and "Verified" in err, err
    savepoints = json.loads(job("runs", "show", "train.py", "--json").out)["savepoints"]
    assert len({each["attempt"] for each in savepoints if each["resumable"]}) == 2
