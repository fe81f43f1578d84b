"""`reitos cluster up --slurm --on-demand` for unprivileged users, on Debian's Slurm and the CUDA doubles."""

import time
from datetime import datetime

import pytest
from cuda_double import ML_PYTHON
from hpc import Centre, UserServer, needs_slurm
from slurm_server import GPU, UP, failure, open_notebook, serving, wait_for_notice
from waiting import scaled, wait_until

pytestmark = [pytest.mark.extended, pytest.mark.timeout(600), needs_slurm]

NODE = "import os; print(os.environ.get('SLURMD_NODENAME', 'login'))"


@pytest.fixture
def centre():
    c = Centre("ada", "bob")
    try:
        c.slurm.start()
        yield c
    finally:
        c.close()


def occupy_gpus(centre):
    return [centre.slurm.ask("sbatch", "--parsable", "--gres=gpu:1", "--time=60", "--output=/dev/null",
                             "--wrap=sleep 3600") for _ in range(2)]


def test_two_users_run_gpu_cells_from_one_login_host(centre):
    """Neither chooses a port or a data folder, and their homes are on a network file system."""
    with serving(centre, "ada", "--idle", "10s") as ada, serving(centre, "bob", "--idle", "10s") as bob:
        assert ada.data.startswith(str(centre.disk("login")))
        books = {"ada": open_notebook(ada), "bob": open_notebook(bob)}
        for name, nb in books.items():
            assert nb.text(f"name = {name!r}\n{NODE}") == "login"
        assert not centre.slurm.jobs()
        cell = f"{GPU}import getpass, reitos\nname += '!'\nprint(name, getpass.getuser())\n{NODE}"
        requests = {name: nb.c.execute_async(cell) for name, nb in books.items()}
        said = {name: books[name].collect(request).text.split() for name, request in requests.items()}
        assert [words[:2] for words in said.values()] == [["ada!", "ada"], ["bob!", "bob"]]
        assert {words[2] for words in said.values()} <= {"g0", "g1"}
        assert open_notebook(ada, "other.ipynb").text(NODE) == "login"
        # Cells without a GPU do not keep the job.
        wait_until(lambda: books["ada"].text(NODE) == "login", "the kernel to return")
        wait_until(lambda: not centre.slurm.jobs(), "the jobs to end")
        assert [nb.text("print(name)") for nb in books.values()] == ["ada!", "bob!"]
        assert "another server uses" in centre.run("ada", *UP, rc=1)


def test_tensors_return_to_the_gpu_of_the_next_job(centre):
    with serving(centre, "ada", "--idle", "15s", "--explicit-requests", REITOS_PYTHON=ML_PYTHON) as server:
        nb = open_notebook(server)
        nb.run(f"{GPU}import torch\nsmall, large = torch.arange(4.).cuda(), torch.ones(1 << 20).cuda()\n"
               "host = torch.zeros(2)", timeout=scaled(180))
        wait_until(lambda: not centre.slurm.jobs(), "the job to end", scaled(180))
        r = nb.run("small[0] = 7; print(small.device, large.sum().item())", timeout=scaled(180))
        assert r.text == f"cpu {float(1 << 20)}\n" and "until a cell requests a GPU" in nb.shown(r)
        r = nb.run(f"{GPU}print(small.device, large.device, host.device, small.cpu().tolist())",
                   timeout=scaled(180))
        assert r.text == "cuda:0 cuda:0 cpu [7.0, 1.0, 2.0, 3.0]\n"


def test_a_pending_job_is_shown_and_can_be_cancelled(centre):
    others = occupy_gpus(centre)
    pending = r"Waiting for Slurm job (\d+) \(gpu=1; reason: Resources; estimated start: \d{4}-\d\d-\d\dT"
    with serving(centre, "ada", "--time", "30") as server:
        nb = open_notebook(server)
        nb.run("n = 1")
        request = nb.c.execute_async(f"{GPU}n += 1")
        job = wait_for_notice(nb, pending)[1]
        wait_until(lambda: nb.server.model(nb.kid)["execution_state"] == "busy", "the model to follow")
        centre.slurm.ask("scancel", job)
        assert f"Slurm job {job} was cancelled" in failure(nb, request)

        request = nb.c.execute_async(f"{GPU}n += 10")
        job = wait_for_notice(nb, r"Waiting for Slurm job (\d+)")[1]
        nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt")
        assert nb.collect(request).status == "aborted"
        wait_until(lambda: job not in centre.slurm.jobs(), "the unwanted job to be cancelled")

        request = nb.c.execute_async(f"{GPU}n += 100; print(n)")
        wait_for_notice(nb, "Waiting for Slurm job")
        time.sleep(16)  # longer than a cell waits for a node that nobody is starting
        centre.slurm.ask("scancel", *others)
        assert nb.collect(request).text == "101\n"
    assert not centre.slurm.jobs()


def test_jobs_that_cannot_run_the_cell_fail_it(centre):
    with serving(centre, "ada") as server:
        nb = open_notebook(server)
        error = failure(nb, nb.c.execute_async("%%reitos gpu=8\npass"))
        assert "cannot submit a Slurm job for gpu=8" in error and "configuration is not available" in error
        nb.run("import socket; s = socket.create_server(('127.0.0.1', 0))")
        assert "cannot migrate" in failure(nb, nb.c.execute_async(f"{GPU}pass"))
        nb.run("s.close(); del s")
        assert nb.text(GPU + NODE).startswith("g")
    with serving(centre, "bob", "--", "--gpus=1") as server:
        nb = open_notebook(server)
        assert "does not have gpu=2" in failure(nb, nb.c.execute_async("%%reitos gpu=2\npass"))
    with serving(centre, "bob", "--", "--export=ALL,REITOS_LOG_LEVEL=wrong") as server:
        nb = open_notebook(server)
        assert "ended before the cell ran (state FAILED" in failure(nb, nb.c.execute_async(f"{GPU}pass"))


