"""The pool as its users see it: the command, Python, notebooks and the queue for GPUs."""

import codecs
import json
import signal
import subprocess
from pathlib import Path

import pytest
from accounts import needs_root, unused_uid
from broker import WAITS, Broker
from cuda_double import ML_PYTHON, CudaDouble
from daemon import BUILD, REPO, VENV, Daemon
from gpu_lab import CLIENT
from live_notebook import Notebook
from pool_lab import PoolLab
from waiting import DEADLINE, UNTIL_INTERRUPTED, assert_holds, scaled, wait_until


@pytest.fixture
def lab():
    with PoolLab() as lab:
        yield lab


def open_notebook(lab, broker, **options):
    daemon = Daemon(**{"broker": broker.socket, "spares": 0, "preload": "", **options})
    lab.callback(daemon.close)
    return Notebook(daemon.start())


def connect_driver(fabric, cuda, built_in):
    """Makes the NVML double list the attached GPUs, and those with lower numbers."""

    def plug():
        cuda.set(nvml={"gpus": max([built_in, *(int(name[3:]) + 1 for name in fabric.attached())])})

    fabric.on_change = plug
    plug()


def host_devices(client):
    return [device["id"] for device in client.status()["devices"]]


def test_commands_and_snapshot(lab, tmp_path):
    broker = lab.broker()
    client, file = lab.client(broker), tmp_path / "layout.json"
    assert "SIMULATED" in broker.run("pool", "list").stdout and broker.json("devices")["devices"] == []
    assert "Dry run" in broker.run("pool", "compose", "a", "--gpu", "2", "--dry-run").stdout
    broker.json("pool", "compose", "a", "--gpu", "2", "--ttl", "2h")
    broker.json("pool", "attach", "a", "--device", "gpu6,nvme0")
    broker.json("pool", "detach", "a", "gpu0")
    broker.json("pool", "compose", "b", "--gpu", "3", "--same", "switch")
    layout = client.layout()
    assert layout == {"a": ["gpu1", "gpu6", "nvme0"], "b": ["gpu0", "gpu2", "gpu3"]}
    file.write_bytes(codecs.BOM_UTF16_LE + broker.run("pool", "snapshot").stdout.encode("utf-16-le"))

    broker.json("pool", "free", "a")
    broker.json("pool", "detach", "b", "--gpu", "1")
    broker.json("pool", "compose", "c", "--device", "gpu1", "--device", "gpu7")
    refused = broker.run("pool", "apply", file)
    assert refused.returncode == 1 and "gpu1 is not free" in refused.stderr and "a" not in client.layout()
    planned = broker.json("pool", "apply", file, "--prune", "--dry-run")["steps"]
    assert broker.json("pool", "apply", file, "--prune")["steps"] == planned
    assert client.layout() == layout and client.devices()["gpu6"]["expires"]
    assert broker.run("pool", "apply", file).stdout == "Nothing to change.\n"

    devices = client.status()["devices"]
    broker.kill()
    client = lab.client(broker.start())
    assert client.layout() == layout and client.status()["devices"] == devices and len(devices) == 5


def test_bad_requests(lab, tmp_path):
    broker = lab.broker()
    (tmp_path / "cut.json").write_text('{"version": 1, "compositions": [')
    (tmp_path / "other.json").write_text('{"cells": []}')
    for arguments, status, text in [
        ("compose a --gpu 9", 1, "the nearest request that fits is gpu=8"),
        ("compose a --gpu 2 --model H200", 1, "the nearest request that fits is gpu=2"),
        ("compose a", 2, "nothing to compose"),
        ("compose --gpu 1", 2, "compose takes NAME"),
        ("compose a/b --gpu 1", 2, "needs a name"),
        ("compose a --gpu 1 --ttl soon", 2, "ttl must be a duration"),
        ("compose a --gpu 1 --device gpu0", 2, "not both"),
        ("compose a --device gpu9", 1, "no device gpu9"),
        ("free a --gpu 1", 2, "does not take --gpu"),
        ("free a", 1, "no composition a"),
        ("remove a", 2, "unknown action"),
        (f"apply {tmp_path}/cut.json", 2, "line 1"),
        (f"apply {tmp_path}/other.json", 2, "expected a snapshot"),
    ]:
        result = broker.run("pool", *arguments.split())
        assert result.returncode == status and text in result.stderr, (arguments, result.stderr)
    assert set(lab.client(broker).states().values()) == {"free"}

    plain = Broker(simulated_devices=1)
    lab.callback(plain.close)
    assert "no broker" in plain.run("pool", "list").stderr
    assert "has no pool" in plain.start().run("pool", "list").stderr and "pool" not in plain.json("devices")


