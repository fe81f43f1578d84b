"""reitos sim: what it prints and writes, and what it says about bad input."""

import csv
import hashlib
import sys
import xml.dom.minidom
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "tests/lib"))

import shared_work
from cli import Cli
from daemon import VENV, Daemon

TRACE = Path(__file__).resolve().parents[3] / "tests/lib/data/adobe_june_day.csv"


@pytest.fixture
def cli():
    c = Cli()
    yield c
    c.close()


def test_what_it_finds(cli):
    rows = cli.json("sim", "--trace", TRACE, "--hosts", 6)
    assert [r["policy"] for r in rows] == ["reserve", "cull:30m", "batch-fcfs", "on-demand", "fair-share",
                                           "replicated", "las", "oracle", "interactive", "guarantee"]
    found = {r["policy"]: r for r in rows}
    for r in rows:
        assert r["hosts"] == 6 and r["refused"] == 0 and r["events"] > 0 and r["wall_s"] >= 0
        assert r["gpu_hours_used"] == pytest.approx(755.2, abs=0.1)
        assert r["gpu_hours_held"] >= r["gpu_hours_used"]
        assert r["live"] == (r["policy"] in ("on-demand", "fair-share", "las", "interactive"))
        d = r["delay_s"]
        assert 0 <= d["p50"] <= d["p95"] <= d["p99"] <= d["max"]
    assert found["reserve"]["gpu_hours_held"] > 1.3 * found["replicated"]["gpu_hours_held"]
    assert found["replicated"]["gpu_hours_held"] < 1.01 * found["replicated"]["gpu_hours_used"]
    assert found["cull:30m"]["state_losses"] > 0 == found["replicated"]["state_losses"]
    assert found["batch-fcfs"]["started_1s"] == 0 and found["replicated"]["started_1s_short"] > 0.95


def test_sharing_by_memory(cli):
    """Two cells of 4 GiB split a GPU's time. One of 14 GiB swaps both out, at 0.3 s per GiB."""
    (cli.work / "work.csv").write_text(
        "session,start_s,duration_s,gpus,gpu_memory_mib,preemption\na,0,10,1,4096,both\nb,0,10,1,4096,both\n"
        "c,100,10,1,14336,both\na,200,1,1,4096,both\nb,300,1,1,4096,both\n")
    run = ("sim", "--trace", "work.csv", "--hosts", 1, "--gpus", 1, "--policy", "interactive")
    [shared], [exclusive] = cli.json(*run, "--gpu-memory", "16G", "--out", "out"), cli.json(*run)
    assert exclusive["delay_s"]["max"] == pytest.approx(10.04) and "evictions" not in exclusive
    assert shared["evictions"] == 2 and shared["pauses"] == 0
    assert shared["delay_s"]["max"] == pytest.approx(4 * 0.3 + 0.02, abs=0.001)
    with open(cli.work / "out/cells-interactive-1.csv", newline="") as file:
        assert [float(row["ended_s"]) for row in csv.DictReader(file)][:2] == pytest.approx([20.02] * 2)


@pytest.mark.parametrize(("policy", "delay"), [("on-demand", 990.04), ("interactive", 21.72),
                                               ("on-demand+preempt:1m", 51.72)])
def test_preemption(cli, policy, delay):
    (cli.work / "work.csv").write_text("session,start_s,duration_s,gpus\nlong,0,1000,1\nshort,10,1,1\n")
    [row] = cli.json("sim", "--trace", "work.csv", "--hosts", 1, "--gpus", 1, "--policy", policy)
    assert row["delay_s"]["max"] == pytest.approx(delay)


@pytest.mark.parametrize(("start", "delay"), [(100, 0.3), (400, 6 * 0.3)])
def test_a_large_tenant_is_spared_until_it_has_been_idle_for_long(cli, start, delay):
    (cli.work / "work.csv").write_text(
        "session,start_s,duration_s,gpus,gpu_memory_mib,preemption\nlarge,0,1,1,6144,both\n"
        f"small,10,1,1,1024,both\nnew,{start},1,1,2048,both\nlarge,900,1,0,0,both\nsmall,900,1,0,0,both\n")
    [row] = cli.json("sim", "--trace", "work.csv", "--hosts", 1, "--gpus", 1, "--gpu-memory", "8G",
                     "--policy", "interactive")
    assert row["evictions"] == 1 and row["delay_s"]["max"] == pytest.approx(delay + 0.02, abs=0.001)


