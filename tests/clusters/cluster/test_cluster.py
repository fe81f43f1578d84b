"""Several nodes: each serves the kernels of all, and kernels outlive their node. With a real etcd."""

import base64
import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
import websocket
from blocking_cell import BlockingCell
from clock import Clock
from cluster import Cluster
from cluster_api import api, load_of, model_in_shim, move, node_of, notebook_at, read_until, runs_at
from daemon import BUILD, REPO, free_port, signal_processes
from jupyter_ws import Server
from live_notebook import Notebook
from side_effects import SideEffects
from waiting import DEADLINE, wait_until


@pytest.fixture(scope="module")
def three():
    """Nobody kills these."""
    c = Cluster(3, heartbeat_timeout=30000)
    try:
        yield c.start()
    finally:
        c.close()


def wait_for_heartbeat(node, seen_by):
    now_us = time.time() * 1e6
    wait_until(lambda: load_of(node, seen_by)["time"] > now_us, "a new heartbeat")


# ---- each node serves all ----


def test_any_node_serves_any_kernel(three):
    a, b, _ = three.nodes
    nb = notebook_at(three, a, b)
    nb.run("x = 1")
    nb.settle(1)
    for d in three.nodes:
        assert nb.kid in [k["id"] for k in api(d, "GET", "api/kernels")]
        assert nb.name in [s["path"] for s in api(d, "GET", "api/sessions")]
        assert api(d, "GET", f"api/kernels/{nb.kid}")["id"] == nb.kid
        assert api(d, "GET", f"reitos/api/kernels/{nb.kid}/versions")["head"]
    other = Notebook.__new__(Notebook)
    other.server = Server(b.url, b.token)
    other.c = other.server.connect(nb.kid)
    assert other.text("x += 1\nprint(x)") == "2" and nb.text("print(x)") == "2"
    api(a, "POST", f"api/kernels/{nb.kid}/restart")
    assert "NameError" in str(nb.run("x", status="error").messages)
    nb.server.stop_kernel(nb.kid)
    wait_until(lambda: nb.kid not in [k["id"] for k in api(three.nodes[2], "GET", "api/kernels")])


def test_logins_are_known_to_all_nodes_and_to_nobody_else(three):
    """A login at one node holds at another. Whoever reads etcd learns nothing from it."""
    a, b, _ = three.nodes
    r = requests.get(a.url + "lab", params={"token": a.token}, allow_redirects=False)
    headers = {"Host": f"127.0.0.1:{a.port}"}  # as through a load balancer
    assert requests.get(b.url + "api/status", headers=headers).status_code == 403
    headers["Cookie"] = "; ".join(f"{c.name}={c.value}" for c in r.cookies)
    assert requests.get(b.url + "api/status", headers=headers).ok
    r = requests.post(f"http://127.0.0.1:{three.etcd.client[0]}/v3/kv/range",
                      json={"key": base64.b64encode(b"reitos/login").decode()})
    [kv] = r.json()["kvs"]
    assert list(json.loads(base64.b64decode(kv["value"]))) == ["sealed"]


def test_outputs_reach_the_notebook_wherever_it_is_read(three):
    a, b, c = three.nodes
    nb = notebook_at(three, a, b, "out")
    nb.collect(nb.c.execute_async("print('done')", cell_id="c1"))
    nb.c.close()

    def text():
        cell = api(c, "GET", f"api/contents/{nb.name}")["content"]["cells"][1]
        return [o.get("text") for o in cell["outputs"]] == ["done\n"]

    wait_until(text)


def test_page_goes_to_another_node_in_mid_cell(three):
    """As through a load balancer: it goes on where it was, and is not told all of the cell again."""
    a, b, other = three.nodes
    nb = notebook_at(three, a, b, "goes")
    step = Path(a.home, "step")
    running = nb.c.execute_async(
        "import os, time\nfor i in range(3):\n"
        f"    while not os.path.exists(f'{step}{{i}}'): time.sleep(0.02)\n"
        "    print(i, end='', flush=True)")
    for i, (node, following) in enumerate(((a, other), (other, b), (b, None))):
        Path(f"{step}{i}").touch()
        assert read_until(nb, running, "stream")["text"] == str(i)
        if following:
            acknowledge_output(nb)
            wait_for_heartbeat(node, following)
            nb.c.drop()
            nb.c = Server(following.url, following.token).connect(nb.kid, session=nb.c.session)


def acknowledge_output(nb):
    """Answer the server's next ping, which carries the journal position, and wait until it has the answer."""
    def read_frames_until(opcode):
        while nb.c.ws.recv_data_frame(control_frame=True)[0] != opcode:
            pass

    read_frames_until(websocket.ABNF.OPCODE_PING)
    nb.c.ws.ping()
    read_frames_until(websocket.ABNF.OPCODE_PONG)


