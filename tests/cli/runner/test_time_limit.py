"""A script uses the time that SIGTERM leaves it, and is saved before its job's time limit."""

import math
import os
import signal
import subprocess
import sys
import time

import pytest
from cli import BUILD, Cli
from hpc import needs_slurm
from slurm import Slurm
from waiting import DEADLINE

sys.path.insert(0, str(BUILD / "python"))

from reitos.autosave.saving.timing.schedule import LIMIT_MARGIN_S, LIMIT_PAUSES, Schedule

RUN = "run", "train.py", "--resume"
# Its waits have no loop at which the script could be saved.
CUES = '''
import time
from reitos.autosave import service
from reitos.kernel import current

def wait(condition):
    list(iter(lambda: time.sleep(0.01) or bool(condition()), True))

def await_sigterm():
    wait(current.keeper.is_stopping)

def has_savepoint():
    return bool(service._active.execution.last_name) and current.keeper.flush(60)

def await_job_end():
    wait(lambda: current.keeper.stop_terms.job_end > time.time())
    return current.keeper.stop_terms.job_end

def approach_limit():
    """Moves the last save far into the past, so that the limit is near in comparison."""
    service._active.schedule._last_save -= 10_000
    wait(is_due)

def is_due():
    return service._active.schedule.is_own_time()
'''
LONG_ITERATION = '''
import time, cues
for step in range(2):
    print(step, flush=True)
    if step == 0:
        cues.await_sigterm()
        time.sleep(10)
'''
UNTIL_SAVED = '''
import os, signal, time, cues
signal.signal(signal.SIGTERM, print)
print(cues.await_job_end(), flush=True)
cues.approach_limit()
while not cues.has_savepoint():
    time.sleep(0.01)
print("runs on", flush=True)
os._exit(3)
'''
WARNED = '''
import signal, cues
signal.signal(signal.SIGUSR1, lambda *args: print("handled"))
cues.approach_limit()
signal.raise_signal(signal.SIGUSR1)
print(cues.is_due())
'''


@pytest.fixture
def cli():
    made = Cli()
    packages = made.home / "site-packages"
    packages.mkdir()
    (packages / "cues.py").write_text(CUES)
    made.env.update(PYTHONPATH=str(packages), REITOS_STATE_AUTOSAVE="1000000")
    yield made
    made.close()


def terminate(cli, script):
    (cli.work / "train.py").write_text(script)
    job = cli.start(*RUN)
    try:
        assert job.stdout.readline() == "0\n"
        job.terminate()
        job.communicate(timeout=DEADLINE)
    finally:
        job.kill()
    assert job.returncode == -signal.SIGTERM


def test_sigterm_waits_for_an_iteration_of_ten_seconds(cli):
    terminate(cli, LONG_ITERATION)
    assert cli(*RUN).out == "1\n"


def test_sigterm_does_not_wait_for_a_loop_that_cannot_be_saved(cli):
    cli.env["REITOS_STOP_TIMEOUT"] = "86400"
    terminate(cli, "import socket, time\nends = socket.socketpair()\n"
                   "while ends:\n    print(0, flush=True)\n    time.sleep(0.1)")


@pytest.mark.parametrize("source", ["variable", "squeue after an extension"])
def test_a_script_is_saved_before_the_limit_and_runs_on(cli, source):
    """squeue is a mock, which also lists another task of the job's array."""
    started = int(time.time())
    cli.env["SLURM_JOB_END_TIME"] = str(started + 3723)
    if source != "variable":
        (cli.home / "squeue").write_text("#!/bin/sh\necho 71 1-00:00:00; echo 7 1:02:03")
        (cli.home / "squeue").chmod(0o755)
        cli.env.update(SLURM_JOB_END_TIME=str(started), SLURM_JOB_ID="7", SLURM_CONF=os.devnull,
                       PATH=f"{cli.home}:{cli.env['PATH']}")
    (cli.work / "train.py").write_text(UNTIL_SAVED)
    end, last = cli(*RUN, rc=3).out.splitlines()
    assert started <= float(end) - 3723 <= time.time() and last == "runs on"
    assert cli(*RUN, rc=3).out == "runs on\n"


@pytest.mark.extended
@needs_slurm
def test_a_script_learns_its_limit_from_slurm(cli):
    (cli.work / "train.py").write_text(UNTIL_SAVED)
    cluster = Slurm(1)
    try:
        cluster.start()
        started = time.time()
        command = "srun", "--time=90", f"--export={','.join(cli.env)}", BUILD / "reitos", *RUN
        done = subprocess.run(command, cwd=cli.work, env={**cli.env, **cluster.env}, stdout=subprocess.PIPE,
                              text=True, timeout=DEADLINE, check=False)
    finally:
        cluster.cancel()
        cluster.close()
    end, last = done.stdout.splitlines()
    assert float(end) == pytest.approx(started + 90 * 60, abs=DEADLINE) and last == "runs on"


def test_the_limit_does_not_save_a_script_that_has_handled_its_warning(cli):
    cli.env["SLURM_JOB_END_TIME"] = str(int(time.time()) + 3600)
    (cli.work / "train.py").write_text(WARNED)
    assert cli(*RUN).out == "handled\nFalse\n"


def simulate(iteration, cost, limit):
    """Returns when each save of five simulated hours has ended."""
    now = 0.0
    schedule = Schedule(600, lambda: now)
    schedule.set_time_left(limit)
    saves = []
    while now < 5 * 3600:
        now += iteration
        if schedule.is_own_time():
            now += cost
            schedule.record_save(now - cost, True)
            saves.append(now)
    return saves


@pytest.mark.parametrize("iteration", [1, 10, 47, 301])
@pytest.mark.parametrize("cost", [0.1, 20])
def test_a_few_more_saves_reach_the_last_iteration_before_the_limit(iteration, cost):
    limit = 4 * 3600
    saves = simulate(iteration, cost, limit)
    lost = limit - max(end for end in saves if end <= limit)
    assert lost <= LIMIT_MARGIN_S + LIMIT_PAUSES * cost + max(iteration, 5, 3 * cost)
    assert len(saves) <= len(simulate(iteration, cost, math.inf)) + 8
