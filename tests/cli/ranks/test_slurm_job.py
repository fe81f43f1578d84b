"""A job on two nodes of Debian's Slurm passes two time limits, as docs/guides/slurm-jobs.md describes it."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from cli import BUILD
from hpc import needs_slurm
from rank_jobs import DDP, HEADER, RANK_FROM_TASK
from slurm import Slurm
from verification_lines import other_lines
from waiting import scaled, wait_until

pytestmark = [pytest.mark.extended, needs_slurm, pytest.mark.timeout(1800)]

# In place of rank_cues.py: while .cache/.hold exists, an attempt waits for SIGTERM in its fourth step.
CUES = '''
import os, time

def step(saves):
    if not os.path.exists(".cache/.hold"):
        return
    from reitos.autosave import service
    from reitos.kernel import kernel
    passed = vars(kernel.keeper).setdefault("steps", [])  # a savepoint would restore a global of this module
    passed.append(None)
    if len(passed) == 4:
        with open(os.path.abspath(".cache/.waiting"), "a") as file:  # neither undone nor named in a notice
            print(os.environ["RANK"], os.environ["SLURMD_NODENAME"], file=file)
        list(iter(lambda: time.sleep(0.01) or service._active.schedule.urgent, True))
'''
NODE = '''
node=$(( (SLURM_NODEID + ${SLURM_RESTART_COUNT:-0}) % 2 ))
exec "$@" -m torch.distributed.run --nnodes=2 --node-rank=$node --nproc-per-node=$((2 - node)) \\
    --master-addr=127.0.0.1 --master-port=$PORT train.py
'''
BATCH = '''#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1 --time=60
#SBATCH --requeue --signal=B:USR1@120 --open-mode=append
trap 'scancel --signal=TERM "$SLURM_JOB_ID"; wait $!; scontrol requeue "$SLURM_JOB_ID"' USR1
COMMAND &
wait $!
'''
REITOS = 'reitos run --resume --mirror "$HOME/savepoints" --'
MANUAL = Path(__file__).parents[3] / "docs/guides/slurm-jobs.md"


@pytest.fixture
def slurm(job):
    cluster = Slurm(2, kill_wait=30)
    for node in cluster.names:
        cluster.set_environment(node, {"REITOS_DATA": job.home / node})
    try:
        yield cluster.start()
        cluster.cancel()
    finally:
        cluster.close()


class Batch:
    """Trains under plain torchrun, and then through job.sh. Each interruption also wipes the nodes' disks."""

    def __init__(self, job, slurm, script):
        self.job, self.slurm = job, slurm
        self.printed = job.work / "slurm-all.out"
        self.hold = job.work / ".cache/.hold"
        (job.home / "site-packages/rank_cues.py").write_text(CUES)
        (job.work / "train.py").write_text(f"{script}train(os.environ['FOLDER'])\n"
                                           "dist.destroy_process_group()\n")
        for folder in "plain", "run":
            (job.work / folder).mkdir()
        self.env = dict(job.env, **slurm.env, PYTHON=str(job.python), PORT=str(job.port), FOLDER="run",
                        PATH=f"{BUILD}:{job.python.parent}:{os.environ['PATH']}")
        subprocess.run([job.python, *job.torchrun(), "train.py"], cwd=job.work,
                       env=dict(self.env, FOLDER="plain"), check=True, timeout=scaled(600))
        self.hold.touch()

    def log(self):
        return (self.printed.read_text() if self.printed.exists() else "") + self.slurm.log()

    def submit(self):
        self.number = subprocess.check_output(["sbatch", "--parsable", "-o", self.printed, "job.sh"],
                                              cwd=self.job.work, text=True, env=self.env).strip()

    def await_ranks(self):
        """Returns the node of each, once they wait for SIGTERM."""
        waiting = self.job.work / ".cache/.waiting"

        def are_waiting():
            assert self.slurm.jobs(), self.log()
            return waiting.exists() and waiting.read_text().count("\n") == 3

        wait_until(are_waiting, "the ranks", scaled(300), self.log, interval=0.5)
        nodes = [line.split()[1] for line in sorted(waiting.read_text().splitlines())]
        waiting.unlink()
        return nodes

    def await_jobs(self, jobs):
        wait_until(lambda: self.slurm.jobs() == jobs, f"the queue {jobs}", scaled(300), self.log, interval=0.5)
        for node in self.slurm.names:
            shutil.rmtree(self.job.home / node)
            (self.job.home / node).mkdir(0o700)

    def pass_time_limit(self):
        ask = self.slurm.ask
        elapsed = ask("squeue", "-h", "-j", self.number, "-o", "%M")
        ask("scontrol", "update", f"JobId={self.number}", f"TimeLimit={int(elapsed.split(':')[0]) + 2}")
        self.await_jobs({self.number: "PENDING"})
        # Slurm would wait two minutes. In the second of the requeue, slurmd still rejects the job.
        ask("scontrol", "update", f"JobId={self.number}", "TimeLimit=60", "StartTime=now+3")

    def assert_undisturbed(self, steps, stops):
        self.await_jobs({})
        output = self.printed.read_text()
        print(self.log())
        assert "weights2" in self.job.results("run") and self.job.results("run") == self.job.results("plain")
        assert [output.count(f"step {step} of") for step in range(steps)] == [3] * steps
        notices = [line.split(" at ")[0] for line in output.splitlines() if line.startswith("reitos")]
        notices = other_lines(notices)
        notices = [line for line in notices if "by one launcher" not in line]  # its files are on a local disk
        assert notices == ["reitos: The same command continues", "reitos: Continuing"] * stops
        assert not list(self.job.work.glob("*.resume*"))


