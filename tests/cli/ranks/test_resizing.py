"""A job continues on another number of ranks, uses each sample once, and ends as an undisturbed one does."""

import collections
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import rank_jobs
from waiting import scaled, wait_until

SAMPLES, EPOCHS = 96, 2
# A step has 8 samples with any number of ranks. The batch size or the accumulation makes up for them.
HEADER = f'''
import json, os, sys, torch, torch.distributed as dist, resize_cues
from torch import nn
from torch.utils.data import DataLoader, DistributedSampler, TensorDataset

RANK, SIZE = int(os.environ.get("RANK", 0)), int(os.environ.get("WORLD_SIZE", 1))
EPOCHS = {EPOCHS}
torch.manual_seed(0)
data = TensorDataset(torch.arange({SAMPLES}), torch.randn({SAMPLES}, 6), torch.randn({SAMPLES}, 1))
net = nn.Sequential(nn.Linear(6, 7), nn.Tanh(), nn.Linear(7, 1))

def finish(net, **results):
    weights = [getattr(weight, "full_tensor", weight.detach)().flatten() for weight in net.parameters()]
    if RANK == 0:
        os.write(1, f"result {{json.dumps({{'weights': torch.cat(weights).tolist(), **results}})}}\\n".encode())
    if dist.is_initialized():
        dist.barrier()
        dist.destroy_process_group()
'''
LOOP = '''
def main():
    sampler = DistributedSampler(data, SIZE, RANK, seed=1)
    loader = DataLoader(data, 8 // SIZE // accumulation, sampler=sampler, num_workers=WORKERS)
    optimizer = resize_cues.Adam(model.parameters(), 0.01)
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, EPOCHS * len(loader) // accumulation)
    log = open("log.csv" if RANK == 0 else f"log{RANK}.csv", "w")
    step, scores, seen = 0, [], 0.0
    for epoch in range(EPOCHS):
        sampler.set_epoch(epoch)
        for index, (numbers, x, y) in enumerate(loader):
            resize_cues.note("batch", numbers)
            loss = (model(x) - y).square().mean() / accumulation
            loss.backward()
            seen += loss.item()
            if (index + 1) % accumulation == 0:
                optimizer.step()
                optimizer.zero_grad()
                schedule.step()
                step += 1
                print(step, file=log)
        total = 0.0
        for _, x, y in DataLoader(data, 24):
            resize_cues.note("validation")
            with torch.no_grad():
                total += (model(x) - y).square().mean().item()
        scores.append(total)
    finish(model, step=step, scores=scores, rate=schedule.get_last_lr())

main()
'''
DDP = '''
model, accumulation, WORKERS = net, 1, 0
if SIZE > 1:
    dist.init_process_group("gloo")
    model = nn.parallel.DistributedDataParallel(net)
'''
FSDP2 = '''
from torch.distributed.fsdp import fully_shard
model, accumulation, WORKERS = net, 1, 0
if SIZE > 1:
    dist.init_process_group("gloo")
    fully_shard(net[0]), fully_shard(net)
'''
ACCUMULATING = DDP + "accumulation, WORKERS = 4 // SIZE, 1\n"
ACCELERATE = '''
from accelerate import Accelerator, DataLoaderConfiguration
from transformers import get_linear_schedule_with_warmup
accelerator = Accelerator(cpu=True, gradient_accumulation_steps=4 // SIZE,
                          dataloader_config=DataLoaderConfiguration(use_seedable_sampler=True))
loader, optimizer = DataLoader(data, 2, shuffle=True), resize_cues.Adam(net.parameters(), 0.01)
schedule = get_linear_schedule_with_warmup(optimizer, 0, EPOCHS * len(loader) * SIZE // 4)
model, optimizer, loader, schedule = accelerator.prepare(net, optimizer, loader, schedule)
step = 0
for epoch in range(EPOCHS):
    for numbers, x, y in loader:
        with accelerator.accumulate(model):
            resize_cues.note("batch", numbers)
            accelerator.backward((model(x) - y).square().mean())
            optimizer.step()
            schedule.step()
            optimizer.zero_grad()
        step += accelerator.sync_gradients
finish(net, step=step, rate=schedule.get_last_lr())
'''
TRAINER = '''
from transformers import Trainer, TrainingArguments

class Model(nn.Module):
    def __init__(self):
        super().__init__()
        self.net = net

    def forward(self, numbers, x, labels):
        resize_cues.note("batch", numbers)
        return {"loss": (self.net(x) - labels).square().mean()}

arguments = TrainingArguments("out", use_cpu=True, ddp_backend="gloo" if SIZE > 1 else None, logging_steps=5,
                              per_device_train_batch_size=2, gradient_accumulation_steps=4 // SIZE,
                              num_train_epochs=EPOCHS, save_strategy="no", report_to=[])
rows = [{"numbers": number, "x": x, "labels": y} for number, x, y in data]
trainer = Trainer(Model(), arguments, train_dataset=rows,
                  optimizer_cls_and_kwargs=(resize_cues.Adam, {"lr": 0.01}))
trainer.train()
finish(net, step=trainer.state.global_step, logs=[row["step"] for row in trainer.state.log_history])
'''
LIGHTNING = '''
import lightning

class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.net, self.epochs = net, []

    def training_step(self, batch, index):
        resize_cues.note("batch", batch[0])
        loss = (self.net(batch[1]) - batch[2]).square().mean()
        self.log("loss", loss, sync_dist=True, on_epoch=True)
        return loss

    def on_train_epoch_end(self):
        self.epochs.append(self.current_epoch)

    def configure_optimizers(self):
        optimizer = resize_cues.Adam(self.parameters(), 0.01)
        steps = self.trainer.estimated_stepping_batches
        schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, steps)
        return [optimizer], [{"scheduler": schedule, "interval": "step"}]

model = Model()
trainer = lightning.Trainer(accelerator="cpu", devices=SIZE, strategy="ddp" if SIZE > 1 else "auto",
                            logger=False, max_epochs=EPOCHS, accumulate_grad_batches=4 // SIZE)
trainer.fit(model, DataLoader(data, 2, sampler=DistributedSampler(data, SIZE, RANK)))
finish(net, step=trainer.global_step, epochs=model.epochs)
'''
PROGRAMS = {"ddp": DDP + LOOP, "fsdp2": FSDP2 + LOOP, "accumulating": ACCUMULATING + LOOP,
            "accelerate": ACCELERATE, "trainer": TRAINER, "lightning": LIGHTNING}