def test_bad_configuration(lab):
    fabric = lab.fabric()
    broker = lab.broker(fabric)
    lab.client(broker).call("compose", "a", gpu=1)
    broker.stop()
    login = broker.folder / "credentials"

    def refusal(*arguments):
        command = [BUILD / "reitos", "broker", "--socket", broker.socket, "--data", broker.data, *arguments]
        result = subprocess.run(command, env=broker.env, capture_output=True, text=True, timeout=DEADLINE)
        assert result.returncode == 2, result.stderr
        return result.stderr

    assert "still attached" in refusal("--pool", lab.fabric().url)
    assert "needs --pool" in refusal("--pool-limit", "gpu=1")
    assert "is not a quota" in refusal("--pool", "simulated", "--pool-limit", "gpus")
    assert "hunter2" not in refusal("--pool", fabric.url.replace("//", "//admin:hunter2@"))
    login.chmod(0o644)
    assert "chmod 600" in refusal("--pool", fabric.url, "--pool-credentials", login)
    Path(broker.data, "pool.json").write_text("{")
    assert "pool.json" in refusal("--pool", fabric.url)


@needs_root
def test_users_quotas_and_owners(lab):
    uids = unused_uid(), unused_uid()
    broker = lab.broker(pool_limit="gpu=2", pool_owners=f"{uids[0]}: gpu0")
    owner, other, root = (lab.client(broker, uid) for uid in (*uids, 0))
    refusal = other.ask("compose", "theirs", gpu=3)
    assert "quota" in refusal["text"] and refusal["nearest"]["gpu"] == 2
    other.call("compose", "theirs", devices=["gpu0", "gpu1"])

    takeover = {"version": 1, "compositions": [{"name": "theirs", "user": str(uids[0]), "devices": ["gpu2"]}]}
    for verb, fields in [("free", {}), ("detach", {"gpu": 1}), ("attach", {"ttl": 1}),
                         ("apply", {"snapshot": takeover})]:
        assert owner.ask(verb, "theirs", **fields)["error"] == "DENIED"
    assert owner.ask("compose", "mine", devices=["gpu1"])["error"] == "LIMIT"
    assert owner.call("apply", snapshot=owner.call("snapshot"), prune=True)["steps"] == []

    owner.call("compose", "mine", gpu=3)
    assert root.layout() == {"mine": ["gpu0", "gpu2", "gpu3"], "theirs": ["gpu1"]}
    root.call("free", "theirs")


@needs_root
def test_a_used_drive_goes_to_another_user_only_if_the_operator_allows_it(lab):
    broker, uids = lab.broker(), (unused_uid(), unused_uid())
    first = lab.client(broker, uids[0])
    first.call("compose", "a", devices=["nvme1", "nvme2", "nvme3"])
    first.call("free", "a")
    broker.kill()
    broker.start()
    first, second, root = (lab.client(broker, uid) for uid in (*uids, 0))
    assert second.ask("compose", "b", nvme=2).get("nearest") == {"gpu": 0, "nvme": 1}
    assert f"data of {uids[0]}" in second.ask("compose", "b", devices=["nvme1"])["text"]
    assert second.devices()["nvme1"]["note"] and not second.devices()["nvme0"]["note"]
    assert first.call("compose", "a", nvme=1, dry_run=True)["steps"][0]["device"] != "nvme0"

    handover = {"version": 1, "compositions": [{"name": "b", "user": str(uids[1]), "devices": ["nvme1"]}]}
    assert second.ask("apply", snapshot=handover)["error"] == "LIMIT"
    root.call("apply", snapshot=handover)
    second.call("free", "b")
    assert first.ask("compose", "a", devices=["nvme1"])["error"] == "LIMIT"

    broker.kill()
    broker.options["pool_share_drives"] = True
    lab.client(broker.start(), uids[1]).call("compose", "b", nvme=4)


