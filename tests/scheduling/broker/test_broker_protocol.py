"""The broker with simulated devices, and clients that speak its protocol directly."""

import contextlib
import csv
import grp
import json
import os
import pwd
import resource
import signal
import subprocess
import threading
from pathlib import Path

import pytest
from broker import HOLDS, WAITS, Broker, BrokerClient, frame
from daemon import BUILD
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="other user IDs need root")
FIRST, SECOND, THIRD = 61001, 61002, 61003


@pytest.fixture
def start():
    with contextlib.ExitStack() as stack:
        def start_broker(**options):
            broker = Broker(**{"simulated_devices": 1, **options})
            stack.callback(broker.close)
            return broker.start()
        yield start_broker


@contextlib.contextmanager
def idle_process(**options):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd="/", **options) as process:
        yield process


def await_metric(broker, sample):
    path = Path(broker.data, "metrics.prom")
    wait_until(lambda: path.exists() and f"reitos_broker_{sample}" in path.read_text().splitlines(), sample)


@needs_root
def test_identity_and_limits_cannot_be_forged(start):
    broker = start(simulated_devices=2, user_limit="gpu=1")
    first, forger, second = (BrokerClient(broker, uid) for uid in (FIRST, FIRST, SECOND))
    assert first.acquire(kernel="private")["granted"]
    assert f"{FIRST} finishes (user-limit" in forger.acquire(user="root", uid=0, user_limit="gpu=9")["text"]
    assert "granted" not in forger.report(HOLDS, gpus=1, share=1000, left=2)
    assert second.acquire(kernel="private")["devices"] == 2
    second.release(kernel="private")
    assert [(loan["user"], loan["kernel"]) for loan in second.status()["loans"]] == [(str(FIRST), "")]
    history = first.status(history=True)["history"]
    assert [(row["user"], row["kernel"]) for row in history] == [(str(SECOND), "")]


def test_group_limit_from_the_configuration_file(start, tmp_path):
    group = grp.getgrgid(pwd.getpwuid(os.getuid()).pw_gid).gr_name
    (tmp_path / "site.ini").write_text(f"[reitos]\ngroup-limit = {group}: gpu=1\n")
    client = BrokerClient(start(simulated_devices=2, config=tmp_path / "site.ini"))
    assert client.acquire()["granted"]
    assert "group-limit reached" in client.acquire(kernel="other")["text"]


def test_unknown_group_in_a_limit_is_reported(start):
    assert "unknown group" in start(simulated_devices=1, group_limit="no-such-group: gpu=1").log


@needs_root
def test_fair_share_spans_users(start):
    broker = start(lend_policy="fair-share")
    heavy, light, holder = (BrokerClient(broker, uid) for uid in (FIRST, SECOND, THIRD))
    heavy.acquire()
    heavy.release()
    for client in (holder, heavy, light):
        client.acquire()
    holder.release()
    assert light.expect("granted")["devices"] == 1


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_leases_survive_the_broker_and_their_connection(start, end):
    broker = start(simulated_devices=2)
    holder = BrokerClient(broker)
    holder.acquire(kernel="idle")
    holder.release(kernel="idle", left=1)
    grant = holder.acquire(cores=1)
    holder.close()
    getattr(broker, end)()
    assert broker.run("devices").returncode == 3
    waiter = BrokerClient(broker.start())
    assert "granted" not in waiter.acquire(kernel="waiter")
    assert broker.states() == ["left", "runs", "waits"]
    await_metric(broker, "gpus_leased 1")

    holder = BrokerClient(broker)
    holder.send(op="report", kernel="k", serial=grant["serial"], state=HOLDS)
    holder.expect(granted=1, devices=2, cores=grant["cores"])
    holder.send(op="synced")  # it no longer has the idle kernel
    assert waiter.expect("granted")["devices"] == 1


