"""Nodes as jobs of a real Slurm, and one node that is always there, as on a login host."""

import subprocess
import time
from pathlib import Path

import pytest
from cluster import Cluster
from cluster_api import api
from daemon import BUILD
from live_notebook import Notebook
from slurm import Slurm, possible
from waiting import DEADLINE, scaled, wait_until

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(not possible(), reason="needs root, slurmctld, slurmd, slurm-client and munge"),
]


class Site:
    """`login` is the node that is always there; the others are jobs."""

    def __init__(self):
        self.slurm, self.cluster = Slurm(2), Cluster(1)
        self.login = self.cluster.nodes[0]
        self.login.env.update(self.slurm.env, REITOS_SPARES="0", TMPDIR=self.cluster.home)

    def start(self):
        self.slurm.start()
        self.cluster.start()
        return self

    def reitos(self, *words, rc=0, timeout=DEADLINE):
        p = subprocess.run([str(BUILD / "reitos"), "--data", self.login.data, "cluster", *words], text=True,
                           env=self.login.env, cwd=self.cluster.root, capture_output=True, timeout=timeout)
        assert p.returncode == rc, (p.returncode, p.stdout, p.stderr)
        return p.stdout + p.stderr

    def up(self, n, *words):
        """Adds n nodes, and gives their names when they are up."""
        said = self.reitos("up", "--slurm", str(n), "--dir", self.cluster.home, *words)
        names = [line.split()[1] for line in said.splitlines()[1:]]
        assert len(names) == n, said
        wait_until(lambda: set(names) <= set(self.nodes()))
        return names

    def nodes(self):
        """{name: what is known of it}, of those that are up."""
        return {n["name"]: n for n in api(self.login, "GET", "reitos/api/nodes") if n["up"]}

    def kernels(self):
        return {name: n["load"]["kernels"] for name, n in self.nodes().items()}

    def drain_login(self, on=True):
        """It is there for pages alone."""
        api(self.login, "POST", "reitos/api/nodes/n0/drain", {"on": on})

    def folders(self):
        """Those of the data of jobs."""
        return sorted(Path(self.cluster.home).glob("reitos-slurm-*"))

    def close(self):
        try:
            self.slurm.cancel()
        finally:
            for log in sorted(Path(self.cluster.home).glob("slurm-*.log")):
                print(log.read_text())  # shown when the test has failed
            try:
                self.cluster.close()
            finally:
                self.slurm.close()


@pytest.fixture
def site():
    s = Site()
    try:
        yield s.start()
    finally:
        s.close()


def test_a_notebook_counts_while_the_time_of_its_job_ends(site):
    """Another job follows, and the notebook goes on there: not a cell is lost, nor a value."""
    site.drain_login()
    (first,) = site.up(1, "--time", "2", "--notice", "55s", "--renew")
    nb = Notebook(site.login)
    assert site.kernels()[first] == 1
    nb.run("n = 0")
    count, began = 0, time.monotonic()
    while first in site.nodes():
        count += 1
        assert nb.text("n += 1\nprint(n)") == str(count)
        assert time.monotonic() - began < 120, site.slurm.log()
        time.sleep(0.05)
    print("cells", count, "after", round(time.monotonic() - began, 1))
    assert nb.text("print(n)") == str(count)
    (second,) = [name for name, kernels in site.kernels().items() if kernels]
    assert second != first and second.startswith("slurm-")
    wait_until(lambda: first.removeprefix("slurm-") not in site.slurm.jobs())
    nb.server.stop_kernel(nb.kid)


def test_slurm_variables_neither_override_options_nor_hide_jobs(site):
    site.login.env.update(SBATCH_TIMELIMIT="99", SBATCH_PARTITION="absent", SQUEUE_STATES="FAILED")
    site.up(1, "--time", "30", "--partition", "main", "--", "--job-name", "it's $HOME *")
    assert site.slurm.ask("squeue", "-h", "-o", "%l %j") == "30:00 it's $HOME *"
    site.reitos("down", "--slurm", "--dir", site.cluster.home)
    assert not site.slurm.jobs()


def test_idle_nodes_end_but_the_last_that_is_needed(site):
    site.drain_login()
    site.up(2, "--idle", "3s")
    nb = Notebook(site.login)
    nb.run("x = [1]; y = x")
    wait_until(lambda: len(site.slurm.jobs()) == 1)
    time.sleep(4)
    assert list(site.slurm.jobs().values()) == ["RUNNING"]
    assert nb.text("x.append(2); print(y)") == "[1, 2]"
    site.drain_login(False)
    wait_until(lambda: not site.slurm.jobs(), timeout=scaled(45))
    assert nb.text("x.append(3); print(y)") == "[1, 2, 3]"
    assert site.kernels() == {"n0": 1}


def test_down(site):
    """In order: also the kernel of a cell that runs leaves with all that it has, for a node that is there for
    pages when there is no other. Of notebooks without a kernel, that one has the versions."""
    site.up(3, "--", "--mem=0", "--job-name", "it's mine")
    site.drain_login()
    for i in range(4):
        nb = Notebook(site.login, f"closed{i}.ipynb")
        nb.run(f"n = {i}")
        nb.calm()
        nb.server.stop_kernel(nb.kid)
    nb = Notebook(site.login)
    nb.run("n = 7")
    running = nb.c.execute_async("import time; time.sleep(3); n += 1")
    site.reitos("down", "--slurm", "--dir", site.cluster.home)
    assert not site.slurm.jobs() and nb.collect(running).status == "ok" and nb.text("print(n)") == "8"
    for i in range(4):
        said = api(site.login, "GET", f"reitos/api/versions?what=verify&notebook=closed{i}.ipynb")
        assert said["names"] and not said["missing"], (i, said)
    wait_until(lambda: len(api(site.login, "GET", "reitos/api/nodes")) == 1)  # the others are forgotten
    assert "no such job" in site.reitos("down", "--slurm", "--dir", site.cluster.home, rc=1)


def test_job_that_is_killed_at_once(site):
    """Its data stay. The next job on that machine goes on with them, and removes them when others have all."""
    site.drain_login()
    (first,) = site.up(1)
    nb = Notebook(site.login)
    nb.run("x = [1]; y = x")
    nb.calm()
    [folder] = site.folders()
    site.slurm.kill(first.removeprefix("slurm-"))
    wait_until(lambda: not site.slurm.jobs())
    assert nb.text("x.append(2); print(y)") == "[1, 2]"
    assert site.folders() == [folder]
    site.up(1)
    assert site.folders() == [folder]
    site.reitos("down", "--slurm", "--dir", site.cluster.home)
    assert not site.folders() and nb.text("x.append(3); print(y)") == "[1, 2, 3]"
