"""Scripts and jobs step aside for a cell, and continue by themselves. Cores are real, and GPUs are doubles."""

import os
import random
import signal
from pathlib import Path

import pytest

from daemon import free_port
from queued_run import ALL_CORES, PREEMPTING, QueuedRun, torchrun
from variations import without_broker
from waiting import DEADLINE, code_waiting_for, scaled, wait_until

PLAIN = '''
import atexit, random, model
atexit.register(print, "exit handler")
random.seed(1)
rate = float(open("rate.txt").read())
weight = model.Weight()
data = open("data.bin", "rb", buffering=0)
try:
    with open("out/log", "w") as log:
        for epoch in itertools.count():
            for step in range(5):
                print(step, weight.update(rate * random.random()), flush=True)
                print(epoch, step, os.pread(data.fileno(), 3, 0), file=log)
                pace()
            print("epoch")
            if is_last(epoch):
                break
finally:
    print("finally")
'''
MODEL = '''
import os, warnings
warnings.warn("at the import")

class Weight:
    def __init__(self):
        self.value = 0

    def __setstate__(self, state):
        assert not os.path.exists(".cache/broken")
        if os.path.exists(".cache/fatal"):
            os._exit(9)
        vars(self).update(state)

    def update(self, change):
        warnings.warn("in the loop")
        self.value += change
        return self.value
'''
FILES = {"model.py": MODEL, "rate.txt": "0.5", "data.bin": "old"}
DDP = """
def prepare(net):
    return nn.parallel.DistributedDataParallel(net), torch.optim.AdamW(net.parameters(), 0.01)
"""
# DDP and torch.optim import the compiler, which makes each start much slower.
MOMENTUM = """
class Momentum:
    def __init__(self, net):
        self.zero_grad = net.zero_grad
        self.pairs = [(weight, torch.zeros_like(weight)) for weight in net.parameters()]

    def step(self):
        for weight, speed in self.pairs:
            if dist.is_initialized():
                dist.all_reduce(weight.grad)
            weight.data -= 0.01 * speed.mul_(0.9).add_(weight.grad)

def prepare(net):
    return net, Momentum(net)
"""
TORCH = '''
import torch, torch.distributed as dist
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

rank = int(os.environ.get("RANK", 0))
torch.manual_seed(rank)
net = nn.Sequential(nn.Linear(8, 32), nn.BatchNorm1d(32), nn.Dropout(0.2), nn.Linear(32, 1))
if "RANK" in os.environ:
    dist.init_process_group("gloo")
on_gpu = "REITOS_TEST_GPU" in os.environ
held = torch.randn(1 << 20).to(f"cuda:{rank}" if on_gpu else "cpu")  # the doubles only copy
model, optimizer = prepare(net)
loader = DataLoader(TensorDataset(torch.randn(104, 8), torch.randn(104, 1)), 8, shuffle=True,
                    num_workers=0 if dist.is_initialized() else 1)
log = open(f"out/log{rank}", "w")
for epoch in itertools.count():
    for x, y in loader:
        loss = (model(x + held[:8].cpu()) - y).square().mean()
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        held[:8].copy_(x[0])
        print(epoch, loss.item(), file=log)
        if rank == 0:
            print(loss.item(), flush=True)
        pace()
    stop = torch.tensor(int(is_last(epoch)))
    if dist.is_initialized():
        dist.all_reduce(stop)
    if rank == 0:
        print("epoch")
    if stop:
        break
log.close()
with open(f"out/weights{rank}", "w") as file:
    print([value.tolist() for value in net.state_dict().values()], file=file)
if dist.is_initialized():
    dist.destroy_process_group()
'''
NEEDS_CORE = "%%reitos cpu=1\n"


def take_over(lab, student, request=NEEDS_CORE):
    """Returns once a cell has the run's resources. The result is a function that ends the cell."""
    started, released = lab.folder / "started", lab.folder / "released"
    started.unlink(missing_ok=True)
    released.unlink(missing_ok=True)
    code = f"open({str(started)!r}, 'w').close()\n{code_waiting_for(released)}"
    cell = student.c.execute_async(request + code)
    wait_until(started.exists, "the cell to start", scaled(600))

    def release():
        released.touch()
        student.collect(cell)

    return release


def await_log(lab, text):
    wait_until(lambda: text in Path(lab.daemon.data, "run/scripts.log").read_text(), "the run to decline")