@pytest.mark.parametrize("command", [f'srun --kill-on-bad-exit bash node.sh {REITOS} "$PYTHON"',
                                     f'{REITOS} srun bash node.sh "$PYTHON"'], ids=["in-srun", "around-srun"])
def test_ranks_swap_nodes_at_two_time_limits(job, slurm, command):
    (job.work / "node.sh").write_text(NODE)
    (job.work / "job.sh").write_text(BATCH.replace("COMMAND", command))
    batch = Batch(job, slurm, f"{HEADER}EPOCHS = 3{DDP}")
    batch.submit()
    assert batch.await_ranks() == ["s0", "s0", "s1"]
    batch.pass_time_limit()
    assert batch.await_ranks() == ["s1", "s1", "s0"]
    batch.hold.unlink()
    batch.pass_time_limit()
    batch.assert_undisturbed(steps=12, stops=2)


@pytest.mark.parametrize("start", ["srun reitos run --resume --", "reitos run --resume -- srun"],
                         ids=["in-srun", "around-srun"])
def test_tasks_pass_two_time_limits_and_scancel(job, slurm, start):
    """The manual's script has no option for the store. network_fs.so is a double of a network home."""
    script = re.search(r"## srun and mpirun.*?```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    for old, new in [("srun reitos run --resume --", start), ("$(hostname)", "127.0.0.1"), ("29500", "$PORT"),
                     ("--ntasks-per-node=4", "--ntasks=3")]:
        assert old in script
        script = script.replace(old, new)
    (job.work / "job.sh").write_text(script)
    home = job.home / "network"
    home.mkdir()
    job.work = job.work.rename(home / "work")
    job.env["HOME"] = str(home)
    del job.env["REITOS_DATA"]
    for node in slurm.names:
        (job.home / node).mkdir(0o700)
        slurm.set_environment(node, {"LD_PRELOAD": BUILD / "tests/network_fs.so", "NETWORK_FS": home,
                                     "REITOS_SCRATCH": job.home / node})
    batch = Batch(job, slurm, f"{RANK_FROM_TASK}{HEADER}EPOCHS = 4{DDP}")
    batch.submit()
    for _ in range(2):
        assert batch.await_ranks() == ["s0", "s0", "s1"]
        batch.pass_time_limit()
    batch.await_ranks()
    slurm.ask("scancel", batch.number)
    batch.await_jobs({})
    batch.hold.unlink()
    batch.submit()
    batch.assert_undisturbed(steps=16, stops=3)
