"""Jobs of three ranks under a real launcher, on loopback.

Each script trains twice: undisturbed into plain/, and then with savepoints and kills into run/.
With write_beside_plain_torchrun(), the first is a separate job without REITOS.
"""

import json
import shutil
import socket
import subprocess
from pathlib import Path

from cli import BUILD, Cli
from cuda_double import ML_PYTHON
from verification_lines import other_lines
from waiting import scaled

# It precedes HEADER under srun or mpirun, as in programs that are written for those.
RANK_FROM_TASK = '''
import os
for name in os.environ.keys() & {"SLURM_PROCID", "PMI_RANK", "OMPI_COMM_WORLD_RANK"}:
    os.environ.update(RANK=os.environ[name], WORLD_SIZE="3")
'''
HEADER = '''
import os, zlib, torch, torch.distributed as dist, rank_cues
from torch import nn
from torch.utils.data import DataLoader, DistributedSampler, TensorDataset

RANK = int(os.environ["RANK"])

def make_net():
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(8, 64), nn.BatchNorm1d(64), nn.Dropout(0.2), nn.Linear(64, 64), nn.Tanh(),
                         nn.Linear(64, 1))

def make_data(batches):
    torch.manual_seed(1)
    return TensorDataset(torch.randn(24 * batches, 8), torch.randn(24 * batches, 1))

def record(folder, step, loss):
    with open(f"{folder}/rank{RANK}.csv", "a") as own, open(f"{folder}/all.csv", "a") as shared:
        print(step, float(loss), file=own)
        print(RANK, step, file=shared)
    if folder == "run":
        os.write(1, f"step {step} of rank {RANK}\\n".encode())
        rank_cues.step(saves=step % 3 == 2)

def finish(folder, *nets):
    values = [getattr(value, "_local_tensor", value) for net in nets for value in net.state_dict().values()]
    with open(f"{folder}/weights{RANK}", "w") as file:
        print([zlib.crc32(value.numpy().tobytes()) for value in values], file=file)
'''
FOOTER = '''
for folder in "plain", "run":
    os.makedirs(folder, exist_ok=True)
    train(folder)
dist.destroy_process_group()
'''
DDP = '''
dist.init_process_group("gloo")

def train(folder):
    net, data = make_net(), make_data(4)
    model = nn.parallel.DistributedDataParallel(net, bucket_cap_mb=0.01)
    torch.manual_seed(2 + RANK)
    optimizer, sampler, step = torch.optim.AdamW(model.parameters(), 0.01), DistributedSampler(data), 0
    held = open(f"{folder}/held.csv", "a")
    for epoch in range(EPOCHS):
        sampler.set_epoch(epoch)
        for x, y in DataLoader(data, 8, sampler=sampler):
            loss = (model(x) - y).square().mean()
            loss.backward()
            optimizer.step()
            optimizer.zero_grad()
            print(RANK, step, file=held)
            record(folder, step, loss.detach())
            step += 1
        if RANK == 0:  # it is saved in here, while the others are in the loop above
            for x, y in DataLoader(data, 32):
                with torch.no_grad():
                    print("evaluation", net.eval()(x).sum().item(), file=held)
            torch.save(net.train().state_dict(), f"{folder}/epoch{epoch}.pt")
        dist.barrier()
    held.close()
    finish(folder, net)
'''
TRAINER = '''
from transformers import Trainer, TrainerCallback, TrainingArguments

class Model(nn.Module):
    def __init__(self):
        super().__init__()
        self.net = make_net()

    def forward(self, x, labels):
        return {"loss": (self.net(x) - labels).square().mean()}

class Record(TrainerCallback):
    def on_step_end(self, args, state, control, model, **others):
        record(args.output_dir, state.global_step - 1, model.net[0].weight.detach().sum())

def train(folder):
    arguments = TrainingArguments(folder, use_cpu=True, ddp_backend="gloo", per_device_train_batch_size=4,
                                  gradient_accumulation_steps=2, num_train_epochs=3, learning_rate=0.01,
                                  save_strategy="no", report_to=[], disable_tqdm=True)
    rows = [{"x": x, "labels": y} for x, y in make_data(6)]
    trainer = Trainer(Model(), arguments, train_dataset=rows, callbacks=[Record()])
    trainer.train()
    assert isinstance(trainer.model_wrapped, nn.parallel.DistributedDataParallel)
    finish(folder, trainer.model)
'''
LIGHTNING = '''
import lightning

class Model(lightning.LightningModule):
    def __init__(self, folder):
        super().__init__()
        self.net, self.folder = make_net(), folder

    def training_step(self, batch, index):
        loss = (self.net(batch[0]) - batch[1]).square().mean()
        self.log("loss", loss, sync_dist=True, on_epoch=True)
        return loss

    def on_train_batch_end(self, outputs, batch, index):
        record(self.folder, self.global_step - 1, outputs["loss"])

    def configure_optimizers(self):
        return torch.optim.AdamW(self.parameters(), 0.01)

def train(folder):
    model = Model(folder)
    trainer = lightning.Trainer(accelerator="cpu", devices=3, strategy="ddp", max_epochs=3, logger=False,
                                enable_checkpointing=False, enable_progress_bar=False)
    trainer.fit(model, DataLoader(make_data(6), 8, shuffle=True))
    finish(folder, model)
'''


