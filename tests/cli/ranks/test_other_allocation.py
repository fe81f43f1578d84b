"""Two tasks continue in a job with another address. Slurm is imitated by its variables, and GPUs by doubles."""

import json
import shutil
import socket
from pathlib import Path

import pytest
from cli import PYTHON
from cuda_double import CudaDouble
from waiting import scaled

TASKS = """export SLURM_NTASKS=2 SLURM_STEP_NUM_TASKS=2 SLURM_STEP_TASKS_PER_NODE=2 SLURM_STEP_ID=0
export SLURM_OPEN_MODE=a
SLURM_PROCID=0 SLURM_LOCALID=0 {python} train.py &
SLURM_PROCID=1 SLURM_LOCALID=$SLURM_TEST_PLACE {python} train.py
code=$?
wait
exit $code
"""
START = """import os, host_cues
rank = int(os.environ["SLURM_PROCID"])
os.environ.update(RANK=str(rank), WORLD_SIZE="2")
def say(text):
    os.write(1, f"{text}\\n".encode())
"""
GROUPS = """import datetime, torch, torch.distributed as dist, nccl_double
def main():
    port = int(os.environ["SLURM_JOB_ID"])
    os.environ.update(MASTER_ADDR="127.0.0.1", MASTER_PORT=str(port))
    torch.cuda.set_device(1)
    torch.set_deterministic_debug_mode(2)
    JOIN
    torch.set_deterministic_debug_mode(0)
    alone = dist.new_group([0])  # only one rank has a group among its variables
    dist.group.WORLD.set_timeout(datetime.timedelta(seconds=777))
    total = torch.ones(1)
    for step in range(6):
        dist.all_reduce(total)
        say(f"step {step}")
        host_cues.step(step)
    timeout = dist.group.WORLD._get_backend(torch.device("cpu")).options._timeout.seconds
    dist.barrier(alone) if rank == 0 else None
    dist.destroy_process_group()
    dist.init_process_group("gloo", f"tcp://127.0.0.1:{port}", rank=rank, world_size=2)
    dist.all_reduce(total)
    say(f"result {total.item()} {timeout}")
    dist.destroy_process_group()
main()
"""
JOINS = {
    "env": 'dist.init_process_group("gloo")',
    "file": 'dist.init_process_group("gloo", f"file://{os.getcwd()}/meeting?rank={rank}&world_size=2")',
    "store": 'store = dist.TCPStore("127.0.0.1", port, 2, rank == 0); '
             'dist.init_process_group("gloo", store=store, rank=rank, world_size=2)',
}
LOOP = """for step in range(6):
    say(f"step {step}")
    host_cues.step(step)
"""
CRASH = {1: "save", 3: "crash"}


def write(job, python, script):
    for name in "host_cues.py", "nccl_double.py":
        shutil.copy(Path(__file__).parents[2] / "lib" / name, job.home / "site-packages")
    (job.work / "tasks.sh").write_text(TASKS.format(python=python))
    (job.work / "train.py").write_text(START + script)


def attempt(job, job_id, plan, place=1):
    """Returns the finished process. `place` is the local rank of rank 1."""
    (job.work / ".cache/plan.json").write_text(json.dumps(plan))
    job.env.update(SLURM_JOB_ID=str(job_id), ATTEMPT=str(job_id), SLURM_TEST_PLACE=str(place))
    done = job.start("run", "--resume", "--", "bash", "tasks.sh")
    done.out, done.err = done.communicate(timeout=scaled(600))
    print(done.out, done.err)
    return done


@pytest.mark.timeout(scaled(900))
@pytest.mark.parametrize("kind", ["env", pytest.param("file", marks=pytest.mark.extended),
                                  pytest.param("store", marks=pytest.mark.extended)])
def test_groups_are_made_as_before_but_at_the_present_address(job, kind):
    variables = job.env | CudaDouble(job.home, gpus=2).env
    job.env = {name: value for name, value in variables.items() if value is not None}
    write(job, job.python, GROUPS.replace("JOIN", JOINS[kind]))
    attempt(job, job.port, CRASH)
    assert attempt(job, job.port + 1, {}, place=0).returncode == 2
    with socket.create_server(("127.0.0.1", job.port)):  # another job has the old address
        out = attempt(job, job.port + 2, {}).out
    assert out.count("result 128.0 777") == 2
    assert "step 0" not in out
    assert out.count("group on GPU 1 with NVLS off") == 2
    assert "GPU 0" not in out


def test_another_layout_is_refused_if_the_program_has_asked_for_its_place(job):
    write(job, PYTHON, f"place = os.getenv('SLURM_LOCALID')\n{LOOP}")
    attempt(job, 4815, CRASH)
    attempt(job, 4816, {3: "save", 5: "crash"})
    refused = attempt(job, 4817, {}, place=0)
    assert (refused.returncode, refused.out) == (2, "")
    assert "local rank 1" in refused.err
    assert attempt(job, 4818, {}).out.startswith("step 4")


@pytest.mark.extended
def test_a_program_that_ignores_its_place_continues_in_any_layout(job):
    write(job, PYTHON, LOOP)
    attempt(job, 4815, CRASH)
    assert attempt(job, 4816, {}, place=0).out.startswith("step 2")
