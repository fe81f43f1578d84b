"""A job continues by running its set-up again, in all ranks or in none. Each result is that of plain Python."""

import contextlib
import shutil
import subprocess

import pytest
import run_status
from child_jobs import ChildJob
from cli import PYTHON, REPO
from verification_lines import verifications_in

# Ranks without PyTorch, which are cheap. .cache/fault says what rank 1 does in its next set-up.
TASKS = '''
import multiprocessing, os, random, child_cues

rank = int(os.environ["SLURM_PROCID"])
os.makedirs("out", exist_ok=True)
if rank == 1 and os.path.exists(".cache/fault"):
    os.unlink(".cache/fault")
    raise ValueError("no licence")
os.write(1, f"set-up of rank {rank}\\n".encode())
generator = random.Random(rank)
total = multiprocessing.Value("d") if rank == 1 else __import__("types").SimpleNamespace(value=0.0)
for step in range(9):
    drawn = generator.random()
    total.value += drawn
    child_cues.step(rank, step)
with open(f"out/weights{rank}", "w") as file:
    print(total.value, file=file)
'''
SRUN = '''#!/bin/bash
export SLURM_STEP_NUM_TASKS=2 SLURM_STEP_ID=$$ SLURM_JOB_ID=4815$$ SLURM_STEP_TASKS_PER_NODE=2
export SLURM_OPEN_MODE=a
SLURM_PROCID=0 SLURM_LOCALID=0 "$@" &
SLURM_PROCID=1 SLURM_LOCALID=1 "$@" && wait $!
'''
TORCH = '''
import multiprocessing, torch.distributed as dist
from torch.nn.parallel import DistributedDataParallel

def has_fault(rank, name):
    """Whether rank 1 is to have this fault, which it has only once."""
    if rank != 1 or not os.path.exists(f".cache/{name}"):
        return False
    os.unlink(f".cache/{name}")
    return True

def make_net():
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(8, 64), nn.Dropout(0.2), nn.Linear(64, 64), nn.Tanh(), nn.Linear(64, 1))

def fit(rank, nets, learners, counter=None):
    torch.manual_seed(1 + rank)
    for epoch in range(3):
        for batch in range(3):
            loss = torch.stack([learn(torch.randn(4, 8)) for learn in learners])
            with open(f"out/loss{rank}", "a") as log:
                print(loss.tolist(), counter and counter.value, file=log)
            if counter is not None:
                counter.value += 1
            child_cues.step(rank, 3 * epoch + batch)
    with open(f"out/weights{rank}", "w") as file:
        print([net(torch.ones(4, 8)).tolist() for net in nets], file=file)
    dist.barrier()
    dist.destroy_process_group()

def learner(net, optimizer):
    def learn(x):
        loss = net(x).square().mean()
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        return loss.detach()
    return learn

def fit_replicas(rank, counter=None):
    net = DistributedDataParallel(make_net(), bucket_cap_mb=0.01)
    fit(rank, [net], [learner(net, torch.optim.AdamW(net.parameters(), 0.01))], counter)

os.makedirs("out", exist_ok=True)
'''
START = TORCH + 'init_process_group("gloo")\nrank = dist.get_rank()\n'
DDP_AND_FSDP2 = START + '''
from torch.distributed.fsdp import fully_shard
nets = [DistributedDataParallel(make_net(), bucket_cap_mb=0.01), make_net()]
for part in nets[1][0], nets[1][2], nets[1]:
    fully_shard(part)
fit(rank, nets, [learner(net, torch.optim.AdamW(net.parameters(), 0.01)) for net in nets])
'''
ZERO = START + '''
from torch.distributed.optim import ZeroRedundancyOptimizer
nets = [DistributedDataParallel(make_net()) for _ in range(2)]
optimizers = [ZeroRedundancyOptimizer(net.parameters(), torch.optim.AdamW, lr=0.01,
                                      parameters_as_bucket_view=view)
              for net, view in zip(nets, (False, True))]
fit(rank, nets, list(map(learner, nets, optimizers)))
'''
DEEPSPEED = START + '''
import deepspeed, functools
deepspeed.ops.__compatible_ops__["deepspeed_shm_comm"] = False  # it is for inference, and compiles for minutes

def make_engine(stage):
    net = make_net()
    config = {"train_micro_batch_size_per_gpu": 4, "gradient_accumulation_steps": 2, "gradient_clipping": 0.5,
              "scheduler": {"type": "WarmupLR", "params": {"warmup_max_lr": 0.01, "warmup_num_steps": 4}},
              "zero_optimization": {"stage": stage, "reduce_bucket_size": 1000, "allgather_bucket_size": 1000,
                                    "stage3_param_persistence_threshold": 100}}
    optimizer = torch.optim.AdamW(net.parameters(), 0.01)
    return deepspeed.initialize(model=net, optimizer=optimizer, config=config)[0]

def learn(engine, x):
    loss = engine(x).square().mean()
    engine.backward(loss)
    engine.step()
    return loss.detach()

engines = list(map(make_engine, STAGES))
fit(rank, engines, [functools.partial(learn, engine) for engine in engines])
'''
# Only rank 1 lacks something at the outer loop. The loop also makes a group, which the set-up never reaches.
OUTER_LOOP = START + '''
net = DistributedDataParallel(make_net(), bucket_cap_mb=0.01)
torch.manual_seed(1 + rank)
learn, group = learner(net, torch.optim.AdamW(net.parameters(), 0.01)), None
for fold in range(2):
    counter = multiprocessing.Value("i") if rank == 1 else None
    dist.barrier()
    for step in range(5):
        loss = learn(torch.randn(4, 8))
        group = group or dist.new_group()
        dist.all_reduce(loss, group=group)
        if counter is not None:
            counter.value += step
        with open(f"out/weights{rank}", "a") as log:
            print(loss.item(), counter and counter.value, file=log)
        child_cues.step(rank, 5 * fold + step)
dist.destroy_process_group()
'''
FAULTS = START + '''
open(f"out/loss{rank}", "w").close()  # a plain start finds the log of the first attempt
head = nn.Linear(2, 3 if has_fault(rank, "shape") else 2)
if has_fault(rank, "error"):
    raise ValueError("no licence")
net = DistributedDataParallel(make_net())
if has_fault(rank, "collective"):
    dist.barrier()
fit(rank, [net], [learner(net, torch.optim.AdamW(net.parameters(), 0.01))], multiprocessing.Value("i"))
'''
SPAWNED = TORCH + '''
def main(rank, address, shared):
    init_process_group("gloo", init_method=address, rank=rank, world_size=2)
    fit_replicas(rank, shared if shared and rank == 1 else multiprocessing.Value("i"))

if __name__ == "__main__":
    shared = SHARED
    mp.spawn(main, (f"tcp://127.0.0.1:{free_port()}", shared), 2)
    with open("out/count", "w") as file:
        print(shared and shared.value, file=file)
'''
FABRIC = TORCH + '''
from lightning.fabric import Fabric
fabric = Fabric(accelerator="cpu", devices=2, strategy="ddp")
fabric.launch()
fit_replicas(fabric.global_rank, multiprocessing.Value("i"))
'''
MPI = '''
import os, numpy, child_cues
from mpi4py import MPI

world = MPI.COMM_WORLD
copy, rank = world.Dup(), world.Get_rank()
os.makedirs("out", exist_ok=True)
generator = numpy.random.default_rng(rank)
weights = world.bcast(generator.random(8) if rank == 0 else None)
for step in range(9):
    gradient = generator.random(8) * weights
    copy.Allreduce(MPI.IN_PLACE, gradient)
    weights -= 0.1 * gradient
    child_cues.step(rank, step)
    if rank == 0:
        sent = [world.bcast(step + part) for part in range(3)]  # it need not wait for the other rank
    for part in range(3 * rank):
        weights += world.bcast(None)
    EXTRA
with open(f"out/weights{rank}", "w") as file:
    print(weights.tolist(), file=file)
'''
OPEN_MPI = ("mpirun.openmpi", "--allow-run-as-root", "--oversubscribe", "--bind-to", "none", "--mca",
            "oob_tcp_if_include", "lo", "--mca", "btl", "self,vader", "-n", "2")
