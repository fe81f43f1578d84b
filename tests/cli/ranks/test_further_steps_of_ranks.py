"""Ranks take further steps after their last savepoint, and end together."""

import socket

import pytest
from rank_jobs import DDP, LIGHTNING, TRAINER
from verification_lines import verifications_in
from waiting import scaled

STOP_IN_STEP_4 = [[["stop", 1, "step", 5]]]
# Rank 1 is about to start a program in step 6, while the others go on to the collective of step 7.
EARLY_END = '''
def record(folder, step, loss, plain=record):
    if (folder, RANK, step) == ("run", 1, 6):
        os.system("touch started")
    plain(folder, step, loss)
'''


def stop(job, body, seconds=600):
    """Stops the job with SIGTERM, and returns how many ranks have printed each step after the savepoint."""
    job.env.update(FURTHER_STEPS_S=str(seconds), REITOS_STOP_TIMEOUT="600")
    job.write(body, STOP_IN_STEP_4)
    done = job.stopped = job.launch(job.torchrun())
    [notice] = done.notices
    assert "The same command continues" in notice
    assert done.returncode == 1 and "got signal: 15" in done.err  # as under plain torchrun
    assert done.err.count("Traceback") == 1  # that of the launcher, and none of a rank
    return [done.out.count(f"step {step} of") for step in range(5, 14)]


def finish(job):
    """Continues the job to its end, and returns its one result."""
    done = job.launch(job.torchrun())
    job.assert_undisturbed(job.stopped, done)
    [result] = verifications_in(done.err.splitlines())
    return result


@pytest.mark.timeout(1800)
def test_ddp_is_verified_after_sigterm(job):
    assert stop(job, "EPOCHS = 4" + DDP) == [3] * 8 + [0]
    assert "Verified: 8 repeated steps match." in finish(job)


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("body", [TRAINER, LIGHTNING], ids=["trainer", "lightning"])
def test_trainer_is_verified_after_sigterm(job, body):
    assert stop(job, body)[:2] == [3, 3]
    assert "Verified: " in finish(job)


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_rank_that_ends_early_does_not_fail_the_others(job):
    assert stop(job, "EPOCHS = 3" + EARLY_END + DDP, scaled(5))[:3] == [3, 2, 0]
    assert not (job.work / "started").exists()
    assert "Verified: " in finish(job)


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_connection_of_one_rank_keeps_all_from_further_steps(job):
    with socket.create_server(("127.0.0.1", 0)) as server:
        (job.home / "site-packages/client.py").write_text(
            "import os, socket\n"
            f"tie = os.environ['RANK'] == '2' and socket.create_connection({server.getsockname()})")
        assert stop(job, "import client\nEPOCHS = 2" + DDP) == [0] * 9
