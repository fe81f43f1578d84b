"""The on-demand server and its workers, without etcd, on a mock Slurm. test_on_demand.py uses a real one."""

import json
import os
import shutil
import signal
from contextlib import closing

import pytest
from long_cells import CUES
from on_demand import Facility
from slurm_server import GPU, failure, wait_for_notice
from waiting import DEADLINE, assert_holds, scaled, wait_until

pytestmark = pytest.mark.timeout(300)

JOB = "__import__('os').environ.get('SLURM_JOB_ID')"
LOOP = GPU + """\
for i in range(8):
    done.append(os.environ['SLURM_JOB_ID'])
    save_if(i == 3)
    if i == 6 and done[-1] == '1':
        open('stuck', 'w').close(); time.sleep(600)
"""


@pytest.fixture
def facility():
    with closing(Facility()) as f:
        yield f


def lose_job_in_a_loop(facility, nb):
    nb.run(CUES + "\nimport os, time; done = []")
    request = nb.c.execute_async(LOOP)
    wait_until((facility.home / "stuck").exists, "the loop")
    wait_until(lambda: nb.log().get("autosaves"), "the savepoint")
    facility.kill("gpu")
    assert nb.collect(request).status == "error"


def test_state_travels_through_workers_and_the_mirror(facility):
    server = facility.serve("--", "--clusters=far")
    nb = server.open()
    nb.run("data = bytearray(b'a') * 3_000_000; seed = hash('a')")
    nb.run("%reitos tag early")
    nb.run("data = None")
    lose_job_in_a_loop(facility, nb)
    nb.run(GPU + "%reitos continue", timeout=DEADLINE)
    assert nb.text("print(*done, sep='')") == "11112222"
    assert "bytearray" in nb.text("%reitos log")
    nb.run("%reitos checkout early")
    assert nb.text(f"data[0] = 0; print(data.count(b'a'), {JOB})") == "2999999 2"
    nb.calm()
    server.flush()

    facility.kill("login")
    server = facility.serve("--", "--clusters=far", host="other")
    nb = server.open()
    result = nb.run(f"{GPU}print(data.count(b'a'), seed == hash('a'), {JOB})", timeout=DEADLINE)
    assert result.text == "2999999 True 3\n" and "may be older values" in nb.shown(result)
    server.stop()
    assert not facility.jobs() and not (facility.dir / "data.tar").exists()


def test_input_for_the_kernels_loop_does_not_fail_a_migration(facility):
    nb = facility.serve().open()
    nb.run("""
import time
class Waking:
    def __reduce__(self):  # each comparison meets input, as from a completion request
        get_ipython().kernel.io_loop.asyncio_loop.call_soon_threadsafe(int)
        time.sleep(0.1)
        return Waking, ()
rows = [Waking(), *({"n": n} for n in range(20_000))]
""")
    assert nb.run(f"{GPU}print(len(rows), {JOB})", timeout=DEADLINE).text == "20001 1\n"


@pytest.mark.extended
def test_a_job_waits_for_a_kernel_that_is_slow_to_leave(facility):
    (facility.slurm / "hold").touch()
    server = facility.serve("--idle", "2s")
    nb = server.open()
    pid = int(nb.text("import os; print(os.getpid())"))
    request = nb.c.execute_async(f"{GPU}print({JOB})")
    wait_for_notice(nb, "Waiting for Slurm job 1")
    os.kill(pid, signal.SIGSTOP)
    (facility.slurm / "hold").unlink()
    wait_for_notice(nb, "Migrating the kernel to slurm-1")
    assert_holds(lambda: facility.jobs() == ["1"], "the first job waits", 20)  # unused, it ends after 16 s
    os.kill(pid, signal.SIGCONT)
    assert nb.collect(request).text == "1\n"
    wait_until(lambda: not facility.jobs(), "the idle job to end")


@pytest.mark.extended
def test_a_slow_completion_does_not_fail_a_migration(facility):
    nb = facility.serve().open()
    nb.run("import time\nget_ipython().kernel.shell_handlers['complete_request'] = lambda *_: time.sleep(8)")
    nb.c.request("complete_request", {"code": "ti", "cursor_pos": 2})
    assert nb.run(f"{GPU}print({JOB})", timeout=DEADLINE).text == "1\n"