class Resized:
    """A job whose attempts have any number of ranks. One rank is a plain process."""

    def __init__(self, job, body):
        self.job, self.output, self.notices = job, "", ""
        self.command = None  # in place of torchrun's
        shutil.copy(Path(rank_jobs.__file__).with_name("resize_cues.py"), job.home / "site-packages")
        (job.work / "train.py").write_text(HEADER + body)

    def _command(self, ranks):
        return self.command or [self.job.python, *(self.job.torchrun(ranks) if ranks > 1 else []), "train.py"]

    def run(self, ranks, *options, stop="", arguments=()):
        """`stop` is as in resize_cues.py."""
        self.job.env["STOP"] = stop
        done = self.job.start("run", "--resume", *options, "--", *self._command(ranks), *arguments)
        done.out, done.err = done.communicate(timeout=scaled(900))
        print(done.out, done.err)
        done.notices = "\n".join(re.findall("reitos.*", done.err))
        self.notices += done.notices
        self.output += done.out
        return done

    def run_plainly(self):
        folder = self.job.home / "plain"
        folder.mkdir()
        shutil.copy(self.job.work / "train.py", folder)
        return subprocess.check_output(self._command(1), cwd=folder, env={**self.job.env, "STOP": ""},
                                       text=True, timeout=scaled(900))

    def count_uses(self):
        rows = re.findall(r"used (\[.*?\])", self.output)
        return collections.Counter(number for row in rows for number in json.loads(row))

    def assert_undisturbed(self):
        assert self.count_uses() == dict.fromkeys(range(SAMPLES), EPOCHS)
        [found], [expected] = (re.findall(r"result (.*)", text) for text in (self.output, self.run_plainly()))
        assert json.loads(found) == {name: pytest.approx(value, abs=1e-5)
                                     for name, value in json.loads(expected).items()}
        assert not list(self.job.work.glob("*.resume*"))
        assert "not loaded" not in self.notices
        assert not re.search("killed|interrupted|failed", self.job("runs").out)


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("kind", PROGRAMS)
def test_a_job_goes_from_four_ranks_to_two_one_and_four(job, kind):
    run = Resized(job, PROGRAMS[kind])
    is_accumulating = kind not in ("ddp", "fsdp2")
    run.run(4, stop="batch 3")
    for ranks, batch in (2, 5), (1, 7 + 20 * is_accumulating):  # in the middle of a step, and in the next epoch
        assert "Continuing at" in run.run(ranks, "--apply", stop=f"batch {batch}").err
    assert run.run(4, "--apply").returncode == 0
    run.assert_undisturbed()


