"""Scripts and ranks are offloaded too. The GPUs are doubles, and the ranks use Gloo."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

import run_status
from aside_lab import NO_CHECKPOINTS
from cuda_double import ML_PYTHON, CudaDouble
from daemon import BUILD, free_port
from kernel_faults import find_shim
from long_cells import install_cues
from offload_lab import OffloadLab
from plain_gpu import NO_CUES, WEIGHTS, plain_lines
from queued_run import torchrun
from waiting import DEADLINE, scaled, wait_until

HANDOVERS = [2, pytest.param(50, marks=pytest.mark.extended)]
SCRIPT = """
import sqlite3, threading, training
model, other = training.Model(140), training.Model(4)
database = sqlite3.connect("log.db")
database.execute("create table steps (number)")
def keep_busy():
    while training.report("thread"):
        other.step()
thread = threading.Thread(target=keep_busy)
thread.start()
while training.report():
    model.step()
    database.execute("insert into steps values (?)", [model.steps])
thread.join()
assert database.in_transaction and database.execute("select count(*) from steps").fetchone()[0] == model.steps
print(model.check(), other.check())
"""
COUNTING = """
import os, sys, training
sys.modules["reitos.state.common.timers"].timers.parking_reach_s = 30
model = training.Model(140)
while training.report():
    model.step()
    if os.path.exists(os.environ["REITOS_TEST_CUES"] + "/rarely"):
        sys.modules["reitos.autosave.service"]._active.schedule.interval = 1e6
print(model.check(), model.steps)
"""
RANK = """
import os, sqlite3, threading, torch, torch.distributed as dist, training

def main(rank, address=None):
    dist.init_process_group("gloo", init_method=address, rank=rank, world_size=2)
    device = f"cuda:{rank % torch.cuda.device_count()}"
    model, other = training.Model(140 // (3 - torch.cuda.device_count()), device), training.Model(4, device)
    net = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(2, 1))
    optimizer = torch.optim.Adam(net.parameters())
    database = sqlite3.connect(f"log{rank}.db")
    database.execute("create table steps (number)")
    def keep_busy():
        while training.report(f"thread{rank}"):
            other.step()
    thread = threading.Thread(target=keep_busy)
    thread.start()
    dist.barrier()
    going = torch.tensor(2)
    while going == 2:
        net(torch.ones(2)).sum().backward()
        if rank == 0:  # without a common boundary, the other rank would wait in the next collective
            model.step()
        going = torch.tensor(int(training.report(f"rank{rank}")))
        dist.all_reduce(going)
        model.step()
        database.execute("insert into steps values (0)")
        open(f"in-step{rank}", "w").close()
        optimizer.step()
        os.remove(f"in-step{rank}")
    thread.join()
    os.write(1, f"{model.check()} {other.check()} {database.in_transaction}\\n".encode())
    dist.destroy_process_group()

if __name__ == "__main__" and "RANK" in os.environ:
    main(int(os.environ["RANK"]))
elif __name__ == "__main__":
    torch.multiprocessing.spawn(main, (os.environ["ADDRESS"],), nprocs=2)
"""
LIGHTNING = """
import lightning, torch, training

class Net(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(2, 1)

    def on_train_start(self):
        self.held = training.Model(70)

    def training_step(self, batch, index):
        self.held.step()
        self.trainer.should_stop = not self.all_gather(training.report(f"rank{self.global_rank}")).all()
        return self.layer(batch).sum()

    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters())

net = Net()
lightning.Trainer(accelerator="cpu", devices=2, strategy="ddp", max_epochs=-1, barebones=True).fit(
    net, torch.utils.data.DataLoader(torch.ones(64, 2)))
print(net.held.check())
"""
# After its fifth step it only evaluates until the test lets it go on, so its weights do not depend on timing.
TRAINING = """
import torch
from torch import nn
torch.manual_seed(0)
table = nn.Embedding(140 << 14, 16).requires_grad_(False)  # 140 MiB
model = nn.Sequential(table, nn.Linear(16, 8), nn.ReLU(), nn.Dropout(0.2), nn.Linear(8, 1)).cuda()
optimizer = torch.optim.AdamW(model[1:].parameters(), 0.01)
initial, step = weights(model), 0
while step < 16:
    if step == 5 and report():
        assert model[:2](rows).isfinite().all()
        continue
    rows = torch.randint(140 << 14, (8,), device="cuda")
    optimizer.zero_grad()
    loss = (model(rows) - 1).square().mean()
    loss.backward()
    optimizer.step()
    step += 1
    save_if(step == 8)
    kill_if(step == 13)
