"""Builds the image, and starts and stops the hosts of a cluster.

The hosts are nested namespaces (isolate.sh), which end with the process that started them. If that process is
killed, only the cluster's folder and its empty control groups remain.
"""

import contextlib
import fcntl
import json
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from conda_forge import conda_env
from cuda_double import DOUBLES, PRELOADED, REPO, CudaDouble
from waiting import wait_until

HERE = Path(__file__).parent
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "reitos/kubernetes"
PACKAGES = [*(f"kubernetes-{part}=1.34.3" for part in ("server", "node", "client")), "kubernetes-helm=4.2.0"]
NODES = "node1", "node2"
IMAGE = "localhost/reitos-notebook:test"
# Folders in a container. The doubles hide the driver from any runtime that is below a folder named nvidia.
DRIVER, RUNTIME, DEVICE = "/usr/local/nvidia/lib64", "/opt/gpu/runtime", "/opt/gpu/device"


def missing_requirements():
    found = {"root": os.geteuid() == 0,
             "control groups v1": Path("/sys/fs/cgroup/memory/tasks").exists(),
             "the kernel module br_netfilter": Path("/proc/sys/net/bridge").exists()}
    return [name for name, present in found.items() if not present]


def environment(folder):
    """For the cluster's programs and their clients."""
    path = f"{folder}/scripts:{folder}/bin:{CACHE}/tools/usr/bin:/usr/sbin:/usr/bin"
    return {"PATH": path, "HOME": str(folder), "KUBECONFIG": f"{folder}/kubeconfig", "LANG": "C.UTF-8"}


def _build_image():
    with tempfile.TemporaryDirectory() as dist:
        if not (wheel := os.environ.get("REITOS_WHEEL")):
            subprocess.run(["packaging/wheel/build.sh", dist], cwd=REPO, check=True)
            [wheel] = Path(dist).iterdir()
        subprocess.run(["unshare", "--pid", "--kill-child", "--mount-proc", HERE / "image.sh", CACHE,
                        Path(wheel).resolve()], cwd=REPO, stdin=subprocess.DEVNULL, check=True)


def _create_disk(node):
    """Nodes share the image through hard links if they can. containerd changes only its databases."""
    store = node / "lib/containerd"
    store.parent.mkdir(parents=True)
    subprocess.run(["cp", "-al" if node.stat().st_dev == CACHE.stat().st_dev else "-a",
                    CACHE / "containerd", store], check=True)
    for database in list(store.glob("*/*.db")):
        database.unlink()
        shutil.copy(CACHE / "containerd" / database.relative_to(store), database)


def _create_gpu(node):
    cuda = CudaDouble(node, memory_mib=256)
    cuda.allow_containers()
    env = [f"CUDA_DOUBLE_STATE={DEVICE}/state", f"NVML_DOUBLE={DEVICE}/nvml",
           "LD_PRELOAD=" + ":".join(f"{RUNTIME}/{name}" for name in PRELOADED)]
    mounts = [{"source": str(source), "destination": target, "type": "bind", "options": ["rbind", mode]}
              for source, target, mode in ((DOUBLES, DRIVER, "ro"), (DOUBLES / "preload", RUNTIME, "ro"),
                                           (cuda.folder, DEVICE, "rw"))]
    (node / "lib/gpu.json").write_text(json.dumps({"env": env, "mounts": mounts}))


def _prepare(folder):
    shutil.copytree(HERE, folder / "scripts")  # bash reads a script while it runs
    (folder / "bin").symlink_to(conda_env("kubernetes", *PACKAGES) / "bin")
    CACHE.mkdir(0o700, parents=True, exist_ok=True)
    with open(CACHE / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        _build_image()
        for node in NODES:
            _create_disk(folder / node)
            _create_gpu(folder / node)


def _stop(unshare, cgroup_list):
    if unshare.poll() is None:
        # unshare exits only once every process of its child's namespace has.
        children = Path(f"/proc/{unshare.pid}/task/{unshare.pid}/children").read_text()
        os.kill(int(children or unshare.pid), signal.SIGKILL)
        unshare.wait()
    for top in cgroup_list.read_text().splitlines():
        for group, _, _ in os.walk(top, topdown=False):
            os.rmdir(group)


@contextlib.contextmanager
def running(folder):
    """Runs the control plane in `folder`, which it creates and removes. The nodes are off."""
    folder.mkdir(0o700)
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, folder)
        _prepare(folder)
        name = f"reitos-kubernetes-{os.getpid()}"
        with open(folder / "control-plane.log", "w") as log:
            unshare = subprocess.Popen(["isolate.sh", name, "control-plane.sh"], env=environment(folder),
                                       cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                       start_new_session=True)
        stack.callback(_stop, unshare, folder / f"{name}.cgroups")
        wait_until(lambda: (folder / "power").exists() or unshare.poll() is not None, "the control plane",
                   details=lambda: log_tails(folder))
        assert unshare.poll() is None, log_tails(folder)
        (folder / "network").symlink_to(f"/proc/{unshare.pid}/ns/net")
        yield


def log_tails(folder):
    return subprocess.check_output(["tail", "-n", "8", *folder.glob("*.log"), *folder.glob("node*/*.log")],
                                   text=True)
