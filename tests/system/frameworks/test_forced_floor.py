"""With the floor forced, a training takes the steps and the schedule of plain Python, and learns as well."""

import contextlib
import json
import signal
import subprocess

import pytest
import run_status
from cli import Cli
from long_cells import install_cues
from matrix import PYTHON
from ml_sessions import ENVIRONMENT

pytestmark = [pytest.mark.extended, pytest.mark.timeout(900)]

# train(order) returns the model, and calls note() after each step of its optimizer. `order` seeds the loader.
HEAD = """\
import json, os, sys, torch
from torch.utils.data import DataLoader, TensorDataset
RANK = int(os.environ.get("RANK", 0))
torch.manual_seed(0)
X = torch.randn(88, 4)
Y = X.sum(1, keepdim=True).tanh() + 0.1 * torch.randn(88, 1)
def make_net(order):
    torch.manual_seed(0)
    net = torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.Tanh(), torch.nn.Linear(8, 1))
    torch.manual_seed(order)
    return net
def error(net, x, y):
    return (net(x) - y).square().mean()
def note(optimizer):
    rates.append(optimizer.param_groups[0]["lr"])
    if "plain" not in sys.argv:
        import autosave_cues
        print("step", len(rates), flush=True)
        execution = autosave_cues.service._active.execution
        if len(rates) >= 14 and execution.where is None:
            autosave_cues.save_now()
        autosave_cues.kill_if(len(rates) == 21 and not execution.continued_from, f"kill-{RANK}")
"""
TAIL = """
def run(order):
    rates.clear()
    net = train(order)
    if RANK == 0:
        print("result", json.dumps([rates, error(net, X, Y).item()]))
rates = []
run(0)
if "plain" in sys.argv:
    for order in range(1, 5):
        run(order)
"""
LOOP = """
from tqdm import tqdm, trange
def train(order):
    net = make_net(order)
    loader = DataLoader(TensorDataset(X, Y), 8, shuffle=True, num_workers=1, persistent_workers=True)
    optimizer, scaler = torch.optim.AdamW(net.parameters()), torch.amp.GradScaler("cpu", growth_interval=5)
    schedule = torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.05, total_steps=44)
    for epoch in trange(4):
        for x, y in tqdm(loader):
            optimizer.zero_grad()
            scaler.scale(error(net, x, y)).backward()
            scaler.step(optimizer)
            scaler.update()
            note(optimizer)
            schedule.step()
    rates.append(scaler.get_scale())
    rates.append(float(optimizer.state[net[0].weight]["step"]))
    return net
"""
ACCELERATE = """
from accelerate import Accelerator
def train(order):
    accelerator, net = Accelerator(cpu=True, gradient_accumulation_steps=2), make_net(order)
    optimizer = torch.optim.AdamW(net.parameters(), 0.03)
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, 44)
    loader = DataLoader(TensorDataset(X, Y), 4, sampler=torch.utils.data.RandomSampler(range(84)))
    net, optimizer, loader, schedule = accelerator.prepare(net, optimizer, loader, schedule)
    for epoch in range(4):
        for x, y in loader:
            with accelerator.accumulate(net):
                accelerator.backward(error(net, x, y))
                optimizer.step()
                schedule.step()
                optimizer.zero_grad()
            if accelerator.sync_gradients:
                note(optimizer)
    return net
"""
TRAINER = """
import transformers as T
class Net(torch.nn.Module):
    def forward(self, x, labels):
        return {"loss": error(self.net, x, labels)}
class Notes(T.TrainerCallback):
    def on_step_end(self, *args, optimizer, **named):
        note(optimizer)
def train(order):
    model, rows = Net(), [{"x": x, "labels": y} for x, y in zip(X, Y)]
    model.net = make_net(order)
    args = T.TrainingArguments("out", num_train_epochs=4, per_device_train_batch_size=4, learning_rate=0.03,
                               gradient_accumulation_steps=2, warmup_steps=4, seed=order, use_cpu=True,
                               eval_strategy="epoch", save_strategy="epoch", logging_steps=5, report_to=[])
    T.Trainer(model, args, train_dataset=rows, eval_dataset=rows[:8], callbacks=[Notes()]).train()
    return model.net
"""
LIGHTNING = """
import lightning.pytorch as L
class Net(L.LightningModule):
    def training_step(self, batch, index):
        return error(self.net, *batch)
    def on_train_batch_end(self, *args):
        note(self.trainer.optimizers[0])
    def validation_step(self, batch, index):
        self.log("val_loss", error(self.net, *batch))
    def on_validation_epoch_end(self):
        rates.append(self.current_epoch) if self.global_step > 30 else None
    def configure_optimizers(self):
        optimizer = torch.optim.AdamW(self.parameters(), 0.03)
        return [optimizer], [torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.6)]
def train(order):
    model, rows = Net(), TensorDataset(X, Y)
    model.net = make_net(order)
    trainer = L.Trainer(max_epochs=4, accelerator="cpu", logger=L.loggers.CSVLogger("logs"))
    trainer.fit(model, DataLoader(rows, 8, shuffle=True), DataLoader(rows, 44))
    return model.net
"""
RANKS = """
torch.distributed.init_process_group("gloo")
def train(order):
    net, rows = torch.nn.parallel.DistributedDataParallel(make_net(order)), TensorDataset(X, Y)
    sampler = torch.utils.data.RandomSampler(range(44))
    loader = DataLoader(torch.utils.data.Subset(rows, range(RANK, 88, 2)), 4, sampler=sampler)
    optimizer = torch.optim.AdamW(net.parameters(), 0.03)
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, 44)
    for epoch in range(4):
        for x, y in loader:
            optimizer.zero_grad()
            error(net, x, y).backward()
            optimizer.step()
            schedule.step()
            note(optimizer)
    return net.module
"""
TORCHRUN = "-m", "torch.distributed.run", "--nproc-per-node=2", "--standalone", "--local-addr=127.0.0.1"