assert weights(model) != initial
print(weights(model))
"""
RANKS = "rank0", "rank1"


@pytest.fixture
def job(gpu_lab, tmp_path):
    processes = []

    def start(source, *command, verb=("run", "--resume"), variables=None, **options):
        lab = OffloadLab(gpu_lab, tmp_path, **options)
        folder = Path(lab.lab.daemon.root)
        (folder / "train.py").write_text(source)
        env = {**lab.lab.daemon.env, "REITOS_PYTHON": str(ML_PYTHON), **(variables or {})}
        processes.append(subprocess.Popen(
            [BUILD / "reitos", "--data", lab.lab.daemon.data, *verb, "--", ML_PYTHON, *command, "train.py"],
            cwd=folder, env=env, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            start_new_session=True))
        return lab, processes[-1]

    yield start
    for process in processes:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGTERM)
        process.communicate(timeout=DEADLINE)


def finish(lab, process):
    lab.stop()
    output = process.communicate(timeout=DEADLINE)[0]
    assert process.returncode == 0
    return output


@pytest.mark.parametrize("times", HANDOVERS)
def test_a_script_keeps_its_process(job, times):
    lab, process = job(SCRIPT)
    lab.hand_over(times, "step", "thread")
    assert finish(lab, process) == "exact exact\n"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_script_that_is_stopped_without_its_memory_saves_its_last_step(job, number):
    lab, process = job(COUNTING, variables={"REITOS_STATE_AUTOSAVE": "2"})
    lab.await_savepoint()
    (lab.cues / "rarely").touch()
    lab.await_steps()
    lab.keep_away()
    process.send_signal(number)
    assert process.wait(DEADLINE) == -number
    steps = len(lab.pids())
    lab.cuda.set(foreign_mib={})
    lab.stop()
    again = subprocess.run(process.args, cwd=lab.lab.daemon.root, env=lab.lab.daemon.env, text=True,
                           capture_output=True, timeout=DEADLINE, check=True)
    assert again.stdout == f"exact {steps}\n", again.stderr


@pytest.mark.extended
@pytest.mark.timeout(1500)
def test_an_offloaded_training_is_killed_and_ends_with_the_weights_of_plain_python(job, tmp_path):
    cues = "from autosave_cues import kill_if, save_if\nfrom training import report\n"
    variables = {"PYTHONPATH": f"{tmp_path}:{install_cues(tmp_path)}", "REITOS_STATE_AUTOSAVE": "1000000"}
    plain_gpu = CudaDouble(tmp_path / "plain", computes=True)
    with plain_lines(plain_gpu, f"{NO_CUES}def report(): return False\n{WEIGHTS}{TRAINING}") as expected:
        lab, process = job(cues + WEIGHTS + TRAINING, variables=variables,
                           knobs={**NO_CHECKPOINTS, "computes": True})
        lab.hand_over(2)
        lab.stop()
        assert process.wait(DEADLINE) == -signal.SIGKILL
        again = subprocess.run(process.args, cwd=lab.lab.daemon.root, env=lab.lab.daemon.env | variables,
                               text=True, capture_output=True, timeout=scaled(400), check=False)
        assert (again.returncode, again.stdout.splitlines()) == (0, expected), again.stderr
    [status] = run_status.read_all(Path(lab.lab.daemon.data))
    assert status["verification"]["code"] == "witness-verified", again.stderr


@pytest.mark.parametrize("times", HANDOVERS)
def test_ranks_wait_at_one_boundary_and_in_no_collective(job, times):
    lab, process = job(RANK, *torchrun())
    lab.hand_over(times, *RANKS, "thread0", "thread1")
    release = lab.lab.occupy(lab.student, mib=160)
    assert all(Path(lab.lab.daemon.root, f"in-step{rank}").exists() for rank in (0, 1))
    assert len(lab.pids("rank0")) == len(lab.pids("rank1"))
    release()
    lab.await_steps(*RANKS)
    assert finish(lab, process) == "exact exact True\n" * 2


@pytest.mark.extended
def test_offloaded_ranks_can_be_interrupted(job):
    lab, process = job(RANK.replace("thread.start()", "thread.daemon = True\n    thread.start()"), *torchrun())
    lab.await_steps(*RANKS)
    release = lab.lab.occupy(lab.student, mib=160)
    os.killpg(process.pid, signal.SIGINT)
    assert process.wait(DEADLINE) != 0
    wait_until(lambda: len(lab.cuda.processes()) == 1, "the ranks to leave the GPU")
    release()


@pytest.mark.extended
def test_ranks_on_two_gpus_leave_both(job):
    lab, process = job(RANK, *torchrun(), gpus=2)
    lab.await_steps(*RANKS)
    lab.borrow()
    lab.await_steps(*RANKS)
    assert "offloading GPU memory" in lab.log() and all(len(set(lab.pids(name))) == 1 for name in RANKS)
    assert finish(lab, process) == "exact exact True\n" * 2


@pytest.mark.extended
def test_ranks_that_a_script_has_spawned_take_part(job):
    lab, process = job(RANK, variables={"ADDRESS": f"tcp://127.0.0.1:{free_port()}"})
    lab.hand_over(2, *RANKS)
    assert finish(lab, process) == "exact exact True\n" * 2


@pytest.mark.extended
def test_the_ranks_of_lightning_take_part(job):
    lab, process = job(LIGHTNING)
    lab.hand_over(2, *RANKS)
    assert finish(lab, process).count("exact") == 2


@pytest.mark.extended
def test_a_program_that_a_cell_waits_for_takes_part(gpu_lab, tmp_path):
    lab = OffloadLab(gpu_lab, tmp_path)
    Path(lab.lab.daemon.root, "train.py").write_text(SCRIPT)
    trainer = lab.lab.notebook()
    cell = trainer.c.execute_async(f"!{ML_PYTHON} train.py")
    lab.hand_over(2)
    lab.stop()
    assert "exact exact" in trainer.collect(cell).text


def test_an_offloaded_job_returns_by_itself_if_the_server_ends(job):
    lab, process = job(SCRIPT, verb=("exec",))
    lab.await_steps()
    lab.lab.occupy(lab.student, mib=160)
    shim = find_shim(lab.lab.daemon)
    os.kill(shim, signal.SIGKILL)
    wait_until(lambda: not Path(f"/proc/{shim}/fd/0").exists(), "the shim to end")
    lab.await_steps()
    assert finish(lab, process) == "exact exact\n"