def test_a_paused_cell_makes_progress_beside_a_newer_long_one(cli):
    """It gets every third turn, so its last 100 s take four of them."""
    (cli.work / "work.csv").write_text("session,start_s,duration_s,gpus\nold,0,1100,1\nnew,1000,5000,1\n")
    cli.json("sim", "--trace", "work.csv", "--hosts", 1, "--gpus", 1, "--policy", "interactive", "--out", "out")
    with open(cli.work / "out/cells-interactive-1.csv", newline="") as file:
        assert 1340 < float(next(csv.DictReader(file))["ended_s"]) < 1380


def test_a_thousand_users_on_a_hundred_hosts(cli):
    """Nothing can be offloaded here, because planning partial hand-overs on so many hosts takes far longer."""
    [row] = cli.json("sim", "--synthetic", "classroom:1000", "--hosts", 100, "--gpus", 1, "--gpu-memory", "16G",
                     "--context-size", "16G", "--policy", "interactive")
    assert (row["users"]["count"], row["hosts"], row["refused"]) == (1000, 100, 0)
    assert row["evictions"] > 0 and row["gpu_hours_used"] == pytest.approx(137, abs=3)


def test_users(cli):
    """The traces' column of users: fair share serves the one who uses little first, and limits hold."""
    (cli.work / "work.csv").write_text("session,start_s,duration_s,gpus,user\n1,0,600,1,ann\n" + "".join(
        f"{i},{i},600,1,ann\n" for i in range(2, 9)) + "9,30,60,1,bob\n")
    run = ("sim", "--trace", "work.csv", "--hosts", 1, "--gpus", 1)
    asked, fair = cli.json(*run, "--policy", "on-demand", "--policy", "fair-share:1h")
    assert asked["users"]["count"] == 2 and fair["users"]["jain"] > asked["users"]["jain"]
    assert fair["users"]["light_delay_s"] < 600 < 4000 < asked["users"]["light_delay_s"]
    (cli.work / "work.csv").write_text("session,start_s,duration_s,gpus,user\n" + "".join(
        f"{i},{700 * i},600,1,{'bob' if i == 8 else 'ann'}\n" for i in range(9)))
    p = cli(*run, "--policy", "on-demand", "--user-limit", "gpu-hours=0.5/1d")
    assert "5 of 9 cells were rejected" in p.err and "GPU-hours are used up: 0.5 of the 0.5" in p.err
    p = cli(*run, "--user-limit", "tpu=2", rc=2)
    assert "--user-limit: tpu=2: unknown resource" in p.err


def test_table_and_sweep(cli):
    out = cli("sim", "--trace", TRACE, "--sweep", "hosts=4..12:4", "--policy", "las:5m",
              "--policy", "replicated:2").out.splitlines()
    assert out[0].split()[:2] == ["POLICY", "HOSTS"] and len(out) == 7
    assert [line.split()[:2] for line in out[1:]] == [[p, n] for n in ("4", "8", "12")
                                                     for p in ("las:5m", "replicated:2")]
    assert out[1].endswith("live") and out[2].endswith("-")


def digest(folder):
    return {p.name: hashlib.sha256(p.read_bytes()).hexdigest() for p in sorted(folder.iterdir())}


def test_same_seed_same_bytes(cli):
    def run(folder, seed):
        rows = cli.json("sim", "--synthetic", "classroom:40", "--hosts", 2, "--policy", "cull:5m",
                        "--policy", "las", "--seed", seed, "--out", cli.work / folder)
        return [{k: v for k, v in r.items() if k not in ("wall_s", "decision_us")} for r in rows]
    assert run("a", 7) == run("b", 7)
    files = digest(cli.work / "a")
    assert files == digest(cli.work / "b")
    assert sorted(files) == ["cells-cull-5m-2.csv", "cells-las-2.csv", "delay-2.svg", "held-2.svg",
                             "queue-2.svg", "summary.json"]
    run("c", 8)
    assert files["cells-las-2.csv"] != digest(cli.work / "c")["cells-las-2.csv"]
    for picture in (cli.work / "a").glob("*.svg"):
        text = xml.dom.minidom.parse(str(picture)).documentElement.toxml()
        assert "cull:5m" in text and "2 hosts" in text