KILL = "7 SIGKILL job"  # the savepoint follows step 5


@pytest.fixture
def job():
    with contextlib.closing(ChildJob()) as made:
        yield made


def add_packages(job):
    command = REPO / "scripts/testenv.sh", "parallel", "tests/envs/parallel-requirements.txt"
    subprocess.run(command, check=True)
    [packages] = REPO.glob("build/venv-parallel/lib/*/site-packages")
    job.env.update(PYTHONPATH=f"{job.env['PYTHONPATH']}:{packages}", DS_ACCELERATOR="cpu")


def write_without_torch(job, text):
    for folder in job.work, job.plain:
        (folder / "train.py").write_text(text)


def kill_and_repeat(job, *command, fault=""):
    """Returns the second attempt, which has ended as the command does without REITOS."""
    words = "--resume", "--", *command
    killed = job.launch(KILL, words)
    assert killed.returncode != 0 and not killed.notices
    if fault:
        (job.work / ".cache" / fault).touch()
    done = job.launch(words=words)
    job.assert_plain(done, through_python(*command))
    return done


def through_python(*command):
    """Returns the arguments with which Python runs another program."""
    return "-c", "import subprocess, sys; sys.exit(subprocess.call(sys.argv[1:]))", *map(str, command)


def assert_rebuilt(job, done):
    assert done.err.count("The set-up ran again") >= 1
    assert [job.count_steps(step) for step in (5, 6)] == [1, 2]
    assert [line.split()[1] for line in verifications_in(done.err.splitlines())] == ["Verified:"]


