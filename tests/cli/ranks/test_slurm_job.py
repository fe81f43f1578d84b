"""A job on two nodes of Debian's Slurm passes two time limits, as docs/guides/distributed.md describes it."""

import os
import shutil
import subprocess

import pytest
from cli import BUILD
from hpc import needs_slurm
from rank_jobs import DDP, HEADER
from slurm import Slurm
from waiting import scaled, wait_until

pytestmark = [pytest.mark.extended, needs_slurm, pytest.mark.timeout(1800)]

# In place of rank_cues.py: the first two attempts get no further than their fourth step before SIGTERM.
CUES = '''
import os, time

def step(saves):
    if int(os.environ.get("SLURM_RESTART_COUNT", 0)) == 2 or "SLURM_JOB_ID" not in os.environ:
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


@pytest.mark.parametrize("command", [f'srun --kill-on-bad-exit bash node.sh {REITOS} "$PYTHON"',
                                     f'{REITOS} srun bash node.sh "$PYTHON"'], ids=["in-srun", "around-srun"])
def test_ranks_swap_nodes_at_two_time_limits(job, slurm, command):
    (job.home / "site-packages/rank_cues.py").write_text(CUES)
    (job.work / "train.py").write_text(f"{HEADER}EPOCHS = 3{DDP}train(os.environ['FOLDER'])\n"
                                       "dist.destroy_process_group()\n")
    (job.work / "node.sh").write_text(NODE)
    (job.work / "job.sh").write_text(BATCH.replace("COMMAND", command))
    for folder in "plain", "run":
        (job.work / folder).mkdir()
    env = dict(job.env, **slurm.env, PYTHON=str(job.python), PORT=str(job.port),
               PATH=f"{BUILD}:{os.environ['PATH']}")
    subprocess.run([job.python, *job.torchrun(), "train.py"], cwd=job.work, env=dict(env, FOLDER="plain"),
                   check=True, timeout=scaled(600))
    number = subprocess.check_output(["sbatch", "--parsable", "job.sh"], cwd=job.work, text=True,
                                     env=dict(env, FOLDER="run")).strip()
    waiting, placements = job.work / ".cache/.waiting", []
    printed = job.work / f"slurm-{number}.out"

    def are_ranks_waiting():
        assert slurm.jobs(), printed.read_text() + slurm.log()
        return waiting.exists() and waiting.read_text().count("\n") == 3

    for _ in range(2):
        wait_until(are_ranks_waiting, "the ranks", scaled(300), slurm.log, interval=0.5)
        placements.append(sorted(waiting.read_text().splitlines()))
        waiting.unlink()
        elapsed = slurm.ask("squeue", "-h", "-j", number, "-o", "%M")
        slurm.ask("scontrol", "update", f"JobId={number}", f"TimeLimit={int(elapsed.split(':')[0]) + 2}")
        wait_until(lambda: slurm.jobs() == {number: "PENDING"}, "the requeue", scaled(300), slurm.log)
        for node in slurm.names:
            shutil.rmtree(job.home / node)
        # Slurm would wait two minutes. In the second of the requeue, slurmd still rejects the job.
        slurm.ask("scontrol", "update", f"JobId={number}", "TimeLimit=60", "StartTime=now+3")
    wait_until(lambda: not slurm.jobs(), "the job's end", scaled(300), slurm.log)

    output = printed.read_text()
    print(output, slurm.log())
    assert placements == [["0 s0", "1 s0", "2 s1"], ["0 s1", "1 s1", "2 s0"]]
    assert "weights2" in job.results("run") and job.results("run") == job.results("plain")
    assert [output.count(f"step {step} of") for step in range(12)] == [3] * 12
    notices = [line.split(" at ")[0] for line in output.splitlines() if line.startswith("reitos")]
    notices = [line for line in notices if "by one launcher" not in line]  # its files are on a local disk
    assert notices == ["reitos: The same command continues", "reitos: Continuing"] * 2
    assert not list(job.work.glob("*.resume*"))
