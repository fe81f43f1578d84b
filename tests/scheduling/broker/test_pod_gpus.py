"""A pod keeps the GPU that Kubernetes gave it, whatever its node's broker sees."""

import contextlib
import json
import os
import subprocess

import pytest
from broker import Broker
from cli import BUILD
from containers import KEY
from gpu_lab import GpuLab
from waiting import DEADLINE, wait_until

USE = "print(cu.get(cu.put(b'mine', 80)))"


@pytest.fixture
def node(tmp_path, request):
    """A pod that sees the first of two GPUs, and a broker that has not started."""
    (tmp_path / "key").write_text(KEY)
    (tmp_path / "pod-nvml").write_text("gpus 1\n")
    with contextlib.closing(Broker(token_key=tmp_path / "key")) as broker:
        env = {"REITOS_BROKER": broker.socket, "REITOS_BROKER_TOKEN_FILE": str(tmp_path / "token"),
               "NVML_DOUBLE": str(tmp_path / "pod-nvml")}
        if getattr(request, "param", "") == "no token":
            del env["REITOS_BROKER_TOKEN_FILE"]
        with contextlib.closing(GpuLab(tmp_path, gpus=2, shared=True, lend_gpus=False, env=env)) as pod:
            broker.env |= {name: value for name, value in pod.cuda.env.items() if value}
            yield pod, broker


def check_unmanaged(pod, cause):
    notebook = pod.notebook()
    result = notebook.run(USE)
    assert result.text == "mine\n" and cause in notebook.shown(result), result.messages
    pod.stop_kernels()
    wait_until(lambda: not pod.cuda.used(), "the GPU to be free")


def test_the_driver_appears_after_the_broker(node, tmp_path):
    pod, broker = node
    check_unmanaged(pod, "no broker has started")
    broker.env |= {"LD_LIBRARY_PATH": str(tmp_path / "driver"), "LD_PRELOAD": ""}
    probe = broker.start().run("devices")
    assert probe.returncode == 3 and "finds no GPU" in probe.stderr and "no GPU was found" in broker.log
    assert "finds no GPU" in pod.start("devices").communicate(timeout=DEADLINE)[1]
    check_unmanaged(pod, "broker finds no GPU")

    (tmp_path / "driver").symlink_to(pod.cuda.folder)
    wait_until(lambda: not broker.run("devices").returncode, "the broker to be ready")
    assert not pod.tenants()
    notebook = pod.notebook(USE)
    wait_until(lambda: notebook.kid in pod.tenants(), "a lease")


@pytest.mark.parametrize("node", ["token", "no token"], indirect=True)
def test_a_pod_leases_only_the_gpus_that_it_sees(node):
    pod, broker = node
    broker.start()
    assert len(pod.json("devices")["devices"]) == 2
    notebooks = [pod.notebook(code) for code in ("p = cu.put(b'kept', 80)", USE, f"%%reitos gpu=1\n{USE}")]
    assert notebooks[0].text("print(cu.get(p))") == "kept"
    assert pod.cuda.checkpoints() >= 3 and not pod.cuda.processes(1)
    notebooks[0].run("%%reitos gpu=2\npass", "error")


def test_the_broker_sees_only_another_gpu(node):
    pod, broker = node
    broker.env["CUDA_VISIBLE_DEVICES"] = "1"
    broker.start()
    assert len(pod.json("devices")["devices"]) == 1
    check_unmanaged(pod, "does not see this pod's GPU")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to mount a file system")
@pytest.mark.parametrize("in_pod", [False, True])
def test_a_broker_in_a_pod_offers_the_nodes_memory(tmp_path, in_pod):
    """The control groups are mock files, in a private mount namespace."""
    limit = 512 << 20
    script = ("mount -t tmpfs tmpfs /sys/fs/cgroup && cd /sys/fs/cgroup && mkdir memory && "
              f'echo {limit} | tee memory.max >memory/memory.limit_in_bytes && exec "$@"')
    (tmp_path / "key").write_text(KEY)
    options = {"token_key": tmp_path / "key"} if in_pod else {}
    with contextlib.closing(Broker(under=["unshare", "-m", "sh", "-c", script, "sh"], simulated_devices=1,
                                   **options)) as broker:
        env = broker.start().env | {"REITOS_BROKER": broker.socket}
        shown = subprocess.check_output([BUILD / "reitos", "devices", "-o", "json"], env=env, timeout=DEADLINE)
    node_memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE")
    assert json.loads(shown)["memory"] == (node_memory if in_pod else limit)
