"""Two Unix users on three hosts, with a broker on each and one etcd."""

import base64
import contextlib
import itertools
import json
import os

import hosts
import pytest
import requests
from cluster import Cluster
from daemon import BUILD
from live_notebook import Notebook
from shared_site import Site, encode, key_range
from waiting import DEADLINE, assert_holds, wait_until

pytestmark = pytest.mark.skipif(not hosts.possible(), reason="needs root and network namespaces")

GPU = "%%reitos gpu=1\n"
HOST_ORDERS = list(itertools.permutations(range(3)))
SERVICE_ORDERS = list(itertools.permutations(["etcd", "broker", "nodes"]))
# Each order of hosts and each order of services once; with REITOS_ALL_START_ORDERS, all 36 pairs.
START_ORDERS = list(
    (itertools.product if os.environ.get("REITOS_ALL_START_ORDERS") else zip)(HOST_ORDERS, SERVICE_ORDERS)
)


@pytest.fixture
def site(request):
    with contextlib.closing(Site(**getattr(request, "param", {}))) as created:
        yield created


def open_notebook(node, name="a.ipynb"):
    """On an idle node, a new kernel starts locally."""
    notebook = Notebook(node, name)
    os.chown(os.path.join(node.root, name), node.uid, -1)
    assert notebook.file("").exists()
    return notebook


def node_of(notebook):
    return next(k["node"] for k in json.loads(notebook.d.reitos("ps", "-o", "json")) if k["id"] == notebook.kid)


def save_state(host):
    notebooks = [open_notebook(node, f"{user}-private.ipynb") for user, node in host.nodes.items()]
    for notebook in notebooks:
        notebook.run(GPU + "import os; uids = [os.getuid()]")
    return notebooks


def check_failover(site, lost, notebooks):
    survivor = next(host for host in site.hosts if host is not lost)
    for notebook in notebooks:
        assert "No other node" not in notebook.calm()
        assert node_of(notebook) == lost.name
    clients = [Cluster.connect(survivor.nodes[notebook.d.user], notebook.kid) for notebook in notebooks]
    lost.lose()
    for notebook, client in zip(notebooks, clients, strict=True):
        node, uid = survivor.nodes[notebook.d.user], notebook.d.uid
        wait_until(
            lambda node=node: all(k["node"] != lost.name for k in json.loads(node.reitos("ps", "-o", "json"))),
            "failover",
        )
        result = client.execute(GPU + "uids.append(os.getuid()); print(uids)")
        assert f"[{uid}, {uid}]\n" in result.text
        wait_until(
            lambda client=client: "On disk as version" in client.execute("%reitos status").text,
            "the next version"
        )
        assert "DAMAGED" not in node.reitos("log", notebook.name)


def check_isolation(site):
    host = site.hosts[0]
    for node, other in itertools.permutations(host.nodes.values()):
        etcd = site.etcd_client(f"{node.data}/cluster", f"user.{node.user}")
        own = etcd("kv/range", key_range(f"users/{node.user}/"))["kvs"]
        assert any(f"{node.user}-private".encode() in base64.b64decode(kv["key"]) for kv in own)
        for prefix in (f"users/{other.user}/", "users/", "site/"):
            assert "permission denied" in etcd("kv/range", key_range(prefix))["message"]
            assert "permission denied" in etcd("kv/put", {"key": encode(prefix + "x")})["message"]
        anonymous = site.etcd_client(f"{node.data}/cluster")
        assert "kvs" not in anonymous("kv/range", key_range(f"users/{other.user}/"))
        for path in (f"{host.config}/password", site.accounts.folder / "reitos-site/site.json"):
            assert "Permission denied" in node.run("cat", path).stderr
        for path in (f"{other.root}/.reitos-site", f"{other.data}/cluster", host.config):
            assert os.stat(path).st_mode & 0o077 == 0
        assert requests.get(f"{other.url}api/sessions?token={node.token}", timeout=DEADLINE).status_code == 403
        for command in (["ps"], ["usage", "--by", "notebook"]):
            assert f"{other.user}-private" not in node.reitos(*command)
    broker = site.etcd_client(host.config, "site.broker")
    assert "permission denied" in broker("kv/range", key_range("users/"))["message"]


def wait_for_remote_lease(host):
    def sees_lease():
        others = json.loads(host.reitos("devices", "-o", "json").stdout)["site"]["others"]
        return any(other["up"] and other["free"] < other["devices"] for other in others)

    wait_until(sees_lease, "the broker to learn of the lease")


def start_limited_cell(notebook):
    """Submits a GPU cell that must wait although its host has free devices."""
    marker = os.path.join(notebook.d.home, "ran")
    request = notebook.c.execute_async(GPU + f"open({marker!r}, 'w').close()")
    while "-limit" not in json.dumps(notebook.c.recv(DEADLINE)["content"]):
        assert not os.path.exists(marker)
    assert_holds(lambda: not os.path.exists(marker), "the cell waits", 0.3)
    return request


