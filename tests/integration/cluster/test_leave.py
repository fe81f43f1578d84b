"""Nodes that are told to end: kernels go to others, and nothing of them is left, whatever the others do."""

import contextlib
import os
import signal
import time

import pytest
from clock import Clock
from cluster import Cluster
from daemon import Daemon
from live_notebook import Notebook
from test_cluster import notebook_at

ENDS_WITHIN = 20  # seconds, as docs/cluster.md has it
STUBBORN = """import signal, time
for s in (signal.SIGINT, signal.SIGTERM): signal.signal(s, signal.SIG_IGN)
print('begun', flush=True)
while True: time.sleep(1)"""


def ended(d, since, within=ENDS_WITHIN):
    """It has ended cleanly, and nothing of it is left. How long that took."""
    assert d.process.wait(max(0.1, since + within - time.monotonic())) == 0, d.log[-3000:]
    took = time.monotonic() - since
    left = d.processes()
    assert not left, (left, d.log[-3000:])
    return took


def begin(nb, code):
    msg_id = nb.c.execute_async(code)
    nb.server.wait_state(nb.kid, "busy")
    return msg_id


@pytest.mark.parametrize(("n", "apart"), [(2, 0), (2, 0.1), (3, 0), (3, 0.3)])
def test_all_nodes_end_at_once(cluster, n, apart):
    """One kernel is idle, one works, and a third one's cell ignores what it is told."""
    c = cluster(n)
    books = [Notebook(c.nodes[i % n], f"{i}.ipynb") for i in range(4)]
    for nb in books:
        nb.run("x = 1")
    begin(books[0], "import time; time.sleep(100)")
    begin(books[1], STUBBORN)
    since = time.monotonic()
    for d in c.nodes:
        d.process.send_signal(signal.SIGTERM)
        time.sleep(apart)
    print("ended after", [round(ended(d, since), 1) for d in c.nodes])


def test_kernels_of_a_node_that_ends_go_on(cluster):
    """Idle ones with all that they had; one that works with what was saved, and its cell is reported."""
    c = cluster(3)
    a, b, _ = c.nodes
    idle, busy = notebook_at(c, a, b, "idle"), notebook_at(c, a, b, "busy")
    for nb in (idle, busy):
        nb.run("x = [1, 2]; y = x")
        nb.calm()
    running = begin(busy, "import time; time.sleep(100)")
    since = time.monotonic()
    b.process.send_signal(signal.SIGTERM)
    assert idle.text("x.append(3); print(y)") == "[1, 2, 3]" and time.monotonic() - since < 6
    took = ended(b, since)
    assert busy.collect(running).status == "error"
    assert busy.text("print(y is x, x)").endswith("True [1, 2]")
    print("ended after", round(took, 1), "with all after", round(time.monotonic() - since, 1))


def test_nobody_else_is_up(cluster):
    """The others are lost: it does not wait for them."""
    c = cluster(2)
    a, b = c.nodes
    nb = notebook_at(c, a, a)
    nb.run("x = 1")
    b.lose()
    since = time.monotonic()
    a.process.send_signal(signal.SIGTERM)
    assert ended(a, since) < 8


def test_without_control_records(cluster):
    """etcd has ended before the nodes do."""
    c = cluster(2)
    books = [Notebook(d, f"{i}.ipynb") for i, d in enumerate(c.nodes)]
    for nb in books:
        nb.run("x = 1")
    c.etcd.kill(0)
    since = time.monotonic()
    for d in c.nodes:
        d.process.send_signal(signal.SIGTERM)
    print("ended after", [round(ended(d, since), 1) for d in c.nodes])


def test_asked_twice(cluster):
    """The second time it ends at once, cells included; not when it is asked twice within a moment."""
    c = cluster(2)
    a, b = c.nodes
    nb = notebook_at(c, a, b)
    nb.run("x = 1")
    begin(nb, STUBBORN)
    b.process.send_signal(signal.SIGTERM)
    time.sleep(0.5)
    b.process.send_signal(signal.SIGTERM)
    time.sleep(5)
    assert b.process.poll() is None, b.log[-3000:]
    since = time.monotonic()
    b.process.send_signal(signal.SIGTERM)
    assert ended(b, since) < 3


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
    time.sleep(0.3)
    since = time.monotonic()
    alone.process.send_signal(signal.SIGINT)
    assert ended(alone, since) < 2


def test_parent_of_kernels_that_does_not_answer(alone):
    """What does not end is ended: the shim stands still, and so do its kernels."""
    nb = Notebook(alone, "a.ipynb")
    nb.run("import subprocess; p = subprocess.Popen(['sleep', '1000'], start_new_session=True)")
    for pid in alone.processes():
        if pid != alone.pid:
            os.kill(pid, signal.SIGSTOP)
    since = time.monotonic()
    alone.process.send_signal(signal.SIGTERM)
    assert ended(alone, since) < 12


def test_kernels_spread_when_a_node_comes(tmp_path):
    """Those that have been idle for a while."""
    clock = Clock(tmp_path)
    c = Cluster(2, env=clock.env)
    try:
        a, b = c.nodes
        a.start()
        books = [Notebook(a, f"{i}.ipynb") for i in range(6)]
        for i, nb in enumerate(books):
            nb.run(f"x = {i}")
        b.start()
        clock.later(20)
        at = "import os; print(os.environ['HOME'], x)"

        def counts():
            nodes = books[0].server.api("GET", "reitos/api/nodes").json()
            return [(n["load"] or {}).get("kernels") for n in nodes]

        c.until(lambda: counts() == [4, 2], timeout=60)
        homes = [nb.text(at).split() for nb in books]
        assert [int(x) for _, x in homes] == list(range(6))
        assert sum(home == b.home for home, _ in homes) == 2
    finally:
        c.close()