@needs_root
def test_composed_gpus_are_reserved_for_their_user(lab):
    broker, uids = lab.broker(pool_idle=0), (unused_uid(), unused_uid())
    owner, other = (lab.client(broker, uid) for uid in uids)
    assert not other.acquire().get("granted")
    owner.call("compose", "a", gpu=1)
    other.expect(op="capacity", leaving=1)  # so that its processes avoid the GPU
    assert owner.acquire()["granted"]

    broker.kill()
    broker.start()
    owner, other = (lab.client(broker, uid) for uid in uids)
    owner.call("attach", "a", gpu=1)
    other.send(op="report", kernel="bound", serial=1, state=WAITS, gpus=1, share=1000, required=2)
    assert "another user has composed" in other.expect("denied")["text"]


@needs_root
def test_other_users_get_gpus_of_their_own_unless_the_pool_is_shared(lab):
    for options, devices in ({}, 2), ({"pool_shared": True}, 1):
        broker = lab.broker(**options)
        owner, other = (lab.client(broker, unused_uid()) for _ in range(2))
        owner.call("compose", "a", gpu=1)
        other.send(op="report", kernel="k", serial=1, state=WAITS, gpus=1, share=1000)
        assert other.expect(op="decision", granted=True)["devices"] == devices


def test_gpu_is_released_by_its_kernels_before_it_is_detached(lab):
    fabric = lab.fabric()
    broker = lab.broker(fabric, pool_idle=0)
    user, shim, other = (lab.client(broker) for _ in range(3))
    user.call("compose", "a", gpu=1)
    assert other.acquire(kernel="other")["granted"]
    devices = shim.acquire()["devices"]
    assert user.call("free", "a")["devices"][0]["state"] == "releasing"

    shim.send(op="report", kernel="k", serial=2, left=devices)  # its process stays on the GPU
    shim.expect("release")
    broker.kill()
    user, shim = lab.client(broker.start()), lab.client(broker)
    shim.send(op="report", kernel="k", serial=2, left=devices)
    shim.expect("release")
    assert user.states()["GPU0"] == "releasing" and fabric.attached() == {"GPU0"}

    shim.serial = 2
    shim.release()
    user.await_state("GPU0", "free")
    assert not fabric.attached() and host_devices(user) == ["sim:0"]
    shim.send(op="report", kernel="k", serial=9, state=WAITS, gpus=1, share=1000, required=devices)
    assert "returned to the pool" in shim.expect("denied")["text"]


def test_queued_cells_get_gpus_which_are_returned_when_idle(lab):
    broker = lab.broker(pool_idle=1, user_limit="gpu=3")
    user, first, second = (lab.client(broker) for _ in range(3))
    first.acquire(gpus=3)
    first.expect("granted")
    assert second.acquire(kernel="limited")["limited"]
    assert_holds(lambda: len(host_devices(user)) == 3, "only the GPUs that can be used are attached", 0.5)
    second.release(kernel="limited")
    user.call("compose", "a", gpu=6)  # takes one over from the broker
    first.release()
    wait_until(lambda: len(host_devices(user)) == 6, "the idle GPUs to be returned")
    user.call("attach", "a", ttl=0.01)
    wait_until(lambda: set(user.states().values()) == {"free"}, "the ttl to expire")


def test_example_notebook_and_kernel_death(lab):
    broker = lab.broker()
    client, notebook = lab.client(broker), open_notebook(lab, broker)
    cells = json.loads((REPO / "examples/pools.ipynb").read_text())["cells"]
    listed, composed, refused, restored, queued = (
        notebook.text("".join(cell["source"])) for cell in cells if cell["cell_type"] == "code")
    assert listed.count("free") == 12 and composed.count("attached   train") == 3
    assert "fits is gpu=8" in refused and restored == "attach gpu0\nattach nvme0"
    assert queued == "['sim:gpu0', 'sim:gpu1']" and client.layout() == {}

    notebook.run("with reitos.compose(nvme=1): 1 / 0", "error")
    assert client.layout() == {}
    notebook.run("reitos.pool.compose('kept', nvme=1); reitos.pool.detach('kept', nvme=1, dry_run=True)")
    pid = notebook.pid()
    notebook.c.execute_async(f"with reitos.compose('bound', gpu=1): {UNTIL_INTERRUPTED}")
    wait_until(lambda: "bound" in client.layout(), "the block to start")
    notebook.kill(pid, signal.SIGKILL)
    wait_until(lambda: list(client.layout()) == ["kept"], "the devices to be returned")
    shown = wait_until(lambda: notebook.server.api("GET", "reitos/api/overview").json()["hosts"][0].get("pool"),
                       "the dashboard's data")
    assert len(shown["devices"]) == 12