def test_unlike_hosts_and_what_fits_none(cli):
    (cli.work / "nodes.csv").write_text(
        "sn,cpu_milli,memory_mib,gpu,model\na,8000,4096,1,A10\nb,64000,8192,4,H100\n")
    (cli.work / "work.csv").write_text(
        "session,start_s,duration_s,gpus,gpu_milli,cpu_milli,memory_mib\n"
        "1,0,100,1,500,4000,100\n2,1,100,1,500,4000,100\n3,2,100,4,1000,60000,100\n4,3,9,5,1000,0,0\n")
    p = cli("sim", "--trace", "work.csv", "--nodes", "nodes.csv", "--policy", "on-demand", "-o", "json")
    assert '"refused": 1' in p.out and '"started_1s": 1.0' in p.out
    assert "1 of 4 cells were rejected with 2 hosts; first reason: no node can provide gpu=5;" in p.err


@pytest.mark.parametrize("args, said", [
    ([], "--hosts 52"),
    (["--hosts", "4"], "--trace FILE or --synthetic NAME"),
    (["--hosts", "4", "--sweep", "hosts=1..2", "--trace", TRACE], "one of"),
    (["--hosts", "0", "--trace", TRACE], "from 1 to 100000"),
    (["--hosts", "4", "--gpus", "65", "--trace", TRACE], "from 0 to 64"),
    (["--sweep", "hosts=9..2", "--trace", TRACE], "hosts=48..64"),
    (["--sweep", "gpus=1..2", "--trace", TRACE], "hosts=48..64"),
    (["--hosts", "4", "--trace", TRACE, "--policy", "cull:never"], "--policy: cull:never: expected a time"),
    (["--hosts", "4", "--trace", TRACE, "--policy", "magic"],
     "reserve, cull, batch-fcfs, on-demand, fair-share, replicated, las, oracle, guarantee, interactive"),
    (["--hosts", "4", "--trace", TRACE, "--cost", "cold=fast"], "cold=30s"),
    (["--hosts", "4", "--trace", TRACE, "--cost", "fee=1s"], "warm, restore"),
    (["--hosts", "4", "--synthetic", "seminar"], "adobe-like, crunch, classroom"),
    (["--hosts", "4", "--trace", "bad.csv"], "bad.csv:3: column 2 (duration_s): \"-7\""),
])
def test_wrong_use(cli, args, said):
    (cli.work / "bad.csv").write_text("submit_s,duration_s,gpus,vc\n1,2,1,a\n1,-7,1,a\n")
    p = cli("sim", *args, rc=2)
    assert said in p.err and p.out == "" and p.err.count("\n") == 1


def test_files_that_are_not_there(cli):
    assert "none.csv" in cli("sim", "--hosts", 4, "--trace", "none.csv", rc=1).err
    (cli.work / "file").write_text("")
    assert "file" in cli("sim", "--hosts", 4, "--trace", TRACE, "--out", "file/x", rc=1).err


def test_costs_count(cli):
    def median(*args):
        return cli.json("sim", "--trace", TRACE, "--hosts", 20, "--policy", "batch-fcfs",
                        *args)[0]["delay_s"]["p50"]
    assert median() == 30 and median("--cost", "cold=1.5m") == 90


def test_beside_a_daemon(cli):
    """Real kernels run the same cells. tests/system/bench/live.py compares the delays."""
    trace = cli.work / "work.csv"
    shared_work.write(trace, 1, sessions=4, seconds=40)
    assert "no daemon is running" in cli("sim", "--trace", trace, "--live", 1, rc=3).err
    d = Daemon(python=str(VENV / "bin/python"), simulated_devices=2)
    try:
        d.start()
        assert "omit --hosts" in cli("sim", "--trace", trace, "--live", 1, "--hosts", 2, rc=2).err
        cli.env = d.env  # kernels of another environment would not be taken from the spare ones
        simulated, real = cli.json("sim", "--trace", trace, "--live", 40, "--data", d.data)
    finally:
        d.close()
    assert (simulated["note"], real["note"]) == ("the simulator", "the daemon")
    assert real["cells"] == simulated["cells"] > 10 and real["state_losses"] == 0
    assert real["gpu_hours_held"] is None and 0 < real["delay_s"]["p50"] <= real["delay_s"]["max"]