@pytest.mark.extended
@pytest.mark.parametrize(("default", "job"), [("500M", 2), ("62.50G", 1)])
def test_a_job_gets_enough_memory_for_its_kernel_and_no_less_than_the_default(facility, default, job):
    (facility.slurm / "hold").touch()
    nb = facility.serve(MOCK_SLURM_MEMORY=default).open()
    nb.run("data = bytearray(b'a') * (256 << 20)")
    nb.c.execute_async(GPU + "pass")
    wait_for_notice(nb, f"Waiting for Slurm job {job}")
    assert facility.jobs() == [str(job)]
    options = json.loads((facility.slurm / f"default/{job}/options").read_text())
    assert int(options["mem"].removesuffix("M")) > 1536 if job == 2 else "mem" not in options


def test_rejected_and_cancelled_jobs_fail_the_cell(facility):
    nb = facility.serve("--", "--clusters=far").open()
    (facility.slurm / "refusal").write_text("Invalid account")
    assert "Invalid account" in failure(nb, nb.c.execute_async(GPU + "pass"))
    (facility.slurm / "refusal").rename(facility.slurm / "hold")

    request = nb.c.execute_async(GPU + "pass")
    wait_for_notice(nb, "Waiting for Slurm job 1 .*reason: Resources")
    facility.run("scancel", "--clusters=far", "1")
    assert "job 1 was cancelled" in failure(nb, request)
    assert "no-requeue" in json.loads((facility.slurm / "far/1/options").read_text())

    nb.c.execute_async(GPU + "pass")
    wait_for_notice(nb, "Waiting for Slurm job 2")
    nb.server.api("POST", f"api/kernels/{nb.kid}/interrupt")
    wait_until(lambda: not facility.jobs(), "the job to be cancelled")


@pytest.mark.extended
@pytest.mark.parametrize("cancelled", [True, False], ids=["cancelled", "preempted"])
def test_a_running_job_takes_over_a_cell_unless_it_was_cancelled(facility, cancelled):
    server = facility.serve()
    nb = server.open()
    nb.run("import time")
    cell = nb.c.execute_async(f"{GPU}while {JOB} == '1':\n    open('started', 'w').close(); time.sleep(0.05)")
    wait_until((facility.home / "started").exists, "the loop")
    facility.run("sh", "-c", f"sbatch --output=2.log --comment={facility.dir} <{facility.dir}/on-demand.sh")
    wait_until(lambda: sum(node["up"] for node in server.api("GET", "reitos/api/nodes").json()) == 3, "job 2")
    if cancelled:
        facility.run("scancel", "1")
        assert "job 1 was cancelled" in failure(nb, cell)
    else:
        facility.run("scancel", "--batch", "--signal=TERM", "1")
        assert nb.collect(cell).status == "ok" and nb.text(f"print({JOB})") == "2"


@pytest.mark.extended
def test_losing_a_running_job_names_the_job_and_the_remedy(facility):
    nb = facility.serve().open()
    nb.run("n = 1")
    request, _ = nb.start_blocked(GPU + "pass")
    facility.kill("gpu")
    message = failure(nb, request)
    assert "GPU job slurm-1 was cancelled" in message and "how to continue" in message
    result = nb.run("print(n)")
    assert result.text == "1\n" and "The job ended" in nb.shown(result)


@pytest.mark.parametrize("trusts_server", [False, True])
def test_another_users_worker_is_refused(facility, trusts_server):
    server, other = facility.serve(), facility.folder("keys")
    facility.run("reitos", "cluster", "init", "--dir", other, "bob=127.0.0.1")
    facility.run("reitos", "--data", other, "cluster", "join", other / "bob.join")
    authority = (facility.dir if trusts_server else other) / "ca.crt"
    parts = (other / "cluster/node.key", other / "cluster/node.crt", authority)
    (other / "key").write_text("".join(part.read_text() for part in parts))
    (node,) = server.api("GET", "reitos/api/nodes").json()
    worker = facility.start("reitosd", f"--data={other}", "--listen=127.0.0.1:0", "--nodes=127.0.0.1:0",
                            f"--node-key={other}/key", f"--meta=node://server@{node['address']}?key={other}/key")
    wait_until(lambda: "cannot register this node" in worker.log.read_text(), "the worker to fail")
    wait_until(lambda: "rejected a node connection" in server.process.log.read_text(), "the refusal")
    assert len(server.api("GET", "reitos/api/nodes").json()) == 1


@pytest.mark.extended
def test_an_unreadable_savepoint_is_an_error(facility):
    server = facility.serve()
    lose_job_in_a_loop(facility, server.open())
    server.stop()
    for pack in (facility.dir / "mirror").glob("*.pack"):
        pack.unlink()
    shutil.rmtree(f"{server.data}/store")
    result = facility.serve().open().run("%reitos continue", status="error")
    assert "cannot be read" in str([message["content"] for message in result.messages])


