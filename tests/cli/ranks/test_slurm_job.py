"""Jobs on two nodes of Debian's Slurm pass time limits and preemptions (docs/guides/slurm-and-ranks.md)."""

import itertools
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from cli import BUILD, PYTHON
from hpc import needs_slurm
from rank_jobs import DDP, HEADER, RANK_FROM_TASK
from slurm import Slurm
from verification_lines import other_lines, verifications_in
from waiting import scaled, wait_until

pytestmark = [pytest.mark.extended, needs_slurm, pytest.mark.timeout(1800)]

# In place of rank_cues.py: while .cache/.hold exists, an attempt waits to be stopped in its fourth step.
# It takes no further steps, so that each step is printed once.
CUES = '''
import os, time

def step(saves):
    if not os.path.exists(".cache/.hold"):
        return
    from reitos.autosave import service
    from reitos.kernel import current
    from reitos.state.common.timers import timers
    timers.set(further_steps_s=0)
    passed = vars(current.keeper).setdefault("steps", [])  # a savepoint would restore a global of this module
    passed.append(None)
    if len(passed) == 4:
        cell, pauses = service._active, []
        cell.schedule.is_due_before_limit = lambda: False  # the waiting ranks could not join that round
        follow = cell.ranks._follow_pause
        cell.ranks._follow_pause = lambda board: (follow(board), pauses.append(board.is_pause))
        with open(os.path.abspath(".cache/.waiting"), "a") as file:  # neither undone nor named in a notice
            print(os.environ["RANK"], os.environ["SLURMD_NODENAME"], file=file)
        list(iter(lambda: time.sleep(0.01) or cell.schedule.urgent or any(pauses), True))
        # The remaining steps are so short that they could all end before the timer opens the round.
        list(iter(lambda: time.sleep(0.01) or cell.ranks._is_open, True))
'''
NODE = '''
node=$(( (SLURM_NODEID + ${SLURM_RESTART_COUNT:-0}) % 2 ))
exec "$@" -m torch.distributed.run --nnodes=2 --node-rank=$node --nproc-per-node=$((2 - node)) \\
    --master-addr=127.0.0.1 --master-port=$PORT train.py
'''
# The guide of earlier releases had this script, which users still have.
TRAP_BATCH = '''#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1 --time=60
#SBATCH --requeue --signal=B:USR1@120 --open-mode=append
trap 'scancel --signal=TERM "$SLURM_JOB_ID"; wait $!; scontrol requeue "$SLURM_JOB_ID"' USR1
srun --kill-on-bad-exit bash node.sh reitos run --resume --mirror "$HOME/savepoints" -- "$PYTHON" &
wait $!
'''
# It counts slowly until .cache/.go exists.
COUNT = '''
import os, time
total = 0
for step in range(6000):
    total += step * step
    print("step", step, total, flush=True)
    time.sleep(0 if os.path.exists(".cache/.go") else 0.1)
'''
PREEMPTION = '''
PreemptType=preempt/partition_prio
PreemptMode=CANCEL
PartitionName=low Nodes=s0 PriorityTier=1 GraceTime=120
PartitionName=high Nodes=s0 PriorityTier=2
'''
PREEMPT = "sbatch", "--partition=high", "--exclusive", "--output=/dev/null", "--wrap=true"
REITOS = "reitos run --resume --requeue --"
MANUAL = Path(__file__).parents[3] / "docs/guides/slurm-and-ranks.md"


