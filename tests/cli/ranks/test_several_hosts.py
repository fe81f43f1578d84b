"""Jobs on two hosts, each of which is a `reitos run` with a data folder of its own.

Most ranks here do without PyTorch and a launcher, and meet in a real TCPStore that the tests share.
"""

import json
import os
import shutil
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import fragile
import pytest
from cli import BUILD, PYTHON
from cuda_double import ML_PYTHON
from rank_jobs import DDP
from verification_lines import other_lines
from waiting import scaled, wait_until

sys.path.insert(0, str(BUILD / "python"))

from reitos.script.common import run_file
from reitos.script.common.launch import Job
from reitos.script.exchange.meeting import Absent, count_restarts
from reitos.script.exchange.store import LauncherStore

SERVER = '''
import socket, sys, torch.distributed as dist
listener = socket.create_server(("127.0.0.1", 0))
port = listener.getsockname()[1]
store = dist.TCPStore("127.0.0.1", port, is_master=True, master_listen_fd=listener.detach())
print(port, flush=True)
sys.stdin.read()
'''
SCRIPT = '''
import os, host_cues
rank, total = os.environ["RANK"], 0
for step in range(10):
    total += step
    with open("all.csv", "a") as shared, open(f"last{rank}", "w") as own:
        print(rank, step, total, file=shared)
        print(step, file=own)
    if scratch := os.environ.get("SCRATCH"):
        with open(f"{scratch}/log", "a") as private:
            print(rank, step, file=private)
    print("step", step, flush=True)
    host_cues.step(step)
host_cues.before_end()
'''
ROWS = sorted(f"{rank} {step} {sum(range(step + 1))}" for rank in range(2) for step in range(10))