@pytest.mark.timeout(900)
def test_a_job_asks_before_it_goes_from_two_ranks_to_one_process_and_back(job):
    run = Resized(job, PROGRAMS["accumulating"].replace("4 // SIZE, 1", "4 // SIZE, 0"))
    run.run(2, stop="batch 7")
    log = (job.work / "log.csv").read_text()
    asked = run.run(1)
    assert (asked.returncode, asked.out, (job.work / "log.csv").read_text()) == (2, "", log)
    for line in "2 -> 1", "batch +8 -> 8\n", "the 72 samples", "own `seen`", "savepoint: log1.csv", "--apply":
        assert re.search(line, asked.notices)
    run.run(1, "--apply", stop="validation 2")
    before, done = run.output, run.run(2, "--elastic")
    run.output = before + done.out.split("\n", 2)[2]  # each rank's set-up takes one step on its way there
    assert done.returncode == 0
    run.assert_undisturbed()
    assert (job.work / "log.csv").read_text().split() == [str(step) for step in range(1, 25)]


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["ddp", "trainer", "accelerate", "lightning"])
def test_each_sample_is_used_once_although_the_effective_batch_changes(job, kind):
    body = PROGRAMS[kind].replace("4 // SIZE", "1").replace("8 // SIZE //", "2 //").replace(" * SIZE // 4", "")
    run = Resized(job, body)
    run.run(2, stop="batch 5")  # the 20 samples so far are no multiple of 6
    done = run.run(3, "--apply")
    assert "To keep it at 4, make that the product" in done.notices
    uses = collections.Counter(run.count_uses().values())
    assert done.returncode == 0 and uses[EPOCHS] == SAMPLES - 2 and uses[EPOCHS + 1] == 2  # which pad a batch


@pytest.mark.extended
def test_an_argument_and_an_edit_can_keep_the_effective_batch(job):
    body = PROGRAMS["ddp"].replace("8 // SIZE // accumulation", "int(sys.argv[-1]) if sys.argv[1:] else 8")
    run = Resized(job, body)
    run.run(2, stop="batch 5", arguments=["4"])
    (job.work / "train.py").write_text(f"# edited\n{HEADER}{body.replace('else 8', 'else 4 + 4')}")
    assert run.run(1, "--apply", arguments=["8"]).returncode == 0
    run.assert_undisturbed()


@pytest.mark.extended
def test_a_model_that_is_split_over_the_ranks_is_refused_and_continues_as_before(job):
    run = Resized(job, "torch.manual_seed(RANK); expert = nn.Linear(2, 2)" + PROGRAMS["ddp"])
    run.run(2, stop="batch 5")
    refused = run.run(1, "--apply")
    assert refused.returncode == 2 and "different parts of `expert._parameters.weight`" in refused.notices
    assert "still continues with 2" in refused.notices
    assert run.run(2).returncode == 0
    run.assert_undisturbed()