def test_edits_do_not_reach_a_script_that_has_stepped_aside(gpu_lab):
    lab = gpu_lab(**PREEMPTING)
    student = lab.notebook()
    with QueuedRun(lab, PLAIN, files=FILES).start(*ALL_CORES) as run:
        run.await_lines()
        take_over(lab, student)()
        run.await_lines()
        assert run.departures() == 1 and "Continuing" not in run.read("err")
        assert run.read("err").count("UserWarning") == 2
        release = take_over(lab, student)
        (run.work / "train.py").write_text("not finished (yet")
        (run.work / "model.py").write_text(MODEL.replace("+=", "-=") + "def unfinished(")
        (run.work / "data.bin").unlink()
        (run.work / "data.bin").write_text("new")
        (run.work / "rate.txt").write_text("0.25")
        release()
        run.await_lines()
        run.assert_undisturbed()
        assert run.departures() == 2 and run.read("err").count("Not verified: no steps were repeated") == 1
        assert not list(Path(lab.daemon.data, "protection").glob("*-preemption"))


@pytest.mark.extended
def test_a_script_that_went_back_returns_to_where_it_stepped_aside(gpu_lab):
    lab = gpu_lab(**PREEMPTING)
    student = lab.notebook()
    with QueuedRun(lab, PLAIN, files=FILES).start(*ALL_CORES) as run:
        run.await_lines()
        take_over(lab, student)()
        run.await_lines()
        run.finish()
        (run.work / ".cache/stop").unlink()
        run.start(*ALL_CORES, "--from", "1")
        run.await_lines()
        take_over(lab, student)()
        run.await_lines()
        run.finish()
        assert run.departures() == 2 and run.read("err").count("goes back") == 1


@pytest.mark.extended
def test_a_crash_during_the_return_bars_the_run(gpu_lab):
    lab = gpu_lab(**PREEMPTING)
    with QueuedRun(lab, PLAIN, files=FILES).start(*ALL_CORES) as run:
        run.await_lines()
        release = take_over(lab, lab.notebook())
        (run.work / ".cache/fatal").touch()
        release()
        assert run.process.wait(DEADLINE) == 9
        assert list(Path(lab.daemon.data, "protection").glob("*-preemption"))


@pytest.mark.extended
@without_broker
@pytest.mark.timeout(1800)
def test_a_front_ends_accelerate_job_steps_aside(gpu_lab):
    lab = gpu_lab(**PREEMPTING)
    launcher = ["tool.py", "-m", "accelerate.commands.launch", "--multi_gpu", "--num_processes=2",
                "--main_process_ip=127.0.0.1", f"--main_process_port={free_port()}"]
    files = {"tool.py": "import subprocess, sys\nsubprocess.run([sys.executable, *sys.argv[1:]], check=True)"}
    run = QueuedRun(lab, MOMENTUM + TORCH, torch=True, launcher=launcher, files=files, CUDA_VISIBLE_DEVICES="")
    with run.start(*ALL_CORES):
        run.await_lines()
        take_over(lab, lab.notebook())()
        run.await_lines()
        run.assert_undisturbed()
        assert run.departures() == 1


@pytest.mark.extended
def test_the_other_lines_of_a_shell_script_run_once(gpu_lab):
    lab = gpu_lab(**PREEMPTING)
    run = QueuedRun(lab, PLAIN, files=FILES)
    line = f"echo before >&2; {run.python} train.py | tee train.log; echo after >&2"
    with run.start(*ALL_CORES, command=["bash", "-c", line]):
        run.await_lines()
        take_over(lab, lab.notebook())()
        run.assert_undisturbed()
        assert run.departures() == run.read("err").count("before") == run.read("err").count("after") == 1
        assert (run.work / "train.log").read_text() == run.read("out")


@pytest.mark.parametrize("number", [signal.SIGINT, pytest.param(signal.SIGTERM, marks=pytest.mark.extended)])
def test_a_signal_ends_the_wait_and_keeps_the_savepoint(gpu_lab, number):
    lab = gpu_lab(**PREEMPTING)
    with QueuedRun(lab, PLAIN, files=FILES).start(*ALL_CORES) as run:
        run.await_lines()
        release = take_over(lab, lab.notebook())
        run.process.send_signal(number)
        assert run.process.wait(DEADLINE) == -number
        release()
        wait_until(lambda: not lab.states(), "the leases to end")
        run.start().assert_undisturbed()


@pytest.mark.extended
def test_it_continues_after_a_crash_of_the_queue(gpu_lab):
    lab = gpu_lab(**PREEMPTING)
    student = lab.notebook()
    shim = int(student.text("print(os.getppid())"))
    with QueuedRun(lab, PLAIN, files=FILES).start(*ALL_CORES) as run:
        run.await_lines()
        release = take_over(lab, student)
        if lab.broker:
            lab.broker.kill()
            lab.broker.start()
            release()
        else:
            assert Path(f"/proc/{shim}/comm").read_text() == "reitos-shim\n"
            os.kill(shim, signal.SIGKILL)
        run.await_lines()
        run.assert_undisturbed()