def test_driver_follows_the_fabric(lab, tmp_path):
    """With the CUDA and NVML doubles, whose GPU 0 is built in and whose others are in the fabric."""
    cuda, fabric = CudaDouble(tmp_path, gpus=3, memory_mib=128), lab.fabric(gpus=3, drives=0)
    del fabric.blocks["GPU0"]
    occupants = []

    connect_driver(fabric, cuda, built_in=1)
    fabric.observer = lambda _method, path, _stage: "Remove" in path and occupants.extend(cuda.processes(1))
    (tmp_path / "cu.py").write_text(CLIENT)
    broker = lab.broker(fabric, env=cuda.env)
    client = lab.client(broker)
    assert set(client.states().values()) == {"free"}
    ids = [f"GPU-{number}0000000-1111-2222-3333-444444444444" for number in (1, 2, 3)]
    notebook = open_notebook(lab, broker, python=VENV / "bin/python",
                             env={**cuda.env, "PYTHONPATH": str(tmp_path)})
    assert host_devices(client) == ids[:1]

    notebook.run("import cu, reitos; x = 42")
    code = "with reitos.compose(gpu=2) as c: print(cu.count(), cu.get(cu.put(b'mine')), c.devices[1]['path'])"
    holder = lab.client(broker)
    holder.acquire()  # the built-in GPU is busy
    for _ in range(2):  # the second block may start before the first one's GPUs have left
        assert notebook.text(code) == f"2 mine {ids[2]}"
    wait_until(lambda: not fabric.attached(), "the kernel to release the GPUs")
    holder.release()
    assert occupants == [] and host_devices(client) == ids[:1]
    assert notebook.text("print(x, cu.count(), cu.get(cu.put(b'back')))") == "42 1 back"

    client.call("compose", "a", devices=["GPU1", "GPU2"])
    client.call("detach", "a", devices=["GPU1"])
    broker.kill()
    devices = lab.client(broker.start()).status()["devices"]
    assert [(device["index"], device["id"], device["lost"]) for device in devices] == [
        (0, ids[0], False), (2, ids[2], False)]


@pytest.mark.extended
def test_device_that_the_host_does_not_detect_is_rolled_back(lab, tmp_path):
    cuda, fabric = CudaDouble(tmp_path, gpus=0), lab.fabric(gpus=1, drives=0)
    client = lab.client(lab.broker(fabric, env=cuda.env, pool_timeout=3))
    wait_until(lambda: "PCIe hot-plug" in client.ask("compose", "a", gpu=1)["text"], "the host's deadline")
    wait_until(lambda: not fabric.attached(), "the rollback")
    assert host_devices(client) == []


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_pytorch_on_a_host_without_gpus_of_its_own(lab, tmp_path):
    cuda, fabric = CudaDouble(tmp_path, gpus=1, memory_mib=128), lab.fabric(gpus=1, drives=0)
    connect_driver(fabric, cuda, built_in=0)
    notebook = open_notebook(lab, lab.broker(fabric, env=cuda.env), python=ML_PYTHON,
                             env=cuda.env)
    use = "t = torch.ones(2).cuda(); print(t.device)"

    def run(code):
        return notebook.run(code, timeout=scaled(150)).text

    run("import reitos, torch; assert not torch.cuda.is_available()")
    for _ in range(2):  # restoring `t` must not start CUDA, or the next block would see no GPU
        assert run(f"with reitos.compose(gpu=1): {use}") == "cuda:0\n"
        wait_until(lambda: not fabric.attached(), "the kernel to release the GPU", scaled(150))
        assert run("print(t.device, t.tolist())") == "cpu [1.0, 1.0]\n"

    assert run("print(torch.cuda.is_available())") == "False\n"
    assert run("print(torch._C._cuda_getDeviceCount())") == "0\n"  # it starts CUDA
    assert "CUDA has already started" in run("with reitos.compose(gpu=1): pass")
    assert run(f"%%reitos gpu=1\n{use}") == "cuda:0\n"