def read_script(heading, *replacements):
    """Returns the first batch script under a heading of the guide, with pairs of old and new text replaced."""
    script = re.search(f"## {heading}\n.*?```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    for old, new in replacements:
        assert old in script
        script = script.replace(old, new)
    return script


@pytest.fixture
def slurm(job):
    cluster = Slurm(2, kill_wait=30, settings=PREEMPTION)
    for node in cluster.names:
        cluster.set_environment(node, {"REITOS_DATA": job.home / node})
    try:
        yield cluster.start()
        cluster.ask("scancel", "--partition=low")
        cluster.cancel()
    finally:
        cluster.close()


class Counting:
    """Runs COUNT through the guide's script for one process. Each allocation has a new data folder."""

    def __init__(self, job, slurm, launcher=""):
        self.job, self.slurm = job, slurm
        (job.work / "train.py").write_text(COUNT)
        (job.work / "job.sh").write_text(read_script(
            "One process", ("/tmp/reitos-$SLURM_JOB_ID", "$HOME/data-$SLURM_JOB_ID-$SLURM_RESTART_COUNT"),
            ("-- python", f"-- {launcher} python")))
        self.env = dict(job.env, **slurm.env, PATH=f"{BUILD}:{PYTHON.parent}:{os.environ['PATH']}")

    def submit(self, *options):
        return subprocess.check_output(["sbatch", "--parsable", *options, "job.sh"], cwd=self.job.work,
                                       text=True, env=self.env).strip()

    def log(self):
        outputs = [f"{path.name}:\n{path.read_text()[-1500:]}" for path in self.job.work.glob("*.out")]
        return "".join(outputs) + self.slurm.log()

    def read(self, name):
        path = self.job.work / name
        return path.read_text() if path.exists() else ""

    def show(self, number, field):
        return re.search(rf"\b{field}=(\S*)", self.slurm.ask("scontrol", "show", "job", number))[1]

    def wait(self, condition, what):
        wait_until(condition, what, scaled(150), self.log, interval=0.5)

    def await_steps(self, name):
        self.wait(lambda: "step 20 " in self.read(name), f"the steps in {name}")

    def await_requeue(self, number):
        active = "RUNNING", "SIGNALING", "COMPLETING"
        self.wait(lambda: self.show(number, "JobState") not in active, "the job's stop")
        assert (self.show(number, "JobState"), self.show(number, "Restarts")) == ("PENDING", "1"), self.log()

    def finish(self, requeued=None):
        (self.job.work / ".cache/.go").touch()
        if requeued:  # see Batch.pass_time_limit()
            self.slurm.ask("scontrol", "update", f"JobId={requeued}", "TimeLimit=60", "StartTime=now+3")
        self.wait(lambda: not self.slurm.jobs(), "the jobs' end")

    def assert_exact(self, name, notices):
        lines = self.read(name).splitlines()
        print(*(line for line in lines if not line.startswith("step")), sep="\n")
        totals = itertools.accumulate(step * step for step in range(6000))
        expected = [f"step {step} {total}" for step, total in enumerate(totals)]
        printed = [line for line in lines if line.startswith("step")]
        if notices:  # the further steps appear twice in a row, and the second allocation has verified them
            [result] = verifications_in(lines)
            further = int(re.search(r"Verified: (\d) repeated steps match", result)[1])
            end = next(index for index, line in enumerate(printed) if line != expected[index])
            expected[end:end] = expected[end - further:end]
        assert printed == expected
        assert find_notices(lines) == notices


def find_notices(lines):
    """Returns the notices without their positions."""
    notices = other_lines([line.split(" at ")[0] for line in lines if line.startswith("reitos")])
    return [line for line in notices if "by one launcher" not in line]  # its files are on a local disk


def stop_notices(requeued=None, is_paused=False):
    """Returns the notices from a stop until the next allocation has continued."""
    requeueing = [f"reitos: Requeueing job {requeued}, which is about to end."] if requeued else []
    pause = "Paused on request. " if is_paused else ""
    return [f"reitos: {pause}The same command continues", *requeueing, "reitos: Continuing"]


def test_the_task_with_the_id_of_its_array_is_requeued_alone(job, slurm):
    counting = Counting(job, slurm)
    array = counting.submit("--array=0-1", "--time=1", "--hold", "--output=slurm-%a.out")
    sibling, task = f"{array}_0", f"{array}_1"
    slurm.ask("scontrol", "update", f"JobId={sibling}", "TimeLimit=60")
    slurm.ask("scontrol", "release", array)
    counting.await_steps("slurm-0.out")
    counting.await_steps("slurm-1.out")
    assert counting.show(task, "JobId") == array != counting.show(sibling, "JobId")
    counting.await_requeue(task)
    assert (counting.show(sibling, "JobState"), counting.show(sibling, "Restarts")) == ("RUNNING", "0")
    counting.finish(task)
    counting.assert_exact("slurm-0.out", [])
    counting.assert_exact("slurm-1.out", stop_notices(task, is_paused=True))


@pytest.mark.parametrize("launcher", ["", "srun"], ids=["alone", "srun"])
def test_a_cancelled_job_saves_and_is_not_requeued(job, slurm, launcher):
    counting = Counting(job, slurm, launcher)
    number = counting.submit("--output=slurm-job.out")
    counting.await_steps("slurm-job.out")
    slurm.ask("scancel", number)
    counting.wait(lambda: not slurm.jobs(), "the job's end")
    assert (counting.show(number, "JobState"), counting.show(number, "Restarts")) == ("CANCELLED", "0")
    counting.submit("--output=slurm-job.out")
    counting.finish()
    counting.assert_exact("slurm-job.out", stop_notices())


@pytest.mark.parametrize("launcher", ["", "srun"], ids=["alone", "srun"])
def test_a_preempted_job_saves_and_is_requeued_in_its_grace_time(job, slurm, launcher):
    """Slurm sends SIGTERM only to the tasks of srun. It would cancel the job after the grace time."""
    counting = Counting(job, slurm, launcher)
    number = counting.submit("--partition=low", "--output=slurm-job.out")
    counting.await_steps("slurm-job.out")
    slurm.ask(*PREEMPT)
    counting.await_requeue(number)
    counting.finish(number)
    counting.assert_exact("slurm-job.out", stop_notices(number, is_paused=not launcher))


def test_a_preemption_is_noticed_before_the_nodes_have_confirmed_it(job, slurm):
    """A program that saves quickly ends while its job is in the state SIGNALING."""
    number = slurm.ask("sbatch", "--parsable", "--partition=low", "--time=60", f"--output={job.work}/out",
                       "--wrap=echo started; exec sleep infinity")
    wait_until(lambda: (job.work / "out").exists() and (job.work / "out").read_text(), "the job's start")
    code = (f"from reitos.script.supervision.slurm_job import SlurmJob; job = SlurmJob('{number}')\n"
            "while True: job.ask(); print(job.is_preempted(), flush=True); input()")
    env = dict(job.env, **slurm.env, PYTHONPATH=str(BUILD / "python"))
    slurmd = int(Path(slurm.home, "s0.pid").read_text())
    with subprocess.Popen([PYTHON, "-c", code], env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.DEVNULL, text=True) as asker:
        assert asker.stdout.readline() == "False\n"
        os.kill(slurmd, signal.SIGSTOP)
        try:
            slurm.ask(*PREEMPT)
            wait_until(lambda: slurm.jobs()[number] == "SIGNALING", "the preemption")
            assert asker.communicate("\n")[0] == "True\n"
        finally:
            os.kill(slurmd, signal.SIGCONT)
            slurm.ask("scancel", "--partition=high")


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
        """Returns the node of each, once they wait to be stopped."""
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

    def assert_undisturbed(self, steps, notices):
        self.await_jobs({})
        output = self.printed.read_text()
        print(self.log())
        assert "weights2" in self.job.results("run") and self.job.results("run") == self.job.results("plain")
        assert [output.count(f"step {step} of") for step in range(steps)] == [3] * steps
        assert find_notices(output.splitlines()) == notices
        assert not list(self.job.work.glob("*.resume*"))


@pytest.mark.parametrize("has_trap", [False, True], ids=["requeue", "trap"])
def test_ranks_swap_nodes_at_two_time_limits(job, slurm, has_trap):
    script = read_script("Several hosts")
    script = script[:script.index("torchrun")] + 'bash node.sh "$PYTHON"\n'
    (job.work / "node.sh").write_text(NODE)
    (job.work / "job.sh").write_text(TRAP_BATCH if has_trap else script)
    batch = Batch(job, slurm, f"{HEADER}EPOCHS = 3{DDP}")
    batch.submit()
    assert batch.await_ranks() == ["s0", "s0", "s1"]
    batch.pass_time_limit()
    assert batch.await_ranks() == ["s1", "s1", "s0"]
    batch.hold.unlink()
    batch.pass_time_limit()
    notices = stop_notices() if has_trap else stop_notices(batch.number, is_paused=True)
    batch.assert_undisturbed(steps=12, notices=notices * 2)


@pytest.mark.parametrize("start", [f"srun {REITOS}", f"{REITOS} srun"], ids=["in-srun", "around-srun"])
def test_tasks_pass_two_time_limits_and_scancel(job, slurm, start):
    """The manual's script has no option for the store. network_fs.so is a double of a network home."""
    script = read_script("srun and mpirun", (f"{REITOS} srun", start), ("$(hostname)", "127.0.0.1"),
                         ("29500", "$PORT"), ("--ntasks-per-node=4", "--ntasks=3"))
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
    notices = stop_notices(batch.number, is_paused=True) * 2 + stop_notices()
    batch.await_ranks()
    slurm.ask("scancel", batch.number)
    batch.await_jobs({})
    batch.hold.unlink()
    batch.submit()
    batch.assert_undisturbed(steps=16, notices=notices)