def test_nodes_are_listed(three):
    nodes = api(three.nodes[0], "GET", "reitos/api/nodes")
    assert [n["name"] for n in nodes][0] == "n0" and all(n["up"] for n in nodes) and len(nodes) == 3
    assert api(three.nodes[0], "POST", "reitos/api/nodes/nix/drain", {}, status=404)["message"]


def test_moves_with_its_state(three):
    a, b, c = three.nodes
    nb = notebook_at(three, a, b, "move")
    nb.run("import numpy as np\nx = np.arange(1 << 20); view = x[5:]")
    for i, node in enumerate(("n2", "n0", "n1")):
        move(c, nb, node)
        r = nb.run(f"view[0] = {i}; print(x[5], len(view))")
        assert r.text == f"{i} {(1 << 20) - 5}\n" and "migrated to another host" in nb.shown(r)
        assert node_of(three, nb) is three.nodes[int(node[1])]
    assert "no such node" in api(a, "POST", f"reitos/api/kernels/{nb.kid}/move", {"node": "n9"}, 503)["message"]


def test_moves_between_two_cells(three):
    """Also when the next one always waits already, or comes at once."""
    a, b, _ = three.nodes
    nb = notebook_at(three, a, b, "run-all")
    nb.run("import os, time; n = 0")
    # Only cells on the first node are slow, so the queue cannot run empty before the migration.
    code = f"n += 1; time.sleep(0.5 * (os.environ['HOME'] == '{b.home}')); print(n, os.environ['HOME'])"
    cells = [nb.c.execute_async(code) for _ in range(40)]
    move(a, nb, "n2")
    counts, homes = zip(*(nb.collect(m).text.split() for m in cells))
    assert list(map(int, counts)) == list(range(1, 41))
    assert homes[-1] == three.nodes[2].home


@pytest.mark.parametrize("last", ["reitosd", "reitos-shim"])
@pytest.mark.extended
def test_all_processes_of_a_node_are_told_to_end(cluster, last):
    """As Slurm does where it has cgroups, and systemd with KillMode=control-group. Idle kernels lose
    nothing."""
    c = cluster(2)
    a, b = c.nodes
    books = [notebook_at(c, a, b, f"all{i}") for i in range(2)]
    for nb in books:
        nb.run("n = 7; f = lambda: n")
        nb.calm()

    programs = {}
    for pid in b.processes():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            programs[pid] = os.path.basename(os.readlink(f"/proc/{pid}/exe"))
    signal_processes(sorted(programs, key=lambda pid: programs[pid] == last), signal.SIGTERM)
    for nb in books:
        assert nb.text("print(f())") == "7"
    assert b.process.wait(DEADLINE) == 0