def assert_started_plainly(job, done, why):
    [notice] = [line for line in done.notices if "with --kept" in line]
    assert why in notice
    assert job.count_steps(0) == 2 and "Continuing" not in done.err


@pytest.fixture
def tasks(job):
    write_without_torch(job, TASKS)
    for folder in job.work, job.plain:
        (folder / "srun").write_text(SRUN)
        (folder / "srun").chmod(0o755)
    return "./srun", PYTHON, "train.py"


def test_all_ranks_are_rebuilt_if_one_has_a_gap(job, tasks):
    done = kill_and_repeat(job, *tasks)
    assert_rebuilt(job, done)
    assert done.out.count("set-up of rank") == 2 and done.err.count("The set-up ran again") == 1


def test_all_ranks_start_plainly_if_one_set_up_raises(job, tasks):
    assert_started_plainly(job, kill_and_repeat(job, *tasks, fault="fault"), "ValueError: no licence")


@pytest.mark.extended
def test_a_restored_job_that_differs_is_rebuilt_at_its_next_attempt(job, tasks):
    write_without_torch(job, TASKS.replace("if rank == 1 else", "if rank < 0 else").replace(
        "generator.random()", "os.getpid()"))
    words = "--resume", "--", *tasks
    job.launch(KILL, words)
    assert "set-up again" not in job.launch(KILL, words).err
    done = job.launch(words=words)
    assert done.returncode == 0
    assert "because the restored run did not repeat its steps" in run_status.notes_of(job.data)


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("script", "ranks", "way"), [
    (DDP_AND_FSDP2, 2, "rebuild"), (OUTER_LOOP, 3, ""), (ZERO, 2, ""),
], ids=["ddp-and-fsdp2", "outer-loop", "zero"])
def test_torchrun_is_rebuilt(job, script, ranks, way):
    job.write(script)
    job.env["REITOS_CONTINUE"] = way
    assert_rebuilt(job, kill_and_repeat(job, job.python, *job.torchrun(ranks), "train.py"))


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("stages", [[0, 1, 2], [3]], ids=["stages-0-to-2", "stage-3"])
def test_deepspeed_is_rebuilt(job, stages):
    add_packages(job)
    job.write(f"STAGES = {stages}" + DEEPSPEED)
    assert_rebuilt(job, kill_and_repeat(job, job.python, *job.torchrun(2), "train.py"))


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("fault", "why"), [
    ("error", "ValueError: no licence"), ("shape", "has the shape [3, 2]"),
    ("collective", "a further collective"),
], ids=["error", "shape", "collective"])
def test_ranks_fall_back_together(job, fault, why):
    job.write(FAULTS)
    done = kill_and_repeat(job, job.python, *job.torchrun(2), "train.py", fault=fault)
    assert why in run_status.notes_of(job.data) and "only weights, optimizers" in done.err
    assert [job.count_steps(step) for step in (5, 6)] == [1, 2]


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("script", [
    SPAWNED.replace("SHARED", "None"), SPAWNED.replace("SHARED", 'mp.get_context("spawn").Value("i")'), FABRIC,
], ids=["spawned", "spawned-with-parents-value", "fabric"])
def test_ranks_that_the_program_starts_are_rebuilt(job, script):
    job.write(script)
    assert_rebuilt(job, kill_and_repeat(job, job.python, "train.py"))


@pytest.fixture
def mpirun(job):
    if not shutil.which(OPEN_MPI[0]):
        pytest.skip("needs Open MPI")
    add_packages(job)
    return *OPEN_MPI, job.python, "train.py"


@pytest.mark.extended
def test_mpi4py_is_rebuilt(job, mpirun):
    write_without_torch(job, MPI.replace("EXTRA", ""))
    assert_rebuilt(job, kill_and_repeat(job, *mpirun))


@pytest.mark.extended
def test_messages_of_mpi4py_end_the_savepoints(job, mpirun):
    write_without_torch(job, MPI.replace("EXTRA", "weights += world.sendrecv(step, 1 - rank)"))
    done = job.launch(words=("--resume", "--", *mpirun))
    job.assert_plain(done, through_python(*mpirun))
    assert len(done.notices) == 1 and "it uses Comm.sendrecv() of mpi4py" in done.notices[0]