@pytest.mark.parametrize("site", [{"user_limit": "gpu=1"}], indirect=True)
def test_users_are_isolated_limited_and_survive_a_lost_host(site):
    site.start()
    first, second, third = site.hosts
    ada, adam = save_state(first)
    for notebook in (ada, adam):
        notebook.calm()
    check_isolation(site)

    elsewhere = open_notebook(second.nodes["ada"])
    holding, release = ada.start_blocked(GPU + "pass")
    wait_for_remote_lease(second)
    waiting = start_limited_cell(elsewhere)
    adam.run(GPU + "pass")
    release()
    assert ada.collect(holding).status == elsewhere.collect(waiting).status == "ok"

    def cells_by_user():
        return {
            r["user"]: r["cells"] for r in json.loads(third.nodes["ada"].reitos("usage", "-o", "json"))["rows"]
        }

    wait_until(lambda: cells_by_user() == {"ada": 3, "adam": 2}, "one report for all users and hosts")
    check_failover(site, first, [ada, adam])
    report = third.nodes["ada"].run(BUILD / "reitos", "--data", third.nodes["ada"].data, "usage")
    assert f"usage on {first.name} is omitted" in report.stderr


@pytest.mark.extended
@pytest.mark.parametrize(
    ("host_order", "service_order"), START_ORDERS, ids=lambda order: "-".join(map(str, order))
)
def test_host_loss_after_any_start_order(site, host_order, service_order):
    site.install()
    for host in site.hosts:
        host.kill("etcd")
    ordered = [site.hosts[i] for i in host_order]
    for host in ordered:
        for service in service_order:
            getattr(host, f"start_{service}")()
        for node in host.nodes.values():  # the first host gives up waiting for etcd's quorum
            node.read_token()
    site.wait_converged()
    check_failover(site, ordered[0], save_state(ordered[0]))


@pytest.mark.extended
@pytest.mark.parametrize("site", [{"group_limit": "students: gpu=1"}], indirect=True)
def test_leases_of_an_unplugged_host_stop_counting(site):
    site.start()
    first, second, _ = site.hosts
    ada, adam = open_notebook(first.nodes["ada"]), open_notebook(second.nodes["adam"])
    ada.run("x = 7")
    ada.calm()
    client = Cluster.connect(second.nodes["ada"], ada.kid)
    ada.start_blocked(GPU + "pass")
    wait_for_remote_lease(second)
    waiting = start_limited_cell(adam)
    first.cut()
    first.lose()
    assert adam.collect(waiting).status == "ok"
    assert client.execute("print(x)").text == "7\n"


@pytest.mark.extended
@pytest.mark.parametrize("site", [{"simulated_devices": 1}], indirect=True)
def test_kernels_avoid_a_host_whose_gpus_another_user_holds(site):
    site.start()
    host = site.hosts[0]
    ada, adam = (open_notebook(node) for node in host.nodes.values())
    adam.run("x = 7")
    ada.start_blocked(GPU + "pass")
    assert "7" in adam.text(GPU + "print(x)")
    assert node_of(adam) != host.name

    def free_devices():
        return [
            node["load"]["free"].get("devices") for node in json.loads(adam.d.reitos("nodes", "-o", "json"))
        ]

    wait_until(lambda: free_devices() == [0, 1, 1], "the nodes to report their capacity")
    assert node_of(Notebook(adam.d, "new.ipynb")) != host.name


@pytest.mark.extended
def test_enrolment_can_be_repeated_and_revoked(site):
    site.install()
    settings = site.accounts.home("ada") / ".reitos-site/cluster.json"
    before = json.loads(settings.read_text())
    assert settings.stat().st_uid == site.accounts.uids["ada"]
    assert "HTTP port 20000" in site.admin("enrol", "ada").stdout
    assert "HTTP port 20004" in site.admin("enrol", "--no-install", "guest").stdout
    etcd = site.etcd_client(site.hosts[0].config)

    def logs_in(credentials):
        return "token" in etcd(
            "auth/authenticate", {"name": "user.ada", "password": credentials["etcd_password"]}
        )

    assert logs_in(before)
    site.admin("remove", "ada")
    wait_until(lambda: not logs_in(before), "the revocation")
    site.admin("enrol", "ada")
    after = json.loads(settings.read_text())
    wait_until(lambda: logs_in(after), "the new password")
    assert not logs_in(before)
    assert after["secret"] == before["secret"]

    # The generated configuration accepts as much data as `reitos forget` writes for 10,000 versions.
    puts = [
        {"request_put": {"key": encode(f"site/test/{i}"), "value": encode("x" * 30000)}} for i in range(100)
    ]
    assert site.etcd_client(site.hosts[0].config, "site.broker")("kv/txn", {"success": puts})["succeeded"]