class RankJob(Cli):
    def __init__(self):
        super().__init__()
        packages = self.home / "site-packages"
        packages.mkdir()
        (self.work / ".cache").mkdir()
        shutil.copy(Path(__file__).with_name("rank_cues.py"), packages)
        self.python = ML_PYTHON
        self.env.update(PYTHONPATH=str(packages), REITOS_STATE_AUTOSAVE="1000000", OMP_NUM_THREADS="1",
                        GLOO_SOCKET_IFNAME="lo", CUDA_VISIBLE_DEVICES="", HF_HUB_OFFLINE="1",
                        HF_HUB_DISABLE_TELEMETRY="1")
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]

    def write(self, body, plan=()):
        """plan: see rank_cues.py."""
        (self.work / "train.py").write_text(HEADER + body + FOOTER)
        (self.work / ".cache/plan.json").write_text(json.dumps(plan))

    def write_beside_plain_torchrun(self, body, plan):
        """As write(), but plain/ comes from a job of its own, which has no part of REITOS."""
        self.write(body, plan)
        script = HEADER + body + FOOTER
        (self.work / "train.py").write_text(script.replace('"plain", "run":', '["run"]:'))
        plain = script.replace('"plain", "run":', '["plain"]:').replace(", rank_cues", "")
        (self.home / "plain.py").write_text(f"{plain}assert 'reitos' not in __import__('sys').modules")
        subprocess.run([self.python, *self.torchrun(), self.home / "plain.py"], cwd=self.work, env=self.env,
                       timeout=scaled(1800), check=True)

    def torchrun(self, ranks=3, restarts=0):
        return ["-m", "torch.distributed.run", f"--nproc-per-node={ranks}", f"--max-restarts={restarts}",
                "--master-addr=127.0.0.1", f"--master-port={self.port}"]

    def kills(self):
        path = self.work / ".cache/.kills"
        return [line.split() for line in path.read_text().splitlines()] if path.exists() else []

    def launch(self, launcher):
        """Returns the finished process, once its ranks have ended too."""
        self.env["FIRST_ATTEMPT"] = str(int(self.kills()[-1][0]) + 1 if self.kills() else 0)
        done = self.start("run", "--resume", "--", self.python, *launcher, "train.py")
        done.out, done.err = done.communicate(timeout=scaled(1800))
        done.notices = [line for line in other_lines(done.err.splitlines()) if line.startswith("reitos")]
        print(done.err)
        return done

    def load(self, source, name, expression):
        """Evaluates an expression of the `value` that reitos.load() returns in a plain process."""
        code = f"import reitos; value = reitos.load({source!r}, {name!r}); print({expression})"
        env = {**self.env, "PYTHONPATH": f"{BUILD / 'python'}", "PATH": f"{BUILD}:{self.env['PATH']}"}
        return subprocess.check_output([self.python, "-c", code], cwd=self.work, env=env, text=True,
                                       timeout=scaled(300)).strip()

    def results(self, folder):
        """The ranks write to the shared files in any order."""
        paths = [path for path in (self.work / folder).iterdir() if ".after-savepoint" not in path.name]
        found = {path.name: path.read_bytes() for path in paths if path.is_file()}
        for name in found.keys() & {"all.csv", "held.csv"}:
            found[name] = sorted(found[name].splitlines())
        return found

    def assert_undisturbed(self, *launches):
        assert launches[-1].returncode == 0
        assert "weights2" in self.results("plain")
        assert self.results("run") == self.results("plain")
        assert "".join(each.out for each in launches).count("step 0 of") == 3
        assert not list(self.work.glob("*.resume*"))