@pytest.mark.extended
@pytest.mark.parametrize("standing", [0, 1])
def test_busy_jobs_of_a_killed_server_end_and_repeat_nothing(facility, standing):
    server = facility.serve("--idle", "10s")
    nb = server.open()
    nb.run("n = 1")
    nb.calm()
    nb.start_blocked(GPU + "print('ran', file=open('runs', 'a'), flush=True)")
    if standing:
        facility.run("reitos", "cluster", "up", "--slurm", "1")
        wait_until(lambda: sum(node["up"] for node in server.api("GET", "reitos/api/nodes").json()) == 3,
                   "the node")
    facility.kill("login")
    wait_until(lambda: not facility.jobs(), "the jobs to end", scaled(180))
    nb = facility.serve().open()
    result = nb.run(GPU + "print(n)", timeout=DEADLINE)
    assert result.text == "1\n" and "may be older values" in nb.shown(result)
    assert (facility.home / "runs").read_text() == "ran\n"


@pytest.mark.extended
@pytest.mark.parametrize("killed", [True, False], ids=["killed", "stopped"])
def test_a_standing_job_warns_of_older_values_as_the_server_does(facility, killed):
    server = facility.serve()
    for name in "early.ipynb", "late.ipynb":
        nb = server.open(name)
        nb.run("n = 1")
        nb.calm()
    server.flush()
    if killed:
        facility.kill("login")
    else:
        server.stop()
    server = facility.serve(host="other")
    early = server.open("early.ipynb")
    early.wait_queued()
    facility.run("reitos", "cluster", "up", "--slurm", "1")
    wait_until(lambda: sum(node["up"] for node in server.api("GET", "reitos/api/nodes").json()) == 2,
               "the node")
    drain = facility.start("reitos", "drain", REITOS_DATA=server.data)
    expected = "may be out of date" if killed else "is drained"
    wait_until(lambda: expected in drain.log.read_text(), "the report of the drain")
    for nb in server.open("late.ipynb"), early:
        result = nb.run(f"print(n, {JOB})", timeout=DEADLINE)
        assert result.text == "1 1\n"
        assert ("older values" in nb.shown(result)) == killed, nb.shown(result)
    assert drain.wait(DEADLINE) == 0


@pytest.mark.extended
def test_a_first_cell_that_requests_a_gpu_starts_clean(facility):
    cell = {"id": "c", "cell_type": "code", "metadata": {}, "outputs": [], "execution_count": None,
            "source": GPU + "print('n' in globals()); n = 1"}
    notebook = {"cells": [cell, cell | {"id": "d", "source": "n"}], "metadata": {}, "nbformat": 4,
                "nbformat_minor": 5}
    (facility.home / "a.ipynb").write_text(json.dumps(notebook))
    for _ in range(2):
        server = facility.serve()
        nb = server.open()
        result = nb.run(cell["source"], timeout=DEADLINE)
        assert result.text == "False\n"
        server.stop()
    assert "starts clean" in nb.shown(result)


@pytest.mark.extended
def test_a_stalled_server_loses_no_cell(facility):
    server = facility.serve()
    here, there = server.open(), server.open("b.ipynb")
    cells = {here: here.start_blocked("n = 1"), there: there.start_blocked(GPU + "n = 1")}
    pids = list(facility.pids("login"))
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    wait_until(lambda: "it does not respond" in (facility.dir / "slurm-1.log").read_text(), "the timeout")
    for pid in pids:
        os.kill(pid, signal.SIGCONT)
    for nb, (request, release) in cells.items():
        release()
        assert nb.collect(request).status == "ok"
        nb.run("n += 1")
        nb.calm()
    assert [nb.text(f"print(n, {JOB})") for nb in cells] == ["2 None", "2 1"]


@pytest.mark.extended
@pytest.mark.parametrize("killed", [False, True])
def test_a_host_with_an_old_data_folder_resumes_the_latest_state(facility, killed):
    for day, host in enumerate(["first", "second", "first", "first"]):
        server = facility.serve(host=host)
        nb = server.open()
        assert nb.text("print(globals().get('days', 0))") == str(day)
        nb.run(GPU * (day % 2) + f"days = {day + 1}", timeout=DEADLINE)
        assert len(server.api("GET", "api/sessions").json()) == 1
        if killed:
            nb.calm()
            server.flush()
            facility.kill()
        else:
            server.stop()
