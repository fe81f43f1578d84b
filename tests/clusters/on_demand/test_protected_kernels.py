"""Stock Jupyter Server and VS Code follow a kernel to its GPU jobs and back. Slurm is a mock."""

from contextlib import closing

import pytest
from jupyter_ws import Result
from on_demand import Facility
from slurm_server import GPU
from stock_jupyter import StockServer, VSCodeNotebook, new_user
from waiting import wait_until

SETUP = "import os, time; n = 5\ndef job(): return os.environ.get('SLURM_JOB_ID')"
LOOP = GPU + """while not os.path.exists('finish'):
    n += 1; print(n, flush=True); open(f'in-job-{job()}', 'w').close(); time.sleep(0.2)"""


@pytest.fixture
def facility():
    with closing(Facility()) as made:
        yield made


@pytest.fixture
def user(facility):
    with closing(new_user(PATH=facility.env["PATH"], MOCK_SLURM=str(facility.slurm))) as made:
        del made.env["REITOS_DATA"]
        made.env.update(REITOS_SCRATCH=str(facility.folder("login")),
                        REITOS_WORKERS="slurm --address 127.0.0.1 -- '--account=our lab'")
        yield made
        for log in [*made.home.rglob("slurm-*.log"), *facility.top.rglob("reitosd.log")]:
            print(f"--- {log.name}\n{log.read_text()[-4000:]}")


def test_jupyter_server_follows_its_kernel_to_a_job_and_back(facility, user):
    server = StockServer(user)
    nb = server.open("a.ipynb")
    nb.run(SETUP)
    cell = nb.channels.execute_async(LOOP)
    wait_until((user.work / "in-job-1").exists, "a step in the job")
    assert "our lab" in (facility.slurm / "default/1/options").read_text()
    assert server.api("GET", f"reitos/api/kernels/{nb.kid}/versions").ok
    server.api("POST", f"api/kernels/{nb.kid}/interrupt")
    result = Result(nb.channels.collect(cell))
    assert result.reply["ename"] == "KeyboardInterrupt" and result.text.split().count("6") == 1
    facility.run("scancel", "1")
    wait_until(lambda: not facility.jobs(), "the job to end")
    assert nb.run("print(n > 5, job(), os.getcwd())") == f"True None {user.work}"


@pytest.mark.extended
def test_a_kernel_that_stops_in_a_job_resumes_and_a_restarted_one_does_not(facility, user):
    server = StockServer(user)
    nb = server.open("a.ipynb")
    assert nb.run(f"{GPU}{SETUP}\nprint(job())") == "1"
    server.stop()
    wait_until(lambda: not list(facility.pids()), "the job and the background server to end")
    server = StockServer(user)
    nb = server.open("a.ipynb")
    assert nb.run(f"{GPU}print(n, job())") == "5 2"
    server.api("POST", f"api/kernels/{nb.kid}/restart")
    nb.reconnect()
    assert nb.run("print('n' in dir())") == "False"
    wait_until(lambda: len(user.json("ps")) == 1, "the old kernel to stop")


@pytest.mark.extended
def test_vscode_follows_an_evicted_cell_and_a_lost_job(facility, user):
    VSCodeNotebook(user, "other.ipynb")  # the server has this one's environment
    user.env["PROJECT"] = "mine"
    window = VSCodeNotebook(user, "a.ipynb")
    window.run(SETUP)
    cell = window.start(LOOP)
    wait_until((user.work / "in-job-1").exists, "a step in job 1")
    facility.run("scancel", "--batch", "--signal=TERM", "1")
    window.wait_for(cell, "continues in another")
    wait_until((user.work / "in-job-2").exists, "a step in job 2")
    window.leave("close window")
    window = VSCodeNotebook(user, "a.ipynb")
    (user.work / "finish").touch()
    assert window.run("n = 0; print(job(), os.environ['PROJECT'])").endswith("2 mine")
    window.run("import reitos; reitos.savepoint()")
    facility.kill("gpu")
    assert window.run("print(n, job(), os.environ['PROJECT'])") == "0 None mine"


@pytest.mark.extended
@pytest.mark.parametrize(("value", "reason"), [("pbs", "pbs"), ("slurm --idle=soon", "not a duration"),
                                               ("slurm -- -C a|b", "quote special characters")])
def test_a_wrong_option_is_named_in_the_first_cell(user, value, reason):
    user.env["REITOS_WORKERS"] = value
    assert reason in VSCodeNotebook(user, "a.ipynb").run("pass")