def test_a_kernel_that_keeps_an_idle_job_says_why(centre):
    with serving(centre, "ada", "--idle", "5s") as server:
        nb = open_notebook(server)
        nb.run(f"{GPU}squares = (n * n for n in range(9) for _ in range(1)); first = next(squares)")
        wait_for_notice(nb, r"idle GPU job cannot end.*squares is not saved")
        (job,) = centre.slurm.jobs()
        assert nb.text("print(next(squares))") == "1"
        nb.run("del squares")
        wait_until(lambda: not centre.slurm.jobs(), "the job to end")
        assert nb.text(f"print(first)\n{NODE}").split() == ["0", "login"]
        log = centre.accounts.home("ada") / f"reitos-cluster/slurm-{job}.log"
        assert log.read_text().count("squares is not saved") == 1


def test_the_job_of_a_killed_server_releases_its_gpu(centre):
    with serving(centre, "ada", "--idle", "8s") as server:
        nb = open_notebook(server)
        nb.run(f"{GPU}n = 1")
        nb.calm()
        server.process.kill()
        server.process.wait()
        wait_until(lambda: not centre.slurm.jobs(), "the job to end")
    with serving(centre, "ada") as server:
        assert open_notebook(server).text("print(n)") == "1"


def test_a_server_in_a_cpu_job_resumes_on_another_node(centre):
    def submit(node):
        log = centre.accounts.home("ada") / f"{node}.log"
        log.unlink(missing_ok=True)
        job = centre.run("ada", "sbatch", "--parsable", f"--nodelist={node}", "--time=60", f"--output={log}",
                         "--signal=B:TERM@180", "--wrap", "exec " + " ".join(UP))
        return job, open_notebook(UserServer.from_log(centre, "ada", log))

    job, nb = submit("s0")
    assert nb.text(f"n = 1\n{NODE}") == "s0"
    assert nb.text(f"{GPU}n += 1\n{NODE}").startswith("g")
    centre.slurm.ask("scontrol", "update", f"JobId={job}", "TimeLimit=3")
    wait_until(lambda: not centre.slurm.jobs(), "both jobs to end", scaled(150))
    for node, expected in (("s1", 3), ("s0", 4)):  # the second has an outdated data folder
        job, nb = submit(node)
        assert nb.text(f"n += 1; print(n)\n{NODE}").split() == [str(expected), node]
        centre.slurm.ask("scancel", "--batch", "--signal=TERM", job)
        wait_until(lambda: not centre.slurm.jobs(), "the job to end")


def test_gpu_jobs_exist_for_at_most_half_of_a_bursty_session(centre):
    """The default --idle suits bursts of 10 minutes in every 50. This runs that 30 times faster."""
    burst, period, bursts = 20, 100, 2
    jobs = {}

    def run_for(seconds, cell):
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            nb.run(cell + "n += 1; time.sleep(2)")
            for line in centre.slurm.ask("squeue", "-h", "--states=all", "-o", "%A %T %S %e").splitlines():
                job, state, *times = line.split()
                if state == "COMPLETED":
                    start, end = map(datetime.fromisoformat, times)
                    jobs[job] = (end - start).total_seconds()

    with serving(centre, "ada", "--idle", "10s") as server:
        nb = open_notebook(server)
        nb.run("import time; n = 0")
        started = time.monotonic()
        for _ in range(bursts):
            nb.run(GPU + "pass")  # the wait for the job is not part of the burst
            run_for(burst, GPU)
            run_for(period - burst, "")
        total = time.monotonic() - started
        print(f"GPU jobs: {jobs} of {total:.0f} s")
        assert len(jobs) == bursts and not centre.slurm.jobs()
        assert sum(jobs.values()) <= total / 2


def test_standing_jobs_share_their_gpus_and_a_drained_server_waits_for_them(centre):
    with serving(centre, "ada") as server:
        centre.run("ada", "reitos", "drain", REITOS_DATA=server.data)
        nb = open_notebook(server)
        request = nb.c.execute_async(NODE)
        wait_for_notice(nb, "this one is drained")
        centre.run("ada", "reitos", "cluster", "up", "--slurm", "1", "--", "--gres=gpu:1")
        assert nb.collect(request).text.startswith("g")
        assert nb.text(f"{GPU}import reitos; print(len(reitos.devices()['devices']))") == "1"
        assert len(centre.slurm.jobs()) == 1


def test_a_job_with_a_short_limit_from_elsewhere_is_not_renewed(centre):
    """The limit is not an option of ours, so only the job can notice that it is below the notice."""
    with serving(centre, "ada"):
        said = centre.run("ada", "reitos", "cluster", "up", "--slurm", "1", "--renew", "--", "-t", "5")
        job = said.split()[2]
        wait_until(lambda: job not in centre.slurm.jobs(), "the job to end")
        assert not centre.slurm.jobs()
        log = centre.accounts.home("ada") / f"reitos-cluster/slurm-{job}.log"
        assert "must exceed --notice" in log.read_text()