def behind_nginx(c, folder):
    """Starts nginx as docs/administration/clusters.md has it. (process, URL)"""
    text = (REPO / "docs/administration/clusters.md").read_text().partition("```nginx\n")[2].partition("```")[0]
    port, nodes = free_port(), iter(c.nodes)
    text = re.sub(r"10\.0\.0\.\d:8888", lambda m: next(nodes).listen, text)
    text = text.replace("listen 443 ssl;", f"listen 127.0.0.1:{port};")
    temp = "".join(f"{kind}_temp_path {folder}/{kind};\n" for kind in (
        "client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (folder / "nginx.conf").write_text(f"daemon off; master_process off; pid {folder}/pid; error_log stderr;\n"
                                       f"events {{}}\nhttp {{\naccess_log off;\n{temp}{text} }}\n")
    return subprocess.Popen(["/usr/sbin/nginx", "-p", folder, "-c", folder / "nginx.conf"]), f"http://127.0.0.1:{port}/"


@pytest.mark.extended
def test_one_address_for_all(cluster, tmp_path):
    """Behind a load balancer it does not matter which node is lost: the page's own, or that of its kernel."""
    c = cluster(3)
    process, url = behind_nginx(c, tmp_path)
    try:
        wait_until(lambda: socket.socket().connect_ex(("127.0.0.1", int(url.split(":")[2][:-1]))) == 0)
        nb = Notebook.__new__(Notebook)
        nb.server = Server(url, c.nodes[0].token)
        nb.kid = nb.server.start_session("a.ipynb")["kernel"]["id"]
        nb.c = nb.server.connect(nb.kid)
        nb.run("x = [1]")
        nb.calm()
        for d in c.nodes[:2]:
            d.lose()
            nb.c = wait_until(lambda: connected(nb))
            assert nb.text("x.append(len(x) + 1); print(sum(x))") == str(sum(range(c.nodes.index(d) + 3)))
            nb.calm()
    finally:
        process.terminate()
        process.wait(DEADLINE)


def connected(nb):
    with contextlib.suppress(OSError, websocket.WebSocketException):
        return nb.server.connect(nb.kid)


# ---- a node is lost ----


def test_next_cell_answers_with_everything(cluster):
    c = cluster(3)
    a, b, _ = c.nodes
    nb = notebook_at(c, a, b)
    nb.run("import numpy as np\nx = np.arange(1 << 20); view = x[10:]; d = {'a': [1]}; alias = d")
    nb.run("d['a'].append(2); x[10] = -1")
    nb.calm()
    count = nb.log()["head"]
    b.lose()
    assert nb.text("print(view[0], np.shares_memory(x, view), alias is d, d)") == "-1 True True {'a': [1, 2]}"
    nb.calm()
    assert nb.log()["head"] > count and node_of(c, nb) is not b

    def kernel_counts():
        table = subprocess.run([str(BUILD / "reitos"), "--data", a.data, "nodes"], env=a.env,
                               capture_output=True, text=True, timeout=DEADLINE, check=True).stdout
        return sorted((row[1], row[3]) for row in map(str.split, table.splitlines()[1:]))

    wait_until(lambda: kernel_counts() == [("down", "-"), ("up", "0"), ("up", "1")], "the list of nodes")


def test_running_cell_is_reported_and_the_rest_waits_or_is_aborted(cluster):
    c = cluster(2)
    a, b = c.nodes
    nb = notebook_at(c, a, b)
    nb.run("x = 5")
    nb.calm()
    running = nb.c.execute_async("import time; print('begun'); time.sleep(3600)")
    queued = nb.c.execute_async("x = 6")
    read_until(nb, running, "stream")
    b.lose()
    r = nb.collect(running)
    assert r.status == "error" and "its node n1 is gone" in str(r.messages), r.messages
    assert nb.collect(queued).status == "aborted"
    r = nb.run("print(x)")
    assert r.text == "5\n" and "not saved. Run" in nb.shown(r) and "time.sleep(3600)" in nb.shown(r)
    assert "host was lost" in nb.shown(r)


@pytest.mark.extended
def test_queued_cell_fails_if_the_target_of_a_migration_does_not_answer(cluster, tmp_path):
    """The target may have started the kernel, and may get the cell from another gateway."""
    c = cluster(3, heartbeat_timeout=10000)  # the third node takes the replica
    a, b, _ = c.nodes
    nb = notebook_at(c, a, a)
    effects = SideEffects(tmp_path / "effects")
    running = BlockingCell(nb, "x = 5")
    queued = nb.c.execute_async(effects.new())
    wait_until(lambda: model_in_shim(a)["waiting"], "the cell to be queued")
    with ThreadPoolExecutor() as pool:
        moved = pool.submit(nb.server.api, "POST", f"reitos/api/kernels/{nb.kid}/move", {"node": "n1"})
        wait_until(lambda: model_in_shim(a)["leaves"], "the migration to begin")
        with b.halted():
            assert running.finish().status == "ok"
            assert moved.result().json()["message"].startswith("n1: "), moved.result().text
            assert nb.collect(queued).reply["ename"] == "NodeFailed"
            assert nb.text("print(x)") == "5" and effects.counts() == [0]


@pytest.mark.extended
def test_silent_node_comes_back(cluster):
    """It was only slow: its kernel runs elsewhere now, and it ends its own."""
    c = cluster(3)
    a, b, _ = c.nodes
    nb = notebook_at(c, a, b)
    nb.run("x = [1]")
    nb.calm()
    old = nb.pid()
    frozen = [p for p in b.processes() if p != old]
    signal_processes(frozen, signal.SIGSTOP)
    try:
        assert nb.text("x.append(2)\nprint(x)") == "[1, 2]"
    finally:
        signal_processes(frozen, signal.SIGCONT)
    wait_until(lambda: not os.path.exists(f"/proc/{old}"))
    for d in c.nodes:
        wait_until(lambda d=d: len([k for k in api(d, "GET", "api/kernels") if k["id"] == nb.kid]) == 1)
    assert nb.text("x.append(3)\nprint(x)") == "[1, 2, 3]"


@pytest.mark.extended
def test_lost_node_comes_back_with_what_it_had(cluster):
    """Others have its kernels by then. One was stopped there, and does not come back; one has written over an
    output, which is not undone; and a notebook has another name."""
    c = cluster(3)
    a, b, other = c.nodes
    stopped, works, renamed = books = [notebook_at(c, a, b, name) for name in ("stopped", "works", "renamed")]
    for nb in books:
        nb.collect(nb.c.execute_async("x = [1]; print('old')", cell_id="c1"))
        nb.calm()
    b.lose()
    for nb in books:
        nb.collect(nb.c.execute_async("x.append(2); print('new')", cell_id="c1"))
        nb.c.close()
    api(a, "DELETE", f"api/kernels/{stopped.kid}", status=204)
    api(a, "PATCH", "api/contents/renamed.ipynb", {"path": "name.ipynb"})
    api(a, "PATCH", f"api/sessions/{renamed.session['id']}", {"path": "name.ipynb"})

    def shown(name):
        cell = api(other, "GET", f"api/contents/{name}")["content"]["cells"][1]
        return [o["text"] for o in cell["outputs"] if "text" in o]

    wait_until(lambda: shown("works.ipynb") == ["new\n"])
    b.start()
    wait_until(lambda: all(c.up(d) == 3 for d in c.nodes))
    time.sleep(2)  # what is wrong is seen only after a while
    for d in c.nodes:
        assert {s["path"]: s["kernel"]["id"] for s in api(d, "GET", "api/sessions")} == {
            "works.ipynb": works.kid, "name.ipynb": renamed.kid}
    assert shown("works.ipynb") == shown("name.ipynb") == ["new\n"]
    works.c = works.server.connect(works.kid)
    assert works.text("print(x)") == "[1, 2]"


@pytest.mark.extended
def test_power_cut(cluster):
    """All nodes and etcd are gone at once, and come back at once. So do all kernels, with what was durable; the
    cell that ran is reported."""
    c = cluster(3)
    idle, busy = (notebook_at(c, d, d, name) for d, name in zip(c.nodes, ("idle", "busy")))
    for nb in (idle, busy):
        nb.run("x = [1]; y = x")
        nb.calm()
    lost = busy.c.execute_async("x.append('lost'); print('begun', flush=True); import time; time.sleep(3600)")
    read_until(busy, lost, "stream")
    c.etcd.kill(0)
    for pid in [pid for d in c.nodes for pid in d.processes()]:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    c.etcd.members[0] = c.etcd.start(0)
    for d in c.nodes:
        d.process.wait()
        d.start()
    for nb in (idle, busy):
        for d in c.nodes:
            wait_until(lambda d=d, nb=nb: [k["execution_state"] for k in api(d, "GET", "api/kernels")
                                        if k["id"] == nb.kid] == ["idle"])
        nb.c = nb.server.connect(nb.kid)
        r = nb.run("x.append(2); print(y)")
        assert r.text == "[1, 2]\n" and ("not saved. Run" in nb.shown(r)) == (nb is busy)


@pytest.mark.parametrize("rounds", [1, 3])
@pytest.mark.extended
def test_cell_at_a_node_that_stood_still(cluster, rounds):
    """The page and the kernel are at a node that stalls until another one has taken the kernel over,
    and a cell sent at once is not run by the old process, whose state is lost."""
    c = cluster(3)
    a = c.nodes[0]
    nb = notebook_at(c, a, a, "stood")
    nb.run("n = 0")
    for i in range(1, rounds + 1):
        nb.calm()
        with a.halted():
            wait_until(lambda: any(nb.kid in runs_at(d) for d in c.nodes[1:]), "failover")
        r = nb.c.execute("n += 1; print(n)")
        ran = r.status == "ok"
        assert not ran or r.text.endswith(f"{i}\n"), r.messages
        if not ran:
            nb.run("n += 1")
        assert nb.text("print(n)") == str(i)
        c.wait_all_up()
        move(a, nb, "n0")


@pytest.mark.extended
def test_stalled_node_keeps_a_reserved_kernel_paused_for_a_while(cluster):
    """The other nodes' shims stand still, so the one that has reserved the kernel cannot start it."""
    c = cluster(3)
    a = c.nodes[0]
    nb = notebook_at(c, a, a, "reserved")
    nb.run("n = 1")
    nb.calm()

    def is_reserved():
        key = base64.b64encode(f"reitos/kernel/{nb.kid}".encode()).decode()
        reply = requests.post(f"http://127.0.0.1:{c.etcd.client[0]}/v3/kv/range", json={"key": key},
                              timeout=DEADLINE)
        return "taker" in json.loads(base64.b64decode(reply.json()["kvs"][0]["value"]))

    slow = [pid for node in c.nodes[1:] for pid in node.processes() if pid != node.pid]
    signal_processes(slow, signal.SIGSTOP)
    try:
        with a.halted():
            wait_until(is_reserved, "the reservation")
            earlier_log, continued_at = a.log, time.monotonic()
        wait_until(lambda: "resuming kernels" in a.log.removeprefix(earlier_log), "the end of the pause")
        assert time.monotonic() - continued_at >= 3
    finally:
        signal_processes(slow, signal.SIGCONT)


@pytest.mark.extended
def test_cell_that_began_in_the_superseded_process_is_answered(cluster):
    """The stalled node resumes its kernel while the other one is still starting its own."""
    c = cluster(3)
    a = c.nodes[0]
    nb = notebook_at(c, a, a, "superseded")
    pid = nb.text("import os, time; n = 0; print(os.getpid())")
    nb.calm()
    with a.halted():
        request = nb.c.execute_async(f"n += 1\nwhile os.getpid() == {pid}: time.sleep(0.01)")
        wait_until(lambda: any(nb.kid in runs_at(d) for d in c.nodes[1:]), "failover")
    status = nb.collect(request).status
    assert nb.text("print(n)").endswith("1" if status == "ok" else "0")


@pytest.mark.extended
def test_kernel_without_versions_is_taken_over_once(cluster):
    """No cell has run. The first of those that may have it is slow to start it, so that the second one's turn
    comes, too."""
    c = cluster(3)
    a, b, other = c.nodes
    page = Server(a.url, a.token)
    while len(kids := runs_at(b)) < 3:
        page.start_kernel()
    for d in (a, other):
        wait_until(lambda d=d: set(kids) <= {k["id"] for k in api(d, "GET", "api/kernels")})
    slow = [p for d in (a, other) for p in d.processes() if p != d.pid]
    b.lose()
    signal_processes(slow, signal.SIGSTOP)
    time.sleep(5)  # the length of the fault: more than RULES_SECOND_US
    signal_processes(slow, signal.SIGCONT)
    wait_until(lambda: all(kid in runs_at(a) + runs_at(other) for kid in kids))
    time.sleep(1)
    for kid in kids:
        assert (kid in runs_at(a)) + (kid in runs_at(other)) == 1, (a.log[-3000:], other.log[-3000:])
        assert page.connect(kid).execute("x = 1; print(x)").text.endswith("1\n")


def test_node_that_is_gone_for_good_is_removed(cluster):
    """It is refused while it is up. Afterwards nobody counts it; and it may come back."""
    c = cluster(3)
    a, b, other = c.nodes
    assert "is up" in api(a, "DELETE", "reitos/api/nodes/n1", status=409)["message"]
    assert "no node" in api(a, "DELETE", "reitos/api/nodes/nix", status=404)["message"]
    b.lose()
    command = [str(BUILD / "reitos"), "--data", a.data, "cluster", "remove", "n1"]
    wait_until(lambda: subprocess.run(command, env=a.env).returncode == 0)  # once both of the others miss it
    for d in (a, other):
        wait_until(lambda d=d: [n["name"] for n in api(d, "GET", "reitos/api/nodes")[1:]] == [
            "n2" if d is a else "n0"])
    b.start()
    wait_until(lambda: all(c.up(d) == 3 for d in c.nodes))


@pytest.mark.extended
def test_copies_go_to_another_zone(cluster):
    """Four nodes in two racks: what a version needs is in the other one, whichever nodes an id would choose."""
    c = cluster(4, each=[{"node_zone": zone} for zone in ("left", "left", "left", "right")])
    a, b, _, far = c.nodes
    assert [n["zone"] for n in api(a, "GET", "reitos/api/nodes")] == ["left", "left", "left", "right"]
    books = [notebook_at(c, a, b, f"zone{i}-") for i in range(3)]
    for i, nb in enumerate(books):
        nb.run(f"import random; x = random.Random({i}).randbytes(1 << 20)")
        nb.calm()

    def chunks():
        return api(far, "GET", "reitos/api/store")["plain"]

    wait_until(lambda: chunks() > 3 << 20)


@pytest.mark.extended
def test_copies_leave_room_on_the_network(cluster):
    """24 MB at 12 MB a second. The check is a lower bound, which load cannot break."""
    c = cluster(2, copy_rate=12)
    nb = notebook_at(c, *c.nodes)
    nb.run("import random")
    nb.calm()
    began = time.monotonic()
    nb.run("x = random.Random(1).randbytes(24_000_000)")
    nb.calm()
    assert time.monotonic() - began > 1.5


def test_drain(cluster):
    c = cluster(2)
    a, b = c.nodes
    books = [notebook_at(c, a, b, name) for name in ("p", "q")]
    for i, nb in enumerate(books):
        nb.run(f"x = {i}")
    api(a, "POST", "reitos/api/nodes/n1/drain", {})
    wait_until(lambda: not api(a, "GET", "reitos/api/nodes")[1]["load"]["kernels"])
    for i, nb in enumerate(books):
        assert nb.text("print(x)") == str(i) and node_of(c, nb) is a
    assert node_of(c, Notebook(a, "new.ipynb")) is a
    last = subprocess.run([str(BUILD / "reitos"), "--data", a.data, "drain", "--deadline", "1"], env=a.env,
                          capture_output=True, text=True, timeout=DEADLINE)
    assert last.returncode and "no other node accepts kernels" in last.stderr, last
    api(a, "POST", "reitos/api/nodes/n1/drain", {"on": False})


@pytest.mark.parametrize("downtime", [0, 2.5])  # > heartbeat timeout
@pytest.mark.extended
def test_daemon_that_is_restarted_keeps_its_kernels(cluster, downtime):
    """Killed, or ended for an upgrade: its kernels and the cell that runs there go on, and no other node takes
    them. The page is at another node."""
    c = cluster(3)
    a, b, _ = c.nodes
    nb = notebook_at(c, a, b)
    nb.run("import time; n = 0")
    old = nb.pid()
    for end in (signal.SIGKILL, signal.SIGUSR1, signal.SIGKILL):
        running = BlockingCell(nb, after="n += 1")
        os.kill(b.pid, end)
        b.process.wait()
        time.sleep(downtime)
        b.start()
        assert running.finish().status == "ok"
        assert nb.pid() == old
    assert nb.text("print(n)") == "3"
    nb.calm()
    assert "taking over" not in a.log + c.nodes[2].log


def test_without_etcd_cells_go_on(cluster):
    c = cluster(2)
    nb = Notebook(c.nodes[0], "a.ipynb")
    nb.run("x = 1")
    nb.calm()
    c.etcd.kill(0)
    assert nb.text("x += 1\nprint(x)") == "2"
    assert "metadata store" in nb.refused()
    [here] = [n for n in api(c.nodes[0], "GET", "reitos/api/nodes") if n["name"] == "n0"]
    assert here["reason"].startswith("etcd: ")
    c.etcd.members[0] = c.etcd.start(0)
    nb.run("x += 1")
    nb.calm()
    assert nb.text("print(x)") == "3"


@pytest.mark.extended
def test_control_records_from_a_backup(cluster, tmp_path):
    """Versions that are newer than it are gone from the log. Kernels have all that they had, and nodes hear of
    each other, though etcd counts its changes from an earlier number again."""
    c = cluster(3)
    a, _, other = c.nodes
    other.stop()
    api(a, "DELETE", "reitos/api/nodes/n2")
    nb = Notebook(a)
    nb.run("x = [1]")
    nb.calm()
    c.etcd.kill(0)
    shutil.copytree(f"{c.etcd.home}/0", tmp_path / "backup")
    c.etcd.members[0] = c.etcd.start(0)
    for i in range(2, 6):
        nb.run(f"x.append({i})")
        nb.calm()
    c.etcd.kill(0)
    shutil.rmtree(f"{c.etcd.home}/0")
    shutil.copytree(tmp_path / "backup", f"{c.etcd.home}/0")
    c.etcd.members[0] = c.etcd.start(0)
    wait_until(lambda: "reason" not in api(a, "GET", "reitos/api/nodes")[0])
    other.start()
    wait_until(lambda: all(c.up(d) == 3 for d in c.nodes))
    assert nb.text("x.append(6); print(x)") == "[1, 2, 3, 4, 5, 6]"
    nb.calm()
    nb.kill(nb.pid())
    assert nb.text("print(x)") == "[1, 2, 3, 4, 5, 6]"


def test_expired_certificate(tmp_path):
    """Both ends say what is wrong, and do not fill their logs with it."""
    c = Cluster(2)
    a, b = c.nodes
    try:
        keys = Path(c.keys["n1"])
        key, own = re.findall("-----BEGIN.*?-----END[^\n]*\n", keys.read_text(), re.DOTALL)[:2]
        (tmp_path / "key").write_text(key)
        (tmp_path / "own").write_text(own)
        for words in ("-x509toreq -in own -signkey key -out request",
                      f"-req -in request -CA {c.home}/ca.crt -CAkey {c.home}/ca.key -days -1 -out expired"):
            subprocess.run(["openssl", "x509", *words.split()], check=True, cwd=tmp_path, capture_output=True)
        keys.write_text(keys.read_text().replace(own, (tmp_path / "expired").read_text()))
        a.start()
        b.start()
        wait_until(lambda: any("certificate has expired" in peer["reason"]
                            for peer in api(a, "GET", "reitos/api/nodes")[1:]))
        time.sleep(1)  # several more connection attempts, which must not be logged
        assert "this node's certificate has expired" in b.log
        assert a.log.count("certificate has expired") == 1
    finally:
        c.close()


@pytest.mark.extended
def test_node_with_a_full_disk_gets_no_kernels():
    """Though it has fewer. What it had goes on there."""
    c = Cluster(2)
    a, b = c.nodes
    os.makedirs(b.data)
    if os.geteuid() or os.system(f"mount -t tmpfs -o size=40m tmpfs {b.data} 2>/dev/null") != 0:
        c.close()
        pytest.skip("mount is not permitted")
    try:
        c.start()
        old = notebook_at(c, a, b, "old")
        ballast = f"{b.data}/ballast"
        disk = os.statvfs(b.data)
        subprocess.run(["fallocate", "-l", str(disk.f_bavail * disk.f_frsize - (1 << 20)), ballast], check=True)
        wait_until(lambda: "full" in api(a, "GET", "reitos/api/nodes")[1].get("reason", ""))
        assert all(node_of(c, Notebook(page, f"{i}.ipynb")) is a for i, page in enumerate((a, b, a, b)))
        assert node_of(c, old) is b
        os.unlink(ballast)
        wait_until(lambda: "reason" not in api(a, "GET", "reitos/api/nodes")[1])
        assert node_of(c, Notebook(a, "new.ipynb")) is b
    finally:
        c.close()
        os.system(f"umount -l {b.data} 2>/dev/null")
        shutil.rmtree(b.home, ignore_errors=True)


@pytest.mark.extended
def test_wrong_clock_makes_nothing_old(cluster, tmp_path):
    """What was saved a moment ago is not two months old for the node that believes so."""
    clock = Clock(tmp_path, 60 * 86400)
    c = cluster(2, each=[{}, {"env": clock.env}])
    a, b = c.nodes
    nb = notebook_at(c, a, a)
    nb.run("x = 1")
    nb.calm()
    nb.server.stop_kernel(nb.kid)
    api(a, "DELETE", f"api/contents/{nb.name}", status=204)
    assert api(b, "POST", "reitos/api/store/gc", {})["dropped"] == 0
    assert "ahead" in api(a, "GET", "reitos/api/nodes")[1]["reason"]


@pytest.mark.extended
def test_daemon_that_begins_without_etcd_keeps_state(cluster):
    """Its kernel has outlived the daemon before. What it does meanwhile is not called durable, and is saved
    when the records are there again."""
    c = cluster(1)
    [d] = c.nodes
    nb = Notebook(d)
    nb.run("x = 1")
    nb.calm()
    count = nb.log()["head"]
    c.etcd.kill(0)
    d.kill()
    d.start()
    nb.c = nb.server.connect(nb.kid)
    nb.run("x = 2")
    end = time.monotonic() + 10  # until the records have been given up
    while time.monotonic() < end:
        assert "On disk as version" not in nb.text("%reitos status")
        time.sleep(0.5)
    c.etcd.members[0] = c.etcd.start(0)
    nb.calm()
    assert nb.log()["head"] > count


def test_cell_runs_where_its_devices_are(cluster):
    """Two nodes with one simulated device each. A cell that would wait at one runs at the other, with the
    state of its kernel."""
    c = cluster(2, simulated_devices=1)
    a, b = c.nodes
    first, second = notebook_at(c, a, b, "first"), notebook_at(c, a, b, "second")
    second.run("x = [1]")
    running = BlockingCell(first, "%%reitos gpu=1")
    r = second.run("%%reitos gpu=1\nimport os, reitos; x.append(2)\nprint(x, reitos.devices()['devices'], "
                   "os.environ['HOME'])")
    assert r.text.startswith("[1, 2] ['sim:0']") and a.home in r.text, r.text
    assert running.finish().status == "ok"


@pytest.mark.extended
def test_cell_that_a_node_has_nothing_for_runs_elsewhere(cluster):
    """Only one node has a device. A cell that waits for it is moved to the other one with its kernel: it
    runs once, and not there. So does one that was sent to a kernel there in the first place."""
    c = cluster(2, each=[{}, {"simulated_devices": 1}])
    a, b = c.nodes
    first, second = notebook_at(c, a, b, "first"), notebook_at(c, a, b, "second")
    second.run("x = []")
    running = BlockingCell(first, "%%reitos gpu=1")
    waits = second.c.execute_async("%%reitos gpu=1\nimport os; x.append(1); print(x, os.environ['HOME'])")
    read_until(second, waits, "display_data")  # its position in the queue
    move(a, second, "n0")
    assert running.finish().status == "ok"
    r = second.collect(waits)
    assert r.status == "ok" and r.text.startswith("[1]") and b.home in r.text, r.messages
    move(a, second, "n0")
    r = second.run("%%reitos gpu=1\nx.append(2); print(x, os.environ['HOME'])")
    assert r.text.startswith("[1, 2]") and b.home in r.text, r.messages
    r = second.run("%%reitos gpu=2\nx.append(3)", status="error")
    assert r.reply["ename"] == "NoDevices"


@pytest.mark.extended
def test_state_is_copied_again_when_a_copy_is_lost(cluster):
    """An idle kernel: two of the four nodes have a copy. They are lost one after the other."""
    c = cluster(4, log_level="debug")
    a, b, *_ = c.nodes
    nb = notebook_at(c, a, b)
    nb.run("x = 'kept'")
    nb.calm()
    for d in c.nodes[2:]:
        d.lose()
    wait_until(lambda: "finished replicating" in b.log.rpartition("node is down")[2]
               and b.log.count("node is down") >= 2, "replication after both failures")
    b.lose()
    assert nb.text("print(x)") == "kept" and node_of(c, nb) is a


@pytest.mark.extended
def test_without_notebooks_or_processes(cluster):
    """Sleeping kernels of a lost node are looked at, too; and what is left of a name that was forgotten."""
    c = cluster(2, sleep_after=1)
    pages = [Server(d.url, d.token) for d in c.nodes]
    kids = [page.start_kernel() for page in pages]
    for page, kid in zip(pages, kids):
        client = page.connect(kid)
        client.execute("key = 'secret'; x = 5")
        client.execute("%reitos forget key")
        client.execute("del key")
        client.close()
    wait_until(lambda: all(k["state"] == "asleep"
                           for d in c.nodes for k in api(d, "GET", "reitos/api/kernels")["kernels"]),
               details=lambda: api(c.nodes[0], "GET", "reitos/api/kernels"))
    time.sleep(3)  # copies settle
    c.nodes[1].kill()
    for kid in kids:
        r = pages[0].connect(kid).execute("print(x, 'key' in globals())")
        assert r.text == "5 False\n", r.messages
    assert c.nodes[0].process.poll() is None


def test_what_was_aborted_does_not_run_after_a_move(three):
    """A page at one node, the kernel at another: both have seen the cell behind the one that failed."""
    a, b, c = three.nodes
    nb = notebook_at(three, a, b, "abort")
    nb.run("n = 0")
    failing = nb.c.execute_async("import time; time.sleep(0.5); 1/0")
    nb.c.execute_async("n += 1")
    assert nb.collect(failing).status == "error" and nb.text("print(n)") == "0"
    move(c, nb, "n2")
    assert nb.text("print(n)") == "0" and node_of(three, nb) is c


@pytest.mark.extended
def test_a_version_that_no_other_node_has_is_told(cluster):
    c = cluster(2)
    node, other = c.nodes
    nb = notebook_at(c, node, node)
    said = "No other node had a replica"
    nb.run("x = 1")
    nb.calm()
    assert said not in nb.text("%reitos status")
    with other.halted():
        wait_until(lambda: c.up(node) == 1)
        nb.run("x = 2")
        nb.calm()
        assert said in nb.text("%reitos status")
        listed = subprocess.run([str(BUILD / "reitos"), "--data", node.data, "nodes"], env=node.env,
                                capture_output=True, text=True, timeout=DEADLINE)
        assert "1 under-replicated kernel" in listed.stdout
    wait_until(lambda: load_of(node, node)["under_replicated"] == 0, "the idle kernel to be replicated")
    nb.run("x = 3")
    nb.calm()
    assert said not in nb.text("%reitos status")


def test_limit_of_a_user_holds_for_all_nodes(cluster):
    """What a user has at one node counts at the other, after a moment, and no longer when it is over."""
    c = cluster(2, simulated_devices=4, user_limit="gpu=2")
    a, b = c.nodes
    first, second = notebook_at(c, a, b, "first"), notebook_at(c, a, a, "second")
    running = BlockingCell(first, "%%reitos gpu=2")
    wait_until(lambda: load_of(b, a)["free"].get("users"), "the lease to be reported")
    wait_for_heartbeat(b, a)
    waits = second.c.execute_async(f"%%reitos gpu=1\nimport os; print(os.path.exists('{running.marker}'))")
    assert "user-limit" in read_until(second, waits, "display_data")["data"]["text/plain"]
    assert running.finish().status == "ok"
    assert second.collect(waits).text == "False\n"