@pytest.mark.parametrize("crash", ["saving", "stepped aside"])
def test_a_suspension_survives_a_crash_of_the_broker(start, crash):
    broker = start(lend_preempt=1, lend_savepoints="always", lend_max_loss=50)
    trainer, student = BrokerClient(broker), BrokerClient(broker)
    assert {"suspends": True, "savepoints": "always", "max_loss": 50}.items() <= trainer.status().items()
    offer = {"offered": 1, "save_us": 1000, "restart_us": 1000}
    serial = trainer.acquire(**offer)["serial"]
    student.acquire(kernel="cell")
    trainer.expect("suspend", granted=1)
    shown = broker.run("devices").stdout
    assert "giving way" in shown and "give way to others after 1 s" in shown
    broker.kill()

    student = BrokerClient(broker.start())
    assert "granted" not in student.acquire(kernel="cell")
    trainer = BrokerClient(broker)
    trainer.serial = serial
    if crash == "saving":
        trainer.send(op="report", kernel="k", serial=serial, state=HOLDS, **offer)
        trainer.expect("suspend", granted=1)
    assert "granted" not in trainer.acquire(suspended=serial)
    student.expect("granted")
    assert "gave way, position 1" in broker.run("devices").stdout
    student.release(kernel="cell")
    trainer.expect("granted")