@pytest.fixture(scope="module")
def port():
    with subprocess.Popen([ML_PYTHON, "-c", SERVER], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        yield int(server.stdout.readline())


def finish(processes):
    """Returns the notices of all hosts."""
    try:
        for process in processes:
            process.out, process.err = process.communicate(timeout=scaled(600))
            print(process.err)
    finally:
        for process in processes:
            process.kill()
    lines = [line for process in processes for line in other_lines(process.err.splitlines())]
    return [line for line in lines if line.startswith("reitos")]


class Hosts:
    """Each has its own link to the mirror, at MOUNT."""

    def __init__(self, job, port):
        self.job, self.port, self.attempts = job, port, 0
        self.mirror = job.home / "mirror"
        self.mirror.mkdir()
        self.prefixes = {}  # by rank: a command that starts its own
        self.has_own_folders = False
        shutil.copy(Path(__file__).parents[2] / "lib/host_cues.py", job.home / "site-packages")
        (job.work / "train.py").write_text(SCRIPT)

    def start(self, name, rank, size, has_mirror):
        mount = self.job.home / f"mount-{name}"
        if not mount.is_symlink():
            mount.symlink_to(self.mirror)
        env = dict(self.job.env, RANK=str(rank), WORLD_SIZE=str(size), LOCAL_RANK="0", LOCAL_WORLD_SIZE="1",
                   MASTER_ADDR="127.0.0.1", MASTER_PORT=str(self.port), TORCHELASTIC_USE_AGENT_STORE="True",
                   TORCHELASTIC_RESTART_COUNT=str(rank * self.attempts), ATTEMPT=str(self.attempts),
                   MOUNT=str(mount))
        mirror = mount if has_mirror == "mounted" else self.mirror if has_mirror else "none"
        folder = f"{name}.resume.d" if self.has_own_folders else "train.resume.d"
        return self.job.start("run", "--resume", "--data", self.job.home / name, "--mirror", mirror,
                              "-o", folder, "--", *self.prefixes.get(rank, ()), PYTHON, "train.py", env=env)

    def run(self, names, plan, has_mirror=True):
        """names: a letter for the host of each rank. Returns the exit codes."""
        self.attempts += 1
        (self.job.work / ".cache/plan.json").write_text(json.dumps(plan))
        first, *others = [self.start(name, rank, len(names), has_mirror) for rank, name in enumerate(names)]
        try:
            later = finish(others)
            (self.job.work / f".cache/{self.attempts}-exited").touch()
            self.notices = finish([first]) + later
        finally:
            first.kill()
        self.first_steps = [each.out.split()[1:2] for each in (first, *others)]
        return [each.returncode for each in (first, *others)]

    def assert_finished(self, first_step):
        assert self.first_steps == [[str(first_step)]] * 2
        assert sorted((self.job.work / "all.csv").read_text().splitlines()) == ROWS
        assert not list(self.job.work.glob("*.resume*"))


@pytest.fixture
def hosts(job, port):
    return Hosts(job, port)


def test_ranks_continue_on_new_hosts_after_a_stop_of_one_and_a_crash_of_all(hosts):
    assert hosts.run("ab", {1: "save", 3: "stop 1"}) == [-15, -15]
    assert len(hosts.notices) == 1 and "The same command continues" in hosts.notices[0]
    assert hosts.run("ca", {5: "save", 7: "crash"}) == [-9, -9]
    assert hosts.first_steps == [["4"]] * 2
    assert hosts.run("dd", {}) == [0, 0]
    hosts.assert_finished(6)
    notices = [line for line in hosts.notices if "by one launcher" not in line]  # its files are on a local disk
    assert [line.split()[1] for line in notices] == ["Continuing"]


@pytest.mark.extended
def test_ranks_continue_on_new_hosts_through_a_bucket(hosts, job, bucket):
    job.env |= bucket.env()
    hosts.mirror = bucket.url
    assert hosts.run("ab", {1: "save", 3: "stop 1"}) == [-15, -15]
    assert len(hosts.notices) == 1 and "The same command continues" in hosts.notices[0]
    assert hosts.run("cd", {}) == [0, 0]
    hosts.assert_finished(4)


def test_the_generation_before_stays_until_all_ranks_have_mirrored_a_newer_one(hosts):
    hosts.run("ab", {0: "save", 1: "unmount 1", 2: "save", 3: "save", 4: "save", 5: "stop 0"}, "mounted")
    assert any("The last savepoint has not reached the mirror" in line for line in hosts.notices)
    assert hosts.run("cd", {}) == [0, 0]
    hosts.assert_finished(1)


def test_without_a_mirror_the_job_is_warned_and_continues_only_in_place(hosts):
    hosts.run("ab", {1: "save", 2: "stop 0"}, has_mirror=False)
    assert sum("The hosts do not share a mirror" in line for line in hosts.notices) == 1
    hosts.job.env["REITOS_CONTINUE"] = "kept"
    assert hosts.run("ac", {}, has_mirror=False) == [2, 2]
    assert "the savepoint of rank 1 is missing. Give all hosts the same --mirror" in hosts.notices[0]
    assert hosts.run("abc", {}, has_mirror=False) == [2, 2, 2]
    assert "taken by 2 ranks, and this job has 3. To continue, start 2." in hosts.notices[0]
    assert hosts.run("ab", {}, has_mirror=False) == [0, 0]
    hosts.assert_finished(3)


@pytest.mark.parametrize(("failure", "step"), [("segfault * 1", "0"), ("raise 3 0", "3")])
def test_all_hosts_pass_over_a_savepoint_that_one_cannot_load(hosts, job, failure, step):
    job.env["REITOS_CONTINUE"] = "restore"
    fragile.install(job.home / "site-packages")
    (job.work / "train.py").write_text("import fragile\nthing = fragile.Fragile()" + SCRIPT.replace(
        "    total += step", "    total += step; thing.step = step"))
    hosts.run("ab", {1: "save", 2: "save", 3: "stop 0"})
    fragile.set_failure(job.work, failure)
    assert hosts.run("ab", {}) == [0, 0]
    assert hosts.first_steps == [[step], [step]]


def test_a_host_that_finishes_first_leaves_its_savepoints_to_the_last(hosts):
    assert hosts.run("ab", {4: "save", "late": 1}) == [1, 0]
    assert hosts.run("ba", {"late": 0}) == [0, 0]
    hosts.assert_finished(5)


@pytest.mark.extended
def test_a_generation_that_did_not_fit_the_mirror_does_not_count(hosts, job):
    job.env["REITOS_SPACE_BUDGET"] = "8M"
    (job.work / "train.py").write_text(SCRIPT.replace(
        "    total += step", "    total += step; large = os.urandom((24 << 20) * (step > 1) * int(rank))"))
    hosts.run("ab", {0: "save", 2: "stop 0"})
    assert any("has not reached the mirror: its state does not fit" in line for line in hosts.notices)
    assert hosts.run("cd", {}) == [0, 0]
    hosts.assert_finished(1)


@pytest.mark.extended
def test_hosts_with_their_own_job_folders_are_warned_and_start_over_if_swapped(hosts):
    hosts.has_own_folders = True
    hosts.run("ab", {1: "save", 2: "stop 0"})
    assert sum("The hosts do not share the job's folder" in line for line in hosts.notices) == 1
    assert hosts.run("ba", {}) == [0, 0]
    assert sum("the savepoint of ranks 0, 1 is missing" in line for line in hosts.notices) == 1


@pytest.mark.extended
def test_each_host_undoes_the_files_on_its_own_disk(hosts, job):
    """The hosts have their own names, and mount different folders at one path."""
    if subprocess.run(["unshare", "--mount", "--uts", "true"], check=False).returncode:
        pytest.skip("needs namespaces")
    job.env["SCRATCH"] = str(job.home / "scratch")
    for folder in "scratch", "disk0", "disk1":
        (job.home / folder).mkdir()
    for rank in range(2):
        setup = f'hostname host{rank} && mount --bind {job.home}/disk{rank} "$SCRATCH" && exec "$@"'
        hosts.prefixes[rank] = "unshare", "--mount", "--uts", "sh", "-c", setup, "sh"
    hosts.run("ab", {2: "save", 5: "crash"})
    assert hosts.run("ab", {}) == [0, 0]
    hosts.assert_finished(3)
    for rank in range(2):
        assert (job.home / f"disk{rank}/log").read_text() == "".join(f"{rank} {step}\n" for step in range(10))


def test_a_data_folder_on_the_network_leaves_the_job_running_with_a_notice(hosts, job):
    job.env.update(LD_PRELOAD=str(BUILD / "tests/network_fs.so"), NETWORK_FS=str(job.home))
    (job.work / "train.py").write_text("print('step 0')")
    assert hosts.run("aa", {}, has_mirror=False) == [0, 0] and hosts.first_steps == [["0"]] * 2
    assert "runs without savepoints: hosts cannot share a data folder" in hosts.notices[0]


def test_ranks_save_before_the_time_limit_and_after_a_long_iteration(hosts, job):
    job.env["SLURM_JOB_END_TIME"] = str(int(time.time()) + 3600)
    assert hosts.run("ab", {1: "limit 0", 3: "crash"}) == [-9, -9]
    assert hosts.run("ab", {4: "slow-stop 1"}) == [-15, -15]
    assert hosts.first_steps == [["2"]] * 2
    assert hosts.run("ab", {}) == [0, 0]
    hosts.assert_finished(5)


@pytest.mark.parametrize(("action", "code"),
                         [("killed", -9), pytest.param("fails", 1, marks=pytest.mark.extended)])
def test_sigterm_does_not_wait_for_a_rank_that_has_crashed(hosts, job, action, code):
    job.env["REITOS_STOP_TIMEOUT"] = "86400"
    assert hosts.run("ab", {1: f"{action} 1"}) == [-15, code]


def test_a_job_reports_each_cause_of_a_missing_savepoint_once(hosts):
    assert hosts.run("ab", {1: "complain"}) == [0, 0]
    notices = [line for line in hosts.notices if "no savepoint" in line.lower()]
    assert len(notices) == len(set(notices)) == 2


def test_a_launcher_can_tell_when_a_killed_rank_is_stored(job):
    (job.work / "train.py").write_text("print(flush=True); input()")
    path = str(job.work / "train.resume")
    with job.start("run", "train.py", "--resume", stdin=subprocess.PIPE) as run:
        run.stdout.readline()
        assert run_file.is_being_stored(path)
        run.kill()
    wait_until(lambda: not run_file.is_being_stored(path), "the store's exit")
    assert os.path.exists(path)


def test_a_roll_call_ignores_the_ranks_of_an_earlier_start(port):
    def call(rank, seconds):
        return count_restarts(LauncherStore("127.0.0.1", port), Job(rank, 2, 0, port, ""), "roll call", seconds)

    numbers = []
    for absent in 1, 0:
        with pytest.raises(Absent, match=f"rank {absent} "):
            call(1 - absent, 0.02)
        other = threading.Thread(target=lambda: numbers.append(call(1, 60)))
        other.start()
        numbers.append(call(0, 60))
        other.join()
    assert numbers[0] == numbers[1] < numbers[2] == numbers[3]


def test_a_store_with_another_protocol_is_not_used():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        def answer():
            with listener.accept()[0] as connection:
                connection.sendall(bytes(8))
                while connection.recv(4096):
                    pass

        server = threading.Thread(target=answer)
        server.start()
        with pytest.raises(OSError, match="another protocol"):
            LauncherStore(*listener.getsockname()).swap("key", b"", b"value")
        server.join()


def launch_twice(job, names, options):
    """Two torchruns. options(node) returns those of one."""
    job.env["FIRST_ATTEMPT"] = str(int(job.kills()[-1][0]) + 1 if job.kills() else 0)
    processes = [job.start("run", "--resume", "--data", job.home / name, "--mirror", job.home / "mirror", "--",
                           job.python, "-m", "torch.distributed.run", "--nnodes=2", *options(node), "train.py")
                 for node, name in enumerate(names)]
    return processes, finish(processes)


@pytest.mark.extended
def test_ddp_under_two_torchruns_continues_with_its_hosts_swapped(job):
    def options(node):
        return f"--node-rank={node}", "--master-addr=127.0.0.1", f"--master-port={job.port}"

    job.write("EPOCHS = 2" + DDP, [[["stop", rank, "step", 5] for rank in range(2)]])
    stopped, notices = launch_twice(job, "ab", options)
    assert len(notices) == 1 and "The same command continues" in notices[0]
    finished, notices = launch_twice(job, "ba", options)
    assert [each.returncode for each in finished] == [0, 0]
    notices = [line for line in notices if "by one launcher" not in line]  # its files are on a local disk
    assert len(notices) == 1 and "Continuing" in notices[0]
    assert "weights1" in job.results("run") and job.results("run") == job.results("plain")
    assert "".join(each.out for each in stopped + finished).count("step 4 of") == 2
    assert not list(job.work.glob("*.resume*"))


@pytest.mark.extended
def test_launchers_with_a_c10d_rendezvous_restart_after_a_rank_is_killed(job):
    def options(node):
        return (f"--nproc-per-node={1 + node}", "--rdzv-backend=c10d", f"--rdzv-endpoint=127.0.0.1:{job.port}",
                f"--rdzv-conf=is_host={node == 0}", "--local-addr=127.0.0.1", "--max-restarts=3")

    job.write("EPOCHS = 3" + DDP, [[["rank", 1, "step", 8]]])
    finished, _ = launch_twice(job, "ab", options)
    assert job.kills() and finished[0].returncode == 0
    job.assert_undisturbed(*finished)
