"""Cells that move to a GPU job by themselves, and from job to job. Slurm is a mock, and the GPU a double."""

import contextlib
import os
import signal

import pytest
from cuda_double import CudaDouble
from on_demand import UP, Facility
from waiting import DEADLINE, wait_until

pytestmark = pytest.mark.timeout(300)

SETUP = """
import ctypes, multiprocessing.synchronize, os, time
def job(): return os.environ.get("SLURM_JOB_ID")
def use_gpu(): assert ctypes.CDLL("libcuda.so.1").cuInit(0) == 0
def note(text):
    with open("effects", "a") as file: file.write(text)
steps = []
def train():
    print("starting")
    lock = multiprocessing.Lock()  # as tqdm does
    steps.append("first")
    use_gpu()
    step = lock = 0
    while not os.path.exists("finish"):
        step += 1
        steps.append(step)
        note(f"{step} ")
        open(f"in-job-{job()}", "w").close()
        time.sleep(0.02)
    return job()
"""


@pytest.fixture
def facility(tmp_path):
    cuda = {name: value for name, value in CudaDouble(tmp_path).env.items() if value}
    made = Facility(cuda | {"SLURM_JOB_GPUS": "0"})
    yield made
    made.close()


def open_notebook(facility, *options):
    nb = facility.serve(*options).open()
    nb.run(SETUP)
    return nb


def give_notice(facility, job, name="USR1"):
    wait_until((facility.home / f"in-job-{job}").exists, f"a step in job {job}")
    facility.run("scancel", "--batch", f"--signal={name}", str(job))


def wait_for_notice(nb, text):
    while text not in (message := nb.c.recv(DEADLINE))["content"].get("data", {}).get("text/plain", ""):
        assert message["header"]["msg_type"] != "execute_reply", message["content"]


def test_a_cell_moves_at_its_first_cuda_call_and_outlasts_time_limits(facility):
    nb = open_notebook(facility, "--idle", "2s")
    cell = nb.c.execute_async("note('once ')\nprint(job())\ntrain()")
    queued = nb.c.execute_async("print(*steps)")
    give_notice(facility, 1)
    give_notice(facility, 2, "TERM")  # an eviction
    wait_until((facility.home / "in-job-3").exists, "a step in job 3")
    (facility.home / "finish").touch()
    result = nb.collect(cell)
    assert (result.status, result.text, result.value) == ("ok", "None\nstarting\n", "'3'")
    assert result.reply["execution_count"] == 2 and not result.of("clear_output")
    assert "NOT returned" not in nb.shown(result)
    first, *steps = nb.collect(queued).text.split()
    assert first == "first" and steps == [str(n + 1) for n in range(len(steps))]
    assert (facility.home / "effects").read_text().split() == ["once", *steps]
    wait_until(lambda: not facility.jobs(), "the jobs to end")
    assert nb.text("print(job(), len(steps) - 1)") == f"None {len(steps)}"


@pytest.mark.extended
def test_a_preempted_cell_continues_and_a_cancelled_one_does_not(facility):
    nb = open_notebook(facility)
    cell = nb.c.execute_async("train()")
    wait_until((facility.home / "in-job-1").exists, "a step in job 1")
    for pid in sorted(facility.pids("gpu"), reverse=True):  # Slurm signals all processes
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    wait_until((facility.home / "in-job-2").exists, "a step in job 2")
    facility.run("scancel", "2")
    result = nb.collect(cell)
    assert "job 2 was cancelled" in result.reply["evalue"] and not facility.jobs()
    (facility.home / "finish").touch()
    assert nb.run(nb.shown(result).split("`")[-2]).value == "'3'"
    assert nb.text("print(*steps[1:])").split() == (facility.home / "effects").read_text().split()


def test_no_job_is_submitted_if_moving_would_repeat_or_lose_something(facility):
    nb = open_notebook(facility)
    native = "c = ctypes.CDLL(None); fd = c.creat(b'native', 0o600); c.write(fd, b'x', 1); c.close(fd)"
    for effect, reason in (("note('x')", "/effects"), ("os.system('true')", "started true"),
                           (native, "/native")):
        nb.run(f"def work():\n    {effect}\n    use_gpu()")
        error = nb.run(f"work()  # {reason}", "error").reply["evalue"]
        assert reason in error and "%%reitos gpu=1" in error
    nb.run("import socket; s = socket.create_server(('127.0.0.1', 0))")
    for cell in "use_gpu()", "%%reitos gpu=1\npass":
        assert "listening socket" in nb.run(cell, "error").reply["evalue"]
    assert not facility.jobs() and (facility.home / "effects").read_text() == "x"
    nb.run("s.close(); del s")
    nb.run("work()  # /native")  # it is now known to need the GPU
    assert nb.text("print(job())") == "1"


def test_the_undo_log_is_not_a_side_effect(facility):
    """A savepoint follows note(), and its undo log records that a folder was listed."""
    nb = open_notebook(facility)
    nb.run("def work():\n    os.listdir()\n    use_gpu()\n    return job()")
    assert nb.run("note('once')\nwork()").value == "'1'"
    assert (facility.home / "effects").read_text() == "once"


def test_a_cell_that_gets_no_job_offers_its_savepoint(facility):
    nb = open_notebook(facility)
    (facility.slurm / "refusal").write_text("Invalid account")
    result = nb.run("note('once'); n = 7\nuse_gpu()\nprint(n, job())", "error")
    assert "Invalid account" in result.reply["evalue"]
    command = nb.shown(result).split("`")[-2]
    (facility.slurm / "refusal").unlink()
    (facility.slurm / "hold").touch()
    cell = nb.c.execute_async(command)
    wait_for_notice(nb, "Waiting for Slurm job 1")
    wait_until(lambda: nb.server.model(nb.kid)["execution_state"] == "busy", "the model to follow")
    nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt")
    result = nb.collect(cell)
    assert result.status == "aborted"
    wait_until(lambda: not facility.jobs(), "the job to be cancelled")
    (facility.slurm / "hold").unlink()
    assert nb.text(nb.shown(result).split("`")[-2]) == "7 2"
    assert (facility.home / "effects").read_text() == "once"


@pytest.mark.extended
def test_options_turn_both_off(facility):
    assert "at least 1" in facility.run("reitos", *UP, "--max-jobs=0", rc=2)
    nb = open_notebook(facility, "--explicit-requests", "--max-jobs=1", "--notice=8s")
    assert nb.run("use_gpu()", "error").reply["ename"] == "OSError"
    cell = nb.c.execute_async("%%reitos gpu=1\ntrain()")
    give_notice(facility, 1)
    result = nb.collect(cell)
    assert result.status == "error" and "job 1 of 1" in nb.shown(result)
    wait_until(lambda: not facility.jobs(), "the job to end")
    (facility.home / "finish").touch()
    assert nb.run("%%reitos gpu=1\n%reitos continue").value == "'2'"


@pytest.mark.extended
def test_an_unannounced_loss_only_offers_to_continue(facility):
    nb = open_notebook(facility)
    cell = nb.c.execute_async("train()")
    give_notice(facility, 1)
    wait_until((facility.home / "in-job-2").exists, "a step in job 2")
    facility.kill("gpu")
    assert nb.collect(cell).status == "error"
    assert "%reitos continue" in nb.shown(nb.run("pass")) and not facility.jobs()
    (facility.home / "finish").touch()
    assert nb.run("%reitos continue").value == "'3'"