@pytest.mark.extended
def test_a_kill_before_the_first_savepoint_of_the_new_ranks_leaves_the_old_one(job):
    run = Resized(job, PROGRAMS["ddp"].replace("step += 1", "step += 1; SIZE == 4 and os._exit(9)"))
    run.run(2, stop="batch 5")
    before = run.output
    assert "from 2 to 4 ranks" in run.run(4, "--apply").notices
    run.output = before
    assert run.run(2).returncode == 0
    run.assert_undisturbed()


@pytest.mark.extended
def test_new_ranks_draw_their_own_numbers_and_data_without_a_loader_is_named(job):
    run = Resized(job, DDP + """
torch.manual_seed(10 + RANK)
generator, optimizer, step = torch.Generator().manual_seed(RANK), resize_cues.Adam(net.parameters()), 0
while step < 6:
    for part in range(2):
        resize_cues.note("batch")
        x = torch.randn(4, 6)
        model(x).sum().backward()
    optimizer.step()
    optimizer.zero_grad()
    os.write(1, f"drew {step} {x[0, 0]} {torch.rand(1, generator=generator).item()}\\n".encode())
    step += 1
""")
    run.run(2, stop="batch 7")
    done = run.run(3, "--apply")
    assert done.returncode == 0 and "may be repeated or left out" in done.notices
    rows = re.findall(r"drew (\d) (\S+) (\S+)", run.output)
    assert [row[0] for row in sorted(rows)] == list("001122333444555")
    assert len({row[1] for row in rows}) == len({row[2] for row in rows}) == 15


@pytest.mark.extended
@pytest.mark.parametrize("sizes", [(2, 1), (1, 2)])
def test_the_whole_model_is_exported_after_a_change_of_ranks(job, sizes):
    run = Resized(job, PROGRAMS["fsdp2"])
    run.run(sizes[0], "--name", "job", stop="batch 3")
    run.run(sizes[1], "--name", "job", "--apply", stop="batch 3")
    job.env["REITOS_PYTHON"] = str(job.python)
    assert re.search("interrupted +epoch=0 index=5", job("runs").out)
    job("runs", "export", "job", "model", "model.npz")
    code = "import numpy; print(numpy.load('model.npz')['0.weight'].shape)"
    assert subprocess.check_output([job.python, "-c", code], cwd=job.work, text=True) == "(7, 6)\n"


REQUEUED = """export SLURM_NTASKS=$1 SLURM_STEP_NUM_TASKS=$1 SLURM_STEP_TASKS_PER_NODE=$1 SLURM_STEP_ID=0
export SLURM_OPEN_MODE=a
export MASTER_ADDR=127.0.0.1 MASTER_PORT=$2
for task in $(seq 0 $(($1 - 1))); do SLURM_PROCID=$task SLURM_LOCALID=$task $3 train.py & done
wait
test ! -e .cache/stopped
"""
FROM_TASK = """import os
os.environ.update(RANK=os.environ["SLURM_PROCID"], WORLD_SIZE=os.environ["SLURM_NTASKS"])
"""


@pytest.mark.extended
def test_a_requeued_job_takes_another_allocation_only_if_it_has_opted_in(job):
    """Slurm is imitated by its variables."""
    run = Resized(job, PROGRAMS["ddp"])
    (job.work / "train.py").write_text(FROM_TASK + HEADER + PROGRAMS["ddp"])
    (job.work / "tasks.sh").write_text(REQUEUED)

    def attempt(count, tasks, *options, stop=""):
        job.env.update(SLURM_JOB_ID="4815", SLURM_RESTART_COUNT=str(count))
        run.command = ["bash", "tasks.sh", str(tasks), str(job.port + count), job.python]
        return run.run(tasks, *options, stop=stop)

    (job.work / ".cache/stopped").touch()
    attempt(0, 4, stop="batch 5")
    assert "Nothing has changed yet" in attempt(1, 2).notices
    (job.work / ".cache/stopped").unlink()
    assert "from 4 to 2 ranks" in attempt(2, 2, "--elastic").notices
    run.command = None
    (job.work / "train.py").write_text(HEADER + PROGRAMS["ddp"])
    run.assert_undisturbed()