def test_grant_waits_until_it_is_recorded(start):
    broker = start()
    client = BrokerClient(broker)
    resource.prlimit(broker.process.pid, resource.RLIMIT_FSIZE, (1000, resource.RLIM_INFINITY))
    decision = client.acquire()
    assert "granted" not in decision and "cannot record leases" in decision["text"]
    resource.prlimit(broker.process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
    assert client.expect("granted")["devices"] == 1


def test_damaged_ledger_is_ignored(start):
    broker = start()
    BrokerClient(broker).acquire()
    broker.kill()
    with open(f"{broker.data}/leases", "r+b") as ledger:
        ledger.seek(200)
        ledger.write(b"\xff" * 2000)
    assert broker.start().states() == []


@needs_root
@pytest.mark.extended
def test_unresponsive_holder_loses_only_its_own_processes(start):
    broker = start(revoke_after=1)
    holder, waiter = BrokerClient(broker, FIRST), BrokerClient(broker, SECOND)
    with idle_process(user=FIRST) as own, idle_process(user=SECOND) as victim:
        holder.acquire()
        holder.release(left=1, pids=[own.pid, victim.pid])
        waiter.acquire()
        holder.expect("deadline_us", "release")
        waiter.expect("granted")
        assert own.poll() == -signal.SIGKILL and victim.poll() is None
    await_metric(broker, f'revocations_total{{user="{FIRST}"}} 1')


def test_malformed_clients_are_disconnected(start):
    broker = start()
    good, report = BrokerClient(broker), {"op": "report", "kernel": "k", "state": WAITS}
    for data, reason in [(b"GET / HTTP/1.1\r\n\r\n", "exceeds"), (bytes(4), "malformed"), (frame([]), "JSON"),
                         (frame({"op": "elsewhere"}), "unknown"), (frame({**report, "gpus": -1}), "gpus"),
                         (frame({**report, "kernel": "\x1b[2J"}), "kernel"),
                         (frame({**report, "pids": [-1]}), "pids")]:
        client = BrokerClient(broker)
        client.socket.sendall(data)
        assert reason in client.expect(op="error")["text"]
        assert client.reader.read() == b""
    assert good.acquire(required=1 << 40)["denied"]
    assert good.acquire()["granted"]


@needs_root
def test_flooding_user_does_not_stop_others(start):
    broker = start()
    flooder, good = BrokerClient(broker, FIRST), BrokerClient(broker, SECOND)

    def flood():
        with contextlib.suppress(OSError):
            while True:
                flooder.socket.sendall(frame({"op": "status", "history": True}) * 100)

    thread = threading.Thread(target=flood, daemon=True)
    thread.start()
    assert good.acquire()["granted"]
    thread.join(DEADLINE)
    assert not thread.is_alive() and "disconnecting a client" in broker.log
    connections = [BrokerClient(broker, THIRD) for _ in range(32)]
    assert "too many connections" in BrokerClient(broker, THIRD, hello=False).expect(op="error")["text"]
    assert len(connections[0].status()["loans"]) == 1


def test_usage_exports_a_trace_for_the_simulator(start, tmp_path):
    broker, trace = start(simulated_devices=2), tmp_path / "trace.csv"
    assert "no usage" in broker.run("usage", "--trace", trace).stderr
    client = BrokerClient(broker)
    for kernel, request in (("=a,b", {"gpus": 2}), ("c", {"share": 500, "memory": 8})):
        client.acquire(kernel=kernel, **request)
        client.release(kernel=kernel)
    broker.stop()
    assert broker.run("usage", "--trace", trace).returncode == 0
    rows = csv.DictReader(trace.read_text().splitlines())
    assert [(r["session"], r["gpus"], r["gpu_milli"], r["memory_mib"]) for r in rows] == [
        ("'=a,b", "2", "1000", "0"), ("c", "1", "500", "8")]
    simulation = subprocess.run([BUILD / "reitos", "sim", "--trace", trace, "--hosts", "1", "--gpus", "2",
                                 "-o", "json"],
                                env=broker.env, capture_output=True, text=True, check=True)
    assert json.loads(simulation.stdout)[0]["cells"] == 2 and not simulation.stderr


def test_invalid_setups_are_refused(start):
    broker = start()
    for arguments, reason in [(["--data", broker.data], "another broker"),
                              (["--user-limit", "gpu=x"], "user-limit"),
                              ([], "another server"), (["--revoke-after", "soon"], "revoke-after")]:
        command = [BUILD / "reitos", "broker", "--socket", broker.socket, "--data", broker.folder / "2"]
        result = subprocess.run([*command, *arguments],
                                env=broker.env, capture_output=True, text=True, timeout=DEADLINE, check=False)
        assert result.returncode and reason in result.stderr
    assert broker.states() == []


@needs_root
def test_default_socket_is_detected(start):
    """In a private mount namespace, where the default folder leads to this test's broker."""
    broker = start()
    if subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        pytest.skip("mount namespaces are not permitted")
    script = 'mount -t tmpfs none /run && ln -s "$1" /run/reitos-broker && exec "$0" devices -o json'
    model = json.loads(subprocess.check_output(
        ["unshare", "--mount", "sh", "-c", script, BUILD / "reitos", broker.folder], env=broker.env))
    assert model["broker"] == "/run/reitos-broker/broker.sock" and len(model["devices"]) == 1


@pytest.mark.parametrize("policy, shown", [
    ("interactive", "interactive (fair-share with preemption)"), ("fair-share", "fair-share")])
def test_devices_names_the_policy_as_it_is_configured(start, policy, shown):
    broker = start(lend_policy=policy)
    assert f"policy   {shown}" in broker.run("devices").stdout.splitlines()
    assert broker.json("devices")["policy"] == "fair-share"


def test_devices_names_own_notebooks_and_explains_other_kernels(start, daemon_factory):
    broker = start(simulated_devices=3)
    daemon = daemon_factory(broker=broker.socket)
    notebook = Notebook(daemon, "train.ipynb")
    notebook.run("%reitos hold 5m gpu=1")
    bare = notebook.server.start_kernel()
    notebook.server.connect(bare).execute("%reitos hold 5m gpu=1")
    job = BrokerClient(broker)
    assert job.acquire(kernel="exec:4711:python")["granted"]

    own = broker.run("devices", "--data", daemon.data).stdout
    assert " train.ipynb " in own and f" {bare[:8]} (no notebook) " in own, own
    others = broker.run("devices").stdout
    assert f" {notebook.kid[:8]} (on another server) " in others and " exec:4711:python " in others, others
    assert notebook.kid in [loan["kernel"] for loan in broker.json("devices")["loans"]]
