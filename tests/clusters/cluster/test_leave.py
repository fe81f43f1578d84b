"""Nodes that are told to end: kernels go to others, and nothing of them is left, whatever the others do."""

import contextlib
import signal
import time

import pytest
from clock import Clock
from cluster import Cluster
from cluster_api import notebook_at, read_until
from daemon import Daemon, signal_processes
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

SLEEPING = "import time; print('begun', flush=True); time.sleep(3600)"
STUBBORN = """import signal, time
for s in (signal.SIGINT, signal.SIGTERM): signal.signal(s, signal.SIG_IGN)
print('begun', flush=True)
while True: time.sleep(1)"""


def ended(d):
    """Wait for a clean exit that leaves no process behind."""
    assert d.process.wait(DEADLINE) == 0, d.log[-3000:]
    left = d.processes()
    assert not left, (left, d.log[-3000:])


def begin(nb, code):
    """Waits for its output: another node may still show the kernel as busy with the cell before."""
    msg_id = nb.c.execute_async(code)
    read_until(nb, msg_id, "stream")
    return msg_id


@pytest.mark.parametrize(("n", "apart"), [(2, 0), (2, 0.1), (3, 0), (3, 0.3)])
@pytest.mark.extended
def test_all_nodes_end_at_once(cluster, n, apart):
    """One kernel is idle, one works, and a third one's cell ignores what it is told."""
    c = cluster(n)
    books = [Notebook(c.nodes[i % n], f"{i}.ipynb") for i in range(4)]
    for nb in books:
        nb.run("x = 1")
    begin(books[0], SLEEPING)
    begin(books[1], STUBBORN)
    for d in c.nodes:
        d.process.send_signal(signal.SIGTERM)
        time.sleep(apart)
    for d in c.nodes:
        ended(d)


@pytest.mark.extended
def test_kernels_of_a_node_that_ends_go_on(cluster):
    """Idle ones with all that they had; one that works with what was saved, and its cell is reported."""
    c = cluster(3)
    a, b, _ = c.nodes
    idle, busy = notebook_at(c, a, b, "idle"), notebook_at(c, a, b, "busy")
    for nb in (idle, busy):
        nb.run("x = [1, 2]; y = x")
        nb.calm()
    running = begin(busy, SLEEPING)
    b.process.send_signal(signal.SIGTERM)
    assert idle.text("x.append(3); print(y)") == "[1, 2, 3]"
    ended(b)
    assert busy.collect(running).status == "error"
    assert busy.text("print(y is x, x)").endswith("True [1, 2]")


@pytest.mark.extended
def test_nobody_else_is_up(cluster):
    """The others are lost: it does not wait for them."""
    c = cluster(2)
    a, b = c.nodes
    nb = notebook_at(c, a, a)
    nb.run("x = 1")
    b.lose()
    a.process.send_signal(signal.SIGTERM)
    ended(a)


@pytest.mark.extended
def test_without_control_records(cluster):
    """etcd has ended before the nodes do."""
    c = cluster(2)
    books = [Notebook(d, f"{i}.ipynb") for i, d in enumerate(c.nodes)]
    for nb in books:
        nb.run("x = 1")
    c.etcd.kill(0)
    for d in c.nodes:
        d.process.send_signal(signal.SIGTERM)
    for d in c.nodes:
        ended(d)


@pytest.mark.extended
def test_asked_twice(cluster):
    """The second time it ends at once, cells included; not when it is asked twice within a moment."""
    c = cluster(2)
    a, b = c.nodes
    nb = notebook_at(c, a, b)
    nb.run("x = 1")
    begin(nb, STUBBORN)
    b.process.send_signal(signal.SIGTERM)
    wait_until(lambda: "stopping" in b.log, "the first signal to be handled")
    b.process.send_signal(signal.SIGTERM)
    time.sleep(5.1)  # a repeated SIGTERM is ignored for five seconds
    assert b.process.poll() is None, b.log[-3000:]
    b.process.send_signal(signal.SIGTERM)
    ended(b)
    assert b.log.count("terminating kernels immediately") == 1


# ---- one machine ----


@pytest.fixture
def alone():
    d = Daemon().start()
    yield d
    with contextlib.suppress(AssertionError):
        d.close()


def test_asked_until_it_has_ended(daemon_factory):
    """Whoever asks again in the last moment does not make it fail."""
    d = daemon_factory()
    while d.process.poll() is None:
        d.process.send_signal(signal.SIGTERM)
        time.sleep(0.0002)
    assert d.process.returncode == 0


def test_ctrl_c_twice(alone):
    nb = Notebook(alone, "a.ipynb")
    begin(nb, STUBBORN)
    alone.process.send_signal(signal.SIGINT)
    wait_until(lambda: "stopping" in alone.log, "the first signal to be handled")
    alone.process.send_signal(signal.SIGINT)
    ended(alone)
    assert "terminating kernels immediately" in alone.log


@pytest.mark.extended
def test_parent_of_kernels_that_does_not_answer(alone):
    """What does not end is ended: the shim stands still, and so do its kernels."""
    nb = Notebook(alone, "a.ipynb")
    nb.run("import subprocess; p = subprocess.Popen(['sleep', '1000'], start_new_session=True)")
    signal_processes(set(alone.processes()) - {alone.pid}, signal.SIGSTOP)
    alone.process.send_signal(signal.SIGTERM)
    ended(alone)
    assert "killing their processes" in alone.log


@pytest.mark.extended
def test_kernels_spread_when_a_node_comes(tmp_path):
    """Those that have been idle for a while."""
    clock = Clock(tmp_path)
    c = Cluster(2, env=clock.env)
    try:
        a, b = c.nodes
        a.start()
        books = [Notebook(a, f"{i}.ipynb") for i in range(4)]
        for i, nb in enumerate(books):
            nb.run(f"x = {i}")
        b.start()
        clock.later(20)
        at = "import os; print(os.environ['HOME'], x)"

        def counts():
            nodes = books[0].server.api("GET", "reitos/api/nodes").json()
            return [(n["load"] or {}).get("kernels") for n in nodes]

        wait_until(lambda: counts() == [3, 1])
        homes = [nb.text(at).split() for nb in books]
        assert [int(x) for _, x in homes] == list(range(4))
        assert sum(home == b.home for home, _ in homes) == 1
    finally:
        c.close()