def force_floor(folder):
    """Records in each run file that the other ways have failed."""
    paths = [path for path in folder.rglob("*.resume") if path.is_file()]
    assert paths
    for path in paths:
        failed = {"ways": dict.fromkeys(("restore", "rebuild"), {"text": "a test says so"}), "code": {}}
        path.write_text(json.dumps({**json.loads(path.read_text()), "failed_ways": failed}) + "\n")


def read_results(output):
    return [json.loads(line.partition("result ")[2]) for line in output.splitlines() if "result [[" in line]


@pytest.mark.parametrize("program", [LOOP, ACCELERATE, TRAINER, LIGHTNING, RANKS],
                         ids=["loop", "accelerate", "trainer", "lightning", "ranks"])
def test_floor_ends_like_plain_python(program):
    command = [PYTHON, *(TORCHRUN if program is RANKS else ()), "train.py"]
    with contextlib.closing(Cli()) as cli:
        cli.env.update(ENVIRONMENT, PYTHONPATH=install_cues(cli.home), REITOS_STATE_AUTOSAVE="1000000",
                       GLOO_SOCKET_IFNAME="lo")
        plain = cli.home / "plain"
        plain.mkdir()
        for folder in cli.work, plain:
            (folder / "train.py").write_text(HEAD + program + TAIL)
        with open(cli.home / "first", "w") as log:  # a loader's worker would keep a pipe open
            cli("run", "--resume", "--", *command, stdout=log, stderr=log,
                rc=1 if program is RANKS else -signal.SIGKILL)
        force_floor(cli.work)
        second = cli("run", "--resume", "--", *command)
        assert "cannot continue exactly" in run_status.notes_of(cli.data), second.err
        assert "step 13\n" not in second.out, second.err
        [line] = [line for line in second.err.splitlines() if "Continuing at" in line]
        assert "The order of samples will differ" in line and "starts again" not in line
        assert "was not loaded" not in line and "but not some" not in line
        expected = read_results(subprocess.check_output([*command, "plain"], cwd=plain, env=cli.env, text=True))
    [(rates, loss)] = read_results(second.out)
    losses = [each[1] for each in expected]
    print(line, loss, losses)
    assert len(set(losses)) == 5 and rates == expected[0][0]
    assert abs(loss - sum(losses) / 5) <= max(losses) - min(losses)
