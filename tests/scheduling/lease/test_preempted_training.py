"""A PyTorch notebook on a lease of real cores is preempted at seeded moments, and ends as if undisturbed."""

import random
import time
from pathlib import Path

import pytest
from aside_lab import ALL_CORES, CORE_OPTIONS, codes_of
from cuda_double import ML_PYTHON
from live_notebook import Notebook
from waiting import scaled, wait_until

PREEMPTIONS = 20
ENV = {"OMP_NUM_THREADS": "1", "MKL_NUM_THREADS": "1"}
SETUP = """import hashlib, itertools, os, random, time, torch
torch.manual_seed(0)
random.seed(0)
data = torch.utils.data.TensorDataset(torch.randn(112, 16), torch.randint(4, [112]))
loader = torch.utils.data.DataLoader(data, batch_size=16, shuffle=True)
model = torch.nn.Sequential(torch.nn.Linear(16, 32), torch.nn.BatchNorm1d(32), torch.nn.Dropout(0.2),
                            torch.nn.Linear(32, 4))
optimizer = torch.optim.AdamW(model.parameters(), 0.01)
schedule = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.99)

def train(log, rest, is_last):
    for epoch in itertools.count():
        for x, y in loader:
            optimizer.zero_grad()
            loss = torch.nn.functional.cross_entropy(model(x + random.random()), y)
            loss.backward()
            optimizer.step()
            print(epoch, loss.item(), file=log)
            time.sleep(rest)
        schedule.step()
        print(epoch, loss.item())
        if is_last(epoch):
            return epoch"""
TRAIN = """with open('log.txt', 'w') as log:
    last = train(log, {rest}, lambda epoch: {condition})
print(hashlib.sha256(repr([each.tolist() for each in model.state_dict().values()]).encode()).hexdigest())"""


@pytest.mark.extended
@pytest.mark.timeout(scaled(1800))
def test_twenty_preemptions_change_nothing(daemon_factory, tmp_path):
    chance = random.Random(1)
    daemon = daemon_factory(python=ML_PYTHON, preload="torch,torch._dynamo", spares=0, autosave_interval=2,
                            lend_max_loss=100, env=ENV, **CORE_OPTIONS)
    trainer = Notebook(daemon, "preempted/a.ipynb")
    student = Notebook(daemon, "plain/a.ipynb")
    enough = tmp_path / "enough"
    log = Path(daemon.root, "preempted/log.txt")
    trainer.run(SETUP, timeout=scaled(300))
    cell = trainer.c.execute_async(ALL_CORES + TRAIN.format(rest=0.1, condition=f"os.path.exists('{enough}')"))
    for _ in range(PREEMPTIONS):
        wait_until(lambda: trainer.model()["can_step_aside"], "an offer", scaled(600),
                   trainer.file("stderr.log").read_text, interval=0.2)
        pid = trainer.model()["pid"]
        time.sleep(chance.uniform(0, 0.8))  # selects the moment; nothing is awaited
        student.run(ALL_CORES + "pass")
        assert trainer.model()["pid"] != pid, trainer.file("stderr.log").read_text()
    enough.touch()
    result = trainer.collect(cell)
    assert result.status == "ok", result.reply

    student.run(SETUP)
    last = trainer.text("print(last)")
    expected = student.run(TRAIN.format(rest=0, condition=f"epoch == {last}"), timeout=scaled(600))
    assert result.text == expected.text
    assert log.read_text() == Path(daemon.root, "plain/log.txt").read_text()
    assert codes_of(result) == ["cell-stepped-aside"], trainer.shown(result)
