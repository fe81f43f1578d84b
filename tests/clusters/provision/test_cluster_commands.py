"""Commands that cover all nodes of a cluster, and the files that `join` writes."""

import contextlib
import json
import shutil
import subprocess
from pathlib import Path

import pytest
from cluster import Cluster
from daemon import BUILD, REPO
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

NOTEBOOK = "größe & co+1.ipynb"


def run(*words, status=0, **options):
    result = subprocess.run(
        [BUILD / "reitos", *words], capture_output=True, text=True, timeout=DEADLINE, check=False, **options
    )
    assert result.returncode == status, result.stderr
    return result


def reitos(node, *words, status=0):
    return run("--data", node.data, *words, status=status, env=node.env, cwd=node.root)


def query(node, *words):
    return json.loads(reitos(node, *words, "-o", "json").stdout)


@pytest.fixture(scope="module")
def pair():
    with contextlib.closing(Cluster(2)) as cluster:
        yield cluster.start()


def test_commands_reach_a_kernel_on_another_node(pair):
    owner, other = pair.nodes
    notebook = Notebook(owner, NOTEBOOK)
    notebook.run("answer = 42")
    notebook.settle(1)
    wait_until(
        lambda: [k["path"] for k in query(other, "ps")] == [NOTEBOOK], "the other node to list the kernel"
    )
    assert [(k["id"], k["node"], k["memory_mib"]) for k in query(other, "ps")] == [(notebook.kid, "n0", None)]
    assert query(owner, "ps")[0]["memory_mib"] > 0
    pid = query(owner, "ps")[0]["pid"]
    wait_until(lambda: [(k["pid"], k["remote_pid"]) for k in query(other, "ps")] == [(0, pid)], "a remote pid")
    for node in pair.nodes:
        for target in (NOTEBOOK, notebook.kid[:8]):
            assert "answer = 42" in reitos(node, "log", target).stdout
    reitos(other, "tag", NOTEBOOK, "first")
    assert "answer" in reitos(other, "show", NOTEBOOK, "first").stdout
    assert "missing.ipynb" in reitos(other, "log", "missing.ipynb", status=1).stderr

    def drain_report():
        return reitos(owner, "drain", "--deadline", "0", status=3).stderr

    _, release = notebook.start_blocked("generator = (i for i in range(3) for _ in range(1))")
    wait_until(
        lambda: f"{notebook.kid[:8]} ({NOTEBOOK}): a cell is running" in drain_report(), "the running cell"
    )
    release()
    wait_until(lambda: "generator" in drain_report(), "the variable that blocks migration")
    reitos(owner, "drain", "--off")

    assert reitos(other, "kill", notebook.kid[:8]).stdout.strip() == notebook.kid
    wait_until(lambda: not query(other, "ps"), "the kernel to stop")
    assert "answer = 42" in reitos(other, "log", NOTEBOOK).stdout

    history = query(other, "log", NOTEBOOK)["lineage"][:8]
    notebook.server.api("DELETE", f"api/contents/{NOTEBOOK}", expect=204)
    for name, file in (NOTEBOOK, "by-name.ipynb"), (history, "by-id.ipynb"):
        reitos(other, "recover", name, file)
        assert json.loads(Path(other.root, file).read_text())["cells"][0]["source"] == ["answer = 42"]