@pytest.mark.extended
def test_a_failed_return_is_reported_and_keeps_the_savepoint(gpu_lab):
    lab = gpu_lab(**PREEMPTING)
    event = lab.folder / "event"
    run = QueuedRun(lab, PLAIN, files=FILES, REITOS_NOTIFY_COMMAND=f"echo $REITOS_CELL_EVENT >{event}")
    with run.start(*ALL_CORES):
        run.await_lines()
        release = take_over(lab, lab.notebook())
        (run.work / ".cache/broken").touch()
        release()
        assert run.process.wait(DEADLINE) == 2
        assert "could not continue by itself" in run.read("err")
        assert event.read_text() == "failed\n"
        assert list(Path(lab.daemon.data, "protection").glob("*-preemption"))
        (run.work / ".cache/broken").unlink()
        run.start().assert_undisturbed()


@pytest.mark.parametrize(("first", "reason"), [
    ("os.posix_spawnp('sleep', ['sleep', '900'], os.environ)", "(sleep)"),
    pytest.param("import signal; signal.alarm(900)", "alarm", marks=pytest.mark.extended),
    pytest.param("import fcntl; guard = open('guard', 'w'); fcntl.lockf(guard, fcntl.LOCK_EX)", "a lock on",
                 marks=pytest.mark.extended),
    pytest.param("held = [os.eventfd(0)]", "the raw descriptor", marks=pytest.mark.extended),
    pytest.param("os.dup2(1, 2)", "descriptor 2", marks=pytest.mark.extended)])
def test_a_script_that_would_lose_something_runs_on(gpu_lab, first, reason):
    lab = gpu_lab(**PREEMPTING)
    student = lab.notebook()
    with QueuedRun(lab, first + PLAIN, files=FILES).start(*ALL_CORES) as run:
        run.await_lines()
        cell = student.c.execute_async(NEEDS_CORE + "print('done')")
        await_log(lab, reason)
        run.await_lines()
        run.finish()
        assert student.collect(cell).text == "done\n"
        assert run.departures() == 0


@pytest.mark.extended
@without_broker
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("ranks", [2, 1], ids=["torchrun", "script"])
def test_pytorch_on_real_cores(gpu_lab, ranks):
    preemptions = 20
    moments = random.Random(ranks)
    lab = gpu_lab(**PREEMPTING)
    student = lab.notebook()
    launcher = torchrun() if ranks > 1 else ()
    run = QueuedRun(lab, MOMENTUM + TORCH, torch=True, launcher=launcher, CUDA_VISIBLE_DEVICES="")
    with run.start(*ALL_CORES):
        for _ in range(preemptions):
            run.await_lines(moments.randrange(1, 40))
            take_over(lab, student)()
        run.assert_undisturbed()
        assert run.departures() == preemptions


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("setup", [MOMENTUM, pytest.param(DDP, marks=pytest.mark.extended)], ids=["own", "ddp"])
def test_a_job_on_both_gpus_steps_aside_for_a_cell(gpu_lab, setup):
    lab = gpu_lab(gpus=2, shared=True, lend_preempt=1, lend_max_loss=100, knobs={"checkpoint_api": False},
                  env={"REITOS_GPU_OFFLOAD": "off"})
    student = lab.notebook()
    with QueuedRun(lab, setup + TORCH, torch=True, launcher=torchrun(), REITOS_TEST_GPU="1").start() as run:
        run.await_lines()
        assert lab.cuda.processes(0) and lab.cuda.processes(1)
        release = take_over(lab, student, "cu.free(cu.put(b'mine', 100))\n")
        assert not (lab.cuda.processes(0) and lab.cuda.processes(1))
        wait_until(lambda: "waits" in lab.states(), "the job to queue again", scaled(600))
        release()
        run.await_lines()
        run.assert_undisturbed()
        assert run.departures() == 1


@pytest.mark.extended
def test_an_interrupt_ends_the_wait_for_a_gpu(gpu_lab):
    lab = gpu_lab(lend_preempt=1, lend_max_loss=100, knobs={"checkpoint_api": False})
    with QueuedRun(lab, MOMENTUM + TORCH, torch=True, REITOS_TEST_GPU="1").start() as run:
        run.await_lines()
        release = take_over(lab, lab.notebook(), "%%reitos gpu=1\n")
        wait_until(lambda: "waits" in lab.states(), "the script to queue again", scaled(600))
        run.process.send_signal(signal.SIGINT)
        assert run.process.wait(DEADLINE) == -signal.SIGINT
        release()
        run.start().assert_undisturbed()