@pytest.mark.extended
@pytest.mark.timeout(900)
@pytest.mark.parametrize("event", ["joins", "leaves"])
def test_an_elastic_torchrun_goes_on_when_a_host_joins_or_leaves(job, event):
    """Each host is a `reitos run` with its own data folder. The ranks wait in their fifth step."""
    first, last = (2, 4) if event == "joins" else (4, 2)
    wait = f"step += 1; SIZE == {first} and step == 5 and resize_cues.await_stop(RANK >= {first - 2})"
    run = Resized(job, PROGRAMS["ddp"].replace("step += 1", wait))
    if event == "joins":  # otherwise torchrun itself times out, because it does not tell the host its store
        job.env["TORCH_DISABLE_SHARE_RDZV_TCP_STORE"] = "1"

    def start(host):
        options = f"is_host={host == 'a'},last_call_timeout={1 if event == 'joins' else 20}"
        return job.start("run", "--resume", "--elastic", "--data", job.home / host,
                         "--mirror", job.home / "mirror", "--",
                         job.python, "-m", "torch.distributed.run", "--nnodes=1:2", "--nproc-per-node=2",
                         "--rdzv-backend=c10d", f"--rdzv-endpoint=127.0.0.1:{job.port}", "--rdzv-id=job",
                         f"--rdzv-conf={options}", "--local-addr=127.0.0.1",
                         "--max-restarts=1", "train.py")

    hosts = [start(host) for host in "ab"[:first // 2]]
    try:
        wait_until((job.work / ".cache/waiting").exists, "the fifth step", timeout=scaled(120))
        if event == "joins":
            hosts.append(start("b"))
        else:
            hosts[1].terminate()
        wait_until(lambda: None not in [host.poll() for host in hosts], "the job's end", timeout=scaled(400))
    finally:
        for host in hosts:
            host.terminate()
        outputs = [host.communicate(timeout=scaled(60)) for host in hosts]
        print(*(text for pair in outputs for text in pair))
    run.output = "".join(out for out, _ in outputs)
    assert f"from {first} to {last} ranks" in "".join(err for _, err in outputs)
    run.assert_undisturbed()


@pytest.mark.extended
def test_accelerate_with_its_default_sampler_goes_on_as_one_process(job):
    """Such a loader synchronizes a generator only if it has several ranks."""
    run = Resized(job, PROGRAMS["accelerate"].replace("use_seedable_sampler=True", ""))
    run.run(2, stop="batch 5")
    assert run.run(1, "--apply").returncode == 0
    assert run.count_uses() == dict.fromkeys(range(SAMPLES), EPOCHS)


@pytest.mark.extended
def test_a_split_without_a_seed_keeps_its_samples(job):
    split = """
torch.manual_seed(os.getppid())  # the same in all ranks, and another one in each attempt
data, held_out = torch.utils.data.random_split(data, [64, 32])
"""
    run = Resized(job, split + PROGRAMS["ddp"])
    run.run(2, stop="batch 5")
    assert "other values for `data.indices`" in run.run(4, "--apply").notices
    assert list(run.count_uses().values()) == [EPOCHS] * 64


@pytest.mark.extended
def test_a_compiled_model_keeps_its_buffers_and_a_hidden_one_is_named(job):
    run = Resized(job, """
def make_hidden():
    layer = nn.Linear(2, 2)
    return lambda: layer

net, hidden = torch.compile(nn.Sequential(nn.BatchNorm1d(6), net), backend="eager"), make_hidden()
""" + PROGRAMS["ddp"].replace("finish(model,", "finish(model, calls=int([*model.buffers()][-1]),"))
    run.run(2, stop="batch 5")
    asked = run.run(1, "--elastic")
    assert asked.returncode == 2 and "buffers were not loaded" in asked.notices
    done = run.run(1, "--elastic", "--apply")
    assert '"calls": 32' in done.out and "buffers were not loaded" in done.notices