@pytest.mark.parametrize("count", [120, pytest.param(2400, marks=pytest.mark.extended)])
def test_usage_adds_up_all_nodes(pair, count):
    # With these long kernel IDs, 2,400 entries take two pages.
    for minute, node in enumerate(pair.nodes):
        folder = Path(node.data, "usage")
        folder.mkdir(exist_ok=True)
        for month in ("2020-01", "2020-02"):
            entries = (
                {
                    "end": f"{month}-15T12:0{minute}:00.{i:06}Z",
                    "user": "ada",
                    "kernel": "k" * 4000,
                    "path": NOTEBOOK,
                    "count": 1,
                    "held": 15,
                    "devices": 1,
                }
                for i in range(count)
            )
            (folder / f"{month}.jsonl").write_bytes(
                "".join(f"{json.dumps(e)}\n" for e in entries).encode() + b'{"end": "torn \xc3%d' % minute
            )
        footprint = {"end": "2020-03-01T00:00:00.000000Z", "path": NOTEBOOK, "footprint": {"cpu_s": 1 + minute}}
        (folder / "footprint").write_text(json.dumps(footprint) + "\n")
    node = pair.nodes[0]
    assert query(node, "usage", "--before", "2021-01-01")["total"]["cpu_seconds"] == 3
    report = query(node, "usage", "--by", "notebook", "--since", "2020-02-01", "--before", "2021-01-01")
    assert [(r["notebook"], r["cells"], r["device_hours"]) for r in report["rows"]] == [
        (NOTEBOOK, 2 * count, pytest.approx(count / 120))
    ]
    assert report["unreadable_lines"] == 2
    assert query(node, "usage")["total"]["cells"] == 4 * count
    assert query(node, "usage", "--local")["total"]["cells"] == 2 * count


@pytest.mark.parametrize(
    ("address", "options", "bound"),
    [
        ("10.0.0.1", [], "10.0.0.1"),
        ("localhost", [], "127.0.0.1"),
        ("10.0.0.1", ["--bind", "192.168.0.7"], "192.168.0.7"),
        ("h1.example.org", ["--bind", "fd00::7"], "[fd00::7]"),
    ],
)
def test_join_listens_only_on_the_given_address(tmp_path, address, options, bound):
    run("cluster", "init", "-d", tmp_path, f"h1={address}")
    run("--data", tmp_path, "cluster", "join", tmp_path / "h1.join", *options)
    etcd = (tmp_path / "cluster/etcd.yml").read_text()
    assert f"listen-client-urls: https://{bound}:2379\n" in etcd
    assert f"listen-peer-urls: https://{bound}:2380\n" in etcd
    assert (
        f"nodes = {bound}:8889\nnode-address = {address}:8889\n"
        in (tmp_path / "cluster/reitos.ini").read_text()
    )


def test_site_init_adds_hosts_without_changing_etcd(tmp_path):
    run("site", "init", "h1=10.0.0.1", cwd=tmp_path)
    first = json.loads((tmp_path / "reitos-site/h1.join").read_text())
    run("site", "init", "h2=10.0.0.2", cwd=tmp_path)
    added = json.loads((tmp_path / "reitos-site/h2.join").read_text())
    assert "etcd" not in added
    for field in ("meta", "authority", "etcd_password"):
        assert added[field] == first[field]


@pytest.mark.parametrize(
    ("words", "status", "message"),
    [
        ("site init h1=127.0.0.2", 2, "already has the address"),
        ("site init h2=127.0.0.2,h3", 2, "separate hosts with spaces"),
        ("site init root", 2, "cannot be named root"),
        ("site enrol ../ada", 2, "a user name has"),
        ("site enrol no-such-account", 1, "no Unix account"),
        ("site enrol root --dir elsewhere", 1, "reitos site init"),
        ("site remove ada", 1, "not enrolled"),
        ("site join reitos-site/site.json --dir host", 2, "not created by"),
        ("site join reitos-site/h1.join --dir host --bind eth0", 2, "not an IP address"),
        ("--data data cluster join reitos-site/h1.join", 2, "reitos site join"),
    ],
)
def test_site_mistakes_change_nothing(tmp_path, words, status, message):
    run("site", "init", "h1=127.0.0.1", cwd=tmp_path)
    before = (tmp_path / "reitos-site/site.json").read_text()
    assert message in run(*words.split(), status=status, cwd=tmp_path).stderr
    assert (tmp_path / "reitos-site/site.json").read_text() == before


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
@pytest.mark.parametrize("unit", ["reitos-site-etcd.service", "reitos-site-node@.service"])
def test_site_units_are_valid(tmp_path, unit):
    file = tmp_path / unit.replace("@", "@root")
    file.write_text((REPO / f"packaging/{unit}.in").read_text().replace("@BINDIR@", str(BUILD)))
    result = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", file], capture_output=True, text=True, timeout=DEADLINE,
        check=False
    )
    assert result.returncode == 0, result.stderr
    assert "reitos-site" not in result.stderr
